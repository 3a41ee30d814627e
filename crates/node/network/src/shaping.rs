//! Promised and limited bandwidth (docs/classes.md).
//!
//! A **limit** is a token bucket at each end of a container's veth pair. It needs nothing of the node.
//!
//! A **promise** is a class of HTB at the node's link, whose rate the settings must name. Classifiers give each packet the number of its container:
//!
//! ```text
//! out:  container ─► veth: tag n ─► bridge, tunnel, NAT ─► link: HTB, class n
//! in:   link: tag OUTSIDE ─► NAT, tunnel, bridge ─► veth: OUTSIDE becomes n ─► ifb: HTB, class n ─► container
//! ```
//!
//! Arriving packets are shaped this late because only there it is known whose they are. TCP then slows their sender down. Packets between
//! containers of one node meet neither HTB.

use crate::config::LinkRate;
use crate::error::{NetworkError, Result, kernel};
use crate::host::{Host, first};
use crate::store::{EndpointRecord, SandboxRecord};
use gantry_linux::netlink::classifier::{AttachPoint, Classifier, Rule};
use gantry_linux::netlink::link::{Change, Kind, Link, NewLink, change};
use gantry_linux::netlink::qdisc::{self, Handle, HtbClass, Qdisc};
use gantry_linux::netlink::{Batch, Message, Socket};
use gantry_model::id::SandboxId;
use gantry_model::qos_class::{Bandwidth, NetworkQos, Priority};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The major number of our disciplines, and the priority of our classifiers.
const QDISC_MAJOR: u16 = 0x3a7;
const QDISC: Handle = Handle::new(QDISC_MAJOR, 0);
/// The class of the whole link.
const ROOT_CLASS: Handle = Handle::new(QDISC_MAJOR, 1);
/// The class of packets with the index 0. The others follow.
const FIRST_CLASS: u16 = 16;
/// The indexes of the node's own packets, of those that have come from outside, and of those of containers without a class.
const NODE_INDEX: u16 = 0;
const EXTERNAL_INDEX: u16 = 1;
const UNCLASSIFIED_INDEX: u16 = 2;
/// The node and the containers without a class each have this part of the link for certain, so that heartbeats always pass.
const RESERVED_SHARE_DIVISOR: u64 = 20;

/// The shaping of the node's link.
#[derive(Debug, Default)]
pub(crate) struct Shaping(Mutex<Option<ShapingState>>);

#[derive(Debug)]
struct ShapingState {
    rate: u64,
    /// The link for what leaves, and the ifb for what arrives.
    links: [u32; 2],
    /// The sandbox of each index.
    indexes: BTreeMap<u16, SandboxId>,
}

fn class(index: u16) -> Handle {
    Handle::new(QDISC_MAJOR, FIRST_CLASS + index)
}

fn place(link: u32, parent: Handle) -> AttachPoint {
    AttachPoint { link, parent, priority: QDISC_MAJOR }
}

/// The bytes that pass in so many milliseconds, within bounds.
fn bytes(rate: u64, millis: u64, least: u32) -> u32 {
    (rate / 8000 * millis).clamp(least.into(), 256 << 20) as u32
}

fn load(rule: Rule) -> Result<Classifier> {
    Classifier::load(rule)
        .map_err(|error| NetworkError::Refused(format!("load a BPF program that sorts packets: {error}")))
}

/// Sends requests. What is there already is no error.
fn send(host: &Host, batch: Batch) -> Result<()> {
    host.route("traffic control", |socket| {
        first(socket.batch(batch)?.into_iter().filter(|error| !error.is_exists()).collect())
    })
}

fn clsact(link: u32) -> Message {
    Qdisc::Clsact.add(link, Handle::CLSACT, Handle::new(0xffff, 0))
}

impl ShapingState {
    /// The requests that make a class in both directions.
    fn add_class(&self, index: u16, rates: NetworkQos) -> Batch {
        let priority = match rates.priority {
            Priority::High => 1,
            Priority::Normal => 3,
            Priority::Low => 5,
        };
        let add = |(link, way): (u32, Bandwidth)| {
            // HTB needs a rate, and with it no connection starves to death.
            let rate = way.promised.max(self.rate / 1000).max(8000).min(self.rate);
            let queue = Qdisc::Fifo(bytes(self.rate, 20, 256 << 10));
            [
                HtbClass { rate, ceiling: self.rate, priority }.add(link, ROOT_CLASS, class(index)),
                queue.add(link, class(index), Handle::ANY),
            ]
        };
        self.links.into_iter().zip([rates.outward, rates.inward]).flat_map(add).collect()
    }

