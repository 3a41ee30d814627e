//! The errors of the cluster: a kind that decides the HTTP status, and a sentence for the user.

pub(crate) use gantry_model::error::chain;
use gantry_model::format::FormatError;
use serde::{Deserialize, Serialize};

/// The kind of an error. The HTTP layer turns it into a status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The object does not exist (404).
    NotFound,
    /// The request is invalid (400).
    InvalidArgument,
    /// An object with that name exists (409).
    AlreadyExists,
    /// Not possible in the present state (400, or 406 for nodes that already are in a swarm).
    FailedPrecondition,
    /// The object changed since the caller read it (500 in Docker's API).
    OutOfSequence,
    /// No leader, no quorum, no connection (503).
    Unavailable,
    /// The caller's certificate or token does not allow it (403).
    PermissionDenied,
    /// This node is not a manager (503).
    NotManager,
    /// This node is not part of a swarm (503).
    NotInSwarm,
    /// This node is already part of a swarm (503).
    AlreadyInSwarm,
    /// The request is understood, but not supported (501).
    Unsupported,
    /// A problem of the node itself: disk, certificates (500).
    Internal,
}

/// An error of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct Error {
    /// The kind.
    pub kind: ErrorKind,
    /// The whole sentence, in Docker's words where Docker has a message for it.
    pub message: String,
    /// Whether this is [`Error::no_leader`]. It is not a kind, because the previous release cannot parse new kinds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_no_leader: bool,
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The message for a write while no leader has a majority.
const NO_LEADER: &str = "rpc error: code = Unknown desc = The swarm does not have a leader. It's possible that too few \
managers are online. Make sure more than half of the managers are online.";

const NOT_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please \
run this command on a manager node or promote the current node to a manager.";

const NOT_IN_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this \
node to swarm and try again.";

const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to \
unlock it.";

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident => $kind:ident),* $(,)?) => {
        $($(#[$doc])* pub fn $name(message: impl Into<String>) -> Self {
            Self::new(ErrorKind::$kind, message)
        })*
    };
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), is_no_leader: false }
    }

    constructors! {
        /// The object does not exist.
        not_found => NotFound,
        /// The request is invalid.
        invalid => InvalidArgument,
        /// The name is taken.
        exists => AlreadyExists,
        /// Not possible in the present state.
        precondition => FailedPrecondition,
        /// Cannot be reached now.
        unavailable => Unavailable,
        /// Not allowed.
        denied => PermissionDenied,
        /// Not supported.
        unsupported => Unsupported,
        /// A problem of the node itself.
        internal => Internal,
    }

    /// There is no leader with a majority.
    pub fn no_leader() -> Self {
        Self { is_no_leader: true, ..Self::unavailable(NO_LEADER) }
    }

    /// Sets the field that the previous release does not send. It marks a missing leader only by the message.
    pub(crate) fn upgraded(self) -> Self {
        Self { is_no_leader: self.is_no_leader || self.message == NO_LEADER, ..self }
    }

    /// A worker got a request that only managers can answer.
    pub fn not_manager() -> Self {
        Self::new(ErrorKind::NotManager, NOT_MANAGER)
    }

    /// A node outside any cluster got a request about the cluster.
    pub fn not_in_swarm() -> Self {
        Self::new(ErrorKind::NotInSwarm, NOT_IN_SWARM)
    }

    /// A manager that waits for its unlock key got a request.
    pub fn locked() -> Self {
        Self::unavailable(LOCKED)
    }

    /// A node in a cluster was told to join or make one.
    pub fn already_in_swarm() -> Self {
        Self::new(
            ErrorKind::AlreadyInSwarm,
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.",
        )
    }

    /// The object changed since the caller read it.
    pub fn out_of_sequence() -> Self {
        Self::new(ErrorKind::OutOfSequence, "update out of sequence")
    }

    /// The refusal of a write in Docker's wording. Docker's managers answer by gRPC, and clients compare the
    /// whole text. The daemon itself reports missing objects, in plain words.
    pub(crate) fn into_status(mut self) -> Self {
        let code = match self.kind {
            ErrorKind::InvalidArgument => "InvalidArgument",
            ErrorKind::AlreadyExists => "AlreadyExists",
            ErrorKind::FailedPrecondition => "FailedPrecondition",
            ErrorKind::OutOfSequence => "Unknown",
            _ => return self,
        };
        self.message = format!("rpc error: code = {code} desc = {}", self.message);
        self
    }

    /// A file of this node's part in its swarm cannot be read. The message says what the user can do if the
    /// file is lost.
    pub fn damaged(operation: impl std::fmt::Display, cause: &(dyn std::error::Error + 'static)) -> Self {
        let mut error = Self::from_cause(operation, cause);
        error.message.push_str(
            ". If the file cannot be restored, run \"docker swarm leave --force\" here, \"docker node rm --force\" for this node on a \
             manager (after \"docker node demote\" if it was one), and join again",
        );
        error
    }

    /// A saved file cannot be read. A file of a newer program is not damaged, so the message names that
    /// program instead.
    pub(crate) fn unreadable(operation: impl std::fmt::Display, cause: &FormatError) -> Self {
        match cause {
            FormatError::Newer(newer) => Self::from_cause(operation, newer),
            FormatError::Damaged(damage) => Self::damaged(operation, damage),
        }
    }

    /// A problem of the node itself, with the failed action and the whole chain of causes.
    pub fn from_cause(operation: impl std::fmt::Display, cause: &(dyn std::error::Error + 'static)) -> Self {
        Self::internal(format!("{operation}: {}", chain(cause)))
    }
}

impl From<gantry_planner::validate::ValidationError> for Error {
    fn from(invalid: gantry_planner::validate::ValidationError) -> Self {
        use gantry_planner::validate::Kind;
        let kind = match invalid.kind() {
            Kind::InvalidArgument => ErrorKind::InvalidArgument,
            Kind::NotFound => ErrorKind::NotFound,
            Kind::AlreadyExists => ErrorKind::AlreadyExists,
            Kind::FailedPrecondition => ErrorKind::FailedPrecondition,
            Kind::OutOfSequence => ErrorKind::OutOfSequence,
        };
        Self::new(kind, invalid.to_string())
    }
}
