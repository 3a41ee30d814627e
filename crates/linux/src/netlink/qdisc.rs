//! Queueing disciplines: what a link does to the packets that leave through it (linux/pkt_sched.h).

use super::{CREATE, EXCL, Message};
use std::time::Duration;

const RTM_NEWQDISC: u16 = 36;
const RTM_DELQDISC: u16 = 37;
const TCA_KIND: u16 = 1;
const TCA_OPTIONS: u16 = 2;
const TCA_NETEM_RATE: u16 = 6;
const TCA_NETEM_RATE64: u16 = 8;
const TCA_NETEM_LATENCY64: u16 = 10;
const TCA_NETEM_JITTER64: u16 = 11;
/// `TC_H_ROOT`: the parent of a link's first discipline.
const ROOT: u32 = u32::MAX;

/// A delay for all packets of a link. They keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Netem {
    /// The delay.
    pub delay: Duration,
    /// Each packet's delay differs by up to this, in both directions.
    pub jitter: Duration,
    /// So many packets may wait.
    pub room: u32,
}

impl Netem {
    /// Encodes a request to make it the link's discipline, with the handle `major:`. The kernel answers EEXIST if
    /// the link was given one before, and ENOENT if it has no netem.
    pub fn add(&self, link: u32, major: u16) -> Message {
        let mut m = Message::new(RTM_NEWQDISC, CREATE | EXCL, format!("add netem to link {link}"));
        m.put(&header(link, major)).attr_str(TCA_KIND, "netem");
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX).to_ne_bytes();
        m.nest(TCA_OPTIONS, |m| {
            // `struct tc_netem_qopt` stands before the attributes. Only its limit counts.
            m.put([0, self.room, 0, 0, 0, 0].map(u32::to_ne_bytes).as_flattened());
            m.attr(TCA_NETEM_LATENCY64, &nanos(self.delay)).attr(TCA_NETEM_JITTER64, &nanos(self.jitter));
            // With a rate, a packet never overtakes another (tc-netem(8)). No link reaches this one.
            m.attr(TCA_NETEM_RATE, [u32::MAX, 0, 0, 0].map(u32::to_ne_bytes).as_flattened());
            m.attr(TCA_NETEM_RATE64, &(1_u64 << 40).to_ne_bytes());
        });
        m
    }
}

/// Encodes the removal of a link's discipline. The kernel refuses if that has another handle than `major:`.
pub fn delete(link: u32, major: u16) -> Message {
    let mut m = Message::new(RTM_DELQDISC, 0, format!("delete the queueing discipline of link {link}"));
    m.put(&header(link, major));
    m
}

/// `struct tcmsg`.
fn header(link: u32, major: u16) -> Vec<u8> {
    [0, link, u32::from(major) << 16, ROOT, 0].map(u32::to_ne_bytes).concat()
}
