//! Spread strategy: picks the next node among those that pass the filters.
//!
//! Reserve nodes are used only when no other node has capacity.
//!
//! Without placement preferences, the picker first visits the nodes that have no task of the service, least
//! loaded first. This usually suffices, and its cost is proportional to the number of tasks placed. Once
//! every node has a task of the service, the picker switches to a heap of all nodes. With preferences, it
//! uses a tree that groups the nodes by label value.

use super::filter::{Filter, NodeWithLoad, Requirements};
use super::node_cache::{NodeCache, Suitability};
use super::order::NodeSet;
use super::tree::{Rank, Tree};
use crate::constraint::is_spread;
use crate::draft::Draft;
use crate::index::{is_live, is_placed};
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::service::Placement;
use gantry_model::task::{Task, TaskState};
use gantry_model::time::Time;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// A node is deprioritized for a service after this many of the service's tasks have failed there within
/// [`FAILURE_WINDOW`]. Matches Docker.
const FAILURE_THRESHOLD: u32 = 5;
const FAILURE_WINDOW: Duration = Duration::from_mins(5);

/// Chooses nodes for the tasks of one group.
pub struct Picker<'r> {
    needs: &'r Requirements,
    history: History,
    suited: Suitability,
    stage: Stage,
    /// Labels whose values tasks are spread over.
    labels: Vec<String>,
    /// Whether the regular nodes are full and reserve nodes are being used.
    takes_reserve: bool,
    /// Nodes that received tasks.
    moved: NodeSet,
    /// The nodes that received tasks from this picker, as `(node index, previous task count)`.
    totals: Vec<(usize, u32)>,
}

enum Stage {
    /// The picker is visiting the nodes that have no task of the service, in order of their total task count.
    /// `after` is the search cursor.
    Fresh { after: Option<(u32, usize)> },
    /// Picking from a spread tree of all nodes.
    Tree(Tree),
}

/// A service's live tasks and recent failures, by node.
struct History {
    /// Live task counts by node index.
    tasks: Vec<u32>,
    /// Live task counts on unschedulable nodes.
    elsewhere: HashMap<NodeId, u32>,
    /// Nodes on which the service recently failed too often.
    troubled: HashSet<usize>,
}

impl<'r> Picker<'r> {
    /// Creates a picker for a service's tasks.
    pub fn new(
        draft: &Draft<'_>,
        field: &mut NodeCache,
        service: &ServiceId,
        placement: &Placement,
        needs: &'r Requirements,
    ) -> Self {
        let mut picker = Self {
            needs,
            history: History::for_service(draft, field, service, needs.slot),
            suited: field.suited(&needs.kind),
            stage: Stage::Fresh { after: None },
            labels: Vec::new(),
            takes_reserve: false,
            moved: NodeSet::none(field.nodes.len()),
            totals: Vec::new(),
        };
        let over = placement.preferences.iter().filter_map(|preference| preference.spread.as_ref());
        let labels = over.map(|spread| spread.spread_descriptor.clone());
        let labels: Vec<String> = labels.filter(|label| is_spread(label)).collect();
        if !labels.is_empty() {
            picker.stage = Stage::Tree(picker.tree(draft, field, &labels));
            picker.labels = labels;
        }
        picker
    }

    /// Returns the index of the node for the next task.
    pub fn next(&mut self, draft: &Draft<'_>, field: &mut NodeCache) -> Option<usize> {
        let found = self.next_of_stage(draft, field);
        if found.is_some() || self.takes_reserve || field.reserve.is_empty() {
            return found;
        }
        // Free capacity only shrinks while a group is scheduled, so the regular nodes need no retry.
        self.takes_reserve = true;
        let labels = self.labels.clone();
        self.stage = Stage::Tree(self.tree(draft, field, &labels));
        self.next_of_stage(draft, field)
    }

