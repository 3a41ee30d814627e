//! Netfilter's queues: the kernel holds a packet until a process gives its verdict. A queue ends with its socket.
//! The numbers are those of linux/netfilter/nfnetlink_queue.h.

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
/// These numbers are tried. Other programs begin at zero.
const QUEUE_NUMBERS: std::ops::Range<u16> = 0x6a00..0x6b00;

/// A packet that waits for its verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    /// Its number in the queue.
    pub id: u32,
    /// Its whole length, from the IP header on.
    pub length: usize,
    /// As much of it as the queue copies.
    pub bytes: Vec<u8>,
}

/// What becomes of a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It goes on.
    Accept,
    /// It is dropped, and its sender is not told.
    Drop,
    /// These bytes go on in its place. They need right checksums.
    Replace(Vec<u8>),
}

/// A queue of one network namespace.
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
    /// Takes a free queue in the calling thread's namespace. It shows `copied` bytes of each packet, and drops
    /// packets while it holds `room` of them. Large packets are segmented first, as for a wire.
    pub fn open(copied: u16, room: u32) -> Result<Self, Error> {
        let mut socket = Socket::netfilter()?;
        let mut number = QUEUE_NUMBERS.start;
        loop {
            let mut m = message(CONFIG, number, "take a queue of netfilter");
            // NFQNL_CFG_CMD_BIND, NFQNL_COPY_PACKET and NFQA_CFG_QUEUE_MAXLEN.
            m.attr(1, &[1, 0, 0, 0]).attr(2, &[&u32::from(copied).to_be_bytes()[..], &[2]].concat());
            m.attr_be32(3, room);
            match socket.request(m) {
                Ok(()) => return Ok(Self { socket, number }),
                // Another socket has it.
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

    /// Its number, for rules.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The next packet; `None` if none has come.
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

    /// Gives a verdict. A packet that the kernel has dropped meanwhile is no error.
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
