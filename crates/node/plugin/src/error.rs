//! Why a plug-in cannot be found or asked.

use crate::kind::{ACTIVATE, Kind};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a plug-in cannot be used. Clients match the first sentences, so they are Docker's.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is none of this name.
    #[error("plugin {0:?} not found")]
    NotFound(String),
    /// It is installed, and does not run.
    #[error("plugin {0} found but disabled")]
    Disabled(String),
    /// It does something else.
    #[error("plugin {plugin} is no {kind} plugin")]
    OtherKind {
        /// Its name.
        plugin: String,
        /// What was needed.
        kind: Kind,
    },
    /// Its specification file cannot be used.
    #[error("plugin {plugin}: read {}", path.display())]
    Specification {
        /// Its name.
        plugin: String,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A call failed.
    #[error("plugin {plugin}: {method}")]
    Call {
        /// Its name.
        plugin: String,
        /// The call, such as `VolumeDriver.Mount`.
        method: String,
        /// The cause.
        #[source]
        source: Failure,
    },
    /// The file of a debt cannot be used.
    #[error("note what is owed to plugins in {}", path.display())]
    CleanupLog {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// There is no thread for a call.
    #[error("start a thread to call a plugin")]
    Thread(#[source] io::Error),
}

/// How a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The plug-in has not got the request.
    #[error("connect to {address}")]
    Unreachable {
        /// Where it should be.
        address: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// It has not answered in time.
    #[error("no answer within {} s", .0.as_secs_f32())]
    Silent(Duration),
    /// The connection ended before the answer did.
    #[error("the answer broke off")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The answer is too long.
    #[error("the answer has more than {} MiB", .0 >> 20)]
    TooLong(usize),
    /// The answer is not what the protocol says.
    #[error("invalid answer: {0}")]
    Invalid(String),
    /// The plug-in does not know the call.
    #[error("it does not know this call")]
    Unknown,
    /// It said no, with these words.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// How the call failed, if it was one.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Error::Call { source, .. } => Some(source),
            _ => None,
        }
    }

    /// Whether the plug-in answered that it does not do what was asked.
    pub fn is_refusal(&self) -> bool {
        matches!(self.failure(), Some(Failure::Refused(_) | Failure::Unknown))
    }

    /// Whether the plug-in certainly has not got the request.
    pub fn is_undelivered(&self) -> bool {
        match self {
            Error::Call { method, .. } if method == ACTIVATE => true,
            _ => matches!(self.failure(), None | Some(Failure::Unreachable { .. })),
        }
    }
}
