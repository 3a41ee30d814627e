//! Errors between this node and a registry.

use std::time::Duration;

use gantry_http_client::Error as HttpError;
use gantry_model::digest::Digest;
use http::StatusCode;

use super::MAX_RETRIES;

/// The longest pause that a registry may ask for.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// A registry that refused, failed or could not be reached.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The request failed, or got an unexpected status.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The registry wants (other) credentials.
    #[error(
        "{access} access denied for {repository}, repository does not exist or may require 'docker login': {message}"
    )]
    Denied {
        /// What was wanted: `pull` or `push`.
        access: &'static str,
        /// The repository as the user writes it.
        repository: String,
        /// What the registry said.
        message: String,
    },
    /// A login that was not accepted.
    #[error("login attempt to {url} failed with status: {status}: {message}")]
    Login {
        /// The address that was asked.
        url: String,
        /// The answer.
        status: StatusCode,
        /// What the registry said.
        message: String,
    },
    /// A login at what can't be a registry.
    #[error("{0:?} is not the address of a registry: HOST[:PORT] is expected")]
    Address(String),
    /// There is no such manifest.
    #[error("manifest for {reference} not found: {message}")]
    NotFound {
        /// The reference as the user writes it.
        reference: String,
        /// What the registry said.
        message: String,
    },
    /// There is no such blob.
    #[error("blob {digest} not found in {repository}")]
    NoBlob {
        /// The blob.
        digest: Digest,
        /// The repository.
        repository: String,
    },
    /// The answer breaks the specification.
    #[error("{url}: registry answered against the specification: {what}")]
    Protocol {
        /// The address.
        url: String,
        /// What is wrong.
        what: String,
    },
}

impl ClientError {
    /// Returns the HTTP status, if the error is an unexpected one.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            ClientError::Http(HttpError::Status { status, .. }) => Some(*status),
            _ => None,
        }
    }

    /// Whether the same request may well succeed a moment later.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, ClientError::Http(error) if error.is_transient())
    }

    /// Whether there was no connection.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, ClientError::Http(HttpError::Connect { .. }))
    }

    /// How often another attempt makes sense. After a full minute without an answer, there is only one more.
    pub(crate) fn retries(&self) -> u32 {
        match self {
            ClientError::Http(HttpError::Timeout { .. }) => 1,
            // A user at a prompt does not wait that long.
            _ if self.retry_after().is_some_and(|wait| wait > MAX_WAIT) => 0,
            _ if self.is_transient() => MAX_RETRIES,
            _ => 0,
        }
    }

    /// How long the registry asks clients to wait (`Retry-After`).
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            ClientError::Http(HttpError::Status { retry_after, .. }) => *retry_after,
            _ => None,
        }
    }
}
