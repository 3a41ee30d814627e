//! Migration planning for swarm services, networks, configs and secrets, which are recreated in Gantry's
//! cluster.

use super::networks::{action, asked, overlapping};
use super::{Membership, Obstacle, Planner};
use crate::docker::swarm::{Cluster, Swarm};
use gantry_api::migration::Kind;
use gantry_cluster::InitRequest;
use gantry_engine::Containers;
use gantry_model::network::NetworkSpec;
use gantry_model::network::is_predefined;
use gantry_model::node::{Node, NodeSpec};
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceSpec};
use gantry_network::drivers;
use gantry_planner::state::State;

/// Estimated time to initialize the cluster and schedule a task after Docker has stopped.
const CLUSTER_INIT_ESTIMATE_SECS: f64 = 3.0;
/// The driver option that holds an overlay network's VXLAN IDs. The migration drops this option, because
/// Gantry allocates new VXLAN IDs.
const VXLAN_IDS: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Objects to create in the cluster. Services refer to networks, secrets and configs by name, since IDs are
/// not yet assigned.
#[derive(Default)]
pub struct SwarmPlan {
    /// If this Gantry node is not in a cluster yet, the request that initializes a new cluster.
    pub init: Option<InitRequest>,
    /// The labels and the availability of this node.
    pub node: NodeSpec,
    pub ingress: Option<NetworkSpec>,
    pub networks: Vec<NetworkSpec>,
    pub secrets: Vec<DataSpec>,
    pub configs: Vec<DataSpec>,
    /// Service specs, each with the number of tasks that must be running for the switchover to succeed.
    pub services: Vec<(ServiceSpec, u64)>,
}

impl Planner<'_> {
    pub(super) fn swarm(&mut self) {
        let cluster = match (&self.docker.swarm, self.request.services) {
            (Swarm::Outside, _) => return,
            (Swarm::Worker, _) => {
                return self.note("This node is a swarm worker, so the swarm's managers will reschedule the tasks that run on this node. After the migration, join this node to Gantry's cluster.");
            }
            (_, Some(false)) => {
                self.work.leaves_some = true;
                return self.note("Swarm services stay with Docker. Their tasks on this host will stop.");
            }
            (Swarm::Closed(reason), _) => {
                return self.obstacle(format!(
                    "cannot read the swarm state: {reason} (use --no-services to leave the swarm with Docker)"
                ));
            }
            (Swarm::Manager(cluster), None) if cluster.nodes.len() > 1 => {
                return self.obstacle("the swarm has other nodes. If this is the first manager that you migrate, use --services. On every other manager, use --no-services");
            }
            (Swarm::Manager(cluster), _) => cluster,
        };
        let empty = State::default();
        let (init, state) = match &self.here.cluster {
            Membership::Outside => (Some(init(cluster)), &empty),
            Membership::Manager(state) => (None, state.as_ref()),
            Membership::Other => {
                return self.obstacle(
                    "cannot create services: this Gantry node is in a cluster but is not an available \
                     manager",
                );
            }
        };
        if cluster.nodes.len() > 1 {
            self.note("Each of the other swarm nodes keeps running its tasks until you migrate that node and join it to Gantry's cluster.");
        }
        if cluster.settings.spec.encryption_config.auto_lock_managers {
            self.note("The swarm's autolock setting is not migrated. To enable autolock with a new unlock key, run `gantry swarm update --autolock`.");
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
                _ => Ok("value required (Docker does not expose it)".to_owned()),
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
            .map(|()| format!("recreated with the same settings ({})", spec.mode));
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
            // Node IDs change, so rewrite `node.id` constraints to use the hostname.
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
                "Service {} will be constrained to node {} because the service's data is on that node.",
                spec.name, node.description.hostname
            ));
        }
        if let Some(driver) =
            spec.task_template.log_driver.take_if(|driver| !Containers::has_log_driver(&driver.name))
        {
            self.note(format!(
                "Service {}: log driver {} is not supported, so logs will be written to a file.",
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
        let is_there = |name: &str| is_predefined(name) || work.networks.iter().any(|spec| spec.name == name);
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
        // If a volume stayed with Docker, the task would silently get a new, empty one.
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

/// Builds an init request from the swarm's addresses and settings, with a new CA and autolock disabled.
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
