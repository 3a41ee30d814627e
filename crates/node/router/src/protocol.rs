//! The control protocol between the daemon and the reverse proxy.

use gantry_helper::Identity;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::ingress_config::IngressConfig;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// The name and version that identify the reverse proxy process. Increment the version suffix whenever the
/// protocol or behavior changes. Never change [`Request::Sockets`] or its reply, because an upgraded daemon
/// sends that request to the old proxy.
pub const IDENTITY: Identity = Identity { name: "router", version: concat!(env!("CARGO_PKG_VERSION"), "-7") };

/// A request from the daemon to the reverse proxy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Starts serving an entry point on the attached listening socket. A message carries at most two sockets.
    Listen(EntryPoint),
    /// Closes an entry point's listener.
    Close(EntryPoint),
    /// Asks the proxy for the file descriptor numbers of its listening sockets. After a restart or upgrade,
    /// the daemon uses these numbers to take over the sockets.
    Sockets,
    /// Updates the proxy's configuration.
    Follow(Box<Update>),
    /// Requests per-service metrics.
    Metrics,
    /// Asks the proxy which services have requests waiting for a task. The argument is the set of services
    /// that the daemon already knows about. The proxy replies as soon as the current set differs from the
    /// argument, or after one second.
    Waiting(BTreeSet<ServiceId>),
    /// Asks how many requests a task on this node has yet to finish.
    OpenRequests(TaskId),
}

/// The role of a listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryPoint {
    /// Plain HTTP.
    Plain,
    /// HTTPS and TLS-based TCP routes.
    Secure,
    /// Connections relayed from other nodes to local containers.
    Relay,
    /// Connections that the firewall redirects here because their service has no tasks.
    Wake,
}

/// An incremental configuration update. Fields that are `None` are left unchanged.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// Whether to discard all previous state first.
    pub afresh: bool,
    /// Whether the daemon is waiting for the swarm's unlock key.
    pub is_locked: bool,
    /// New and changed services.
    pub services: Vec<HttpIngressService>,
    /// IDs of removed services.
    pub gone: Vec<ServiceId>,
    /// The configuration of this node and its peers.
    pub place: Option<NodeConfig>,
    /// The cluster's ingress configuration.
    pub config: Option<IngressConfig>,
    /// Certificates with their keys, in PEM form.
    pub certificates: Option<Vec<String>>,
    /// Pending ACME challenges.
    pub challenges: Option<Vec<Challenge>>,
}

/// Omits private keys, and the credentials in shared middlewares.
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

/// An ACME challenge, which proves that this cluster controls a hostname.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The hostname being validated.
    pub host: String,
    /// The challenge token issued by the ACME server.
    pub token: String,
    /// The key authorization (RFC 8555, 8.1).
    pub answer: String,
}

/// Node-specific settings for the reverse proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeConfig {
    /// This node's ID.
    pub node: NodeId,
    /// The relay address of every other node.
    pub others: BTreeMap<NodeId, IpAddr>,
    /// Path of the access log, or `None` to disable it.
    pub access_log: Option<PathBuf>,
    /// The daemon's socket for connections to the dashboard. Each starts with a PROXY protocol header.
    pub dashboard_socket: PathBuf,
}

/// A reply from the reverse proxy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    /// The request succeeded.
    Done,
    /// The file descriptor numbers requested by [`Request::Sockets`].
    Sockets(BTreeMap<EntryPoint, i32>),
    /// The metrics requested by [`Request::Metrics`].
    Metrics(Vec<Metrics>),
    /// The services with waiting requests, in reply to [`Request::Waiting`].
    Waiting(BTreeSet<ServiceId>),
    /// The number requested by [`Request::OpenRequests`].
    OpenRequests(u64),
    /// The request failed with this error message.
    Failed(String),
}

/// One service's request metrics since the reverse proxy started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metrics {
    /// The service ID.
    pub service: ServiceId,
    /// Number of in-flight requests.
    pub at_once: u64,
    /// Number of responses per status class, from 1xx to 5xx.
    pub answers: [u64; 5],
    /// Sum over all requests of the time spent waiting for response headers, in seconds.
    pub seconds: f64,
    /// Number of requests waiting for a task.
    pub waiting: u64,
    /// The metrics of each route that leads to the service, by the rule as written in the labels.
    pub routes: std::collections::BTreeMap<String, RouteMetrics>,
}

/// The requests that one route has forwarded to one service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteMetrics {
    /// Number of responses per status class, from 1xx to 5xx.
    pub answers: [u64; 5],
    /// A histogram of the time spent waiting for response headers. Each bucket counts the requests that took
    /// up to its bound in [`LATENCY_BOUNDS`] and longer than the one before. The last has the remaining ones.
    pub latencies: [u64; LATENCY_BUCKETS],
}

/// The upper bounds of the latency buckets, in milliseconds.
pub const LATENCY_BOUNDS: [u16; 13] = [1, 2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];
/// The number of latency buckets, including the one without a bound.
pub const LATENCY_BUCKETS: usize = LATENCY_BOUNDS.len() + 1;

/// The TCP port for connections relayed between nodes. Docker already reserves this port for its gossip
/// protocol, so using it does not conflict with the ports that services publish.
pub const RELAY_PORT: u16 = gantry_model::ports::RELAY;

/// The name of the streams in which a worker relays connections to its dashboard socket to a manager.
pub const DASHBOARD_STREAM: &str = "dashboard";
