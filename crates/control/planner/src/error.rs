//! Why a request is refused, in Docker's words.

use crate::change::{ChangeError, name_conflict};
use std::fmt::Display;

/// A class of refusals. The HTTP layer turns it into a status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// 400.
    InvalidArgument,
    /// 404.
    NotFound,
    /// 409.
    AlreadyExists,
    /// 400: the request is valid, but not possible now.
    FailedPrecondition,
    /// 400: someone else changed the object first.
    OutOfSequence,
}

/// A request that is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// The specification breaks a rule; the sentence names the rule and the value.
    #[error("{0}")]
    Spec(String),
    /// Nothing has this name or id.
    #[error("{kind} {name} not found")]
    NotFound {
        /// `service`, `node`, `network`, `secret`, `config`, `task`.
        kind: &'static str,
        /// The name or id in the request.
        name: String,
    },
    /// No resource has this name.
    #[error("no such {noun}: {name}")]
    NoSuchResource {
        /// What its kind is called.
        noun: &'static str,
        /// The name in the request.
        name: String,
    },
    /// Several objects match the name.
    #[error("{kind} {name} is ambiguous ({matches} matches found)")]
    Ambiguous {
        /// As in `NotFound`.
        kind: &'static str,
        /// The name or id in the request.
        name: String,
        /// How many.
        matches: usize,
    },
    /// Another object has the name.
    #[error("{}", name_conflict(kind, name))]
    NameConflict {
        /// As in `NotFound`.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// Another service has the port.
    #[error("port '{port}' is already in use by service '{service}' ({id}) as {mode} port")]
    PortInUse {
        /// The port.
        port: u16,
        /// Name of the other service.
        service: String,
        /// Its id.
        id: String,
        /// `an ingress` or `a host-published`.
        mode: &'static str,
    },
    /// The request is valid, but not possible in the cluster's present state.
    #[error("{0}")]
    Precondition(String),
    /// The services of an owner would ask for more than its quota.
    #[error("{0}")]
    QuotaExceeded(String),
    /// The object changed since the client read it.
    #[error("update out of sequence")]
    OutOfSequence,
}

/// Returns a [`ValidationError::Spec`] with this message.
pub(crate) fn spec<T>(sentence: impl Display) -> Result<T, ValidationError> {
    Err(ValidationError::Spec(sentence.to_string()))
}

impl ValidationError {
    /// The class of the refusal.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Spec(_) | Self::Ambiguous { .. } | Self::PortInUse { .. } => Kind::InvalidArgument,
            Self::NotFound { .. } | Self::NoSuchResource { .. } => Kind::NotFound,
            Self::NameConflict { .. } => Kind::AlreadyExists,
            Self::Precondition(_) | Self::QuotaExceeded(_) => Kind::FailedPrecondition,
            Self::OutOfSequence => Kind::OutOfSequence,
        }
    }
}

impl ChangeError {
    /// The class of the refusal.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Exists(_) | Self::NameConflict { .. } => Kind::AlreadyExists,
            Self::Missing(_) => Kind::NotFound,
            Self::PortConflict { .. } => Kind::InvalidArgument,
            Self::OutOfSequence(_) => Kind::OutOfSequence,
        }
    }
}
