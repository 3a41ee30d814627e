//! Builds a cluster network's DNS zone from its containers, services and tasks. Performs no I/O.

use crate::resolver::protocol::{Zone, ZoneChange};
use gantry_model::overlay::{OverlayEndpoint, OverlayNetwork, ServiceVip};
use gantry_model::shared::Shared;
use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

/// Prefix that resolves a service name to its task addresses.
const TASKS_PREFIX: &str = "tasks.";

/// Builds the complete DNS zone for a network.
pub fn zone(network: &OverlayNetwork) -> Zone {
    part(network, |_| true, |_| true)
}

/// Computes the zone change between two states of a network, examining only the names that may differ.
pub fn change(old: &OverlayNetwork, new: &OverlayNetwork) -> ZoneChange {
    if old.name != new.name {
        return ZoneChange::between(&zone(old), &zone(new));
    }
    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for endpoint in differing(&old.endpoints, &new.endpoints) {
        names.extend(endpoint.names.iter().map(|name| lower(name)));
        addresses.extend(endpoint.addresses.iter().copied());
    }
    for service in differing(&old.services, &new.services) {
        names.extend(service.names().map(lower));
        addresses.extend(service.vips.iter().copied());
    }
    if names.is_empty() && addresses.is_empty() {
        return ZoneChange::default();
    }
    // A service resolves as both `NAME` and `tasks.NAME`, so a change to either name affects both.
    let affected: BTreeSet<&str> = names.iter().map(|name| without_tasks(name)).collect();
    // This runs for every name in the network, and checking the last byte cheaply rules out most of them.
    let ending = |name: &str| usize::from(name.as_bytes().last().map_or(0, u8::to_ascii_lowercase));
    let mut endings = [false; 256];
    affected.iter().for_each(|name| endings[ending(name)] = true);
    let is_affected = |name: &str| endings[ending(name)] && affected.contains(without_tasks(&lower(name)));
    let has = |address: &IpAddr| addresses.contains(address);
    ZoneChange::between(&part(old, is_affected, has), &part(new, is_affected, has))
}

/// Returns the items that appear in only one of the two lists, compared by pointer identity. The lists
/// usually differ only by a few items in the middle.
fn differing<'l, T>(old: &'l [Shared<T>], new: &'l [Shared<T>]) -> impl Iterator<Item = &'l Shared<T>> {
    let same = |(a, b): &(&Shared<T>, &Shared<T>)| a.is_same(b);
    let begin = old.iter().zip(new).take_while(same).count();
    let (old, new) = (&old[begin..], &new[begin..]);
    let end = old.iter().rev().zip(new.iter().rev()).take_while(same).count();
    let (old, new) = (&old[..old.len() - end], &new[..new.len() - end]);
    let place = |item: &Shared<T>| std::ptr::from_ref::<T>(item);
    let (before, now): (HashSet<_>, HashSet<_>) =
        (old.iter().map(place).collect(), new.iter().map(place).collect());
    let gone = old.iter().filter(move |item| !now.contains(&place(item)));
    gone.chain(new.iter().filter(move |item| !before.contains(&place(item))))
}

/// Strips all `tasks.` prefixes. Avoids `trim_start_matches`, which builds a searcher on every call.
fn without_tasks(mut name: &str) -> &str {
    while let Some(rest) = name.strip_prefix(TASKS_PREFIX) {
        name = rest;
    }
    name
}

