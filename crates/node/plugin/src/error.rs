//! Errors from looking up and calling plugins.

use crate::kind::{ACTIVATE, Kind};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from looking up or calling a plugin. `NotFound` and `Disabled` use Docker's wording, which
/// clients match on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No plugin has this name.
    #[error("plugin {0:?} not found")]
    NotFound(String),
    /// The plugin is installed but disabled.
    #[error("plugin {0} found but disabled")]
    Disabled(String),
    /// The plugin does not implement the requested interface.
    #[error("plugin {plugin} does not implement the {kind} interface")]
    OtherKind {
        /// The plugin name.
        plugin: String,
        /// The requested interface.
        kind: Kind,
    },
    /// The plugin's spec file is unreadable, invalid or insecure.
    #[error("plugin {plugin}: failed to read {}", path.display())]
    Specification {
        /// The plugin name.
        plugin: String,
        /// The path of the spec file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A call failed.
    #[error("plugin {plugin}: {method}")]
    Call {
        /// The plugin name.
        plugin: String,
        /// The method, such as `VolumeDriver.Mount`.
        method: String,
        /// The reason for the failure.
        #[source]
        source: Failure,
    },
    /// The cleanup log could not be read or written.
    #[error("failed to access the plugin cleanup log at {}", path.display())]
    CleanupLog {
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The thread or runtime for a blocking call could not be started.
    #[error("failed to start a thread for a plugin call")]
    Thread(#[source] io::Error),
}

/// The reason a plugin call failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// No connection was made, so the plugin did not receive the request.
    #[error("failed to connect to {address}")]
    Unreachable {
        /// The plugin's address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The plugin did not respond within the timeout.
    #[error("no response within {} s", .0.as_secs_f32())]
    Silent(Duration),
    /// The connection failed before the response was complete.
    #[error("incomplete response")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The response exceeded the given size limit in bytes.
    #[error("the response exceeds {} MiB", .0 >> 20)]
    TooLong(usize),
    /// The response violates the protocol.
    #[error("invalid response: {0}")]
    Invalid(String),
    /// The plugin does not implement the method.
    #[error("method not implemented")]
    Unknown,
    /// The plugin returned this error message.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// Returns the reason for a failed call, or `None` for other errors.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Error::Call { source, .. } => Some(source),
            _ => None,
        }
    }

    /// Returns whether the plugin responded with an error or does not implement the method.
    pub fn is_refusal(&self) -> bool {
        matches!(self.failure(), Some(Failure::Refused(_) | Failure::Unknown))
    }

    /// Returns whether the request definitely did not reach the plugin.
    pub fn is_undelivered(&self) -> bool {
        match self {
            Error::Call { method, .. } if method == ACTIVATE => true,
            _ => matches!(self.failure(), None | Some(Failure::Unreachable { .. })),
        }
    }
}
