//! `GET /gantry/history`: what this node, one of its containers or all containers of a service here have used. Parameters:
//! `container`, `service` or `volume` (its size), and `span=hour|day|now`.

use crate::daemon::Shared;
use crate::routing::{Routes, get};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_monitoring::history::{Subject, TimeRange};

/// The endpoint.
pub(super) fn routes() -> Routes {
    Routes::default().route("/gantry/history", get(history))
}

async fn history(daemon: Shared, call: RequestContext) -> Reply {
    let span = match call.query.text("span").unwrap_or("hour") {
        "hour" => TimeRange::Hour,
        "day" => TimeRange::Day,
        "now" => TimeRange::Now,
        other => {
            let message = format!("invalid span {other:?}: expected hour, day or now");
            return Err(ApiError::bad_request(message));
        }
    };
    let subject = match (call.query.text("container"), call.query.text("service")) {
        (Some(name), _) => Subject::Container(daemon.engine.containers.get(name)?.id.to_string()),
        (None, Some(service)) => Subject::Service(service.to_owned()),
        (None, None) => {
            call.query.text("volume").map_or(Subject::Node, |name| Subject::Volume(name.to_owned()))
        }
    };
    stream::json(&daemon.monitor.history.charts(&subject, span))
}
