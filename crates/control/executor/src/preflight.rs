//! Preflight checks of whether this node could run a service's tasks.

use crate::container::{self, COMPANION, LABEL_TASK_ID, SpecError};
use crate::failure::Failure;
use gantry_cluster::executor::{TaskContext, TaskError};
use gantry_engine::{CreateRequest, Engine};
use gantry_model::container::{ContainerStatus, IpcMode, Mount, NetworkMode, PidMode, Spec};
use gantry_model::overlay::Transport;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{PublishMode, ServiceSpec};
use gantry_model::task::{NetworkAttachment, Task};
use gantry_network::Networks;
use gantry_resources::application::{LABEL_PROJECT, LABEL_STACK, LABEL_VOLUME, is_derived_name};
use gantry_router::HttpIngress;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

/// A service to check and its additional node requirements. Body of `POST /gantry/tasks/check`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Candidate {
    /// The service spec to check.
    #[serde(flatten)]
    pub service: ServiceSpec,
    /// Standalone containers that the service shares resources with.
    pub containers: Vec<String>,
    /// Parent interfaces required by the service's networks.
    pub parent_links: Vec<String>,
    /// Whether to check who owns the service's volumes, instead of whether its tasks can run.
    pub volume_owners: bool,
}

impl Candidate {
    /// Returns why this node cannot run the service's tasks, or `None` if all checks pass. The image is not
    /// inspected.
    pub async fn rejection_reason(
        self,
        engine: &Engine,
        networks: &Networks,
        ingress: &HttpIngress,
    ) -> Option<String> {
        self.check(engine, networks, ingress).await.err().map(|error| error.to_string())
    }

    async fn check(
        self,
        engine: &Engine,
        networks: &Networks,
        ingress: &HttpIngress,
    ) -> Result<(), TaskError> {
        if self.volume_owners {
            return check_volume_owners(engine, self.service.task_template.mounts());
        }
        let request = request(self.service, engine.config().api_socket.as_deref())?;
        check_name(engine, &request)?;
        check_ports(engine, networks, ingress, &request.spec)?;
        self.containers.iter().try_for_each(|name| check_shared(engine, &request.spec, name))?;
        for name in &self.parent_links {
            networks.check_parent_link(name)?;
        }
        engine.containers.check(request).await.map_err(TaskError::from)
    }
}

/// Checks that the container `name` exists. If `spec` shares namespaces with that container, also checks that
/// those namespaces can be joined.
fn check_shared(engine: &Engine, spec: &Spec, name: &str) -> Result<(), TaskError> {
    let refuse = |reason| Err(Failure::Shared { name: name.to_owned(), reason }.into());
    let Ok(other) = engine.containers.get(name) else {
        return refuse("does not exist, and no service has that name");
    };
    let shares_ipc = matches!(&spec.ipc, Some(IpcMode::Container(one)) if one == name);
    let is_joined = shares_ipc
        || matches!(&spec.network, NetworkMode::Container(one) if one == name)
        || matches!(&spec.pid, PidMode::Container(one) if one == name);
    match () {
        () if is_joined && other.state.status == ContainerStatus::Exited => refuse("is not running"),
        () if shares_ipc && other.spec.ipc == Some(IpcMode::Private) => {
            refuse("was not created with ipc: shareable")
        }
        () => Ok(()),
    }
}

/// Checks that the container name is available. A name held by a task of the same application counts as
/// available, because that task may be about to release it.
fn check_name(engine: &Engine, request: &CreateRequest) -> Result<(), TaskError> {
    let name = request.name.as_deref().unwrap_or_default();
    let holder = engine.containers.get(name).ok().filter(|view| view.name == name);
    let is_related = |labels: &BTreeMap<String, String>| {
        labels.contains_key(LABEL_TASK_ID)
            && labels.get(LABEL_PROJECT) == request.spec.program.labels.get(LABEL_PROJECT)
    };
    match holder.is_some_and(|view| !is_related(&view.spec.program.labels)) {
        true => Err(Failure::NameInUse(name.to_owned()).into()),
        false => Ok(()),
    }
}

