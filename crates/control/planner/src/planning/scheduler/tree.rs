//! The spread tree, which groups nodes by their values for the labels named in placement preferences.
//!
//! The tree's shape depends only on the nodes, so services that spread over the same labels share one shape.
//! On top of the shape, each service tracks its number of tasks in each branch and the order of the nodes in
//! each leaf.

use gantry_model::node::Node;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

/// A node's sort key: `(has recent failures, tasks of the service, total tasks, node index)`. The lowest key
/// is picked first.
pub type Rank = (bool, u32, u32, usize);

/// The structure of a spread tree. Branch 0 is the root, and siblings are numbered in label value order.
#[derive(Debug)]
pub struct Shape {
    labels: Vec<String>,
    above: Vec<Option<usize>>,
    by_value: HashMap<(usize, String), usize>,
    /// The leaf of each node.
    leaf_of: Vec<usize>,
}

impl Shape {
    /// Builds the tree structure for `nodes`.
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

    /// Returns the deepest branch that matches an unschedulable node's labels.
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

/// One service's spread tree.
pub struct Tree {
    shape: Rc<Shape>,
    /// Number of the service's tasks in each branch, while the tree is being built.
    tasks: Vec<u32>,
    /// Children of each branch, ordered by task count.
    below: Vec<BinaryHeap<Reverse<(u32, usize)>>>,
    /// The nodes in each leaf, best-ranked first.
    nodes: Vec<BinaryHeap<Reverse<Rank>>>,
}

impl Tree {
    /// Creates a tree containing the nodes in `ranks`.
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

    /// Adds `tasks` existing tasks to the branches that contain the schedulable node at index `place`.
    pub fn count_at(&mut self, place: usize, tasks: u32) {
        self.count(self.shape.leaf_of[place], tasks);
    }

    /// Adds `tasks` existing tasks to the branches that match an unschedulable node's labels.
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

    /// Finalizes the tree. Call this after all tasks have been counted.
    pub fn grown(mut self) -> Self {
        for (branch, above) in self.shape.above.iter().enumerate() {
            if let Some(above) = above {
                self.below[*above].push(Reverse((self.tasks[branch], branch)));
            }
        }
        self
    }

    /// Removes and returns the best node in the branch with the fewest tasks. Rejected nodes and empty
    /// branches are discarded. They cannot become usable again, because free capacity only shrinks while a
    /// group of tasks is being scheduled.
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

    /// Reinserts the last popped node with its new rank.
    pub fn put_back(&mut self, rank: Rank) {
        self.nodes[self.shape.leaf_of[rank.3]].push(Reverse(rank));
    }
}

/// Returns a node's value for a spread label, or an empty string if it is unset.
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
