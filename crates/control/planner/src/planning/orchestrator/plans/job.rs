//! The container of a `job` step: a replica's container with another command, and nothing that serves.

use crate::allocator::TaskNetworks;
use crate::draft::template_of;
use crate::state::State;
use crate::unallocated::Unallocated;
use gantry_model::container::{HealthConfig, Mount, clean_path};
use gantry_model::plan::JobStep;
use gantry_model::service::{
    ContainerSpec, NetworkAttachmentConfig, PullPolicy, ResourceRequirements, Service, TaskSpec,
};
use gantry_model::task::Task;

/// Gives the task of a step its container and addresses. `replica` is the task whose node it shares.
pub fn complete(
    state: &State,
    service: &Service,
    replica: &Task,
    job: &JobStep,
    task: &mut Task,
) -> Result<(), Unallocated> {
    let template = template_of(service);
    let mut container = container(service, template.container_spec.clone().unwrap_or_default(), job);
    container.env.extend(task.operation.iter().flat_map(|operation| operation.env.iter().cloned()));
    // Aliases and fixed addresses belong to the replicas.
    let joined = |network: &NetworkAttachmentConfig| NetworkAttachmentConfig {
        target: network.target.clone(),
        ..NetworkAttachmentConfig::default()
    };
    task.spec = TaskSpec {
        container_spec: Some(container),
        // The job does not wait for capacity, so it reserves none.
        resources: ResourceRequirements { reservations: None, ..template.resources.clone() },
        networks: template.networks.iter().map(joined).collect(),
        log_driver: template.log_driver.clone(),
        class: template.class.clone(),
        owner: template.owner.clone(),
        ..TaskSpec::default()
    }
    .into();
    (task.spec_version, task.service_labels) = (service.spec_version, service.spec.labels.clone());
    if job.mounts_volumes {
        task.volumes.clone_from(&replica.volumes);
    }
    task.networks_attachments = TaskNetworks::resolve(state, None, task)?.addresses(state)?;
    Ok(())
}

/// Returns a spec that has only the secrets and configs of `replica`, and what their templates can refer to.
pub fn files_of(replica: &Task) -> TaskSpec {
    let ContainerSpec { image, env, secrets, configs, .. } =
        replica.spec.container_spec.clone().unwrap_or_default();
    let container_spec = Some(ContainerSpec { image, env, secrets, configs, ..ContainerSpec::default() });
    TaskSpec { container_spec, ..TaskSpec::default() }
}

/// Returns a spec that has only the generated secrets of `replica`, whose content may have changed since it
/// started.
pub fn generated_secrets_of(state: &State, replica: &Task) -> TaskSpec {
    let all = replica.spec.container_spec.iter().flat_map(|container| &container.secrets);
    let generated = all.filter(|it| state.secret(&it.secret_id).is_some_and(|secret| secret.generated));
    let container = ContainerSpec { secrets: generated.cloned().collect(), ..ContainerSpec::default() };
    TaskSpec { container_spec: Some(container).filter(|it| !it.secrets.is_empty()), ..TaskSpec::default() }
}

fn container(service: &Service, mut spec: ContainerSpec, job: &JobStep) -> ContainerSpec {
    (spec.command, spec.args) = (job.command.clone(), Vec::new());
    if !job.image.is_empty() {
        // The service's credentials only apply to the registry of its own image.
        (spec.image, spec.image_id, spec.pull_auth) = (job.image.clone(), String::new(), None);
        spec.pull_policy =
            spec.pull_policy.filter(|it| *it == PullPolicy::Never).or(Some(PullPolicy::Missing));
    }
    // Only the scheduler can give a task a cluster volume.
    spec.mounts.retain(|mount| !mount.is_cluster());
    if job.mounts_volumes {
        // Another image may not declare the same volumes.
        for path in &service.anonymous_volumes {
            if spec.mounts.iter().all(|mount| clean_path(&mount.target).as_os_str() != path.as_str()) {
                spec.mounts.push(Mount { r#type: "volume".into(), target: path.clone(), ..Mount::default() });
            }
        }
    } else {
        spec.mounts.retain(|mount| mount.read_only || !mount.is_volume() && !mount.is_writable_data());
        spec.host.iter_mut().for_each(|host| host.volumes_from.retain(|from| from.ends_with(":ro")));
    }
    ContainerSpec {
        healthcheck: Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() }),
        hooks: None,
        ready_ports: Vec::new(),
        container_name: String::new(),
        hostname: String::new(),
        tty: false,
        open_stdin: false,
        ..spec
    }
}
