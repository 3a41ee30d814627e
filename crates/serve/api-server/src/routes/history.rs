//! `GET /gantry/history`: the resource usage history of this node.
//!
//! The `container` parameter selects one container instead. The `service` parameter selects a service's
//! containers on this node. The `volume` parameter selects the size history of a volume. The `span` parameter
//! is `hour`, `day` or `now`.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::monitoring::{Charts, GetUsageHistory};
use gantry_http_server::ApiError;
use gantry_monitoring::history::{Subject, TimeRange};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(history)
}

async fn history(daemon: Shared, request: GetUsageHistory) -> Result<Charts, ApiError> {
    let span = match request.span.as_deref().unwrap_or("hour") {
        "hour" => TimeRange::Hour,
        "day" => TimeRange::Day,
        "now" => TimeRange::Now,
        other => {
            let message = format!("invalid span {other:?}: expected hour, day or now");
            return Err(ApiError::bad_request(message));
        }
    };
    let subject = match (request.container, request.service) {
        (Some(name), _) => Subject::Container(daemon.engine.containers.get(&name)?.id.to_string()),
        (None, Some(service)) => Subject::Service(service),
        (None, None) => request.volume.map_or(Subject::Node, Subject::Volume),
    };
    Ok(daemon.monitor.history.charts(&subject, span))
}
