//! Cluster operations used by non-swarm API handlers: building the `Swarm` section of `/info`, and managing
//! swarm-scoped networks.

use crate::daemon::Daemon;
use gantry_api::network::{PeerInfo, ServiceInfo, ServiceTask};
use gantry_api::swarm::{RemoteManager, SwarmInfo};
use gantry_auth::Principal;
use gantry_auth::resource::Resource;
use gantry_cluster::LocalInfo;
use gantry_http_server::ApiError;
use gantry_model::id::NetworkId;
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::task::{Task, TaskState};
use gantry_rbac::Verb;
use std::collections::BTreeMap;

impl Daemon {
    /// Returns the `Swarm` section of `/info`.
    pub fn swarm_section(&self) -> SwarmInfo {
        let info = self.cluster.info();
        let (alone, feature_version) = (info.alone, info.cluster.as_ref().map(|it| it.feature_version));
        // A standalone node reports itself as not in a swarm, so that Docker clients can still initialize or
        // join one.
        SwarmInfo { alone, feature_version, ..section(if alone { LocalInfo::default() } else { info }) }
    }

    /// Returns whether this node has access to the cluster state.
    fn is_manager(&self) -> bool {
        self.cluster.info().control_available
    }

    /// If this node is a manager, returns all of the cluster's networks. If this node is a worker, returns
    /// the overlay networks that the node knows about.
    pub async fn cluster_networks(&self) -> Vec<Network> {
        if !self.is_manager() {
            return self.networks.overlays();
        }
        self.cluster.networks().await.unwrap_or_default()
    }

    /// Creates a swarm-scoped network and returns its ID.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager, the leader is unreachable, the spec is invalid or the name is in
    /// use.
    pub async fn create_cluster_network(&self, spec: NetworkSpec) -> Result<String, ApiError> {
        Ok(self.cluster.create_network(spec).await?.to_string())
    }

    /// Returns the peer nodes of an overlay network, and those of its services that `principal` may read. The
    /// services are included only if `verbose` is set. If this node is a worker, both values are `None`.
    pub async fn overlay_details(
        &self,
        principal: &Principal,
        network: &NetworkId,
        verbose: bool,
    ) -> (Option<Vec<PeerInfo>>, Option<BTreeMap<String, ServiceInfo>>) {
        if !self.is_manager() {
            return (None, None);
        }
        let tasks = self.cluster.tasks().await.unwrap_or_default();
        let inside: Vec<&Task> = tasks
            .iter()
            .map(|task| -> &Task { task })
            .filter(|task| task.status.state == TaskState::Running && address_in(task, network).is_some())
            .collect();
        let nodes = self.cluster.nodes().await.unwrap_or_default();
        let peers =
            nodes.iter().filter(|node| inside.iter().any(|task| task.node_id == node.id)).map(|node| {
                let ip =
                    if node.data_path_addr.is_empty() { &node.status.addr } else { &node.data_path_addr };
                PeerInfo { name: node.description.hostname.clone(), ip: ip.clone() }
            });
        let peers = Some(peers.collect());
        if !verbose {
            return (peers, None);
        }
        let mut services = BTreeMap::new();
        for service in self.cluster.services().await.unwrap_or_default() {
            let own = inside.iter().filter(|task| task.service_id == service.id);
            let tasks: Vec<ServiceTask> = own.map(|task| service_task(task, network)).collect();
            let vip = service.endpoint.virtual_ips.iter().find(|vip| vip.network_id == *network);
            if tasks.is_empty() && vip.is_none()
                || !principal.may(&Resource::service(&service).operation(Verb::Read))
            {
                continue;
            }
            let ports = service.endpoint.ports.iter();
            let ports =
                ports.map(|port| format!("Target: {}, Publish: {}", port.target_port, port.published_port));
            let vip = vip.map(|vip| bare(&vip.addr).to_owned()).unwrap_or_default();
            let info = ServiceInfo { vip, ports: ports.collect(), local_lb_index: 0, tasks };
            services.insert(service.spec.name.clone(), info);
        }
        (peers, Some(services))
    }
}

fn bare(cidr: &str) -> &str {
    cidr.split('/').next().unwrap_or(cidr)
}

fn address_in<'a>(task: &'a Task, network: &NetworkId) -> Option<&'a str> {
    let place = task.networks_attachments.iter().find(|place| place.network_id == *network)?;
    place.addresses.first().map(|cidr| bare(cidr))
}

fn service_task(task: &Task, network: &NetworkId) -> ServiceTask {
    let slot = if task.slot == 0 { task.node_id.to_string() } else { task.slot.to_string() };
    ServiceTask {
        name: format!("{}.{slot}.{}", task.service_name, task.id),
        endpoint_id: String::new(),
        endpoint_ip: address_in(task, network).unwrap_or_default().to_owned(),
        info: BTreeMap::from([("Host IP".to_owned(), task.node_id.to_string())]),
    }
}

/// Converts `info` to the Docker API's `swarm.Info`.
fn section(info: LocalInfo) -> SwarmInfo {
    let managers = info
        .remote_managers
        .iter()
        .map(|it| RemoteManager { node_id: it.node_id.to_string(), addr: it.addr.clone() });
    SwarmInfo {
        node_id: info.node_id.to_string(),
        remote_managers: (!info.remote_managers.is_empty()).then(|| managers.collect()),
        node_addr: info.node_addr,
        local_node_state: info.local_node_state.as_str().to_owned(),
        control_available: info.control_available,
        error: info.error,
        nodes: info.cluster.is_some().then_some(info.nodes),
        managers: info.cluster.is_some().then_some(info.managers),
        cluster: info.cluster,
        ..SwarmInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_outside_any_cluster_says_so() {
        let value = serde_json::json!(section(LocalInfo::default()));
        assert_eq!(value["LocalNodeState"], "inactive");
        assert!(value["RemoteManagers"].is_null());
        assert!(value.get("Cluster").is_none());
    }
}
