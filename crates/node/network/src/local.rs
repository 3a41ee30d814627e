//! Local networks: create, list, inspect, remove.

use crate::config::AddressPool;
use crate::definition;
use crate::drivers;
use crate::error::{NetworkError, Result};
use crate::id::random_bytes;
use crate::ipam::{DEFAULT_IPAM, NULL_IPAM};
use crate::networks::{Inner, LocalNetworkState, Networks, addresses_of, bridge_link};
use crate::options;
use crate::settings;
use crate::store::SandboxRecord;
use gantry_linux::netns::NetNs;
use gantry_model::host_networks::HostNetworks;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::is_predefined;
use gantry_model::network::{IpamConfig, Network, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_model::subnet::unique_local;

/// A container attached to a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The container's sandbox.
    pub sandbox_id: SandboxId,
    /// The container's name.
    pub container_name: String,
    /// The container's endpoint on the network.
    pub endpoint: crate::sandbox::Endpoint,
}

impl Networks {
    /// Creates a local network and returns it with all defaults filled in.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or swarm-scoped, the name is in use, a subnet overlaps or none is free,
    /// or a kernel, plugin or file operation fails.
    pub fn create(&self, spec: NetworkSpec) -> Result<Network> {
        definition::check_name(&spec.name)?;
        if spec.driver == "overlay" || spec.scope == "swarm" {
            return Err(NetworkError::Refused(
                "cannot create an overlay network: this node is not a swarm manager".into(),
            ));
        }
        definition::check_new(&spec)?;
        if let Some(template) = spec.contradicted_template() {
            return Err(NetworkError::Invalid(format!(
                "network {} inherits its subnet and options from network {template}, so user specified \
                 configurations are not supported",
                spec.name
            )));
        }
        self.make(NetworkId::local_from_random(random_bytes()?), now(), spec, &self.foreign_networks(&[])?)
    }

    /// Imports a network from another engine and preserves the network's ID. The network's subnets may
    /// overlap the host's networks, because it was already in use alongside them.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid, the name or subnet conflicts with another network, or a kernel, plugin
    /// or file operation fails.
    pub fn import(&self, network: &Network) -> Result<()> {
        self.make(network.id.clone(), network.created.clone(), network.spec.clone(), &HostNetworks::default())
            .map(drop)
    }

    /// Creates this node's instance of a swarm-scoped network that uses a local driver, such as macvlan. The
    /// settings come from the configuration-only network that `network` references. Does nothing if the
    /// instance already exists.
    ///
    /// # Errors
    ///
    /// Fails if the configuration-only network is missing, the spec is invalid, the name or subnet is in use,
    /// or a kernel, plugin or file operation fails.
    pub fn adopt(&self, network: &Network) -> Result<()> {
        // A transfer changes the label of the team.
        let labels = &network.spec.labels;
        let replace = |labels| {
            let mut inner = self.lock();
            inner
                .networks
                .get_mut(&network.id)
                .map(|it| std::mem::replace(&mut it.network.spec.labels, labels))
        };
        match replace(labels.clone()) {
            Some(old) if old == *labels => return Ok(()),
            // With the old labels back in place, the next call writes the file again.
            Some(old) => return self.keep_networks().inspect_err(|_| drop(replace(old))),
            None => {}
        }
        self.make(
            network.id.clone(),
            network.created.clone(),
            network.spec.clone(),
            &self.foreign_networks(&[])?,
        )
        .map(drop)
    }

    /// Checks that a parent link exists on this node or can be created as a VLAN.
    ///
    /// # Errors
    ///
    /// Fails if neither the link nor its VLAN parent exists, or the lookup fails.
    pub fn check_parent_link(&self, name: &str) -> Result<()> {
        let base = crate::host::vlan_of(name).map_or(name, |(base, _)| base);
        match self.host.link(name)?.is_some() || self.host.link(base)?.is_some() {
            true => Ok(()),
            false => Err(NetworkError::Invalid(format!("the network's parent link {name} does not exist"))),
        }
    }

