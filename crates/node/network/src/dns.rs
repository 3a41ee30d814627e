//! The daemon's client for the resolver process, which runs under a [`Supervisor`].
//!
//! Resolver failures never stop a container. They are logged, and within a second a background thread
//! restores the resolver and resends all names.

use crate::config::NetworkConfig;
use crate::error::{NetworkError, Result, kernel};
use crate::etc_files::{RESOLVER, ResolvConf};
use crate::overlay::names;
use crate::overlay::vip::ExistingTable;
use crate::resolver::protocol::{EndpointNames, IDENTITY, Reply, Request, SandboxNames, Zone, ZoneChange};
use crate::store::SandboxRecord;
use gantry_helper::Supervisor;
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_linux::nft::{ChainKind, Family, Hook, Rule, Transaction};
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::is_predefined;
use gantry_model::overlay::OverlayNetwork;
use gantry_model::shared::Shared;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::{SocketType, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::{Child, Command};
use std::sync::Arc;

/// Name of the table inside a sandbox that redirects 127.0.0.11:53 to the resolver's sockets.
const SANDBOX_TABLE: &str = "gantry-dns";

/// The resolver's sockets for one sandbox, opened inside the sandbox's namespace.
#[derive(Debug)]
pub struct SandboxSockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// Sockets inherited from a previous resolver process, keyed by namespace identity.
pub(crate) type InheritedSockets = BTreeMap<(u64, u64), SandboxSockets>;

impl SandboxSockets {
    /// Opens the resolver's sockets in the calling thread's network namespace. The loopback interface must
    /// already be up.
    ///
    /// The sockets bind ephemeral ports, and an nftables rule redirects port 53 to those ports. The container
    /// can therefore still bind port 53 on all addresses. If nftables is unavailable, the sockets bind port
    /// 53 directly.
    ///
    /// `netfilter` must belong to the same namespace. `before` indicates whether the namespace may already
    /// contain a redirect rule.
    ///
    /// # Errors
    ///
    /// Returns [`NetworkError::Resolver`] if the sockets cannot be bound.
    pub fn open(netfilter: Option<&mut Socket>, before: ExistingTable) -> Result<Self> {
        let open = |port| -> io::Result<Self> {
            Ok(Self { udp: UdpSocket::bind((RESOLVER, port))?, tcp: TcpListener::bind((RESOLVER, port))? })
        };
        let fail = |source| NetworkError::Resolver { operation: "open sockets in a sandbox", source };
        let sockets = open(0).map_err(fail)?;
        match netfilter.map(|socket| sockets.translate(socket, before)) {
            Some(Ok(())) => Ok(sockets),
            failed => {
                let error = failed.and_then(Result::err).map(|error| crate::chain(&error));
                tracing::debug!(
                    error,
                    "nftables is unavailable in the sandbox; binding the resolver directly to port 53"
                );
                open(53).map_err(fail)
            }
        }
    }

    /// Duplicates the sockets of a resolver that is about to be replaced. While the duplicates are open, the
    /// kernel buffers incoming queries for the new resolver. pidfd_getfd(2) needs no help from the resolver,
    /// which may speak another version of the protocol.
    fn of_resolver(pid: u32) -> io::Result<InheritedSockets> {
        let id = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
        let process = pidfd_open(id, PidfdFlags::empty())?;
        let copy = |entry: std::fs::DirEntry| {
            let number = entry.file_name().to_str()?.parse().ok()?;
            let socket = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()).ok()?;
            let address = SocketAddr::try_from(rustix::net::getsockname(&socket).ok()?).ok()?;
            let netns = NetNs::of_socket(&socket).and_then(|netns| netns.identity()).ok()?;
            (address.ip() == RESOLVER).then_some((netns, socket))
        };
        let (mut udp, mut tcp) = (BTreeMap::new(), BTreeMap::new());
        for (netns, socket) in std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter_map(copy) {
            if sockopt::socket_type(&socket)? == SocketType::DGRAM {
                udp.insert(netns, UdpSocket::from(socket));
            } else if sockopt::socket_acceptconn(&socket)? {
                tcp.insert(netns, TcpListener::from(socket));
            }
        }
        Ok(udp
            .into_iter()
            .filter_map(|(netns, udp)| Some((netns, Self { udp, tcp: tcp.remove(&netns)? })))
            .collect())
    }

    fn translate(&self, socket: &mut Socket, before: ExistingTable) -> Result<()> {
        let fail = |source| NetworkError::Resolver { operation: "get a socket's local port", source };
        let ports = [
            (17, self.udp.local_addr().map_err(fail)?.port()),
            (6, self.tcp.local_addr().map_err(fail)?.port()),
        ];
        let mut t = Transaction::new(Family::Ip, SANDBOX_TABLE);
        if before == ExistingTable::Something {
            t.table().delete_table();
        }
        t.table().base_chain("output", ChainKind::Nat, Hook::Output, -101);
        for (protocol, port) in ports {
            let rule = Rule::new().daddr(RESOLVER).protocol(protocol).dport(53);
            t.rule("output", &rule.dnat_to(RESOLVER, port));
        }
        t.commit(socket).map_err(kernel("sandbox"))?;
        if before == ExistingTable::Something {
            // For 30 seconds, conntrack would keep sending queries from reused source ports to the old
            // sockets.
            let is_old = |entry: &Entry| {
                entry.original.destination == IpAddr::from(RESOLVER) && entry.original.destination_port == 53
            };
            if let Err(error) = socket.delete_connections(is_old) {
                tracing::debug!(%error, "failed to delete the conntrack entries that point to the previous DNS resolver");
            }
        }
        Ok(())
    }
}

