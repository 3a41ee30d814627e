//! Leader side of fault injection: polls the nodes, runs the planner and sends each node its injections.
//!
//! The controller holds no state that a new leader would need.

mod observer;

use gantry_cluster::controller::{Controller, Step, Term, Watched};
use gantry_executor::faults::injections::append_record;
use gantry_executor::faults::nodes::{NodeRequest, query};
use gantry_executor::faults::{FaultAgent, mark_stopped};
use gantry_model::fault::{
    EXEMPT_LABEL, FaultEvent, InjectionRequest, NodeInventory, RequestCounts, SchedulePhase,
};
use gantry_model::id::{NodeId, ResourceId, ServiceId};
use gantry_model::node::NodeRole;
use gantry_planner::State;
use gantry_planner::fault::{self, ClusterSnapshot, Decision, FaultPolicy, FaultStatus, StoredFault};
use gantry_planner::resource::Resources;
use gantry_resources::Resource;
use http::Method;
use jiff::Timestamp;
use observer::Observer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Parameters of the interval at which the leader polls the nodes, as `[base, per_node, maximum]`. The
/// interval is `base` plus `per_node` for each node, capped at `maximum`. An injection's lease lasts three
/// times `maximum`.
const STEP_INTERVAL: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_millis(4), Duration::from_secs(5)];
/// Shorter poll interval used right after a container is killed. At the regular interval, the task could be
/// replaced between two polls, and the fault record would miss the outage.
const POST_KILL_INTERVAL: Duration = Duration::from_millis(100);
/// Request timeout after which a node counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The leader's observations of one fault.
struct FaultState {
    fault: StoredFault,
    observer: Observer,
    /// The last recorded `(healthy, desired)` container counts for each monitored workload.
    health: BTreeMap<String, (u64, u64)>,
    /// The last round in which injections were skipped, and the skip reasons already recorded for that round.
    held_back: (u64, BTreeSet<String>),
    /// Whether a round was active at the last poll.
    was_in_round: bool,
}

/// Controller that polls the nodes and sends them injections while a fault is running.
pub struct FaultController {
    agent: Arc<FaultAgent>,
    watched: BTreeMap<ResourceId, FaultState>,
    /// Reverse proxy request counters from the last poll.
    counted: BTreeMap<NodeId, BTreeMap<ServiceId, RequestCounts>>,
    killed_at: Option<Timestamp>,
    /// Snapshot of the resources from the last planning pass.
    seen: Resources,
    /// The faults that applications have dropped, and whose records the nodes still have.
    removed: Vec<ResourceId>,
}

/// Node inventories and the cluster state for which they were requested.
type Inventories = (Arc<State>, BTreeMap<NodeId, NodeInventory>);

/// The result of one planning pass, including each node's injections.
pub struct Round {
    inventories: Inventories,
    faults: Vec<StoredFault>,
    /// Faults that a node reports as stopped but that the store still lists as running.
    stopped: Vec<(String, ResourceId)>,
    decision: Decision,
    now: Timestamp,
}

impl Controller for FaultController {
    const NAME: &'static str = "faults";
    /// The node inventories, or `None` if no fault is active or the nodes cannot be polled.
    type Observation = Option<Inventories>;
    type Effect = Round;

    async fn observe(&mut self, term: &Term) -> gantry_cluster::Result<Option<Inventories>> {
        if !self.has_work(&term.state(), self.agent.cluster.now()) {
            self.counted.clear();
            return Ok(None);
        }
        Ok(self.poll_nodes(&self.agent).await)
    }

    fn plan(&mut self, current: &State, inventories: Option<Inventories>, now: Timestamp) -> Step<Round> {
        let orphans = gantry_planner::application::faults::remove_orphans(current);
        if !orphans.is_empty() {
            return Step { changes: orphans, ..Step::polling(Vec::new(), now, STEP_INTERVAL[0]) };
        }
        let planned = inventories.as_ref().map_or(current, |(state, _)| state);
        let changes = planned.resources().changes(&self.seen, FaultPolicy::KIND).into_iter();
        // The API deletes the records of the faults that it removes itself.
        let removed = changes.filter_map(|it| {
            let old = &it.before?.raw.metadata;
            (old.owner.is_some() && it.now.is_none_or(|new| new.raw.metadata.id != old.id))
                .then(|| old.id.clone())
        });
        self.removed.extend(removed);
        let Some((state, surveys)) = inventories else {
            self.seen = current.resources().clone();
            return Step::polling(
                Vec::new(),
                now,
                STEP_INTERVAL[if self.has_work(current, now) { 0 } else { 2 }],
            );
        };
        self.seen = state.resources().clone();
        let faults = fault::active(&state, &surveys, now);
        let stopped = faults.iter().filter(|fault| fault.stopped_at.is_some());
        let stopped = stopped.map(|fault| (fault.spec.name.clone(), fault.id.clone())).collect();
        let decision = fault::decide(&ClusterSnapshot::new(&state, &surveys), &faults, now);
        if !decision.to_store.is_empty() {
            self.killed_at = Some(now);
        }
        let kills =
            self.killed_at.is_some_and(|time| now.duration_since(time).unsigned_abs() < STEP_INTERVAL[0]);
        let nodes = u32::try_from(state.nodes().len()).unwrap_or(u32::MAX);
        let usual = STEP_INTERVAL[2].min(STEP_INTERVAL[0] + STEP_INTERVAL[1] * nodes);
        let phases = faults.iter().filter(|fault| fault.stopped_at.is_none()).map(|fault| fault.at(now).1);
        let interval = phases.fold(if kills { POST_KILL_INTERVAL } else { usual }, Duration::min);
        Step::polling(
            vec![Round { inventories: (state, surveys), faults, stopped, decision, now }],
            now,
            interval,
        )
    }

