//! Handlers for `GET /gantry/alerts` and `GET /gantry/status`, which report this node's alerts and health. If
//! this node is a manager, the responses also cover the cluster.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::monitoring::{Alert, GetStatus, ListAlerts, StatusReport};
use gantry_http_server::ApiError;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(alerts).endpoint(status)
}

async fn alerts(daemon: Shared, _: ListAlerts) -> Result<Vec<Alert>, ApiError> {
    let alerts = daemon.monitor.alerts.known();
    alerts.ok_or_else(|| {
        ApiError::unavailable("the daemon has not evaluated its alerts yet; try again shortly")
    })
}

async fn status(daemon: Shared, _: GetStatus) -> Result<StatusReport, ApiError> {
    Ok(gantry_monitoring::status::report(&daemon.monitor).await)
}