/// Whether a sandbox has external connectivity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connectivity {
    /// All of the sandbox's networks are internal.
    Internal,
    /// At least one network has external connectivity.
    Outside,
}

/// The cluster networks whose names the resolver serves, keyed by ID.
type ClusterNetworks = BTreeMap<NetworkId, Shared<OverlayNetwork>>;

/// The daemon's connection to the resolver.
#[derive(Debug)]
pub struct Dns {
    /// Supervisor of the resolver process. `None` if the node has no resolver.
    resolver: Option<Arc<Supervisor>>,
    state: Mutex<State>,
    /// The networks last sent to the resolver, or `None` if the next update must send all of them. The lock
    /// is held while sending, so that updates cannot be reordered.
    sent: Mutex<Option<ClusterNetworks>>,
}

#[derive(Debug, Default)]
struct State {
    served: BTreeSet<SandboxId>,
    cluster: ClusterNetworks,
    /// Whether the daemon has started the resolver or reconnected to it. While this is `false`, individual
    /// updates are not sent, because the initial full sync will include them.
    begun: bool,
}

fn read_conf(path: &str) -> ResolvConf {
    std::fs::read_to_string(path).map(|text| ResolvConf::parse(&text)).unwrap_or_default()
}

impl Dns {
    pub(crate) fn new(config: &NetworkConfig) -> Self {
        Self {
            resolver: config
                .resolver
                .clone()
                .map(|command| Arc::new(Supervisor::new(IDENTITY, command, &config.run_dir))),
            state: Mutex::default(),
            sent: Mutex::default(),
        }
    }

