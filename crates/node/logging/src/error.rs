//! Why options can't be used, or lines can't be delivered. No error contains a token.

use std::io;
use std::path::PathBuf;

/// See the module's text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A plug-in is missing, or fails.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// The driver has no such option.
    #[error("unknown log opt '{key}' for {driver} log driver")]
    Unknown {
        /// The option.
        key: String,
        /// The driver.
        driver: String,
    },
    /// The driver needs an option.
    #[error("the log opt {0} is required")]
    Missing(&'static str),
    /// An option has a value that it can't have.
    #[error("invalid log opt {key}: {reason}")]
    Invalid {
        /// The option.
        key: &'static str,
        /// What is wrong, or what would be right.
        reason: String,
    },
    /// The receiver can't be reached, or does not take the lines.
    #[error("{operation} log receiver {receiver}")]
    Receiver {
        /// What was tried.
        operation: &'static str,
        /// Its address, or the name of a plug-in.
        receiver: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The files of a queue can't be used.
    #[error("{operation} the log queue {}", dir.display())]
    Queue {
        /// What was tried.
        operation: &'static str,
        /// Its folder.
        dir: PathBuf,
        /// The cause.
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
