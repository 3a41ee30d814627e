//! Bandwidth guarantees and limits (docs/guides/qos-classes.md).
//!
//! A **limit** is a token bucket at each end of a container's veth pair, and needs no node configuration.
//!
//! A **guarantee** is an HTB class on the node's link, whose capacity must be configured. Classifiers tag
//! each packet with its container's index:
//!
//! ```text
//! out: container ─► veth: tag n ─► bridge, tunnel, NAT ─► link: HTB, class n
//! in:  link: tag OUTSIDE ─► NAT, tunnel, bridge ─► veth: OUTSIDE becomes n ─► ifb: HTB, class n ─► container
//! ```
//!
//! Incoming packets are shaped at the veth because their container is not known any earlier. TCP congestion
//! control then slows the sender. Traffic between containers on the same node bypasses both HTB qdiscs.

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

/// Major number of Gantry's qdiscs, also used as the priority of its classifiers.
const QDISC_MAJOR: u16 = 0x3a7;
const QDISC: Handle = Handle::new(QDISC_MAJOR, 0);
/// The HTB class that covers the link's full capacity.
const ROOT_CLASS: Handle = Handle::new(QDISC_MAJOR, 1);
/// Minor number of the class for index 0. Other indexes follow consecutively.
const FIRST_CLASS: u16 = 16;
/// HTB class index for the node's own traffic. Index 1 is reserved for incoming external traffic. Index 2 is
/// reserved for containers without a QoS class.
const NODE_INDEX: u16 = 0;
const EXTERNAL_INDEX: u16 = 1;
const UNCLASSIFIED_INDEX: u16 = 2;
/// Divisor that determines the reserved share of the link rate. One share (1/20) is reserved for the node's
/// own traffic, so that heartbeats always get through. A second share is reserved for containers without a
/// QoS class.
const RESERVED_SHARE_DIVISOR: u64 = 20;

/// Traffic shaping state for the node's link.
#[derive(Debug, Default)]
pub(crate) struct Shaping(Mutex<Option<ShapingState>>);

#[derive(Debug)]
struct ShapingState {
    rate: u64,
    /// Interface indexes of the link (egress) and the IFB device (ingress).
    links: [u32; 2],
    /// The sandbox that owns each class index.
    indexes: BTreeMap<u16, SandboxId>,
}

fn class(index: u16) -> Handle {
    Handle::new(QDISC_MAJOR, FIRST_CLASS + index)
}

fn place(link: u32, parent: Handle) -> AttachPoint {
    AttachPoint { link, parent, priority: QDISC_MAJOR }
}

/// Returns the number of bytes that a link transfers in `millis` milliseconds at `rate` bits per second. The
/// result is clamped to the range from `least` bytes to 256 MiB.
fn bytes(rate: u64, millis: u64, least: u32) -> u32 {
    (rate / 8000 * millis).clamp(least.into(), 256 << 20) as u32
}

fn load(rule: Rule) -> Result<Classifier> {
    Classifier::load(rule)
        .map_err(|error| NetworkError::Refused(format!("failed to load the BPF packet classifier: {error}")))
}

/// Sends a batch of traffic control requests, ignoring `EEXIST`.
fn send(host: &Host, batch: Batch) -> Result<()> {
    host.route("traffic control", |socket| {
        first(socket.batch(batch)?.into_iter().filter(|error| !error.is_exists()).collect())
    })
}

fn clsact(link: u32) -> Message {
    Qdisc::Clsact.add(link, Handle::CLSACT, Handle::new(0xffff, 0))
}

/// Tags the packets that arrive on a WireGuard device as external. Decryption loses the tag of the node's
/// link.
pub(crate) fn tag_incoming(socket: &mut Socket, link: u32) -> Result<()> {
    let tag = load(Rule::Tag(EXTERNAL_INDEX))?;
    let refused = socket.batch(vec![clsact(link), tag.add(place(link, Handle::INGRESS))]);
    let outcome = refused.and_then(|all| first(all.into_iter().filter(|error| !error.is_exists()).collect()));
    outcome.map_err(kernel("traffic control"))
}

