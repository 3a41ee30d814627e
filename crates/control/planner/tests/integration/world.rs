//! An in-memory cluster for tests: a state, a planner, and agents that can be killed, partitioned and
//! restored.

use gantry_model::id::{ClusterId, NetworkId, NodeId, ServiceId, TaskId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::{
    ContainerSpec, Service, ServiceMode, ServiceSpec, UpdateOrder, UpdateState, Version,
};
use gantry_model::task::{Goal, Task, TaskCondition, TaskState, TaskStatus};
use gantry_planner::{
    Assigner, Assignment, Change, ClusterNetwork, ClusterRecord, Ids, Object, ObjectRef, Planner, State,
    edit, init, validate,
};
use gantry_resources::rebalance::{self, Rebalance};
use gantry_resources::volume_move::VolumeMove;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A node's agent, holding the actual container states, which may differ from the managers' view.
#[derive(Default)]
pub struct Agent {
    /// Whether the agent is partitioned or dead.
    pub cut_off: bool,
    /// Containers by task, with the state that the agent would report.
    pub containers: BTreeMap<TaskId, TaskState>,
}

/// A cluster in memory.
pub struct World {
    pub state: State,
    pub planner: Planner,
    pub collector: gantry_planner::kinds::GarbageCollector,
    pub ids: Ids,
    pub now: Timestamp,
    pub agents: BTreeMap<NodeId, Agent>,
    /// Images whose containers fail immediately after starting.
    pub broken: BTreeSet<String>,
    /// Images that no node can fetch.
    pub unpullable: BTreeSet<String>,
    /// Images whose containers exit successfully one step after starting.
    pub short: BTreeSet<String>,
    /// A node on which each task fails one step after it has started.
    pub crashing: Option<NodeId>,
    /// Images whose health check fails. Their tasks do not get beyond `Starting`, as with Compose's
    /// lifecycle.
    pub unhealthy: BTreeSet<String>,
    /// Images whose process fails to start.
    pub unstartable: BTreeSet<String>,
    seen: HashMap<TaskId, TaskState>,
    assigner: Option<Assigner>,
    /// The last assignment of each node.
    sent: HashMap<NodeId, (u64, Assignment)>,
}

impl World {
    /// Creates a cluster of ready nodes named `n1`, `n2` and so on.
    pub fn new(nodes: usize) -> Self {
        let mut record = ClusterRecord::default();
        record.cluster.id = ClusterId::parse("c").expect("an id");
        let mut world = Self {
            state: State::default(),
            planner: Planner::default(),
            collector: Default::default(),
            ids: Ids::new([7; 32]),
            now: "2026-01-01T00:00:00Z".parse().expect("a time"),
            agents: BTreeMap::new(),
            broken: BTreeSet::new(),
            unpullable: BTreeSet::new(),
            short: BTreeSet::new(),
            crashing: None,
            unhealthy: BTreeSet::new(),
            unstartable: BTreeSet::new(),
            seen: HashMap::new(),
            assigner: None,
            sent: HashMap::new(),
        };
        let first = world.node_object(1);
        world.agents.insert(first.id.clone(), Agent::default());
        world.apply(&init::cluster_created(record, first, NetworkId::parse("ingress-id").expect("an id")));
        for number in 2..=nodes {
            world.add_node(number);
        }
        world
    }

    fn node_object(&self, number: usize) -> Node {
        let mut node = Node { id: node(number), ..Node::default() };
        node.description.hostname = format!("host{number}");
        node.description.platform.os = "linux".into();
        node.description.platform.architecture = "x86_64".into();
        node.description.resources.nano_cpus = 4_000_000_000;
        node.description.resources.memory_bytes = 8 << 30;
        node.status.state = NodeState::Ready;
        node.status.addr = format!("10.200.{}.{}", number / 250, number % 250 + 1);
        node
    }

    pub fn add_node(&mut self, number: usize) {
        let node = self.node_object(number);
        self.agents.insert(node.id.clone(), Agent::default());
        self.apply(&[Change::create(Object::Node(Box::new(node)))]);
    }

    pub fn apply(&mut self, changes: &[Change]) {
        let index = self.state.index() + 1;
        self.state.apply(index, self.now, changes).expect("the changes are accepted");
    }

    /// Plans and applies until nothing is left to do. Returns the number of plans.
    pub fn settle(&mut self) -> usize {
        for round in 0..20 {
            let plan = self.planner.plan(&self.state, self.now, &mut self.ids);
            if plan.changes.is_empty() {
                // The planner's cache must not hide pending work.
                let fresh = gantry_planner::plan(&self.state, self.now, &mut self.ids.clone());
                assert_eq!(fresh.changes, [], "a planner without memory has more to do");
                assert_eq!(fresh.wake_at, plan.wake_at, "a planner without memory wakes at another time");
                return round;
            }
            self.apply(&plan.changes);
        }
        let plan = self.planner.plan(&self.state, self.now, &mut self.ids);
        panic!("the plan does not come to rest: {:#?}", plan.changes);
    }

    /// Simulates one second: plans, lets each agent take a step and report, and plans again.
    pub fn step(&mut self) {
        self.settle();
        self.agents_act();
        self.now += SignedDuration::from_secs(1);
        self.settle();
        self.check();
    }

    pub fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.step();
        }
    }

    /// Steps until a condition holds, and panics after 120 steps.
    pub fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..120 {
            if holds(self) {
                return;
            }
            self.step();
        }
        panic!("{what} did not come true; tasks:\n{}", self.table());
    }

    fn agents_act(&mut self) {
        let mut reports = Vec::new();
        for (id, agent) in &mut self.agents {
            if agent.cut_off {
                continue;
            }
            let assigned: Vec<Arc<Task>> = self.state.tasks_of_node(id).cloned().collect();
            agent.containers.retain(|task, _| assigned.iter().any(|assigned| assigned.id == *task));
            for task in assigned.iter().filter(|task| !task.status.state.is_terminal()) {
                let image = &task.spec.container_spec.as_ref().map(|c| c.image.clone()).unwrap_or_default();
                let state = agent.containers.entry(task.id.clone()).or_insert(task.status.state);
                let is_wanted = task.desired_state <= TaskState::Complete;
                let mut condition = task.status.condition.filter(|known| *known == TaskCondition::Stopped);
                *state = match *state {
                    TaskState::Running if self.crashing.as_ref() == Some(id) => TaskState::Failed,
                    TaskState::Preparing if self.unpullable.contains(image) => TaskState::Rejected,
                    TaskState::Starting if is_wanted && self.unhealthy.contains(image) => {
                        condition = Some(TaskCondition::Unhealthy);
                        TaskState::Starting
                    }
                    TaskState::Starting if is_wanted && self.unstartable.contains(image) => {
                        condition = Some(TaskCondition::StartFailed);
                        TaskState::Failed
                    }
                    state => next(
                        state,
                        Goal::from_desired_state(task.desired_state),
                        self.broken.contains(image),
                        self.short.contains(image),
                    ),
                };
                let mut status = TaskStatus {
                    state: *state,
                    condition,
                    timestamp: Some(self.now.into()),
                    ..task.status.clone()
                };
                if *state == TaskState::Ready && task.spec.lifecycle.is_compose() {
                    let id = task.reused_container().map_or(task.id.as_str(), |it| it.container_id.as_str());
                    status.container_status.get_or_insert_default().container_id =
                        gantry_model::id::ReportedContainerId::parse(id).expect("an id");
                }
                reports.push(Change::Status { task: task.id.clone(), status });
            }
        }
        self.apply(&reports);
    }

    fn check(&mut self) {
        for task in self.state.tasks().iter() {
            let before = self.seen.insert(task.id.clone(), task.status.state);
            assert!(before.is_none_or(|before| before <= task.status.state), "{} went back", task.id);
        }
        self.check_slots();
        self.check_nodes();
        self.check_addresses();
        // This check is by far the slowest, so run it only occasionally.
        if self.state.index().is_multiple_of(3) {
            self.check_assignments();
        }
    }

    /// Asserts that an unchanged revision implies an unchanged assignment, and that incremental assignments
    /// match ones built from scratch.
    pub fn check_assignments(&mut self) {
        let state = Arc::new(self.state.clone());
        let assigner = self.assigner.get_or_insert_with(|| Assigner::new(Arc::clone(&state)));
        let affected = assigner.advance(&state);
        for node in state.nodes().iter().map(|node| node.id.clone()) {
            let (revision, fresh) = (assigner.revision(&node), gantry_planner::assignment(&state, &node));
            assert_eq!(assigner.assignment(&node), fresh, "{node}");
            if let Some((told, old)) = self.sent.get(&node) {
                let own = Assignment { shared: old.shared.clone(), ..fresh.clone() };
                assert!(*told != revision || *old == own, "{node} would not hear of a change");
                let is_woken = affected.nodes.contains(&node);
                assert!(is_woken || *told == revision, "{node} would not be woken");
                assert!(is_woken || affected.is_shared || *old == fresh, "{node} would not be woken");
            }
            self.sent.insert(node, (revision, fresh));
        }
    }

    /// Asserts that each slot runs at most one container, or two during a replacement. Containers on
    /// unreachable nodes are ignored because they cannot be stopped.
    fn check_slots(&self) {
        type Slot = (ServiceId, u64, Option<NodeId>, bool);
        let mut running: BTreeMap<Slot, Vec<&Arc<Task>>> = BTreeMap::new();
        for (node, agent) in self.agents.iter().filter(|(_, agent)| !agent.cut_off) {
            for (id, state) in &agent.containers {
                if let Some(task) = self.state.task(id).filter(|task| {
                    *state == TaskState::Running
                        && !task.service_id.is_empty()
                        && task.work.is_none()
                        && task.operation.is_none()
                }) {
                    let node = (task.slot == 0).then(|| node.clone());
                    // Each version of a staged update has its own slots.
                    let is_candidate =
                        self.state.service(&task.service_id).is_some_and(|it| it.is_candidate(task));
                    running
                        .entry((task.service_id.clone(), task.slot, node, is_candidate))
                        .or_default()
                        .push(task);
                }
            }
        }
        for (slot, tasks) in running {
            let most = if self.may_overlap(&tasks) { 2 } else { 1 };
            assert!(tasks.len() <= most, "{} tasks run in slot {slot:?}:\n{}", tasks.len(), self.table());
        }
    }

    fn may_overlap(&self, tasks: &[&Arc<Task>]) -> bool {
        tasks.iter().any(|task| {
            let service = self.state.service(&task.service_id);
            let config = service.and_then(|service| service.spec.update_config.as_ref());
            let start_first = config.is_some_and(|config| config.order() == UpdateOrder::StartFirst);
            let node = self.state.node(&task.node_id);
            // A node that came back still runs replaced containers until its agent learns about it.
            let replaced = task.desired_state > TaskState::Complete;
            let takes_state = task.spec.handover.state.is_some();
            let rebalance = self.state.resources().get::<Rebalance>(rebalance::NAME);
            let is_moving =
                rebalance.and_then(|it| it.status.current.as_ref()).is_some_and(|it| it.new == task.id);
            start_first
                || is_moving
                || takes_state
                || replaced
                || node.is_none_or(|node| node.availability() == Availability::Drain)
        })
    }

    pub fn check_nodes(&self) {
        for node in self.state.nodes().iter() {
            let Some(load) = self.state.load_of(&node.id) else { continue };
            assert!(load.nano_cpus <= node.description.resources.nano_cpus, "{} is oversubscribed", node.id);
            assert!(
                load.memory_bytes <= node.description.resources.memory_bytes,
                "{} is oversubscribed",
                node.id
            );
            // Tasks that share a sandbox also share its ports.
            let successors =
                self.state.tasks_of_node(&node.id).filter(|task| task.inherited_sandbox.is_some());
            let most = 1 + successors.filter(|task| !task.status.state.is_terminal()).count();
            assert!(
                load.host_ports.values().all(|count| *count as usize <= most),
                "two tasks have one port on {}",
                node.id
            );
        }
    }

    fn check_addresses(&self) {
        let mut taken = BTreeMap::new();
        for task in self.state.tasks().iter().filter(|task| !task.status.state.is_terminal()) {
            let origin = task.moved_from.as_ref().and_then(|origin| self.state.task(&origin.task));
            if origin.is_some_and(|origin| !origin.status.state.is_terminal()) {
                continue;
            }
            // A member's next task is prepared with the address that its running task still has.
            if task.member.is_some() && task.status.state < TaskState::Starting {
                continue;
            }
            let owner = (task.shared_sandbox().unwrap_or(&task.id), &task.node_id);
            for attachment in &task.networks_attachments {
                for address in &attachment.addresses {
                    let first = taken.entry((&attachment.network_id, address)).or_insert(owner);
                    assert_eq!(*first, owner, "{address} was given twice");
                }
            }
        }
    }

    /// Creates a service as the control API does.
    pub fn create(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = ServiceId::parse(&format!("s-{}", spec.name)).expect("an id");
        let spec = validate::service_spec(&self.state, spec, None).expect("a good specification");
        self.apply(&[Change::create(Object::Service(Box::new(edit::service_created(id.clone(), spec))))]);
        id
    }

    /// Updates a service as the control API does.
    pub fn update(&mut self, id: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        let service = self.service(id);
        let mut spec = service.spec.clone();
        change(&mut spec);
        let spec = validate::service_spec(&self.state, spec, Some(&service)).expect("a good specification");
        let updated = edit::service_updated(&service, service.version, spec, self.now).expect("an update");
        self.apply(&[Change::replace(Object::Service(Box::new(updated)))]);
    }

    pub fn remove(&mut self, id: &ServiceId) {
        self.apply(&[Change::delete(ObjectRef::Service(id.clone()))]);
    }

    pub fn create_network(&mut self, name: &str, spec: NetworkSpec) -> NetworkId {
        let id = NetworkId::parse(&format!("net-{name}")).expect("an id");
        let spec = validate::network_spec(&self.state, NetworkSpec { name: name.into(), ..spec })
            .expect("a good network");
        let mut network = ClusterNetwork::default();
        network.network.id = id.clone();
        network.network.spec = spec;
        self.apply(&[Change::create(Object::Network(Box::new(network)))]);
        id
    }

    pub fn change_node(&mut self, number: usize, change: impl FnOnce(&mut Node)) {
        let mut changed = self.state.node(&node(number)).expect("the node").as_ref().clone();
        change(&mut changed);
        self.apply(&[Change::replace(Object::Node(Box::new(changed)))]);
    }

    /// Partitions a node and marks it down.
    pub fn lose(&mut self, number: usize) {
        self.agents.get_mut(&node(number)).expect("the agent").cut_off = true;
        self.change_node(number, |node| node.status.state = NodeState::Down);
    }

    /// Restores an earlier state in place, as `gantry swarm restore` does.
    pub fn restore(&mut self, backup: State) {
        let present = std::mem::replace(&mut self.state, backup);
        let moves = self.state.resources().all::<VolumeMove>();
        let moves = moves.map(|it| Change::delete(ObjectRef::Resource(it.raw.key())));
        let nodes = present.nodes().iter().map(|it| Change::force(Object::Node(Box::new(Node::clone(it)))));
        let changes = Vec::from_iter(moves.chain(nodes));
        self.state.apply(present.index() + 1, self.now, &changes).expect("the present nodes");
        (self.planner, self.collector, self.assigner, self.seen, self.sent) = Default::default();
        self.apply(&gantry_planner::plans::reset(&self.state));
        self.apply(&gantry_planner::application::snapshot::reset(&self.state));
        self.apply(&gantry_planner::usage::keep_records(&self.state, &present));
    }

    /// Reconnects a node and marks it ready.
    pub fn regain(&mut self, number: usize) {
        self.agents.get_mut(&node(number)).expect("the agent").cut_off = false;
        self.change_node(number, |node| node.status.state = NodeState::Ready);
    }

    pub fn service(&self, id: &ServiceId) -> Service {
        self.state.service(id).expect("the service").as_ref().clone()
    }

    pub fn update_state(&self, id: &ServiceId) -> Option<UpdateState> {
        self.service(id).update_status.map(|status| status.state)
    }

    /// Returns a service's running tasks that are not being stopped.
    pub fn running(&self, id: &ServiceId) -> Vec<Arc<Task>> {
        let runs = |task: &&Arc<Task>| {
            task.status.state == TaskState::Running && task.desired_state <= TaskState::Complete
        };
        let mut tasks: Vec<Arc<Task>> = self.state.tasks_of_service(id).filter(runs).cloned().collect();
        tasks.sort_by(|a, b| (a.slot, &a.node_id, &a.created_at).cmp(&(b.slot, &b.node_id, &b.created_at)));
        tasks
    }

    /// Counts a service's running tasks on each node.
    pub fn spread(&self, id: &ServiceId) -> Vec<usize> {
        let running = self.running(id);
        self.agents.keys().map(|node| running.iter().filter(|task| task.node_id == *node).count()).collect()
    }

    pub fn table(&self) -> String {
        let mut lines: Vec<String> = self
            .state
            .tasks()
            .iter()
            .map(|t| {
                format!(
                    "{}.{} {} v{} on {}: {:?}, wanted {:?} {}",
                    t.service_name,
                    t.slot,
                    t.created_at.map(|time| time.to_string()).unwrap_or_default(),
                    t.spec_version,
                    t.node_id,
                    t.status.state,
                    t.desired_state,
                    t.status.err
                )
            })
            .collect();
        lines.sort();
        lines.join("\n")
    }
}

