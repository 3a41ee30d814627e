//! Scales services based on the request load and resource usage that nodes report, and on custom metrics.
//! When a request arrives for a service that is scaled to zero, the node reports it immediately.

use crate::controller::{Controller, Step, Tasks, Term, Watched};
use crate::error::Result;
use crate::executor::TaskError;
use crate::manager::writes;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::load::ServiceLoad;
use gantry_model::node::NodeState;
use gantry_model::service::{Scale, Service};
use gantry_planner::State;
use gantry_planner::autoscaler::{Autoscaler, Observation, Policy};
use gantry_planner::status::without_candidate_memory;
use jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Evaluation interval in the absence of new reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between fetches of a custom metric.
const METRIC_FETCH_INTERVAL: Duration = Duration::from_secs(5);

/// An error in fetching a custom metric.
#[derive(Debug, thiserror::Error)]
enum MetricError {
    #[error("{0}")]
    Fetch(TaskError),
    #[error("request to {address} timed out")]
    Timeout { address: String },
}

/// Autoscaling state of one service.
struct ScaledService {
    policy: Arc<Policy>,
    autoscaler: Autoscaler,
    /// Result of the latest custom metric fetch.
    metric: Option<Result<f64, MetricError>>,
    /// When the custom metric was last requested.
    asked: Option<Instant>,
}

pub struct Autoscalers {
    services: HashMap<ServiceId, ScaledService>,
    load_changes: watch::Receiver<u64>,
    fetches: Tasks<ServiceId, Result<f64, MetricError>>,
}

/// Load reports from the nodes.
pub struct Loads {
    by_service: HashMap<ServiceId, Vec<(NodeId, Timestamp, ServiceLoad)>>,
    /// Whether every ready node has reported recently.
    is_whole: bool,
}

impl Autoscalers {
    pub fn new(term: &Term) -> Self {
        let load_changes = term.manager.sessions.load_changes();
        Self { services: HashMap::new(), load_changes, fetches: Tasks::default() }
    }

    /// Records completed custom metric fetches and starts those that are due.
    fn fetch_metrics(&mut self, term: &Term) {
        for (id, metric) in self.fetches.take_finished() {
            self.services.entry(id).and_modify(|service| service.metric = Some(metric));
        }
        for (id, service) in &mut self.services {
            let is_due = service.asked.is_none_or(|asked| asked.elapsed() >= METRIC_FETCH_INTERVAL);
            let Some(address) = service.policy.metric.clone().filter(|_| is_due) else { continue };
            service.asked = Some(Instant::now());
            let executor = Arc::clone(&term.manager.executor);
            self.fetches.spawn(id.clone(), async move {
                match tokio::time::timeout(METRIC_FETCH_INTERVAL, executor.fetch_metric(&address)).await {
                    Ok(metric) => metric.map_err(MetricError::Fetch),
                    Err(_) => Err(MetricError::Timeout { address: address.clone() }),
                }
            });
        }
    }
}

impl Controller for Autoscalers {
    const NAME: &'static str = "autoscaler";
    type Observation = Loads;
    type Effect = (ServiceId, Option<Scale>);

    async fn observe(&mut self, term: &Term) -> Result<Loads> {
        let (state, sessions, limit) = (term.state(), &term.manager.sessions, term.manager.heartbeat() * 3);
        self.load_changes.borrow_and_update();
        gantry_task::block_in_place(|| {
            self.services.retain(|id, _| state.service(id).is_some());
            state.persistent_services().for_each(|service| track(&mut self.services, &state, &service.id));
            self.fetch_metrics(term);
            let mut ready = state.nodes().iter().filter(|node| node.status.state == NodeState::Ready);
            let is_whole = !self.services.is_empty()
                && term.since.elapsed() > limit
                && ready.all(|node| sessions.has_loads(&node.id, limit));
            let by_service = self.services.keys().map(|id| (id.clone(), sessions.loads(id, limit))).collect();
            Ok(Loads { by_service, is_whole })
        })
    }

    fn plan(&mut self, state: &State, loads: Loads, now: Timestamp) -> Step<Self::Effect> {
        let scale = |service: &Arc<Service>| {
            let id = service.id.clone();
            let Some(one) = self.services.get_mut(&id) else {
                let is_unscaled = service.scale.is_some() && state.settings(&id).autoscaling.is_none();
                return is_unscaled.then_some((id, None));
            };
            let seen = Observation {
                loads: &without_candidate_memory(state, service, loads.by_service.get(&id)?),
                metric: one.metric.as_ref(),
                is_whole: loads.is_whole,
            };
            Some((id, Some(one.autoscaler.decide(service, &one.policy, seen, now)?)))
        };
        Step::polling(state.persistent_services().filter_map(scale).collect(), now, POLL_INTERVAL)
    }

    /// Commits each service's scaling change separately, so that a write conflict on one service does not
    /// delay the others.
    async fn apply(&mut self, term: &Term, effects: Vec<Self::Effect>) -> Result<()> {
        let mut result = Ok(());
        for (id, scale) in effects {
            result = result.and(writes::scale(&term.manager, &id, scale).await);
        }
        result
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }

    async fn notified(&mut self) {
        tokio::select! {
            Ok(()) = self.load_changes.changed() => {}
            () = self.fetches.wait() => {}
        }
    }
}

/// Starts, updates or stops tracking a service's autoscaling policy. A service with an invalid policy keeps
/// its replica count.
fn track(watched: &mut HashMap<ServiceId, ScaledService>, state: &State, id: &ServiceId) {
    let Some(policy) = state.settings(id).valid_autoscaling() else {
        watched.remove(id);
        return;
    };
    if watched.get(id).is_none_or(|one| !Arc::ptr_eq(&one.policy, policy)) {
        let before = watched.remove(id);
        let is_same = before.as_ref().is_some_and(|one| one.policy.metric == policy.metric);
        let (autoscaler, metric) = before.map(|one| (one.autoscaler, one.metric)).unwrap_or_default();
        let (policy, metric) = (Arc::clone(policy), metric.filter(|_| is_same));
        watched.insert(id.clone(), ScaledService { policy, autoscaler, metric, asked: None });
    }
}
