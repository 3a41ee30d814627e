//! Docker's swarm state, as seen from this node.

use super::Inventory;
use super::api::Api;
use crate::error::Result;
use gantry_model::network::Network;
use gantry_model::node::Node;
use gantry_model::nullable;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::Service;
use gantry_model::swarm::SwarmSpec;
use serde::Deserialize;
use serde_json::Value;

/// This node's role in Docker's swarm.
#[derive(Default)]
pub enum Swarm {
    /// The node is not part of a swarm.
    #[default]
    Outside,
    /// A worker, which has no access to service specs.
    Worker,
    /// The swarm state is unavailable for the given reason.
    Closed(&'static str),
    /// A manager, which exposes all swarm state except secret data.
    Manager(Box<Cluster>),
}

/// Swarm state read from a manager. Swarm networks are listed in the inventory along with local ones.
#[derive(Default)]
pub struct Cluster {
    /// ID of this node.
    pub node: String,
    pub settings: Settings,
    pub addresses: Addresses,
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    /// Running tasks only.
    pub tasks: Vec<Task>,
    pub secrets: Vec<Secret>,
    pub configs: Vec<Config>,
}

/// The `Swarm` field of `GET /info`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    node_id: String,
    local_node_state: String,
    control_available: bool,
    cluster: Option<Settings>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Settings {
    pub spec: SwarmSpec,
    #[serde(deserialize_with = "nullable")]
    pub default_addr_pool: Vec<String>,
    pub subnet_size: u32,
    pub data_path_port: u32,
}

/// Contents of `swarm/docker-state.json`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Addresses {
    pub local_addr: String,
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Task {
    #[serde(rename = "ServiceID")]
    pub service: String,
    #[serde(rename = "NodeID")]
    pub node: String,
    #[serde(rename = "Status")]
    status: Value,
}

/// Reads Docker's swarm state and stores it in the inventory `docker`.
pub async fn read(api: &Api, info: SwarmInfo, docker: &mut Inventory) -> Result<()> {
    docker.swarm = match (info.local_node_state.as_str(), info.cluster) {
        ("" | "inactive", _) => Swarm::Outside,
        ("active", _) if !info.control_available => Swarm::Worker,
        ("active", Some(settings)) => {
            let mut tasks: Vec<Task> = api.get("/tasks").await?;
            tasks.retain(|task| task.status["State"] == "running");
            Swarm::Manager(Box::new(Cluster {
                node: info.node_id,
                settings,
                addresses: crate::files::json(&docker.dir.root.join("swarm/docker-state.json"))?,
                nodes: api.get("/nodes").await?,
                services: services(api, docker).await?,
                tasks,
                secrets: api.get("/secrets").await?,
                configs: api.get("/configs").await?,
            }))
        }
        ("locked", _) => Swarm::Closed("the manager is locked; run `docker swarm unlock`"),
        _ => Swarm::Closed("the manager is unavailable; see `docker info`"),
    };
    Ok(())
}

/// Lists the services, replacing network IDs with names.
async fn services(api: &Api, docker: &mut Inventory) -> Result<Vec<Service>> {
    let mut services = Vec::new();
    for listed in api.get::<Vec<Value>>("/services").await? {
        let mut service = match Service::deserialize(&listed) {
            Ok(service) => service,
            Err(error) => {
                let name = listed["Spec"]["Name"].as_str().unwrap_or_default();
                docker.unreadable.push((name.to_owned(), error.to_string()));
                continue;
            }
        };
        let spec = &mut service.spec;
        if spec.task_template.networks.is_empty() {
            spec.task_template.networks = spec.networks.clone().unwrap_or_default();
        }
        spec.networks = None;
        for attached in &mut spec.task_template.networks {
            // Inspect each network, because the list omits the swarm-scoped `host` and `bridge`.
            let network: Network = api.get(&format!("/networks/{}", attached.target)).await?;
            attached.target = network.spec.name;
        }
        services.push(service);
    }
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(services)
}
