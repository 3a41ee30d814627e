//! Connectivity probes, which check that the tunnel carries both small and full-size packets to and from
//! every other node.
//!
//! Once a second, each node sends every peer a small and a full-size packet through the mesh tunnel, with
//! fragmentation disabled. It also sends a control packet outside the tunnel that lists the probes received
//! from that peer. Both ends therefore know the state of both directions and can distinguish a blocked tunnel
//! from a node that is down. State changes are reported within five seconds.
//!
//! Each round also includes an ICMP echo request. A node that used to respond but no longer responds to
//! anything is considered *silent*.
//!
//! If the mesh is encrypted, control packets also go through the tunnel. In a large cluster, a node probes
//! only the nodes with the nearest indexes.

mod paths;

pub use paths::{Direction, PathReport, PathState};

use crate::config::NetworkConfig;
use crate::echo::EchoSocket;
use crate::host::Host;
use crate::overlay::Overlay;
use gantry_model::id::NodeId;
use gantry_model::overlay::{IpFamily, MAX_SMALL_MESH_NODES, MeshNode, OverlayState};
use gantry_model::ports::WIREGUARD;
use parking_lot::Mutex;
use paths::{Paths, SMALL_PROBE_SIZE, probe_sizes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

/// Interval between probe rounds.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest expected gap between probe rounds. A longer gap means that the probe thread stalled and may have
/// missed packets.
const STALL_THRESHOLD: Duration = Duration::from_millis(1500);
/// How many nodes with a lower and with a higher index are probed in a large cluster.
const NEIGHBORS: usize = 16;
const MAGIC: &[u8; 4] = b"GtyP";
/// Size of the IP and UDP headers.
const HEADERS_LEN: u32 = 28;

/// A probe payload. It is zero-padded to the size being tested.
#[derive(Debug, Serialize, Deserialize)]
enum Packet {
    /// A probe sent through the tunnel. `size` includes the IP header.
    Tunnel { from: NodeId, size: u32 },
    /// A status packet sent outside the tunnel. `full` is the sender's tunnel MTU. `listening` is how long
    /// the sender has been listening for probes. `heard` lists the size and age of each probe that the sender
    /// received. Times are in milliseconds.
    Control { from: NodeId, full: u32, listening: u64, heard: Vec<(u32, u64)> },
}

fn encode(packet: &Packet, size: u32) -> Vec<u8> {
    let body = serde_json::to_vec(packet).unwrap_or_default();
    let mut bytes = MAGIC.to_vec();
    bytes.extend(u16::try_from(body.len()).unwrap_or(0).to_be_bytes());
    bytes.extend(body);
    let payload = size.saturating_sub(HEADERS_LEN) as usize;
    if bytes.len() < payload {
        bytes.resize(payload, 0);
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<Packet> {
    let rest = bytes.strip_prefix(MAGIC)?;
    let len = usize::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?]));
    serde_json::from_slice(rest.get(2..2 + len)?).ok()
}

/// The latest results from the probe thread.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    reports: Mutex<Vec<PathReport>>,
    silent: Mutex<Vec<NodeId>>,
}

impl Probes {
    /// Returns the latest report for each path.
    pub fn reports(&self) -> Vec<PathReport> {
        self.reports.lock().clone()
    }

    /// Returns the nodes that have stopped responding.
    pub fn silent_nodes(&self) -> Vec<NodeId> {
        self.silent.lock().clone()
    }

    fn publish(&self, reports: Vec<PathReport>, silent: Vec<NodeId>) {
        *self.silent.lock() = silent;
        let mut shared = self.reports.lock();
        for report in &reports {
            let old = shared.iter().find(|old| old.peer == report.peer && old.direction == report.direction);
            let was = old.map_or(PathState::Pending, |old| old.state);
            if was == report.state {
                continue;
            }
            match report.state {
                PathState::Ok if was == PathState::Pending => tracing::debug!("{}", report.detail),
                PathState::Ok => tracing::info!("{}", report.detail),
                PathState::Pending => {}
                // Both directions have the same description.
                PathState::Unreachable if report.direction == Direction::Outgoing => {}
                PathState::Blocked
                | PathState::MtuTooSmall { .. }
                | PathState::WireGuardDown
                | PathState::Unreachable => {
                    tracing::warn!("{}", report.detail)
                }
            }
        }
        *shared = reports;
    }
}

