//! Network errors, worded to match what Docker clients expect.

use gantry_model::overlay::IpFamily;
use std::io;
use std::path::PathBuf;

/// The error category, which determines the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// No such object (404).
    NotFound,
    /// The request is invalid (400).
    Invalid,
    /// The request conflicts with an existing object (409).
    Conflict,
    /// The operation is not permitted (403).
    Forbidden,
    /// An internal error occurred (500).
    Internal,
}

/// An error from a network operation.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The network does not exist.
    #[error("network {0} not found")]
    NotFound(String),
    /// The ID prefix matches more than one network.
    #[error("network {0} is ambiguous ({1} matches found based on ID prefix)")]
    Ambiguous(String, usize),
    /// The sandbox does not exist.
    #[error("no network sandbox for container {0}")]
    NoSandbox(String),
    /// A network with this name already exists.
    #[error("network with name {0} already exists")]
    NameTaken(String),
    /// The name is reserved for a predefined network, such as `bridge`, `host` or `none`.
    #[error("operation is not permitted on predefined {0} network")]
    Predefined(String),
    /// A predefined network can't be removed.
    #[error("{0} is a pre-defined network and cannot be removed")]
    RemovePredefined(String),
    /// Containers still use the network.
    #[error("error while removing network: network {name} has active endpoints ({endpoints})")]
    InUse {
        /// The network name.
        name: String,
        /// The active endpoints, each formatted as `name:"c1" id:"0123"`.
        endpoints: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The driver is unknown.
    #[error("could not find plugin {0} in v1 plugin registry: plugin not found")]
    UnknownDriver(String),
    /// A plugin is unavailable or returned an error.
    #[error(transparent)]
    Plugin(#[from] gantry_plugin::Error),
    /// A CNI network could not be loaded, or one of its plugins failed.
    #[error(transparent)]
    Cni(#[from] gantry_plugin::cni::Error),
    /// The requested subnet overlaps an existing subnet.
    #[error(
        "invalid pool request: Pool overlaps with other one on this address space: {subnet} overlaps with \
         {other}"
    )]
    Overlap {
        /// The requested subnet.
        subnet: String,
        /// The existing subnet that the requested subnet overlaps.
        other: String,
    },
    /// No address pool has a free subnet.
    #[error("all predefined address pools have been fully subnetted")]
    PoolsExhausted,
    /// A network has no free address.
    #[error("no available {family} addresses on network {network}'s address pools")]
    AddressesExhausted {
        /// The exhausted address family.
        family: IpFamily,
        /// The network name.
        network: String,
    },
    /// The requested address is already in use.
    #[error("Address already in use: {address} on network {network}")]
    AddressTaken {
        /// The requested IP address.
        address: String,
        /// The network name.
        network: String,
    },
    /// The container is already connected to the network.
    #[error("endpoint with name {container} already exists in network {network}")]
    AlreadyConnected {
        /// The container name.
        container: String,
        /// The network name.
        network: String,
    },
    /// The container is not connected to the network.
    #[error("container {container} is not connected to network {network}")]
    NotConnected {
        /// The container name.
        container: String,
        /// The network name or ID that the client specified.
        network: String,
    },
    /// The operation is not allowed, such as connecting a running container to `host`.
    #[error("{0}")]
    Refused(String),
    /// Another container already publishes the port.
    #[error("Bind for {address} failed: port is already allocated")]
    PortAllocated {
        /// The host IP and port.
        address: String,
    },
    /// The host port could not be bound, typically because another process is using it.
    #[error("failed to bind host port {address}/{protocol}")]
    PortBind {
        /// The host IP and port.
        address: String,
        /// The transport protocol, such as `tcp`.
        protocol: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The bridge was deleted externally.
    #[error("bridge {0} does not exist. To recreate the bridge, restart the daemon")]
    NoBridge(String),
    /// A netlink request for the named object failed.
    #[error("network operation failed ({0})")]
    Kernel(String, #[source] gantry_linux::netlink::Error),
    /// A namespace could not be created or entered.
    #[error("network namespace operation failed")]
    NetNs(#[from] gantry_linux::netns::Error),
    /// A sysctl could not be read or written.
    #[error("failed to apply a network sysctl")]
    Sysctl(#[from] gantry_linux::sysctl::Error),
    /// A network state file could not be read or written.
    #[error("failed to {operation} {path}")]
    File {
        /// The operation that failed.
        operation: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A network state file could not be parsed.
    #[error("failed to read {path}")]
    Format {
        /// The path of the file.
        path: PathBuf,
        /// The underlying parse error.
        #[source]
        source: gantry_model::format::FormatError,
    },
    /// The resolver process failed.
    #[error("DNS resolver: failed to {operation}")]
    Resolver {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The forwarder process failed.
    #[error("port forwarder: failed to {operation}")]
    Forwarder {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The WireGuard device could not be set up.
    #[error("WireGuard: failed to {operation}")]
    WireGuard {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// firewalld did not answer or rejected a request.
    #[error("failed to add Gantry's interfaces to firewalld")]
    Firewalld(#[source] gantry_linux::dbus::DbusError),
    /// The kernel's random number generator failed.
    #[error("failed to generate a random ID")]
    Random(#[source] io::Error),
}

impl NetworkError {
    /// Returns the category of this error.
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
            | Self::Cni(_)
            | Self::Forwarder { .. }
            | Self::WireGuard { .. }
            | Self::Firewalld(_)
            | Self::Random(_) => ErrorKind::Internal,
        }
    }
}

/// Returns a closure that wraps a netlink error with the name of the affected object.
pub(crate) fn kernel(object: impl Into<String>) -> impl FnOnce(gantry_linux::netlink::Error) -> NetworkError {
    let object = object.into();
    move |error| NetworkError::Kernel(object, error)
}

/// The result type of this crate.
pub type Result<T, E = NetworkError> = std::result::Result<T, E>;
