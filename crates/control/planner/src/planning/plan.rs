//! The planning pass, which derives the leader's next batch of changes from a state snapshot and the time.

use crate::allocator::{allocate_endpoint, allocate_networks, number_nodes};
use crate::draft::{Draft, Plan};
use crate::ids::Ids;
use crate::index::TaskGroup;
use crate::job;
use crate::maintenance::WindowReconciler;
use crate::object::ClusterNetwork;
use crate::orchestrator::{mark_orphans, open_gates, orchestrate, reap_attachments, reap_removed_service};
use crate::prefetch_gate::{Gate, Prefetched};
use crate::resource::Resources;
use crate::scheduler::schedule;
use crate::state::State;
use crate::table::{Changed, Keyed, Table};
use crate::{cluster_volume, volume, volume_move, volume_standby};
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::job::is_job;
use gantry_model::node::Node;
use gantry_resources::Resource as _;
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::volume::Volume;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// During a full scan, the maximum number of jobs that one plan visits in addition to the jobs that are due.
const MAX_JOBS_PER_PLAN: usize = 5000;

/// An incremental planner that uses a cache to skip unchanged services.
///
/// The cache only affects performance. A planner with an empty cache makes the same decisions, but needs
/// several passes if there are very many jobs.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    memory: Option<PlanCache>,
    rest: Option<IdleResult>,
    maintenance: WindowReconciler,
    prefetch: Gate,
    /// The time of the last plan.
    last: Option<Timestamp>,
}

/// The cached result of a planning pass that produced no changes.
#[derive(Debug, Clone)]
struct IdleResult {
    index: u64,
    now: Timestamp,
    wake_at: Option<Timestamp>,
}

/// A snapshot of the state at the last planning pass. Comparing a later state with the snapshot is cheap,
/// because their unchanged parts share memory.
#[derive(Debug, Clone)]
struct PlanCache {
    groups: Table<TaskGroup>,
    nodes: Table<Node>,
    networks: Table<ClusterNetwork>,
    resources: Resources,
    cluster_touched: u64,
    /// Services that the next pass must visit again. Each service is either blocked or was changed by a plan
    /// that may have been rejected.
    unfinished: BTreeSet<ServiceId>,
    /// Times at which to revisit services even if nothing changes.
    wakes: Wakes,
    /// Jobs that the full scan has not visited yet, sorted by next scheduled time in descending order.
    unseen: Vec<(Timestamp, ServiceId)>,
}

/// Wakeup times, indexed by service and by time.
#[derive(Debug, Clone, Default)]
struct Wakes {
    from_state: BTreeMap<ServiceId, Timestamp>,
    queue: BTreeSet<(Timestamp, ServiceId)>,
}

impl Wakes {
    fn set(&mut self, service: &ServiceId, at: Option<Timestamp>) {
        let old = match at {
            Some(at) => self.from_state.insert(service.clone(), at),
            None => self.from_state.remove(service),
        };
        if old == at {
            return;
        }
        if let Some(old) = old {
            self.queue.remove(&(old, service.clone()));
        }
        if let Some(at) = at {
            self.queue.insert((at, service.clone()));
        }
    }

    fn until(&self, now: Timestamp) -> impl Iterator<Item = &ServiceId> {
        self.queue.iter().take_while(move |(at, _)| *at <= now).map(|(_, service)| service)
    }
}

impl Planner {
    /// Sets the prefetches that have ended. From the first call on, an update that changes a service's images
    /// waits for its prefetch, which [`Self::take_prefetches`] asks for.
    pub fn set_prefetched(&mut self, prefetched: Prefetched) {
        let before = self.prefetch.prefetched.take().unwrap_or_default();
        // An update whose entry has gone may have to ask again.
        let changed =
            prefetched.keys().chain(before.keys()).filter(|id| before.get(*id) != prefetched.get(*id));
        for id in changed {
            self.rest = None;
            if let Some(memory) = &mut self.memory {
                memory.unfinished.insert(id.clone());
            }
        }
        self.prefetch.prefetched = Some(prefetched);
    }

    /// Returns the services whose update was held back since the last call.
    pub fn take_prefetches(&mut self) -> BTreeSet<ServiceId> {
        std::mem::take(&mut self.prefetch.waiting)
    }

