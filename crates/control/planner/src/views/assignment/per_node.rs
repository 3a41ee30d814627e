//! Lists in assignments that are rebuilt from each state.

use crate::state::State;
use gantry_model::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

type Build<T> = fn(&State) -> BTreeMap<NodeId, Vec<T>>;

/// For each node, a list and the log index at which it last changed.
#[derive(Debug)]
pub(super) struct PerNode<T> {
    build: Build<T>,
    lists: BTreeMap<NodeId, (u64, Vec<T>)>,
}

impl<T: Clone + PartialEq> PerNode<T> {
    pub fn new(state: &State, build: Build<T>) -> Self {
        let mut all = Self { build, lists: BTreeMap::new() };
        all.follow(state);
        all
    }

    /// Advances to a newer state and returns the nodes whose lists changed.
    pub fn follow(&mut self, state: &State) -> BTreeSet<NodeId> {
        let now = (self.build)(state);
        let mut changed: BTreeSet<NodeId> =
            self.lists.keys().filter(|node| !now.contains_key(*node)).cloned().collect();
        self.lists.retain(|node, _| now.contains_key(node));
        for (node, list) in now {
            if self.lists.get(&node).is_none_or(|(_, old)| *old != list) {
                changed.insert(node.clone());
                self.lists.insert(node, (state.index(), list));
            }
        }
        changed
    }

    pub fn revision(&self, node: &NodeId) -> u64 {
        self.lists.get(node).map_or(0, |(index, _)| *index)
    }

    pub fn for_node(&self, node: &NodeId) -> Vec<T> {
        self.lists.get(node).map(|(_, list)| list.clone()).unwrap_or_default()
    }
}