    /// Removes the networks created by [`Self::adopt`], except those in `keep` and those that a container
    /// still uses.
    pub fn retain_adopted(&self, keep: &[Network]) {
        let adopted = |local: &&LocalNetworkState| {
            local.network.spec.scope == "swarm" && !keep.iter().any(|kept| kept.id == local.network.id)
        };
        let gone: Vec<NetworkId> =
            self.lock().networks.values().filter(adopted).map(|local| local.network.id.clone()).collect();
        for id in gone {
            if let Err(error) = self.undefine(id.as_str()).map(|_| self.settle_network_later(&id)) {
                tracing::debug!(
                    network = %id,
                    cause = crate::chain(&error),
                    "failed to remove a cluster network that this node no longer needs"
                );
            }
        }
    }

    /// Creates a network whose subnets do not overlap the host subnets in `used`. On failure, releases any
    /// resources obtained from plugins.
    fn make(
        &self,
        id: NetworkId,
        created: String,
        spec: NetworkSpec,
        used: &HostNetworks,
    ) -> Result<Network> {
        let made = self.make_with_plugins(Network { id: id.clone(), created, spec }, used);
        if made.is_err() && !self.lock().networks.contains_key(&id) {
            self.settle_network(&id);
        }
        made
    }

    /// Creates a network. Plugins are called with no lock held.
    fn make_with_plugins(&self, mut network: Network, used: &HostNetworks) -> Result<Network> {
        let spec = &mut network.spec;
        check_name_is_free(&self.lock(), &spec.name)?;
        follow_template(&self.lock(), spec)?;
        definition::complete_families(spec)?;
        self.complete_cni(spec)?;
        let plugin = if spec.config_only { None } else { self.driver_plugin(&spec.driver)? };
        self.lease_pools(&network.id, spec)?;
        let mut alone = self.definitions.lock();
        let local = self.define(network, used)?;
        let mut made = Ok(());
        if let Some(plugin) = plugin {
            drop(alone);
            made = self.create_at(&plugin, &local);
            alone = self.definitions.lock();
        }
        let made = made.and_then(|()| self.ensure_links(&local));
        if let Err(error) = made.and_then(|()| self.keep_networks()).and_then(|()| self.refresh_table()) {
            self.lock().networks.remove(&local.network.id);
            self.remove_links(&local);
            // Report the original error rather than a cleanup failure.
            let _ = self.keep_networks();
            return Err(error);
        }
        drop(alone);
        Ok(local.network)
    }

    /// Completes and validates a new network, and reserves its name and subnets.
    fn define(&self, mut network: Network, used: &HostNetworks) -> Result<LocalNetworkState> {
        let mut inner = self.lock();
        check_name_is_free(&inner, &network.spec.name)?;
        self.complete(&inner, &network.id, &mut network.spec, used)?;
        let link = bridge_link(&network.id);
        let local = LocalNetworkState::new(network, &link)?;
        let spec = &local.network.spec;
        if !spec.config_only && !drivers::named(&spec.driver).has_addresses() {
            return Err(NetworkError::Refused(format!(
                "only one instance of \"{}\" network is allowed",
                spec.driver
            )));
        }
        check_link(&inner, &local)?;
        local.driven.check(&self.host)?;
        inner.networks.insert(local.network.id.clone(), local.clone());
        Ok(local)
    }

