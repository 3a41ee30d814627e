//! The embedded store backend, built on openraft. The rest of the crate uses it through
//! [`crate::store::Store`].
//!
//! | Module | Contents |
//! |---|---|
//! | [`append_response`] | Wire format of the AppendEntries response |
//! | `snapshot_lines` | Line-oriented snapshot encoding for parallel parsing |
//! | [`log`] | Log, vote and commit index in a redb file, with group commit |
//! | [`state_machine`] | The planner's in-memory state and its on-disk snapshots |
//! | [`network`] | RPCs to other managers |
//! | [`rejoin_guard`] | Keeps a manager without a log from voting too early |
//! | [`store`] | The [`crate::backend::Backend`] implementation |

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
    /// Type configuration for openraft.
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
    /// Address at which other managers reach this member.
    pub addr: String,
    /// Random ID that distinguishes this Raft membership from the node's earlier memberships (see
    /// [`rejoin_guard`]). A manager generates a new ID whenever it starts without a Raft log. Empty if the
    /// manager has never generated an ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
}

/// The openraft handle, specialized for [`Types`].
pub type Raft = openraft::Raft<Types, state_machine::StateMachine>;

/// The result of a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ApplyResult {
    /// Reason that the batch was rejected, or `None` if it was applied.
    pub refused: Option<RejectedBatch>,
}
