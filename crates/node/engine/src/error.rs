//! Engine errors. Each message names the failed operation and its object, and [`ErrorKind`] determines the
//! HTTP status.

mod refusal;

pub use gantry_model::error::chain as whole;
pub use refusal::{Conflict, Forbidden};

use gantry_runtime::monitor::Failure;
use rustix::io::Errno;
use std::path::PathBuf;

/// A type-erased source error.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Error category, which the HTTP layer maps to a status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist (404).
    NotFound,
    /// The request conflicts with the current state of an object (409).
    Conflict,
    /// The request is invalid (400).
    InvalidParameter,
    /// The operation is never allowed on this object (403).
    Forbidden,
    /// The object is already in the requested state (304).
    NotModified,
    /// The operation is temporarily unavailable (503).
    Unavailable,
    /// The operation is not supported (501).
    NotImplemented,
    /// An internal or operating system error occurred (500).
    System,
}

/// An error returned by the engine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No container matches the ID, ID prefix or name.
    #[error("No such container: {0}")]
    NoSuchContainer(String),
    /// No exec instance has this ID.
    #[error("No such exec instance: {0}")]
    NoSuchExec(String),
    /// No volume has this name.
    #[error("get {0}: no such volume")]
    NoSuchVolume(String),
    /// The volume has no snapshot with this name.
    #[error("volume {volume} has no snapshot {snapshot}. See `gantry volume snapshot ls {volume}`")]
    NoSuchSnapshot {
        /// Volume name.
        volume: String,
        /// Snapshot name.
        snapshot: String,
    },
    /// No sandbox has this ID.
    #[error("No such sandbox: {0}")]
    NoSuchSandbox(String),
    /// No volume driver has this name.
    #[error("error looking up volume plugin {0}: plugin {0:?} not found")]
    NoSuchVolumeDriver(String),
    /// A plugin lookup or request failed.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// A managed plugin's package could not be created.
    #[error(transparent)]
    Package(#[from] gantry_images::Error),
    /// A managed plugin failed to start.
    #[error("failed to enable plugin {plugin}")]
    Enable {
        /// Plugin name.
        plugin: String,
        /// The startup error.
        #[source]
        source: Box<Error>,
    },
    /// No image has this name.
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// The path does not exist in the container.
    #[error("Could not find the file {path} in container {container}")]
    NoSuchPath {
        /// The requested path.
        path: String,
        /// Container name or ID, as given in the request.
        container: String,
    },
    /// The subpath of a volume or image mount cannot be opened.
    #[error("cannot access path {subpath} in {base}")]
    Subpath {
        /// The mount source, as `volume NAME` or `image ID`.
        base: String,
        /// The requested subpath.
        subpath: String,
        /// The path resolution error.
        #[source]
        source: gantry_linux::root::RootError,
    },
    /// A symlink in the subpath points outside the volume or image.
    #[error("path concatenation escapes the base directory, base: {base}, subpath: {subpath}")]
    SubpathEscapes {
        /// The mount source, as `volume NAME` or `image ID`.
        base: String,
        /// The requested subpath.
        subpath: String,
    },
    /// Multiple containers match the ID prefix.
    #[error("multiple IDs found with provided prefix: {0}")]
    Ambiguous(String),
    /// The container name is already in use.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". You have to \
         remove (or rename) that container to be able to reuse that name."
    )]
    NameInUse {
        /// The requested name.
        name: String,
        /// ID of the container that uses the name.
        id: String,
    },
    /// The container is not running.
    #[error("container {0} is not running")]
    NotRunning(String),
    /// The container is paused.
    #[error("Container {0} is paused, unpause the container before {1}")]
    Paused(String, &'static str),
    /// The container's current state does not allow the operation.
    #[error("cannot {operation} container {container}: {reason}")]
    Refused {
        /// The requested operation, such as `start`.
        operation: &'static str,
        /// Container ID or name.
        container: String,
        /// Why the operation was rejected.
        reason: String,
    },
    /// A running container cannot be removed without force.
    #[error(
        "cannot remove container \"/{name}\": container is {status}: stop the container before removing or \
         force remove"
    )]
    StillRunning {
        /// Container name.
        name: String,
        /// Current container status.
        status: &'static str,
    },
    /// The container is already started or already stopped.
    #[error("Container {0} is already {1}")]
    Already(String, &'static str),
    /// Containers still use the volume.
    #[error("remove {name}: volume is in use - [{}]", users.join(", "))]
    VolumeInUse {
        /// Volume name.
        name: String,
        /// Containers that reference the volume.
        users: Vec<String>,
    },
    /// The container is already being removed.
    #[error("removal of container {0} is already in progress")]
    RemovalInProgress(String),
    /// A request parameter is invalid. The message names the parameter and the expected value.
    #[error("{0}")]
    Parameter(String),
    /// A request parameter is invalid. The source error explains why.
    #[error("{what}")]
    Invalid {
        /// Message that identifies the parameter.
        what: String,
        /// The underlying error.
        source: Cause,
    },
    /// A request parameter is invalid. The wrapped error names the parameter and is reported unchanged.
    #[error(transparent)]
    Rejected(Cause),
    /// The request conflicts with the current state of an object.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// The operation is never allowed on this object.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// The network does not exist.
    #[error("network {0} not found")]
    NoSuchNetwork(String),
    /// The network layer returned an error.
    #[error(transparent)]
    Network(Box<gantry_network::NetworkError>),
    /// The cluster failed to provide a network attachment.
    #[error(transparent)]
    Attachment(Cause),
    /// The image store returned an error.
    #[error(transparent)]
    Images(Box<gantry_images::Error>),
    /// A system call in a network sandbox failed.
    #[error("failed to {operation}")]
    Sandbox {
        /// The failed operation, such as `listen on port 80/tcp`.
        operation: String,
        /// The underlying error.
        #[source]
        source: Cause,
    },
    /// The log driver stores no local logs to read.
    #[error("configured logging driver does not support reading")]
    UnreadableLog,
    /// The container's process could not be started. The exit code is 126, 127 or 128.
    #[error("failed to create task for container: {0}")]
    Start(Failure),
    /// An exec process could not be started.
    #[error("OCI runtime exec failed: {0}")]
    ExecStart(Failure),
    /// A system call on a path failed.
    #[error("failed to {operation} {}", path.display())]
    Io {
        /// The failed operation, such as `create directory`.
        operation: &'static str,
        /// The path that was operated on.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A path operation beneath a container's root failed.
    #[error("failed to resolve path in container")]
    Root(#[from] gantry_linux::root::RootError),
    /// The engine database could not be read or written.
    #[error("failed to {operation} the engine database (engine.redb)")]
    Records {
        /// The failed database operation.
        operation: &'static str,
        /// The underlying database error.
        #[source]
        source: Box<redb::Error>,
    },
    /// A container record was written by another version of Gantry.
    #[error("failed to read the record of container {id}")]
    UnsupportedRecord {
        /// Container ID.
        id: String,
        /// The format version mismatch.
        source: gantry_model::format::UnsupportedFormatError,
    },
    /// An internal JSON document could not be serialized or parsed.
    #[error("failed to {operation}")]
    Document {
        /// The failed operation, including the document's name.
        operation: String,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// A container's monitor did not follow the protocol.
    #[error("monitor of {id}: {reason}")]
    Monitor {
        /// Container or exec ID.
        id: String,
        /// Description of the protocol violation.
        reason: String,
    },
    /// Some of the output could not be delivered to the client. Contains the reason.
    #[error("the output is incomplete: {0}")]
    Incomplete(&'static str),
    /// A background task stopped before completing.
    #[error("engine task for {0} was canceled")]
    Cancelled(&'static str),
}

impl Error {
    /// Returns the error's category.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuchContainer(_)
            | Self::NoSuchExec(_)
            | Self::NoSuchVolume(_)
            | Self::NoSuchSnapshot { .. }
            | Self::NoSuchSandbox(_)
            | Self::NoSuchVolumeDriver(_)
            | Self::NoSuchImage(_)
            | Self::NoSuchPath { .. }
            | Self::NoSuchNetwork(_) => ErrorKind::NotFound,
            Self::Plugin(gantry_plugin::Error::NotFound(_) | gantry_plugin::Error::OtherKind { .. }) => {
                ErrorKind::NotFound
            }
            Self::Plugin(gantry_plugin::Error::Disabled(_)) => ErrorKind::Conflict,
            Self::Package(error) if error.kind() == gantry_images::ErrorKind::Invalid => {
                ErrorKind::InvalidParameter
            }
            Self::Plugin(_) | Self::Package(_) | Self::Enable { .. } => ErrorKind::System,
            Self::Subpath { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
                ErrorKind::InvalidParameter
            }
            Self::Ambiguous(_)
            | Self::Parameter(_)
            | Self::Invalid { .. }
            | Self::Rejected(_)
            | Self::SubpathEscapes { .. } => ErrorKind::InvalidParameter,
            Self::NameInUse { .. }
            | Self::NotRunning(_)
            | Self::Paused(..)
            | Self::Refused { .. }
            | Self::StillRunning { .. }
            | Self::VolumeInUse { .. }
            | Self::RemovalInProgress(_)
            | Self::Conflict(_) => ErrorKind::Conflict,
            Self::Already(..) => ErrorKind::NotModified,
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::UnreadableLog => ErrorKind::NotImplemented,
            Self::Start(failure) | Self::ExecStart(failure) if is_clients_fault(failure) => {
                ErrorKind::InvalidParameter
            }
            // Docker returns 500 for a port that is already allocated.
            Self::Network(_) if self.is_port_allocated() => ErrorKind::System,
            Self::Network(error) => match error.kind() {
                gantry_network::ErrorKind::NotFound => ErrorKind::NotFound,
                gantry_network::ErrorKind::Invalid => ErrorKind::InvalidParameter,
                gantry_network::ErrorKind::Conflict => ErrorKind::Conflict,
                gantry_network::ErrorKind::Forbidden => ErrorKind::Forbidden,
                gantry_network::ErrorKind::Internal => ErrorKind::System,
            },
            Self::Start(_)
            | Self::ExecStart(_)
            | Self::Attachment(_)
            | Self::Sandbox { .. }
            | Self::Images(_)
            | Self::Io { .. }
            | Self::Root(_)
            | Self::Subpath { .. }
            | Self::Records { .. }
            | Self::UnsupportedRecord { .. }
            | Self::Document { .. }
            | Self::Monitor { .. } => ErrorKind::System,
            Self::Incomplete(_) | Self::Cancelled(_) => ErrorKind::Unavailable,
        }
    }

    /// Returns whether a requested port is already published by another container.
    pub fn is_port_allocated(&self) -> bool {
        matches!(self, Self::Network(error) if matches!(**error, gantry_network::NetworkError::PortAllocated { .. }))
    }

    /// Returns the exit code if a process failed to start.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Start(failure) | Self::ExecStart(failure) => Some(failure.exit_code),
            _ => None,
        }
    }

    /// Returns the message followed by all its causes, joined by `: `.
    pub fn full_message(&self) -> String {
        whole(self)
    }
}

/// Returns whether the client's request caused a start failure. This is the case if the command cannot be
/// found or executed, or if the kernel rejected a value from the request.
fn is_clients_fault(failure: &Failure) -> bool {
    matches!(failure.exit_code, 126 | 127)
        || failure.is_any(&[Errno::INVAL, Errno::RANGE, Errno::NAMETOOLONG, Errno::TOOBIG, Errno::OVERFLOW])
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Adds the failed action and the path to an I/O error.
pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.into();
    move |source| Error::Io { operation, path, source }
}

/// Creates an invalid-parameter error with the given message.
pub(crate) fn parameter(text: impl Into<String>) -> Error {
    Error::Parameter(text.into())
}

/// Creates an invalid-parameter error with a cause.
pub(crate) fn invalid(what: impl Into<String>, source: impl Into<Cause>) -> Error {
    Error::Invalid { what: what.into(), source: source.into() }
}

/// Reclassifies any error as an invalid parameter.
pub(crate) fn rejected(source: impl Into<Cause>) -> Error {
    Error::Rejected(source.into())
}
