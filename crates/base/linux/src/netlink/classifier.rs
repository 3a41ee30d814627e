//! Classifiers of traffic control: small BPF programs that sort packets by their `tc_index`. A packet keeps this number through
//! bridges, routing, NAT and tunnels, and no firewall uses it.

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
/// Where `struct __sk_buff` has it.
const TC_INDEX: i16 = 44;
const ETH_P_ALL: u16 = 3;

/// What a classifier does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Gives every packet this index. Later classifiers get their turn.
    Tag(u16),
    /// Gives packets with one index another, and sends them through an ifb link, from which they come back.
    Divert {
        /// The index that they have.
        from: u16,
        /// The one that they get.
        to: u16,
        /// The ifb link.
        through: u32,
    },
    /// Puts a packet into the class that is so far above this one as its index says.
    Choose(Handle),
}

/// A loaded classifier.
#[derive(Debug)]
pub struct Classifier {
    rule: Rule,
    program: OwnedFd,
}

/// The place of a classifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttachPoint {
    /// The link.
    pub link: u32,
    /// Its discipline, or a side of its clsact.
    pub parent: Handle,
    /// Lower numbers come first.
    pub priority: u16,
}

impl AttachPoint {
    fn message(self, kind: u16, flags: u16, handle: u32, operation: &str) -> Message {
        let mut m = Message::new(kind, flags, format!("{operation} a classifier of link {}", self.link));
        m.put(&header(
            self.link,
            Handle(handle),
            self.parent,
            u32::from(self.priority) << 16 | u32::from(ETH_P_ALL.to_be()),
        ));
        m
    }

    /// Encodes the removal of the classifier.
    pub fn delete(self) -> Message {
        self.message(RTM_DELTFILTER, 0, 0, "delete")
    }
}

impl Classifier {
    /// Loads the program of a rule.
    pub fn load(rule: Rule) -> io::Result<Self> {
        let number = |register, value| instruction(MOV_IMMEDIATE, register, 0, 0, value);
        // r1 is the packet. A result of 0 means "not mine", and -1 "mine, without a class".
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

    /// Encodes a request to put it there, in place of an earlier one. The classifier must live until the request is sent.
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
