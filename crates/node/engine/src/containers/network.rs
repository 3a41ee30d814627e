//! Container networking: creates a sandbox on start, updates it while the container runs, and removes it on
//! exit.

use super::Containers;
use super::endpoints::*;
use crate::container::Container;
use crate::error::{Conflict, Error, Forbidden, Result, io, parameter};
use crate::events::Event;
use crate::record::Record;
use crate::sandboxes::ClusterAttachment;
use gantry_model::container::{HostAddress, NetworkMode};
use gantry_model::endpoint::{Endpoint, EndpointSpec, Membership};
use gantry_model::id::{NetworkId, SandboxId};
use gantry_model::network::NetworkSpec;
use gantry_model::network::is_predefined;
use gantry_model::team::team_of;
use gantry_network::{Attachment, DnsSettings, Sandbox, SandboxSpec};
use std::cmp::Reverse;
use std::path::PathBuf;

/// Network settings needed to start a process.
#[derive(Debug, Clone, Default)]
pub(crate) struct Network {
    /// Path of the network namespace, or `None` for host networking.
    pub netns: Option<PathBuf>,
    /// Contents of /etc/resolv.conf and /etc/hosts, or `None` if another container's files are used.
    pub texts: Option<(String, String)>,
}

impl Containers {
    /// Sets up networking for a starting container, rolling back on failure. `owner` is the path of the
    /// container's user namespace.
    pub(crate) async fn begin_network(
        &self,
        container: &Container,
        owner: Option<PathBuf>,
    ) -> Result<Network> {
        let record = container.record().clone();
        if let Some(pod) = &record.pod {
            return Ok(Network { netns: pod.namespaces.network.clone(), texts: None });
        }
        match &record.spec.network {
            NetworkMode::Host => {
                let texts = host_texts(&record, &self.dns_settings(&record));
                return Ok(Network { netns: None, texts: Some(texts) });
            }
            NetworkMode::Container(other) => {
                let other = self.index.find(other)?;
                let Some(run) = other.run() else {
                    return Err(Conflict::JoinStopped {
                        what: "network".to_owned(),
                        other: other.id.clone(),
                    }
                    .into());
                };
                let netns = PathBuf::from(format!("/proc/{}/ns/net", run.pid));
                return Ok(Network { netns: Some(netns), texts: None });
            }
            NetworkMode::Sandbox(id) => {
                let sandbox = self.sandboxes.join(id, &container.id)?;
                let texts = (sandbox.resolv_conf, sandbox.hosts);
                return Ok(Network { netns: Some(sandbox.netns), texts: Some(texts) });
            }
            NetworkMode::None | NetworkMode::Named(_) => {}
        }
        self.index.check_links(&record)?;
        let spec = SandboxSpec { owner, ..self.sandbox_spec(container, &record).await? };
        let sandbox = match &record.spec.shared_sandbox {
            Some(shared_sandbox) => self.enter_shared_sandbox(container, shared_sandbox, spec).await?,
            None => self.sandboxes.begin(spec).await?,
        };
        {
            let mut record = container.record();
            record.sandbox_key.clone_from(&sandbox.netns);
            keep_sandbox(&mut record, &sandbox);
        }
        self.update_linked_hosts(container);
        for endpoint in &sandbox.endpoints {
            self.network_event("connect", endpoint, container);
        }
        Ok(Network { netns: Some(sandbox.netns), texts: Some((sandbox.resolv_conf, sandbox.hosts)) })
    }

    async fn sandbox_spec(&self, container: &Container, record: &Record) -> Result<SandboxSpec> {
        let mut networks = Vec::new();
        for (name, membership) in in_order(record) {
            let membership = self.attach_cluster_network(container, record, name, membership.clone()).await?;
            if let Some(kept) = container.record().networks.get_mut(name) {
                kept.network_id.clone_from(&membership.network_id);
            }
            networks.push(team_attachment(record, name, &membership)?);
        }
        self.claim_addresses(record, &mut networks);
        let sysctls = record.spec.sysctls.iter().filter(|(key, _)| key.starts_with("net."));
        Ok(SandboxSpec {
            id: record.sandbox_id(),
            name: record.name.clone(),
            hostname: record.hostname(),
            domainname: record.spec.domainname.clone(),
            networks,
            publish: ports(&record.spec)?,
            dns: self.dns_settings(record),
            extra_hosts: self.extra_hosts(record),
            sysctls: sysctls.map(|(key, value)| (key.clone(), value.clone())).collect(),
            rates: record.spec.class.as_ref().map(|class| class.network).unwrap_or_default(),
            owner: None,
        })
    }