    /// Changes the subnets of the default `bridge` network. Each entry in `subnets` replaces the existing
    /// subnet of the same address family.
    ///
    /// # Errors
    ///
    /// Fails if a container is running on the network, a subnet is invalid or overlaps another network, or
    /// the change cannot be saved or applied.
    pub fn renumber_default(&self, subnets: Vec<IpamConfig>) -> Result<()> {
        let _alone = self.definitions.lock();
        let local = {
            let mut inner = self.lock();
            let old = find(&inner, "bridge")?.clone();
            check_unused(&inner, &old)?;
            let mut network = old.network.clone();
            let mut taken = self.taken(&inner);
            taken.retain(|subnet| old.driven.layouts().iter().all(|own| own.subnet != *subnet));
            for config in subnets {
                let subnet = settings::layout(&config)?.subnet;
                self.check_free(&network.spec, subnet, &taken, &HostNetworks::default())?;
                let configs = &mut network.spec.ipam.config;
                configs.retain(|other| {
                    Subnet::parse(&other.subnet).is_ok_and(|other| other.family() != subnet.family())
                });
                configs.push(config);
                configs.sort_by_key(|config| config.subnet.contains(':'));
            }
            let local = LocalNetworkState::new(network, &self.config.default_bridge.link)?;
            inner.networks.insert(local.network.id.clone(), local.clone());
            local
        };
        self.keep_networks()?;
        // Recreate the bridge, because its MAC address is derived from its subnet.
        self.remove_links(&local);
        self.ensure_links(&local)?;
        self.refresh_table()
    }

    /// Lists all local networks sorted by name, with the predefined networks first.
    pub fn list(&self) -> Vec<Network> {
        let mut all: Vec<Network> =
            self.lock().networks.values().map(|local| local.network.clone()).collect();
        all.sort_by_key(|network| (!is_predefined(&network.spec.name), network.spec.name.clone()));
        all
    }

    /// Looks up a local network by ID, name or unique ID prefix.
    ///
    /// # Errors
    ///
    /// Returns [`NetworkError::NotFound`] if no network matches, or [`NetworkError::Ambiguous`] if several
    /// do.
    pub fn inspect(&self, reference: &str) -> Result<Network> {
        Ok(find(&self.lock(), reference)?.network.clone())
    }

    /// Lists the containers attached to a local or overlay network.
    pub fn members(&self, network_id: &NetworkId) -> Vec<Member> {
        let inner = self.lock();
        let mut members: Vec<Member> = inner
            .sandboxes
            .values()
            .flat_map(|record| record.endpoints.iter().map(move |e| (record, e)))
            .filter(|(_, e)| e.endpoint.network_id == *network_id)
            .map(|(record, e)| Member {
                sandbox_id: record.spec.id.clone(),
                container_name: record.spec.name.clone(),
                endpoint: e.endpoint.clone(),
            })
            .collect();
        members.sort_by(|a, b| a.sandbox_id.cmp(&b.sandbox_id));
        members
    }

    /// Removes a local network and returns it.
    ///
    /// # Errors
    ///
    /// Fails if `reference` does not match exactly one network, the network is predefined or used by a
    /// running container or another network, or the records or firewall cannot be updated.
    pub fn remove(&self, reference: &str) -> Result<Network> {
        self.undefine(reference).inspect(|network| self.settle_network(&network.id))
    }

    fn undefine(&self, reference: &str) -> Result<Network> {
        let _alone = self.definitions.lock();
        let local = {
            let mut inner = self.lock();
            let local = find(&inner, reference)?.clone();
            let (id, name) = (&local.network.id, &local.network.spec.name);
            if is_predefined(name) {
                return Err(NetworkError::RemovePredefined(name.clone()));
            }
            check_unused(&inner, &local)?;
            check_no_follower(&inner, name)?;
            inner.networks.remove(id);
            local
        };
        self.keep_networks()?;
        self.remove_links(&local);
        self.refresh_table()?;
        Ok(local.network)
    }

