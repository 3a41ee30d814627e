//! Queueing disciplines: what a link does to the packets that leave through it (linux/pkt_sched.h, tc(8)).

use super::{CREATE, EXCL, Message};
use std::time::Duration;

const RTM_NEWQDISC: u16 = 36;
const RTM_DELQDISC: u16 = 37;
const RTM_NEWTCLASS: u16 = 40;
const RTM_DELTCLASS: u16 = 41;
const TCA_KIND: u16 = 1;
const TCA_OPTIONS: u16 = 2;
/// The kernel counts times in ticks of so many nanoseconds.
const TICK: u128 = 64;

/// The name of a discipline (`major:0`) or of one of its classes (`major:minor`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handle(pub(super) u32);

impl Handle {
    /// The parent of a link's first discipline.
    pub const ROOT: Self = Self(u32::MAX);
    /// The parent of classifiers for arriving packets, once the link has [`Qdisc::Clsact`].
    pub const INGRESS: Self = Self(0xffff_fff2);
    /// The same for packets that leave.
    pub const EGRESS: Self = Self(0xffff_fff3);
    /// The parent of clsact.
    pub const CLSACT: Self = Self(0xffff_fff1);
    /// The kernel chooses one.
    pub const ANY: Self = Self(0);

    /// `major:minor`.
    pub const fn new(major: u16, minor: u16) -> Self {
        Self((major as u32) << 16 | minor as u32)
    }
}

/// A discipline. Rates are bits in a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qdisc {
    /// Delays all packets. They keep their order.
    Netem {
        /// The delay.
        delay: Duration,
        /// Each packet's delay differs by up to this, in both directions.
        jitter: Duration,
        /// So many packets may wait.
        limit: u32,
    },
    /// A token bucket.
    Tbf {
        /// The rate.
        rate: u64,
        /// So many bytes pass at once after a rest.
        burst: u32,
        /// So many bytes may wait.
        limit: u32,
    },
    /// Classes that share a rate.
    Htb {
        /// The minor number of the class for packets without one.
        default: u16,
    },
    /// A plain queue of so many bytes.
    Fifo(u32),
    /// No queue, only a place for classifiers.
    Clsact,
}

impl Qdisc {
    /// Encodes a request to add it. The kernel answers EEXIST if somebody has put one there, and ENOENT if it lacks this kind.
    pub fn add(self, link: u32, parent: Handle, handle: Handle) -> Message {
        let kind = match self {
            Self::Netem { .. } => "netem",
            Self::Tbf { .. } => "tbf",
            Self::Htb { .. } => "htb",
            Self::Fifo(_) => "bfifo",
            Self::Clsact => "clsact",
        };
        let mut m = Message::new(
            RTM_NEWQDISC,
            CREATE | EXCL,
            format!("add the queueing discipline {kind} to link {link}"),
        );
        m.put(&header(link, handle, parent, 0)).attr_str(TCA_KIND, kind);
        match self {
            Self::Clsact => &mut m,
            Self::Fifo(bytes) => m.attr_u32(TCA_OPTIONS, bytes),
            _ => m.nest(TCA_OPTIONS, |m| self.options(m)),
        };
        m
    }

    fn options(self, m: &mut Message) {
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX).to_ne_bytes();
        match self {
            Self::Netem { delay, jitter, limit } => {
                // `struct tc_netem_qopt` stands before TCA_NETEM_LATENCY64 and TCA_NETEM_JITTER64.
                m.put(&words(&[0, limit, 0, 0, 0, 0])).attr(10, &nanos(delay)).attr(11, &nanos(jitter));
                // With a rate, a packet never overtakes another (tc-netem(8)). No link reaches this one.
                m.attr(6, &words(&[u32::MAX, 0, 0, 0])).attr(8, &(1_u64 << 40).to_ne_bytes());
            }
            Self::Tbf { rate, burst, limit } => {
                // `struct tc_tbf_qopt` without a peak rate, TCA_TBF_RATE64 and TCA_TBF_BURST.
                m.attr(1, &[rate_spec(rate), words(&[0, 0, 0, limit, 0, 0])].concat());
                m.attr(4, &(rate / 8).to_ne_bytes()).attr_u32(6, burst);
            }
            // `struct tc_htb_glob`, version 3.
            Self::Htb { default } => drop(m.attr(2, &words(&[3, 10, default.into(), 0, 0]))),
            Self::Fifo(_) | Self::Clsact => {}
        }
    }
}

/// A class of HTB. Rates are bits in a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HtbClass {
    /// It always gets this.
    pub rate: u64,
    /// It borrows up to this from its parent.
    pub ceiling: u64,
    /// From 0 to 7. Classes with lower numbers borrow first.
    pub priority: u32,
}

impl HtbClass {
    /// Encodes a request to add or change it.
    pub fn add(self, link: u32, parent: Handle, handle: Handle) -> Message {
        /// After a rest, the bytes of this time pass at once. So a late timer costs no rate.
        const BURST: u32 = (Duration::from_millis(10).as_nanos() / TICK) as u32;
        /// Classes of one priority take turns after so many bytes, which is the largest packet.
        const QUANTUM: u32 = 64 << 10;
        let mut m = Message::new(RTM_NEWTCLASS, CREATE, format!("add a class of htb to link {link}"));
        m.put(&header(link, handle, parent, 0)).attr_str(TCA_KIND, "htb").nest(TCA_OPTIONS, |m| {
            // `struct tc_htb_opt`, TCA_HTB_RATE64 and TCA_HTB_CEIL64.
            m.attr(
                1,
                &[
                    rate_spec(self.rate),
                    rate_spec(self.ceiling),
                    words(&[BURST, BURST, QUANTUM, 0, self.priority]),
                ]
                .concat(),
            );
            m.attr(6, &(self.rate / 8).to_ne_bytes()).attr(7, &(self.ceiling / 8).to_ne_bytes());
        });
        m
    }
}

/// Encodes the removal of a discipline. The kernel refuses if the one below `parent` has another handle.
pub fn delete(link: u32, parent: Handle, handle: Handle) -> Message {
    let mut m = Message::new(RTM_DELQDISC, 0, format!("delete a queueing discipline of link {link}"));
    m.put(&header(link, handle, parent, 0));
    m
}

/// Encodes the removal of a class.
pub fn delete_class(link: u32, handle: Handle) -> Message {
    let mut m = Message::new(RTM_DELTCLASS, 0, format!("delete a class of link {link}"));
    m.put(&header(link, handle, Handle::ANY, 0));
    m
}

/// `struct tcmsg`.
pub(super) fn header(link: u32, handle: Handle, parent: Handle, info: u32) -> Vec<u8> {
    words(&[0, link, handle.0, parent.0, info])
}

/// `struct tc_ratespec` for Ethernet, which needs no table.
fn rate_spec(bits: u64) -> Vec<u8> {
    [&[0, 1, 0, 0, 0, 0, 0, 0][..], &u32::try_from(bits / 8).unwrap_or(u32::MAX).to_ne_bytes()].concat()
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}
