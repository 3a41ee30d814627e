//! Configuration of the kernel's WireGuard devices over generic netlink (linux/wireguard.h).

use super::{Error, Message, Socket, attribute, family, ip_bytes};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const GENL_ID_CTRL: u16 = 0x10;
const CTRL_CMD_GETFAMILY: u8 = 3;
const WG_CMD_SET_DEVICE: u8 = 1;
const WGPEER_F_REMOVE_ME: u32 = 1;
const WGPEER_F_REPLACE_ALLOWEDIPS: u32 = 2;

/// A private or public Curve25519 key.
pub type Key = [u8; 32];

/// The settings of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// Where packets are sent until the peer is heard from at another address.
    pub endpoint: SocketAddr,
    /// The only address that the peer may use inside the tunnel.
    pub address: Ipv4Addr,
    /// The persistent keepalive interval in seconds.
    pub keepalive: u16,
}

/// A change to a device. Peers that it does not list are left unchanged.
#[derive(Clone, Default)]
pub struct Update {
    /// The private key and UDP port, if they should be set.
    pub identity: Option<(Key, u16)>,
    /// Peers by public key, in the order in which they are changed. `None` removes the peer.
    pub peers: Vec<(Key, Option<Peer>)>,
}

impl Socket {
    /// Applies `update` to the WireGuard device `name`. The socket must come from [`Socket::generic`].
    ///
    /// # Errors
    ///
    /// Fails if the kernel lacks WireGuard, the device does not exist, or the UDP port is in use.
    pub fn update_wireguard(&mut self, name: &str, update: &Update) -> Result<(), Error> {
        let mut lookup = Message::new(GENL_ID_CTRL, 0, "look up the WireGuard netlink family");
        lookup.put(&[CTRL_CMD_GETFAMILY, 1, 0, 0]).attr_str(2, "wireguard");
        let mut id = 0;
        self.get(lookup, |_, payload| {
            let found = payload.get(4..).and_then(|attrs| attribute(attrs, 1)?.first_chunk());
            id = found.map_or(0, |bytes| u16::from_ne_bytes(*bytes));
        })?;
        let request = || {
            let mut m = Message::new(id, 0, format!("configure WireGuard device {name}"));
            // WGDEVICE_A_IFNAME 2, PRIVATE_KEY 3, LISTEN_PORT 6, PEERS 8.
            m.put(&[WG_CMD_SET_DEVICE, 1, 0, 0]).attr_str(2, name);
            m
        };
        if let Some((key, port)) = &update.identity {
            let mut m = request();
            m.attr(3, key).attr_u16(6, *port);
            self.request(m)?;
        }
        update.peers.iter().try_for_each(|(key, peer)| {
            let mut m = request();
            m.nest(8, |m| {
                m.nest(0, |m| encode_peer(m, key, peer.as_ref()));
            });
            self.request(m)
        })
    }
}

fn encode_peer(m: &mut Message, key: &Key, peer: Option<&Peer>) {
    // WGPEER_A_PUBLIC_KEY 1, FLAGS 3, ENDPOINT 4, PERSISTENT_KEEPALIVE_INTERVAL 5, ALLOWEDIPS 9.
    m.attr(1, key).attr_u32(3, peer.map_or(WGPEER_F_REMOVE_ME, |_| WGPEER_F_REPLACE_ALLOWEDIPS));
    let Some(peer) = peer else { return };
    m.attr(4, &sockaddr(peer.endpoint)).attr_u16(5, peer.keepalive).nest(9, |m| {
        m.nest(0, |m| {
            // WGALLOWEDIP_A_FAMILY 1, IPADDR 2, CIDR_MASK 3.
            m.attr_u16(1, family(peer.address.into()).into()).attr(2, &peer.address.octets()).attr_u8(3, 32);
        });
    });
}

/// Encodes a `struct sockaddr_in` or `struct sockaddr_in6`.
fn sockaddr(address: SocketAddr) -> Vec<u8> {
    let head = [u16::from(family(address.ip())).to_ne_bytes(), address.port().to_be_bytes()].concat();
    match address.ip() {
        ip @ IpAddr::V4(_) => [head, ip_bytes(ip), vec![0; 8]].concat(),
        ip @ IpAddr::V6(_) => [head, vec![0; 4], ip_bytes(ip), vec![0; 4]].concat(),
    }
}
