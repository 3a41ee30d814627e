//! The network driver plugin protocol. The plugin creates a link in the node's namespace and returns the
//! link's name. Gantry then moves the link into the sandbox. Before the plugin deletes the link, Gantry moves
//! the link back to the node's namespace.

use super::{endpoint_holder, network_holder};
use crate::drivers::{self, Wiring};
use crate::endpoint::{PlannedEndpoint, interface};
use crate::error::{NetworkError, Result, kernel};
use crate::host::Host;
use crate::ipam::NULL_IPAM;
use crate::networks::{LocalNetworkState, Networks};
use crate::sandbox::{Attachment, Endpoint, EndpointAddress, PortSpec};
use crate::settings::{self, Layout};
use crate::store::{EndpointRecord, SandboxRecord};
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::link::{Change, Mac, change};
use gantry_linux::netns::NetNs;
use gantry_model::overlay::{InvalidSubnet, IpFamily, Subnet};
use gantry_plugin::{EmptyResponse, Kind, Plugin, wait};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsFd;

const CREATE_ENDPOINT: &str = "NetworkDriver.CreateEndpoint";
const JOIN: &str = "NetworkDriver.Join";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CreateEndpointResponse {
    interface: Interface,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Interface {
    address: String,
    #[serde(rename = "AddressIPv6")]
    address_ipv6: String,
    mac_address: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct JoinResponse {
    interface_name: InterfaceName,
    gateway: String,
    #[serde(rename = "GatewayIPv6")]
    gateway_ipv6: String,
    static_routes: Vec<StaticRoute>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct InterfaceName {
    src_name: String,
    dst_prefix: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StaticRoute {
    destination: String,
    next_hop: String,
}

impl Networks {
    fn borrow<A: DeserializeOwned + Send>(
        &self,
        plugin: &Plugin,
        holder: &str,
        call: (&str, Value),
        undo: (&str, &Value),
    ) -> gantry_plugin::Result<A> {
        wait(self.pending_cleanups().call_with_cleanup(
            holder,
            (plugin, Kind::Network),
            call,
            (undo.0, undo.1.clone()),
        ))
    }

    /// Looks up the plugin for `driver`, or returns `None` for a built-in driver.
    pub(crate) fn driver_plugin(&self, driver: &str) -> Result<Option<Plugin>> {
        if drivers::find(driver).is_ok() {
            return Ok(None);
        }
        let plugin = self.plugin(Kind::Network, driver)?;
        // Docker makes this call first, and some plugins rely on it to initialize.
        wait(plugin.call::<EmptyResponse>("NetworkDriver.GetCapabilities", &()))?;
        Ok(Some(plugin))
    }

    /// Creates the network in the plugin. On error, the caller must call `settle_network`.
    pub(crate) fn create_at(&self, plugin: &Plugin, local: &LocalNetworkState) -> Result<()> {
        let (id, spec) = (&local.network.id, &local.network.spec);
        let data = |family| -> Vec<Value> {
            let configs = &spec.ipam.config;
            let layouts = local.driven.layouts().iter().filter(|layout| layout.subnet.family() == family);
            let one = |Layout { subnet, gateway, .. }: &Layout| {
                let own = configs.iter().filter(|config| Subnet::parse(&config.subnet).ok() == Some(*subnet));
                let within = |ip: IpAddr| Subnet::new(ip, subnet.prefix());
                let aux = own.flat_map(|config| &config.aux_addresses);
                let aux: BTreeMap<_, _> =
                    aux.map(|(name, ip)| (name, settings::address(ip).ok().map(within))).collect();
                json!({ "AddressSpace": "LocalDefault", "Pool": subnet, "Gateway": gateway.map(within), "AuxAddresses": aux })
            };
            layouts.map(one).collect()
        };
        let mut four = data(IpFamily::V4);
        if spec.ipam.driver == NULL_IPAM {
            // This pool tells the plugin that it is responsible for assigning addresses.
            four.push(json!({ "AddressSpace": NULL_IPAM, "Pool": "0.0.0.0/0" }));
        }
        let mut options = json!({
            "com.docker.network.generic": spec.options,
            crate::options::ENABLE_IPV4: spec.enable_ipv4,
            crate::options::ENABLE_IPV6: spec.enable_ipv6,
        });
        if spec.internal {
            options["com.docker.network.internal"] = true.into();
        }
        let request =
            json!({ "NetworkID": id, "Options": options, "IPv4Data": four, "IPv6Data": data(IpFamily::V6) });
        let (holder, undo) =
            (network_holder(id), ("NetworkDriver.DeleteNetwork", &json!({ "NetworkID": id })));
        self.borrow::<EmptyResponse>(plugin, &holder, ("NetworkDriver.CreateNetwork", request), undo)?;
        Ok(self.pending_cleanups().flush(&holder)?)
    }

    /// Calls `CreateEndpoint` and `Join`, or CNI's `ADD`, for each planned endpoint on a plugin network, and
    /// stores the results in `planned` and `record`.
    pub(crate) fn join_plugins(
        &self,
        record: &mut SandboxRecord,
        planned: &mut [PlannedEndpoint],
    ) -> Result<()> {
        for plan in planned {
            let result = match plan.wiring.clone() {
                Wiring::Plugin { driver } => self.join(&self.plugin(Kind::Network, &driver)?, record, plan),
                Wiring::Cni { list } => self.add_cni(&list, record, plan),
                _ => continue,
            };
            // Record a failed attempt too, so that removing the endpoint releases its ports.
            let joined = &plan.record;
            let replace = |record: &mut SandboxRecord| {
                let own = record.endpoints.iter_mut().filter(|it| it.endpoint.id == joined.endpoint.id);
                own.for_each(|it| it.clone_from(joined));
            };
            replace(record);
            if let Some(known) = self.lock().sandboxes.get_mut(&record.spec.id) {
                replace(known);
                self.store.keep_sandbox(known)?;
            }
            result?;
        }
        Ok(())
    }

    fn join(&self, plugin: &Plugin, record: &SandboxRecord, plan: &mut PlannedEndpoint) -> Result<()> {
        let (wanted, endpoint) = (plan.wanted.clone(), &mut plan.record.endpoint);
        let holder = endpoint_holder(&record.spec.id, &endpoint.network_id);
        let ids = json!({ "NetworkID": endpoint.network_id, "EndpointID": endpoint.id });
        let with = |more: &[(&str, Value)]| {
            let mut request = ids.clone();
            more.iter().for_each(|(key, value)| request[*key] = value.clone());
            request
        };
        let options = ("Options", endpoint_options(&wanted, &record.spec.publish));
        let address = |family| endpoint.address(family).map(|it| it.ip.to_string()).unwrap_or_default();
        let own = json!({ "Address": address(IpFamily::V4), "AddressIPv6": address(IpFamily::V6), "MacAddress": endpoint.mac });
        let create = (CREATE_ENDPOINT, with(&[("Interface", own), options.clone()]));
        let created: CreateEndpointResponse =
            self.borrow(plugin, &holder, create, ("NetworkDriver.DeleteEndpoint", &ids))?;
        created.interface.complete(endpoint).map_err(|reason| plugin.invalid(CREATE_ENDPOINT, reason))?;

        let join = (JOIN, with(&[("SandboxKey", json!(self.store.netns(&record.spec.id))), options.clone()]));
        let joined: JoinResponse = self.borrow(plugin, &holder, join, ("NetworkDriver.Leave", &ids))?;
        self.follow(joined, record, plan).map_err(|error| plugin.invalid(JOIN, crate::chain(&error)))?;

        if plan.record.endpoint.addresses.iter().any(|address| address.gateway.is_some()) {
            let program = ("NetworkDriver.ProgramExternalConnectivity", with(&[options]));
            match self.borrow::<EmptyResponse>(
                plugin,
                &holder,
                program,
                ("NetworkDriver.RevokeExternalConnectivity", &ids),
            ) {
                Err(error) if matches!(error.failure(), Some(gantry_plugin::Failure::Unknown)) => {}
                other => other.map(drop)?,
            }
        }
        Ok(())
    }

    /// Validates a `Join` response and applies it to `plan`.
    fn follow(&self, joined: JoinResponse, record: &SandboxRecord, plan: &mut PlannedEndpoint) -> Result<()> {
        let address = |text: &str| Some(text).filter(|it| !it.is_empty()).map(settings::address).transpose();
        let InterfaceName { src_name, dst_prefix } = &joined.interface_name;
        let link = self.host.link(&settings::link_name(src_name)?)?;
        let link = link
            .ok_or_else(|| NetworkError::Invalid(format!("link {src_name} does not exist on this node")))?;
        let addresses = self.host.route("addresses", |socket| socket.addresses())?;
        let has_address =
            addresses.iter().any(|it| it.link == link.index && !crate::host::is_link_local(it.ip));
        if has_address || link.master != 0 || link.alias.starts_with(&format!("{}:", self.config.table)) {
            return Err(NetworkError::Invalid(format!(
                "link {src_name} is in use by the node and cannot be moved into a container"
            )));
        }
        let endpoint = &mut plan.record.endpoint;
        if endpoint.mac.is_empty() {
            endpoint.mac = link.mac.to_string();
        }
        if !dst_prefix.is_empty() {
            let mut others = record.clone();
            others.endpoints.retain(|it| it.endpoint.id != endpoint.id);
            endpoint.interface = settings::link_name(&interface(&others, &plan.wanted, dst_prefix)?)?;
        }
        let gateways = [address(&joined.gateway)?, address(&joined.gateway_ipv6)?];
        for own in &mut endpoint.addresses {
            own.gateway =
                gateways.into_iter().flatten().find(|ip| IpFamily::from_address(*ip) == own.ip.family());
        }
        for route in &joined.static_routes {
            let to = Subnet::parse(&route.destination)
                .map_err(|error| NetworkError::Invalid(error.to_string()))?;
            plan.routes.push((to.network(), address(&route.next_hop)?.filter(|ip| !ip.is_unspecified())));
        }
        plan.record.lent = link.name;
        Ok(())
    }
}

/// An invalid interface in a plugin's `CreateEndpoint` response.
#[derive(Debug, thiserror::Error)]
enum InterfaceError {
    #[error(transparent)]
    Address(#[from] InvalidSubnet),
    #[error("the plugin changed the endpoint's IP address from {from} to {to}")]
    AddressChanged { from: Subnet, to: Subnet },
    #[error("invalid MAC address {0:?}")]
    Mac(String),
    #[error("the plugin changed the MAC address from {from} to {to}")]
    MacChanged { from: String, to: Mac },
}

impl Interface {
    /// Fills in the endpoint's missing IP and MAC addresses. Fails if the plugin changed an address that was
    /// already set.
    fn complete(&self, endpoint: &mut Endpoint) -> Result<(), InterfaceError> {
        for text in [&self.address, &self.address_ipv6].into_iter().filter(|text| !text.is_empty()) {
            let ip = Subnet::parse(text)?;
            match endpoint.address(ip.family()) {
                None => endpoint.addresses.push(EndpointAddress { ip, gateway: None }),
                Some(own) if own.ip == ip => {}
                Some(own) => return Err(InterfaceError::AddressChanged { from: own.ip, to: ip }),
            }
        }
        if self.mac_address.is_empty() {
            return Ok(());
        }
        let mac =
            Mac::parse(&self.mac_address).ok_or_else(|| InterfaceError::Mac(self.mac_address.clone()))?;
        if !endpoint.mac.is_empty() && endpoint.mac != mac.to_string() {
            return Err(InterfaceError::MacChanged { from: endpoint.mac.clone(), to: mac });
        }
        endpoint.mac = mac.to_string();
        Ok(())
    }
}

/// Builds the endpoint options to send to a network plugin. The result contains the user's options and the
/// container's port mappings. The mappings are included because the plugin is responsible for publishing the
/// ports.
fn endpoint_options(wanted: &Attachment, ports: &[PortSpec]) -> Value {
    let mapping = |port: &PortSpec| {
        json!({
            "Proto": port.protocol.number(), "IP": "", "Port": port.container_port,
            "HostIP": port.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
            "HostPort": port.host_ports.0, "HostPortEnd": port.host_ports.1,
        })
    };
    let exposed = |port: &PortSpec| json!({ "Proto": port.protocol.number(), "Port": port.container_port });
    let mut options = json!(wanted.options);
    options["com.docker.network.portmap"] = ports.iter().map(mapping).collect();
    options["com.docker.network.endpoint.exposedports"] = ports.iter().map(exposed).collect();
    options
}

/// Moves a plugin's link into the sandbox.
pub(crate) fn move_in(host: &Host, netns: &NetNs, record: &EndpointRecord) -> Result<()> {
    let EndpointRecord { endpoint, lent, .. } = record;
    let link = host
        .link(lent)?
        .ok_or_else(|| NetworkError::Invalid(format!("link {lent} does not exist on this node")))?;
    let (name, mac) =
        (Some(endpoint.interface.as_str()), Mac::parse(&endpoint.mac).filter(|mac| *mac != link.mac));
    let moved = Change { netns: Some(netns.as_fd()), name, mac, ..Change::default() };
    host.route(lent, |socket| socket.request(change(link.index, moved)))
}

/// Moves plugin links back to the node under their original names, so that physical devices are not lost with
/// the sandbox.
pub(crate) fn return_links(host: &Host, netns: &NetNs, endpoints: &[EndpointRecord]) -> Result<()> {
    for EndpointRecord { endpoint, lent, .. } in endpoints.iter().filter(|it| !it.lent.is_empty()) {
        let mut socket = netns.run(Socket::route)?.map_err(kernel("sandbox"))?;
        let Some(link) = socket.link(&endpoint.interface).map_err(kernel(lent))? else { continue };
        let moved = Change { netns: Some(host.netns().as_fd()), name: Some(lent), ..Change::default() };
        socket.request(change(link.index, moved)).map_err(kernel(lent))?;
    }
    Ok(())
}
