//! Queueing disciplines (qdiscs) for shaping egress traffic (linux/pkt_sched.h, tc(8)).

use super::{CREATE, EXCL, Message};
use std::time::Duration;

const RTM_NEWQDISC: u16 = 36;
const RTM_DELQDISC: u16 = 37;
const RTM_NEWTCLASS: u16 = 40;
const RTM_DELTCLASS: u16 = 41;
const TCA_KIND: u16 = 1;
const TCA_OPTIONS: u16 = 2;
/// Length of a packet scheduler tick in nanoseconds.
const TICK: u128 = 64;

/// The ID of a qdisc (`major:0`) or of one of its classes (`major:minor`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handle(pub(super) u32);

impl Handle {
    /// The parent handle of a link's root qdisc.
    pub const ROOT: Self = Self(u32::MAX);
    /// The parent handle for ingress classifiers. Requires [`Qdisc::Clsact`].
    pub const INGRESS: Self = Self(0xffff_fff2);
    /// The parent handle for egress classifiers. Requires [`Qdisc::Clsact`].
    pub const EGRESS: Self = Self(0xffff_fff3);
    /// The parent handle of the `clsact` qdisc.
    pub const CLSACT: Self = Self(0xffff_fff1);
    /// An unspecified handle, which lets the kernel assign one.
    pub const ANY: Self = Self(0);

    /// Creates the handle `major:minor`.
    pub const fn new(major: u16, minor: u16) -> Self {
        Self((major as u32) << 16 | minor as u32)
    }
}

/// A queueing discipline and its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qdisc {
    /// A network emulator that delays packets without reordering them.
    Netem {
        /// The base delay added to each packet.
        delay: Duration,
        /// Maximum random deviation from `delay`, in either direction.
        jitter: Duration,
        /// Maximum queue length in packets.
        limit: u32,
    },
    /// A token bucket filter.
    Tbf {
        /// The sustained rate in bits per second.
        rate: u64,
        /// The bucket size in bytes.
        burst: u32,
        /// Maximum queue length in bytes.
        limit: u32,
    },
    /// A hierarchical token bucket, which shares bandwidth among classes.
    Htb {
        /// Minor number of the class for unclassified packets.
        default: u16,
    },
    /// A FIFO queue with the given limit in bytes.
    Fifo(u32),
    /// A qdisc that only provides ingress and egress hooks for classifiers.
    Clsact,
}

impl Qdisc {
    /// Encodes a request to add the qdisc. The request fails with `EEXIST` if `parent` already has a qdisc,
    /// or with `ENOENT` if the kernel does not support this qdisc type.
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
                // `struct tc_netem_qopt`, followed by TCA_NETEM_LATENCY64 and TCA_NETEM_JITTER64.
                m.put(&words(&[0, limit, 0, 0, 0, 0])).attr(10, &nanos(delay)).attr(11, &nanos(jitter));
                // Setting a rate prevents reordering (tc-netem(8)). This rate is too high to limit any real
                // link.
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

/// A class of an HTB qdisc.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HtbClass {
    /// The guaranteed rate in bits per second.
    pub rate: u64,
    /// The maximum rate in bits per second, including bandwidth borrowed from the parent.
    pub ceiling: u64,
    /// The priority, from 0 to 7. Classes with lower values borrow first.
    pub priority: u32,
}

impl HtbClass {
    /// Encodes a request to add or update the class.
    pub fn add(self, link: u32, parent: Handle, handle: Handle) -> Message {
        /// How much an HTB class may send in one burst. The value is 10 ms of sending time, converted to
        /// scheduler ticks. A burst lets the class catch up when a timer fires late.
        const BURST: u32 = (Duration::from_millis(10).as_nanos() / TICK) as u32;
        /// Number of bytes that a class may send in one round-robin turn among classes of equal priority. Set
        /// to the maximum packet size.
        const QUANTUM: u32 = 64 << 10;
        let mut m = Message::new(RTM_NEWTCLASS, CREATE, format!("add an HTB class to link {link}"));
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

/// Encodes a request to delete the qdisc under `parent`. If that qdisc's handle is not `handle`, the kernel
/// rejects the request.
pub fn delete(link: u32, parent: Handle, handle: Handle) -> Message {
    let mut m = Message::new(RTM_DELQDISC, 0, format!("delete a queueing discipline from link {link}"));
    m.put(&header(link, handle, parent, 0));
    m
}

/// Encodes a request to delete a class.
pub fn delete_class(link: u32, handle: Handle) -> Message {
    let mut m = Message::new(RTM_DELTCLASS, 0, format!("delete a traffic class from link {link}"));
    m.put(&header(link, handle, Handle::ANY, 0));
    m
}

/// Encodes a `struct tcmsg`.
pub(super) fn header(link: u32, handle: Handle, parent: Handle, info: u32) -> Vec<u8> {
    words(&[0, link, handle.0, parent.0, info])
}

/// Encodes a rate in bits per second as a `struct tc_ratespec`. The link layer is set to Ethernet, so that
/// the kernel does not need a rate table.
fn rate_spec(bits: u64) -> Vec<u8> {
    [&[0, 1, 0, 0, 0, 0, 0, 0][..], &u32::try_from(bits / 8).unwrap_or(u32::MAX).to_ne_bytes()].concat()
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}