    async fn apply(&mut self, term: &Term, rounds: Vec<Round>) -> gantry_cluster::Result<()> {
        let agent = &Arc::clone(&self.agent);
        for id in std::mem::take(&mut self.removed) {
            let target = format!("/gantry/injections/records/{id}");
            let request = NodeRequest { method: Method::DELETE, target: &target, timeout: NODE_TIMEOUT };
            let (_, errors) = request.ask_all::<()>(&agent.cluster, &term.state()).await;
            errors.iter().for_each(|error| tracing::debug!(error, "failed to remove the record of a fault"));
        }
        for Round { inventories: (state, surveys), faults, stopped, mut decision, now } in rounds {
            for (name, id) in stopped {
                if let Err(error) = mark_stopped(&agent.cluster, &name, &id).await {
                    tracing::warn!(fault = name, %error, "failed to record that a fault was stopped on a node");
                }
            }
            store_rounds(agent, &faults, &mut decision).await;
            send_orders(agent, &state, &surveys, &faults, &mut decision).await;
            self.record(agent, &state, &ClusterSnapshot::new(&state, &surveys), &faults, surveys);
            for (id, round, reason) in decision.held_back {
                self.watched.entry(id).and_modify(|watched| watched.hold_back(agent, round, reason));
            }
            for watched in self.watched.values_mut() {
                watched.was_in_round = matches!(watched.fault.at(now).0, SchedulePhase::Round(_));
            }
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Resource(FaultPolicy::KIND)]
    }
}

impl FaultController {
    /// Creates the controller for one leadership term.
    pub fn new(agent: Arc<FaultAgent>) -> Self {
        Self {
            agent,
            watched: BTreeMap::new(),
            counted: BTreeMap::new(),
            killed_at: None,
            seen: Resources::default(),
            removed: Vec::new(),
        }
    }

    fn has_work(&self, state: &State, now: Timestamp) -> bool {
        !self.watched.is_empty()
            || fault::all(state).iter().any(|fault| fault.at(now).0 != SchedulePhase::Over)
    }

    /// Collects the fault injection inventory of each node. If this manager cannot reach a quorum, returns
    /// `None`. The controller then stops renewing injections, and the injections end when their leases
    /// expire.
    async fn poll_nodes(&self, agent: &FaultAgent) -> Option<(Arc<State>, BTreeMap<NodeId, NodeInventory>)> {
        let state = agent.cluster.state().await.ok()?;
        let faults = fault::all(&state);
        let selectors =
            faults.iter().flat_map(|fault| [&fault.policy.target].into_iter().chain(&fault.policy.peer));
        let keys = selectors.flat_map(|selector| &selector.labels).map(|(key, _)| key.as_str());
        let keys: BTreeSet<&str> = keys.chain([EXEMPT_LABEL]).collect();
        let now = agent.cluster.now();
        let has_work = |fault: &&StoredFault| {
            fault.at(now).0 != SchedulePhase::Over || self.watched.contains_key(&fault.id)
        };
        let age = faults
            .iter()
            .find(has_work)
            .map_or(0, |oldest| now.duration_since(oldest.created_at).as_millis());
        let target = format!("/gantry/injections/survey?age={age}&{}", query("label", keys));
        let (surveys, _) = NodeRequest { method: Method::GET, target: &target, timeout: NODE_TIMEOUT }
            .ask_all(&agent.cluster, &state)
            .await;
        let managers = || state.nodes().iter().filter(|node| node.spec.role == NodeRole::Manager);
        let has_majority =
            managers().filter(|node| surveys.contains_key(&node.id)).count() * 2 > managers().count();
        // Prefer the latest state so that a stop takes effect immediately, unless it contains a new fault,
        // which may select on labels that were not requested.
        let later = agent
            .cluster
            .known_state()
            .filter(|later| fault::all(later).iter().all(|new| faults.iter().any(|old| old.id == new.id)));
        has_majority.then(|| (later.unwrap_or_else(|| Arc::clone(&state)), surveys))
    }

