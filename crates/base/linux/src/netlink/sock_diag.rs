//! Lists listening TCP sockets, and aborts connections (sock_diag(7)).

use super::{Error, Message, Socket, attribute, read_ip};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const TCP_TIME_WAIT: u32 = 6;
const TCP_LISTEN: u32 = 10;
/// The address families, each with the size of its addresses.
const FAMILIES: [(u8, usize); 2] = [(libc::AF_INET as u8, 4), (libc::AF_INET6 as u8, 16)];
/// The attribute with the value of `IPV6_V6ONLY`.
const INET_DIAG_SKV6ONLY: u16 = 11;
/// The size of `struct inet_diag_sockid`.
const SOCKET_ID_LEN: usize = 48;
/// The size of `struct inet_diag_msg`.
const RESPONSE_LEN: usize = 72;

/// A listening TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listener {
    /// The local address. An IPv4-mapped address is converted to IPv4.
    pub address: SocketAddr,
    /// Whether this is an IPv6 socket that does not accept IPv4.
    pub is_v6_only: bool,
}

/// Lists the TCP listeners in the network namespace of a socket from [`Socket::sock_diag`]. Unlike
/// `/proc/net/tcp`, this does not scan the connections of the whole machine.
///
/// # Errors
///
/// Fails if the kernel lacks `tcp_diag`, or on a socket error.
pub fn tcp_listeners(socket: &mut Socket) -> Result<Vec<Listener>, Error> {
    let mut listeners = Vec::new();
    for (family, ip_len) in FAMILIES {
        let mut request = request(SOCK_DIAG_BY_FAMILY, "list listening sockets", family, 1 << TCP_LISTEN);
        request.put(&[0; SOCKET_ID_LEN]);
        socket.dump(request, |_, response| listeners.extend(parse(response, ip_len)))?;
    }
    Ok(listeners)
}

/// Aborts all TCP connections with `peers`, as `ss --kill` does. Their owners get `ECONNABORTED`.
///
/// # Errors
///
/// Fails if the kernel lacks `CONFIG_INET_DIAG_DESTROY`, or on a socket error.
pub fn abort_connections(socket: &mut Socket, peers: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let states = !(1 << TCP_LISTEN | 1 << TCP_TIME_WAIT);
    for (family, ip_len) in FAMILIES {
        let (mut list, mut ids) =
            (request(SOCK_DIAG_BY_FAMILY, "list connections", family, states), Vec::new());
        list.put(&[0; SOCKET_ID_LEN]);
        socket.dump(list, |_, response| {
            // The peer's address follows the two ports and the local address.
            let is_wanted = |id: &&[u8]| {
                read_ip(&id[20..20 + ip_len]).is_some_and(|ip| peers.contains(&ip.to_canonical()))
            };
            ids.extend(response.get(4..4 + SOCKET_ID_LEN).filter(is_wanted).map(<[u8]>::to_vec));
        })?;
        for id in ids {
            let mut destroy = request(SOCK_DESTROY, "abort a connection", family, states);
            destroy.put(&id);
            socket.request(destroy).or_else(|error| if error.is_missing() { Ok(()) } else { Err(error) })?;
        }
    }
    Ok(())
}

/// Begins a `struct inet_diag_req_v2`, which ends with a socket ID.
fn request(kind: u16, operation: &'static str, family: u8, states: u32) -> Message {
    let mut request = Message::new(kind, 0, operation);
    request.put(&[family, libc::IPPROTO_TCP as u8, 0, 0]).put(&states.to_ne_bytes());
    request
}

fn parse(response: &[u8], ip_len: usize) -> Option<Listener> {
    let (fixed, attributes) = response.split_at_checked(RESPONSE_LEN)?;
    let (port, ip) = (u16::from_be_bytes([fixed[4], fixed[5]]), read_ip(&fixed[8..8 + ip_len])?);
    let is_v6_only = attribute(attributes, INET_DIAG_SKV6ONLY).is_some_and(|value| value == [1]);
    Some(Listener { address: (ip.to_canonical(), port).into(), is_v6_only })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::{AddressFamily, SocketType, bind, getsockname, listen, socket, sockopt};
    use std::net::{Ipv6Addr, TcpListener};

    #[test]
    fn listeners_are_listed_with_the_families_that_they_accept() {
        let v4 = TcpListener::bind("127.0.0.1:0").unwrap();
        let v6 = [false, true].map(|is_v6_only| {
            let fd = socket(AddressFamily::INET6, SocketType::STREAM, None).unwrap();
            sockopt::set_ipv6_v6only(&fd, is_v6_only).unwrap();
            bind(&fd, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))).and_then(|()| listen(&fd, 1)).unwrap();
            (Listener { address: getsockname(&fd).unwrap().try_into().unwrap(), is_v6_only }, fd)
        });
        let all = tcp_listeners(&mut Socket::sock_diag().unwrap()).unwrap();
        let v4_listener = Listener { address: v4.local_addr().unwrap(), is_v6_only: false };
        assert!([v4_listener, v6[0].0, v6[1].0].iter().all(|it| all.contains(it)), "{all:?}");
    }
}