    fn remove_links(&self, local: &LocalNetworkState) {
        if let Some(own) = local.driven.own_link()
            && let Ok(Some(link)) = self.host.link(own)
            // Keep bridges created by the user.
            && link.alias == format!("{}:{}", self.config.table, local.network.id)
            && let Err(error) = self.host.delete_links(&[own.to_owned()])
        {
            tracing::warn!(link = own, %error, "failed to delete the interface of a removed network; will retry when the daemon restarts");
        }
        let is_used =
            |name| self.lock().networks.values().any(|other| other.driven.parent_link() == Some(name));
        if let Some(parent) = local.driven.parent_link().filter(|name| !is_used(*name))
            && let Ok(Some(link)) = self.host.link(parent)
            && link.alias == self.host.vlan_alias()
            && let Err(error) = self.host.delete_links(&[link.name])
        {
            tracing::warn!(link = parent, %error, "failed to delete the VLAN interface of a network that was removed");
        }
    }

    pub(crate) fn keep_networks(&self) -> Result<()> {
        // Hold the lock while writing, so that concurrent writes cannot be reordered.
        let inner = self.lock();
        self.store.keep_networks(inner.networks.values().map(|local| local.network.clone()).collect())
    }

    /// Creates the `bridge`, `host` and `none` networks if they do not exist.
    pub(crate) fn add_predefined(&self) -> Result<()> {
        for (name, driver) in [("bridge", "bridge"), ("host", "host"), ("none", "null")] {
            if self.lock().networks.values().any(|local| local.network.spec.name == name) {
                continue;
            }
            let mut spec = NetworkSpec {
                name: name.into(),
                driver: driver.into(),
                scope: "local".into(),
                ..NetworkSpec::default()
            };
            let id = NetworkId::local_from_random(random_bytes()?);
            if name == "bridge" {
                definition::complete_families(&mut spec)?;
                self.configure_default_bridge(&id, &mut spec)?;
            }
            let network = Network { id, created: now(), spec };
            let local = LocalNetworkState::new(network, &self.config.default_bridge.link)?;
            self.lock().networks.insert(local.network.id.clone(), local);
        }
        self.keep_networks()
    }

    /// Applies the daemon configuration to the default `bridge` network. Called each time the daemon starts.
    /// The network's existing subnets are kept, because containers have addresses in those subnets.
    pub(crate) fn configure_default_bridge(&self, id: &NetworkId, spec: &mut NetworkSpec) -> Result<()> {
        let wanted = &self.config.default_bridge;
        if wanted.is_off && self.may_switch_off(id)? {
            spec.driver = "null".into();
            spec.options.clear();
            spec.ipam.config.clear();
            return Ok(());
        }
        spec.driver = "bridge".into();
        for (key, value) in [
            (options::DEFAULT_BRIDGE, "true"),
            (options::ICC, "true"),
            (options::MASQUERADE, "true"),
            (options::HOST_IP, "0.0.0.0"),
            (options::BRIDGE_NAME, wanted.link.as_str()),
        ] {
            spec.options.insert(key.to_owned(), value.to_owned());
        }
        spec.options.extend(wanted.options.clone());
        spec.enable_ipv6 = Some(false);
        self.add_subnets(id, spec)?;
        if wanted.ipv6 {
            spec.enable_ipv6 = Some(true);
            // Containers depend on the default network, so fall back to IPv4 only if IPv6 setup fails.
            if let Err(error) = self.host.forward_ipv6().and_then(|_| self.add_subnets(id, spec)) {
                tracing::error!(cause = crate::chain(&error), "failed to enable IPv6 on the default network");
                spec.enable_ipv6 = Some(false);
            }
        }
        if spec.enable_ipv6 == Some(false) {
            // Release the IPv6 subnet for use by other networks.
            spec.ipam.config.retain(|config| !config.subnet.contains(':'));
        }
        for config in &mut spec.ipam.config {
            let Ok(subnet) = Subnet::parse(&config.subnet) else { continue };
            let range = of_family(&wanted.ranges, subnet.family());
            let inside = |range: &Subnet| subnet.contains(range.address());
            if let Some(range) = range.filter(|range| !inside(range)) {
                tracing::warn!(%range, %subnet, "ignoring an IP range that is outside the default network's subnet");
            }
            config.ip_range = range.filter(inside).map(|range| range.to_string()).unwrap_or_default();
            if let Some(address) = of_family(&wanted.addresses, subnet.family())
                && (address.network() != subnet
                    || address != subnet && address.address().to_string() != config.gateway)
            {
                let gateway = &config.gateway;
                tracing::warn!(
                    wanted = %address,
                    %subnet,
                    gateway,
                    "ignoring the configured address for the default network because containers still use \
                     the network's original subnet and gateway"
                );
            }
        }
        Ok(())
    }

