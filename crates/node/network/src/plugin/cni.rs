//! Endpoints on networks of the `cni` driver.
//!
//! Plugins keep their leases on disk, so each attachment is saved durably before `ADD`, and its file is
//! removed only after a successful `DEL`. A file without an endpoint is a stray, left by a crash, a reboot or
//! a failed `DEL`. Strays are released in the background.
//!
//! Plugins see the endpoint's ID as the container ID, and strays are released without a namespace. A late
//! `DEL` therefore cannot affect a container that has been restarted in the meantime.

use crate::drivers::cni::{LIST, NAME};
use crate::endpoint::PlannedEndpoint;
use crate::error::{NetworkError, Result, kernel};
use crate::host::default_route;
use crate::ipam::{DEFAULT_IPAM, NULL_IPAM};
use crate::networks::Networks;
use crate::sandbox::Endpoint;
use crate::settings::invalid;
use crate::store::{self, Durability, EndpointRecord, SandboxRecord};
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_model::id::SandboxId;
use gantry_model::network::NetworkSpec;
use gantry_model::overlay::IpFamily;
use gantry_plugin::cni::{Attachment, Cni, NetworkList, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a plugin's `DEL` may delay the removal of a container or the daemon's start. After that, the call
/// is repeated in the background with the configured timeout.
const FOREGROUND_TIMEOUT: Duration = Duration::from_secs(10);

/// The delays in seconds before each attempt to release a stray. The next daemon start tries again.
const RETRY_DELAYS: [u64; 7] = [0, 1, 5, 15, 60, 300, 1800];

#[derive(Serialize, Deserialize)]
struct AttachmentFile {
    attachment: Attachment,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
}

/// Whether the namespace at an attachment's path is still the one that `ADD` has configured.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Namespace {
    Current,
    Stale,
}

impl Networks {
    /// Checks that a new `cni` network has a configuration, and records its name, so that adding a file later
    /// does not change the network.
    pub(crate) fn complete_cni(&self, spec: &mut NetworkSpec) -> Result<()> {
        if spec.driver != NAME || spec.config_only {
            return Ok(());
        }
        let list = match spec.options.get(LIST) {
            Some(name) => self.config.cni.network(name),
            None => self.config.cni.default_network(),
        };
        let list = list.map_err(|error| invalid(crate::chain(&error)))?;
        spec.options.insert(LIST.to_owned(), list.name().to_owned());
        if matches!(spec.ipam.driver.as_str(), "" | DEFAULT_IPAM) {
            spec.ipam.driver = NULL_IPAM.into();
        }
        Ok(())
    }

    /// Calls `ADD` and stores the result in `plan`. On error, the caller must remove the endpoint.
    pub(super) fn add_cni(
        &self,
        list: &str,
        record: &SandboxRecord,
        plan: &mut PlannedEndpoint,
    ) -> Result<()> {
        let id = &record.spec.id;
        // The container's previous run may still hold the address or ports that it is about to request.
        for path in self.cni_strays().iter().filter(|path| is_of(path, id)) {
            self.release_now(path, Namespace::Stale);
        }
        let network = self.config.cni.network(list)?;
        let path = self.cni_file(id, &plan.record);
        let attachment = Attachment {
            capabilities: self.capabilities(&network, record, plan)?,
            network,
            container_id: plan.record.endpoint.id.to_string(),
            netns: self.store.netns(id),
            interface: plan.record.endpoint.interface.clone(),
            args: Vec::new(),
            lock: path.with_extension("lock"),
        };
        let mut file = AttachmentFile { attachment, outcome: None };
        store::write(&path, &file, Durability::Disk)?;
        let outcome = self.host.run(|| self.config.cni.add(&file.attachment))??;
        let endpoint = &mut plan.record.endpoint;
        endpoint.addresses = outcome.endpoint_addresses(&endpoint.interface);
        endpoint.mac = outcome.mac(&endpoint.interface).unwrap_or_default().to_owned();
        file.outcome = Some(outcome);
        store::write(&path, &file, Durability::Disk)?;
        take_over_default_routes(&file.attachment.netns, endpoint)?;
        match plan.wanted.addresses.iter().find(|wanted| endpoint.ips().all(|ip| ip != **wanted)) {
            Some(ip) => Err(invalid(format!("CNI network {list} did not assign the requested address {ip}"))),
            None => Ok(()),
        }
    }

    /// Translates `--ip`, `--mac-address` and `--publish` into capability arguments.
    fn capabilities(
        &self,
        network: &NetworkList,
        record: &SandboxRecord,
        plan: &mut PlannedEndpoint,
    ) -> Result<Map<String, Value>> {
        let require = |capability: &str, flag: &str| match network.has_capability(capability) {
            true => Ok(capability.to_owned()),
            false => Err(invalid(format!(
                "cannot use {flag} on network {}: no plugin of CNI network {} declares the {capability} \
                 capability",
                plan.record.endpoint.network_name,
                network.name()
            ))),
        };
        let mut arguments = Map::new();
        if !plan.wanted.addresses.is_empty() {
            arguments.insert(require("ips", "--ip or --ip6")?, json!(plan.wanted.addresses));
        }
        if !plan.record.endpoint.mac.is_empty() {
            arguments.insert(require("mac", "--mac-address")?, json!(plan.record.endpoint.mac));
        }
        if !record.spec.publish.is_empty() && record.bound_ports().next().is_none() {
            let capability = require("portMappings", "--publish")?;
            arguments.insert(capability, self.map_ports(record, &mut plan.record)?);
        }
        Ok(arguments)
    }