    fn next_of_stage(&mut self, draft: &Draft<'_>, field: &mut NodeCache) -> Option<usize> {
        if let Stage::Fresh { after } = self.stage {
            if let Some((total, place)) = self.next_fresh(draft, field, after) {
                self.stage = Stage::Fresh { after: Some((total, place)) };
                return Some(place);
            }
            self.stage = Stage::Tree(self.tree(draft, field, &[]));
        }
        let Stage::Tree(tree) = &mut self.stage else { return None };
        let (needs, history) = (self.needs, &self.history);
        tree.take(&mut |rank| has_capacity(needs, history, draft, field, rank.3)).map(|rank| rank.3)
    }

    /// Returns whether a node can run the next task, ignoring spread order.
    fn allows(&mut self, draft: &Draft<'_>, field: &NodeCache, place: usize) -> bool {
        has_capacity(self.needs, &self.history, draft, field, place)
            && self.suited.has(self.needs, draft, &field.nodes[place], place)
    }

    /// Returns the first of `places` that can run the next task, trying nodes with recent failures last.
    pub fn first_allowed(
        &mut self,
        draft: &Draft<'_>,
        field: &NodeCache,
        mut places: Vec<usize>,
    ) -> Option<usize> {
        places.sort_by_key(|place| self.is_troubled(*place));
        places.into_iter().find(|place| self.allows(draft, field, *place))
    }

    /// Returns whether the service's tasks have recently kept failing on a node.
    pub fn is_troubled(&self, place: usize) -> bool {
        self.history.troubled.contains(&place)
    }

    /// Returns whether a task may replace one on the same node, because no other node would be a better
    /// choice once that one is gone.
    pub fn may_stay(&mut self, draft: &Draft<'_>, field: &NodeCache, place: usize) -> bool {
        let others = self.history.tasks[place].saturating_sub(1);
        let mut emptier = (0..field.nodes.len()).filter(|_| others > 0);
        !field.reserve.has(place)
            && !self.is_troubled(place)
            && !emptier.any(|it| {
                self.history.tasks[it] < others && !field.reserve.has(it) && self.allows(draft, field, it)
            })
    }

    /// Records a placement made without [`Picker::next`].
    pub fn placed_apart(&mut self, draft: &Draft<'_>, field: &mut NodeCache, place: usize) {
        self.placed(field, place);
        if let Stage::Tree(_) = self.stage {
            let labels = self.labels.clone();
            self.stage = Stage::Tree(self.tree(draft, field, &labels));
        }
    }

    /// Records that a task was placed on a node.
    pub fn placed(&mut self, field: &mut NodeCache, place: usize) {
        if self.moved.put(place) {
            self.totals.push((place, field.spare[place].active));
        }
        field.take(place, self.needs);
        self.history.tasks[place] += 1;
        let rank = self.history.rank(field, place);
        if let Stage::Tree(tree) = &mut self.stage {
            tree.put_back(rank);
        }
    }

    /// Updates the node cache after the group's last task is placed.
    pub fn finish(self, field: &mut NodeCache) {
        field.learn(&self.needs.kind, self.suited);
        for (place, before) in self.totals {
            field.reorder(place, before);
        }
    }

    /// Returns the next node on which the service has no tasks and no recent failures. Rejected nodes are not
    /// retried, because nothing else changes while a group is being scheduled.
    fn next_fresh(
        &mut self,
        draft: &Draft<'_>,
        field: &NodeCache,
        after: Option<(u32, usize)>,
    ) -> Option<(u32, usize)> {
        field.order.next(after, |place| {
            self.history.tasks[place] == 0
                && !field.reserve.has(place)
                && has_capacity(self.needs, &self.history, draft, field, place)
                && self.suited.has(self.needs, draft, &field.nodes[place], place)
                && !self.history.troubled.contains(&place)
        })
    }