    /// Returns whether the embedded resolver is enabled.
    pub(crate) fn enabled(&self) -> bool {
        self.resolver.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns whether the resolver holds sockets for the sandbox.
    pub(crate) fn serves(&self, id: &SandboxId) -> bool {
        self.lock().served.contains(id)
    }

    /// Reads the node's `resolv.conf`.
    pub(crate) fn node_conf(&self) -> ResolvConf {
        read_conf("/etc/resolv.conf")
    }

    /// Returns the DNS settings for containers that query the node's servers directly. They cannot reach
    /// systemd-resolved's stub on the host's loopback address, so they get its upstream servers.
    pub(crate) fn direct_conf(&self) -> ResolvConf {
        let conf = self.node_conf();
        let is_stub = !conf.servers.is_empty() && conf.servers.iter().all(IpAddr::is_loopback);
        let upstream = is_stub.then(|| read_conf("/run/systemd/resolve/resolv.conf"));
        upstream.filter(|upstream| !upstream.servers.is_empty()).unwrap_or(conf)
    }

    /// Returns the resolver's supervisor, or `None` if the resolver is disabled.
    pub(crate) fn supervisor(&self) -> Option<Arc<Supervisor>> {
        self.resolver.clone()
    }

    /// Marks the resolver as started, so that subsequent changes to cluster names are sent to it.
    pub(crate) fn begin(&self) {
        self.lock().begun = true;
    }

    /// Resends the cluster's DNS names to the resolver and unregisters stale sandboxes. `served` lists the
    /// sandboxes that are registered with the resolver. A registered sandbox is stale if it has no entry in
    /// `records`.
    pub(crate) fn resync(&self, served: &[SandboxId], records: &[SandboxRecord]) -> Result<()> {
        self.lock().served = served.iter().cloned().collect();
        self.forget_sent();
        self.send_cluster()?;
        for id in served.iter().filter(|id| !records.iter().any(|record| record.spec.id == **id)) {
            self.send(&Request::Remove(id.clone()), &[])?;
        }
        Ok(())
    }

    /// Takes over the sockets of an outdated resolver that is about to be replaced.
    pub(crate) fn inherit(&self) -> InheritedSockets {
        let Some(pid) = self.resolver.as_ref().and_then(|it| it.find_outdated()) else {
            return InheritedSockets::new();
        };
        SandboxSockets::of_resolver(pid).unwrap_or_else(|error| {
            tracing::warn!(pid, %error, "failed to take over the old resolver's sockets; DNS will be briefly unavailable");
            InheritedSockets::new()
        })
    }

    /// Forces a full sync, because the resolver process may have been replaced.
    fn forget_sent(&self) {
        *self.sent.lock() = None;
    }

    /// Sends the cluster's DNS names to the resolver. If the resolver already has an earlier set of names,
    /// only the changes are sent.
    fn send_cluster(&self) -> Result<()> {
        let mut told = self.sent.lock();
        let cluster = self.lock().cluster.clone();
        match told.take() {
            None => {
                let whole = cluster.iter().map(|(id, network)| (id.clone(), names::zone(network))).collect();
                self.send(&Request::Cluster(whole), &[])?;
            }
            Some(old) => {
                let changes = zone_changes(&old, &cluster);
                if !changes.is_empty() {
                    self.send(&Request::Change(changes), &[])?;
                }
            }
        }
        *told = Some(cluster);
        Ok(())
    }

    /// Starts the resolver or reconnects to it, and returns the sandboxes it serves.
    pub(crate) fn connect(
        &self,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
    ) -> Result<Vec<SandboxId>> {
        let Some(resolver) = &self.resolver else { return Ok(Vec::new()) };
        let started = resolver.start(spawn);
        started
            .map_err(|error| NetworkError::Resolver { operation: error.operation, source: error.source })?;
        match self.ask(&Request::Sandboxes, &[])? {
            Reply::Sandboxes(sandboxes) => Ok(sandboxes),
            _ => Ok(Vec::new()),
        }
    }

    /// Registers a sandbox, or updates its data.
    pub(crate) fn add(&self, record: &SandboxRecord, reach: Connectivity, sockets: Option<SandboxSockets>) {
        if !self.enabled() {
            return;
        }
        let names = SandboxNames {
            id: record.spec.id.clone(),
            networks: record
                .endpoints
                .iter()
                .filter(|e| !is_predefined(&e.endpoint.network_name))
                .map(presence)
                .collect(),
            servers: self.servers(record, reach),
            zones: self.node_conf().zones,
        };
        if sockets.is_none() && names.networks.is_empty() && !self.serves(&names.id) {
            return;
        }
        let id = names.id.clone();
        let fds: Vec<BorrowedFd<'_>> = sockets.iter().flat_map(|s| [s.udp.as_fd(), s.tcp.as_fd()]).collect();
        match self.send(&Request::Add(names), &fds) {
            Ok(()) if !fds.is_empty() => {
                self.lock().served.insert(id);
            }
            Ok(()) => {}
            // The background thread starts the resolver again and registers every sandbox.
            Err(error) => {
                tracing::warn!(container = %id, cause = crate::chain(&error), "failed to register the sandbox with the DNS resolver")
            }
        }
    }

    /// Returns the upstream DNS servers for a sandbox. If the sandbox is only on internal networks, the
    /// result is limited to servers on the sandbox's own bridges. The resolver forwards queries from the
    /// node's namespace, so allowing other servers would let the sandbox exfiltrate data through DNS (as in
    /// Docker's CVE-2024-29018).
    fn servers(&self, record: &SandboxRecord, reach: Connectivity) -> Vec<IpAddr> {
        let own = &record.spec.dns.servers;
        let mut servers = if own.is_empty() { self.node_conf().servers } else { own.clone() };
        if reach == Connectivity::Internal {
            let bridged =
                || record.endpoints.iter().filter(|e| !e.link.is_empty()).flat_map(|e| &e.endpoint.addresses);
            servers.retain(|server| bridged().any(|address| address.ip.contains(*server)));
        }
        servers
    }

    /// Unregisters a sandbox so that the resolver's sockets do not keep its namespace alive.
    pub(crate) fn remove(&self, id: &SandboxId) {
        if self.lock().served.remove(id)
            && let Err(error) = self.send(&Request::Remove(id.clone()), &[])
        {
            tracing::warn!(container = %id, cause = crate::chain(&error), "failed to unregister the sandbox from the DNS resolver");
        }
    }

    /// Replaces the DNS names of all cluster networks.
    pub(crate) fn set_cluster(&self, networks: &[Shared<OverlayNetwork>]) {
        if !self.enabled() {
            return;
        }
        let begun = {
            let mut state = self.lock();
            state.cluster = networks.iter().map(|n| (n.id.clone(), n.clone())).collect();
            state.begun
        };
        if begun && let Err(error) = self.send_cluster() {
            tracing::warn!(
                cause = crate::chain(&error),
                "failed to send the cluster's DNS records to the DNS resolver"
            );
        }
    }

    /// Stops the resolver process.
    pub(crate) fn end(&self) {
        if let Some(resolver) = &self.resolver {
            resolver.end();
        }
    }

    fn send(&self, request: &Request, fds: &[BorrowedFd<'_>]) -> Result<()> {
        self.ask(request, fds).map(drop)
    }

    fn ask(&self, request: &Request, fds: &[BorrowedFd<'_>]) -> Result<Reply> {
        let Some(resolver) = &self.resolver else { return Ok(Reply::Done) };
        match resolver.ask(request, fds) {
            Ok(Reply::Failed(failure)) => Err(NetworkError::Resolver {
                operation: "serve a sandbox",
                source: io::Error::other(failure.message),
            }),
            Ok(reply) => Ok(reply),
            Err(source) => Err(NetworkError::Resolver { operation: "send a request", source }),
        }
    }
}

/// Computes the DNS zone changes between two sets of networks.
fn zone_changes(old: &ClusterNetworks, new: &ClusterNetworks) -> BTreeMap<NetworkId, Option<ZoneChange>> {
    let gone = old.keys().filter(|id| !new.contains_key(*id)).map(|id| (id.clone(), None));
    let changed = new.iter().filter_map(|(id, network)| {
        let change = match old.get(id) {
            None => ZoneChange::between(&Zone::default(), &names::zone(network)),
            Some(before) if before.is_same(network) => return None,
            Some(before) => {
                Some(names::change(before, network)).filter(|change| *change != ZoneChange::default())?
            }
        };
        Some((id.clone(), Some(change)))
    });
    changed.chain(gone).collect()
}

fn presence(record: &crate::store::EndpointRecord) -> EndpointNames {
    let e = &record.endpoint;
    EndpointNames {
        network: e.network_id.clone(),
        network_name: e.network_name.clone(),
        addresses: e.ips().collect(),
        names: e.names.clone(),
        suffix: e.suffix.clone(),
        links: e
            .links
            .iter()
            .map(|(name, of)| (name.to_ascii_lowercase(), of.to_ascii_lowercase()))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::overlay::OverlayEndpoint;

    fn endpoints(count: u32) -> Vec<Shared<OverlayEndpoint>> {
        let address = |n: u32| IpAddr::from(std::net::Ipv4Addr::from(0x0a00_0000 + n));
        let endpoint = |n| OverlayEndpoint {
            addresses: vec![address(n)],
            node_address: address(0),
            names: vec![format!("name{n:05}")],
            is_lost: None,
        };
        (1..=count).map(|n| endpoint(n).into()).collect()
    }

    fn network_id(text: &str) -> NetworkId {
        NetworkId::parse(text).expect("an id")
    }

    fn networks(ids: &[&str], endpoints: &[Shared<OverlayEndpoint>]) -> ClusterNetworks {
        let network = |id: &str| OverlayNetwork {
            id: network_id(id),
            name: "net".into(),
            team: None,
            vni: 1,
            subnets: vec![],
            gateways: vec![],
            mtu: None,
            internal: false,
            encrypted: false,
            ingress: false,
            endpoints: endpoints.to_vec(),
            services: vec![],
        };
        ids.iter().map(|id| (network_id(id), network(id).into())).collect()
    }

    #[test]
    fn one_name_more_is_told_in_as_few_words_among_a_thousand_as_among_ten() {
        let told = |count: usize| {
            let all = endpoints(1001);
            let of = |count| networks(&["net"], &all[..count]);
            serde_json::to_vec(&Request::Change(zone_changes(&of(count), &of(count + 1))))
                .expect("json")
                .len()
        };
        // The addresses may differ by a few digits.
        assert!(told(1000) < told(10) + 10 && told(10) < 200, "{} and {}", told(1000), told(10));
    }

    #[test]
    fn networks_that_went_are_told_and_those_that_stayed_are_not() {
        let all = endpoints(2);
        let (old, mut new) = (networks(&["a", "b"], &all), networks(&["b", "c"], &[]));
        new.insert(network_id("b"), old[&network_id("b")].clone());
        let changes = zone_changes(&old, &new);
        assert_eq!(changes, [(network_id("a"), None), (network_id("c"), Some(ZoneChange::default()))].into());
    }
}
