//! Builds the nftables rules for service virtual IPs. Performs no I/O.
//!
//! Virtual IPs are translated in the *client's* namespace, so the backend sees the client's address and
//! replies need no extra hop. All services share two sets ([`crate::load_balance`]), so changing one service
//! only writes that service's elements. Each address family has its own table, because `nft` 1.0 cannot print
//! such a map in an `inet` table.

use crate::firewall::{FAMILIES, TCP, UDP};
use crate::load_balance::{self, Counts};
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::ip_bytes;
use gantry_linux::nft::expr::{R0, Unreachable};
use gantry_linux::nft::{ChainKind, Element, Expr, Family, Hook, Rule, Set, SetRef, Transaction, Type};
use gantry_model::id::NetworkId;
use gantry_model::overlay::{OverlayNetwork, ServiceVip};
use gantry_model::shared::Shared;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Name of the map from (virtual IP, load-balancing slot) to backend address.
const BACKENDS_MAP: &str = "backends";
/// The set of virtual IPs with no backends.
const IDLE_SET: &str = "idle";
/// Name of the load-balancing chain. Services with the same number of backends share one rule.
const BALANCE_CHAIN: &str = "output";

/// The backends of each virtual IP on a network, shared by all of its sandboxes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Services {
    by_address: BTreeMap<IpAddr, Backends>,
    /// The backend counts in use by services, for IPv4 (index 0) and IPv6 (index 1). All services with the
    /// same number of backends share one load-balancing rule.
    counts: [Counts; 2],
    /// Whether the network has any IPv4 virtual IPs (index 0) and any IPv6 virtual IPs (index 1).
    families: [bool; 2],
}

/// The backends of a virtual IP.
#[derive(Debug, Clone)]
struct Backends(Shared<ServiceVip>);

impl PartialEq for Backends {
    fn eq(&self, other: &Self) -> bool {
        let (a, b) = (&self.0, &other.0);
        a.is_same(b) || (&a.backends, &a.leaving, a.wakes) == (&b.backends, &b.leaving, b.wakes)
    }
}

impl Eq for Backends {}

impl Backends {
    /// Returns the deduplicated backends in the same address family as `vip`.
    fn of_family(backends: &[IpAddr], vip: IpAddr) -> Vec<IpAddr> {
        let mut backends: Vec<IpAddr> =
            backends.iter().filter(|ip| ip.is_ipv6() == vip.is_ipv6()).copied().collect();
        backends.sort_unstable();
        backends.dedup();
        backends
    }

    /// Returns the backends that accept new connections.
    fn serving(&self, vip: IpAddr) -> Vec<IpAddr> {
        Self::of_family(&self.0.backends, vip)
    }

    fn serves(&self, backend: IpAddr) -> bool {
        self.0.backends.contains(&backend)
    }

    /// Returns whether `backend` is serving or draining.
    fn has(&self, backend: IpAddr) -> bool {
        self.serves(backend) || self.0.leaving.contains(&backend)
    }

    fn elements(&self, vip: IpAddr) -> (&'static str, Vec<Element>) {
        let (serving, vip) = (self.serving(vip), ip_bytes(vip));
        if serving.is_empty() {
            // Connections to a service that wakes on demand are left untranslated, so they reach the virtual
            // IP on the node's bridge.
            let refused = (!self.0.wakes).then_some(Element { key: vip, value: None });
            return (IDLE_SET, refused.into_iter().collect());
        }
        let targets: Vec<Vec<u8>> = serving.into_iter().map(ip_bytes).collect();
        (BACKENDS_MAP, load_balance::elements(&vip, &targets))
    }
}

impl Services {
    /// Indexes a network's services by virtual IP.
    pub fn from_network(network: &OverlayNetwork) -> Self {
        let by_address = network
            .services
            .iter()
            .flat_map(|service| service.vips.iter().map(move |vip| (*vip, Backends(service.clone()))));
        Self::new(by_address.collect())
    }