/// Checks that no other project or stack has derived the same volume name from its own name, as `a` with
/// `b_data` and `a_b` with `data` do. A volume that was created by hand or under an explicit name is used, as
/// in Docker Compose.
///
/// # Errors
///
/// Fails if this node has such a volume.
pub fn check_volume_owners(engine: &Engine, mounts: &[Mount]) -> Result<(), TaskError> {
    let is_foreign = |mount: &Mount| {
        let (project, labels) = (deriving_project(mount)?, engine.volumes.get(&mount.source).ok()?.labels);
        let owner = labels.get(LABEL_PROJECT).or(labels.get(LABEL_STACK))?;
        Some(owner != project && mount.source.starts_with(&format!("{owner}_")))
    };
    match mounts.iter().find(|mount| is_foreign(mount) == Some(true)) {
        Some(mount) => Err(Failure::ForeignVolume(mount.source.clone()).into()),
        None => Ok(()),
    }
}

/// Returns the project whose name and volume key make up the source of a mount.
pub fn deriving_project(mount: &Mount) -> Option<&String> {
    let labels = &mount.volume_options.as_ref()?.labels;
    let key = labels.get(LABEL_VOLUME)?;
    labels.get(LABEL_PROJECT).filter(|project| is_derived_name(&mount.source, project, key))
}

/// Checks that no host process or standalone container uses one of the published ports. The ports of tasks
/// and of HTTP ingress are not checked here, because the leader decides about them.
fn check_ports(
    engine: &Engine,
    networks: &Networks,
    ingress: &HttpIngress,
    spec: &Spec,
) -> Result<(), TaskError> {
    if spec.published.is_empty() {
        return Ok(());
    }
    let tasks = engine.containers.list().into_iter();
    let tasks = tasks.filter(|view| view.spec.program.labels.contains_key(LABEL_TASK_ID));
    let of_tasks: BTreeSet<(Transport, u16)> = tasks
        .flat_map(|view| {
            fixed_ports(&view.spec).map(|(protocol, port, _)| (protocol, port)).collect::<Vec<_>>()
        })
        .collect();
    for (protocol, port, address) in fixed_ports(spec) {
        let is_of_ingress = protocol == Transport::Tcp && ingress.listens_on(port);
        if !is_of_ingress && !of_tasks.contains(&(protocol, port)) {
            networks.check_mesh_port(protocol, port, address)?;
        }
    }
    Ok(())
}

/// Returns the host ports that the spec requests by exact number.
fn fixed_ports(spec: &Spec) -> impl Iterator<Item = (Transport, u16, Option<IpAddr>)> {
    spec.published.iter().flat_map(|(port, places)| {
        let fixed = places.iter().filter(|place| place.ports.0 != 0 && place.ports.0 == place.ports.1);
        fixed.map(|place| (port.protocol, place.ports.0, place.address))
    })
}

/// Builds a task's create request with empty secrets and configs.
fn request(service: ServiceSpec, socket: Option<&Path>) -> Result<CreateRequest, SpecError> {
    let host_ports = service.ports().iter().filter(|port| port.publish_mode == PublishMode::Host);
    let host_ports = host_ports.cloned().collect();
    let template = service.task_template;
    let container = template.container_spec.iter();
    let secrets = container.clone().flat_map(|container| &container.secrets);
    let secrets = secrets.map(|one| Secret { id: one.secret_id.clone(), ..Secret::default() }).collect();
    let configs = container.flat_map(|container| &container.configs);
    let configs = configs.map(|one| Config { id: one.config_id.clone(), ..Config::default() }).collect();
    let networks = template.networks.iter();
    let networks =
        networks.map(|one| NetworkAttachment { network_id: one.network_id(), ..Default::default() });
    let task = Task {
        service_name: service.name,
        service_labels: service.labels,
        slot: 1,
        host_ports,
        networks_attachments: networks.collect(),
        spec: template.into(),
        ..Task::default()
    };
    let context = TaskContext {
        task: task.into(),
        node_id: Default::default(),
        hostname: "node".to_owned(),
        secrets,
        configs,
    };
    container::request(&context, socket, |_| Ok(COMPANION.to_owned()))
}
