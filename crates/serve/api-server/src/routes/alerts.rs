//! The alerts and the health of this node or the cluster, and the timeline.

use super::settings::state;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_api::time::parse_bound;
use gantry_auth::Principal;
use gantry_endpoints::monitoring::{
    Alert, GetStatus, GetTimeline, ListAlerts, OverallStatus, StatusReport, Timeline,
};
use gantry_http_server::ApiError;
use gantry_model::history::{Event, EventType};
use gantry_rbac::{Kind, Operation, Verb};

/// The kinds of objects that an alert with an owner can be about.
const OWNED_KINDS: [Kind; 3] = [Kind::Service, Kind::Job, Kind::Container];
/// The number of events in a timeline, unless the client asks for another.
const DEFAULT_LIMIT: usize = 1000;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(alerts).endpoint(status).endpoint(timeline)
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
    owner.as_ref().is_some_and(|labels| OWNED_KINDS.iter().any(|kind| principal.sees(*kind, about, labels)))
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

async fn timeline(daemon: Shared, principal: Principal, request: GetTimeline) -> Result<Timeline, ApiError> {
    let (is_filtered, state, now) = (is_filtered(&principal)?, state(&daemon).await?, daemon.cluster.now());
    let since = parse_bound(request.since.as_deref().unwrap_or_default(), now)?;
    let until = parse_bound(request.until.as_deref().unwrap_or_default(), now)?;
    let types: Result<Vec<EventType>, _> = request.types.iter().map(|it| it.parse()).collect();
    let types = types.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let selected = gantry_planner::history::all(&state, now).filter(|event| {
        request.application.as_ref().is_none_or(|name| *name == event.application || *name == event.about)
            && (types.is_empty() || types.contains(&event.r#type))
            && since.is_none_or(|since| since <= event.end())
            && until.is_none_or(|until| event.time <= until)
            && sees_event(&principal, is_filtered, event)
    });
    let mut events = Vec::from_iter(selected);
    events.sort_by_key(|event| (event.time, event.end()));
    let omitted = events.len().saturating_sub(request.limit.unwrap_or(DEFAULT_LIMIT));
    Ok(Timeline { events: events[omitted..].iter().copied().cloned().collect(), omitted })
}

fn sees_event(principal: &Principal, is_filtered: bool, event: &Event) -> bool {
    let Some(labels) = event.owner_labels() else { return !is_filtered };
    let sees = |kind, name: &str| principal.sees(kind, name, &labels);
    match event.r#type {
        EventType::Alert => !is_filtered || OWNED_KINDS.iter().any(|kind| sees(*kind, &event.about)),
        EventType::Backup | EventType::Restart => sees(Kind::Service, &event.about),
        // The message may name any service of the application, or of the team.
        EventType::Deployment | EventType::Node if event.application.is_empty() => sees(Kind::Service, "*"),
        EventType::Deployment | EventType::Node => sees(Kind::Service, &format!("{}_*", event.application)),
    }
}
