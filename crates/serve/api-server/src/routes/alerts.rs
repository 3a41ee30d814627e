//! `GET /gantry/alerts`: what needs attention on this node and, on managers, in the cluster.

use crate::daemon::Shared;
use crate::routing::{Routes, get};
use gantry_http_server::{Reply, stream};

/// The endpoint.
pub(super) fn routes() -> Routes {
    Routes::default().route("/gantry/alerts", get(alerts))
}

async fn alerts(daemon: Shared) -> Reply {
    stream::json(&daemon.monitor.alerts.current())
}
