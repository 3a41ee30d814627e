//! Host port reservations.
//!
//! The daemon reserves each published port by binding a socket to the port. Binding detects conflicts
//! immediately and keeps host processes from taking the port while the daemon runs. The sockets normally
//! carry no traffic, because nftables redirects packets before they reach a socket. [`crate::forwarder`]
//! serves the connections that nftables cannot redirect.

use crate::error::{NetworkError, Result};
use crate::sandbox::{BoundPort, PortSpec};
use gantry_model::overlay::{IpFamily, Transport};
use rustix::fd::OwnedFd;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

/// The protocol, number and IP address of a host port.
type Key = (Transport, u16, IpAddr);

/// The protocol, number and optional host IP of a routing mesh port.
pub type IngressKey = (Transport, u16, Option<IpAddr>);

/// Maximum number of attempts to find a random port that is free on all addresses.
const MAX_RANDOM_PORT_ATTEMPTS: u16 = 16;

/// How long a port must have been free before the routing mesh takes it over from a host process, which may
/// only be restarting.
const TAKEOVER_DELAY: Duration = Duration::from_secs(30);

/// Returns whether the kernel supports IPv6.
pub fn has_ipv6() -> bool {
    rustix::net::socket_with(AddressFamily::INET6, SocketType::DGRAM, SocketFlags::CLOEXEC, None).is_ok()
}

/// Returns the addresses on which to reserve a mesh port.
fn places(host_ip: Option<IpAddr>) -> Vec<IpAddr> {
    match host_ip {
        Some(ip) => vec![ip],
        None if has_ipv6() => [IpFamily::V4, IpFamily::V6].map(IpFamily::unspecified).to_vec(),
        None => vec![IpFamily::V4.unspecified()],
    }
}

/// The set of reserved host ports.
#[derive(Debug, Default)]
pub struct Ports {
    held: BTreeMap<Key, Option<OwnedFd>>,
    ingress: BTreeMap<IngressKey, Vec<OwnedFd>>,
    /// Mesh ports that are left to a host process, with the time at which it was last seen using them.
    yielded: BTreeMap<IngressKey, Instant>,
}

