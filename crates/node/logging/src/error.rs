//! Log driver errors. Messages never include authentication tokens.

use std::io;
use std::path::PathBuf;

/// An error from configuring a log driver or delivering logs.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A plugin lookup or request failed.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// The driver has no such option.
    #[error("unknown log opt '{key}' for {driver} log driver")]
    Unknown {
        /// Option name.
        key: String,
        /// Driver name.
        driver: String,
    },
    /// A required option is missing.
    #[error("the log opt {0} is required")]
    Missing(&'static str),
    /// An option has an invalid value.
    #[error("invalid log opt {key}: {reason}")]
    Invalid {
        /// Option name.
        key: &'static str,
        /// Description of the problem or the expected value.
        reason: String,
    },
    /// The receiver is unreachable or rejected the lines.
    #[error("failed to {operation} log receiver {receiver}")]
    Receiver {
        /// The failed operation, such as `connect to`.
        operation: &'static str,
        /// Receiver address or plugin name.
        receiver: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// An operation on the queue's files failed.
    #[error("failed to {operation} the log queue {}", dir.display())]
    Queue {
        /// The failed operation, such as `read`.
        operation: &'static str,
        /// Queue directory.
        dir: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn invalid(key: &'static str, reason: impl Into<String>) -> Error {
    Error::Invalid { key, reason: reason.into() }
}

pub(crate) fn in_queue(operation: &'static str, dir: &std::path::Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Queue { operation, dir: dir.to_owned(), source }
}
