//! What becomes of Docker's swarm: its services, networks, configs and secrets are made in Gantry's cluster.

use super::networks::{action, asked, overlapping};
use super::{Membership, Obstacle, Planner};
use crate::docker::swarm::{Cluster, Swarm};
use gantry_api::migration::Kind;
use gantry_cluster::InitRequest;
use gantry_engine::Containers;
use gantry_model::network::NetworkSpec;
use gantry_model::node::{Node, NodeSpec};
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceSpec};
use gantry_network::drivers;
use gantry_planner::state::State;

/// Seconds from Docker's end until a task runs: the cluster is founded, and the task is placed.
const CLUSTER_INIT_ESTIMATE_SECS: f64 = 3.0;
/// Docker's own number for an overlay network. Gantry chooses its own.
const VXLAN_IDS: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// What is made in the cluster. Services name their networks, secrets and configs, and have no ids of them yet.
#[derive(Default)]
pub struct SwarmPlan {
    /// The cluster to found, if Gantry is in none.
    pub init: Option<InitRequest>,
    /// The labels and the availability of this node.
    pub node: NodeSpec,
    pub ingress: Option<NetworkSpec>,
    pub networks: Vec<NetworkSpec>,
    pub secrets: Vec<DataSpec>,
    pub configs: Vec<DataSpec>,
    /// Each with the number of its tasks that must run before the switch is complete.
    pub services: Vec<(ServiceSpec, u64)>,
}