impl ShapingState {
    /// Builds the requests that create an HTB class in both directions.
    fn add_class(&self, index: u16, rates: NetworkQos) -> Batch {
        let priority = match rates.priority {
            Priority::High => 1,
            Priority::Normal => 3,
            Priority::Low => 5,
        };
        let add = |(link, way): (u32, Bandwidth)| {
            // HTB requires a nonzero rate, which also prevents starvation.
            let rate = way.promised.max(self.rate / 1000).max(8000).min(self.rate);
            let queue = Qdisc::Fifo(bytes(self.rate, 20, 256 << 10));
            [
                HtbClass { rate, ceiling: self.rate, priority }.add(link, ROOT_CLASS, class(index)),
                queue.add(link, class(index), Handle::ANY),
            ]
        };
        self.links.into_iter().zip([rates.outward, rates.inward]).flat_map(add).collect()
    }

    /// Returns a sandbox's HTB class index. A sandbox with a bandwidth guarantee or a non-default priority is
    /// allocated its own index on first use. All other sandboxes share `UNCLASSIFIED_INDEX`.
    fn index(&mut self, host: &Host, id: &SandboxId, rates: NetworkQos) -> Result<u16> {
        if (rates.inward.promised, rates.outward.promised, rates.priority) == (0, 0, Priority::Normal) {
            return Ok(UNCLASSIFIED_INDEX);
        }
        if let Some((index, _)) = self.indexes.iter().find(|(_, owner)| *owner == id) {
            return Ok(*index);
        }
        let index =
            (UNCLASSIFIED_INDEX + 1..u16::MAX - FIRST_CLASS).find(|index| !self.indexes.contains_key(index));
        let index = index.ok_or_else(|| {
            NetworkError::Refused("this node has reached its maximum number of traffic classes".to_owned())
        })?;
        self.indexes.insert(index, id.clone());
        send(host, self.add_class(index, rates)).map(|()| index)
    }

    /// Attaches classifiers that direct a veth pair's traffic to its sandbox's class.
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

    /// Rebuilds traffic shaping from the configuration, replacing anything left by a previous daemon. On
    /// error, guarantees stay disabled.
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
            Some(name) => host
                .link(name)?
                .ok_or_else(|| NetworkError::Invalid(format!("link {name} does not exist")))?,
            None => host.uplink(address)?.ok_or_else(|| {
                NetworkError::Invalid(
                    "cannot choose a link for --network-rate because this node has no default route. Specify the link name in --network-rate".to_owned(),
                )
            })?,
        };
        let built = build(host, &link, wanted.rate, sandboxes);
        // Report the original error rather than a cleanup failure.
        *self.lock() = Some(built.inspect_err(|_| drop(self.take_down(host, sandboxes)))?);
        Ok(())
    }

    /// Removes shaping from the node's link. Per-container limits are kept.
    pub fn take_down(&self, host: &Host, sandboxes: &[SandboxRecord]) -> Result<()> {
        *self.lock() = None;
        // The IFB device is created first and deleted last. Its alias records the shaped link's name.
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
            // Individual deletions only fail for objects that are missing or not owned by Gantry.
            socket.batch(of_veths.chain(of_link).collect())?;
            socket.delete_links(std::slice::from_ref(&ifb.name))
        })
    }

    /// Returns the bandwidth that can be guaranteed in each direction, in bits per second.
    pub fn reservable(&self) -> Option<u64> {
        self.lock().as_ref().map(|shared| shared.rate - shared.rate / RESERVED_SHARE_DIVISOR * 2)
    }

    /// Applies limits and guarantees to a new endpoint. `inside` must be a socket in the sandbox's namespace.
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
                "cannot apply the bandwidth settings of the QoS class on network {network}. These settings \
                 only work on a bridge or an overlay network"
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
            .map_err(kernel("sandbox"))?;
        match &mut *shared {
            Some(shared) => shared.lead(host, id, rates, veth.index),
            None if rates.inward.promised + rates.outward.promised == 0 => Ok(()),
            None => Err(NetworkError::Refused(
                "this node cannot guarantee bandwidth because its daemon was started without --network-rate"
                    .to_owned(),
            )),
        }
    }

    /// Removes a sandbox's HTB traffic classes.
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
        // This fails if the administrator has already configured a root qdisc on the link.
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
