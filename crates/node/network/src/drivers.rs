//! Network drivers, which determine how a network's containers are connected on this node. Drivers are
//! selected by name.

mod bridge;
pub(crate) mod cni;
mod external;
mod plain;
pub(crate) mod sublinks;

use crate::error::{NetworkError, Result};
use crate::firewall::BridgeRules;
use crate::host::{Host, Sublink};
use crate::options;
use crate::settings::Layout;
use gantry_linux::netlink::link::Port;
use gantry_model::network::NetworkSpec;
use plain::{SpecialNetwork, Template};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

/// A driver for one type of network.
pub(crate) trait NetworkDriver: Sync {
    /// Returns the options that the driver supports.
    fn options(&self) -> &'static [&'static str];

    /// Parses a spec whose defaults have been filled in. `default_link` is the interface name to use if the
    /// spec does not set a name.
    fn read(&self, spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>>;

    /// Returns whether this driver assigns IP addresses to containers. Users cannot create networks with a
    /// driver that assigns no addresses, because every such network would be identical to the driver's
    /// predefined network.
    fn has_addresses(&self) -> bool {
        true
    }

    /// Returns whether the network needs a gateway address. This matters for point-to-point subnets (RFC
    /// 3021), which have only two addresses to allocate.
    fn needs_gateway(&self, _spec: &NetworkSpec) -> bool {
        true
    }

    /// Returns whether a network's subnets may overlap with the subnets that the node itself uses.
    fn shares_subnets(&self) -> bool {
        false
    }
}

/// A network as configured by its driver on this node. Only [`Self::check`] and [`Self::ensure_links`] have
/// side effects.
pub(crate) trait LocalNetwork: Debug + Send + Sync {
    /// Returns the subnet layouts, one per address family.
    fn layouts(&self) -> &[Layout] {
        &[]
    }

    /// Returns whether the network is isolated from external networks.
    fn is_internal(&self) -> bool {
        false
    }

    /// Returns the interface dedicated to this network, if any.
    fn own_link(&self) -> Option<&str> {
        None
    }

    /// Returns the parent interface on the node, which other networks may share.
    fn parent_link(&self) -> Option<&str> {
        None
    }

    /// Checks that the node's kernel supports the network.
    fn check(&self, _host: &Host) -> Result<()> {
        Ok(())
    }

    /// Creates the network's interfaces on this node, or reconciles existing ones.
    fn ensure_links(&self, _host: &Host, _common: &LinkDefaults<'_>) -> Result<()> {
        Ok(())
    }

    /// Returns the kind of interface that connects a container to this network. Set `publishes` if the
    /// container has published ports.
    fn wiring(&self, publishes: bool) -> Result<Wiring>;

    /// Returns the network's firewall settings, if it needs any.
    fn rules(&self) -> Option<BridgeRules> {
        None
    }

    /// Returns the default host IP for published ports, or `None` if the network cannot publish ports.
    /// `0.0.0.0` means all IPv4 and IPv6 addresses.
    fn host_ip(&self) -> Option<IpAddr> {
        None
    }
}

/// Interface settings common to all drivers.
pub(crate) struct LinkDefaults<'a> {
    /// The interface alias that marks a link as owned by the network.
    pub alias: &'a str,
    /// A callback that returns the default MTU, used if the network does not specify an MTU.
    pub mtu: &'a dyn Fn() -> Result<u32>,
}

impl LinkDefaults<'_> {
    fn mtu_or(&self, set: Option<u32>) -> Result<u32> {
        set.map_or_else(self.mtu, Ok)
    }
}

/// How an endpoint is connected.
#[derive(Debug, Clone)]
pub(crate) enum Wiring {
    /// A veth pair with one end attached to a bridge. If `mtu` is `None`, the pair uses the bridge's MTU.
    Veth { bridge: String, mtu: Option<u32>, port: Port },
    /// A macvlan or ipvlan interface on a parent interface of the node.
    Sublink { parent: String, kind: Sublink, mtu: Option<u32> },
    /// An interface created by the named plugin.
    Plugin { driver: String },
    /// An interface created by the plugins of the named CNI network configuration.
    Cni { list: String },
    /// No interface.
    Nothing,
}

/// The drivers of local networks, by name.
const DRIVERS: [(&str, &dyn NetworkDriver); 7] = [
    ("bridge", &bridge::Driver),
    ("macvlan", &sublinks::Macvlan),
    ("ipvlan", &sublinks::Ipvlan),
    (cni::NAME, &cni::Driver),
    ("host", &SpecialNetwork::Host),
    ("null", &SpecialNetwork::Null),
    ("none", &SpecialNetwork::Null),
];

/// Returns the built-in driver names reported to clients. `none` is omitted because it is an alias for
/// `null`.
pub fn names() -> Vec<&'static str> {
    let local = DRIVERS.into_iter().map(|(name, _)| name).filter(|name| *name != "none");
    let mut all: Vec<&str> = local.chain(["overlay"]).collect();
    all.sort_unstable();
    all
}

/// Looks up a built-in driver. An empty name selects `bridge`.
pub(crate) fn find(name: &str) -> Result<&'static dyn NetworkDriver> {
    let wanted = if name.is_empty() { "bridge" } else { name };
    let found = DRIVERS.into_iter().find(|(name, _)| *name == wanted);
    found.map(|(_, driver)| driver).ok_or_else(|| NetworkError::UnknownDriver(name.to_owned()))
}

/// Returns the network driver called `name`. If no built-in driver has that name, returns the plugin driver
/// without checking that the plugin is installed.
pub(crate) fn named(name: &str) -> &'static dyn NetworkDriver {
    find(name).unwrap_or(&external::Driver)
}

