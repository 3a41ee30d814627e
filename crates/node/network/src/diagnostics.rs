//! The network tests of `gantry doctor`, and reports about ports that the host's firewall blocks.
//!
//! The tests send real traffic from two temporary sandboxes on a temporary bridge network. A destination
//! outside the node counts only if the node itself can reach it, so that a failure identifies the hop.

use crate::error::Result;
use crate::etc_files::RESOLVER;
use crate::host;
use crate::id::random_hex;
use crate::networks::Networks;
use crate::probe::PathState;
use crate::sandbox::{Attachment, PortSpec, Sandbox, SandboxSpec};
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_model::id::SandboxId;
use gantry_model::network::NetworkSpec;
use gantry_model::overlay::{IpFamily, Transport};
use gantry_model::ports;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(1500);
/// The label that marks temporary networks.
const LABEL: &str = "gantry.doctor";
/// The number of other nodes that a sandbox connects to.
const MAX_NODES: usize = 32;
const FIREWALL_ADVICE: &str = "look for a rule that drops forwarded packets in `nft list ruleset` and \
                               `iptables-legacy -S FORWARD`, and check the daemon's host-firewall setting";

/// The result of one test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The hop that was tested, such as `container to container`.
    pub name: String,
    /// What was observed.
    pub detail: String,
    /// How to fix the problem, or `None` if the test passed.
    pub remedy: Option<String>,
    /// Whether the problem is outside this node's container networking, and may be intended.
    pub is_external: bool,
}

fn check(name: &str, action: &str, outcome: io::Result<()>, remedy: &str) -> Check {
    let (detail, remedy) = match outcome {
        Ok(()) => (format!("can {action}"), None),
        Err(error) => (format!("cannot {action}: {error}"), Some(remedy.to_owned())),
    };
    Check { name: name.to_owned(), detail, remedy, is_external: false }
}

fn connect(address: SocketAddr) -> io::Result<()> {
    TcpStream::connect_timeout(&address, TIMEOUT).map(drop)
}

/// Tests that packets get to `address` and back, whether or not anything listens there.
fn reach(address: SocketAddr) -> io::Result<()> {
    connect(address)
        .or_else(|error| if error.kind() == io::ErrorKind::ConnectionRefused { Ok(()) } else { Err(error) })
}

fn resolve(name: &str, kind: RecordType) -> io::Result<()> {
    let mut query = Message::new(1, MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(Name::from_ascii(name).map_err(io::Error::other)?, kind));
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect((RESOLVER, 53))?;
    socket.send(&query.to_vec().map_err(io::Error::other)?)?;
    let mut buffer = [0; 1500];
    let length = socket.recv(&mut buffer).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    })?;
    match Message::from_vec(&buffer[..length]).map_err(io::Error::other)?.metadata.response_code {
        ResponseCode::NoError => Ok(()),
        code => Err(io::Error::other(code.to_string())),
    }
}

impl Networks {
    /// If the host's firewall blocks a published port, says so and gives the command that opens it. `host_ip`
    /// is `None` for all addresses.
    pub fn blocked_port(&self, protocol: Transport, port: u16, host_ip: Option<IpAddr>) -> Option<String> {
        self.host_firewall.explain(host_ip.unwrap_or(IpFamily::V4.unspecified()), protocol, port, true)
    }

    /// Like [`Self::blocked_port`], for a port that a process on the host listens on.
    pub fn blocked_host_port(&self, protocol: Transport, address: SocketAddr) -> Option<String> {
        let ip = if address.ip().is_unspecified() { IpFamily::V4.unspecified() } else { address.ip() };
        self.host_firewall.explain(ip, protocol, address.port(), false)
    }

    /// Applies [`Self::blocked_port`] to all ports that are published on this node.
    pub fn blocked_ports(&self) -> BTreeSet<String> {
        let inner = self.lock();
        let bound = inner.sandboxes.values().flat_map(|record| &record.ports).map(|port| &port.bound);
        let all = bound.map(|port| (port.protocol, SocketAddr::new(port.host_ip, port.host_port)));
        let specific = |ip: IpAddr| Some(ip).filter(|ip| !ip.is_unspecified());
        all.chain(inner.ports.meshed())
            .filter_map(|(protocol, at)| self.blocked_port(protocol, at.port(), specific(at.ip())))
            .collect()
    }

    /// Runs the tests, which takes up to a few seconds.
    ///
    /// # Errors
    ///
    /// Fails if the temporary network or sandboxes cannot be created or removed.
    pub fn diagnose(&self) -> Result<Vec<Check>> {
        static RUNNING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _alone = RUNNING.lock();
        let labels = [(LABEL.to_owned(), String::new())].into();
        let name = format!("gantry-doctor-{}", &random_hex()?[..8]);
        let network =
            self.create(NetworkSpec { name, driver: "bridge".into(), labels, ..NetworkSpec::default() })?;
        let checks = self.test_network(network.id.as_str());
        // This also removes what an interrupted run has left.
        for network in self.list().iter().filter(|network| network.spec.labels.contains_key(LABEL)) {
            if network.spec.name.starts_with("gantry-doctor-") {
                self.members(&network.id)
                    .iter()
                    .try_for_each(|member| self.remove_sandbox(&member.sandbox_id))?;
                self.remove(network.id.as_str())?;
            }
        }
        checks
    }