    /// Returns whether the default bridge can be disabled now. Containers keep running across daemon
    /// restarts, so some may still be attached to the bridge. In that case, the bridge stays enabled until a
    /// later daemon start.
    fn may_switch_off(&self, id: &NetworkId) -> Result<bool> {
        let is_connected =
            |sandbox: &SandboxRecord| addresses_of(sandbox).any(|endpoint| endpoint.network == id);
        let sandboxes = self.store.sandboxes()?.into_iter().filter(is_connected);
        let running = sandboxes.filter(|sandbox| NetNs::open(&self.store.netns(&sandbox.spec.id)).is_ok());
        let names: Vec<String> = running.map(|sandbox| sandbox.spec.name).collect();
        if !names.is_empty() {
            tracing::warn!(containers = ?names, "bridge=none has no effect yet because containers still use the default network. To apply the setting, stop those containers and restart the daemon");
        }
        Ok(names.is_empty())
    }

    /// Returns the subnets of all local and overlay networks.
    fn taken(&self, inner: &Inner) -> Vec<Subnet> {
        let local = inner.networks.values().flat_map(|local| local.driven.layouts());
        local.map(|layout| layout.subnet).chain(self.overlay.subnets()).collect()
    }

    /// Allocates a subnet to the default bridge for each enabled address family that has no subnet yet.
    fn add_subnets(&self, id: &NetworkId, spec: &mut NetworkSpec) -> Result<()> {
        let wanted = &self.config.default_bridge;
        for family in spec.families() {
            if settings::config_of(spec, family)?.is_some() {
                continue;
            }
            // If the state files were lost, the bridge still exists and must not conflict with itself.
            let used = self.foreign_networks(&[&wanted.link])?;
            let mut part = NetworkSpec {
                enable_ipv4: Some(family == IpFamily::V4),
                enable_ipv6: Some(family == IpFamily::V6),
                ..spec.clone()
            };
            let fixed = of_family(&wanted.addresses, family).or_else(|| of_family(&wanted.ranges, family));
            part.ipam.config = fixed.map(own_address).into_iter().collect();
            self.complete(&self.lock(), id, &mut part, &used)?;
            for warning in part.subnets().filter_map(|(subnet, _)| used.warning(&spec.name, subnet)) {
                tracing::warn!("{warning}");
            }
            spec.ipam.driver = part.ipam.driver;
            spec.ipam.config.extend(part.ipam.config);
        }
        Ok(())
    }