    fn new(by_address: BTreeMap<IpAddr, Backends>) -> Self {
        let counts = [false, true].map(|six| {
            let of_family = by_address.iter().filter(|(vip, _)| vip.is_ipv6() == six);
            load_balance::counts(of_family.map(|(vip, backends)| backends.serving(*vip).len()))
        });
        let families = [false, true].map(|six| by_address.keys().any(|vip| vip.is_ipv6() == six));
        Self { by_address, counts, families }
    }
}

/// The content of a sandbox's table: the services of each of its networks.
#[derive(Debug, Clone, Default)]
pub struct VipRules(BTreeMap<NetworkId, Arc<Services>>);

impl VipRules {
    /// Creates the rules for a set of networks, skipping those with no virtual IPs.
    pub fn new(networks: impl Iterator<Item = (NetworkId, Arc<Services>)>) -> Self {
        Self(networks.filter(|(_, services)| !services.by_address.is_empty()).collect())
    }

    /// Returns whether there are no services.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether both values share the same `Arc` for each network. Comparing pointers is cheap, but
    /// returns `false` for equal rules that were allocated separately.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(a, b)| a.0 == b.0 && Arc::ptr_eq(a.1, b.1))
    }

    /// Returns whether any service has a virtual IP in `family`.
    pub fn has(&self, family: Family) -> bool {
        self.0.values().any(|services| services.families[usize::from(family == Family::Ip6)])
    }

    fn services(&self, family: Family) -> impl Iterator<Item = (&IpAddr, &Backends)> {
        let all = self.0.values().flat_map(|services| &services.by_address);
        all.filter(move |(vip, _)| Family::for_ip(**vip) == family)
    }

    fn counts(&self, family: Family) -> Counts {
        let six = usize::from(family == Family::Ip6);
        self.0.values().flat_map(|services| services.counts[six].iter().copied()).collect()
    }

    /// Returns whether a conntrack entry points to a removed backend. For UDP, a draining backend already
    /// counts as removed. For TCP, a draining backend does not count as removed, so that open connections can
    /// finish.
    pub fn is_stale(&self, entry: &Entry) -> bool {
        self.leads_nowhere(entry.original.protocol, entry.original.destination, entry.reply.source)
    }

    fn leads_nowhere(&self, protocol: u8, vip: IpAddr, backend: IpAddr) -> bool {
        match self.0.values().find_map(|services| services.by_address.get(&vip)) {
            // The connection is being held or relayed by the node's reverse proxy.
            Some(now) if vip == backend && protocol != UDP && now.0.wakes => false,
            Some(now) if protocol == UDP => !now.serves(backend),
            Some(now) => !now.has(backend),
            // A NATed connection whose destination is not, or is no longer, a service VIP.
            None => vip != backend && !vip.is_loopback(),
        }
    }
}

/// The services that differ between two states of a network.
#[derive(Debug, Default, PartialEq, Eq)]
struct Difference {
    gone: Vec<(IpAddr, Backends)>,
    come: Vec<(IpAddr, Backends)>,
}

impl Difference {
    fn between(old: &Services, new: &Services) -> Self {
        let differs = |a: &Services, b: &Services| -> Vec<(IpAddr, Backends)> {
            let differing =
                a.by_address.iter().filter(|(vip, backends)| b.by_address.get(vip) != Some(backends));
            differing.map(|(vip, backends)| (*vip, backends.clone())).collect()
        };
        Self { gone: differs(old, new), come: differs(new, old) }
    }

    /// Returns whether a backend or service was removed, which may leave stale connections.
    fn loses(&self) -> bool {
        self.gone.iter().any(|(vip, was)| match self.come.iter().find(|(other, _)| other == vip) {
            None => true,
            Some((_, now)) => {
                was.0.backends.iter().any(|backend| !now.serves(*backend))
                    || was.0.leaving.iter().any(|backend| !now.has(*backend))
            }
        })
    }
}

