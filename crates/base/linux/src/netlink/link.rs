//! Network interfaces (links): creating, changing and listing bridge, veth, VXLAN, VLAN, macvlan, ipvlan,
//! IFB and WireGuard devices.

use super::{Batch, CREATE, EXCL, Error, Message, Socket, attributes, ip_bytes, read_ip, read_str, read_u32};
use rustix::fd::{AsRawFd, BorrowedFd};
use std::fmt;
use std::net::IpAddr;

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_GETLINK: u16 = 18;
const RTM_SETLINK: u16 = 19;

const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_PROTINFO: u16 = 12;
const IFLA_LINKINFO: u16 = 18;
const IFLA_IFALIAS: u16 = 20;
const IFLA_NET_NS_FD: u16 = 28;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const VETH_INFO_PEER: u16 = 1;
const IFLA_BRPORT_STATE: u16 = 1;
const IFLA_BRPORT_MODE: u16 = 4;
const IFLA_BRPORT_FLUSH: u16 = 24;
const IFLA_BRPORT_ISOLATED: u16 = 33;

const BR_STATE_DISABLED: u8 = 0;
const IFF_UP: u32 = 1;

/// An Ethernet address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// Derives a MAC address from `ip`. For IPv4, the result is `02:42` followed by the four address bytes,
    /// as in Docker. For IPv6, the last 64 bits of the address are split into two halves, and the result is
    /// `02:42` followed by the XOR of those halves.
    pub fn of_ip(ip: IpAddr) -> Self {
        let bits = match ip {
            IpAddr::V4(ip) => ip.to_bits(),
            IpAddr::V6(ip) => {
                let [.., a, b, c, d] = ip.segments();
                (u32::from(a ^ c) << 16) | u32::from(b ^ d)
            }
        };
        let [a, b, c, d] = bits.to_be_bytes();
        Self([0x02, 0x42, a, b, c, d])
    }

    /// Parses a MAC address written as six hexadecimal pairs separated by `:` or `-`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut bytes = [0; 6];
        let mut parts = text.split([':', '-']);
        for byte in &mut bytes {
            let part = parts.next()?;
            if part.len() != 2 {
                return None;
            }
            *byte = u8::from_str_radix(part, 16).ok()?;
        }
        parts.next().is_none().then_some(Self(bytes))
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// Whether a VXLAN device's outer packets may be fragmented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OuterFragments {
    /// The outer packet may be fragmented.
    Allowed,
    /// The Don't Fragment bit is copied from the inner packet.
    Inherit,
}

/// The other end of a veth pair.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    /// The peer's interface name.
    pub name: &'a str,
    /// The network namespace in which to create the peer. `None` puts both ends of the pair in the same
    /// namespace.
    pub netns: Option<BorrowedFd<'a>>,
    /// The MAC address, or `None` for a random one.
    pub mac: Option<Mac>,
    /// The MTU in bytes, or `None` for the kernel's default.
    pub mtu: Option<u32>,
}

/// The kind of a new link.
#[derive(Clone, Copy, Debug)]
pub enum Kind<'a> {
    /// A bridge without spanning tree.
    Bridge,
    /// A veth pair. The peer is always created in the down state, because bringing it up in the same request
    /// fails with `ENOTCONN`.
    Veth(Peer<'a>),
    /// A VXLAN device with MAC learning disabled.
    Vxlan {
        /// The VXLAN network identifier.
        vni: u32,
        /// The UDP destination port.
        port: u16,
        /// The local tunnel endpoint (VTEP) address.
        local: IpAddr,
        /// Whether to reply to ARP requests for known neighbors instead of flooding them.
        proxy: bool,
        /// Whether the outer (encapsulating) packets may be fragmented.
        fragments: OuterFragments,
    },
    /// An intermediate functional block (IFB) device. Packets that are redirected to the device pass through
    /// its qdisc and then continue on their original path.
    Ifb,
    /// A WireGuard device. Its UDP socket stays in the namespace of the netlink socket that creates it.
    WireGuard,
    /// An 802.1Q VLAN on a parent link.
    Vlan {
        /// The parent's interface index.
        parent: u32,
        /// The VLAN ID.
        id: u16,
    },
    /// A macvlan on a parent link.
    Macvlan {
        /// The parent's interface index.
        parent: u32,
        /// `MACVLAN_MODE_*`: 1 private, 2 vepa, 4 bridge, 8 passthru.
        mode: u32,
    },
    /// An ipvlan device, which shares the MAC address of its parent link.
    Ipvlan {
        /// The parent's interface index.
        parent: u32,
        /// `IPVLAN_MODE_*`: 0 L2, 1 L3, 2 L3S.
        mode: u16,
        /// `IPVLAN_F_*`: 0 bridge, 1 private, 2 vepa.
        flags: u16,
    },
}

