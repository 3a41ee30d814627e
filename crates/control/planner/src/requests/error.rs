//! Request errors, with Docker-compatible messages.

use crate::change::{ChangeError, name_conflict};
use std::fmt::Display;

/// An error category, which the HTTP layer maps to a status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The request is invalid (400).
    InvalidArgument,
    /// The object does not exist (404).
    NotFound,
    /// The object or its name already exists (409).
    AlreadyExists,
    /// The request is valid but not possible in the current state (400).
    FailedPrecondition,
    /// The object was modified concurrently (400).
    OutOfSequence,
}

/// The reason that a request was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// The spec is invalid. The message names the rule and the offending value.
    #[error("{0}")]
    Spec(String),
    /// No object has this name or ID.
    #[error("{kind} {name} not found")]
    NotFound {
        /// Object kind: `service`, `node`, `network`, `secret`, `config` or `task`.
        kind: &'static str,
        /// The requested name or ID.
        name: String,
    },
    /// No resource has this name.
    #[error("no such {noun}: {name}")]
    NoSuchResource {
        /// Display name of the resource kind.
        noun: &'static str,
        /// The name in the request.
        name: String,
    },
    /// Several objects match the name.
    #[error("{kind} {name} is ambiguous ({matches} matches found)")]
    Ambiguous {
        /// Object kind, such as `service`.
        kind: &'static str,
        /// The requested name or ID.
        name: String,
        /// Number of matching objects.
        matches: usize,
    },
    /// The name is already in use.
    #[error("{}", name_conflict(kind, name))]
    NameConflict {
        /// Object kind, such as `service`.
        kind: &'static str,
        /// The conflicting name.
        name: String,
    },
    /// Another service publishes the port.
    #[error("port '{port}' is already in use by service '{service}' ({id}) as {mode} port")]
    PortInUse {
        /// The conflicting port.
        port: u16,
        /// Name of the other service.
        service: String,
        /// ID of the other service.
        id: String,
        /// Publish mode as worded in the message: `an ingress` or `a host-published`.
        mode: &'static str,
    },
    /// The request is valid but not possible in the current cluster state.
    #[error("{0}")]
    Precondition(String),
    /// The request would exceed an owner's quota.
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
    /// Returns the error category.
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
    /// Returns the error category.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Exists(_) | Self::NameConflict { .. } => Kind::AlreadyExists,
            Self::Missing(_) => Kind::NotFound,
            Self::PortConflict { .. } => Kind::InvalidArgument,
            Self::OutOfSequence(_) => Kind::OutOfSequence,
        }
    }
}
