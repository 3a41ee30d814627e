//! The parts of the cluster state that a reader can wait for changes of.

use crate::state::State;

/// A part of the cluster state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watched {
    /// The cluster object.
    Cluster,
    /// The nodes.
    Nodes,
    /// The resources of one kind.
    Resource(&'static str),
    /// The resources of all kinds.
    Resources,
    /// Every object.
    Everything,
}

impl Watched {
    /// Returns whether this part was written between `old` and `new`, a later version of the same state. It
    /// compares pointers, and reads no object.
    pub fn has_changed(self, old: &State, new: &State) -> bool {
        match self {
            Self::Cluster => {
                old.cluster().map(std::sync::Arc::as_ptr) != new.cluster().map(std::sync::Arc::as_ptr)
            }
            Self::Nodes => !old.nodes().is_same(new.nodes()),
            Self::Resource(kind) => !old.resources().of_kind(kind).is_same(new.resources().of_kind(kind)),
            Self::Resources => !old.resources().is_same(new.resources()),
            Self::Everything => old.index() != new.index(),
        }
    }
}