/// Parameters for creating a link.
#[derive(Clone, Copy, Debug)]
pub struct NewLink<'a> {
    /// The interface name, at most 15 bytes.
    pub name: &'a str,
    /// The device type and its parameters.
    pub kind: Kind<'a>,
    /// The MTU in bytes, or `None` for the kernel's default.
    pub mtu: Option<u32>,
    /// The MAC address, or `None` to let the kernel choose.
    pub mac: Option<Mac>,
    /// Interface index of the bridge to attach the link to.
    pub master: Option<u32>,
    /// Whether to bring the link up on creation.
    pub up: bool,
    /// The namespace to create the link in, or `None` for the socket's namespace.
    pub netns: Option<BorrowedFd<'a>>,
}

impl<'a> NewLink<'a> {
    /// Returns parameters for a link with the kernel's defaults.
    pub fn new(name: &'a str, kind: Kind<'a>) -> Self {
        Self { name, kind, mtu: None, mac: None, master: None, up: false, netns: None }
    }

    /// Encodes a request to create the link.
    pub fn message(&self) -> Message {
        let mut m = Message::new(RTM_NEWLINK, CREATE | EXCL, format!("create link {}", self.name));
        m.put(&link_header(0, if self.up { IFF_UP } else { 0 }, IFF_UP, 0));
        m.attr_str(IFLA_IFNAME, self.name);
        if let Some(mtu) = self.mtu {
            m.attr_u32(IFLA_MTU, mtu);
        }
        if let Some(mac) = self.mac {
            m.attr(IFLA_ADDRESS, &mac.0);
        }
        if let Some(master) = self.master {
            m.attr_u32(IFLA_MASTER, master);
        }
        if let Some(netns) = self.netns {
            m.attr_u32(IFLA_NET_NS_FD, netns.as_raw_fd().cast_unsigned());
        }
        if let Kind::Macvlan { parent, .. } | Kind::Ipvlan { parent, .. } | Kind::Vlan { parent, .. } =
            self.kind
        {
            m.attr_u32(IFLA_LINK, parent);
        }
        m.nest(IFLA_LINKINFO, |m| self.kind.encode(m));
        m
    }
}

impl Kind<'_> {
    fn encode(&self, m: &mut Message) {
        match *self {
            Self::Bridge => {
                m.attr_str(IFLA_INFO_KIND, "bridge");
            }
            Self::Veth(peer) => {
                m.attr_str(IFLA_INFO_KIND, "veth");
                m.nest(IFLA_INFO_DATA, |m| {
                    m.nest(VETH_INFO_PEER, |m| {
                        m.put(&link_header(0, 0, 0, 0)).attr_str(IFLA_IFNAME, peer.name);
                        if let Some(netns) = peer.netns {
                            m.attr_u32(IFLA_NET_NS_FD, netns.as_raw_fd().cast_unsigned());
                        }
                        if let Some(mac) = peer.mac {
                            m.attr(IFLA_ADDRESS, &mac.0);
                        }
                        if let Some(mtu) = peer.mtu {
                            m.attr_u32(IFLA_MTU, mtu);
                        }
                    });
                });
            }
            Self::Vxlan { vni, port, local, proxy, fragments } => {
                m.attr_str(IFLA_INFO_KIND, "vxlan");
                // Numbers from linux/if_link.h: ID 1, LOCAL 4, LEARNING 7, PROXY 11, PORT 15, LOCAL6 17,
                // DF 29.
                m.nest(IFLA_INFO_DATA, |m| {
                    m.attr_u32(1, vni)
                        .attr(if local.is_ipv4() { 4 } else { 17 }, &ip_bytes(local))
                        .attr_u8(7, 0);
                    m.attr_u8(11, u8::from(proxy)).attr_be16(15, port);
                    m.attr_u8(29, if fragments == OuterFragments::Inherit { 2 } else { 0 });
                });
            }
            Self::Ifb => {
                m.attr_str(IFLA_INFO_KIND, "ifb");
            }
            Self::WireGuard => {
                m.attr_str(IFLA_INFO_KIND, "wireguard");
            }
            Self::Vlan { id, .. } => {
                // IFLA_VLAN_ID.
                m.attr_str(IFLA_INFO_KIND, "vlan").nest(IFLA_INFO_DATA, |m| {
                    m.attr_u16(1, id);
                });
            }
            Self::Macvlan { mode, .. } => {
                m.attr_str(IFLA_INFO_KIND, "macvlan");
                m.nest(IFLA_INFO_DATA, |m| {
                    m.attr_u32(1, mode);
                });
            }
            Self::Ipvlan { mode, flags, .. } => {
                m.attr_str(IFLA_INFO_KIND, "ipvlan");
                // Numbers from linux/if_link.h: MODE 1, FLAGS 2.
                m.nest(IFLA_INFO_DATA, |m| {
                    m.attr_u16(1, mode).attr_u16(2, flags);
                });
            }
        }
    }
}

