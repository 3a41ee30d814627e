//! An error names the act, the object and the server, and has the cause as its source.

use std::io;
use std::time::Duration;

use http::StatusCode;

/// Result of an operation on a bucket.
pub type Result<T> = std::result::Result<T, Error>;

/// An operation that failed, after all its attempts.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {object} at {server}{}", if *attempts > 1 { format!(" ({attempts} attempts)") } else { String::new() })]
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
    /// There was no connection, or it broke.
    #[error("the connection failed")]
    Connection(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The handshake failed in a way that lasts.
    #[error("TLS failed (a private authority is named by ca=FILE in the address, or by AWS_CA_BUNDLE)")]
    Tls(#[source] rustls::Error),
    /// Nothing moved for so long.
    #[error("no answer within {0:?}")]
    Silent(Duration),
    /// The server said no.
    #[error("the server answered {status}{}", reason(code, message))]
    Refused {
        /// The status.
        status: StatusCode,
        /// S3's word for it; empty in answers to HEAD.
        code: String,
        /// Its sentence.
        message: String,
    },
    /// The server does not have all that it has acknowledged.
    #[error("the server has lost a part of the upload ({0}), so the upload must begin again")]
    Lost(String),
    /// The rest of an object would be that of another version.
    #[error("the object was replaced meanwhile")]
    Replaced,
    /// The answer is not what the protocol says.
    #[error("the answer is not that of an S3 server: {0}")]
    Protocol(String),
    /// A part can't be kept on the disk.
    #[error("keep a part in a temporary file")]
    Spool(#[source] io::Error),
}

fn reason(code: &str, message: &str) -> String {
    [code, message].iter().filter(|text| !text.is_empty()).map(|text| format!(": {text}")).collect()
}

impl Cause {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Cause::Connection(_) | Cause::Silent(_) => true,
            Cause::Refused { status, code, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
                    || matches!(status.as_u16(), 408 | 429)
                    // The second and third mean that the body was damaged on its way. The last two may come with 200.
                    || ["RequestTimeout", "BadDigest", "IncompleteBody", "InternalError", "SlowDown"]
                        .contains(&code.as_str())
            }
            Cause::Tls(_) | Cause::Lost(_) | Cause::Replaced | Cause::Protocol(_) | Cause::Spool(_) => false,
        }
    }
}

impl Error {
    /// The status with which the server has refused.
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

/// Turns "there is no such object" into `None`. A missing bucket stays an error.
pub(crate) fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) && !error.has_code(&["NoSuchBucket"]) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}
