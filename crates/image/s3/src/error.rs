//! S3 errors, which name the operation, object and server.

use std::io;
use std::time::Duration;

use http::StatusCode;

/// Result of an operation on a bucket.
pub type Result<T> = std::result::Result<T, Error>;

/// An S3 operation that failed and will not be retried further.
#[derive(Debug, thiserror::Error)]
#[error("failed to {operation} {object} at {server}{}", if *attempts > 1 { format!(" ({attempts} attempts)") } else { String::new() })]
pub struct Error {
    pub(crate) operation: &'static str,
    pub(crate) object: String,
    pub(crate) server: String,
    pub(crate) attempts: u32,
    /// Why the last attempt failed.
    #[source]
    pub cause: Cause,
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The connection could not be established or was interrupted.
    #[error("the connection failed")]
    Connection(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The TLS handshake failed permanently.
    #[error("TLS failed (to trust a private CA, add ca=FILE to the S3 URL or set AWS_CA_BUNDLE)")]
    Tls(#[source] rustls::Error),
    /// The request made no progress for this duration.
    #[error("no response within {0:?}")]
    Silent(Duration),
    /// The server returned an error response.
    #[error("the server returned {status}{}", reason(code, message))]
    Refused {
        /// The HTTP status code.
        status: StatusCode,
        /// The S3 error code; empty for HEAD requests.
        code: String,
        /// The server's error message.
        message: String,
    },
    /// The server lost data that it had acknowledged.
    #[error("the server has lost a part of the upload ({0}), so the upload must be restarted")]
    Lost(String),
    /// The object changed before an interrupted download could resume.
    #[error("the object was replaced during the download")]
    Replaced,
    /// The response violates the S3 protocol.
    #[error("invalid S3 response: {0}")]
    Protocol(String),
    /// A part could not be buffered on disk.
    #[error("failed to buffer a part of the upload in a temporary file")]
    Spool(#[source] io::Error),
}

fn reason(code: &str, message: &str) -> String {
    [code, message].iter().filter(|text| !text.is_empty()).map(|text| format!(": {text}")).collect()
}

impl Cause {
    /// Returns whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Cause::Connection(_) | Cause::Silent(_) => true,
            Cause::Refused { status, code, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
                    || matches!(status.as_u16(), 408 | 429)
                    // `BadDigest` and `IncompleteBody` indicate corruption in transit. The last two codes can
                    // arrive with status 200.
                    || ["RequestTimeout", "BadDigest", "IncompleteBody", "InternalError", "SlowDown"]
                        .contains(&code.as_str())
            }
            Cause::Tls(_) | Cause::Lost(_) | Cause::Replaced | Cause::Protocol(_) | Cause::Spool(_) => false,
        }
    }
}

impl Error {
    /// Returns the HTTP status if the server sent an error response.
    pub fn status(&self) -> Option<StatusCode> {
        match &self.cause {
            Cause::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    pub(crate) fn has_code(&self, codes: &[&str]) -> bool {
        matches!(&self.cause, Cause::Refused { code, .. } if codes.contains(&code.as_str()))
    }
}

/// Converts an error for a missing object into `Ok(None)`. A missing bucket remains an error.
pub(crate) fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) && !error.has_code(&["NoSuchBucket"]) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}