    /// If the network is not local to this node, asks the cluster to attach the container to the network.
    async fn attach_cluster_network(
        &self,
        container: &Container,
        record: &Record,
        name: &str,
        mut membership: Membership,
    ) -> Result<Membership> {
        let id = &membership.network_id;
        let reference = if id.is_empty() { name } else { id.as_str() };
        if record.spec.program.labels.contains_key(TASK_LABEL) || self.sandboxes.network(reference).is_some()
        {
            // The managers have checked the overlay networks of a task.
            let local = self.sandboxes.networks().inspect(reference).ok();
            return local.map_or(Ok(()), |it| self.check_network_team(record, &it.spec)).map(|()| membership);
        }
        let unknown = || Error::NoSuchNetwork(name.to_owned());
        let Some(source) = self.sandboxes.source() else { return Err(unknown()) };
        let names = cluster_dns_names(record, &membership.wanted);
        let team = team_of(&record.spec.program.labels);
        let given = source.attach(reference, &container.id, team, names, &membership.wanted).await;
        let ClusterAttachment { network_id, addresses } =
            given.map_err(Error::Attachment)?.ok_or_else(unknown)?;
        membership.network_id = network_id;
        if !addresses.is_empty() {
            membership.wanted.addresses = addresses;
        }
        // The managers assign the MAC address.
        membership.wanted.mac = None;
        let (networks, id) = (self.sandboxes.networks(), &membership.network_id);
        let joined = networks.inspect(id.as_str()).ok().or_else(|| networks.overlay_network(id));
        let checked = joined.ok_or_else(unknown).and_then(|it| self.check_network_team(record, &it.spec));
        if checked.is_err() {
            source.detach(id, &container.id).await;
        }
        checked.map(|()| membership)
    }

    fn check_network_team(&self, record: &Record, network: &NetworkSpec) -> Result<()> {
        // A build step has no labels, and has been admitted on this node.
        if record.is_transient() || is_predefined(&network.name) {
            return Ok(());
        }
        self.context.teams.check(&record.spec.program.labels, "network", &network.name, &network.labels)
    }

    /// Returns the container's extra /etc/hosts entries, expanding `host-gateway` to the configured
    /// addresses.
    fn extra_hosts(&self, record: &Record) -> Vec<(String, String)> {
        let gateways = &self.context.config.host_gateways;
        let lines = |(name, address): &(String, HostAddress)| -> Vec<(String, String)> {
            if *address == HostAddress::Gateway && !gateways.is_empty() {
                gateways.iter().map(|gateway| (name.clone(), gateway.to_string())).collect()
            } else {
                vec![(name.clone(), address.to_string())]
            }
        };
        record.spec.hosts.iter().flat_map(lines).collect()
    }

    fn dns_settings(&self, record: &Record) -> DnsSettings {
        fn or<T: Clone>(own: &[T], default: &[T]) -> Vec<T> {
            if own.is_empty() { default.to_vec() } else { own.to_vec() }
        }
        let (own, default) = (&record.spec.dns, &self.context.config.default_dns);
        DnsSettings {
            servers: or(&own.servers, &default.servers),
            search: or(&own.search, &default.search),
            options: or(&own.options, &default.options),
        }
    }

