//! Netfilter queues (NFQUEUE), which hold packets until a process issues a verdict. Closing the socket
//! destroys the queue. Constants are from linux/netfilter/nfnetlink_queue.h.

use crate::netlink::{Error, Message, Socket, attributes, read_u32};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;

const SUBSYSTEM: u16 = 3 << 8;
const PACKET: u16 = SUBSYSTEM;
const VERDICT: u16 = SUBSYSTEM | 1;
const CONFIG: u16 = SUBSYSTEM | 2;
const NFQA_PACKET_HDR: u16 = 1;
const NFQA_VERDICT_HDR: u16 = 2;
const NFQA_PAYLOAD: u16 = 10;
const NFQA_CAP_LEN: u16 = 13;
/// Range in which to search for an unused queue number. Other software usually numbers its queues from 0, so
/// a high range avoids conflicts.
const QUEUE_NUMBERS: std::ops::Range<u16> = 0x6a00..0x6b00;

/// A queued packet awaiting a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    /// The packet ID to pass to [`Queue::decide`].
    pub id: u32,
    /// The original length in bytes, including the IP header.
    pub length: usize,
    /// The packet's contents, truncated to the `copied` length passed to [`Queue::open`].
    pub bytes: Vec<u8>,
}

/// The action to take on a queued packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Let the packet through.
    Accept,
    /// Drop the packet silently.
    Drop,
    /// Replace the packet's contents with these bytes and accept it. The caller must supply valid checksums.
    Replace(Vec<u8>),
}

/// A bound netfilter queue in one network namespace.
#[derive(Debug)]
pub struct Queue {
    socket: Socket,
    number: u16,
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Queue {
    /// Binds an unused queue in the calling thread's network namespace.
    ///
    /// `copied` is the maximum number of bytes per packet to copy to user space. `room` is the queue's
    /// capacity in packets, beyond which new packets are dropped. GSO packets are segmented before queueing.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_NET_ADMIN` or kernel NFQUEUE support, or if all candidate queue numbers are in use.
    pub fn open(copied: u16, room: u32) -> Result<Self, Error> {
        let mut socket = Socket::netfilter()?;
        let mut number = QUEUE_NUMBERS.start;
        loop {
            let mut m = message(CONFIG, number, "bind a netfilter queue");
            // NFQNL_CFG_CMD_BIND, NFQNL_COPY_PACKET and NFQA_CFG_QUEUE_MAXLEN.
            m.attr(1, &[1, 0, 0, 0]).attr(2, &[&u32::from(copied).to_be_bytes()[..], &[2]].concat());
            m.attr_be32(3, room);
            match socket.request(m) {
                Ok(()) => return Ok(Self { socket, number }),
                // Another socket is bound to this queue number.
                Err(error)
                    if matches!(error.errno(), Some(Errno::PERM | Errno::BUSY))
                        && number + 1 < QUEUE_NUMBERS.end =>
                {
                    number += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the queue number to use in firewall rules.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns the next queued packet, if any, without blocking.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if recv(2) fails.
    pub fn receive(&mut self) -> Result<Option<Packet>, Error> {
        let mut packet = None;
        while packet.is_none() {
            let has_read = self.socket.read_notification(|kind, payload| {
                packet = payload.get(4..).filter(|_| kind == PACKET).and_then(parse);
            })?;
            if !has_read {
                break;
            }
        }
        Ok(packet)
    }

    /// Issues a verdict for packet `id`. Has no effect if the kernel has already dropped the packet.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if the verdict cannot be sent.
    pub fn decide(&mut self, id: u32, verdict: &Verdict) -> Result<(), Error> {
        let mut m = message(VERDICT, self.number, "");
        let code = u32::from(*verdict != Verdict::Drop);
        m.attr(NFQA_VERDICT_HDR, [code.to_be_bytes(), id.to_be_bytes()].as_flattened());
        if let Verdict::Replace(bytes) = verdict {
            m.attr(NFQA_PAYLOAD, bytes);
        }
        self.socket.send_no_ack(m)
    }
}

fn message(kind: u16, number: u16, operation: &str) -> Message {
    let mut m = Message::new(kind, 0, operation);
    let [high, low] = number.to_be_bytes();
    m.put(&[0, 0, high, low]);
    m
}

fn parse(attrs: &[u8]) -> Option<Packet> {
    let (mut id, mut length, mut bytes) = (None, None, &[][..]);
    for (kind, value) in attributes(attrs) {
        match kind {
            NFQA_PACKET_HDR => id = Some(u32::from_be(read_u32(value))),
            NFQA_CAP_LEN => length = Some(u32::from_be(read_u32(value)) as usize),
            NFQA_PAYLOAD => bytes = value,
            _ => {}
        }
    }
    Some(Packet { id: id?, length: length.unwrap_or(bytes.len()), bytes: bytes.to_vec() })
}
