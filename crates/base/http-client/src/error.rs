//! Why a request failed.

use crate::connect::ConnectError;
use http::{Method, StatusCode};
use std::time::Duration;

/// The result of a request.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed request. URLs are without user information and query, which may hold secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No connection could be established.
    #[error("connect to {host}")]
    Connect {
        /// `host[:port]`.
        host: String,
        /// The cause.
        #[source]
        source: ConnectError,
    },
    /// The server did not respond in time.
    #[error("{method} {url}: no answer within {seconds} s")]
    Timeout {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The timeout.
        seconds: u64,
    },
    /// The connection broke during the request.
    #[error("{method} {url}: the connection failed")]
    Broken {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server responded with an unexpected status.
    #[error("{method} {url}: the server answered {status}: {message}")]
    Status {
        /// The request's method.
        method: Method,
        /// The request's URL.
        url: String,
        /// The status.
        status: StatusCode,
        /// The server's explanation, or ours.
        message: String,
        /// The value of `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The URL, a header or a redirect is invalid.
    #[error("{url}: {reason}")]
    Invalid {
        /// The request's URL.
        url: String,
        /// What is wrong.
        reason: &'static str,
    },
}

impl Error {
    /// Whether the same request may succeed a moment later.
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
