//! Packet faults. Netfilter diverts packets to a queue, and the injector decides whether and when to release
//! each packet.
//!
//! The packets stay in the kernel. The injector's sockets own the rules and queues, so the kernel removes
//! both when the injector exits.
//!
//! Latency is applied to incoming packets. A queued outgoing packet still counts against its socket's send
//! buffer, so delaying outgoing packets would also throttle the sender. Only a bandwidth limit is supposed to
//! throttle the sender.

mod decision;
mod dns;
mod rules;

use crate::{ActiveFault, Result, failed};
use decision::{Decider, Decision};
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

/// Maximum number of queued packets per direction. Excess packets are dropped.
pub const MAX_QUEUED_PACKETS: u32 = 100_000;
/// Maximum number of packets to read in a row before checking for delayed packets that are due for release.
const BATCH: usize = 64;

/// The packet queues and rules for one container or node.
pub struct DelayLine {
    rules: Rules,
    ways: Vec<PacketQueue>,
    /// An epoll instance that becomes readable when any of the queues is readable.
    any: OwnedFd,
}

/// The queue for one direction of traffic.
struct PacketQueue {
    queue: Queue,
    decider: Decider,
    /// Pending verdicts, keyed by release time and packet ID.
    waiting: BTreeMap<(Instant, u32), Verdict>,
}

impl DelayLine {
    /// Starts the fault in the calling thread's network namespace.
    pub fn begin(policy: &Policy, peers: Option<&[Subnet]>) -> Result<Self> {
        let hooks: &[Hook] = match (&policy.effect, policy.effect.direction()) {
            (Effect::NodeDown, _) | (_, Some(Direction::Both)) => &[Hook::Input, Hook::Postrouting],
            (_, Some(Direction::Out)) => &[Hook::Postrouting],
            (_, Some(Direction::In) | None) => &[Hook::Input],
        };
        let copied =
            if matches!(policy.effect, Effect::Duplicate(_) | Effect::Dns { .. }) { u16::MAX } else { 1 };
        let operation = "open a netfilter queue (requires kernel support for nfnetlink_queue)";
        let any = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(failed(operation))?;
        let mut ways = Vec::new();
        for _ in hooks {
            let queue = Queue::open(copied, MAX_QUEUED_PACKETS).map_err(failed(operation))?;
            epoll::add(&any, &queue, epoll::EventData::new_u64(0), epoll::EventFlags::IN)
                .map_err(failed(operation))?;
            ways.push(PacketQueue {
                queue,
                decider: Decider::new(policy.effect.clone())?,
                waiting: BTreeMap::new(),
            });
        }
        // Raise the priority so that load on the node does not add latency. Without permission to do so,
        // timing is merely less precise.
        let _ = rustix::process::setpriority_process(None, -15);
        let queues = hooks.iter().zip(&ways).map(|(hook, way)| (*hook, way.queue.number())).collect();
        Ok(Self { rules: Rules::begin(policy, queues, peers)?, ways, any })
    }
}

impl ActiveFault for DelayLine {
    fn mechanism(&self) -> &'static str {
        "a netfilter queue"
    }

    fn poll_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.any.as_fd())
    }

    fn work(&mut self) -> Result<Option<Instant>> {
        for way in &mut self.ways {
            way.take()?;
            way.pass(Some(Instant::now()))?;
        }
        Ok(self.ways.iter().filter_map(|way| way.waiting.keys().next()).map(|(time, _)| *time).min())
    }

    fn set_peers(&mut self, peers: Option<&[Subnet]>) -> Result<()> {
        self.rules.set_peers(peers)
    }

    /// Releases all queued packets, which would otherwise be dropped when the process exits.
    fn release(&mut self) -> Result<()> {
        self.rules.clear()?;
        for way in &mut self.ways {
            way.pass(None)?;
            while let Some(packet) = way.queue.receive().map_err(failed(READ_OPERATION))? {
                way.decide(packet.id, &Verdict::Accept)?;
            }
        }
        Ok(())
    }
}

const READ_OPERATION: &str = "read a packet from the queue";

impl PacketQueue {
    fn take(&mut self) -> Result<()> {
        for _ in 0..BATCH {
            let Some(packet) = self.queue.receive().map_err(failed(READ_OPERATION))? else { break };
            match self.decider.decide(&packet, Instant::now()) {
                Decision::Now(verdict) => self.decide(packet.id, &verdict)?,
                Decision::At(time, verdict) => drop(self.waiting.insert((time, packet.id), verdict)),
                Decision::Twice => {
                    self.decide(packet.id, &Verdict::Accept)?;
                    // A duplicate that cannot be sent counts as ordinary packet loss.
                    let _ = repeat(&packet.bytes);
                }
            }
        }
        Ok(())
    }

    /// Releases the delayed packets whose release time is at or before `until`. If `until` is `None`,
    /// releases all delayed packets.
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
        self.queue.decide(id, verdict).map_err(failed("set a packet's verdict"))
    }
}

/// Sends a duplicate of an IP packet through the loopback interface, so that the fault's nftables rules do
/// not intercept the copy.
fn repeat(packet: &[u8]) -> Option<()> {
    let (family, to) = match packet.first()? >> 4 {
        4 => (AddressFamily::INET, IpAddr::from(*packet.get(16..)?.first_chunk::<4>()?)),
        _ => (AddressFamily::INET6, IpAddr::from(*packet.get(24..)?.first_chunk::<16>()?)),
    };
    // A duplicate of a multicast packet would be sent back out to the network.
    if to.is_multicast() {
        return None;
    }
    let socket = rustix::net::socket(family, SocketType::RAW, Some(ipproto::RAW)).ok()?;
    rustix::net::sendto(&socket, packet, SendFlags::DONTWAIT, &SocketAddr::new(to, 0)).ok().map(drop)
}
