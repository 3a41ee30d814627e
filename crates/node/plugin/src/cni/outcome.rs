//! The result of `ADD` (section 5 of the specification).

use gantry_model::endpoint::EndpointAddress;
use gantry_model::overlay::Subnet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::net::IpAddr;

/// The interfaces, addresses and routes that a network's plugins have set up. The JSON is kept unchanged,
/// because it is passed on to other plugins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Outcome(Map<String, Value>);

impl Outcome {
    /// Returns the IP addresses of the container's `interface`.
    pub fn addresses(&self, interface: &str) -> Vec<IpAddr> {
        self.endpoint_addresses(interface).iter().map(|address| address.ip.address()).collect()
    }

    /// Returns the addresses of the container's `interface` with their prefix lengths. An address has a
    /// gateway only if the plugins report a default route for its family.
    pub fn endpoint_addresses(&self, interface: &str) -> Vec<EndpointAddress> {
        let own = self.interface(interface).map(|(index, _)| index as u64);
        // The interface index is optional.
        let is_own = |entry: &&Value| entry["interface"].as_u64().is_none_or(|index| Some(index) == own);
        let address = |entry: &Value| {
            let ip = subnet(&entry["address"])?;
            let is_default = |route: &&Value| {
                subnet(&route["dst"]).is_some_and(|to| to.prefix() == 0 && to.family() == ip.family())
            };
            let route = self.list("routes").find(is_default);
            let gateway = route.and_then(|route| route["gw"].as_str().or(entry["gateway"].as_str()));
            Some(EndpointAddress { ip, gateway: gateway.and_then(|text| text.parse().ok()) })
        };
        self.list("ips").filter(is_own).filter_map(address).collect()
    }

    /// Returns the MAC address of the container's `interface`, if the plugins report it.
    pub fn mac(&self, interface: &str) -> Option<&str> {
        self.interface(interface)?.1["mac"].as_str()
    }

    /// Finds a container interface. Host interfaces have no `sandbox`, and may have the same name.
    fn interface(&self, name: &str) -> Option<(usize, &Value)> {
        self.list("interfaces").enumerate().find(|(_, entry)| {
            entry["name"] == name && entry["sandbox"].as_str().is_some_and(|path| !path.is_empty())
        })
    }

    fn list(&self, key: &str) -> std::slice::Iter<'_, Value> {
        self.0.get(key).and_then(Value::as_array).map(|list| list.iter()).unwrap_or_default()
    }
}

fn subnet(value: &Value) -> Option<Subnet> {
    Subnet::parse(value.as_str()?).ok()
}
