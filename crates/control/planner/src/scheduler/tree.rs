//! The tree of nodes over the values of the labels that tasks are spread over.
//!
//! Its shape depends only on the nodes, and is made once for all services with the same labels. The tree of a
//! service adds the number of its tasks in each branch, and the order of the nodes in each leaf.

use gantry_model::node::Node;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

/// The rank of a node, the best first: whether it has trouble, its tasks of the service, all its tasks, its
/// place in the field.
pub type Rank = (bool, u32, u32, usize);

/// Branches by number. The first is the root. The branches below one branch are numbered in the order of
/// their label's values.
#[derive(Debug)]
pub struct Shape {
    labels: Vec<String>,
    above: Vec<Option<usize>>,
    by_value: HashMap<(usize, String), usize>,
    /// The leaf of each node.
    leaf_of: Vec<usize>,
}

impl Shape {
    /// The tree of these nodes.
    pub fn new(nodes: &[Arc<Node>], labels: &[String]) -> Self {
        let mut by_path: BTreeMap<Vec<&str>, Vec<usize>> = BTreeMap::new();
        for (place, node) in nodes.iter().enumerate() {
            by_path
                .entry(labels.iter().map(|label| value_of(node, label)).collect())
                .or_default()
                .push(place);
        }
        let mut shape = Self {
            labels: labels.to_vec(),
            above: vec![None],
            by_value: HashMap::new(),
            leaf_of: vec![0; nodes.len()],
        };
        for (path, places) in by_path {
            let mut branch = 0;
            for value in path {
                let next = shape.above.len();
                let below = *shape.by_value.entry((branch, value.to_owned())).or_insert(next);
                if below == next {
                    shape.above.push(Some(branch));
                }
                branch = below;
            }
            for place in places {
                shape.leaf_of[place] = branch;
            }
        }
        shape
    }

    /// The deepest existing branch for a node that itself accepts no tasks.
    pub fn branch_of(&self, node: &Node) -> usize {
        let mut branch = 0;
        for label in &self.labels {
            match self.by_value.get(&(branch, value_of(node, label).to_owned())) {
                Some(below) => branch = *below,
                None => break,
            }
        }
        branch
    }
}

/// The tree of one service.
pub struct Tree {
    shape: Rc<Shape>,
    /// Number of the service's tasks in each branch, while the tree is being built.
    tasks: Vec<u32>,
    /// The branches below each branch, ordered by their number of tasks.
    below: Vec<BinaryHeap<Reverse<(u32, usize)>>>,
    /// The nodes of each leaf, the best first.
    nodes: Vec<BinaryHeap<Reverse<Rank>>>,
}

impl Tree {
    /// A tree of these nodes.
    pub fn new(shape: Rc<Shape>, ranks: impl Iterator<Item = Rank>) -> Self {
        let branches = shape.above.len();
        let mut nodes = vec![Vec::new(); branches];
        for rank in ranks {
            nodes[shape.leaf_of[rank.3]].push(Reverse(rank));
        }
        Self {
            tasks: vec![0; branches],
            below: vec![BinaryHeap::new(); branches],
            nodes: nodes.into_iter().map(BinaryHeap::from).collect(),
            shape,
        }
    }

    /// Adds tasks of a node that has a place in the field.
    pub fn count_at(&mut self, place: usize, tasks: u32) {
        self.count(self.shape.leaf_of[place], tasks);
    }

    /// Adds tasks of a node that accepts no more.
    pub fn count_on(&mut self, node: &Node, tasks: u32) {
        self.count(self.shape.branch_of(node), tasks);
    }

    fn count(&mut self, branch: usize, tasks: u32) {
        let mut branch = Some(branch);
        while let Some(at) = branch {
            self.tasks[at] += tasks;
            branch = self.shape.above[at];
        }
    }

    /// Completes the tree. Call this after all tasks were counted.
    pub fn grown(mut self) -> Self {
        for (branch, above) in self.shape.above.iter().enumerate() {
            if let Some(above) = above {
                self.below[*above].push(Reverse((self.tasks[branch], branch)));
            }
        }
        self
    }

    /// Takes the best node out of the branch with the fewest tasks. Nodes that `passes` rejects are dropped,
    /// and so are branches without nodes, because nodes only get fuller while a group is placed.
    pub fn take(&mut self, passes: &mut impl FnMut(Rank) -> bool) -> Option<Rank> {
        self.take_below(0, passes)
    }

    fn take_below(&mut self, branch: usize, passes: &mut impl FnMut(Rank) -> bool) -> Option<Rank> {
        while let Some(Reverse(rank)) = self.nodes[branch].pop() {
            if passes(rank) {
                return Some(rank);
            }
        }
        while let Some(Reverse((tasks, below))) = self.below[branch].pop() {
            if let Some(rank) = self.take_below(below, passes) {
                self.below[branch].push(Reverse((tasks + 1, below)));
                return Some(rank);
            }
        }
        None
    }

    /// Returns the node that was taken last, with its new rank.
    pub fn put_back(&mut self, rank: Rank) {
        self.nodes[self.shape.leaf_of[rank.3]].push(Reverse(rank));
    }
}

/// A node's value of a label by which tasks are spread. It is empty if the node does not have the label.
fn value_of<'n>(node: &'n Node, label: &str) -> &'n str {
    let (node_label, engine_label) =
        (label.strip_prefix("node.labels."), label.strip_prefix("engine.labels."));
    let value = match (node_label, engine_label) {
        (Some(name), _) => node.spec.labels.get(name),
        (None, Some(name)) => node.description.engine.labels.get(name),
        (None, None) => None,
    };
    value.map(String::as_str).unwrap_or_default()
}
