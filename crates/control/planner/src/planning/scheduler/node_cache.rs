//! The scheduler's view of the nodes during one planning pass.
//!
//! The view caches results that many services can reuse:
//!
//! - The nodes that match a set of constraints.
//! - The spread tree for a list of labels.
//! - The requirements that no node meets.

use super::filter::{Filter, NodeKind, NodeWithLoad, Requirements};
use super::order::{NodeOrder, NodeSet};
use super::tree::Shape;
use crate::draft::Draft;
use crate::eligibility::is_open;
use crate::state::State;
use crate::team::Ledger;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

/// The schedulable nodes with their free resources and task counts. A `place` is an index into `nodes`.
pub struct NodeCache {
    /// The nodes, sorted by ID.
    pub nodes: Vec<Arc<Node>>,
    /// The free resources of each node.
    pub spare: Vec<FreeResources>,
    /// Reserve nodes, which receive tasks only when all other nodes are full.
    pub reserve: NodeSet,
    /// The nodes dedicated to an owner.
    pub owned: NodeSet,
    /// The owners that have dedicated nodes.
    pub owners: HashSet<String>,
    /// Per-owner usage, or `None` if nothing has an owner.
    pub ledger: Option<Ledger>,
    /// Node indexes, ordered by task count.
    pub order: NodeOrder,
    index_of: HashMap<NodeId, usize>,
    shapes: HashMap<Vec<String>, Rc<Shape>>,
    suited: HashMap<NodeKind, Suitability>,
    /// Number of tasks placed so far.
    pub placements: usize,
    /// Cache of requirements that no node meets. Each entry stores the value that `placements` had when the
    /// entry was added, and a message that explains why no node is suitable.
    hopeless: HashMap<Requirements, (usize, String)>,
}

/// The free resources of a node.
#[derive(Debug, Clone, Copy)]
pub struct FreeResources {
    /// Free CPU, in billionths of a core.
    pub nano_cpus: i64,
    /// Free memory, in bytes.
    pub memory_bytes: i64,
    /// Number of live tasks on the node.
    pub active: u32,
}

impl FreeResources {
    fn for_node(draft: &Draft<'_>, node: &Node) -> Self {
        let has = &node.description.resources;
        let load = draft.state.load_of(&node.id);
        let (cpus, memory, active) =
            load.map_or((0, 0, 0), |load| (load.nano_cpus, load.memory_bytes, load.active));
        Self {
            nano_cpus: has.nano_cpus.saturating_sub(cpus),
            memory_bytes: has.memory_bytes.saturating_sub(memory),
            active,
        }
    }
}

impl NodeCache {
    /// Builds the cache from the nodes that currently accept tasks.
    pub fn new(draft: &Draft<'_>) -> Self {
        let mut nodes: Vec<Arc<Node>> =
            draft.state.nodes().iter().filter(|node| is_open(node)).cloned().collect();
        nodes.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let spare: Vec<FreeResources> =
            nodes.iter().map(|node| FreeResources::for_node(draft, node)).collect();
        let mut order = NodeOrder::new(nodes.len());
        for (place, spare) in spare.iter().enumerate() {
            order.put(spare.active, place);
        }
        let places = |belongs: fn(&Node) -> bool| {
            let mut places = NodeSet::none(nodes.len());
            for (place, _) in nodes.iter().enumerate().filter(|(_, node)| belongs(node)) {
                places.put(place);
            }
            places
        };
        Self {
            reserve: places(Node::is_reserve),
            owned: places(|node| node.owner().is_some()),
            owners: nodes.iter().filter_map(|node| node.owner()).map(str::to_owned).collect(),
            ledger: draft.state.indexes.accounts.are_used().then(|| Ledger::new(&draft.state)),
            index_of: nodes.iter().enumerate().map(|(place, node)| (node.id.clone(), place)).collect(),
            nodes,
            spare,
            order,
            shapes: HashMap::new(),
            suited: HashMap::new(),
            placements: 0,
            hopeless: HashMap::new(),
        }
    }

    /// Returns a node's index, or `None` if it does not accept tasks.
    pub fn index_of(&self, node: &NodeId) -> Option<usize> {
        self.index_of.get(node).copied()
    }

    /// Returns a sort key that orders owners by their share of the cluster's resources.
    pub fn rank(&self, state: &State, owner: &str) -> u64 {
        self.ledger.as_ref().map_or(0, |ledger| ledger.rank(state, owner))
    }