    /// Reserves the container's host ports for `endpoint`, and returns them as `portMappings`.
    fn map_ports(&self, record: &SandboxRecord, endpoint: &mut EndpointRecord) -> Result<Value> {
        if self.config.isolated_netns.is_some() {
            return Err(invalid(
                "cannot publish ports on a cni network, because this daemon has its own network namespace. \
                 Connect the container to a bridge network as well",
            ));
        }
        for port in &record.spec.publish {
            let host_ips = [port.host_ip.unwrap_or(IpFamily::V4.unspecified())];
            endpoint.mapped.extend(self.outside(|| self.lock().ports.take(port, &host_ips))??);
        }
        let mappings = endpoint.mapped.iter().map(|port| {
            json!({
                "hostIP": port.host_ip, "hostPort": port.host_port,
                "containerPort": port.container_port, "protocol": port.protocol.to_string(),
            })
        });
        Ok(mappings.collect())
    }

    /// Calls `DEL` for those of `endpoints` that belong to `cni` networks.
    pub(crate) fn del_cni(&self, id: &SandboxId, endpoints: &[EndpointRecord]) {
        for path in endpoints.iter().map(|it| self.cni_file(id, it)).filter(|path| path.exists()) {
            if !self.release_now(&path, Namespace::Current) {
                self.release_later(path);
            }
        }
    }

    /// Releases all strays in the background.
    pub(crate) fn release_cni_strays(&self) {
        self.cni_strays().into_iter().for_each(|path| self.release_later(path));
    }

    /// Returns whether the attachment was released.
    fn release_now(&self, path: &Path, namespace: Namespace) -> bool {
        let cni = Cni { timeout: self.config.cni.timeout.min(FOREGROUND_TIMEOUT), ..self.config.cni.clone() };
        self.host.run(|| release(&cni, path, namespace)).flatten().inspect_err(|it| warn(path, it)).is_ok()
    }

    fn release_later(&self, path: PathBuf) {
        let cni = self.config.cni.clone();
        let retry = move || {
            for delay in RETRY_DELAYS {
                std::thread::sleep(Duration::from_secs(delay));
                match release(&cni, &path, Namespace::Stale) {
                    Ok(()) => return,
                    Err(error) => warn(&path, &error),
                }
            }
        };
        // A thread inherits the network namespace of its creator.
        if !matches!(self.host.run(|| std::thread::Builder::new().spawn(retry)), Ok(Ok(_))) {
            tracing::warn!("failed to start a thread for CNI cleanup; will retry when the daemon restarts");
        }
    }

    fn cni_file(&self, id: &SandboxId, record: &EndpointRecord) -> PathBuf {
        self.store.cni_dir().join(format!("{id}-{}.json", record.endpoint.id))
    }

    fn cni_strays(&self) -> Vec<PathBuf> {
        // List the files first: an endpoint is always recorded before its file is written.
        let entries = std::fs::read_dir(self.store.cni_dir()).into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        let inner = self.lock();
        files.retain(|path| {
            let mut owners = inner.sandboxes.iter().filter(|(id, _)| is_of(path, id));
            !owners.any(|(id, record)| record.endpoints.iter().any(|it| self.cni_file(id, it) == *path))
        });
        files
    }
}

/// Deletes the default routes that the plugins have added, because a container has only one for each family,
/// chosen among all its networks. Forgets a gateway whose route is not in the main table, as with `sbr`.
fn take_over_default_routes(netns: &Path, endpoint: &mut Endpoint) -> Result<()> {
    let mut socket = NetNs::open(netns)?.run(Socket::route)?.map_err(kernel("sandbox"))?;
    let Some(link) = socket.link(&endpoint.interface).map_err(kernel("sandbox"))? else { return Ok(()) };
    for address in &mut endpoint.addresses {
        let Some(gateway) = address.gateway else { continue };
        match socket.request(default_route(gateway, link.index).delete()) {
            Err(error) if error.is_missing() => address.gateway = None,
            other => other.map_err(kernel("sandbox"))?,
        }
    }
    Ok(())
}

fn is_of(path: &Path, id: &SandboxId) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(id.as_str()))
}

/// Calls `DEL` for the attachment saved at `path`, and removes its files.
fn release(cni: &Cni, path: &Path, namespace: Namespace) -> Result<()> {
    let Some(AttachmentFile { mut attachment, outcome }) = store::read(path)? else { return Ok(()) };
    if namespace == Namespace::Stale {
        attachment.netns = PathBuf::new();
    }
    cni.del(&attachment, outcome.as_ref())?;
    store::remove(&attachment.lock)?;
    store::remove(path)
}

fn warn(path: &Path, error: &NetworkError) {
    let (file, cause) = (path.display(), crate::chain(error));
    tracing::warn!(%file, cause, "failed to release a CNI attachment; will retry");
}
