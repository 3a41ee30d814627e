//! Name resolution from the point of view of a sandbox. Performs no I/O.

use super::protocol::{EndpointNames, SandboxNames, Zone, ZoneChange};
use gantry_model::id::{NetworkId, SandboxId};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

/// The resolver's database of sandbox and cluster names.
#[derive(Debug, Default)]
pub struct Names {
    sandboxes: HashMap<SandboxId, SandboxNames>,
    /// Addresses of local sandboxes, keyed by network, name and sandbox.
    local: HashMap<NetworkId, HashMap<String, BTreeMap<SandboxId, Vec<IpAddr>>>>,
    reverse: HashMap<NetworkId, HashMap<IpAddr, String>>,
    cluster: BTreeMap<NetworkId, Zone>,
    turn: usize,
}

/// The result of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The addresses that the name resolves to. Empty for a service without tasks.
    Addresses(Vec<IpAddr>),
    /// The name does not belong to a container or service visible to the sandbox.
    Unknown,
}

impl Names {
    /// Registers a sandbox's DNS configuration, replacing any previous configuration for that sandbox.
    pub fn add(&mut self, sandbox: SandboxNames) {
        self.remove(&sandbox.id);
        for place in &sandbox.networks {
            if place.addresses.is_empty() {
                continue;
            }
            let names = self.local.entry(place.network.clone()).or_default();
            for name in &place.names {
                let holders = names.entry(name.to_ascii_lowercase()).or_default();
                holders.insert(sandbox.id.clone(), place.addresses.clone());
            }
            if let Some(first) = place.names.first() {
                let name = format!("{first}.{}", place.network_name);
                let reverse = self.reverse.entry(place.network.clone()).or_default();
                reverse.extend(place.addresses.iter().map(|address| (*address, name.clone())));
            }
        }
        self.sandboxes.insert(sandbox.id.clone(), sandbox);
    }

    /// Removes a sandbox and its names.
    pub fn remove(&mut self, id: &SandboxId) {
        let Some(sandbox) = self.sandboxes.remove(id) else { return };
        for place in &sandbox.networks {
            if let Some(names) = self.local.get_mut(&place.network) {
                for name in &place.names {
                    let name = name.to_ascii_lowercase();
                    if let Some(holders) = names.get_mut(&name) {
                        holders.remove(id);
                        if holders.is_empty() {
                            names.remove(&name);
                        }
                    }
                }
                if names.is_empty() {
                    self.local.remove(&place.network);
                }
            }
            if let Some(reverse) = self.reverse.get_mut(&place.network) {
                reverse.retain(|address, _| !place.addresses.contains(address));
                if reverse.is_empty() {
                    self.reverse.remove(&place.network);
                }
            }
        }
    }

    /// Replaces the DNS zones of the cluster networks.
    pub fn set_cluster(&mut self, zones: BTreeMap<NetworkId, Zone>) {
        self.cluster = zones;
    }

    /// Applies changes to the DNS zones of the cluster networks.
    pub fn change_cluster(&mut self, changes: BTreeMap<NetworkId, Option<ZoneChange>>) {
        for (network, change) in changes {
            match change {
                Some(change) => change.apply(self.cluster.entry(network).or_default()),
                None => drop(self.cluster.remove(&network)),
            }
        }
    }

    /// Returns the IDs of all sandboxes.
    pub fn sandboxes(&self) -> Vec<SandboxId> {
        self.sandboxes.keys().cloned().collect()
    }

    /// Returns a sandbox's DNS configuration, if it is registered.
    pub fn sandbox(&self, id: &SandboxId) -> Option<&SandboxNames> {
        self.sandboxes.get(id)
    }