    /// The index of a sandbox. One with a class gets its own at the first call.
    fn index(&mut self, host: &Host, id: &SandboxId, rates: NetworkQos) -> Result<u16> {
        if (rates.inward.promised, rates.outward.promised, rates.priority) == (0, 0, Priority::Normal) {
            return Ok(UNCLASSIFIED_INDEX);
        }
        if let Some((index, _)) = self.indexes.iter().find(|(_, owner)| *owner == id) {
            return Ok(*index);
        }
        let index =
            (UNCLASSIFIED_INDEX + 1..u16::MAX - FIRST_CLASS).find(|index| !self.indexes.contains_key(index));
        let index = index
            .ok_or_else(|| NetworkError::Refused("this node has no room for another class".to_owned()))?;
        self.indexes.insert(index, id.clone());
        send(host, self.add_class(index, rates)).map(|()| index)
    }

    /// Leads the packets of one veth pair to the class of its sandbox.
    fn lead(&mut self, host: &Host, id: &SandboxId, rates: NetworkQos, veth: u32) -> Result<()> {
        let index = self.index(host, id, rates)?;
        let (tag, divert) = (
            load(Rule::Tag(index))?,
            load(Rule::Divert { from: EXTERNAL_INDEX, to: index, through: self.links[1] })?,
        );
        send(
            host,
            vec![
                clsact(veth),
                tag.add(place(veth, Handle::INGRESS)),
                divert.add(place(veth, Handle::EGRESS)),
            ],
        )
    }
}

impl Shaping {
    fn lock(&self) -> MutexGuard<'_, Option<ShapingState>> {
        self.0.lock()
    }

    /// Makes the kernel match the settings, whatever an earlier daemon has left. After an error nothing is promised.
    pub fn open(
        &self,
        host: &Host,
        wanted: Option<&LinkRate>,
        address: Option<IpAddr>,
        sandboxes: &[SandboxRecord],
    ) -> Result<()> {
        self.take_down(host, sandboxes)?;
        let Some(wanted) = wanted else { return Ok(()) };
        let link = match &wanted.link {
            Some(name) => {
                host.link(name)?.ok_or_else(|| NetworkError::Invalid(format!("there is no link {name}")))?
            }
            None => host.uplink(address)?.ok_or_else(|| {
                NetworkError::Invalid("this node has no default route: name the link".to_owned())
            })?,
        };
        let built = build(host, &link, wanted.rate, sandboxes);
        // The first error says more than a second one.
        *self.lock() = Some(built.inspect_err(|_| drop(self.take_down(host, sandboxes)))?);
        Ok(())
    }

    /// Removes the shaping of the link. Limits stay.
    pub fn take_down(&self, host: &Host, sandboxes: &[SandboxRecord]) -> Result<()> {
        *self.lock() = None;
        // The ifb is made first and goes last. Its alias names the link.
        let Some(ifb) = host.link(&ifb_name(host))? else { return Ok(()) };
        host.route("traffic control", |socket| {
            let links = socket.links()?;
            let is_veth = |link: &&Link| {
                sandboxes.iter().flat_map(|record| &record.endpoints).any(|e| e.link == link.name)
            };
            let of_veths = links.iter().filter(is_veth).flat_map(|link| {
                [Handle::INGRESS, Handle::EGRESS].map(|side| place(link.index, side).delete())
            });
            let of_link = links.iter().filter(|link| link.name == ifb.alias);
            let of_link = of_link.flat_map(|link| {
                [place(link.index, Handle::INGRESS).delete(), qdisc::delete(link.index, Handle::ROOT, QDISC)]
            });
            // The kernel refuses only what is not there, or is not ours.
            socket.batch(of_veths.chain(of_link).collect())?;
            socket.delete_links(std::slice::from_ref(&ifb.name))
        })
    }

    /// So many bits a second can be promised in each direction.
    pub fn reservable(&self) -> Option<u64> {
        self.lock().as_ref().map(|shared| shared.rate - shared.rate / RESERVED_SHARE_DIVISOR * 2)
    }

    /// Shapes a new endpoint. `inside` is a socket of its sandbox.
    pub fn plug(
        &self,
        host: &Host,
        inside: &mut Socket,
        id: &SandboxId,
        rates: NetworkQos,
        endpoint: &EndpointRecord,
    ) -> Result<()> {
        let mut shared = self.lock();
        let has_numbers = rates.has_numbers();
        if !has_numbers && shared.is_none() {
            return Ok(());
        }
        let Some(veth) =
            (!endpoint.link.is_empty()).then(|| host.link(&endpoint.link)).transpose()?.flatten()
        else {
            let network = &endpoint.endpoint.network_name;
            let reason = format!(
                "the rates of a class can't be kept in network {network}: that needs a bridge or an overlay network"
            );
            return if has_numbers { Err(NetworkError::Refused(reason)) } else { Ok(()) };
        };
        let limit = |link, way: Bandwidth| {
            let burst = bytes(way.limit, 10, 16 << 10);
            let bucket =
                Qdisc::Tbf { rate: way.limit, burst, limit: burst + bytes(way.limit, 50, 128 << 10) };
            (way.limit > 0).then(|| bucket.add(link, Handle::ROOT, QDISC))
        };
        limit(veth.index, rates.inward).map_or(Ok(()), |request| send(host, vec![request]))?;
        limit(veth.parent, rates.outward)
            .map_or(Ok(()), |request| inside.request(request))
            .map_err(kernel("of a sandbox"))?;
        match &mut *shared {
            Some(shared) => shared.lead(host, id, rates, veth.index),
            None if rates.inward.promised + rates.outward.promised == 0 => Ok(()),
            None => Err(NetworkError::Refused(
                "this node can't promise a rate: its daemon has no --network-rate".to_owned(),
            )),
        }
    }

    /// Removes the classes of a sandbox.
    pub fn forget(&self, host: &Host, id: &SandboxId) -> Result<()> {
        let mut shared = self.lock();
        let Some(shared) = &mut *shared else { return Ok(()) };
        let gone = shared.indexes.extract_if(.., |_, owner| owner == id);
        let batch: Batch = gone
            .flat_map(|(index, _)| shared.links.map(|link| qdisc::delete_class(link, class(index))))
            .collect();
        if batch.is_empty() { Ok(()) } else { send(host, batch) }
    }
}

