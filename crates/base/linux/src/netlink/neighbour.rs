//! Neighbor entries and forwarding database (FDB) entries.
//!
//! A neighbor entry maps an IP address to a MAC address. An FDB entry maps a MAC address to a bridge port or
//! to a VXLAN tunnel endpoint.

use super::link::Mac;
use super::{CREATE, Error, Message, REPLACE, Socket, attributes, family, ip_bytes, read_ip, read_u32};
use std::net::IpAddr;

const RTM_NEWNEIGH: u16 = 28;
const RTM_DELNEIGH: u16 = 29;
const RTM_GETNEIGH: u16 = 30;
const NDA_DST: u16 = 1;
const NDA_LLADDR: u16 = 2;
const NUD_PERMANENT: u16 = 0x80;
const NUD_NOARP: u16 = 0x40;
const NUD_STALE: u16 = 0x04;
const NTF_SELF: u8 = 2;
const NTF_MASTER: u8 = 4;
const AF_BRIDGE: u8 = 7;

/// An ARP or NDP neighbor entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Neighbour {
    /// The interface index.
    pub link: u32,
    /// The neighbor's IP address.
    pub ip: IpAddr,
    /// The MAC address that `ip` resolves to.
    pub mac: Mac,
}

impl Neighbour {
    /// Encodes a request to add or replace a permanent entry.
    pub fn add(&self) -> Message {
        self.in_state(NUD_PERMANENT)
    }

    /// Encodes a request to add or replace this entry and mark it as `NUD_STALE`. The kernel uses a stale
    /// entry immediately and checks later that the entry is still valid.
    pub fn add_stale(&self) -> Message {
        self.in_state(NUD_STALE)
    }

    fn in_state(&self, state: u16) -> Message {
        let mut m = Message::new(
            RTM_NEWNEIGH,
            CREATE | REPLACE,
            format!("add neighbor {} on link {}", self.ip, self.link),
        );
        let mut head = header(family(self.ip), self.link, 0);
        head[8..10].copy_from_slice(&state.to_ne_bytes());
        m.put(&head).attr(NDA_DST, &ip_bytes(self.ip)).attr(NDA_LLADDR, &self.mac.0);
        m
    }

    /// Encodes a request to delete the entry.
    pub fn delete(&self) -> Message {
        let mut m =
            Message::new(RTM_DELNEIGH, 0, format!("delete neighbor {} on link {}", self.ip, self.link));
        m.put(&header(family(self.ip), self.link, 0)).attr(NDA_DST, &ip_bytes(self.ip));
        m
    }
}

/// A static forwarding entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FdbEntry {
    /// Index of the VXLAN device or bridge port.
    pub link: u32,
    /// The destination MAC address.
    pub mac: Mac,
    /// The remote tunnel endpoint. If set, the entry belongs to the VXLAN device's FDB. If `None`, it belongs
    /// to the bridge's FDB.
    pub tunnel: Option<IpAddr>,
}

impl FdbEntry {
    /// Encodes a request to add or replace the entry.
    pub fn add(&self) -> Message {
        let mut m = Message::new(
            RTM_NEWNEIGH,
            CREATE | REPLACE,
            format!("add FDB entry {} on link {}", self.mac, self.link),
        );
        self.fill(&mut m);
        m
    }

    /// Encodes a request to delete the entry.
    pub fn delete(&self) -> Message {
        let mut m =
            Message::new(RTM_DELNEIGH, 0, format!("delete FDB entry {} on link {}", self.mac, self.link));
        self.fill(&mut m);
        m
    }

    fn fill(&self, m: &mut Message) {
        let mut head =
            header(AF_BRIDGE, self.link, if self.tunnel.is_some() { NTF_SELF } else { NTF_MASTER });
        // Static bridge entries use `NUD_NOARP`; `NUD_PERMANENT` would mark the address as local to the
        // bridge.
        let state = if self.tunnel.is_some() { NUD_PERMANENT } else { NUD_NOARP };
        head[8..10].copy_from_slice(&state.to_ne_bytes());
        m.put(&head).attr(NDA_LLADDR, &self.mac.0);
        if let Some(tunnel) = self.tunnel {
            m.attr(NDA_DST, &ip_bytes(tunnel));
        }
    }
}

/// Encodes a `struct ndmsg`.
fn header(family: u8, link: u32, flags: u8) -> [u8; 12] {
    let mut header = [0; 12];
    header[0] = family;
    header[4..8].copy_from_slice(&link.to_ne_bytes());
    header[8..10].copy_from_slice(&NUD_PERMANENT.to_ne_bytes());
    header[10] = flags;
    header
}

impl Socket {
    /// Lists the permanent neighbor entries of `link`.
    ///
    /// # Errors
    ///
    /// Fails if the netlink dump is rejected, times out or is malformed.
    pub fn neighbours(&mut self, link: u32) -> Result<Vec<Neighbour>, Error> {
        let mut message = Message::new(RTM_GETNEIGH, 0, "list neighbors");
        message.put(&[0; 12]);
        let mut all = Vec::new();
        self.dump(message, |_, payload| {
            let Some(head) = payload.get(..12) else { return };
            let state = u16::from_ne_bytes([head[8], head[9]]);
            if matches!(head[0], 2 | 10) && read_u32(&head[4..]) == link && state & NUD_PERMANENT != 0 {
                let (ip, mac) = destination_and_mac(&payload[12..]);
                all.extend(ip.zip(mac).map(|(ip, mac)| Neighbour { link, ip, mac }));
            }
        })?;
        Ok(all)
    }

    /// Lists the static forwarding entries for the VXLAN device `link`. The result includes entries from the
    /// device's own FDB and from the FDB of the bridge that the device is attached to.
    ///
    /// # Errors
    ///
    /// Fails if the netlink dump is rejected, times out or is malformed.
    pub fn fdb_entries(&mut self, link: u32) -> Result<Vec<FdbEntry>, Error> {
        let mut message = Message::new(RTM_GETNEIGH, 0, "list forwarding entries");
        message.put(&header(AF_BRIDGE, 0, 0));
        let mut all = Vec::new();
        self.dump(message, |_, payload| {
            let Some(head) = payload.get(..12) else { return };
            let state = u16::from_ne_bytes([head[8], head[9]]);
            if head[0] != AF_BRIDGE || read_u32(&head[4..]) != link {
                return;
            }
            let (ip, mac) = destination_and_mac(&payload[12..]);
            let own = head[10] & NTF_SELF != 0;
            // Skip the permanent bridge entry that the kernel adds for the port's own MAC address.
            if let Some(mac) = mac
                && (own && ip.is_some() || !own && state & NUD_NOARP != 0)
            {
                all.push(FdbEntry { link, mac, tunnel: ip });
            }
        })?;
        Ok(all)
    }
}

fn destination_and_mac(bytes: &[u8]) -> (Option<IpAddr>, Option<Mac>) {
    let mut found = (None, None);
    for (kind, value) in attributes(bytes) {
        match kind {
            NDA_DST => found.0 = read_ip(value),
            NDA_LLADDR => found.1 = <[u8; 6]>::try_from(value).ok().map(Mac),
            _ => {}
        }
    }
    found
}