    fn temporary_sandbox(
        &self,
        network: &str,
        name: &str,
        publish: Vec<PortSpec>,
    ) -> Result<(Sandbox, NetNs)> {
        let id = SandboxId::parse(&random_hex()?).unwrap_or_default();
        let networks = vec![Attachment { network: network.to_owned(), ..Attachment::default() }];
        let sandbox = self.create_sandbox(SandboxSpec {
            id,
            name: name.into(),
            networks,
            publish,
            ..SandboxSpec::default()
        })?;
        let netns = NetNs::open(&sandbox.netns)?;
        Ok((sandbox, netns))
    }

    fn test_network(&self, network: &str) -> Result<Vec<Check>> {
        let host_ip = Some(IpFamily::V4.unspecified());
        let port = PortSpec { host_ip, host_ports: (0, 0), container_port: 80, protocol: Transport::Tcp };
        let (server, netns) = self.temporary_sandbox(network, "server", vec![port])?;
        // The kernel completes handshakes without `accept`.
        let _listener = netns.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)))?;
        let (_, client) = self.temporary_sandbox(network, "client", Vec::new())?;
        let endpoint = server.endpoints.first().and_then(|endpoint| endpoint.addresses.first());
        let Some((endpoint, bound)) = endpoint.zip(server.ports.first()) else { return Ok(Vec::new()) };
        let (address, port) = (endpoint.ip.address(), bound.host_port);
        let gateway = endpoint.gateway.unwrap_or(address);

        let local = self.outside(|| connect((Ipv4Addr::LOCALHOST, port).into()))?;
        let mut checks = client.run(|| {
            let restart = "see the daemon's log, and restart the daemon";
            let servers = "check the name servers in the node's /etc/resolv.conf";
            let upstream =
                check("external DNS", "resolve external names", resolve(".", RecordType::NS), servers);
            vec![
                check("container DNS", "resolve container names", resolve("server.", RecordType::A), restart),
                Check { is_external: true, ..upstream },
                check(
                    "container to container",
                    "connect on a bridge network",
                    connect((address, 80).into()),
                    FIREWALL_ADVICE,
                ),
                check(
                    "container to published port",
                    "connect",
                    connect((gateway, port).into()),
                    FIREWALL_ADVICE,
                ),
            ]
        })?;
        let advice =
            "look for a rule that drops packets in the output and input chains of `nft list ruleset`";
        checks.push(check("host to published port", "connect to 127.0.0.1", local, advice));
        // firewalld blocks the temporary port too.
        checks.retain(|check| !(check.name.ends_with("published port") && self.host_firewall.is_strict()));
        checks.extend(self.overlay.wireguard.problem().map(|cause| {
            check(
                "WireGuard",
                "carry encrypted networks",
                Err(io::Error::other(cause)),
                "see docs/guides/encryption.md",
            )
        }));
        checks.extend(self.test_destinations(&client)?);
        checks.extend(self.tunnel_checks());
        Ok(checks)
    }

    /// Connects from `client` to the node's default gateway and to other nodes.
    fn test_destinations(&self, client: &NetNs) -> Result<Vec<Check>> {
        let routes = self.host.route("routes", Socket::routes)?;
        let gateway = routes.iter().filter(|route| host::is_default(route)).find_map(|route| route.gateway);
        let mut targets =
            Vec::from_iter(gateway.map(|ip| ("default gateway".to_owned(), SocketAddr::new(ip, 53))));
        if let Some(state) = self.overlay.state() {
            let others =
                state.ingress.iter().flat_map(|mesh| &mesh.nodes).filter(|node| node.id != state.node_id);
            let others =
                others.map(|node| (node.hostname.clone(), SocketAddr::new(node.address, ports::CLUSTER)));
            targets.extend(others.take(MAX_NODES));
        }
        let test = |(name, address): &(String, SocketAddr)| {
            self.host.run(|| reach(*address)).ok()?.ok()?;
            let (outcome, action) = (client.run(|| reach(*address)).ok()?, format!("reach {}", address.ip()));
            Some(check(&format!("container to {name}"), &action, outcome, FIREWALL_ADVICE))
        };
        Ok(std::thread::scope(|scope| {
            let targets = targets.iter().filter(|(_, address)| address.is_ipv4());
            let threads: Vec<_> = targets.map(|target| scope.spawn(|| test(target))).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        }))
    }

    /// Reports the probes that this node continuously exchanges with other nodes through the tunnel.
    fn tunnel_checks(&self) -> Vec<Check> {
        let reports = self.probe_reports();
        let of_peer = |directions: &[crate::PathReport]| {
            let broken = directions.iter().find(|it| !matches!(it.state, PathState::Ok | PathState::Pending));
            let report = broken.or(directions.first())?;
            Some(Check {
                name: format!("tunnel to {}", report.hostname),
                detail: report.detail.clone(),
                remedy: broken
                    .map(|_| "see docs/reference/ports.md for the ports that nodes need".to_owned()),
                is_external: report.state == PathState::Unreachable,
            })
        };
        reports.chunk_by(|a, b| a.peer == b.peer).filter_map(of_peer).collect()
    }
}