    /// Computes the next batch of changes for `state` at time `now`.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut Ids) -> Plan {
        if state.cluster().is_none() {
            return Plan::default();
        }
        if let Some(rest) = self.rest.as_ref().filter(|rest| rest.holds(state, now)) {
            return Plan { changes: Vec::new(), wake_at: rest.wake_at };
        }
        if self.last.replace(now).is_some_and(|last| last.duration_since(now) > job::CLOCK_JUMP_THRESHOLD) {
            // The clock jumped backward, so the cached wakeup times are invalid.
            self.memory = None;
        }
        let mut draft = Draft::new(state, now, ids);
        self.maintenance.reconcile(&mut draft);
        number_nodes(&mut draft);
        allocate_networks(&mut draft);
        mark_orphans(&mut draft);
        volume_move::reconcile(&mut draft);
        volume_standby::reconcile(&mut draft);
        cluster_volume::reconcile(&mut draft);
        draft.prefetch = std::mem::take(&mut self.prefetch);
        self.services(state, &mut draft);
        self.prefetch = std::mem::take(&mut draft.prefetch);
        reap_attachments(&mut draft);
        open_gates(&mut draft);
        schedule(&mut draft);
        let plan = draft.finish();
        let rest = IdleResult { index: state.index(), now, wake_at: plan.wake_at };
        self.rest = plan.changes.is_empty().then_some(rest);
        plan
    }

    fn services(&mut self, base: &State, draft: &mut Draft<'_>) {
        let others_wake = draft.take_wake();
        let is_new = self.memory.is_none();
        let memory = self.memory.get_or_insert_with(|| PlanCache::from_state(base));
        let mut due = memory.due(draft);
        let has_recovered = !base.resources.changes(&memory.resources, DisasterRecovery::KIND).is_empty();
        if is_new || has_recovered || draft.state.indexes.cluster_touched != memory.cluster_touched {
            due.extend(memory.begin_anew(&draft.state));
        }
        due.extend(memory.portion(draft.now.timestamp()));
        for id in due {
            let before = draft.edits();
            if draft.is_full() && job::exists(&draft.state, &id) {
                memory.unfinished.insert(id);
                continue;
            }
            one_service(draft, &id);
            let wake_at = draft.take_wake();
            let idle = draft.edits() == before && draft.blocked(&id).is_none();
            if draft.state.indexes.by_service.contains(id.as_str()) {
                memory.record(&id, idle && draft.state.service(&id).is_some(), wake_at);
            } else {
                memory.record(&id, true, None);
            }
        }
        memory.groups = base.indexes.by_service.clone();
        memory.nodes = base.nodes.clone();
        memory.networks = base.networks.clone();
        memory.resources = base.resources.clone();
        memory.cluster_touched = base.indexes.cluster_touched;
        let services_wake = memory.wakes.queue.first().map(|(at, _)| *at);
        let goes_on = (!memory.unseen.is_empty()).then(|| draft.now.timestamp());
        for at in [others_wake, services_wake, goes_on].into_iter().flatten() {
            draft.wake(at.into());
        }
    }
}

impl IdleResult {
    /// Returns whether the cached result is still valid.
    fn holds(&self, state: &State, now: Timestamp) -> bool {
        self.index == state.index() && self.now <= now && self.wake_at.is_none_or(|at| at > now)
    }
}

impl PlanCache {
    fn from_state(base: &State) -> Self {
        Self {
            groups: base.indexes.by_service.clone(),
            nodes: base.nodes.clone(),
            networks: base.networks.clone(),
            resources: base.resources.clone(),
            cluster_touched: base.indexes.cluster_touched,
            unfinished: BTreeSet::new(),
            wakes: Wakes::default(),
            unseen: Vec::new(),
        }
    }

    fn record(&mut self, service: &ServiceId, finished: bool, wake_at: Option<Timestamp>) {
        if finished {
            self.unfinished.remove(service);
        } else {
            self.unfinished.insert(service.clone());
        }
        self.wakes.set(service, wake_at);
    }

