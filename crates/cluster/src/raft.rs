//! The embedded store: openraft over our log, state machine and network. The rest of the crate uses it through
//! [`crate::store::Store`].
//!
//! | module | what it holds |
//! |---|---|
//! | [`appended`] | a follower's answer to entries, as it is sent |
//! | `lines` | the text of a snapshot, in lines that are read on all processors |
//! | [`log`] | the log, the vote and the commit mark in one redb file, which one thread writes in groups |
//! | [`machine`] | the planner's state in memory, its snapshots on disk |
//! | [`network`] | calls to the other managers |
//! | [`novice`] | a manager that starts without a log, and may not vote yet |
//! | [`store`] | all of that as a [`crate::store::Backend`] |

pub mod appended;
mod lines;
pub mod log;
pub mod machine;
pub mod network;
pub mod novice;
pub mod recovery;
pub mod store;

use crate::store::Command;
use gantry_model::id::NodeId;
use gantry_planner::change::Refused;
use serde::{Deserialize, Serialize};

pub use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};

openraft::declare_raft_types!(
    /// The type parameters of our Raft.
    pub Types:
        D = Command,
        R = Applied,
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
);

/// A manager in Raft's membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address at which the other managers reach it.
    pub addr: String,
    /// Distinguishes several memberships of the same node; see [`novice`]. Empty for a manager that has had
    /// its log from the start.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
}

/// openraft with our types.
pub type Raft = openraft::Raft<Types, machine::Machine>;

/// The result of a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Applied {
    /// Why the state refused the batch.
    pub refused: Option<Refused>,
}
