//! The `bridge` driver, which attaches containers to a Linux bridge on this node.

use super::{LinkDefaults, LocalNetwork, NetworkDriver, Wiring};
use crate::error::{NetworkError, Result};
use crate::firewall::BridgeRules;
use crate::host::Host;
use crate::options;
use crate::settings::{self, Layout};
use gantry_linux::netlink::link::Port;
use gantry_model::network::NetworkSpec;
use gantry_model::overlay::{IpFamily, Subnet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

pub(super) struct Driver;

impl NetworkDriver for Driver {
    fn options(&self) -> &'static [&'static str] {
        &[
            options::BRIDGE_NAME,
            options::ICC,
            options::MASQUERADE,
            options::HOST_IP,
            options::SOURCE_IPV4,
            options::SOURCE_IPV6,
            options::MTU,
            options::INTERFACE_PREFIX,
            options::DEFAULT_BRIDGE,
        ]
    }

    fn read(&self, spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        Ok(Arc::new(Bridge::read(spec, default_link)?))
    }
}

/// A bridge network.
#[derive(Debug)]
struct Bridge {
    link: String,
    layouts: Vec<Layout>,
    mtu: Option<u32>,
    /// Whether inter-container communication is allowed.
    icc: bool,
    /// Whether outgoing traffic is masqueraded.
    masquerade: bool,
    sources: Vec<IpAddr>,
    host_ip: IpAddr,
    internal: bool,
}

impl Bridge {
    fn read(spec: &NetworkSpec, default_link: &str) -> Result<Self> {
        let link = spec.options.get(options::BRIDGE_NAME).map_or(default_link, String::as_str);
        Ok(Self {
            link: settings::link_name(link)?,
            layouts: settings::layouts(spec, |layout| layout.gateway)?,
            mtu: settings::mtu(spec)?,
            icc: settings::flag(spec, options::ICC, true)?,
            masquerade: settings::flag(spec, options::MASQUERADE, true)?,
            sources: sources(spec)?,
            host_ip: match spec.options.get(options::HOST_IP).map(String::as_str) {
                None | Some("") => Ipv4Addr::UNSPECIFIED.into(),
                Some(text) => settings::address(text)?,
            },
            internal: spec.internal,
        })
    }
}

/// Parses the SNAT source addresses from the driver options.
fn sources(spec: &NetworkSpec) -> Result<Vec<IpAddr>> {
    let read = |(option, family)| {
        let text = spec.options.get(option).filter(|text| !text.is_empty())?;
        let fits =
            |ip: &IpAddr| IpFamily::from_address(*ip) == family && !ip.is_unspecified() && !ip.is_multicast();
        let refusal = || {
            NetworkError::Invalid(format!(
                "invalid value for {option}: {text:?} is not a valid {family} host address"
            ))
        };
        Some(text.parse().ok().filter(fits).ok_or_else(refusal))
    };
    [(options::SOURCE_IPV4, IpFamily::V4), (options::SOURCE_IPV6, IpFamily::V6)]
        .into_iter()
        .filter_map(read)
        .collect()
}

impl LocalNetwork for Bridge {
    fn layouts(&self) -> &[Layout] {
        &self.layouts
    }

    fn is_internal(&self) -> bool {
        self.internal
    }

    fn own_link(&self) -> Option<&str> {
        Some(&self.link)
    }

    fn ensure_links(&self, host: &Host, common: &LinkDefaults<'_>) -> Result<()> {
        let of = |layout: &Layout| Some(Subnet::new(layout.gateway?, layout.subnet.prefix()));
        let addresses: Vec<Subnet> = self.layouts.iter().filter_map(of).collect();
        host.ensure_bridge(&self.link, &addresses, common.mtu_or(self.mtu)?, common.alias)
    }

    fn wiring(&self, publishes: bool) -> Result<Wiring> {
        // With br_netfilter, a container's request to its own published port is translated inside the bridge
        // and must leave through the port it arrived on, which requires hairpin mode.
        let port = Port { isolated: !self.icc, hairpin: publishes };
        Ok(Wiring::Veth { bridge: self.link.clone(), mtu: self.mtu, port })
    }

    fn rules(&self) -> Option<BridgeRules> {
        Some(BridgeRules {
            link: self.link.clone(),
            subnets: self.layouts.iter().map(|layout| layout.subnet).collect(),
            icc: self.icc,
            masquerade: self.masquerade,
            sources: self.sources.clone(),
            internal: self.internal,
            wakes: Vec::new(),
        })
    }

    fn host_ip(&self) -> Option<IpAddr> {
        (!self.internal).then_some(self.host_ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::network::IpamConfig;

    #[test]
    fn options_of_a_bridge_are_read() {
        let mut spec = NetworkSpec { name: "n".into(), ..NetworkSpec::default() };
        spec.ipam.config.push(IpamConfig { subnet: "10.1.2.3/24".into(), ..IpamConfig::default() });
        for (key, value) in [
            (options::BRIDGE_NAME, "my0"),
            (options::ICC, "false"),
            (options::MTU, "1400"),
            (options::HOST_IP, "127.0.0.1"),
        ] {
            spec.options.insert(key.into(), value.into());
        }
        let bridge = Bridge::read(&spec, "br-x").expect("a bridge");
        assert_eq!((bridge.link.as_str(), bridge.mtu, bridge.icc), ("my0", Some(1400), false));
        assert_eq!(bridge.layouts[0].gateway, Some(IpAddr::from([10, 1, 2, 1])));
        assert_eq!(bridge.host_ip, Ipv4Addr::LOCALHOST);
    }
}
