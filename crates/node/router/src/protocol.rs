//! The requests of the daemon to the router.

use gantry_helper::Identity;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::{NodeId, ServiceId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// The router among the helper processes. Raise the last part of the version with every change of requests or
/// behaviour. [`Request::Sockets`] and its reply never change, because the next version asks this one.
pub const IDENTITY: Identity = Identity { name: "router", version: concat!(env!("CARGO_PKG_VERSION"), "-2") };

/// A request of the daemon.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Gives the sockets for requests without TLS and with TLS, and the one for other routers. Each message has at most two.
    Listen(EntryPoint),
    /// Closes a door.
    Close(EntryPoint),
    /// Asks for the numbers of the sockets in the router's process. The next version takes them over.
    Sockets,
    /// Changes what the router knows.
    Follow(Box<Update>),
    /// Asks what the router has counted.
    #[serde(rename = "Figures")]
    Metrics,
    /// Asks for which services requests wait. The reply comes when these are others than the known ones, or after a second.
    Waiting(BTreeSet<ServiceId>),
}

/// What a socket is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryPoint {
    /// Requests without TLS.
    Plain,
    /// Requests with TLS.
    Secure,
    /// Connections of other nodes' routers to containers of this node.
    Relay,
    /// Connections to services without a task, which the firewall leads here.
    Wake,
}

/// What has changed. Fields without a value stay as they are.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// Whether everything known before is forgotten.
    pub afresh: bool,
    /// New and changed services.
    pub services: Vec<HttpIngressService>,
    /// Removed ones.
    pub gone: Vec<ServiceId>,
    /// The node and its neighbours.
    pub place: Option<NodeConfig>,
    /// Certificates with their keys, in PEM form.
    pub certificates: Option<Vec<String>>,
    /// Answers to ACME servers.
    pub challenges: Option<Vec<Challenge>>,
}

/// Prints no keys.
impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Update")
            .field("afresh", &self.afresh)
            .field("services", &self.services)
            .field("gone", &self.gone)
            .field("place", &self.place)
            .finish_non_exhaustive()
    }
}

/// The proof for an ACME server that this cluster answers for a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The host.
    pub host: String,
    /// What the server asks for.
    pub token: String,
    /// The key authorization (RFC 8555, 8.1).
    pub answer: String,
}

/// Where a router is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeConfig {
    /// Its node.
    pub node: NodeId,
    /// The other nodes, and where their routers take connections for their containers.
    pub others: BTreeMap<NodeId, IpAddr>,
    /// The file for a line about each request.
    pub access_log: Option<PathBuf>,
}

/// A reply of the router.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    /// The request was carried out.
    Done,
    /// Answer to [`Request::Sockets`].
    Sockets(BTreeMap<EntryPoint, i32>),
    /// Answer to [`Request::Metrics`].
    #[serde(rename = "Figures")]
    Metrics(Vec<Metrics>),
    /// Answer to [`Request::Waiting`].
    Waiting(BTreeSet<ServiceId>),
    /// The request failed, for this reason.
    Failed(String),
}

/// What a router has counted of one service since it was started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metrics {
    /// Id of the service.
    pub service: ServiceId,
    /// Requests that are being answered.
    pub at_once: u64,
    /// Answers by the first digit of their status, from 1 to 5.
    pub answers: [u64; 5],
    /// How long the heads of all answers took together, in seconds.
    pub seconds: f64,
    /// Requests that wait for a task.
    pub waiting: u64,
}

/// The port at which routers take connections for containers of their nodes. It is Docker's port for gossip, so no
/// service publishes it.
pub const RELAY_PORT: u16 = 7946;