/// Returns a container's next state.
fn next(state: TaskState, wanted: Goal, broken: bool, short: bool) -> TaskState {
    use TaskState as S;
    match (state, wanted) {
        (state, _) if state.is_terminal() => state,
        (_, Goal::Stop | Goal::Remove | Goal::Gone) => S::Shutdown,
        (S::New | S::Pending | S::Assigned, _) => S::Preparing,
        (S::Accepted | S::Preparing, _) => S::Ready,
        (S::Ready, Goal::Prepare) => S::Ready,
        (S::Ready, _) => S::Starting,
        (_, _) if broken => S::Failed,
        (S::Running, _) if short => S::Complete,
        (_, _) => S::Running,
    }
}

pub fn node(number: usize) -> NodeId {
    NodeId::parse(&format!("n{number:05}")).expect("an id")
}

/// Builds a replicated service spec.
pub fn replicated(name: &str, replicas: u64) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.mode = ServiceMode::Replicated { replicas };
    spec.task_template.container_spec =
        Some(ContainerSpec { image: "app:1".into(), ..ContainerSpec::default() });
    spec
}

/// Builds a global service spec.
pub fn global(name: &str) -> ServiceSpec {
    ServiceSpec { mode: ServiceMode::Global, ..replicated(name, 1) }
}

pub fn set_image(spec: &mut ServiceSpec, image: &str) {
    spec.task_template.container_spec.as_mut().expect("a container").image = image.into();
}

pub fn version(index: u64) -> Version {
    Version { index }
}
