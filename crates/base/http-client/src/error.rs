//! The HTTP client's error type.

use crate::connect::ConnectError;
use http::{Method, StatusCode};
use std::time::Duration;

/// The result of a request.
pub type Result<T> = std::result::Result<T, Error>;

/// An error from an HTTP request. URLs in errors omit the userinfo and query string, which may contain
/// secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No connection could be established.
    #[error("failed to connect to {host}")]
    Connect {
        /// The server, as `host[:port]`.
        host: String,
        /// The underlying connection error.
        #[source]
        source: ConnectError,
    },
    /// The server did not respond in time.
    #[error("{method} {url}: no response within {seconds}s")]
    Timeout {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// The connection broke during the request.
    #[error("{method} {url}: the connection failed")]
    Broken {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The underlying transport error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server responded with an unexpected status.
    #[error("{method} {url}: the server returned {status}: {message}")]
    Status {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The response's status code.
        status: StatusCode,
        /// The server's error message, or a description of the failed operation.
        message: String,
        /// The value of `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The URL, a header or a redirect is invalid.
    #[error("{url}: {reason}")]
    Invalid {
        /// The request's URL.
        url: String,
        /// A description of the problem.
        reason: &'static str,
    },
}

impl Error {
    /// Returns whether retrying the request may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Broken { .. } | Self::Timeout { .. } => true,
            Self::Connect { source, .. } => source.is_transient(),
            Self::Status { status, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
                    || *status == StatusCode::TOO_MANY_REQUESTS
                    || *status == StatusCode::REQUEST_TIMEOUT
            }
            Self::Invalid { .. } => false,
        }
    }

    pub(crate) fn invalid(url: &str, reason: &'static str) -> Self {
        Self::Invalid { url: gantry_model::url::without_secrets(url), reason }
    }
}