#[derive(Debug)]
struct Sockets {
    tunnel: UdpSocket,
    control: UdpSocket,
    /// The socket for ICMP echo requests, or `None` if raw sockets are not permitted. Without this socket,
    /// unresponsive nodes are never reported as silent.
    echoes: Option<EchoSocket>,
    addresses: (IpAddr, IpAddr),
}

/// The state of the probing thread.
#[derive(Debug, Default)]
pub(crate) struct Prober {
    sockets: Option<Sockets>,
    paths: Paths,
    port: u16,
    is_encrypted: bool,
    complained: bool,
    last: Option<Instant>,
}

impl Prober {
    /// Sends one round of probes, and publishes the current results to `probes`.
    pub fn tick(&mut self, config: &NetworkConfig, host: &Host, overlay: &Overlay, probes: &Probes) {
        let now = Instant::now();
        if self.last.replace(now).is_some_and(|last| now.saturating_duration_since(last) > STALL_THRESHOLD) {
            self.paths.begin_listening(now);
        }
        self.port = config.probe_port;
        let state = overlay.state();
        self.is_encrypted = state.iter().flat_map(|state| &state.ingress).any(|mesh| mesh.encrypted);
        let members = state.and_then(|state| members(&state));
        // A node with a loopback address is a single-node cluster and has no tunnels.
        let members = members.filter(|(own, _)| !own.address.is_loopback());
        let Some((own, others)) = members else {
            *self = Self { port: self.port, ..Self::default() };
            probes.publish(Vec::new(), Vec::new());
            return;
        };
        let full = overlay.underlay(host).map_or(1450, |underlay| underlay.tunnel_mtu(self.is_encrypted));
        self.paths.set_peers(&own, &others, full, now);
        self.open(host, &own);
        if self.sockets.is_none() {
            // Without sockets to listen on, nothing is known about other nodes.
            self.paths = Paths::default();
            probes.publish(Vec::new(), Vec::new());
            return;
        }
        self.send(&own, &others, full, now);
        let ports = match self.is_encrypted {
            true => (WIREGUARD, WIREGUARD),
            false => (overlay.vxlan_port(), self.port),
        };
        let mut reports = self.paths.reports(now, jiff::Timestamp::now(), ports.0, ports.1);
        if !self.is_encrypted {
            for peer in overlay.wireguard.probe(&others, now) {
                paths::report_wireguard_failure(&mut reports, &own, peer);
            }
        }
        probes.publish(reports, self.paths.silent_nodes(now));
    }

    fn open(&mut self, host: &Host, own: &MeshNode) {
        let addresses = (own.gateway(IpFamily::V4), own.address);
        if self.sockets.as_ref().is_some_and(|sockets| sockets.addresses == addresses) {
            return;
        }
        self.sockets = None;
        let port = self.port;
        let opened = host.run(|| open(addresses, port)).map_err(io::Error::other).and_then(|result| result);
        match opened {
            Ok(sockets) => {
                self.sockets = Some(sockets);
                self.complained = false;
            }
            Err(error) => {
                if !self.complained {
                    tracing::warn!(%error, port, "failed to open sockets for probing other nodes");
                }
                self.complained = true;
            }
        }
    }

    fn send(&mut self, own: &MeshNode, others: &[MeshNode], full: u32, now: Instant) {
        let Some(sockets) = &mut self.sockets else { return };
        for peer in others {
            if let Some(echoes) = &mut sockets.echoes {
                echoes.ask(peer.address);
            }
            let mut sizes = vec![SMALL_PROBE_SIZE, full];
            if self.paths.is_narrow(&peer.id, now) {
                sizes.extend(probe_sizes(full));
            }
            for size in sizes {
                let bytes = encode(&Packet::Tunnel { from: own.id.clone(), size }, size);
                // A send failure shows up as a lost probe, which is the correct result.
                let _ = sockets.tunnel.send_to(&bytes, (peer.gateway(IpFamily::V4), self.port));
            }
            let heard = self.paths.heard(&peer.id, now);
            let listening = self.paths.listening_for(now);
            let control = Packet::Control { from: own.id.clone(), full, listening, heard };
            let (socket, address) = match self.is_encrypted {
                true => (&sockets.tunnel, peer.gateway(IpFamily::V4)),
                false => (&sockets.control, peer.address),
            };
            let _ = socket.send_to(&encode(&control, 0), (address, self.port));
        }
    }

