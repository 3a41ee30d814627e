//! Network drivers: how the containers of a network are connected on this node. A driver is chosen by its name.

mod bridge;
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

/// Creates networks of one kind.
pub(crate) trait NetworkDriver: Sync {
    /// The options that have an effect.
    fn options(&self) -> &'static [&'static str];

    /// Reads a specification that is complete. `default_link` is the name of the network's own link, if the
    /// specification gives none.
    fn read(&self, spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>>;

    /// Whether containers get addresses. Without them, every network of the kind would be the same, so only
    /// the predefined one exists.
    fn has_addresses(&self) -> bool {
        true
    }

    /// Whether containers of the network reach others through a gateway. In a subnet with only two addresses
    /// (RFC 3021), the gateway would take one of them.
    fn needs_gateway(&self, _spec: &NetworkSpec) -> bool {
        true
    }

    /// Whether a network may have a subnet that the node itself uses.
    fn shares_subnets(&self) -> bool {
        false
    }
}

/// A network as its driver sees it. Decides without side effects, except in [`Self::check`] and
/// [`Self::ensure_links`].
pub(crate) trait LocalNetwork: Debug + Send + Sync {
    /// The subnets, one for each family.
    fn layouts(&self) -> &[Layout] {
        &[]
    }

    /// Whether it has no connection to the outside.
    fn is_internal(&self) -> bool {
        false
    }

    /// The link that was created only for this network, if there is one.
    fn own_link(&self) -> Option<&str> {
        None
    }

    /// The link of the node on which it lies. Other networks may have the same.
    fn parent_link(&self) -> Option<&str> {
        None
    }

    /// Refuses what the kernel of this node does not support.
    fn check(&self, _host: &Host) -> Result<()> {
        Ok(())
    }

    /// Creates the links of the network on this node. Existing ones are corrected.
    fn ensure_links(&self, _host: &Host, _common: &LinkDefaults<'_>) -> Result<()> {
        Ok(())
    }

    /// How a container is connected. `publishes` says whether it has published ports.
    fn wiring(&self, publishes: bool) -> Result<Wiring>;

    /// Its entry in the node's table.
    fn rules(&self) -> Option<BridgeRules> {
        None
    }

    /// The host address of published ports that name none. `0.0.0.0` means all addresses of both families.
    /// `None`: containers are not reached through the node.
    fn host_ip(&self) -> Option<IpAddr> {
        None
    }
}

/// What the links of all networks have in common.
pub(crate) struct LinkDefaults<'a> {
    /// Marks a link as the network's own.
    pub alias: &'a str,
    /// The MTU of networks that set none.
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
    /// By a veth pair with one end on a bridge. Without an MTU, it has that of the bridge.
    Veth { bridge: String, mtu: Option<u32>, port: Port },
    /// By a link on top of a link of this node.
    Sublink { parent: String, kind: Sublink, mtu: Option<u32> },
    /// By a link that the plug-in of this name makes.
    Plugin { driver: String },
    /// Not at all.
    Nothing,
}

/// The drivers of local networks, by name.
const DRIVERS: [(&str, &dyn NetworkDriver); 6] = [
    ("bridge", &bridge::Driver),
    ("macvlan", &sublinks::Macvlan),
    ("ipvlan", &sublinks::Ipvlan),
    ("host", &SpecialNetwork::Host),
    ("null", &SpecialNetwork::Null),
    ("none", &SpecialNetwork::Null),
];

/// The names of the built-in drivers, as clients are told. `none` is only another word for `null`.
pub fn names() -> Vec<&'static str> {
    let local = DRIVERS.into_iter().map(|(name, _)| name).filter(|name| *name != "none");
    let mut all: Vec<&str> = local.chain(["overlay"]).collect();
    all.sort_unstable();
    all
}

/// The built-in driver of this name. Networks that name none are bridges.
pub(crate) fn find(name: &str) -> Result<&'static dyn NetworkDriver> {
    let wanted = if name.is_empty() { "bridge" } else { name };
    let found = DRIVERS.into_iter().find(|(name, _)| *name == wanted);
    found.map(|(_, driver)| driver).ok_or_else(|| NetworkError::UnknownDriver(name.to_owned()))
}

/// The driver of this name. Each name that is not built in is that of a plug-in, which may be absent.
pub(crate) fn named(name: &str) -> &'static dyn NetworkDriver {
    find(name).unwrap_or(&external::Driver)
}

/// Reads a completed specification.
pub(crate) fn read(spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
    if spec.config_only {
        return Ok(Arc::new(Template { name: spec.name.clone() }));
    }
    named(&spec.driver).read(spec, default_link)
}

/// The options of a request that have no effect here, as a sentence for the user.
pub fn ignored(spec: &NetworkSpec) -> Option<String> {
    let known = match spec.driver.as_str() {
        // The cluster makes these networks.
        "overlay" => &[options::MTU, "encrypted"],
        // A plug-in gets all options.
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

    /// Which addresses containers can have in a subnet with two addresses.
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
        assert!(told.contains("driver bridge: colour, parent"), "{told}");
        assert_eq!(ignored("macvlan", &["parent"]), None);
        assert_eq!(ignored("overlay", &["encrypted"]), None);
        assert_eq!(ignored("weave", &["colour"]), None, "a plug-in gets all options");
    }
}