/// A network interface as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Link {
    /// The interface index, unique within the namespace.
    pub index: u32,
    /// The interface name, such as `eth0`.
    pub name: String,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The MAC address, or all zeros if the link has none.
    pub mac: Mac,
    /// Interface index of the bridge that the link is attached to, or 0.
    pub master: u32,
    /// Interface index of the parent link or veth peer, or 0 if the link has neither. If the parent or peer
    /// is in another network namespace, the index is valid only in that other namespace.
    pub parent: u32,
    /// Whether the link is administratively up.
    pub up: bool,
    /// The device type, such as `bridge`, `veth` or `vxlan`. Empty if the kernel reports none.
    pub kind: String,
    /// The free-form interface alias.
    pub alias: String,
    /// VNI, for VXLAN links.
    pub vni: Option<u32>,
    /// The local tunnel endpoint address, for VXLAN links.
    pub tunnel_local: Option<IpAddr>,
    /// The UDP destination port, for VXLAN links.
    pub tunnel_port: Option<u16>,
}

/// Changes to apply to a link. `None` leaves a property unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct Change<'a> {
    /// Whether to bring the link up or down.
    pub up: Option<bool>,
    /// The new MTU in bytes.
    pub mtu: Option<u32>,
    /// Interface index of the bridge to attach to, or 0 to detach.
    pub master: Option<u32>,
    /// New name; the link must be down.
    pub name: Option<&'a str>,
    /// The new MAC address.
    pub mac: Option<Mac>,
    /// The new alias, which records who owns the link. The alias must be set after the link is created,
    /// because the kernel ignores an alias in the creation request.
    pub alias: Option<&'a str>,
    /// The namespace to move the link to.
    pub netns: Option<BorrowedFd<'a>>,
}

/// Encodes a request to change link `index`.
pub fn change(index: u32, change: Change<'_>) -> Message {
    let mut m = Message::new(RTM_NEWLINK, 0, format!("change link {index}"));
    let (flags, mask) = match change.up {
        Some(true) => (IFF_UP, IFF_UP),
        Some(false) => (0, IFF_UP),
        None => (0, 0),
    };
    m.put(&link_header(index, flags, mask, 0));
    if let Some(name) = change.name {
        m.attr_str(IFLA_IFNAME, name);
    }
    if let Some(mtu) = change.mtu {
        m.attr_u32(IFLA_MTU, mtu);
    }
    if let Some(mac) = change.mac {
        m.attr(IFLA_ADDRESS, &mac.0);
    }
    if let Some(master) = change.master {
        m.attr_u32(IFLA_MASTER, master);
    }
    if let Some(alias) = change.alias {
        m.attr_str(IFLA_IFALIAS, alias);
    }
    if let Some(netns) = change.netns {
        m.attr_u32(IFLA_NET_NS_FD, netns.as_raw_fd().cast_unsigned());
    }
    m
}

/// Encodes a request to delete a link by name.
pub fn delete(name: &str) -> Message {
    let mut m = Message::new(RTM_DELLINK, 0, format!("delete link {name}"));
    m.put(&link_header(0, 0, 0, 0)).attr_str(IFLA_IFNAME, name);
    m
}

/// Settings of a bridge port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Port {
    /// Whether traffic to other isolated ports is blocked.
    pub isolated: bool,
    /// Whether frames may leave through the port on which they arrived.
    pub hairpin: bool,
}

/// Encodes a request to apply the settings in `port` to the bridge port with interface index `index`.
pub fn configure_port(index: u32, port: Port) -> Message {
    let mut m = Message::new(RTM_SETLINK, 0, format!("configure bridge port {index}"));
    m.put(&link_header(index, 0, 0, AF_BRIDGE)).nest(IFLA_PROTINFO, |m| {
        m.attr_u8(IFLA_BRPORT_MODE, u8::from(port.hairpin))
            .attr_u8(IFLA_BRPORT_ISOLATED, u8::from(port.isolated));
    });
    m
}