    /// Receives packets until `end`.
    pub fn listen(&mut self, end: Instant) {
        let mut buffer = vec![0; 65_535];
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            let Some(sockets) = &self.sockets else {
                std::thread::sleep(left);
                return;
            };
            let mut fds = vec![
                PollFd::new(&sockets.tunnel, PollFlags::IN),
                PollFd::new(&sockets.control, PollFlags::IN),
            ];
            fds.extend(sockets.echoes.iter().map(|echoes| PollFd::new(echoes, PollFlags::IN)));
            let timeout = Timespec { tv_sec: 0, tv_nsec: i64::from(left.subsec_nanos().max(1_000_000)) };
            // An interrupted poll merely shortens the wait.
            let _ = poll(&mut fds, Some(&timeout));
            for (socket, inside) in [(&sockets.tunnel, true), (&sockets.control, false)] {
                while let Ok((len, from)) = socket.recv_from(&mut buffer) {
                    if let Some(packet) = decode(&buffer[..len]).filter(|_| inside || !self.is_encrypted) {
                        receive(&mut self.paths, packet, from.ip(), inside);
                    }
                }
            }
            while let Some(from) = sockets.echoes.as_ref().and_then(EchoSocket::next) {
                self.paths.heard_echo(from, Instant::now());
            }
        }
    }
}

/// Records a packet if its source address matches the claimed sender.
fn receive(paths: &mut Paths, packet: Packet, from_address: IpAddr, inside: bool) {
    let now = Instant::now();
    match packet {
        Packet::Tunnel { from, size } if inside => paths.heard_tunnel(&from, from_address, size, now),
        Packet::Control { from, full, listening, heard } => {
            paths.heard_control(&from, from_address, (full, listening), &heard, now)
        }
        Packet::Tunnel { .. } => {}
    }
}

fn open(addresses: (IpAddr, IpAddr), port: u16) -> io::Result<Sockets> {
    let bind = |ip: IpAddr| -> io::Result<UdpSocket> {
        let domain = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = rustix::net::socket_with(domain, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
        // The wildcard address overlaps the tunnel's.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        rustix::net::bind(&socket, &SocketAddr::new(ip, port))?;
        Ok(socket.into())
    };
    let tunnel = bind(addresses.0)?;
    let control = match bind(addresses.1) {
        // The address belongs to a NAT gateway.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            bind(IpFamily::from_address(addresses.1).unspecified())?
        }
        bound => bound?,
    };
    // Never fragment probes, regardless of the cached path MTU.
    sockopt::set_ip_mtu_discover(&tunnel, Ipv4PathMtuDiscovery::PROBE)?;
    for socket in [&tunnel, &control] {
        socket.set_nonblocking(true)?;
    }
    let echoes = EchoSocket::open(IpFamily::from_address(addresses.1));
    if let Err(error) = &echoes {
        tracing::info!(%error, "failed to open an ICMP socket for pinging other nodes, so node failures will be detected only by missed heartbeats");
    }
    Ok(Sockets { tunnel, control, echoes: echoes.ok(), addresses })
}

/// Returns this node and the nodes that it probes. Each of those also probes this node.
fn members(state: &OverlayState) -> Option<(MeshNode, Vec<MeshNode>)> {
    let nodes = &state.ingress.as_ref()?.nodes;
    let own = nodes.iter().position(|node| node.id == state.node_id)?;
    let is_small = nodes.len() <= MAX_SMALL_MESH_NODES.into();
    let is_near = |at: usize| at.abs_diff(own).min(nodes.len() - at.abs_diff(own)) <= NEIGHBORS;
    let others = (0..nodes.len()).filter(|at| *at != own && (is_small || is_near(*at)));
    Some((MeshNode::clone(&nodes[own]), others.map(|at| MeshNode::clone(&nodes[at])).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_has_the_size_that_it_tests() {
        let from = NodeId::parse("n1").expect("id");
        let bytes = encode(&Packet::Tunnel { from, size: 1450 }, 1450);
        assert_eq!(bytes.len(), 1450 - 28);
        assert!(matches!(decode(&bytes), Some(Packet::Tunnel { size: 1450, .. })));
    }

    #[test]
    fn noise_is_no_packet() {
        for noise in [&b""[..], b"GtyP", b"GtyP\xff\xff{}", b"GtyP\0\x02{}", b"xxxx\0\x02{}"] {
            assert!(decode(noise).is_none());
        }
    }
}