impl Planner<'_> {
    pub(super) fn swarm(&mut self) {
        let cluster = match (&self.docker.swarm, self.request.services) {
            (Swarm::Outside, _) => return,
            (Swarm::Worker, _) => {
                return self.note("This node is a worker of a swarm, whose managers move its tasks. Join Gantry's cluster afterwards.");
            }
            (_, Some(false)) => {
                self.work.leaves_some = true;
                return self.note("The swarm's services stay with Docker. Their tasks on this machine end.");
            }
            (Swarm::Closed(reason), _) => {
                return self.obstacle(format!(
                    "the swarm can't be read, because {reason} (--no-services leaves it with Docker)"
                ));
            }
            (Swarm::Manager(cluster), None) if cluster.nodes.len() > 1 => {
                return self.obstacle("the swarm has other nodes: give --services on the manager that switches first, and --no-services on the others");
            }
            (Swarm::Manager(cluster), _) => cluster,
        };
        let empty = State::default();
        let (init, state) = match &self.here.cluster {
            Membership::Outside => (Some(init(cluster)), &empty),
            Membership::Manager(state) => (None, state.as_ref()),
            Membership::Other => {
                return self.obstacle(
                    "Gantry is in a cluster, but no working manager of it, so it can't make services",
                );
            }
        };
        if cluster.nodes.len() > 1 {
            self.note("The swarm's other nodes run their tasks on until they switch, too, and join Gantry's cluster.");
        }
        if cluster.settings.spec.encryption_config.auto_lock_managers {
            self.note("The swarm is locked with a key, and Gantry's cluster is not. `gantry swarm update --autolock` makes a new key.");
        }
        let own = cluster.nodes.iter().find(|node| node.id.as_str() == cluster.node);
        let mut work = SwarmPlan {
            init,
            node: own.map(|node| node.spec.clone()).unwrap_or_default(),
            ..SwarmPlan::default()
        };
        self.cluster_networks(state, &mut work);
        self.data(cluster, state, &mut work);
        for service in &cluster.services {
            self.service(service, cluster, state, &mut work);
        }
        self.work.swarm = Some(work);
    }

    fn cluster_networks(&mut self, state: &State, work: &mut SwarmPlan) {
        for network in self.docker.networks.iter().filter(|network| network.spec.scope == "swarm") {
            let mut spec = asked(network);
            spec.options.remove(VXLAN_IDS);
            if spec.ingress {
                work.ingress = work.init.is_some().then_some(spec);
                continue;
            }
            let is_named = state.network_named(&spec.name).is_some()
                || self.here.networks.iter().any(|own| own.spec.name == spec.name);
            let verdict = match overlapping(&spec, state.networks().iter().map(|own| &own.network.spec)) {
                _ if is_named => Err(Obstacle::NameInUse(Kind::Network)),
                _ if spec.options.contains_key("encrypted") => Err(Obstacle::EncryptedNetwork),
                Some(other) => Err(Obstacle::SubnetOverlap(other.to_owned())),
                None if drivers::names().contains(&&*spec.driver) => Ok(action(&spec)),
                None => Err(Obstacle::NetworkPlugin(spec.driver.clone())),
            };
            if self.list(Kind::Network, &spec.name, None, verdict) {
                work.networks.push(spec);
            }
        }
    }

    fn data(&mut self, cluster: &Cluster, state: &State, work: &mut SwarmPlan) {
        for spec in cluster.configs.iter().map(|config| &config.spec) {
            let is_free = state.configs().iter().all(|own| own.spec.name != spec.name);
            let verdict =
                if is_free { Ok("copied".to_owned()) } else { Err(Obstacle::NameInUse(Kind::Config)) };
            if self.list(Kind::Config, &spec.name, None, verdict) {
                work.configs.push(spec.clone());
            }
        }
        for spec in cluster.secrets.iter().map(|secret| &secret.spec) {
            let verdict = match &spec.driver {
                _ if state.secrets().iter().any(|own| own.spec.name == spec.name) => {
                    Err(Obstacle::NameInUse(Kind::Secret))
                }
                Some(driver) if !driver.name.is_empty() => Err(Obstacle::SecretDriver(driver.name.clone())),
                _ => Ok("asked for, because Docker does not tell it".to_owned()),
            };
            if self.list(Kind::Secret, &spec.name, None, verdict) {
                self.work.plan.secrets.push(spec.name.clone());
                let data = self.request.secrets.get(&spec.name).cloned().unwrap_or_default();
                work.secrets.push(DataSpec { data, ..spec.clone() });
            }
        }
    }

    fn service(&mut self, service: &Service, cluster: &Cluster, state: &State, work: &mut SwarmPlan) {
        let mut spec = service.spec.clone();
        let verdict = self
            .check_service(&spec, state, work)
            .map(|()| format!("made with the same settings ({})", spec.mode));
        if !self.list(Kind::Service, &spec.name, None, verdict) {
            return;
        }
        let tasks = cluster.tasks.iter().filter(|task| task.service == service.id.as_str());
        let nodes: Vec<&Node> = tasks
            .filter_map(|task| cluster.nodes.iter().find(|node| node.id.as_str() == task.node))
            .collect();
        let is_all_here = nodes.iter().all(|node| node.id.as_str() == cluster.node);
        let container = spec.task_template.container_spec.as_ref();
        if !nodes.is_empty() {
            self.set_downtime(self.stopping() + CLUSTER_INIT_ESTIMATE_SECS);
        }
        let has_data =
            container.is_some_and(|container| container.mounts.iter().any(|mount| mount.r#type != "tmpfs"));
        let constraints = &mut spec.task_template.placement.constraints;
        for node in &cluster.nodes {
            // Nodes get new ids.
            for constraint in constraints
                .iter_mut()
                .filter(|text| text.trim_start().starts_with("node.id") && text.contains(node.id.as_str()))
            {
                *constraint = constraint.replacen("node.id", "node.hostname", 1).replacen(
                    node.id.as_str(),
                    &node.description.hostname,
                    1,
                );
            }
        }
        if let ([node], true, false) =
            (&nodes[..], has_data && cluster.nodes.len() > 1, spec.mode.is_by_node())
        {
            constraints.push(format!("node.hostname=={}", node.description.hostname));
            self.note(format!(
                "Service {} gets a constraint that keeps it on {}, where its data are.",
                spec.name, node.description.hostname
            ));
        }
        if let Some(driver) =
            spec.task_template.log_driver.take_if(|driver| !Containers::has_log_driver(&driver.name))
        {
            self.note(format!(
                "Service {}: Gantry lacks the log driver {}, so it logs to a file.",
                spec.name, driver.name
            ));
        }
        work.services.push((spec, if is_all_here { nodes.len() as u64 } else { 0 }));
    }

    fn check_service(&self, spec: &ServiceSpec, state: &State, work: &SwarmPlan) -> Result<(), Obstacle> {
        let lacks = |kind: Kind, name: &str| Err(Obstacle::Needs(kind, name.to_owned()));
        let has = |all: &[DataSpec], name: &str| all.iter().any(|spec| spec.name == name);
        if state.service_named(&spec.name).is_some() {
            return Err(Obstacle::NameInUse(Kind::Service));
        }
        if spec.mode.is_job() {
            return Err(Obstacle::Job);
        }
        let Some(container) = &spec.task_template.container_spec else {
            return Err(Obstacle::NoContainerSpec);
        };
        let is_there = |name: &str| {
            matches!(name, "host" | "bridge" | "none") || work.networks.iter().any(|spec| spec.name == name)
        };
        if let Some(network) = spec.task_template.networks.iter().find(|network| !is_there(&network.target)) {
            return lacks(Kind::Network, &network.target);
        }
        if let Some(secret) = container.secrets.iter().find(|secret| !has(&work.secrets, &secret.secret_name))
        {
            return lacks(Kind::Secret, &secret.secret_name);
        }
        if let Some(config) = container.configs.iter().find(|config| !has(&work.configs, &config.config_name))
        {
            return lacks(Kind::Config, &config.config_name);
        }
        // The task would get a new and empty one.
        let stays = |name: &str| {
            self.docker.volumes.iter().any(|volume| volume.name == name)
                && !self.work.volumes.iter().any(|volume| volume.name == name)
        };
        container
            .mounts
            .iter()
            .find(|mount| stays(&mount.source))
            .map_or(Ok(()), |mount| lacks(Kind::Volume, &mount.source))
    }
}

/// A cluster at the addresses of Docker's, with its settings. It has its own CA, and no lock.
fn init(cluster: &Cluster) -> InitRequest {
    let (settings, addresses) = (cluster.settings.clone(), cluster.addresses.clone());
    let mut spec = settings.spec;
    spec.ca_config.external_cas.clear();
    spec.ca_config.force_rotate = 0;
    spec.encryption_config.auto_lock_managers = false;
    InitRequest {
        listen_addr: addresses.listen_addr,
        advertise_addr: if addresses.advertise_addr.is_empty() {
            addresses.local_addr
        } else {
            addresses.advertise_addr
        },
        data_path_addr: addresses.data_path_addr,
        default_addr_pool: settings.default_addr_pool,
        subnet_size: settings.subnet_size,
        data_path_port: settings.data_path_port,
        spec,
        ..InitRequest::default()
    }
}