    /// Records health and request counts, and closes the records of finished faults.
    fn record(
        &mut self,
        agent: &Arc<FaultAgent>,
        state: &State,
        scene: &ClusterSnapshot,
        faults: &[StoredFault],
        surveys: BTreeMap<NodeId, NodeInventory>,
    ) {
        let requests = self.count(state, surveys);
        for watched in self.watched.values() {
            for (subject, tally) in &requests {
                watched.observer.count(subject.clone(), watched.was_in_round, *tally);
            }
        }
        for fault in faults {
            self.watched.entry(fault.id.clone()).or_insert_with(|| FaultState {
                fault: fault.clone(),
                observer: Observer::start(Arc::clone(agent), fault.clone()),
                health: BTreeMap::new(),
                held_back: Default::default(),
                was_in_round: false,
            });
        }
        // A removed fault no longer has a record to write to.
        self.watched.retain(|_, watched| watched.fault.is_in(state));
        self.watched.values_mut().for_each(|watched| watched.record_health(agent, scene));
        let is_over = |id: &ResourceId, _: &mut FaultState| faults.iter().all(|fault| fault.id != *id);
        self.watched.extract_if(.., is_over).for_each(|(_, watched)| watched.observer.close());
    }

    /// Returns the requests proxied since the last poll, by service.
    fn count(
        &mut self,
        state: &State,
        surveys: BTreeMap<NodeId, NodeInventory>,
    ) -> BTreeMap<String, RequestCounts> {
        let mut all = BTreeMap::<String, RequestCounts>::new();
        for (node, NodeInventory { requests, .. }) in surveys {
            let Some(before) = self.counted.insert(node, requests.clone()) else { continue };
            for (id, tally) in requests {
                let new = tally.since(before.get(&id).copied().unwrap_or_default());
                if let Some(service) = state.service(&id).filter(|_| new.count > 0) {
                    all.entry(format!("{} via HTTP ingress", service.spec.name)).or_default().add(new);
                }
            }
        }
        all
    }
}

impl FaultState {
    fn record_health(&mut self, agent: &FaultAgent, scene: &ClusterSnapshot) {
        for (subject, (healthy, desired)) in scene.health(&self.fault.policy, &self.health) {
            if self.health.insert(subject.clone(), (healthy, desired)) != Some((healthy, desired)) {
                append_record(agent, &self.fault.id, FaultEvent::Health { subject, healthy, desired });
            }
        }
    }

    /// Records why an injection was skipped. Each reason is recorded only once per round.
    fn hold_back(&mut self, agent: &FaultAgent, round: u64, detail: String) {
        if self.held_back.0 != round {
            self.held_back = (round, BTreeSet::new());
        }
        if self.held_back.1.insert(detail.clone()) {
            append_record(agent, &self.fault.id, FaultEvent::HeldBack { round, detail });
        }
    }
}

/// Saves each fault's round number before the controller sends irreversible injections. The saved number
/// prevents a later leader from repeating those injections. If a fault's round cannot be saved, removes that
/// fault's injections from `decision`.
async fn store_rounds(agent: &FaultAgent, faults: &[StoredFault], decision: &mut Decision) {
    for (id, round) in std::mem::take(&mut decision.to_store) {
        let name = faults.iter().find(|fault| fault.id == id).map_or("", |fault| &fault.spec.name);
        let begin = |stored: &ResourceId, status: &mut FaultStatus| {
            *stored == id && std::mem::replace(&mut status.last_round, round) < round
        };
        if !matches!(agent.cluster.update_status::<FaultPolicy>(name, begin).await, Ok(true)) {
            decision.injections.values_mut().for_each(|all| all.retain(|injection| injection.fault != id));
        }
    }
}

/// Sends injections to the nodes that responded to the poll.
///
/// A node cancels every injection that the request does not list. If a node did not respond, the leader does
/// not know which injections to list, so the leader skips that node.
async fn send_orders(
    agent: &FaultAgent,
    state: &State,
    surveys: &BTreeMap<NodeId, NodeInventory>,
    faults: &[StoredFault],
    decision: &mut Decision,
) {
    let names: BTreeMap<_, _> =
        faults.iter().map(|fault| (fault.id.clone(), fault.spec.name.clone())).collect();
    let body = |node: &NodeId| {
        let injections = decision.injections.remove(node).unwrap_or_default();
        let orders = InjectionRequest { now: agent.cluster.now(), faults: names.clone(), injections };
        (node.clone(), serde_json::to_vec(&orders).unwrap_or_default())
    };
    let bodies = surveys.keys().map(body).collect();
    let question = NodeRequest { method: Method::PUT, target: "/gantry/injections", timeout: NODE_TIMEOUT };
    let (_, silent) = question.ask::<()>(&agent.cluster, state, bodies).await;
    silent.iter().for_each(|reason| tracing::debug!(reason, "failed to send fault injections to a node"));
}
