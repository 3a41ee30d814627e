//! The leader's part: survey the nodes, let the planner decide, send the orders. It keeps nothing that a new leader would need.

mod observer;

use gantry_executor::faults::FaultAgent;
use gantry_executor::faults::injections::append_record;
use gantry_executor::faults::nodes::{NodeRequest, query};
use gantry_executor::faults::{label, mark_stopped};
use gantry_model::fault::{
    EXEMPT_LABEL, FaultEvent, InjectionRequest, NodeInventory, ROUND_LABEL, RequestCounts, SchedulePhase,
};
use gantry_model::id::{ConfigId, NodeId, ServiceId};
use gantry_model::node::NodeRole;
use gantry_planner::State;
use gantry_planner::fault::{self, ClusterSnapshot, Decision, StoredFault};
use http::Method;
use observer::Observer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two surveys of a small cluster, what each node adds, and the most. The nodes' lease is three times that.
const STEP_INTERVAL: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_millis(4), Duration::from_secs(5)];
/// A task may be replaced within a step. The record should show that it was missing, so the step after a kill is cut into such ones.
const POST_KILL_INTERVAL: Duration = Duration::from_millis(100);
/// A node that takes longer counts as missing.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the leader has seen of one fault.
struct FaultState {
    fault: StoredFault,
    observer: Observer,
    /// Healthy and desired containers, as last noted.
    health: BTreeMap<String, (u64, u64)>,
    /// The round of the last reasons for holding back, and these.
    held_back: (u64, BTreeSet<String>),
    /// Whether the last survey was in a round.
    was_in_round: bool,
}

#[derive(Default)]
struct FaultController {
    watched: BTreeMap<ConfigId, FaultState>,
    /// The counters of the routers at the last survey.
    counted: BTreeMap<NodeId, BTreeMap<ServiceId, RequestCounts>>,
    killed_at: Option<Instant>,
}

/// Never returns.
pub async fn run(agent: &Arc<FaultAgent>) {
    let (mut controller, mut events) = (FaultController::default(), agent.cluster.subscribe());
    loop {
        let now = agent.cluster.now();
        let known = agent.cluster.known_state().map(|state| fault::all(&state)).unwrap_or_default();
        let has_work = !controller.watched.is_empty()
            || known.iter().any(|fault| fault.at(now).0 != SchedulePhase::Over);
        let next = match has_work && agent.cluster.is_leader() {
            true => controller.step(agent).await,
            false => {
                controller = FaultController::default();
                Instant::now() + if has_work { STEP_INTERVAL[0] } else { STEP_INTERVAL[2] }
            }
        };
        // Events that were lost may have been about faults.
        let changed = async { while events.recv().await.is_ok_and(|event| event.kind != "config") {} };
        let _ = tokio::time::timeout_at(next, changed).await;
    }
}

impl FaultController {
    /// Returns when the next step is due.
    async fn step(&mut self, agent: &Arc<FaultAgent>) -> Instant {
        let Some((state, surveys)) = self.poll_nodes(agent).await else {
            return Instant::now() + STEP_INTERVAL[0];
        };
        let (now, instant) = (agent.cluster.now(), Instant::now());
        let mut faults = fault::all(&state);
        faults.retain(|fault| fault.at(now).0 != SchedulePhase::Over);
        for fault in &mut faults {
            if surveys.values().any(|survey| survey.stopped.contains(&fault.id)) {
                fault.stopped_at = Some(now);
                if let Err(error) = mark_stopped(&agent.cluster, &fault.id).await {
                    tracing::warn!(fault = fault.spec.name, %error, "store that a fault was stopped at a node");
                }
            }
        }
        let scene = ClusterSnapshot::new(&state, &surveys);
        let mut decision = fault::decide(&scene, &faults, now);
        if !decision.to_store.is_empty() {
            self.killed_at = Some(instant);
        }
        let kills = self.killed_at.is_some_and(|time| instant < time + STEP_INTERVAL[0]);
        store_rounds(agent, &mut decision).await;
        send_orders(agent, &state, &surveys, &faults, &mut decision).await;
        self.observe(agent, &state, &scene, &faults, surveys);
        for (id, round, reason) in decision.held_back {
            self.watched.entry(id).and_modify(|watched| watched.hold_back(agent, round, reason));
        }
        for watched in self.watched.values_mut() {
            watched.was_in_round = matches!(watched.fault.at(now).0, SchedulePhase::Round(_));
        }
        let usual = STEP_INTERVAL[2].min(
            STEP_INTERVAL[0] + STEP_INTERVAL[1] * u32::try_from(state.nodes().len()).unwrap_or(u32::MAX),
        );
        let changes = faults.iter().filter(|fault| fault.stopped_at.is_none()).map(|fault| fault.at(now).1);
        instant + changes.fold(if kills { POST_KILL_INTERVAL } else { usual }, Duration::min)
    }

    /// `None` if this manager is parted from most others. Then the nodes' leases have to run out.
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
        // A fault that has come meanwhile may need other labels. A stop must count at once.
        let later = agent
            .cluster
            .known_state()
            .filter(|later| fault::all(later).iter().all(|new| faults.iter().any(|old| old.id == new.id)));
        has_majority.then(|| (later.unwrap_or_else(|| Arc::clone(&state)), surveys))
    }

    /// Notes health and requests, and closes the records of faults that are over.
    fn observe(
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
        // One that was removed has no record any more.
        self.watched.retain(|id, _| state.config(id).is_some());
        self.watched.values_mut().for_each(|watched| watched.record_health(agent, scene));
        let is_over = |id: &ConfigId, _: &mut FaultState| faults.iter().all(|fault| fault.id != *id);
        self.watched.extract_if(.., is_over).for_each(|(_, watched)| watched.observer.close());
    }

    /// What the routers have passed on since the last survey, by service.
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
                    all.entry(format!("{} at the front door", service.spec.name)).or_default().add(new);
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

    /// Notes each reason once in a round.
    fn hold_back(&mut self, agent: &FaultAgent, round: u64, detail: String) {
        if self.held_back.0 != round {
            self.held_back = (round, BTreeSet::new());
        }
        if self.held_back.1.insert(detail.clone()) {
            append_record(agent, &self.fault.id, FaultEvent::HeldBack { round, detail });
        }
    }
}

/// What can't be taken back is done only if the store has taken its round. So no leader does it again.
async fn store_rounds(agent: &FaultAgent, decision: &mut Decision) {
    for (id, round) in std::mem::take(&mut decision.to_store) {
        let is_new = |old: Option<&String>| old.and_then(|old| old.parse().ok()).unwrap_or(0) < round;
        if !matches!(label(&agent.cluster, &id, ROUND_LABEL, round.to_string(), is_new).await, Ok(true)) {
            decision.injections.values_mut().for_each(|all| all.retain(|injection| injection.fault != id));
        }
    }
}

/// Only nodes that have answered get orders, because orders end all injections that they do not name.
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
    silent.iter().for_each(|reason| tracing::debug!(reason, "send the orders of faults"));
}