fn lower(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

/// Builds part of a network's DNS zone. `is_named` selects the names to include, and `has` selects the
/// addresses that get reverse records.
fn part(network: &OverlayNetwork, is_named: impl Fn(&str) -> bool, has: impl Fn(&IpAddr) -> bool) -> Zone {
    let mut zone = Zone::default();
    for endpoint in &network.endpoints {
        add_container(&mut zone, endpoint, &network.name, &is_named, &has);
    }
    for service in &network.services {
        add_service(&mut zone, service, &network.name, &is_named, &has);
    }
    zone
}

fn add_container(
    zone: &mut Zone,
    endpoint: &OverlayEndpoint,
    network: &str,
    is_named: &impl Fn(&str) -> bool,
    has: &impl Fn(&IpAddr) -> bool,
) {
    for name in endpoint.names.iter().filter(|name| is_named(name)) {
        zone.names.entry(name.to_ascii_lowercase()).or_default().extend(&endpoint.addresses);
    }
    if let Some(first) = endpoint.names.first() {
        let held = endpoint.addresses.iter().filter(|address| has(address));
        zone.reverse.extend(held.map(|address| (*address, format!("{first}.{network}"))));
    }
}

fn add_service(
    zone: &mut Zone,
    service: &ServiceVip,
    network: &str,
    is_named: &impl Fn(&str) -> bool,
    has: &impl Fn(&IpAddr) -> bool,
) {
    let answer = if service.vips.is_empty() { &service.backends } else { &service.vips };
    for name in service.names().filter(|name| is_named(name)) {
        for (called, answer) in
            [(name.to_owned(), answer), (format!("{TASKS_PREFIX}{name}"), &service.backends)]
        {
            // If a service and a container have the same name, the service wins.
            let addresses = zone.names.entry(called.to_ascii_lowercase()).or_default();
            if *name == service.name {
                addresses.clone_from(answer);
            } else {
                addresses.extend(answer);
            }
        }
    }
    let own = service.vips.iter().filter(|vip| has(vip));
    let first = service.names().next().unwrap_or_default();
    zone.reverse.extend(own.map(|vip| (*vip, format!("{first}.{network}"))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NetworkId, ServiceId};
    use std::net::Ipv4Addr;

    fn address(n: u32) -> IpAddr {
        Ipv4Addr::from(0x0a00_0000 + n).into()
    }

    fn endpoint(n: u32, name: &str) -> Shared<OverlayEndpoint> {
        OverlayEndpoint {
            addresses: vec![address(n)],
            node_address: Ipv4Addr::LOCALHOST.into(),
            names: vec![format!("task{n}"), name.to_owned()],
            is_lost: None,
        }
        .into()
    }

    fn service(n: u32, name: &str, alias: &str, backends: &[u32]) -> Shared<ServiceVip> {
        ServiceVip {
            service_id: ServiceId::default(),
            name: name.to_owned(),
            aliases: vec![alias.to_owned()],
            vips: if n == 0 { vec![] } else { vec![address(n)] },
            backends: backends.iter().map(|n| address(*n)).collect(),
            leaving: vec![],
            hides_name: false,
            wakes: false,
        }
        .into()
    }

    fn network(endpoints: &[&Shared<OverlayEndpoint>], services: &[&Shared<ServiceVip>]) -> OverlayNetwork {
        OverlayNetwork {
            id: NetworkId::default(),
            name: "net".into(),
            team: None,
            vni: 1,
            subnets: vec![],
            gateways: vec![],
            mtu: None,
            internal: false,
            encrypted: false,
            ingress: false,
            endpoints: endpoints.iter().map(|item| (*item).clone()).collect(),
            services: services.iter().map(|item| (*item).clone()).collect(),
        }
    }

    #[test]
    fn changes_make_the_new_names_of_the_old_though_containers_and_services_share_them() {
        let (a, b) = (endpoint(1, "Web"), endpoint(2, "tasks.db"));
        let web = service(11, "web", "Front", &[1]);
        let db = service(0, "db", "front", &[1, 2]);
        let more = service(0, "db", "store", &[2]);
        let all = [
            network(&[], &[]),
            network(&[&a, &b], &[]),
            network(&[&a, &b], &[&web]),
            network(&[&a, &b], &[&db, &web]),
            network(&[&b], &[&more, &web]),
            network(&[&endpoint(1, "db"), &b], &[&more]),
        ];
        for (old, new) in all.iter().flat_map(|old| all.iter().map(move |new| (old, new))) {
            let mut names = zone(old);
            change(old, new).apply(&mut names);
            assert_eq!(names, zone(new), "from {old:?}");
        }
    }
}
