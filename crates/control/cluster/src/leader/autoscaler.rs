//! Scales services by what is asked of them: the nodes report requests and what tasks use, and the user's own figures are
//! fetched. A request for a service without tasks is reported at once.

use super::Term;
use crate::error::Error;
use crate::manager::writes;
use gantry_model::id::ServiceId;
use gantry_model::node::NodeState;
use gantry_model::service::{Scale, Service, Version};
use gantry_planner::State;
use gantry_planner::autoscaler::{Autoscaler, Observation, Policy};
use jiff::Timestamp;
use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// How often to look if nobody reports anything.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a user's figure is fetched.
const METRIC_FETCH_INTERVAL: Duration = Duration::from_secs(5);

/// A scaled service.
struct ScaledService {
    policy: Policy,
    /// The version of the specification from which the policy was read.
    version: Version,
    autoscaler: Autoscaler,
    /// The user's figure, or why it is not known.
    metric: Option<Result<f64, String>>,
    /// When the figure was last asked for.
    asked: Option<Instant>,
}

/// A figure as it comes in.
type MetricSample = (ServiceId, Result<f64, String>);

pub async fn run(term: Term) {
    let mut news = term.manager.sessions.load_changes();
    let mut watched: HashMap<ServiceId, ScaledService> = HashMap::new();
    let (sender, mut metrics) = mpsc::unbounded_channel::<MetricSample>();
    while !term.end.is_cancelled() {
        tokio::select! {
            changed = news.changed() => if changed.is_err() { return },
            Some((id, figure)) = metrics.recv() => {
                if let Some(service) = watched.get_mut(&id) {
                    service.metric = Some(figure);
                }
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = term.end.cancelled() => return,
        }
        let state = term.manager.store.read();
        let scaled = decide(&term, &state, &mut watched);
        for (id, scale) in scaled {
            if let Err(error) = writes::scale(&term.manager, &id, scale).await {
                tracing::debug!(service = %id, %error, "a service was not scaled; it is tried again");
            }
        }
        for (id, service) in &mut watched {
            fetch(&term, id, service, &sender);
        }
    }
}

fn decide(
    term: &Term,
    state: &State,
    watched: &mut HashMap<ServiceId, ScaledService>,
) -> Vec<(ServiceId, Option<Scale>)> {
    let mut scaled = Vec::new();
    let limit = term.manager.heartbeat() * 3;
    let is_whole = LazyCell::new(|| {
        let mut ready = state.nodes().iter().filter(|node| node.status.state == NodeState::Ready);
        term.since.elapsed() > limit && ready.all(|node| term.manager.sessions.has_loads(&node.id, limit))
    });
    for service in state.persistent_services() {
        let Some(one) = watch(watched, service) else {
            if service.scale.is_some() {
                scaled.push((service.id.clone(), None));
            }
            continue;
        };
        let loads = term.manager.sessions.loads(&service.id, limit);
        let seen = Observation { loads: &loads, metric: one.metric.as_ref(), is_whole: *is_whole };
        if let Some(scale) = one.autoscaler.decide(service, &one.policy, seen, Timestamp::now()) {
            scaled.push((service.id.clone(), Some(scale)));
        }
    }
    watched.retain(|id, _| state.service(id).is_some());
    scaled
}

/// What is known of a service; `None` if it is not scaled.
fn watch<'w>(
    watched: &'w mut HashMap<ServiceId, ScaledService>,
    service: &Service,
) -> Option<&'w mut ScaledService> {
    let version = service.spec_since;
    if watched.get(&service.id).is_none_or(|one| one.version != version) {
        // Labels are checked when they are written.
        let Ok(Some(policy)) = Policy::from_spec(&service.spec) else {
            watched.remove(&service.id);
            return None;
        };
        let before = watched.remove(&service.id);
        let is_same = before.as_ref().is_some_and(|one| one.policy.metric == policy.metric);
        let (autoscaler, metric) = before.map(|one| (one.autoscaler, one.metric)).unwrap_or_default();
        let one =
            ScaledService { policy, version, autoscaler, metric: metric.filter(|_| is_same), asked: None };
        watched.insert(service.id.clone(), one);
    }
    watched.get_mut(&service.id)
}

/// Asks for the figure of a service, if it has one and it is time.
fn fetch(
    term: &Term,
    id: &ServiceId,
    service: &mut ScaledService,
    sender: &mpsc::UnboundedSender<MetricSample>,
) {
    let Some(address) = service.policy.metric.clone() else { return };
    if service.asked.is_some_and(|asked| asked.elapsed() < METRIC_FETCH_INTERVAL) {
        return;
    }
    service.asked = Some(Instant::now());
    let (executor, end) = (Arc::clone(&term.manager.executor), term.end.clone());
    let (id, sender) = (id.clone(), sender.clone());
    gantry_task::spawn(async move {
        let figure = tokio::time::timeout(METRIC_FETCH_INTERVAL, executor.fetch_metric(&address));
        let Some(figure) = end.run_until_cancelled(figure).await else { return };
        let figure =
            figure.unwrap_or_else(|_| Err(Error::unavailable(format!("{address} does not answer")).into()));
        // The term may be over.
        let _ = sender.send((id, figure.map_err(|error| error.to_string())));
    });
}