/// An incremental update to a sandbox's tables.
#[derive(Debug)]
pub struct Update {
    old: VipRules,
    new: VipRules,
    /// One nftables transaction per address family, in the order of [`FAMILIES`].
    pub transactions: [Transaction; 2],
    /// Whether the update may leave stale conntrack entries.
    pub loses: bool,
}

/// A cache of computed table updates. Most sandboxes on a network need the same update, so the update is
/// computed only once. The table name is not part of the cache key, so all lookups must pass the same name.
#[derive(Debug, Default)]
pub struct Updates(Vec<Update>);

impl Updates {
    /// Returns the update from `old` to `new`, computing it if it is not cached.
    pub fn between(&mut self, name: &str, old: &VipRules, new: &VipRules) -> &Update {
        let known = self.0.iter().position(|update| update.old.is_same(old) && update.new.is_same(new));
        let place = known.unwrap_or_else(|| {
            self.0.push(Update::new(name, old, new));
            self.0.len() - 1
        });
        &self.0[place]
    }
}

impl Update {
    fn new(name: &str, old: &VipRules, new: &VipRules) -> Self {
        let networks: BTreeSet<&NetworkId> = old.0.keys().chain(new.0.keys()).collect();
        let none = Arc::default();
        let sides = networks.into_iter().map(|id| [old, new].map(|rules| rules.0.get(id).unwrap_or(&none)));
        let changed = sides.filter(|[old, new]| !Arc::ptr_eq(old, new));
        let differences: Vec<Difference> = changed.map(|[old, new]| Difference::between(old, new)).collect();
        Self {
            old: old.clone(),
            new: new.clone(),
            transactions: FAMILIES.map(|family| change(name, family, old, new, &differences)),
            loses: differences.iter().any(Difference::loses),
        }
    }
}

/// Whether a table may already exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingTable {
    /// No table exists.
    Nothing,
    /// A table with different contents may exist.
    Something,
}

/// Builds a transaction that creates a sandbox's table for one address family.
pub fn table(name: &str, family: Family, rules: &VipRules, before: ExistingTable) -> Transaction {
    let mut t = Transaction::new(family, name);
    if before == ExistingTable::Something {
        t.table().delete_table();
    }
    if !rules.has(family) {
        return t;
    }
    t.table();
    let set = |key, value| Set { key, value, verdicts: false, elements: vec![] };
    t.set(BACKENDS_MAP, &set(vec![family.address(), Type::Mark], vec![family.address()]));
    t.set(IDLE_SET, &set(vec![family.address()], vec![]));
    t.base_chain(BALANCE_CHAIN, ChainKind::Nat, Hook::Output, -100);
    t.base_chain("refuse", ChainKind::Filter, Hook::Output, 0);
    // Reject rather than drop, so that clients fail fast. A TCP reset also terminates connections whose
    // backend is gone, whereas TCP treats ICMP errors as transient.
    let lookup = Expr::Lookup { set: SetRef::Named(IDLE_SET.into()), key: R0, to: None, invert: false };
    let idle = Rule::new().load_daddr(family, R0).with(lookup);
    t.rule("refuse", &idle.clone().protocol(TCP).with(Expr::RejectTcp));
    t.rule("refuse", &idle.with(Expr::Reject(Unreachable::Host)));
    balance(&mut t, family, &rules.counts(family));
    let mut elements: BTreeMap<&str, Vec<Element>> = BTreeMap::new();
    for (vip, backends) in rules.services(family) {
        let (set, more) = backends.elements(*vip);
        elements.entry(set).or_default().extend(more);
    }
    for (set, elements) in elements {
        t.add_elements(set, &elements);
    }
    t
}