impl Ports {
    /// Reserves a port that matches `spec` and is free on all of `host_ips`. The calling thread must be in
    /// the node's namespace.
    pub fn take(&mut self, spec: &PortSpec, host_ips: &[IpAddr]) -> Result<Vec<BoundPort>> {
        let (first, last) = spec.host_ports;
        let tries: Vec<u16> = if first == 0 {
            vec![0; MAX_RANDOM_PORT_ATTEMPTS.into()]
        } else {
            (first..=last.max(first)).collect()
        };
        let mut failure = None;
        for port in tries {
            match self.take_at_all(spec, host_ips, port) {
                Ok(taken) => return Ok(taken),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(Vec::new()), Err)
    }

    fn take_at_all(&mut self, spec: &PortSpec, host_ips: &[IpAddr], port: u16) -> Result<Vec<BoundPort>> {
        let mut taken: Vec<BoundPort> = Vec::new();
        for host_ip in host_ips.iter().copied() {
            let wanted = taken.first().map_or(port, |first| first.host_port);
            match self.take_one(host_ip, wanted, spec.protocol) {
                Ok(host_port) => {
                    let (container_port, protocol) = (spec.container_port, spec.protocol);
                    taken.push(BoundPort { host_ip, host_port, container_port, protocol });
                }
                Err(error) => {
                    taken.iter().for_each(|port| self.release(port));
                    return Err(error);
                }
            }
        }
        Ok(taken)
    }

    /// Reserves a published port again after a daemon restart. A host process may have bound the port while
    /// the daemon was down. The container still receives the port's traffic in that case, because DNAT takes
    /// precedence over local sockets.
    pub fn retake(&mut self, port: &BoundPort) {
        let socket = hold(port.host_ip, port.host_port, port.protocol).ok().and_then(|(socket, _)| socket);
        self.held.insert((port.protocol, port.host_port, port.host_ip), socket);
    }

    /// Releases a port.
    pub fn release(&mut self, port: &BoundPort) {
        self.held.remove(&(port.protocol, port.host_port, port.host_ip));
    }

    /// Releases the mesh ports that are not `wanted`, and returns whether any was reserved.
    pub fn release_ingress(&mut self, wanted: &BTreeSet<IngressKey>) -> bool {
        let count = self.ingress.len();
        self.ingress.retain(|key, _| wanted.contains(key));
        self.yielded.retain(|key, _| wanted.contains(key));
        self.ingress.len() < count
    }

    /// Reserves ports for the routing mesh. A port that a host process uses is left to that process.
    /// `forwarded` lists the sockets that the forwarder holds, possibly from before a daemon restart.
    pub fn hold_ingress(
        &mut self,
        wanted: &BTreeSet<IngressKey>,
        forwarded: &BTreeSet<(Transport, SocketAddr)>,
        now: Instant,
    ) {
        for key @ &(protocol, port, host_ip) in wanted {
            if self.ingress.contains_key(key) {
                continue;
            }
            let (mut sockets, mut is_in_use) = (Vec::new(), false);
            for ip in places(host_ip) {
                // Only a socket on one of these addresses proves that no host process has the port on `ip`.
                let covering = [ip, IpFamily::from_address(ip).unspecified()];
                match hold(ip, port, protocol) {
                    Ok((socket, _)) => sockets.extend(socket),
                    Err(Errno::ADDRINUSE)
                        if covering.iter().any(|at| self.held.contains_key(&(protocol, port, *at))) =>
                    {
                        tracing::warn!(port, %protocol, "a container on this node publishes the same port as the routing mesh. On this node, the container takes precedence over the mesh");
                    }
                    Err(Errno::ADDRINUSE) => {
                        is_in_use |=
                            !covering.iter().any(|at| forwarded.contains(&(protocol, (*at, port).into())));
                    }
                    // The address belongs to another node, but it may move here.
                    Err(Errno::ADDRNOTAVAIL) => is_in_use |= would_be_in_use(ip, port, protocol),
                    Err(Errno::AFNOSUPPORT) => {}
                    Err(error) => {
                        tracing::warn!(port, %protocol, %error, "failed to reserve a host port for the routing mesh")
                    }
                }
            }
            if is_in_use {
                if self.yielded.insert(*key, now).is_none() {
                    tracing::warn!("{}", describe_conflict(protocol, port));
                }
            } else if self.yielded.get(key).is_none_or(|seen| now.duration_since(*seen) >= TAKEOVER_DELAY) {
                self.yielded.remove(key);
                self.ingress.insert(*key, sockets);
            }
        }
    }

    /// Returns the mesh ports that this node leaves to a host process.
    pub fn yielded(&self) -> BTreeSet<IngressKey> {
        self.yielded.keys().copied().collect()
    }

    /// Keeps leaving `ports` to the processes that had them before the daemon started. After a reboot, such a
    /// process may start later than the daemon.
    pub fn resume_yielding(&mut self, ports: BTreeSet<IngressKey>, now: Instant) {
        self.yielded.extend(ports.into_iter().map(|key| (key, now)));
    }

    /// Fails if a container or host process is using a port that the routing mesh would take over.
    pub fn check_ingress(&self, protocol: Transport, port: u16, host_ip: Option<IpAddr>) -> Result<()> {
        if self.ingress.keys().chain(self.yielded.keys()).any(|key| (key.0, key.1) == (protocol, port)) {
            return Ok(());
        }
        for ip in places(host_ip) {
            let address = || SocketAddr::new(ip, port).to_string();
            if self.collides(ip, port, protocol) {
                return Err(NetworkError::PortAllocated { address: address() });
            }
            // Any other error means that the port cannot be bound there at all, so there is no conflict.
            if let Err(source @ Errno::ADDRINUSE) = hold(ip, port, protocol) {
                let protocol = protocol.to_string();
                return Err(NetworkError::PortBind { address: address(), protocol, source: source.into() });
            }
        }
        Ok(())
    }

    /// Returns the socket addresses reserved for the routing mesh.
    pub(crate) fn meshed(&self) -> impl Iterator<Item = (Transport, SocketAddr)> {
        let everywhere = places(None);
        self.ingress.keys().flat_map(move |&(protocol, port, host_ip)| {
            let all = host_ip.map_or_else(|| everywhere.clone(), |ip| vec![ip]);
            all.into_iter().map(move |ip| (protocol, SocketAddr::new(ip, port)))
        })
    }

    /// Returns a duplicate of the socket that reserves a port. If another process was using the port when the
    /// daemon restarted, no such socket exists, and a new socket is bound instead.
    pub(crate) fn socket(&self, protocol: Transport, at: SocketAddr) -> std::io::Result<OwnedFd> {
        let is_it = |socket: &&OwnedFd| rustix::net::getsockname(socket).is_ok_and(|name| name == at.into());
        let meshed = self
            .ingress
            .iter()
            .filter(|(key, _)| (key.0, key.1) == (protocol, at.port()))
            .flat_map(|(_, all)| all);
        let own = self.held.get(&(protocol, at.port(), at.ip())).into_iter().flatten();
        match own.chain(meshed.filter(is_it)).next() {
            Some(socket) => socket.try_clone(),
            None => Ok(hold(at.ip(), at.port(), protocol)?.0.ok_or(Errno::PROTONOSUPPORT)?),
        }
    }

    fn take_one(&mut self, ip: IpAddr, port: u16, protocol: Transport) -> Result<u16> {
        let address = || SocketAddr::new(ip, port).to_string();
        let allocated = || NetworkError::PortAllocated { address: address() };
        if port != 0 && self.collides(ip, port, protocol) {
            return Err(allocated());
        }
        let fail = |errno: Errno| NetworkError::PortBind {
            address: address(),
            protocol: protocol.to_string(),
            source: errno.into(),
        };
        let (socket, got) = hold(ip, port, protocol).map_err(|errno| match errno {
            Errno::ACCESS => NetworkError::Refused(format!(
                "cannot publish {}: only root can bind a port that is lower than the host's \
                 net.ipv4.ip_unprivileged_port_start setting",
                address()
            )),
            _ => fail(errno),
        })?;
        self.held.insert((protocol, got, ip), socket);
        Ok(got)
    }

    fn collides(&self, ip: IpAddr, port: u16, protocol: Transport) -> bool {
        let meets = |other: &IpAddr| ip.is_unspecified() || *other == ip;
        let meshed = self.ingress.range((protocol, port, None)..).map(|(key, _)| key);
        if meshed
            .take_while(|key| (key.0, key.1) == (protocol, port))
            .any(|(_, _, at)| at.as_ref().is_none_or(meets))
        {
            return true;
        }
        let (first, last) = match ip {
            IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::BROADCAST.into()),
            IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::from_bits(u128::MAX).into()),
        };
        self.held
            .range((protocol, port, first)..=(protocol, port, last))
            .any(|((_, _, other), _)| ip.is_unspecified() || other.is_unspecified() || *other == ip)
    }
}