    /// Tears down networking after a run. Errors are only logged because the container has already exited.
    pub(crate) async fn end_network(&self, container: &Container) {
        if container.is_in_pod {
            return;
        }
        let (mode, had) = {
            let mut record = container.record();
            record.ports.clear();
            record.sandbox_key = PathBuf::new();
            let had: Vec<Endpoint> =
                record.networks.values_mut().filter_map(|membership| membership.endpoint.take()).collect();
            (record.spec.network.clone(), had)
        };
        self.leave_shared_sandbox(container).await;
        match mode {
            NetworkMode::Host | NetworkMode::Container(_) => return,
            NetworkMode::Sandbox(id) => return self.sandboxes.leave(&id, &container.id),
            NetworkMode::None | NetworkMode::Named(_) => {}
        }
        if let Err(error) = self.sandboxes.end(&SandboxId::from(&container.id)).await {
            tracing::warn!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to remove network sandbox"
            );
        }
        for endpoint in &had {
            self.network_event("disconnect", endpoint, container);
        }
    }

    /// Registers a renamed container's new name on the container's networks. If the registration fails, the
    /// container keeps the new name, and the name is registered the next time the container starts.
    pub(crate) async fn rename_in_networks(&self, container: &Container) {
        let record = container.record().clone();
        match self.sandboxes.rename(&SandboxId::from(&record.id), &record.name).await {
            Ok(sandbox) => {
                let mut record = container.record();
                for endpoint in sandbox.iter().flat_map(|sandbox| &sandbox.endpoints) {
                    keep_endpoint(&mut record.networks, endpoint);
                }
                drop(record);
                self.update_linked_hosts(container);
            }
            Err(error) => {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to rename container on its networks"
                );
            }
        }
        self.rename_in_cluster_networks(container).await;
    }

    /// Tells the managers a container's name and team, which make up its DNS names on other nodes.
    pub(super) async fn rename_in_cluster_networks(&self, container: &Container) {
        let record = container.record().clone();
        let Some(source) = self.sandboxes.source() else { return };
        let team = team_of(&record.spec.program.labels);
        for membership in record.networks.values().filter(|one| self.is_cluster_network(&record, one)) {
            let names = cluster_dns_names(&record, &membership.wanted);
            if let Err(error) = source.rename(&membership.network_id, &record.id, team, names).await {
                let error = gantry_model::error::chain(&*error);
                tracing::warn!(
                    container = record.id.short(),
                    error,
                    "failed to rename container on a cluster network"
                );
            }
        }
    }

    /// Returns whether `membership` connects a standalone container (not a swarm task) to a cluster network.
    fn is_cluster_network(&self, record: &Record, membership: &Membership) -> bool {
        !record.spec.program.labels.contains_key(TASK_LABEL)
            && !membership.network_id.is_empty()
            && self.sandboxes.network(membership.network_id.as_str()).is_none()
    }

    /// Repairs a running container's networks if the previous engine process died during a connect,
    /// disconnect or rename operation. A connect operation that was not acknowledged is undone. A disconnect
    /// operation that was interrupted is completed.
    pub(crate) async fn repair_networks(&self, container: &Container) {
        self.recover_shared_sandbox(container);
        if let NetworkMode::Sandbox(id) = &container.record().spec.network {
            // Failure is harmless: if the sandbox no longer exists, there is no membership to release later.
            let _ = self.sandboxes.join(id, &container.id);
            return;
        }
        let id = &container.record().sandbox_id();
        let sandbox = match self.sandboxes.rename(id, &container.name()).await {
            Ok(Some(sandbox)) => sandbox,
            Ok(None) => return,
            Err(error) => {
                let error = error.full_message();
                return tracing::warn!(
                    container = container.id.short(),
                    error,
                    "failed to recover container networks"
                );
            }
        };
        let unknown = {
            let mut record = container.record();
            record.networks.retain(|name, membership| {
                membership.endpoint.is_none()
                    || sandbox.endpoints.iter().any(|endpoint| belongs(name, membership, endpoint))
            });
            let (known, unknown): (Vec<_>, Vec<_>) = sandbox.endpoints.iter().partition(|endpoint| {
                record.networks.iter().any(|(name, membership)| belongs(name, membership, endpoint))
            });
            for endpoint in known {
                keep_endpoint(&mut record.networks, endpoint);
            }
            record.sandbox_key.clone_from(&sandbox.netns);
            record.ports = port_map(&record, &sandbox);
            unknown.into_iter().map(|endpoint| endpoint.network_id.clone()).collect()
        };
        let left = self.sandboxes.disconnect(id, unknown).await;
        let told = left.and_then(|sandbox| self.write_texts(container, &sandbox.resolv_conf, &sandbox.hosts));
        if let Err(error) = told {
            let error = error.full_message();
            tracing::warn!(
                container = container.id.short(),
                error,
                "failed to roll back an incomplete attempt to connect the container to a network"
            );
        }
    }

    /// Releases a removed container's cluster network attachments.
    pub(crate) async fn detach_cluster_networks(&self, container: &Container) {
        let Some(source) = self.sandboxes.source() else { return };
        let record = container.record().clone();
        for membership in record.networks.values().filter(|one| self.is_cluster_network(&record, one)) {
            source.detach(&membership.network_id, &container.id).await;
        }
    }

    fn network_event(&self, action: &str, endpoint: &Endpoint, container: &Container) {
        let id = endpoint.network_id.as_str();
        // A network unknown to this node is a cluster network.
        let known = self.sandboxes.networks().inspect(id);
        let driver = known.map_or_else(|_| "overlay".to_owned(), |network| network.spec.driver);
        self.context.publish(
            Event::local("network", action, id)
                .with("container", container.id.as_str())
                .with("name", &endpoint.network_name)
                .with("type", driver),
        );
    }

    /// Connects a container to a network, immediately if it is running and otherwise on its next start.
    ///
    /// # Errors
    ///
    /// Fails if the container or network does not exist, the network mode forbids more networks, the endpoint
    /// settings are invalid, the running container is already connected, or the endpoint cannot be created.
    pub async fn connect(&self, network: &str, reference: &str, wanted: EndpointSpec) -> Result<()> {
        let container = self.index.find(reference)?;
        let _operation = container.operation.lock().await;
        let record = container.record().clone();
        let apart = record.spec.network == NetworkMode::Host || is_shared(&record.spec.network);
        if apart || record.networks.contains_key("none") {
            return Err(Forbidden::SharedNetwork.into());
        }
        check_is_alone(&record)?;
        let (name, network_id) =
            self.sandboxes.network(network).unwrap_or_else(|| (network.to_owned(), NetworkId::default()));
        if name == "none" {
            return Err(Forbidden::NoneWithOthers.into());
        }
        let membership = Membership { network_id, wanted, endpoint: None };
        check(&name, &membership)?;
        // The response has no warnings field, so report warnings as errors.
        let asked = [(name.clone(), Box::new(membership.clone()))].into();
        if let Some(warning) = warnings(&asked, self.sandboxes.networks()).into_iter().next() {
            return Err(parameter(warning));
        }
        // A stopped container may reconnect to change its endpoint settings.
        if record.networks.contains_key(&name) && container.run().is_some() {
            let twice = gantry_network::NetworkError::AlreadyConnected {
                container: record.name.clone(),
                network: name,
            };
            return Err(crate::sandboxes::error(twice));
        }
        let given = self.attach_cluster_network(&container, &record, &name, membership.clone()).await?;
        let membership = Membership { network_id: given.network_id.clone(), ..membership };
        if container.run().is_some() {
            let mut place = team_attachment(&record, &name, &given)?;
            self.claim_addresses(&record, std::slice::from_mut(&mut place));
            let (endpoint, sandbox) = self.sandboxes.connect(&SandboxId::from(&container.id), place).await?;
            {
                let mut record = container.record();
                record.networks.insert(endpoint.network_name.clone(), Box::new(membership));
                keep_sandbox(&mut record, &sandbox);
            }
            self.write_texts(&container, &sandbox.resolv_conf, &sandbox.hosts)?;
            self.network_event("connect", &endpoint, &container);
        } else {
            container.record().networks.insert(name, Box::new(membership));
        }
        self.index.save(&container).await
    }

    /// Disconnects a container from a network.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist (unless `force` is set), is not connected, or uses host
    /// networking or a shared sandbox, or if the endpoint cannot be removed.
    pub async fn disconnect(&self, network: &str, reference: &str, force: bool) -> Result<()> {
        let container = match self.index.find(reference) {
            Err(_) if force => return Ok(()),
            other => other?,
        };
        let _operation = container.operation.lock().await;
        let found = {
            let record = container.record();
            check_is_alone(&record)?;
            let fits = |name: &str, one: &Membership| {
                name == network
                    || (!one.network_id.is_empty() && one.network_id.as_str().starts_with(network))
            };
            record
                .networks
                .iter()
                .find(|(name, one)| fits(name, one))
                .map(|(name, one)| (name.clone(), one.clone()))
        };
        let Some((name, membership)) = found else {
            return Err(Forbidden::NotConnected {
                container: container.id.clone(),
                network: network.to_owned(),
            }
            .into());
        };
        if name == "host" {
            return Err(Forbidden::HostNetwork.into());
        }
        if container.run().is_some()
            && let Some(endpoint) = &membership.endpoint
        {
            let left = vec![endpoint.network_id.clone()];
            let sandbox = self.sandboxes.disconnect(&SandboxId::from(&container.id), left).await?;
            {
                let mut record = container.record();
                record.networks.remove(&name);
                // Published ports may have moved to another network or been dropped.
                keep_sandbox(&mut record, &sandbox);
            }
            self.write_texts(&container, &sandbox.resolv_conf, &sandbox.hosts)?;
            self.network_event("disconnect", endpoint, &container);
        }
        if let Some(source) = self.sandboxes.source()
            && !membership.network_id.is_empty()
            && self.sandboxes.network(membership.network_id.as_str()).is_none()
        {
            source.detach(&membership.network_id, &container.id).await;
        }
        container.record().networks.remove(&name);
        self.index.save(&container).await
    }

    /// Overwrites a container's resolv.conf and hosts files in place. The files cannot be replaced by a
    /// rename, because they are bind-mounted and the container would keep seeing the old files.
    pub(crate) fn write_texts(&self, container: &Container, resolv_conf: &str, hosts: &str) -> Result<()> {
        let dir = self.context.container_dir(&container.id);
        let record = container.record().clone();
        let hosts = format!("{hosts}{}", self.index.link_hosts(&record));
        for (name, text) in [("resolv.conf", resolv_conf), ("hosts", hosts.as_str())] {
            let path = dir.join(name);
            std::fs::write(&path, text).map_err(io("write", &path))?;
        }
        Ok(())
    }
}