/// Parses a network spec with the driver named in `spec.driver`. The caller must already have filled in the
/// spec's defaults.
pub(crate) fn read(spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
    if spec.config_only {
        return Ok(Arc::new(Template { name: spec.name.clone() }));
    }
    named(&spec.driver).read(spec, default_link)
}

/// Returns a user-facing warning that lists the spec's ignored options, if any.
pub fn ignored(spec: &NetworkSpec) -> Option<String> {
    let known = match spec.driver.as_str() {
        // Overlay networks are created by the cluster and have no local driver.
        "overlay" => &[options::MTU, "encrypted"],
        // Plugins receive all options.
        name => find(name).ok()?.options(),
    };
    options::ignored(spec, known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::layout;
    use gantry_model::network::IpamConfig;
    use gantry_model::overlay::{IpFamily, Subnet};

    fn spec(subnet: &str) -> NetworkSpec {
        let mut spec = NetworkSpec { name: "n".into(), driver: "bridge".into(), ..NetworkSpec::default() };
        spec.ipam.config.push(IpamConfig { subnet: subnet.into(), ..IpamConfig::default() });
        spec
    }

    #[test]
    fn nonsense_is_refused_with_its_name() {
        let refused = |change: &dyn Fn(&mut NetworkSpec)| {
            let mut spec = spec("10.1.2.0/24");
            change(&mut spec);
            read(&spec, "br-x").expect_err("nonsense").to_string()
        };
        assert!(refused(&|s| s.ipam.config[0].gateway = "10.9.0.1".into()).contains("10.9.0.1"));
        assert!(refused(&|s| s.ipam.config[0].subnet = "10.9.0.1".into()).contains("10.9.0.1"));
        assert!(refused(&|s| s.ipam.config[0].ip_range = "10.9.0.0/30".into()).contains("10.9.0.0/30"));
        assert!(refused(&|s| s.options.extend([(options::MTU.to_owned(), "7".to_owned())])).contains('7'));
        assert!(
            refused(&|s| s.options.extend([(options::BRIDGE_NAME.to_owned(), "a/b".to_owned())]))
                .contains("a/b")
        );
        assert!(refused(&|s| s.ipam.config[0].subnet = "10.1.2.3/32".into()).contains("10.1.2.3/32"));
        let without = |s: &mut NetworkSpec| s.enable_ipv6 = Some(true);
        assert!(refused(&without).contains("no IPv6 subnet"));
        assert!(refused(&|s| s.ipam.config.push(s.ipam.config[0].clone())).contains("multiple IPv4 subnets"));
    }

    #[test]
    fn each_family_has_its_addresses() {
        let mut both = spec("10.1.2.0/24");
        both.enable_ipv6 = Some(true);
        let six = IpamConfig {
            subnet: "fd00:1::/64".into(),
            ip_range: "fd00:1::80/121".into(),
            ..IpamConfig::default()
        };
        both.ipam.config.insert(0, six);
        let network = read(&both, "br-x").expect("good");
        let gateways: Vec<String> =
            network.layouts().iter().flat_map(|l| l.gateway).map(|ip| ip.to_string()).collect();
        assert_eq!(gateways, ["10.1.2.1", "fd00:1::1"]);
        assert_eq!(network.layouts()[1].range, Subnet::parse("fd00:1::80/121").ok());
        both.enable_ipv4 = Some(false);
        assert_eq!(
            read(&both, "br-x").expect("good").layouts().len(),
            1,
            "what is configured and not enabled has no effect"
        );
    }

    /// Checks which addresses containers can use in a point-to-point subnet.
    #[test]
    fn a_line_between_two_has_a_gateway_only_where_one_is_needed() {
        let gateway = |driver: &str, options: &[(&str, &str)]| {
            let mut spec = NetworkSpec { driver: driver.into(), ..spec("10.1.2.4/31") };
            spec.options.extend(options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            if find(driver).expect("a driver").needs_gateway(&spec) {
                let gateway = layout(&spec.ipam.config[0]).expect("good").gateway;
                spec.ipam.config[0].gateway = gateway.map(|ip| ip.to_string()).unwrap_or_default();
            }
            read(&spec, "br-x").expect("good").layouts()[0].gateway
        };
        let first = Some(IpAddr::from([10, 1, 2, 4]));
        assert_eq!(gateway("bridge", &[]), first);
        assert_eq!(gateway("macvlan", &[("parent", "eth0")]), first);
        assert_eq!(gateway("macvlan", &[]), None);
        assert_eq!(gateway("ipvlan", &[("parent", "eth0")]), first);
        let routed = gateway("ipvlan", &[("parent", "eth0"), ("ipvlan_mode", "l3")]);
        assert_eq!(routed, Some(IpFamily::V4.unspecified()));
    }

    #[test]
    fn options_without_a_meaning_are_named() {
        let ignored = |driver: &str, options: &[&str]| {
            let options = options.iter().map(|name| ((*name).to_owned(), "x".to_owned())).collect();
            ignored(&NetworkSpec { driver: driver.into(), options, ..NetworkSpec::default() })
        };
        let told = ignored("", &["parent", "colour", options::ICC]).expect("a warning");
        assert!(told.contains("bridge driver: colour, parent"), "{told}");
        assert_eq!(ignored("macvlan", &["parent"]), None);
        assert_eq!(ignored("overlay", &["encrypted"]), None);
        assert_eq!(ignored("weave", &["colour"]), None, "a plug-in gets all options");
    }
}