/// Describes a port from [`Ports::yielded`].
pub fn describe_conflict(protocol: Transport, port: u16) -> String {
    format!(
        "a process on this node uses port {port}/{protocol}, so the routing mesh does not serve that port \
         here. Publish another port, or stop the process and wait {} seconds",
        TAKEOVER_DELAY.as_secs()
    )
}

/// Returns whether a process would receive the traffic to a port if the node had the address `ip`.
fn would_be_in_use(ip: IpAddr, port: u16, protocol: Transport) -> bool {
    let bound = open(ip, protocol).and_then(|socket| {
        rustix::net::sockopt::set_ip_freebind(&socket, true)?;
        rustix::net::bind(&socket, &SocketAddr::new(ip, port))
    });
    bound == Err(Errno::ADDRINUSE)
}

/// Binds a socket and returns it with the bound port number.
fn hold(ip: IpAddr, port: u16, protocol: Transport) -> rustix::io::Result<(Option<OwnedFd>, u16)> {
    // A socket would load the kernel's SCTP module. Until something else does, no process has an SCTP port.
    if protocol == Transport::Sctp && !Path::new("/proc/net/sctp").exists() {
        return if port == 0 { Err(Errno::OPNOTSUPP) } else { Ok((None, port)) };
    }
    let socket = open(ip, protocol)?;
    rustix::net::bind(&socket, &SocketAddr::new(ip, port))?;
    if protocol == Transport::Tcp {
        rustix::net::listen(&socket, 1)?;
    }
    let bound = SocketAddr::try_from(rustix::net::getsockname(&socket)?)?;
    Ok((Some(socket), bound.port()))
}

