//! The `macvlan` and `ipvlan` drivers, which give each container a subinterface of a node interface.

use super::{LinkDefaults, LocalNetwork, NetworkDriver, Wiring};
use crate::error::{NetworkError, Result};
use crate::host::{Host, Sublink};
use crate::options;
use crate::settings::{self, Layout};
use gantry_model::network::NetworkSpec;
use std::net::IpAddr;
use std::sync::Arc;

/// `IPVLAN_MODE_L2`. The other modes are routed and need no gateway.
const IPVLAN_L2: u16 = 0;

/// The `macvlan` driver. Each container has its own MAC address.
pub(super) struct Macvlan;

impl NetworkDriver for Macvlan {
    fn options(&self) -> &'static [&'static str] {
        &["parent", "macvlan_mode", options::MTU, options::INTERFACE_PREFIX]
    }

    fn read(&self, spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        // MACVLAN_MODE_*.
        let modes = [("bridge", 4), ("private", 1), ("vepa", 2), ("passthru", 8)];
        let mode = choice(spec, "macvlan_mode", "macvlan mode", &modes)?;
        let none = |_: &Layout| None;
        Ok(Arc::new(Sublinks::read(spec, default_link, Sublink::Macvlan { mode }, none)?))
    }

    fn needs_gateway(&self, spec: &NetworkSpec) -> bool {
        leads_outside(spec)
    }

    fn shares_subnets(&self) -> bool {
        true
    }
}

/// The `ipvlan` driver. Containers share the parent interface's MAC address.
pub(super) struct Ipvlan;

impl Ipvlan {
    fn mode(spec: &NetworkSpec) -> Result<u16> {
        // IPVLAN_MODE_*.
        choice(spec, "ipvlan_mode", "ipvlan mode", &[("l2", IPVLAN_L2), ("l3", 1), ("l3s", 2)])
    }
}

impl NetworkDriver for Ipvlan {
    fn options(&self) -> &'static [&'static str] {
        &["parent", "ipvlan_mode", "ipvlan_flag", options::MTU, options::INTERFACE_PREFIX]
    }

    fn read(&self, spec: &NetworkSpec, default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        let mode = Self::mode(spec)?;
        // IPVLAN_F_*.
        let flags =
            choice(spec, "ipvlan_flag", "ipvlan flag", &[("bridge", 0), ("private", 1), ("vepa", 2)])?;
        let routes = mode != IPVLAN_L2 && leads_outside(spec);
        let gateway = |layout: &Layout| routes.then(|| layout.subnet.family().unspecified());
        Ok(Arc::new(Sublinks::read(spec, default_link, Sublink::Ipvlan { mode, flags }, gateway)?))
    }

    fn needs_gateway(&self, spec: &NetworkSpec) -> bool {
        leads_outside(spec) && Self::mode(spec).is_ok_and(|mode| mode == IPVLAN_L2)
    }

    fn shares_subnets(&self) -> bool {
        true
    }
}

/// Parses a driver option that must be one of `words`. Defaults to the first entry if the option is unset or
/// empty.
fn choice<T: Copy>(spec: &NetworkSpec, option: &str, what: &str, words: &[(&str, T)]) -> Result<T> {
    let given = spec.options.get(option).map_or("", String::as_str);
    let found = words.iter().find(|(word, _)| given.is_empty() || *word == given);
    found
        .map(|(_, value)| *value)
        .ok_or_else(|| NetworkError::Invalid(format!("requested {what} '{given}' is not valid")))
}

/// Returns the parent interface specified by a macvlan or ipvlan network, if any.
pub fn parent_of(spec: &NetworkSpec) -> Option<&str> {
    let is_sublink = matches!(spec.driver.as_str(), "macvlan" | "ipvlan") && has_parent(spec);
    spec.options.get("parent").filter(|_| is_sublink).map(String::as_str)
}

fn has_parent(spec: &NetworkSpec) -> bool {
    spec.options.get("parent").is_some_and(|parent| !parent.is_empty())
}

fn leads_outside(spec: &NetworkSpec) -> bool {
    !spec.internal && has_parent(spec)
}

/// A macvlan or ipvlan network.
#[derive(Debug)]
struct Sublinks {
    kind: Sublink,
    /// Name of the parent interface on the node.
    parent: String,
    /// Whether Gantry creates the parent interface itself. Gantry does so when the spec names no parent. The
    /// created interface has no external connectivity.
    own_parent: bool,
    layouts: Vec<Layout>,
    mtu: Option<u32>,
    internal: bool,
}

impl Sublinks {
    /// Parses a spec. `gateway` supplies the gateway for subnets that do not configure one.
    fn read(
        spec: &NetworkSpec,
        default_link: &str,
        kind: Sublink,
        gateway: impl Fn(&Layout) -> Option<IpAddr>,
    ) -> Result<Self> {
        let own_parent = !has_parent(spec);
        Ok(Self {
            kind,
            parent: match spec.options.get("parent") {
                Some(parent) if !own_parent => settings::link_name(parent)?,
                // Use the same interface name as Docker.
                _ => default_link.replacen("br-", "dm-", 1),
            },
            own_parent,
            layouts: settings::layouts(spec, gateway)?,
            mtu: settings::mtu(spec)?,
            internal: !leads_outside(spec),
        })
    }
}

impl LocalNetwork for Sublinks {
    fn layouts(&self) -> &[Layout] {
        &self.layouts
    }

    fn is_internal(&self) -> bool {
        self.internal
    }

    fn own_link(&self) -> Option<&str> {
        self.own_parent.then_some(&self.parent)
    }

    fn parent_link(&self) -> Option<&str> {
        Some(&self.parent)
    }

    fn check(&self, host: &Host) -> Result<()> {
        host.require(self.kind)
    }

    fn ensure_links(&self, host: &Host, common: &LinkDefaults<'_>) -> Result<()> {
        if self.own_parent {
            // A bridge without an uplink only carries traffic between its own ports.
            return host.bridge(&self.parent, common.mtu_or(self.mtu)?, None, common.alias).map(drop);
        }
        match host.link(&self.parent)? {
            Some(_) => Ok(()),
            None if host.add_vlan(&self.parent)? => Ok(()),
            None => {
                Err(NetworkError::Invalid(format!("parent link {} does not exist on this node", self.parent)))
            }
        }
    }

    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        Ok(Wiring::Sublink { parent: self.parent.clone(), kind: self.kind, mtu: self.mtu })
    }
}
