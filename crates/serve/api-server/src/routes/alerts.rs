//! `GET /gantry/alerts`: what needs attention on this node and, on managers, in the cluster.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::monitoring::{Alert, ListAlerts};
use gantry_http_server::ApiError;

/// The endpoint.
pub(super) fn routes() -> Routes {
    Routes::default().endpoint(alerts)
}

async fn alerts(daemon: Shared, _: ListAlerts) -> Result<Vec<Alert>, ApiError> {
    Ok(daemon.monitor.alerts.current())
}