/// Creates a socket that can be bound to `ip`.
fn open(ip: IpAddr, protocol: Transport) -> rustix::io::Result<OwnedFd> {
    let (kind, number) = match protocol {
        Transport::Tcp => (SocketType::STREAM, ipproto::TCP),
        Transport::Udp => (SocketType::DGRAM, ipproto::UDP),
        Transport::Sctp => (SocketType::STREAM, ipproto::SCTP),
    };
    let family = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, Some(number))?;
    if ip.is_ipv6() {
        // The IPv4 port is separate, with its own socket.
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    }
    if protocol == Transport::Tcp {
        // Connections in TIME_WAIT must not block the port. With SO_REUSEADDR, the socket must also listen to
        // exclude other sockets that set the option.
        rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const ALL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];

    fn spec(port: u16) -> PortSpec {
        PortSpec { host_ip: None, host_ports: (port, port), container_port: 80, protocol: Transport::Tcp }
    }

    #[test]
    fn a_port_is_given_once_and_comes_back() {
        let mut ports = Ports::default();
        let first = ports.take(&spec(0), &[LOCAL]).expect("any").remove(0);
        let same = spec(first.host_port);
        let error = ports.take(&same, &[LOCAL]).expect_err("taken");
        assert_eq!(
            error.to_string(),
            format!("Bind for 127.0.0.1:{} failed: port is already allocated", first.host_port)
        );
        assert!(ports.take(&same, &ALL).is_err());
        ports.release(&first);
        assert!(ports.take(&same, &[LOCAL]).is_ok());
    }

    #[test]
    fn both_families_get_the_same_port_or_none() {
        let mut ports = Ports::default();
        let both = ports.take(&spec(0), &ALL).expect("any");
        let same = spec(both[0].host_port);
        assert_eq!(both.iter().map(|port| port.host_port).collect::<Vec<_>>(), [same.host_ports.0; 2]);
        ports.release(&both[0]);
        let error = ports.take(&same, &ALL).expect_err("half of it is taken").to_string();
        assert_eq!(error, format!("Bind for [::]:{} failed: port is already allocated", same.host_ports.0));
        assert!(ports.take(&same, &[LOCAL]).is_ok(), "the other half was given back");
    }

    #[test]
    fn the_mesh_leaves_a_port_to_a_host_process_that_restarts() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let port = listener.local_addr().expect("address").port();
        let (mut ports, start) = (Ports::default(), Instant::now());
        let mut is_yielded_after = |seconds| {
            let wanted = BTreeSet::from([(Transport::Tcp, port, Some(LOCAL))]);
            ports.hold_ingress(&wanted, &BTreeSet::new(), start + Duration::from_secs(seconds));
            ports.yielded() == wanted
        };
        assert!(is_yielded_after(0) && is_yielded_after(100));
        drop(listener);
        assert!(is_yielded_after(129));
        assert!(!is_yielded_after(130));
    }

    #[test]
    fn a_socket_of_gantry_on_another_address_does_not_hide_a_host_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let port = listener.local_addr().expect("address").port();
        let other = IpAddr::from([127, 0, 0, 2]);
        let wanted = BTreeSet::from([(Transport::Tcp, port, None)]);

        let mut ports = Ports::default();
        ports.hold_ingress(&wanted, &[(Transport::Tcp, (other, port).into())].into(), Instant::now());
        assert_eq!(ports.yielded(), wanted, "the forwarder's socket");

        let mut ports = Ports::default();
        ports.take(&spec(port), &[other]).expect("free");
        ports.hold_ingress(&wanted, &BTreeSet::new(), Instant::now());
        assert_eq!(ports.yielded(), wanted, "a container's socket");
    }

    #[test]
    fn a_port_of_a_process_of_the_host_is_noticed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let port = listener.local_addr().expect("address").port();
        let error = Ports::default().take(&spec(port), &[LOCAL]).expect_err("in use");
        assert!(
            error.to_string().contains(&format!("failed to bind host port 127.0.0.1:{port}/tcp")),
            "{error}"
        );
    }
}