    /// Resolves a DNS name for a sandbox by searching the sandbox's networks in order. The name can be a link
    /// alias, a plain name or `NAME.NETWORK`. The names of the sandbox's own team come first, on all
    /// networks. If the name has several addresses, their order is rotated on each call.
    pub fn lookup(&mut self, sandbox: &SandboxId, name: &str) -> Lookup {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let Some(from) = self.sandboxes.get(sandbox) else { return Lookup::Unknown };
        let find = |place: &EndpointNames, suffix: &str| {
            let bare = name
                .strip_suffix(&place.network_name.to_ascii_lowercase())
                .and_then(|rest| rest.strip_suffix('.'));
            let link = place.links.get(&name).map(String::as_str);
            [link, Some(name.as_str()), bare].into_iter().flatten().find_map(|name| {
                let name = format!("{name}{suffix}");
                self.own(place, &name).or_else(|| self.in_network(&place.network, &name))
            })
        };
        let mut foreign = from.networks.iter().filter(|place| !place.suffix.is_empty());
        let found = from.networks.iter().find_map(|place| find(place, &place.suffix));
        let found = found.or_else(|| foreign.find_map(|place| find(place, "")));
        let Some(mut addresses) = found else { return Lookup::Unknown };
        if !addresses.is_empty() {
            self.turn = self.turn.wrapping_add(1);
            let turn = self.turn % addresses.len();
            addresses.rotate_left(turn);
        }
        Lookup::Addresses(addresses)
    }

    /// Resolves a task's own service alias to the task's addresses instead of the virtual IP. Applies only if
    /// the task is the service's only task. Applications often listen on the address of their own name, and
    /// binding to a virtual IP would fail.
    fn own(&self, place: &EndpointNames, name: &str) -> Option<Vec<IpAddr>> {
        let is_called = place.names.iter().any(|own| own.eq_ignore_ascii_case(name));
        let tasks = self.cluster.get(&place.network)?.names.get(&format!("tasks.{name}"))?;
        (is_called && tasks.len() <= place.addresses.len()).then(|| place.addresses.clone())
    }

    fn in_network(&self, network: &NetworkId, name: &str) -> Option<Vec<IpAddr>> {
        let cluster = self.cluster.get(network).and_then(|zone| zone.names.get(name));
        let local = self.local.get(network).and_then(|names| names.get(name));
        // Cluster records take precedence, so that a service's virtual IP is not mixed with its local
        // containers' addresses. Local records cover containers that the cluster does not know about yet.
        match (cluster, local) {
            (Some(cluster), _) => Some(cluster.clone()),
            (None, Some(local)) => {
                let mut all: Vec<IpAddr> = local.values().flatten().copied().collect();
                all.dedup();
                Some(all)
            }
            (None, None) => None,
        }
    }

