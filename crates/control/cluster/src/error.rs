//! Cluster errors, consisting of a kind that maps to an HTTP status and a user-facing message.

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
    /// The operation is not allowed in the current state (400, or 406 for a node already in a swarm).
    FailedPrecondition,
    /// The object changed since the caller read it (500 in Docker's API).
    OutOfSequence,
    /// There is no leader, quorum or connection (503).
    Unavailable,
    /// The caller's certificate or token does not permit the operation (403).
    PermissionDenied,
    /// This node is not a manager (503).
    NotManager,
    /// This node is not part of a swarm (503).
    NotInSwarm,
    /// This node is already part of a swarm (503).
    AlreadyInSwarm,
    /// The request is understood, but not supported (501).
    Unsupported,
    /// A local failure, such as a disk or certificate error (500).
    Internal,
}

/// An error from a cluster operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct Error {
    /// Error category, which determines the HTTP status.
    pub kind: ErrorKind,
    /// Complete user-facing message. Matches Docker's wording where Docker has an equivalent.
    pub message: String,
    /// Whether the error was created by [`Error::no_leader`]. Its kind is [`ErrorKind::Unavailable`], because
    /// most callers retry it like any other outage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_no_leader: bool,
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Docker's message for a write attempted without a leader or quorum.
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
        /// Creates an error for an object that does not exist.
        not_found => NotFound,
        /// Creates an error for an invalid request.
        invalid => InvalidArgument,
        /// Creates an error for a name that is already in use.
        exists => AlreadyExists,
        /// Creates an error for an operation that the current state does not allow.
        precondition => FailedPrecondition,
        /// Creates an error for a temporarily unreachable node or store.
        unavailable => Unavailable,
        /// Creates a permission error.
        denied => PermissionDenied,
        /// Creates an error for an unsupported request.
        unsupported => Unsupported,
        /// Creates an error for a local failure.
        internal => Internal,
    }

    /// Returns the error for a cluster without a leader or quorum.
    pub fn no_leader() -> Self {
        Self { is_no_leader: true, ..Self::unavailable(NO_LEADER) }
    }

    /// Returns the error for a manager-only request sent to a worker.
    pub fn not_manager() -> Self {
        Self::new(ErrorKind::NotManager, NOT_MANAGER)
    }

    /// Returns the error for a cluster request sent to a node outside any cluster.
    pub fn not_in_swarm() -> Self {
        Self::new(ErrorKind::NotInSwarm, NOT_IN_SWARM)
    }

    /// Returns the error for a request sent to a locked manager.
    pub fn locked() -> Self {
        Self::unavailable(LOCKED)
    }

    /// Returns the error for an init or join on a node that is already in a cluster.
    pub fn already_in_swarm() -> Self {
        Self::new(
            ErrorKind::AlreadyInSwarm,
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join \
             another one.",
        )
    }

    /// Returns the error for an update based on a stale object version.
    pub fn out_of_sequence() -> Self {
        Self::new(ErrorKind::OutOfSequence, "update out of sequence")
    }

    /// Prefixes the message with `rpc error: code = ...`. Docker adds this prefix when it rejects a write,
    /// and clients compare the full text. Not-found errors get no prefix, because Docker's daemon creates
    /// those errors without a gRPC call.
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

    /// Creates an error for an unreadable swarm state file. The message explains how to rejoin the swarm if
    /// the file cannot be restored.
    pub fn damaged(operation: impl std::fmt::Display, cause: &(dyn std::error::Error + 'static)) -> Self {
        let mut error = Self::from_cause(operation, cause);
        error.message.push_str(
            ". If the file cannot be restored: (1) run \"docker swarm leave --force\" on this node, (2) if \
             this node was a manager, run \"docker node demote\" on another manager, (3) remove this node \
             by running \"docker node rm --force\" on a manager, (4) join the swarm again",
        );
        error
    }

    /// Creates an error for a state file that cannot be decoded. If another release wrote the file, the error
    /// says so instead of calling the file corrupt.
    pub(crate) fn unreadable(operation: impl std::fmt::Display, cause: &FormatError) -> Self {
        match cause {
            FormatError::Unsupported(format) => Self::from_cause(operation, format),
            FormatError::Damaged(damage) => Self::damaged(operation, damage),
        }
    }

    /// Creates an internal error from the failed operation and the full chain of causes.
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
