//! Spreading: which of the nodes that pass the filters gets the next task.
//!
//! Nodes of the reserve get a task only if no other node has room.
//!
//! Without preferences, usually most nodes have no task of the service. Then nodes are taken in the order of
//! their totals, and only as many are looked at as tasks are placed. When every node has a task of the
//! service, a heap over all nodes takes over. With preferences, the nodes are the leaves of a tree over the
//! labels' values.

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

/// If a service's tasks fail this often on a node within [`FAILURE_WINDOW`], other nodes are preferred, as in Docker.
const FAILURE_THRESHOLD: u32 = 5;
/// How long a failure counts.
const FAILURE_WINDOW: Duration = Duration::from_mins(5);

/// Chooses nodes for the tasks of one group.
pub struct Picker<'r> {
    needs: &'r Requirements,
    history: History,
    suited: Suitability,
    stage: Stage,
    /// Over whose values tasks are spread.
    labels: Vec<String>,
    /// Whether the nodes of the reserve are looked at, because the others are full.
    takes_reserve: bool,
    /// Nodes that got tasks.
    moved: NodeSet,
    /// The same nodes, with their totals from before.
    totals: Vec<(usize, u32)>,
}

enum Stage {
    /// Nodes without a task of the service, by total. `after` is the position of the search in the field.
    Fresh { after: Option<(u32, usize)> },
    /// All nodes, in a tree.
    Tree(Tree),
}

/// The present and past tasks of a service on the nodes.
struct History {
    /// Tasks of the service, by the node's place in the field.
    tasks: Vec<u32>,
    /// Tasks of the service on nodes that accept no more.
    elsewhere: HashMap<NodeId, u32>,
    /// Nodes on which the service recently failed too often.
    troubled: HashSet<usize>,
}

impl<'r> Picker<'r> {
    /// A picker for the tasks of a service.
    pub fn new(
        draft: &Draft<'_>,
        field: &mut NodeCache,
        service: &ServiceId,
        placement: &Placement,
        needs: &'r Requirements,
    ) -> Self {
        let mut picker = Self {
            needs,
            history: History::for_service(draft, field, service),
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

    /// The place of the node that gets the next task.
    pub fn next(&mut self, draft: &Draft<'_>, field: &mut NodeCache) -> Option<usize> {
        let found = self.next_of_stage(draft, field);
        if found.is_some() || self.takes_reserve || field.reserve.is_empty() {
            return found;
        }
        // Nodes only get fuller while a group is placed, so the others need not be tried again.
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

    /// Whether the next task can go to this node, in whatever order.
    fn allows(&mut self, draft: &Draft<'_>, field: &NodeCache, place: usize) -> bool {
        has_capacity(self.needs, &self.history, draft, field, place)
            && self.suited.has(self.needs, draft, &field.nodes[place], place)
    }

    /// Returns the first of these places that can take the next task. Those where it has failed lately come last.
    pub fn first_allowed(
        &mut self,
        draft: &Draft<'_>,
        field: &NodeCache,
        mut places: Vec<usize>,
    ) -> Option<usize> {
        places.sort_by_key(|place| self.history.troubled.contains(place));
        places.into_iter().find(|place| self.allows(draft, field, *place))
    }

    /// Records that a task was placed on a node that [`Picker::next`] did not choose.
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

    /// Updates the order of the field after the last task was placed.
    pub fn finish(self, field: &mut NodeCache) {
        field.learn(&self.needs.kind, self.suited);
        for (place, before) in self.totals {
            field.reorder(place, before);
        }
    }

    /// The next node without a task of the service and without trouble. Nothing else changes while the group
    /// is placed, so rejected nodes need not be tried again.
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

/// Whether the node has room for one more task.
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
}

/// Whether a failed task lacked something of its node, such as a container or a port, so that the next one would fail there, too.
fn was_refused(task: &Task) -> bool {
    task.status.state == TaskState::Rejected || task.running_at.is_none() && !task.host_ports.is_empty()
}

impl History {
    fn for_service(draft: &Draft<'_>, field: &NodeCache, service: &ServiceId) -> Self {
        let recently = |ended: Time| ended.after(FAILURE_WINDOW) > draft.now;
        let mut history =
            Self { tasks: vec![0; field.nodes.len()], elsewhere: HashMap::new(), troubled: HashSet::new() };
        let version = draft.state.service(service).map(|service| service.spec_version);
        let mut failures: HashMap<usize, u32> = HashMap::new();
        for task in draft.state.tasks_of_service(service).filter(|task| is_placed(task)) {
            let live = is_live(task);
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
        let troubled = failures.into_iter().filter(|(_, count)| *count >= FAILURE_THRESHOLD);
        history.troubled.extend(troubled.map(|(place, _)| place));
        history
    }

    fn rank(&self, field: &NodeCache, place: usize) -> Rank {
        (self.troubled.contains(&place), self.tasks[place], field.spare[place].active, place)
    }
}
