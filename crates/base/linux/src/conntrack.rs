//! Connection tracking: lists and deletes entries in the namespace of a netfilter socket.

use crate::netlink::{Error, Message, Socket, attributes, family, read_ip, read_u32};
use std::net::{IpAddr, Ipv4Addr};

const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// `IPCTNL_MSG_CT_GET_STATS`
const GET_STATISTICS: u16 = 0x105;
/// `CTA_STATS_GLOBAL_ENTRIES`
const ALL_ENTRIES: u16 = 1;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const MARK: u16 = 8;
const ID: u16 = 12;

/// The protocol, addresses and ports that identify one direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuple {
    /// Source address.
    pub source: IpAddr,
    /// Destination address.
    pub destination: IpAddr,
    /// IP protocol number, such as 6 for TCP.
    pub protocol: u8,
    /// Source port, or 0 if the protocol has no ports.
    pub source_port: u16,
    /// Destination port, or 0 if the protocol has no ports.
    pub destination_port: u16,
}

/// A conntrack table entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The direction from the client to the server.
    pub original: Tuple,
    /// The direction from the server to the client.
    pub reply: Tuple,
    /// The connection mark (`ct mark`).
    pub mark: u32,
    /// The raw reply tuple attribute, used to delete the entry.
    tuple: Vec<u8>,
    id: Vec<u8>,
}

fn parse_tuple(value: &[u8]) -> Option<Tuple> {
    let mut tuple = Tuple {
        source: Ipv4Addr::UNSPECIFIED.into(),
        destination: Ipv4Addr::UNSPECIFIED.into(),
        protocol: 0,
        source_port: 0,
        destination_port: 0,
    };
    let port = |v: &[u8]| v.get(..2).map_or(0, |b| u16::from_be_bytes([b[0], b[1]]));
    for (kind, value) in attributes(value) {
        for (inner, v) in attributes(value) {
            match (kind, inner) {
                // Source and destination, for IPv4 and then for IPv6.
                (1, 1 | 3) => tuple.source = read_ip(v)?,
                (1, 2 | 4) => tuple.destination = read_ip(v)?,
                (2, 1) => tuple.protocol = *v.first()?,
                (2, 2) => tuple.source_port = port(v),
                (2, 3) => tuple.destination_port = port(v),
                _ => {}
            }
        }
    }
    Some(tuple)
}

fn parse(payload: &[u8]) -> Option<Entry> {
    let attrs = payload.get(4..)?;
    let find = |wanted| attributes(attrs).find(|(kind, _)| *kind == wanted).map(|(_, value)| value);
    let tuple = find(TUPLE_REPLY)?;
    Some(Entry {
        original: parse_tuple(find(TUPLE_ORIGINAL)?)?,
        reply: parse_tuple(tuple)?,
        mark: find(MARK).map_or(0, |v| u32::from_be(read_u32(v))),
        tuple: tuple.to_vec(),
        id: find(ID).unwrap_or_default().to_vec(),
    })
}

impl Socket {
    /// Returns whether this namespace has any conntrack entries. The check is much faster than listing the
    /// entries, because a listing makes the kernel scan the entries of all namespaces.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_NET_ADMIN` or kernel conntrack support, or on a socket error.
    pub fn has_connections(&mut self) -> Result<bool, Error> {
        let mut message = Message::new(GET_STATISTICS, 0, "count connections");
        message.put(&[0; 4]);
        let mut count = None;
        self.get(message, |_, payload| {
            let all = payload.get(4..).unwrap_or_default();
            let found = attributes(all).find(|(kind, _)| *kind == ALL_ENTRIES);
            count = found.map(|(_, value)| u32::from_be(read_u32(value)));
        })?;
        // If the count is missing, assume that there are entries.
        Ok(count != Some(0))
    }

    /// Lists the conntrack entries in this namespace.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_NET_ADMIN` or kernel conntrack support, or on a socket error.
    pub fn connections(&mut self) -> Result<Vec<Entry>, Error> {
        let mut message = Message::new(GET, 0, "list connections");
        message.put(&[0; 4]);
        let mut all = Vec::new();
        self.dump(message, |_, payload| all.extend(parse(payload)))?;
        Ok(all)
    }

    /// Deletes the conntrack entries that match the predicate `gone`, and returns the number of matches.
    ///
    /// # Errors
    ///
    /// Fails if the entries cannot be listed or the kernel rejects a deletion. Entries that expired in the
    /// meantime are ignored.
    pub fn delete_connections(&mut self, gone: impl Fn(&Entry) -> bool) -> Result<usize, Error> {
        let mut batch = Vec::new();
        for entry in self.connections()?.into_iter().filter(|entry| gone(entry)) {
            let Tuple { source, destination, .. } = entry.original;
            let mut m = Message::new(DELETE, 0, format!("delete connection {source} → {destination}"));
            // Delete by reply tuple. A client may have reused its port since the dump; the new connection
            // usually has the same ID (findings/conntrack-id-repeats.sh) and differs only in its reply tuple.
            m.put(&[family(source), 0, 0, 0]).attr(TUPLE_REPLY | 0x8000, &entry.tuple).attr(ID, &entry.id);
            batch.push(m);
        }
        let count = batch.len();
        match self.batch(batch)?.into_iter().find(|error| !error.is_missing()) {
            None => Ok(count),
            Some(error) => Err(error),
        }
    }
}