    /// Performs a reverse lookup of `address` on the sandbox's networks.
    pub fn reverse(&self, sandbox: &SandboxId, address: IpAddr) -> Option<String> {
        let from = self.sandboxes.get(sandbox)?;
        from.networks.iter().find_map(|place| {
            let local = self.reverse.get(&place.network).and_then(|names| names.get(&address));
            let cluster = || self.cluster.get(&place.network).and_then(|zone| zone.reverse.get(&address));
            local.or_else(cluster).cloned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> SandboxId {
        SandboxId::parse(text).expect("an id")
    }

    fn network_id(text: &str) -> NetworkId {
        NetworkId::parse(text).expect("an id")
    }

    fn sandbox(sandbox: &str, network: &str, last: u8, names: &[&str]) -> SandboxNames {
        SandboxNames {
            id: id(sandbox),
            networks: vec![EndpointNames {
                network: network_id(network),
                network_name: format!("{network}-name"),
                addresses: vec![four(last), six(last)],
                names: names.iter().map(|name| (*name).to_owned()).collect(),
                suffix: String::new(),
                links: BTreeMap::new(),
            }],
            servers: vec![],
            zones: BTreeMap::new(),
        }
    }

    fn four(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn six(last: u8) -> IpAddr {
        IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, u16::from(last)])
    }

    /// Returns the last byte of each address, which is the same for IPv4 and IPv6.
    fn addresses(lookup: Lookup) -> Vec<u8> {
        match lookup {
            Lookup::Addresses(all) => {
                let mut last: Vec<u8> = (1..=255).filter(|last| all.contains(&four(*last))).collect();
                last.retain(|last| all.contains(&six(*last)));
                assert_eq!(last.len() * 2, all.len(), "{all:?}");
                last
            }
            Lookup::Unknown => vec![0],
        }
    }

    #[test]
    fn a_name_is_seen_in_its_own_networks_only() {
        let mut names = Names::default();
        names.add(sandbox("a", "n1", 2, &["web", "Alias"]));
        names.add(sandbox("b", "n1", 3, &["db", "alias"]));
        names.add(sandbox("c", "n2", 4, &["other"]));
        assert_eq!(addresses(names.lookup(&id("a"), "DB.")), [3]);
        assert_eq!(addresses(names.lookup(&id("a"), "alias")), [2, 3]);
        assert_eq!(addresses(names.lookup(&id("a"), "db.n1-name")), [3]);
        let mut linked = sandbox("d", "n1", 5, &["app"]);
        linked.networks[0].links =
            [("database".to_owned(), "db".to_owned()), ("gone".to_owned(), "x".to_owned())].into();
        names.add(linked);
        assert_eq!(addresses(names.lookup(&id("d"), "Database")), [3]);
        assert_eq!(names.lookup(&id("d"), "gone"), Lookup::Unknown);
        assert_eq!(names.lookup(&id("a"), "database"), Lookup::Unknown, "a link is its container's alone");
        assert_eq!(names.lookup(&id("c"), "db"), Lookup::Unknown);
        for address in [four(3), six(3)] {
            assert_eq!(names.reverse(&id("a"), address), Some("db.n1-name".into()));
        }
        names.remove(&id("b"));
        assert_eq!(addresses(names.lookup(&id("a"), "alias")), [2]);
        assert_eq!(names.lookup(&id("a"), "db"), Lookup::Unknown);
        assert_eq!((names.reverse(&id("a"), four(3)), names.reverse(&id("a"), six(3))), (None, None));
    }

    #[test]
    fn addresses_come_in_turn() {
        let mut names = Names::default();
        names.add(sandbox("a", "n1", 2, &["x"]));
        names.add(sandbox("b", "n1", 3, &["x"]));
        assert_ne!(names.lookup(&id("a"), "x"), names.lookup(&id("a"), "x"));
    }

    #[test]
    fn a_service_without_tasks_is_known() {
        let mut names = Names::default();
        names.add(sandbox("a", "n1", 2, &["x"]));
        let zone = Zone { names: [("tasks.web".to_owned(), vec![])].into(), reverse: BTreeMap::new() };
        names.set_cluster([(network_id("n1"), zone)].into());
        assert_eq!(names.lookup(&id("a"), "tasks.web"), Lookup::Addresses(vec![]));
    }

    #[test]
    fn the_only_task_of_a_service_can_listen_at_its_name() {
        let mut names = Names::default();
        names.add(sandbox("a", "n1", 2, &["c1", "web"]));
        names.add(sandbox("b", "n1", 3, &["c2"]));
        let mut with = |tasks: Vec<IpAddr>| {
            let service = [("web".to_owned(), vec![four(100)]), ("tasks.web".to_owned(), tasks)];
            let zone = Zone { names: service.into(), reverse: BTreeMap::new() };
            names.set_cluster([(network_id("n1"), zone)].into());
            [names.lookup(&id("a"), "web"), names.lookup(&id("b"), "web")]
        };
        let vip = || Lookup::Addresses(vec![four(100)]);
        let [own, others] = with(vec![]);
        assert_eq!((addresses(own), others), (vec![2], vip()), "it does not serve yet");
        let [own, others] = with(vec![four(2), six(2)]);
        assert_eq!((addresses(own), others), (vec![2], vip()));
        assert_eq!(with(vec![four(2), six(2), four(4), six(4)]), [vip(), vip()]);
    }

    #[test]
    fn a_service_goes_before_the_alias_of_a_container_here() {
        let mut names = Names::default();
        names.add(sandbox("a", "n1", 2, &["c1", "web"]));
        let vip = four(100);
        let zone = Zone { names: [("web".to_owned(), vec![vip])].into(), reverse: BTreeMap::new() };
        names.set_cluster([(network_id("n1"), zone)].into());
        assert_eq!(names.lookup(&id("a"), "web"), Lookup::Addresses(vec![vip]));
        assert_eq!(addresses(names.lookup(&id("a"), "c1")), [2]);
    }
}