/// Builds a transaction that updates a table from `old` to `new`.
fn change(
    name: &str,
    family: Family,
    old: &VipRules,
    new: &VipRules,
    differences: &[Difference],
) -> Transaction {
    if !old.has(family) {
        return table(name, family, new, ExistingTable::Nothing);
    }
    if !new.has(family) {
        return table(name, family, new, ExistingTable::Something);
    }
    let mut t = Transaction::new(family, name);
    let ours = |(vip, _): &&(IpAddr, Backends)| Family::for_ip(*vip) == family;
    for (vip, backends) in differences.iter().flat_map(|difference| &difference.gone).filter(ours) {
        let (set, elements) = backends.elements(*vip);
        t.delete_elements(set, &elements);
    }
    for (vip, backends) in differences.iter().flat_map(|difference| &difference.come).filter(ours) {
        let (set, elements) = backends.elements(*vip);
        t.add_elements(set, &elements);
    }
    let counts = new.counts(family);
    if counts != old.counts(family) {
        t.flush_chain(BALANCE_CHAIN);
        balance(&mut t, family, &counts);
    }
    t
}

fn balance(t: &mut Transaction, family: Family, counts: &Counts) {
    for count in counts {
        let lookup =
            Expr::Lookup { set: SetRef::Named(BACKENDS_MAP.into()), key: R0, to: Some(R0), invert: false };
        let slot = load_balance::draw(*count, R0 + family.registers());
        let rule = Rule::new().load_daddr(family, R0).with(slot).with(lookup);
        t.rule(BALANCE_CHAIN, &rule.with(Expr::Dnat { family, address: R0, port: None }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 1, last])
    }

    fn service(vip: IpAddr, backends: Vec<IpAddr>, leaving: Vec<IpAddr>) -> (IpAddr, Backends) {
        let service = ServiceVip {
            service_id: gantry_model::id::ServiceId::default(),
            name: vip.to_string(),
            aliases: vec![],
            vips: vec![vip],
            backends,
            leaving,
            hides_name: false,
            wakes: false,
        };
        (vip, Backends(service.into()))
    }

    fn stopping(backends: &[u8], leaving: &[u8]) -> Services {
        let ips = |lasts: &[u8]| lasts.iter().map(|last| ip(*last)).collect();
        Services::new([service(ip(2), ips(backends), ips(leaving))].into())
    }

    fn services(backends: &[u8]) -> Services {
        stopping(backends, &[])
    }

    fn rules(services: Services) -> VipRules {
        VipRules::new([(NetworkId::parse("net").expect("id"), Arc::new(services))].into_iter())
    }

    #[test]
    fn tcp_stays_with_a_backend_that_was_told_to_stop_until_it_has_ended() {
        let stopping = stopping(&[6], &[5]);
        assert!(Difference::between(&services(&[5, 6]), &stopping).loses());
        assert!(Difference::between(&stopping, &services(&[6])).loses());
        let stale = |rules: &VipRules, protocol| rules.leads_nowhere(protocol, ip(2), ip(5));
        let stopping = rules(stopping);
        assert!(!stale(&stopping, TCP) && stale(&stopping, UDP));
        assert!(stale(&rules(services(&[6])), TCP));
    }

    #[test]
    fn a_lost_backend_is_noticed() {
        let loses = |old: &[u8], new: &[u8]| Difference::between(&services(old), &services(new)).loses();
        assert!(!loses(&[5], &[5, 6]));
        assert!(loses(&[5, 6], &[5]));
        assert!(Difference::between(&services(&[5]), &Services::default()).loses());
        assert!(!Difference::between(&Services::default(), &services(&[5])).loses());
    }

    /// The cost of an update, measured in bytes sent to the kernel, must not depend on the number of
    /// services.
    #[test]
    fn one_service_more_writes_as_much_among_a_thousand_as_among_ten() {
        let many = |count: u32| {
            let vip = |n: u32| IpAddr::from(std::net::Ipv4Addr::from(0x0a00_0000 + n));
            Services::new((1..=count).map(|n| service(vip(2 * n), vec![vip(2 * n + 1)], vec![])).collect())
        };
        let written = |count| {
            let (old, new) = (rules(many(count)), rules(many(count + 1)));
            Update::new("t", &old, &new).transactions[0].size()
        };
        assert_eq!(written(1000), written(10));
        assert!(written(1000) < 400, "{}", written(1000));
    }
}