    fn tree(&mut self, draft: &Draft<'_>, field: &mut NodeCache, labels: &[String]) -> Tree {
        let shape = field.shape(labels);
        let (field, history) = (&*field, &self.history);
        let suited = (0..field.nodes.len())
            .filter(|place| field.reserve.has(*place) == self.takes_reserve)
            .filter(|place| self.suited.has(self.needs, draft, &field.nodes[*place], *place));
        let mut tree = Tree::new(shape, suited.map(|place| history.rank(field, place)));
        if !labels.is_empty() {
            for (place, tasks) in history.tasks.iter().enumerate().filter(|(_, tasks)| **tasks > 0) {
                tree.count_at(place, *tasks);
            }
            for (node, tasks) in &history.elsewhere {
                if let Some(node) = draft.state.node(node) {
                    tree.count_on(node, *tasks);
                }
            }
        }
        tree.grown()
    }
}

/// Returns whether a node has capacity for one more task.
fn has_capacity(
    needs: &Requirements,
    history: &History,
    draft: &Draft<'_>,
    field: &NodeCache,
    place: usize,
) -> bool {
    let (spare, node) = (&field.spare[place], &field.nodes[place]);
    needs.fit_into(spare.nano_cpus, spare.memory_bytes)
        && (!field.owned.has(place) || needs.may_use(node))
        && (needs.max_replicas == 0 || u64::from(history.tasks[place]) < needs.max_replicas)
        && (needs.generic.is_empty() || needs.find_generic(NodeWithLoad::new(&draft.state, node)))
        && (!needs.has_ports() || Filter::HostPorts.passes(needs, NodeWithLoad::new(&draft.state, node)))
        && needs.volumes.claims_on(node).is_ok()
        && needs.find_reserved(&draft.state, node)
        && (needs.affinity.is_empty()
            || Filter::Affinity.passes(needs, NodeWithLoad::new(&draft.state, node)))
}

/// Returns whether a task failed for a node-specific reason that would recur, such as a missing container or
/// busy port.
fn was_refused(task: &Task) -> bool {
    task.status.state == TaskState::Rejected || task.running_at.is_none() && !task.host_ports.is_empty()
}

impl History {
    fn for_service(draft: &Draft<'_>, field: &NodeCache, service: &ServiceId, slot: u64) -> Self {
        let recently = |ended: Time| ended.after(FAILURE_WINDOW) > draft.now;
        let mut history =
            Self { tasks: vec![0; field.nodes.len()], elsewhere: HashMap::new(), troubled: HashSet::new() };
        let version = draft.state.service(service).map(|service| service.spec_version);
        let mut failures: HashMap<usize, u32> = HashMap::new();
        for task in draft.state.tasks_of_service(service).filter(|task| is_placed(task)) {
            let live = is_live(task) && task.member.is_none();
            let failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
                && task.ended_at.is_some_and(recently);
            if !live && !failed {
                continue;
            }
            match field.index_of(&task.node_id) {
                Some(place) if live => history.tasks[place] += 1,
                Some(place) if Some(task.spec_version) == version && was_refused(task) => {
                    history.troubled.insert(place);
                }
                Some(place) => *failures.entry(place).or_default() += 1,
                None if live => *history.elsewhere.entry(task.node_id.clone()).or_default() += 1,
                None => {}
            }
        }
        // Members count while they are down.
        let members = draft.state.service(service).into_iter().flat_map(|service| &service.members);
        for node in members.filter(|it| it.slot != slot && !it.node_id.is_empty()).map(|it| &it.node_id) {
            match field.index_of(node) {
                Some(place) => history.tasks[place] += 1,
                None => *history.elsewhere.entry(node.clone()).or_default() += 1,
            }
        }
        let troubled = failures.into_iter().filter(|(_, count)| *count >= FAILURE_THRESHOLD);
        history.troubled.extend(troubled.map(|(place, _)| place));
        history
    }

    fn rank(&self, field: &NodeCache, place: usize) -> Rank {
        (self.troubled.contains(&place), self.tasks[place], field.spare[place].active, place)
    }
}
