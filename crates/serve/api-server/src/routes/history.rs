//! `GET /gantry/history`: the resource usage history of this node.
//!
//! The `container` parameter selects one container instead. The `service` parameter selects a service's
//! containers on this node. The `volume` parameter selects the size history of a volume. The `span` parameter
//! is `hour`, `day` or `now`.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::monitoring::{Charts, GetUsageHistory, ListRouteHistory, RouteHistory};
use gantry_http_server::ApiError;
use gantry_monitoring::history::{Subject, TimeRange};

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

async fn route_history(daemon: Shared, request: ListRouteHistory) -> Result<Vec<RouteHistory>, ApiError> {
    Ok(daemon.monitor.history.routes(&request.service, time_range(request.span.as_deref())?))
}

async fn history(daemon: Shared, request: GetUsageHistory) -> Result<Charts, ApiError> {
    let span = time_range(request.span.as_deref())?;
    let subject = match (request.container, request.service) {
        (Some(name), _) => Subject::Container(daemon.engine.containers.get(&name)?.id.to_string()),
        (None, Some(service)) => Subject::Service(service),
        (None, None) => request.volume.map_or(Subject::Node, Subject::Volume),
    };
    Ok(daemon.monitor.history.charts(&subject, span))
}