    /// Fills in the driver, scope and IPAM configuration, and rejects overlapping subnets.
    fn complete(
        &self,
        inner: &Inner,
        id: &NetworkId,
        spec: &mut NetworkSpec,
        used: &HostNetworks,
    ) -> Result<()> {
        if spec.driver.is_empty() {
            spec.driver = "bridge".into();
        }
        if spec.scope != "swarm" {
            spec.scope = "local".into();
        }
        definition::complete_families(spec)?;
        if spec.ipam.driver.is_empty() {
            spec.ipam.driver = DEFAULT_IPAM.into();
        }
        definition::check_supported(spec)?;
        if spec.config_only {
            return Ok(());
        }
        let driver = drivers::named(&spec.driver);
        if !driver.has_addresses() || spec.ipam.driver == NULL_IPAM {
            return Ok(());
        }
        let taken = self.taken(inner);
        let mut configs = Vec::new();
        for family in spec.families() {
            let config = settings::config_of(spec, family)?;
            let asked = config.and_then(|config| Subnet::parse(&config.subnet).ok());
            let size = asked.filter(|subnet| subnet.is_unspecified()).map(Subnet::prefix);
            let config = match config.filter(|_| size.is_none()) {
                Some(config) => {
                    self.check_free(spec, settings::layout(config)?.subnet, &taken, used)?;
                    config.clone()
                }
                None => {
                    let sized = |pool: AddressPool| {
                        (pool.base, size.unwrap_or(pool.size.clamp(pool.base.prefix(), family.width())))
                    };
                    let pools = Vec::from_iter(self.pools(inner, id, family).into_iter().map(sized));
                    let free = used.free_subnet(&pools, &taken);
                    let subnet = free.ok_or(NetworkError::PoolsExhausted)?.to_string();
                    IpamConfig { subnet, ..IpamConfig::default() }
                }
            };
            let layout = settings::layout(&config)?;
            let needed = !config.gateway.is_empty() || driver.needs_gateway(spec);
            let gateway = layout.gateway.filter(|_| needed).map(|ip| ip.to_string()).unwrap_or_default();
            configs.push(IpamConfig { subnet: layout.subnet.to_string(), gateway, ..config });
        }
        // Keep subnets of disabled address families, because containers may still request addresses in them.
        let families = spec.families();
        let is_other =
            |c: &IpamConfig| Subnet::parse(&c.subnet).is_ok_and(|s| !families.contains(&s.family()));
        configs.extend(spec.ipam.config.drain(..).filter(is_other));
        spec.ipam.config = configs;
        Ok(())
    }

    /// Returns the address pools for `family`. The default IPv6 pool is a unique local address (ULA) prefix
    /// specific to this node. The prefix is derived from the default network's ID, which is random and
    /// stable.
    fn pools(&self, inner: &Inner, id: &NetworkId, family: IpFamily) -> Vec<AddressPool> {
        let mut pools = self.config.pools.clone();
        pools.retain(|pool| pool.base.family() == family);
        if pools.is_empty() && family == IpFamily::V6 {
            let node = find(inner, "bridge").map_or(id, |bridge| &bridge.network.id);
            pools.push(AddressPool { base: unique_local(node.as_str()), size: 64 });
        }
        pools
    }

    /// Rejects a subnet that overlaps another network, or one that the host is connected to.
    fn check_free(
        &self,
        spec: &NetworkSpec,
        subnet: Subnet,
        taken: &[Subnet],
        used: &HostNetworks,
    ) -> Result<()> {
        let overlap = |other: String| NetworkError::Overlap { subnet: subnet.to_string(), other };
        if let Some(other) = taken.iter().find(|other| other.overlaps(subnet)) {
            return Err(overlap(format!("network {other}")));
        }
        let may_share = drivers::named(&spec.driver).shares_subnets();
        let link = spec.options.get("com.docker.network.bridge.name");
        let own = link.is_some_and(|link| self.link_has(link, subnet));
        match used.connected_in(subnet) {
            Some(other) if !may_share && !own => Err(overlap(format!("the host's network {other}"))),
            _ => Ok(()),
        }
    }

    fn link_has(&self, name: &str, subnet: Subnet) -> bool {
        let Ok(Some(link)) = self.host.link(name) else { return false };
        let addresses = self.host.route("addresses", |socket| socket.addresses()).unwrap_or_default();
        addresses.iter().any(|a| a.link == link.index && Subnet::new(a.ip, a.prefix).network() == subnet)
    }
}

fn check_name_is_free(inner: &Inner, name: &str) -> Result<()> {
    match inner.networks.values().any(|local| local.network.spec.name == name) {
        true => Err(NetworkError::NameTaken(name.to_owned())),
        false => Ok(()),
    }
}

