//! One-off containers, which use a service's spec but belong to no task. Used for shells, migrations and
//! tests.

use crate::container::{self, SpecError};
use gantry_cluster::executor::TaskContext;
use gantry_engine::CreateRequest;
use gantry_model::container::ProcessConfig;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::ServiceSpec;
use gantry_model::task::{NetworkAttachment, Task};
use gantry_planner::{State, find};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Prefix of the labels reserved for task containers.
const LABELS_TASK: &str = "com.docker.swarm.";

/// Secrets and configs for a one-off container. They are resolved on a manager because the container may run
/// on a worker.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OneOffData {
    secrets: Vec<Secret>,
    configs: Vec<Config>,
}

impl OneOffData {
    /// Looks up the secrets and configs that `service` references, and writes their IDs into the references.
    /// A missing secret or config is skipped here. The error is reported later, when the container's create
    /// request is built.
    pub fn resolve(state: &State, service: &mut ServiceSpec) -> Self {
        let mut data = Self::default();
        let Some(container) = &mut service.task_template.container_spec else { return data };
        for reference in &mut container.secrets {
            if let Ok(secret) = find::referenced_secret(state, reference) {
                reference.secret_id = secret.id.clone();
                data.secrets.push(Secret::clone(secret));
            }
        }
        for reference in &mut container.configs {
            if let Ok(config) = find::referenced_config(state, reference) {
                reference.config_id = config.id.clone();
                data.configs.push(Config::clone(config));
            }
        }
        data
    }
}

/// Builds the create request for a one-off container. Settings in `asked` override the settings in the
/// `service` spec. The service does not have to exist in the cluster.
pub fn request(
    service: ServiceSpec,
    asked: CreateRequest,
    data: OneOffData,
    hostname: &str,
    socket: Option<&Path>,
    company: impl Fn(&str) -> Result<String, SpecError>,
) -> Result<CreateRequest, SpecError> {
    let mut template = service.task_template;
    template.singleton = false;
    if let Some(mount) = template.mounts().iter().find(|mount| mount.is_cluster()) {
        return Err(SpecError::ClusterVolume(mount.source.clone()));
    }
    if let Some(container) = &mut template.container_spec {
        // The name is reserved for the service's own container.
        container.container_name.clear();
    }
    let networks = template.networks.iter().map(|network| NetworkAttachment {
        network_id: network.network_id(),
        aliases: network.aliases.clone(),
        ..NetworkAttachment::default()
    });
    let task = Task {
        service_name: service.name,
        service_labels: service.labels,
        slot: 1,
        networks_attachments: networks.collect(),
        spec: template.into(),
        ..Task::default()
    };
    let context = TaskContext {
        task: task.into(),
        node_id: Default::default(),
        hostname: hostname.to_owned(),
        secrets: data.secrets,
        configs: data.configs,
    };
    Ok(merged(container::request(&context, socket, company)?, asked))
}

fn merged(mut like: CreateRequest, asked: CreateRequest) -> CreateRequest {
    let (spec, wanted) = (&mut like.spec, asked.spec);
    let program = &mut spec.program;
    let ProcessConfig { user, env, entrypoint, cmd, working_dir, labels, exposed_ports, .. } = wanted.program;
    program.labels.retain(|label, _| !label.starts_with(LABELS_TASK));
    program.labels.extend(labels);
    program.exposed_ports.extend(exposed_ports);
    if entrypoint.is_some() {
        // The service's arguments only apply to its own entrypoint.
        (program.entrypoint, program.cmd) = (entrypoint, None);
    }
    program.cmd = cmd.or(program.cmd.take());
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    program.env.retain(|old| !env.iter().any(|new| name(new) == name(old)));
    program.env.extend(env);
    if !user.is_empty() {
        program.user = user;
    }
    if !working_dir.is_empty() {
        program.working_dir = working_dir;
    }
    // Nothing depends on a one-off container's health.
    program.health = None;
    spec.mounts.retain(|old| !wanted.mounts.iter().any(|new| new.destination == old.destination));
    spec.mounts.extend(wanted.mounts);
    spec.published = wanted.published;
    spec.tty = wanted.tty;
    spec.open_stdin = wanted.open_stdin;
    spec.stdin_once = wanted.stdin_once;
    spec.auto_remove = wanted.auto_remove;
    like.name = asked.name;
    like
}