    /// Treats a node as having no free CPU or memory for the rest of the plan.
    pub fn close(&mut self, place: usize) {
        self.spare[place] = FreeResources { nano_cpus: 0, memory_bytes: 0, ..self.spare[place] };
    }

    /// Returns whether `node` has too little CPU or memory left for `needs` in this plan. Capacity that the
    /// scheduler is withholding counts as unavailable.
    pub fn is_closed(&self, node: &NodeId, needs: &Requirements) -> bool {
        let spare = self.index_of(node).map(|place| self.spare[place]);
        spare.is_some_and(|spare| !needs.fit_into(spare.nano_cpus, spare.memory_bytes))
    }

    /// Subtracts a new task's reservations from the node's free resources. Call [`NodeCache::reorder`]
    /// afterward to update the node's sort position.
    pub fn take(&mut self, place: usize, needs: &Requirements) {
        let spare = &mut self.spare[place];
        spare.nano_cpus = spare.nano_cpus.saturating_sub(needs.nano_cpus);
        spare.memory_bytes = spare.memory_bytes.saturating_sub(needs.memory_bytes);
        spare.active += 1;
        self.placements += 1;
    }

    /// Accounts for a task that was pinned to `node`.
    pub fn count(&mut self, node: &NodeId, needs: &Requirements) {
        if let Some(place) = self.index_of(node) {
            let before = self.spare[place].active;
            self.take(place, needs);
            self.reorder(place, before);
        }
    }

    /// Moves a node to its new sort position. `total_before` is the node's task count when it was last
    /// sorted.
    pub fn reorder(&mut self, place: usize, total_before: u32) {
        self.order.take(total_before, place);
        self.order.put(self.spare[place].active, place);
    }

    /// Returns the cached spread tree for `labels`.
    pub fn shape(&mut self, labels: &[String]) -> Rc<Shape> {
        if let Some(shape) = self.shapes.get(labels) {
            return Rc::clone(shape);
        }
        let shape = Rc::new(Shape::new(&self.nodes, labels));
        self.shapes.insert(labels.to_vec(), Rc::clone(&shape));
        shape
    }

    /// Removes the filter results for `kind` from the cache and returns them. The caller stores the results
    /// in the cache again by calling [`NodeCache::learn`].
    pub fn suited(&mut self, kind: &NodeKind) -> Suitability {
        if kind.is_any() {
            return Suitability::default();
        }
        self.suited.remove(kind).unwrap_or_else(|| Suitability {
            known: NodeSet::none(self.nodes.len()),
            right: NodeSet::none(self.nodes.len()),
        })
    }

    /// Caches the filter results for `kind`.
    pub fn learn(&mut self, kind: &NodeKind, suited: Suitability) {
        if !kind.is_any() {
            self.suited.insert(kind.clone(), suited);
        }
    }

    /// Returns whether this plan has already found that no node meets `needs`. That finding stays valid,
    /// because free capacity only shrinks during a plan.
    pub fn is_hopeless(&self, needs: &Requirements) -> bool {
        self.hopeless.contains_key(needs)
    }

    /// Returns the "no suitable node" message for `needs` and caches it.
    pub fn explain(&mut self, draft: &Draft<'_>, needs: &Requirements) -> String {
        if let Some((placements, reason)) = self.hopeless.get(needs)
            && *placements == self.placements
        {
            return reason.clone();
        }
        let reason = super::explain(draft, needs);
        if needs.max_replicas == 0 && needs.affinity.is_empty() && needs.volumes.is_empty() {
            self.hopeless.insert(needs.clone(), (self.placements, reason.clone()));
        }
        reason
    }
}

/// Memoized results of the static filters, by node.
#[derive(Debug, Default)]
pub struct Suitability {
    known: NodeSet,
    right: NodeSet,
}

impl Suitability {
    /// Returns whether a node passes the static filters.
    pub fn has(&mut self, needs: &Requirements, draft: &Draft<'_>, node: &Node, place: usize) -> bool {
        if needs.kind.is_any() {
            return needs.constraints.is_some();
        }
        if !self.known.has(place) {
            self.known.put(place);
            let node = NodeWithLoad { state: &draft.state, node, load: None };
            if Filter::STATIC.into_iter().all(|filter| filter.passes(needs, node)) {
                self.right.put(place);
            }
        }
        self.right.has(place)
    }
}
