//! Inspects a container's TCP sockets through `/proc`, without connecting to them.

use gantry_linux::netlink::Socket;
use gantry_linux::netlink::sock_diag::{Listener, tcp_listeners};
use gantry_linux::netns::NetNs;
use gantry_model::load::Traffic;
use std::collections::HashSet;
use std::net::{Ipv6Addr, SocketAddr};

/// Socket state codes in `/proc/net/tcp`.
const LISTEN: &str = "0A";
const ESTABLISHED: &str = "01";
/// Address 127.0.0.1 as the kernel prints it.
const LOOPBACK: &str = "0100007F";
/// Address ::1 as the kernel prints it.
const LOOPBACK_6: &str = "00000000000000000000000001000000";

/// Returns the TCP `ports` that have a listener in the network namespace of `pid`.
pub fn open(pid: i32, ports: &[u16]) -> Vec<u16> {
    if ports.is_empty() {
        return Vec::new();
    }
    let sockets = sockets(pid);
    let is_open = |port: &&u16| sockets.lines().filter_map(listener).any(|open| open.port() == **port);
    ports.iter().filter(is_open).copied().collect()
}

/// Returns the TCP listeners in the network namespace of `pid`, ordered by port.
pub fn listeners(pid: i32) -> Vec<Listener> {
    let ask_kernel = || {
        let namespace = NetNs::of_process(pid.try_into().ok()?).ok()?;
        tcp_listeners(&mut namespace.run(Socket::sock_diag).ok()?.ok()?).ok()
    };
    // `tcp_diag` is a module, which may be missing.
    let mut all = ask_kernel().unwrap_or_else(|| {
        sockets(pid)
            .lines()
            .filter_map(listener)
            .map(|address| Listener { address, is_v6_only: false })
            .collect()
    });
    all.sort_by_key(|it| (it.address.port(), it.address.ip()));
    all.dedup();
    all
}

/// Parses an address such as `0100007F:1F90`: four-byte groups in native byte order, followed by the port.
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let group =
        |place: usize| Some(u32::from_str_radix(address.get(place..place + 8)?, 16).ok()?.to_ne_bytes());
    if address.len() == 8 {
        return Some((group(0)?, port).into());
    }
    let groups = [group(0)?, group(8)?, group(16)?, group(24)?];
    let address: [u8; 16] = groups.concat().try_into().ok()?;
    Some((Ipv6Addr::from(address).to_canonical(), port).into())
}

/// Reads the IPv4 and IPv6 TCP socket tables for the network namespace of `pid`.
fn sockets(pid: i32) -> String {
    let table = |name: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    [table("tcp"), table("tcp6")].concat()
}

/// Counts established inbound connections in the network namespace of `pid`, excluding loopback.
pub fn inbound_connections(pid: i32) -> u64 {
    let sockets = sockets(pid);
    let ports: HashSet<u16> = sockets.lines().filter_map(listener).map(|it| it.port()).collect();
    let is_guest = |line: &&str| {
        let words: Vec<&str> = line.split_whitespace().take(4).collect();
        let [_, local, remote, ESTABLISHED] = words[..] else { return false };
        let port = local.rsplit_once(':').and_then(|(_, port)| u16::from_str_radix(port, 16).ok());
        let from = remote.rsplit_once(':').map_or("", |(ip, _)| ip);
        port.is_some_and(|port| ports.contains(&port)) && !from.ends_with(LOOPBACK) && from != LOOPBACK_6
    };
    sockets.lines().filter(is_guest).count() as u64
}

/// Returns the TCP connection and loopback packet counters for the network namespace of `pid`.
pub fn traffic(pid: i32) -> Traffic {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    // A line of field names is followed by a line of values.
    let snmp = read("snmp");
    let mut tcp = snmp.lines().filter_map(|line| line.strip_prefix("Tcp:")).map(str::split_whitespace);
    let counts: Vec<(&str, &str)> =
        tcp.next().zip(tcp.next()).into_iter().flat_map(|(a, b)| a.zip(b)).collect();
    let count = |name: &str| {
        counts.iter().find(|(known, _)| *known == name).and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
    };
    // `lo: BYTES PACKETS …`
    let links = read("dev");
    let own = links.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    let inner = own.and_then(|line| line.split_whitespace().nth(1)?.parse().ok()).unwrap_or(0);
    Traffic { accepted: count("PassiveOpens"), made: count("ActiveOpens"), inner }
}

/// Returns the address if `line` describes a listening socket, as in `0: 00000000:1F90 00000000:0000 0A …`.
fn listener(line: &str) -> Option<SocketAddr> {
    let mut words = line.split_whitespace().skip(1);
    let (local, _, state) = (words.next()?, words.next()?, words.next()?);
    (state == LISTEN).then(|| parse_address(local)).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_sockets_are_seen() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let own = i32::try_from(std::process::id()).unwrap();
        assert_eq!(open(own, &[port, 1]), [port]);
        let before = traffic(own);
        let _client = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        let now = traffic(own);
        assert!(now.accepted > before.accepted && now.made > before.made && now.inner > before.inner);
        drop(socket);
        assert!(open(own, &[port]).is_empty());
    }
}