/// Fails if a running container is attached to the network.
fn check_unused(inner: &Inner, local: &LocalNetworkState) -> Result<()> {
    let (id, name) = (&local.network.id, &local.network.spec.name);
    let users: Vec<String> = inner
        .sandboxes
        .values()
        .filter(|record| record.endpoints.iter().any(|e| e.endpoint.network_id == *id))
        .map(|record| format!("name:{:?} id:{:?}", record.spec.name, record.spec.id.short()))
        .collect();
    if !users.is_empty() {
        return Err(NetworkError::InUse { name: name.clone(), endpoints: users.join(", ") });
    }
    Ok(())
}

/// Builds an IPAM config from an address in CIDR notation. If the address has host bits set, as in
/// `10.0.0.1/24`, the address also becomes the gateway.
fn own_address(address: Subnet) -> IpamConfig {
    let subnet = address.network();
    let gateway = if address == subnet { String::new() } else { address.address().to_string() };
    IpamConfig { subnet: subnet.to_string(), gateway, ..IpamConfig::default() }
}

fn of_family(subnets: &[Subnet], family: IpFamily) -> Option<Subnet> {
    subnets.iter().copied().find(|subnet| subnet.family() == family)
}

fn follow_template(inner: &Inner, spec: &mut NetworkSpec) -> Result<()> {
    let Some(from) = &spec.config_from else { return Ok(()) };
    if from.network.is_empty() {
        spec.config_from = None;
        return Ok(());
    }
    let template = &find(inner, &from.network)?.network.spec;
    if !template.config_only {
        return Err(NetworkError::Invalid(format!("{} is not a configuration-only network", template.name)));
    }
    spec.ipam = template.ipam.clone();
    spec.options = template.options.clone();
    spec.internal |= template.internal;
    spec.enable_ipv4 = template.enable_ipv4;
    spec.enable_ipv6 = template.enable_ipv6;
    if spec.labels.is_empty() {
        spec.labels = template.labels.clone();
    }
    Ok(())
}

/// Fails if any network was created from the configuration-only network `name`.
fn check_no_follower(inner: &Inner, name: &str) -> Result<()> {
    let follows = |local: &&LocalNetworkState| {
        local.network.spec.config_from.as_ref().is_some_and(|from| from.network == name)
    };
    match inner.networks.values().find(follows) {
        None => Ok(()),
        Some(other) => Err(NetworkError::Refused(format!(
            "configuration network {name:?} is in use by network {}",
            other.network.spec.name
        ))),
    }
}

fn check_link(inner: &Inner, new: &LocalNetworkState) -> Result<()> {
    let Some(link) = new.driven.own_link() else { return Ok(()) };
    let same = |local: &&LocalNetworkState| local.driven.own_link() == Some(link);
    match inner.networks.values().find(same) {
        None => Ok(()),
        Some(other) => {
            let name = &other.network.spec.name;
            Err(NetworkError::Refused(format!(
                "cannot create network: link {link} is used by network {name}"
            )))
        }
    }
}

/// Finds a network by ID, name or unique ID prefix, in that order.
pub(crate) fn find<'a>(inner: &'a Inner, reference: &str) -> Result<&'a LocalNetworkState> {
    let reference = if reference == "default" { "bridge" } else { reference };
    if let Some(local) = NetworkId::parse(reference).ok().and_then(|id| inner.networks.get(&id)) {
        return Ok(local);
    }
    if let Some(local) = inner.networks.values().find(|local| local.network.spec.name == reference) {
        return Ok(local);
    }
    let hits: Vec<&LocalNetworkState> = inner
        .networks
        .iter()
        .filter(|(id, _)| !reference.is_empty() && id.as_str().starts_with(reference))
        .map(|(_, l)| l)
        .collect();
    match hits.as_slice() {
        [one] => Ok(one),
        [] => Err(NetworkError::NotFound(reference.to_owned())),
        many => Err(NetworkError::Ambiguous(reference.to_owned(), many.len())),
    }
}

fn now() -> String {
    jiff::Timestamp::now().to_string()
}
