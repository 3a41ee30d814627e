//! Traffic control classifiers: small BPF programs that classify packets by their `tc_index` field. That
//! field was chosen because it survives bridging, routing, NAT and tunneling, and firewalls do not use it.

use super::qdisc::{Handle, header};
use super::{CREATE, Message};
use crate::bpf::{
    self, ADD_IMMEDIATE, EXIT, JUMP_NOT_EQUAL, LOAD_WORD, MOV_IMMEDIATE, STORE_WORD, instruction,
};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

const RTM_NEWTFILTER: u16 = 44;
const RTM_DELTFILTER: u16 = 45;
const PROG_TYPE_SCHED_CLS: u32 = 3;
/// Offset of `tc_index` in `struct __sk_buff`.
const TC_INDEX: i16 = 44;
const ETH_P_ALL: u16 = 3;

/// The action that a classifier applies to packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Sets every packet's `tc_index` to the given value, then passes the packet to the next classifier.
    Tag(u16),
    /// Changes the `tc_index` of matching packets and redirects the packets to an intermediate functional
    /// block (IFB) device. After passing through the IFB device, the packets continue on their original path.
    Divert {
        /// The `tc_index` to match.
        from: u16,
        /// The `tc_index` to set.
        to: u16,
        /// Interface index of the IFB device.
        through: u32,
    },
    /// Assigns each packet to a traffic class. The class ID is the sum of the given handle and the packet's
    /// `tc_index`.
    Choose(Handle),
}

/// A loaded classifier.
#[derive(Debug)]
pub struct Classifier {
    rule: Rule,
    program: OwnedFd,
}

/// The position at which a classifier is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttachPoint {
    /// The interface index.
    pub link: u32,
    /// The parent qdisc, or the ingress or egress hook of `clsact`.
    pub parent: Handle,
    /// The filter priority. Lower values run first.
    pub priority: u16,
}

impl AttachPoint {
    fn message(self, kind: u16, flags: u16, handle: u32, operation: &str) -> Message {
        let mut m = Message::new(kind, flags, format!("{operation} a classifier on link {}", self.link));
        m.put(&header(
            self.link,
            Handle(handle),
            self.parent,
            u32::from(self.priority) << 16 | u32::from(ETH_P_ALL.to_be()),
        ));
        m
    }

    /// Encodes a request to delete the classifier attached here.
    pub fn delete(self) -> Message {
        self.message(RTM_DELTFILTER, 0, 0, "delete")
    }
}

impl Classifier {
    /// Compiles `rule` to BPF and loads it into the kernel.
    ///
    /// # Errors
    ///
    /// Fails if the caller may not load BPF programs or the kernel lacks BPF classifiers.
    pub fn load(rule: Rule) -> io::Result<Self> {
        let number = |register, value| instruction(MOV_IMMEDIATE, register, 0, 0, value);
        // r1 points to the packet. Returning 0 means no match, and -1 means a match without a class ID.
        let (read, exit) = (instruction(LOAD_WORD, 0, 1, TC_INDEX, 0), instruction(EXIT, 0, 0, 0, 0));
        let tag = |index: u16| [number(0, index.into()), instruction(STORE_WORD, 1, 0, TC_INDEX, 0)];
        let program = match rule {
            Rule::Tag(index) => [&tag(index)[..], &[number(0, 0), exit]].concat(),
            Rule::Divert { from, to, .. } => {
                let others = instruction(JUMP_NOT_EQUAL, 0, 0, 4, from.into());
                [&[read, others][..], &tag(to), &[number(0, -1), exit, number(0, 0), exit]].concat()
            }
            Rule::Choose(first) => {
                vec![read, instruction(ADD_IMMEDIATE, 0, 0, 0, first.0.cast_signed()), exit]
            }
        };
        Ok(Self { rule, program: bpf::load(PROG_TYPE_SCHED_CLS, &program)? })
    }

    /// Encodes a request to attach this classifier at `place`. If a classifier is already attached there, it
    /// is replaced. The request refers to a file descriptor that `self` owns, so `self` must stay alive until
    /// the request is sent.
    pub fn add(&self, place: AttachPoint) -> Message {
        let mut m = place.message(RTM_NEWTFILTER, CREATE, 1, "add");
        m.attr_str(1, "bpf").nest(2, |m| {
            // TCA_BPF_FD and TCA_BPF_NAME.
            m.attr_u32(6, self.program.as_raw_fd().cast_unsigned()).attr_str(7, "gantry");
            let Rule::Divert { through, .. } = self.rule else { return };
            // `struct tc_mirred`: index, capab, TC_ACT_STOLEN, two counters, TCA_EGRESS_REDIR, the link.
            let mirred = [0, 0, 4, 0, 0, 1, through].map(u32::to_ne_bytes);
            m.nest(1, |m| {
                m.nest(1, |m| {
                    m.attr_str(1, "mirred").nest(2, |m| {
                        m.attr(2, mirred.as_flattened());
                    });
                });
            });
        });
        m
    }
}
