//! The errors of the engine. Each is a sentence that names the failed action and its object. The kind decides
//! the HTTP status.

mod refusal;

pub use gantry_model::error::chain as whole;
pub use refusal::{Conflict, Forbidden};

use gantry_runtime::monitor::Failure;
use rustix::io::Errno;
use std::path::PathBuf;

/// A cause whose type only its maker knows.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The kind of an error. The HTTP layer maps it to a status in one match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist (404).
    NotFound,
    /// The state of this or another object does not allow it (409).
    Conflict,
    /// The request is invalid (400).
    InvalidParameter,
    /// Never allowed on this object (403).
    Forbidden,
    /// It is already in the requested state (304).
    NotModified,
    /// Not possible now (503).
    Unavailable,
    /// The engine does not support it (501).
    NotImplemented,
    /// The system failed (500).
    System,
}

/// Why the engine refused or failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No container has this id, prefix or name.
    #[error("No such container: {0}")]
    NoSuchContainer(String),
    /// No exec has this id.
    #[error("No such exec instance: {0}")]
    NoSuchExec(String),
    /// No volume has this name.
    #[error("get {0}: no such volume")]
    NoSuchVolume(String),
    /// No sandbox has this id.
    #[error("No such sandbox: {0}")]
    NoSuchSandbox(String),
    /// No volume driver has this name.
    #[error("error looking up volume plugin {0}: plugin {0:?} not found")]
    NoSuchVolumeDriver(String),
    /// A plug-in cannot be found or asked.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// The package of a managed plug-in cannot be made.
    #[error(transparent)]
    Package(#[from] gantry_images::Error),
    /// A managed plug-in does not come up.
    #[error("enable plugin {plugin}")]
    Enable {
        /// Its name.
        plugin: String,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
    /// No image has this name.
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// The path does not exist in the container.
    #[error("Could not find the file {path} in container {container}")]
    NoSuchPath {
        /// Path in the request.
        path: String,
        /// Container in the request.
        container: String,
    },
    /// The part of a volume or an image that a mount names cannot be opened.
    #[error("cannot access path {subpath} in {base}")]
    Subpath {
        /// The volume or the image, with that word.
        base: String,
        /// The part.
        subpath: String,
        /// The cause.
        #[source]
        source: gantry_linux::root::RootError,
    },
    /// A link leads from that part out of the volume or the image.
    #[error("path concatenation escapes the base directory, base: {base}, subpath: {subpath}")]
    SubpathEscapes {
        /// The volume or the image, with that word.
        base: String,
        /// The part.
        subpath: String,
    },
    /// Several containers match the id prefix.
    #[error("multiple IDs found with provided prefix: {0}")]
    Ambiguous(String),
    /// The name is taken.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". You have to remove (or rename) that container to be able to reuse that name."
    )]
    NameInUse {
        /// The requested name.
        name: String,
        /// The container that has it.
        id: String,
    },
    /// The container is not running.
    #[error("container {0} is not running")]
    NotRunning(String),
    /// The container is paused.
    #[error("Container {0} is paused, unpause the container before {1}")]
    Paused(String, &'static str),
    /// The container's present state does not allow this step.
    #[error("cannot {operation} container {container}: {reason}")]
    Refused {
        /// The requested action.
        operation: &'static str,
        /// Id or name.
        container: String,
        /// The reason.
        reason: String,
    },
    /// A running container cannot be removed without force.
    #[error(
        "cannot remove container \"/{name}\": container is {status}: stop the container before removing or force remove"
    )]
    StillRunning {
        /// Its name.
        name: String,
        /// Its status.
        status: &'static str,
    },
    /// The container already runs (start) or has already ended (stop).
    #[error("Container {0} is already {1}")]
    Already(String, &'static str),
    /// Containers still use the volume.
    #[error("remove {name}: volume is in use - [{}]", users.join(", "))]
    VolumeInUse {
        /// The volume.
        name: String,
        /// Containers that refer to it.
        users: Vec<String>,
    },
    /// Another removal is running.
    #[error("removal of container {0} is already in progress")]
    RemovalInProgress(String),
    /// A part of the request is invalid. The sentence says which, and what would be right.
    #[error("{0}")]
    Parameter(String),
    /// A part of the request is invalid, as the cause shows.
    #[error("{what}")]
    Invalid {
        /// The part.
        what: String,
        /// The cause.
        source: Cause,
    },
    /// The same, if the cause names that part itself.
    #[error(transparent)]
    Rejected(Cause),
    /// The state of this or another object does not allow it.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// This is never allowed on this object.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// There is no such network.
    #[error("network {0} not found")]
    NoSuchNetwork(String),
    /// The network layer refused or failed.
    #[error(transparent)]
    Network(Box<gantry_network::NetworkError>),
    /// The cluster gave no attachment to one of its networks. This is its answer.
    #[error(transparent)]
    Attachment(Cause),
    /// The image store failed.
    #[error(transparent)]
    Images(Box<gantry_images::Error>),
    /// The kernel refused something in a sandbox.
    #[error("{operation}")]
    Sandbox {
        /// The failed action and its object.
        operation: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The log driver keeps nothing on this node.
    #[error("configured logging driver does not support reading")]
    UnreadableLog,
    /// The container's process could not be started. The exit code is 126, 127 or 128.
    #[error("failed to create task for container: {0}")]
    Start(Failure),
    /// The same for a further process in the container.
    #[error("OCI runtime exec failed: {0}")]
    ExecStart(Failure),
    /// A system call on a path failed.
    #[error("{operation} {}", path.display())]
    Io {
        /// The failed action.
        operation: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A step beneath a container's root failed.
    #[error("resolve path in container")]
    Root(#[from] gantry_linux::root::RootError),
    /// The engine's own records could not be read or written.
    #[error("{operation} the engine's records (engine.redb)")]
    Records {
        /// The failed action.
        operation: &'static str,
        /// The cause.
        #[source]
        source: Box<redb::Error>,
    },
    /// A later version of Gantry wrote a container's record.
    #[error("read the record of container {id}")]
    NewerRecord {
        /// The container.
        id: String,
        /// The formats.
        source: gantry_model::format::NewerFormatError,
    },
    /// One of the engine's own documents could not be read or written.
    #[error("{operation}")]
    Document {
        /// The failed action and its object.
        operation: String,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
    /// A container's monitor did not follow the protocol.
    #[error("monitor of {id}: {reason}")]
    Monitor {
        /// Container or exec id.
        id: String,
        /// The problem.
        reason: String,
    },
    /// A client missed a part of the output.
    #[error("the output is incomplete: {0}")]
    Incomplete(&'static str),
    /// A background task of the engine ended early.
    #[error("engine task for {0} was cancelled")]
    Cancelled(&'static str),
}

impl Error {
    /// The kind of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuchContainer(_)
            | Self::NoSuchExec(_)
            | Self::NoSuchVolume(_)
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
            // Docker answers 500 for a port that is taken.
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
            | Self::NewerRecord { .. }
            | Self::Document { .. }
            | Self::Monitor { .. } => ErrorKind::System,
            Self::Incomplete(_) | Self::Cancelled(_) => ErrorKind::Unavailable,
        }
    }

    /// Whether another container publishes a port that was asked for.
    pub fn is_port_allocated(&self) -> bool {
        matches!(self, Self::Network(error) if matches!(**error, gantry_network::NetworkError::PortAllocated { .. }))
    }

    /// The exit code of a process that could not be started.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Start(failure) | Self::ExecStart(failure) => Some(failure.exit_code),
            _ => None,
        }
    }

    /// The message with all its causes, joined by `: `.
    pub fn full_message(&self) -> String {
        whole(self)
    }
}

/// Whether a start failed because the command cannot be executed, or the kernel refused a requested value.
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

/// Shorthand for an invalid parameter.
pub(crate) fn parameter(text: impl Into<String>) -> Error {
    Error::Parameter(text.into())
}

/// Says which part of a request a cause is about.
pub(crate) fn invalid(what: impl Into<String>, source: impl Into<Cause>) -> Error {
    Error::Invalid { what: what.into(), source: source.into() }
}

/// Makes an error the fault of the request, whatever its own kind is.
pub(crate) fn rejected(source: impl Into<Cause>) -> Error {
    Error::Rejected(source.into())
}
