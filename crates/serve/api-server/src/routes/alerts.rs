//! Handlers for `GET /gantry/alerts` and `GET /gantry/status`, which report this node's alerts and health. If
//! this node is a manager, the responses also cover the cluster.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_endpoints::monitoring::{Alert, GetStatus, ListAlerts, OverallStatus, StatusReport};
use gantry_http_server::ApiError;
use gantry_rbac::{Kind, Operation, Verb};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(alerts).endpoint(status)
}

/// Returns whether the principal sees alerts and charts only for the workloads that it may read.
pub(super) fn is_filtered(principal: &Principal) -> Result<bool, ApiError> {
    let system = Operation::on_all(Verb::Read, Kind::System);
    match principal.may(&system) {
        false if principal.permissions.reach(Verb::Read, Kind::Service) => Ok(true),
        _ => principal.require(&system).map(|()| false),
    }
}

fn is_visible(principal: &Principal, Alert { about, owner, .. }: &Alert) -> bool {
    let kinds = [Kind::Service, Kind::Job, Kind::Container];
    owner.as_ref().is_some_and(|labels| kinds.iter().any(|kind| principal.sees(*kind, about, labels)))
}

async fn alerts(daemon: Shared, principal: Principal, _: ListAlerts) -> Result<Vec<Alert>, ApiError> {
    let is_filtered = is_filtered(&principal)?;
    let mut alerts = daemon.monitor.alerts.known().ok_or_else(|| {
        ApiError::unavailable("the daemon has not evaluated its alerts yet; try again shortly")
    })?;
    alerts.retain(|alert| !is_filtered || is_visible(&principal, alert));
    Ok(alerts)
}

async fn status(daemon: Shared, principal: Principal, _: GetStatus) -> Result<StatusReport, ApiError> {
    let is_filtered = is_filtered(&principal)?;
    let mut report = gantry_monitoring::status::report(&daemon.monitor).await;
    if is_filtered {
        report.alerts.retain(|alert| is_visible(&principal, alert));
        report.status = OverallStatus::new(&report.alerts, &report.unknown);
        report.cluster = None;
    }
    Ok(StatusReport { is_filtered, ..report })
}
