//! The delay line: netfilter hands packets to a queue, and the injector decides when each goes on, if at all.
//!
//! The packets stay in the kernel. Rules and queues belong to this process's sockets, so they end with it.
//!
//! Latency acts on packets that arrive. One that leaves still counts against its socket's buffer while it waits, so a long delay would slow
//! its sender down. For a limit of bandwidth that is just right.

mod dns;
mod fate;
mod rules;

use crate::{Hold, Result, failed};
use fate::{Fate, Fates};
use gantry_linux::nfqueue::{Queue, Verdict};
use gantry_linux::nft::Hook;
use gantry_model::fault::{Direction, Effect, Policy};
use gantry_model::subnet::Subnet;
use rules::Rules;
use rustix::event::epoll;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::net::{AddressFamily, SendFlags, SocketType, ipproto};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

/// So many packets may wait in one direction. More are dropped.
pub const ROOM: u32 = 100_000;
/// After so many new packets, those that are due have their turn.
const BATCH: usize = 64;

/// The packets of one container or node.
pub struct Line {
    rules: Rules,
    ways: Vec<Way>,
    /// Readable when one of the queues is.
    any: OwnedFd,
}

/// The packets of one direction.
struct Way {
    queue: Queue,
    fates: Fates,
    /// By the time at which they go on, and by their numbers.
    waiting: BTreeMap<(Instant, u32), Verdict>,
}

impl Line {
    /// Begins in the calling thread's network namespace.
    pub fn begin(policy: &Policy, peers: Option<&[Subnet]>) -> Result<Self> {
        let hooks: &[Hook] = match (&policy.effect, policy.effect.direction()) {
            (Effect::NodeDown, _) | (_, Some(Direction::Both)) => &[Hook::Input, Hook::Postrouting],
            (_, Some(Direction::Out)) => &[Hook::Postrouting],
            (_, Some(Direction::In) | None) => &[Hook::Input],
        };
        let copied =
            if matches!(policy.effect, Effect::Duplicate(_) | Effect::Dns { .. }) { u16::MAX } else { 1 };
        let act = "open a queue of netfilter (the kernel needs nfnetlink_queue)";
        let any = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(failed(act))?;
        let mut ways = Vec::new();
        for _ in hooks {
            let queue = Queue::open(copied, ROOM).map_err(failed(act))?;
            epoll::add(&any, &queue, epoll::EventData::new_u64(0), epoll::EventFlags::IN)
                .map_err(failed(act))?;
            ways.push(Way { queue, fates: Fates::new(policy.effect.clone())?, waiting: BTreeMap::new() });
        }
        // A busy node must not add to the delay. Without the right to do this, it is only less exact.
        let _ = rustix::process::setpriority_process(None, -15);
        let queues = hooks.iter().zip(&ways).map(|(hook, way)| (*hook, way.queue.number())).collect();
        Ok(Self { rules: Rules::begin(policy, queues, peers)?, ways, any })
    }
}

impl Hold for Line {
    fn means(&self) -> &'static str {
        "a queue of netfilter"
    }

    fn work_comes(&self) -> Option<BorrowedFd<'_>> {
        Some(self.any.as_fd())
    }

    fn work(&mut self) -> Result<Option<Instant>> {
        for way in &mut self.ways {
            way.take()?;
            way.pass(Some(Instant::now()))?;
        }
        Ok(self.ways.iter().filter_map(|way| way.waiting.keys().next()).map(|(time, _)| *time).min())
    }

    fn aim(&mut self, peers: Option<&[Subnet]>) -> Result<()> {
        self.rules.aim(peers)
    }

    /// Packets that wait go on at once. The end of the process would drop them.
    fn release(&mut self) -> Result<()> {
        self.rules.clear()?;
        for way in &mut self.ways {
            way.pass(None)?;
            while let Some(packet) = way.queue.receive().map_err(failed(READ))? {
                way.decide(packet.id, &Verdict::Accept)?;
            }
        }
        Ok(())
    }
}

const READ: &str = "read a packet from the queue";

impl Way {
    fn take(&mut self) -> Result<()> {
        for _ in 0..BATCH {
            let Some(packet) = self.queue.receive().map_err(failed(READ))? else { break };
            match self.fates.of(&packet, Instant::now()) {
                Fate::Now(verdict) => self.decide(packet.id, &verdict)?,
                Fate::At(time, verdict) => drop(self.waiting.insert((time, packet.id), verdict)),
                Fate::Twice => {
                    self.decide(packet.id, &Verdict::Accept)?;
                    // A copy that can't be sent is one that the network has lost.
                    let _ = repeat(&packet.bytes);
                }
            }
        }
        Ok(())
    }

    /// Lets the packets go on that are due by then, or all.
    fn pass(&mut self, until: Option<Instant>) -> Result<()> {
        while let Some(first) =
            self.waiting.first_entry().filter(|first| until.is_none_or(|until| first.key().0 <= until))
        {
            let ((_, id), verdict) = first.remove_entry();
            self.decide(id, &verdict)?;
        }
        Ok(())
    }

    fn decide(&mut self, id: u32, verdict: &Verdict) -> Result<()> {
        self.queue.decide(id, verdict).map_err(failed("give a packet its verdict"))
    }
}

/// Lets an IP packet arrive once more, through the loopback link, which the rules leave alone.
fn repeat(packet: &[u8]) -> Option<()> {
    let (family, to) = match packet.first()? >> 4 {
        4 => (AddressFamily::INET, IpAddr::from(*packet.get(16..)?.first_chunk::<4>()?)),
        _ => (AddressFamily::INET6, IpAddr::from(*packet.get(24..)?.first_chunk::<16>()?)),
    };
    // A copy of a packet for many would leave again.
    if to.is_multicast() {
        return None;
    }
    let socket = rustix::net::socket(family, SocketType::RAW, Some(ipproto::RAW)).ok()?;
    rustix::net::sendto(&socket, packet, SendFlags::DONTWAIT, &SocketAddr::new(to, 0)).ok().map(drop)
}
