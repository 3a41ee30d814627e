//! `GET /gantry/history`: the resource usage history of this node.
//!
//! The `container` parameter selects one container instead. The `service` parameter selects a service's
//! containers on this node. The `volume` parameter selects the size history of a volume. The `span` parameter
//! is `hour`, `day` or `now`.

use super::alerts::is_filtered;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_auth::resource::Resource;
use gantry_endpoints::monitoring::{Charts, GetUsageHistory, ListRouteHistory, RouteHistory};
use gantry_executor::LABEL_SERVICE_ID;
use gantry_http_server::ApiError;
use gantry_monitoring::history::{Subject, TimeRange};
use gantry_rbac::{Kind, Operation, Verb};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(history).endpoint(route_history)
}

fn time_range(span: Option<&str>) -> Result<TimeRange, ApiError> {
    match span.unwrap_or("hour") {
        "hour" => Ok(TimeRange::Hour),
        "day" => Ok(TimeRange::Day),
        "now" => Ok(TimeRange::Now),
        other => Err(ApiError::bad_request(format!("invalid span {other:?}: expected hour, day or now"))),
    }
}

async fn route_history(
    daemon: Shared,
    principal: Principal,
    request: ListRouteHistory,
) -> Result<Vec<RouteHistory>, ApiError> {
    let is_filtered = is_filtered(&principal)?;
    let mut services = daemon.monitor.http_ingress.services();
    services.retain(|it| request.service.is_empty() || request.service.contains(&it.name));
    services.retain(|it| !is_filtered || principal.sees(Kind::Service, &it.name, &it.owner_labels()));
    Ok(daemon.monitor.history.routes(services.iter().map(|it| &**it), time_range(request.span.as_deref())?))
}

async fn history(daemon: Shared, principal: Principal, request: GetUsageHistory) -> Result<Charts, ApiError> {
    let (span, is_filtered) = (time_range(request.span.as_deref())?, is_filtered(&principal)?);
    let (containers, volumes) = (&daemon.engine.containers, &daemon.engine.volumes);
    let require = |resource: Resource| {
        if is_filtered { principal.require(&resource.operation(Verb::Read)) } else { Ok(()) }
    };
    let subject = match (request.container, request.service, request.volume) {
        (Some(name), ..) => {
            let view = containers.get(&name)?;
            require(Resource::container(&view)).map(|()| Subject::Container(view.id.to_string()))?
        }
        // A worker knows a service only by its containers.
        (_, Some(id), _) if is_filtered => match containers.labelled(LABEL_SERVICE_ID, &id) {
            Some(view) => require(Resource::container(&view)).map(|()| Subject::Service(id))?,
            None => return Ok(Charts::default()),
        },
        (_, Some(id), _) => Subject::Service(id),
        (.., Some(name)) if is_filtered => {
            require(Resource::volume(&volumes.get(&name)?)).map(|()| Subject::Volume(name))?
        }
        (.., Some(name)) => Subject::Volume(name),
        (None, None, None) => {
            principal.require(&Operation::on_all(Verb::Read, Kind::System)).map(|()| Subject::Node)?
        }
    };
    Ok(daemon.monitor.history.charts(&subject, span))
}
