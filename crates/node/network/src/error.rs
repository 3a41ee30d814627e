//! The errors of network requests, in the wording that Docker's clients know.

use gantry_model::overlay::IpFamily;
use std::io;
use std::path::PathBuf;

/// The kind of an error, which decides the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// No such object (404).
    NotFound,
    /// The request is invalid (400).
    Invalid,
    /// The request conflicts with an existing object (409).
    Conflict,
    /// It is not allowed (403).
    Forbidden,
    /// The system failed (500).
    Internal,
}

/// A network request failed.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The network does not exist.
    #[error("network {0} not found")]
    NotFound(String),
    /// The prefix matches several networks.
    #[error("network {0} is ambiguous ({1} matches found based on ID prefix)")]
    Ambiguous(String, usize),
    /// The sandbox does not exist.
    #[error("no network sandbox for container {0}")]
    NoSandbox(String),
    /// The name is taken.
    #[error("network with name {0} already exists")]
    NameTaken(String),
    /// The name is one of `bridge`, `host`, `none`.
    #[error("operation is not permitted on predefined {0} network")]
    Predefined(String),
    /// A predefined network can't be removed.
    #[error("{0} is a pre-defined network and cannot be removed")]
    RemovePredefined(String),
    /// Containers still use the network.
    #[error("error while removing network: network {name} has active endpoints ({endpoints})")]
    InUse {
        /// Name.
        name: String,
        /// `name:"c1" id:"0123"`, joined.
        endpoints: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The driver is unknown.
    #[error("could not find plugin {0} in v1 plugin registry: plugin not found")]
    UnknownDriver(String),
    /// A plug-in cannot be used.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// The subnet overlaps with another.
    #[error(
        "invalid pool request: Pool overlaps with other one on this address space: {subnet} overlaps with {other}"
    )]
    Overlap {
        /// The requested subnet.
        subnet: String,
        /// The subnet that it overlaps with.
        other: String,
    },
    /// All pools are full.
    #[error("all predefined address pools have been fully subnetted")]
    PoolsExhausted,
    /// A network has no free address.
    #[error("no available {family} addresses on network {network}'s address pools")]
    AddressesExhausted {
        /// The family without a free address.
        family: IpFamily,
        /// Network.
        network: String,
    },
    /// The requested address is taken.
    #[error("Address already in use: {address} on network {network}")]
    AddressTaken {
        /// Address.
        address: String,
        /// Network.
        network: String,
    },
    /// The container is already in that network.
    #[error("endpoint with name {container} already exists in network {network}")]
    AlreadyConnected {
        /// Container.
        container: String,
        /// Network.
        network: String,
    },
    /// The container is not in that network.
    #[error("container {container} is not connected to network {network}")]
    NotConnected {
        /// Container.
        container: String,
        /// Network.
        network: String,
    },
    /// A running container can't join or leave `host` and some other networks.
    #[error("{0}")]
    Refused(String),
    /// Another container already publishes the port.
    #[error("Bind for {address} failed: port is already allocated")]
    PortAllocated {
        /// Host address with the port.
        address: String,
    },
    /// A process of the host uses the port, or it can't be bound for another reason.
    #[error("failed to bind host port {address}/{protocol}")]
    PortBind {
        /// Host address with the port.
        address: String,
        /// Protocol.
        protocol: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// Someone else removed the bridge.
    #[error("bridge {0} does not exist: a restart of the daemon makes it anew")]
    NoBridge(String),
    /// The kernel refused a change.
    #[error("network {0}")]
    Kernel(String, #[source] gantry_linux::netlink::Error),
    /// A namespace could not be created or entered.
    #[error("network sandbox")]
    NetNs(#[from] gantry_linux::netns::Error),
    /// A kernel setting could not be written.
    #[error("network setting")]
    Sysctl(#[from] gantry_linux::sysctl::Error),
    /// A file of the network layer could not be read or written.
    #[error("{operation} {path}")]
    File {
        /// The failed action.
        operation: &'static str,
        /// File.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The content of a file could not be parsed.
    #[error("read {path}")]
    Format {
        /// File.
        path: PathBuf,
        /// Cause.
        #[source]
        source: gantry_model::format::FormatError,
    },
    /// The resolver process failed.
    #[error("DNS resolver: {operation}")]
    Resolver {
        /// The failed action.
        operation: &'static str,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The forwarder process failed.
    #[error("forwarder of published ports: {operation}")]
    Forwarder {
        /// The failed action.
        operation: &'static str,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The kernel returned no random bytes.
    #[error("draw a random id")]
    Random(#[source] io::Error),
}

impl NetworkError {
    /// The kind of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotFound(_) | Self::NoSandbox(_) => ErrorKind::NotFound,
            Self::UnknownDriver(_) => ErrorKind::NotFound,
            Self::Ambiguous(..) | Self::Invalid(_) => ErrorKind::Invalid,
            Self::NameTaken(_) => ErrorKind::Conflict,
            Self::Predefined(_)
            | Self::RemovePredefined(_)
            | Self::InUse { .. }
            | Self::Overlap { .. }
            | Self::AlreadyConnected { .. }
            | Self::Refused(_)
            | Self::AddressTaken { .. } => ErrorKind::Forbidden,
            Self::NotConnected { .. }
            | Self::PoolsExhausted
            | Self::AddressesExhausted { .. }
            | Self::PortAllocated { .. }
            | Self::PortBind { .. }
            | Self::NoBridge(_)
            | Self::Kernel(..)
            | Self::NetNs(_)
            | Self::Sysctl(_)
            | Self::File { .. }
            | Self::Format { .. }
            | Self::Resolver { .. }
            | Self::Plugin(_)
            | Self::Forwarder { .. }
            | Self::Random(_) => ErrorKind::Internal,
        }
    }
}

/// Turns a netlink error into ours, with the object of the request.
pub(crate) fn kernel(object: impl Into<String>) -> impl FnOnce(gantry_linux::netlink::Error) -> NetworkError {
    let object = object.into();
    move |error| NetworkError::Kernel(object, error)
}

/// The result type of this crate.
pub type Result<T, E = NetworkError> = std::result::Result<T, E>;
