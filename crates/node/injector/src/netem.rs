//! Latency injection with netem. The qdisc is attached to the host end of each veth pair, so it delays the
//! container's incoming packets.

use crate::packets::MAX_QUEUED_PACKETS;
use crate::{ActiveFault, Result, failed};
use gantry_linux::netlink::qdisc::{self, Handle, Qdisc};
use gantry_linux::netlink::{self, Socket};
use gantry_linux::netns::NetNs;
use gantry_model::fault::{Effect, Policy};

/// The netem qdiscs on a container's veth pairs.
pub struct Netem {
    socket: Socket,
    links: Vec<u32>,
    handle: Handle,
}

impl Netem {
    /// Adds a netem qdisc for each of the container's interfaces. Returns `None` in any of these cases:
    ///
    /// - The kernel does not support netem.
    /// - The fault targets only specific peers or ports.
    /// - An interface is not a veth.
    /// - An interface already has a qdisc.
    pub fn begin(network: &NetNs, policy: &Policy, handle: u16) -> Option<Self> {
        let Effect::Latency { delay, jitter } = policy.effect else { return None };
        if policy.peer.is_some() || !policy.ports.is_empty() {
            return None;
        }
        let mut this = Self::find(network, handle).ok()?;
        let netem = Qdisc::Netem { delay, jitter, limit: MAX_QUEUED_PACKETS };
        let add = |link: &u32| this.socket.request(netem.add(*link, Handle::ROOT, this.handle)).is_ok();
        if this.links.is_empty() || !this.links.iter().all(add) {
            // Roll back the qdiscs that were already added.
            this.release().ok()?;
            return None;
        }
        Some(this)
    }

    /// Finds the host-side veth peer of each of the container's interfaces. If any interface has no such
    /// peer, the resulting list is empty.
    fn find(network: &NetNs, handle: u16) -> Result<Self> {
        let operation = "list the container's links";
        let inner = network
            .run(|| Socket::route()?.links())
            .map_err(failed(operation))?
            .map_err(failed(operation))?;
        let mut socket = Socket::route().map_err(failed(operation))?;
        let outer = socket.links().map_err(failed("list the node's links"))?;
        let other_end = |link: &netlink::link::Link| {
            let is_it = |end: &&netlink::link::Link| {
                end.kind == "veth" && (end.index, end.parent) == (link.parent, link.index)
            };
            outer.iter().find(is_it).map(|end| end.index)
        };
        let links =
            inner.iter().filter(|link| link.up && link.name != "lo").map(other_end).collect::<Option<_>>();
        Ok(Self { socket, links: links.unwrap_or_default(), handle: Handle::new(handle, 0) })
    }
}

impl ActiveFault for Netem {
    fn mechanism(&self) -> &'static str {
        "netem"
    }

    fn release(&mut self) -> Result<()> {
        // Individual deletions fail only if the link or qdisc is already gone.
        let all = self.links.iter().map(|link| qdisc::delete(*link, Handle::ROOT, self.handle)).collect();
        self.socket.batch(all).map(drop).map_err(failed("remove netem"))
    }
}

/// Removes the qdiscs identified by `handle`.
pub fn undo(network: &NetNs, handle: u16) -> Result<()> {
    Netem::find(network, handle)?.release()
}