    /// Starts a full scan and returns the services to visit immediately. The scan also covers removed
    /// services that still have tasks. Idle jobs are queued in order of their next scheduled time, so that
    /// scanning idle jobs cannot delay a job that is due.
    fn begin_anew(&mut self, state: &State) -> BTreeSet<ServiceId> {
        self.unseen =
            state.jobs.iter().map(|job| (job.next.unwrap_or(Timestamp::MAX), job.id.clone())).collect();
        self.unseen.sort_unstable_by(|a, b| b.cmp(a));
        let others = state.indexes.by_service.iter().filter(|group| !state.jobs.contains(group.key()));
        let others = others.filter_map(|group| ServiceId::parse(group.key()).ok());
        others.chain(state.open_runs().map(|run| run.job_id.clone())).collect()
    }

    /// Takes the next batch from the scan queue. The batch contains all jobs that are due and up to
    /// `MAX_JOBS_PER_PLAN` jobs that are not due yet.
    fn portion(&mut self, now: Timestamp) -> impl Iterator<Item = ServiceId> {
        let later = self.unseen.partition_point(|(next, _)| *next > now);
        let portion = self.unseen.split_off(later.saturating_sub(MAX_JOBS_PER_PLAN));
        self.unseen.shrink_to_fit();
        portion.into_iter().map(|(_, job)| job)
    }

    /// Returns the services affected by changes or expired timers since the last pass.
    fn due(&self, draft: &Draft<'_>) -> BTreeSet<ServiceId> {
        let state = &draft.state;
        let mut due = self.unfinished.clone();
        due.extend(self.wakes.until(draft.now.timestamp()).cloned());
        state.indexes.by_service.differences(&self.groups, &mut |_, old, new| {
            let keys = [old, new].into_iter().flatten();
            due.extend(keys.filter_map(|group| ServiceId::parse(group.key()).ok()));
        });
        state.networks.differences(&self.networks, &mut |_, old, new| {
            let users =
                [old, new].into_iter().flatten().flat_map(|it| state.services_of_network(&it.network));
            due.extend(users.map(|service| service.id.clone()));
        });
        // For each node, whether more has changed than where volumes are.
        let mut nodes: BTreeMap<&NodeId, bool> = BTreeMap::new();
        for Changed { before, now } in state.nodes.changes(&self.nodes) {
            let is_changed = before.map(|it| without_inventory(it)) != now.map(|it| without_inventory(it));
            nodes.extend(now.or(before).map(|node| (&node.id, is_changed)));
        }
        if nodes.values().any(|is_changed| *is_changed) {
            due.extend(state.services.listed(Some(&state.indexes.global)).map(|service| service.id.clone()));
            due.extend(state.open_runs().map(|run| run.job_id.clone()));
        }
        // A user may have rebound a volume to another node, or to its node's current data.
        let volumes = state.resources.changes(&self.resources, Volume::KIND);
        for stored in volumes.into_iter().flat_map(|change| [change.before, change.now]).flatten() {
            if let Ok(volume) = stored.typed::<Volume>() {
                nodes.entry(&volume.spec.node_id).or_default();
            }
        }
        for (node, is_changed) in nodes {
            // The volumes of a task without a slot, as in a global service, have no records.
            for task in state.tasks_of_node(node).filter(|task| is_changed || task.slot != 0) {
                if !task.is_attachment() && !due.contains(&task.service_id) {
                    due.insert(task.service_id.clone());
                }
            }
        }
        due
    }
}

/// Returns a node without its report of volumes and claims.
fn without_inventory(node: &Node) -> Node {
    let Node { version, updated_at, volumes, volume_sizes, claims, .. } = Node::default();
    Node { version, updated_at, volumes, volume_sizes, claims, ..node.clone() }
}

fn one_service(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.state.service(id).cloned() else {
        reap_removed_service(draft, id);
        job::forget(draft, id);
        return;
    };
    if let Err(reason) = allocate_endpoint(draft, &service) {
        draft.block(id, reason);
    }
    if draft.state.is_recovering() && (service.spec.mode.is_job() || is_job(&service.spec)) {
        return;
    }
    volume::observe(draft, id);
    if let Some(service) = draft.state.service(id).cloned() {
        orchestrate(draft, &service);
        job::reconcile(draft, &service);
    }
}

/// Computes a plan from scratch with a new [`Planner`].
pub fn plan(state: &State, now: Timestamp, ids: &mut Ids) -> Plan {
    Planner::default().plan(state, now, ids)
}
