//! Registry client errors.

use std::time::Duration;

use gantry_http_client::Error as HttpError;
use gantry_model::digest::Digest;
use http::StatusCode;

use super::MAX_RETRIES;

/// The longest `Retry-After` delay that the client honors.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// An error communicating with a registry.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The request failed, or got an unexpected status.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The credentials are missing or were rejected.
    #[error(
        "{access} access denied for {repository}, repository does not exist or may require 'docker login': \
         {message}"
    )]
    Denied {
        /// The requested action: `pull` or `push`.
        access: &'static str,
        /// The familiar repository name.
        repository: String,
        /// The registry's error message.
        message: String,
    },
    /// The registry rejected a login.
    #[error("login attempt to {url} failed with status: {status}: {message}")]
    Login {
        /// The request URL.
        url: String,
        /// The response status.
        status: StatusCode,
        /// The registry's error message.
        message: String,
    },
    /// The registry address is invalid.
    #[error("invalid registry address {0:?}: expected HOST[:PORT]")]
    Address(String),
    /// There is no such manifest.
    #[error("manifest for {reference} not found: {message}")]
    NotFound {
        /// The image reference in Docker's short form, such as `alpine:latest`.
        reference: String,
        /// The registry's error message.
        message: String,
    },
    /// There is no such blob.
    #[error("blob {digest} not found in {repository}")]
    NoBlob {
        /// Digest of the missing blob.
        digest: Digest,
        /// The familiar repository name.
        repository: String,
    },
    /// The response violates the distribution specification.
    #[error("{url}: invalid registry response: {what}")]
    Protocol {
        /// The request URL.
        url: String,
        /// Description of the violation.
        what: String,
    },
}

impl ClientError {
    /// Returns the status code if the error is an unexpected HTTP status.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            ClientError::Http(HttpError::Status { status, .. }) => Some(*status),
            _ => None,
        }
    }

    /// Returns whether a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, ClientError::Http(error) if error.is_transient())
    }

    /// Returns whether the connection could not be established.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, ClientError::Http(HttpError::Connect { .. }))
    }

    /// Returns the number of retries allowed for this error. Timeouts are slow, so they are retried only
    /// once.
    pub(crate) fn retries(&self) -> u32 {
        match self {
            ClientError::Http(HttpError::Timeout { .. }) => 1,
            // Too long for an interactive user to wait.
            _ if self.retry_after().is_some_and(|wait| wait > MAX_WAIT) => 0,
            _ if self.is_transient() => MAX_RETRIES,
            _ => 0,
        }
    }

    /// Returns the delay requested in `Retry-After`.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            ClientError::Http(HttpError::Status { retry_after, .. }) => *retry_after,
            _ => None,
        }
    }
}
