//! The embedded store: openraft over our log, state machine and network. The rest of the crate uses it through
//! [`crate::store::Store`].
//!
//! | module | what it holds |
//! |---|---|
//! | [`append_response`] | a follower's answer to entries, as it is sent |
//! | `snapshot_lines` | the text of a snapshot, in lines that are read on all processors |
//! | [`log`] | the log, the vote and the commit mark in one redb file, which one thread writes in groups |
//! | [`state_machine`] | the planner's state in memory, its snapshots on disk |
//! | [`network`] | calls to the other managers |
//! | [`rejoin_guard`] | a manager that starts without a log, and may not vote yet |
//! | [`store`] | all of that as a [`crate::backend::Backend`] |

pub mod append_response;
pub mod log;
pub mod network;
pub mod recovery;
pub mod rejoin_guard;
mod snapshot_lines;
pub mod state_machine;
pub mod store;

use crate::backend::Command;
use gantry_model::id::NodeId;
use gantry_planner::change::RejectedBatch;
use serde::{Deserialize, Serialize};

pub use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};

openraft::declare_raft_types!(
    /// The type parameters of our Raft.
    pub Types:
        D = Command,
        R = ApplyResult,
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
    /// Distinguishes several memberships of the same node; see [`rejoin_guard`]. Empty for a manager that has had
    /// its log from the start.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
}

/// openraft with our types.
pub type Raft = openraft::Raft<Types, state_machine::StateMachine>;

/// The result of a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ApplyResult {
    /// Why the state refused the batch.
    pub refused: Option<RejectedBatch>,
}
