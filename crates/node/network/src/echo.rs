//! ICMP echo probes (RFC 792, RFC 4443).
//!
//! A node's kernel answers echo requests even if the node's daemon is down. A reply therefore shows that the
//! node is reachable and that its containers may still be running. A node that is down or partitioned sends
//! no reply.

use gantry_model::overlay::IpFamily;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, recvfrom, sendto, socket_with,
};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// ICMP types for echo request and echo reply.
const TYPES: (u8, u8) = (8, 0);
/// ICMPv6 types for echo request and echo reply.
const TYPES_6: (u8, u8) = (128, 129);
/// Payload that distinguishes these requests from those of other processes on the node.
const ECHO_PAYLOAD: &[u8; 8] = b"GtyEcho1";

/// A raw socket for ICMP echo probes.
#[derive(Debug)]
pub struct EchoSocket {
    socket: OwnedFd,
    family: IpFamily,
    /// The echo identifier, needed because a raw socket also receives replies meant for other processes.
    id: u16,
    sequence: u16,
}

impl EchoSocket {
    /// Opens the socket in the calling thread's network namespace.
    pub fn open(family: IpFamily) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (domain, protocol) = match family {
            IpFamily::V4 => (AddressFamily::INET, ipproto::ICMP),
            IpFamily::V6 => (AddressFamily::INET6, ipproto::ICMPV6),
        };
        let socket = socket_with(domain, SocketType::RAW, flags, Some(protocol))?;
        let mut id = [0; 2];
        getrandom::fill(&mut id).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self { socket, family, id: u16::from_be_bytes(id), sequence: 0 })
    }

    /// Sends an echo request to `node`. A send failure simply shows up as a missing reply.
    pub fn ask(&mut self, node: IpAddr) {
        self.sequence = self.sequence.wrapping_add(1);
        let packet = request(self.family, self.id, self.sequence);
        let _ = sendto(&self.socket, &packet, SendFlags::empty(), &SocketAddr::new(node, 0));
    }

    /// Returns the source address of the next pending reply, if any.
    pub fn next(&self) -> Option<IpAddr> {
        let mut buffer = [0; 128];
        loop {
            // Truncation is harmless, because larger packets are not replies to these probes.
            let (len, _, from) = recvfrom(&self.socket, &mut buffer[..], RecvFlags::empty()).ok()?;
            if is_answer(self.family, buffer.get(..len)?, self.id) {
                return SocketAddr::try_from(from?).ok().map(|from| from.ip());
            }
        }
    }
}

impl AsFd for EchoSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn types(family: IpFamily) -> (u8, u8) {
    if family == IpFamily::V4 { TYPES } else { TYPES_6 }
}

/// Builds an echo request. For ICMPv6, the kernel fills in the checksum, which covers the addresses (RFC
/// 3542, section 3.1).
fn request(family: IpFamily, id: u16, sequence: u16) -> Vec<u8> {
    let mut packet = vec![types(family).0, 0, 0, 0];
    packet.extend(id.to_be_bytes());
    packet.extend(sequence.to_be_bytes());
    packet.extend(ECHO_PAYLOAD);
    let sum = checksum(&packet);
    packet[2..4].copy_from_slice(&sum.to_be_bytes());
    packet
}

/// Computes the Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u32 = bytes.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

/// Returns whether a packet is an echo reply for `id`. Raw IPv4 sockets include the IP header (raw(7)), while
/// IPv6 sockets do not.
fn is_answer(family: IpFamily, packet: &[u8], id: u16) -> bool {
    let header = match family {
        IpFamily::V4 => packet.first().map_or(0, |first| usize::from(first & 15) * 4),
        IpFamily::V6 => 0,
    };
    packet.get(header..).is_some_and(|icmp| {
        icmp.first() == Some(&types(family).1)
            && icmp.get(4..6) == Some(&id.to_be_bytes()[..])
            && icmp.get(8..16) == Some(&ECHO_PAYLOAD[..])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_to_us_count() {
        for (family, header) in [(IpFamily::V4, vec![0x45; 20]), (IpFamily::V6, vec![])] {
            let is_ours = |icmp: &[u8], id| is_answer(family, &[header.as_slice(), icmp].concat(), id);
            let mut icmp = request(family, 7, 1);
            assert_eq!(checksum(&icmp), 0, "a packet with its checksum sums to nothing");
            assert!(!is_ours(&icmp, 7), "a request is no answer");
            icmp[0] = types(family).1;
            assert!(is_ours(&icmp, 7) && !is_ours(&icmp, 8));
            for len in 0..16 {
                assert!(!is_ours(&icmp[..len], 7), "{len}");
            }
        }
    }
}