fn team_attachment(record: &Record, name: &str, membership: &Membership) -> Result<Attachment> {
    let team = Some(team_of(&record.spec.program.labels).to_owned());
    Ok(Attachment { team, ..attachment(name, membership)? })
}

/// Fails if the container is in a shared sandbox. The networks of such a container must not be changed,
/// because a replacement container uses the same sandbox and would inherit the change.
fn check_is_alone(record: &Record) -> Result<()> {
    match record.spec.shared_sandbox {
        Some(_) => Err(Forbidden::SharedSandbox(record.name.clone()).into()),
        None => Ok(()),
    }
}

/// Copies a sandbox's endpoints, addresses and ports into the record.
fn keep_sandbox(record: &mut Record, sandbox: &Sandbox) {
    for endpoint in &sandbox.endpoints {
        keep_endpoint(&mut record.networks, endpoint);
        if !endpoint.addresses.is_empty() {
            record.addresses.insert(endpoint.network_id.clone(), endpoint.ips().collect());
        }
    }
    record.ports = port_map(record, sandbox);
}

/// Returns the DNS names of a standalone container on a cluster network.
fn cluster_dns_names(record: &Record, wanted: &EndpointSpec) -> Vec<String> {
    let mut names = vec![record.name.clone(), record.id.short().to_owned(), record.hostname()];
    names.extend(wanted.aliases.iter().cloned());
    names
}

/// Returns the container's networks in interface order: the primary network (eth0) first, then the others by
/// descending priority.
fn in_order(record: &Record) -> Vec<(&String, &Membership)> {
    let main = match &record.spec.network {
        NetworkMode::Named(name) => name.as_str(),
        _ => "",
    };
    let mut all: Vec<(&String, &Membership)> =
        record.networks.iter().map(|(name, one)| (name, &**one)).collect();
    let is_main =
        |(name, one): &(&String, &Membership)| name.as_str() == main || one.network_id.as_str() == main;
    all.sort_by_key(|entry| (!is_main(entry), Reverse(entry.1.wanted.priority)));
    all
}