fn ifb_name(host: &Host) -> String {
    host.own_name("in")
}

fn build(host: &Host, link: &Link, rate: u64, sandboxes: &[SandboxRecord]) -> Result<ShapingState> {
    let name = ifb_name(host);
    let htb = Qdisc::Htb { default: FIRST_CLASS + NODE_INDEX };
    let ifb = host.route(&link.name, |socket| {
        socket.request(NewLink::new(&name, Kind::Ifb).message())?;
        let ifb = socket.link(&name)?.map_or(0, |ifb| ifb.index);
        socket
            .request(change(ifb, Change { up: Some(true), alias: Some(&link.name), ..Change::default() }))?;
        // This fails if the administrator has given the link a discipline.
        [link.index, ifb]
            .into_iter()
            .try_for_each(|link| socket.request(htb.add(link, Handle::ROOT, QDISC)))
            .map(|()| ifb)
    })?;
    let mut shared = ShapingState { rate, links: [link.index, ifb], indexes: BTreeMap::new() };
    let (choose, tag) = (load(Rule::Choose(class(0)))?, load(Rule::Tag(EXTERNAL_INDEX))?);
    let whole = HtbClass { rate, ceiling: rate, priority: 0 };
    let kept = Bandwidth { promised: rate / RESERVED_SHARE_DIVISOR, limit: 0 };
    let mut batch: Batch = shared.links.iter().map(|link| whole.add(*link, QDISC, ROOT_CLASS)).collect();
    batch.extend([NODE_INDEX, UNCLASSIFIED_INDEX].into_iter().flat_map(|index| {
        shared.add_class(index, NetworkQos { inward: kept, outward: kept, ..NetworkQos::default() })
    }));
    batch.extend(shared.links.map(|link| choose.add(place(link, QDISC))));
    batch.extend([clsact(link.index), tag.add(place(link.index, Handle::INGRESS))]);
    send(host, batch)?;
    for record in sandboxes {
        for endpoint in record.endpoints.iter().filter(|endpoint| !endpoint.link.is_empty()) {
            let Some(veth) = host.link(&endpoint.link)? else { continue };
            shared.lead(host, &record.spec.id, record.spec.rates, veth.index)?;
        }
    }
    Ok(shared)
}