/// Encodes a request to disable bridge port `index` and flush the forwarding entries that the bridge learned
/// on that port. Disabling a port completes immediately, whereas deleting the link takes time.
pub fn close_port(index: u32) -> Message {
    let mut m = Message::new(RTM_SETLINK, 0, format!("disable bridge port {index}"));
    m.put(&link_header(index, 0, 0, AF_BRIDGE)).nest(IFLA_PROTINFO, |m| {
        m.attr_u8(IFLA_BRPORT_STATE, BR_STATE_DISABLED).attr(IFLA_BRPORT_FLUSH, &[]);
    });
    m
}

const AF_BRIDGE: u8 = 7;

/// Encodes a `struct ifinfomsg`.
fn link_header(index: u32, flags: u32, mask: u32, family: u8) -> [u8; 16] {
    let mut header = [0; 16];
    header[0] = family;
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..16].copy_from_slice(&mask.to_ne_bytes());
    header
}

fn parse(payload: &[u8]) -> Option<Link> {
    let header = payload.get(..16)?;
    let mut link =
        Link { index: read_u32(&header[4..]), up: read_u32(&header[8..]) & IFF_UP != 0, ..Link::default() };
    for (kind, value) in attributes(&payload[16..]) {
        match kind {
            IFLA_IFNAME => link.name = read_str(value),
            IFLA_MTU => link.mtu = read_u32(value),
            IFLA_ADDRESS => {
                if let Ok(mac) = <[u8; 6]>::try_from(value) {
                    link.mac = Mac(mac);
                }
            }
            IFLA_LINK => link.parent = read_u32(value),
            IFLA_MASTER => link.master = read_u32(value),
            IFLA_IFALIAS => link.alias = read_str(value),
            IFLA_LINKINFO => parse_info(value, &mut link),
            _ => {}
        }
    }
    Some(link)
}

fn parse_info(value: &[u8], link: &mut Link) {
    for (kind, value) in attributes(value) {
        match kind {
            IFLA_INFO_KIND => link.kind = read_str(value),
            IFLA_INFO_DATA if link.kind == "vxlan" => {
                let find = |wanted| attributes(value).find(|(kind, _)| *kind == wanted).map(|(_, v)| v);
                link.vni = find(1).map(read_u32);
                link.tunnel_local = find(4).or_else(|| find(17)).and_then(read_ip);
                link.tunnel_port =
                    find(15).and_then(<[u8]>::first_chunk).map(|port| u16::from_be_bytes(*port));
            }
            _ => {}
        }
    }
}

impl Socket {
    /// Lists all links in the namespace.
    ///
    /// # Errors
    ///
    /// Fails if the netlink dump is rejected, times out or is malformed.
    pub fn links(&mut self) -> Result<Vec<Link>, Error> {
        let mut message = Message::new(RTM_GETLINK, 0, "list links");
        message.put(&link_header(0, 0, 0, 0));
        let mut links = Vec::new();
        self.dump(message, |kind, payload| {
            if kind == RTM_NEWLINK {
                links.extend(parse(payload));
            }
        })?;
        Ok(links)
    }

    /// Looks up a link by name, returning `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the name, or on a socket error.
    pub fn link(&mut self, name: &str) -> Result<Option<Link>, Error> {
        let mut message = Message::new(RTM_GETLINK, 0, format!("look up link {name}"));
        message.put(&link_header(0, 0, 0, 0)).attr_str(IFLA_IFNAME, name);
        let mut link = None;
        match self.get(message, |_, payload| link = parse(payload)) {
            Ok(()) => Ok(link),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes links in one batch, ignoring those that do not exist.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a deletion, or on a socket error.
    pub fn delete_links(&mut self, names: &[String]) -> Result<(), Error> {
        let batch: Batch = names.iter().map(|name| delete(name)).collect();
        match self.batch(batch)?.into_iter().find(|error| !error.is_missing()) {
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mac_address_is_parsed_and_printed() {
        assert_eq!(Mac::parse("02:42:0A:00:01:05"), Some(Mac([2, 0x42, 10, 0, 1, 5])));
        let of = |ip: &str| Mac::of_ip(ip.parse().expect(ip)).to_string();
        assert_eq!(of("10.0.1.5"), "02:42:0a:00:01:05");
        assert_eq!(of("fd00::1:0:0:5"), "02:42:00:01:00:05");
        assert_eq!(Mac::parse("02:42:0a:00:01"), None);
        assert_eq!(Mac::parse("02:42:0a:00:01:05:06"), None);
        assert_eq!(Mac::parse("2:42:0a:00:01:05"), None);
    }
}
