//! Lists in assignments that are rebuilt from each state.

use crate::state::State;
use gantry_model::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

type Build<T> = fn(&State) -> BTreeMap<NodeId, Vec<T>>;

/// For each node, a list.
#[derive(Debug)]
pub(super) struct PerNode<T> {
    build: Build<T>,
    lists: BTreeMap<NodeId, Vec<T>>,
}

impl<T: Clone + PartialEq> PerNode<T> {
    pub fn new(state: &State, build: Build<T>) -> Self {
        Self { build, lists: build(state) }
    }

    /// Advances to a newer state and returns the nodes whose lists changed.
    pub fn follow(&mut self, state: &State) -> BTreeSet<NodeId> {
        let old = std::mem::replace(&mut self.lists, (self.build)(state));
        old.keys().chain(self.lists.keys()).filter(|id| old.get(id) != self.lists.get(id)).cloned().collect()
    }

    pub fn for_node(&self, node: &NodeId) -> Vec<T> {
        self.lists.get(node).cloned().unwrap_or_default()
    }
}
