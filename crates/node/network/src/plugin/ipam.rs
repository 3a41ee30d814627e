//! The IPAM plugin protocol. Subnets and addresses are also tracked locally, so duplicate allocations by a
//! plugin are rejected.

use super::{endpoint_holder, ipam_of, network_holder};
use crate::error::Result;
use crate::id::random_hex;
use crate::local::find;
use crate::networks::Networks;
use crate::sandbox::Attachment;
use crate::settings;
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::{IpamConfig, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_plugin::{Kind, Plugin, wait};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

const REQUEST_POOL: &str = "IpamDriver.RequestPool";
const REQUEST_ADDRESS: &str = "IpamDriver.RequestAddress";
/// Identifies the gateway in the IPAM plugin protocol. An address request with this label asks for a gateway
/// address. A plugin may also return the gateway under this key in its response to a pool request.
const GATEWAY: &str = "com.docker.network.gateway";
const MAC_ADDRESS: &str = "com.docker.network.endpoint.macaddress";

/// The pools that a network has leased from its IPAM plugin.
#[derive(Debug, Default, Serialize, Deserialize)]
struct LeasedPools {
    pools: Vec<Pool>,
    needs_mac: bool,
    /// Whether the plugin loses its state on restart and needs requests to be replayed.
    needs_replay: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Pool {
    id: String,
    subnet: Subnet,
    /// The request that allocated this pool. If the plugin restarts and loses its state, Gantry resends the
    /// request to obtain the same pool.
    request: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IpamResponse {
    #[serde(rename = "RequiresMACAddress")]
    requires_mac_address: bool,
    requires_request_replay: bool,
    local_default_address_space: String,
    #[serde(rename = "PoolID")]
    pool_id: String,
    pool: String,
    address: String,
    data: BTreeMap<String, String>,
}

fn ask(plugin: &Plugin, method: &str, request: &Value) -> gantry_plugin::Result<IpamResponse> {
    wait(plugin.call(method, request))
}

impl Networks {
    /// Requests a new network's subnets from its IPAM plugin, if the network uses such a plugin.
    pub(crate) fn lease_pools(&self, network: &NetworkId, spec: &mut NetworkSpec) -> Result<()> {
        let Some(name) = ipam_of(spec).filter(|_| !spec.config_only) else { return Ok(()) };
        let (plugin, holder) = (self.plugin(Kind::Ipam, name)?, network_holder(network));
        let capabilities = match ask(&plugin, "IpamDriver.GetCapabilities", &Value::Null) {
            Err(error) if error.is_refusal() => IpamResponse::default(),
            other => other?,
        };
        let space =
            ask(&plugin, "IpamDriver.GetDefaultAddressSpaces", &Value::Null)?.local_default_address_space;
        let (mut pools, mut configs) = (Vec::new(), Vec::new());
        for family in spec.families() {
            let mut config = settings::config_of(spec, family)?.cloned().unwrap_or_default();
            let request = json!({
                "AddressSpace": space, "Pool": config.subnet, "SubPool": config.ip_range,
                "Options": spec.ipam.options, "V6": family == IpFamily::V6,
            });
            pools.push(self.lease_pool(&plugin, &holder, request, family, &mut config)?);
            configs.push(config);
        }
        spec.ipam.config = configs;
        let (needs_mac, needs_replay) =
            (capabilities.requires_mac_address, capabilities.requires_request_replay);
        self.pending_cleanups().remember(&holder, &LeasedPools { pools, needs_mac, needs_replay })?;
        Ok(self.pending_cleanups().flush(&holder)?)
    }

    /// Requests a pool with its gateway and auxiliary addresses, and stores the results in `config`.
    fn lease_pool(
        &self,
        plugin: &Plugin,
        holder: &str,
        mut request: Value,
        family: IpFamily,
        config: &mut IpamConfig,
    ) -> Result<Pool> {
        let answer = ask(plugin, REQUEST_POOL, &request)?;
        self.pending_cleanups().register(
            holder,
            plugin,
            Kind::Ipam,
            "IpamDriver.ReleasePool",
            json!({ "PoolID": answer.pool_id }),
        )?;
        let is_asked =
            |subnet: &Subnet| Subnet::parse(&config.subnet).ok().is_none_or(|asked| asked == *subnet);
        let subnet = Subnet::parse(&answer.pool).ok().map(Subnet::network);
        let subnet = subnet.filter(|it| it.family() == family && is_asked(it));
        let wrong = || {
            plugin.invalid(REQUEST_POOL, format!("{:?} is not the requested {family} subnet", answer.pool))
        };
        let subnet = subnet.ok_or_else(wrong)?;
        config.subnet = subnet.to_string();
        request["Pool"] = config.subnet.clone().into();
        let pool = Pool { id: answer.pool_id, subnet, request };
        let wanted = |text: &str| Some(text).filter(|it| !it.is_empty()).map(settings::address).transpose();
        let gateway = match answer.data.get(GATEWAY).filter(|_| config.gateway.is_empty()) {
            Some(named) => settings::address(named)?,
            None => self.lease(
                plugin,
                holder,
                &pool,
                wanted(&config.gateway)?,
                json!({ "RequestAddressType": GATEWAY }),
            )?,
        };
        config.gateway = gateway.to_string();
        for address in config.aux_addresses.values() {
            self.lease(plugin, holder, &pool, wanted(address)?, Value::Null)?;
        }
        Ok(pool)
    }

    /// Requests one address from a pool.
    fn lease(
        &self,
        plugin: &Plugin,
        holder: &str,
        pool: &Pool,
        wanted: Option<IpAddr>,
        options: Value,
    ) -> gantry_plugin::Result<IpAddr> {
        let asked = wanted.map(|ip| ip.to_string()).unwrap_or_default();
        let answer = ask(
            plugin,
            REQUEST_ADDRESS,
            &json!({ "PoolID": pool.id, "Address": asked, "Options": options }),
        )?;
        let invalid =
            |reason: &str| plugin.invalid(REQUEST_ADDRESS, format!("{:?} {reason}", answer.address));
        let given = settings::address(&answer.address).map_err(|_| invalid("is not a valid IP address"))?;
        if self
            .lock()
            .sandboxes
            .values()
            .flat_map(crate::networks::addresses_of)
            .any(|used| used.address == given && holder.ends_with(used.network.as_str()))
        {
            // Do not register a release, because the address belongs to another container.
            return Err(invalid("is already in use"));
        }
        let release = json!({ "PoolID": pool.id, "Address": given });
        self.pending_cleanups().register(holder, plugin, Kind::Ipam, "IpamDriver.ReleaseAddress", release)?;
        match pool.subnet.contains(given) && wanted.is_none_or(|wanted| wanted == given) {
            true => Ok(given),
            false => {
                Err(invalid(&format!("is not the requested address, or is outside subnet {}", pool.subnet)))
            }
        }
    }

    /// Returns a copy of `wanted` with addresses leased from the network's IPAM plugin, if the network uses
    /// such a plugin. On error, the caller must call `settle_endpoint`.
    pub(crate) fn lease_addresses(&self, sandbox: &SandboxId, wanted: &Attachment) -> Result<Attachment> {
        let mut attachment = wanted.clone();
        let network = find(&self.lock(), &wanted.network).map(|local| local.network.clone());
        let Some((network, name)) = network.as_ref().ok().and_then(|it| Some((it, ipam_of(&it.spec)?)))
        else {
            return Ok(attachment);
        };
        let (plugin, holder) = (self.plugin(Kind::Ipam, name)?, endpoint_holder(sandbox, &network.id));
        let lost = || {
            plugin.invalid(
                REQUEST_ADDRESS,
                format!("no address pools are recorded for network {}", network.spec.name),
            )
        };
        let leased: LeasedPools =
            self.pending_cleanups().recall(&network_holder(&network.id)).ok_or_else(lost)?;
        if leased.needs_mac && attachment.mac.is_none() {
            let digits = random_hex()?;
            let pairs: Vec<&str> = (0..5).map(|at| &digits[2 * at..2 * at + 2]).collect();
            attachment.mac = Some(format!("02:{}", pairs.join(":")));
        }
        let options = json!(BTreeMap::from_iter(attachment.mac.iter().map(|mac| (MAC_ADDRESS, mac))));
        attachment.addresses.retain(|ip| !leased.pools.iter().any(|pool| pool.subnet.contains(*ip)));
        for pool in &leased.pools {
            let fixed = wanted.addresses.iter().copied().find(|ip| pool.subnet.contains(*ip));
            let lease = || self.lease(&plugin, &holder, pool, fixed, options.clone());
            let given = lease().or_else(|error| match leased.needs_replay && error.is_refusal() {
                true => self
                    .replay(&plugin, &network.id, &network.spec, pool)
                    .ok()
                    .ok_or(error)
                    .and_then(|()| lease()),
                false => Err(error),
            });
            attachment.addresses.push(given?);
        }
        Ok(attachment)
    }

    /// Replays the requests for a pool and its allocated addresses to a plugin that has lost its state.
    fn replay(
        &self,
        plugin: &Plugin,
        network: &NetworkId,
        spec: &NetworkSpec,
        pool: &Pool,
    ) -> gantry_plugin::Result<()> {
        ask(plugin, REQUEST_POOL, &pool.request)?;
        let fixed =
            spec.ipam.config.iter().flat_map(|config| config.aux_addresses.values().chain([&config.gateway]));
        let fixed = fixed.filter_map(|text| settings::address(text).ok());
        let members = self.members(network);
        for ip in fixed
            .chain(members.iter().flat_map(|it| it.endpoint.ips()))
            .filter(|ip| pool.subnet.contains(*ip))
        {
            ask(plugin, REQUEST_ADDRESS, &json!({ "PoolID": pool.id, "Address": ip, "Options": null }))?;
        }
        Ok(())
    }
}
