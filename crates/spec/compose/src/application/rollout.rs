//! Converts a service's mode, resources, placement, restart policy and update strategy.

use super::container::nanos;
use super::{Diagnostics, Image, ServiceContext, extension, mounts};
use crate::model::{
    Deploy, DeployMode, FailureAction as OnFailure, Order, Resource, Restart, RestartCondition as Condition,
    RestartPolicy, Test, Update,
};
use gantry_model::http_ingress::is_scaled;
use gantry_model::job::is_singleton;
use gantry_model::node::NodePlatform;
use gantry_model::platform::Platform;
use gantry_model::service::{
    DiscreteResource, FailureAction, GenericResource, LIFECYCLE_LABEL, Lifecycle, LogDriver, Placement,
    PlacementPreference, ResourceRequirements, RestartCondition, ServiceMode, ServiceSpec, SpreadOver,
    TaskResources, TaskRestartPolicy, UpdateConfig, UpdateOrder,
};
use gantry_resources::footprint::Footprint;
use std::collections::BTreeSet;
use std::time::Duration;

/// Default restart delay. `docker compose` instead backs off exponentially from 100 ms.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Default time to monitor a new task during an update. Tasks with a health check use the shorter
/// `MONITOR_HEALTHY`, because they have already passed the check when monitoring starts.
const MONITOR: Duration = Duration::from_secs(2);
const MONITOR_HEALTHY: Duration = Duration::from_millis(500);

/// Applies the deployment settings to `spec`.
pub fn apply(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    let deploy = subject.service.deploy.clone().unwrap_or_default();
    spec.labels.extend(extension::labels(subject, notes));
    spec.labels.extend(deploy.labels.clone());
    extension::name_services(subject, &mut spec.labels);
    spec.mode = mode(subject, &deploy, notes);
    extension::check(subject, spec, notes);
    spec.task_template.resources = resources(subject, &deploy, notes);
    if !spec.mode.is_job() {
        // In the spec, a read-only API socket looks the same as a writable one.
        let is_alone = Footprint::from_spec(spec).may_overlap_by_default().is_err()
            || subject.service.volumes.iter().any(|mount| mounts::is_api_socket(mount) && !mount.read_only);
        let usual = if is_alone { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst };
        spec.update_config = Some(update(subject, deploy.update_config.as_ref(), usual));
        spec.rollback_config = Some(UpdateConfig {
            failure_action: Some(FailureAction::Pause),
            ..update(subject, deploy.rollback_config.as_ref(), usual)
        });
    }
    // Autoscaled and singleton services restart on failure by default: both features exist for availability
    // and have no Compose behavior to match.
    let heals = !lifecycle(subject, &deploy, spec, notes).is_compose()
        || is_scaled(spec)
        || is_singleton(spec) == Ok(true);
    let usual = match heals {
        // A database exits with 0 when it is told to shut down, or when its node does.
        _ if spec.is_stateful() => RestartCondition::Any,
        true => RestartCondition::OnFailure,
        false => RestartCondition::Never,
    };
    let template = &mut spec.task_template;
    template.restart_policy = Some(restart(subject, deploy.restart_policy.as_ref(), usual));
    template.placement = placement(subject, &deploy);
    template.log_driver = subject
        .service
        .logging
        .as_ref()
        .map(|logging| LogDriver { name: logging.driver.clone(), options: logging.options.clone() });
}

/// Sets the service's lifecycle, which defaults to Compose semantics, and returns it.
fn lifecycle(
    subject: &ServiceContext<'_>,
    deploy: &Deploy,
    spec: &mut ServiceSpec,
    notes: &mut Diagnostics,
) -> Lifecycle {
    let writes = spec.task_template.writes_data();
    let is_asked = spec.labels.contains_key(LIFECYCLE_LABEL);
    let condition = restart(subject, deploy.restart_policy.as_ref(), RestartCondition::Any).condition;
    let usual = match condition {
        Some(RestartCondition::Never) if writes => Lifecycle::Once,
        Some(RestartCondition::Never) => Lifecycle::OneOff,
        _ => Lifecycle::Compose,
    };
    spec.labels.entry(LIFECYCLE_LABEL.to_owned()).or_insert_with(|| usual.to_string());
    let lifecycle = Lifecycle::from_spec(spec).unwrap_or_else(|error| {
        notes.refuse(subject.path("x-gantry.lifecycle"), error.to_string());
        usual
    });
    if !is_asked && !lifecycle.is_compose() {
        spec.labels.remove(LIFECYCLE_LABEL);
    }
    let action = deploy.update_config.as_ref().and_then(|update| update.failure_action);
    if writes && lifecycle.is_compose() && action == Some(OnFailure::Rollback) {
        let reason = "automatic rollback is disabled because a failed update may already have modified the service's data. To allow automatic rollback anyway, set x-gantry.lifecycle to swarm";
        notes.ignore(subject.path("deploy.update_config.failure_action"), reason);
    }
    lifecycle
}

fn mode(subject: &ServiceContext<'_>, deploy: &Deploy, notes: &mut Diagnostics) -> ServiceMode {
    let count = subject.service.replicas();
    let replicas = u64::try_from(count).unwrap_or_else(|_| {
        notes.refuse(subject.path("scale"), format!("{count} is not a valid replica count"));
        0
    });
    match deploy.mode.unwrap_or_default() {
        DeployMode::Replicated => ServiceMode::Replicated { replicas },
        DeployMode::Global => ServiceMode::Global,
        DeployMode::ReplicatedJob => {
            ServiceMode::ReplicatedJob { max_concurrent: replicas, total_completions: replicas }
        }
        DeployMode::GlobalJob => ServiceMode::GlobalJob,
    }
}

/// Builds a service's update config. If the Compose file sets no update order, uses `order`. If the Compose
/// file sets no failure action, a failed update is rolled back.
fn update(subject: &ServiceContext<'_>, given: Option<&Update>, order: UpdateOrder) -> UpdateConfig {
    let given = given.cloned().unwrap_or_default();
    let order = match given.order {
        Some(Order::StopFirst) => UpdateOrder::StopFirst,
        Some(Order::StartFirst) => UpdateOrder::StartFirst,
        None => order,
    };
    let action = match given.failure_action {
        Some(OnFailure::Pause) => FailureAction::Pause,
        Some(OnFailure::Continue) => FailureAction::Continue,
        // Rolling back a one-shot service would run the old version a second time.
        None if subject.ends() => FailureAction::Pause,
        Some(OnFailure::Rollback) | None => FailureAction::Rollback,
    };
    let has_check =
        subject.service.healthcheck.as_ref().is_some_and(|check| !check.disable && check.test != Test::None);
    let usual = if has_check { MONITOR_HEALTHY } else { MONITOR };
    UpdateConfig {
        parallelism: given.parallelism.unwrap_or(1),
        delay: nanos(given.delay),
        failure_action: Some(action),
        monitor: nanos(if given.monitor.is_zero() { usual } else { given.monitor }),
        max_failure_ratio: given.max_failure_ratio.into(),
        order: Some(order),
    }
}

/// Builds the restart policy. The Compose key `deploy.restart_policy` takes precedence over `restart`, and
/// `usual` is the default condition if neither is set.
fn restart(
    subject: &ServiceContext<'_>,
    given: Option<&RestartPolicy>,
    usual: RestartCondition,
) -> TaskRestartPolicy {
    let (condition, attempts) = match (given.and_then(|policy| policy.condition), subject.service.restart) {
        (Some(Condition::Any | Condition::Always | Condition::UnlessStopped), _) => {
            (RestartCondition::Any, None)
        }
        (Some(Condition::OnFailure), _) => (RestartCondition::OnFailure, None),
        (Some(Condition::None), _) => (RestartCondition::Never, None),
        _ if subject.ends() => (RestartCondition::Never, None),
        (None, Some(Restart::Always | Restart::UnlessStopped)) => (RestartCondition::Any, None),
        (None, Some(Restart::OnFailure(most))) => (RestartCondition::OnFailure, most.map(u64::from)),
        (None, Some(Restart::No)) => (RestartCondition::Never, None),
        (None, None) if given.is_some() => (RestartCondition::Any, None),
        (None, None) => (usual, None),
    };
    let given = given.cloned().unwrap_or_default();
    TaskRestartPolicy {
        condition: Some(condition),
        delay: Some(nanos(given.delay.unwrap_or(RESTART_DELAY))),
        max_attempts: given.max_attempts.or(attempts),
        window: given.window.map(nanos),
    }
}

/// Converts CPUs to nano-CPUs, rounding to the nearest thousandth of a CPU to remove `f32` error.
fn nano_cpus(cpus: f32) -> i64 {
    (f64::from(cpus) * 1000.0).round() as i64 * 1_000_000
}

fn amounts(resource: &Resource) -> TaskResources {
    let generic = |resource: &crate::model::GenericResource| {
        let discrete = resource.discrete_resource_spec.clone().unwrap_or_default();
        let spec = DiscreteResource { kind: discrete.kind, value: discrete.value };
        GenericResource { discrete_resource_spec: Some(spec), ..GenericResource::default() }
    };
    TaskResources {
        nano_cpus: nano_cpus(resource.cpus),
        memory_bytes: resource.memory.0,
        pids: resource.pids,
        generic_resources: resource.generic_resources.iter().map(generic).collect(),
    }
}

/// Builds limits and reservations. `deploy.resources` takes precedence over service-level keys such as
/// `mem_limit`.
fn resources(subject: &ServiceContext<'_>, deploy: &Deploy, notes: &mut Diagnostics) -> ResourceRequirements {
    let reserved = deploy.resources.reservations.as_ref();
    let wished = reserved.map(amounts).unwrap_or_default().generic_resources;
    if let Some(absent) = wished.iter().find(|one| !subject.facts.resource_kinds.contains(one.kind())) {
        let reason = format!(
            "no node offers the generic resource {:?}. See `gantry daemon --node-generic-resource`",
            absent.kind()
        );
        notes.refuse(subject.path("deploy.resources.reservations.generic_resources"), reason);
    }
    let service = subject.service;
    let mut limits = deploy.resources.limits.as_ref().map(amounts).unwrap_or_default();
    let mut reservations = deploy.resources.reservations.as_ref().map(amounts).unwrap_or_default();
    let fill = |amount: &mut i64, other: i64| {
        if *amount == 0 {
            *amount = other.max(0);
        }
    };
    // A CPU reservation only affects placement, so on a single node it could only leave tasks pending.
    if !subject.facts.has_other_nodes {
        reservations.nano_cpus = 0;
    }
    fill(&mut limits.nano_cpus, nano_cpus(service.cpus));
    fill(&mut limits.memory_bytes, service.mem_limit.0);
    fill(&mut limits.pids, service.pids_limit);
    fill(&mut reservations.memory_bytes, service.mem_reservation.0);
    let some = |resources: TaskResources| (resources != TaskResources::default()).then_some(resources);
    ResourceRequirements { limits: some(limits), reservations: some(reservations), ..Default::default() }
}

/// Returns the platforms of the nodes that can run the service's image and its init containers. An empty
/// list allows all nodes.
fn platforms(subject: &ServiceContext<'_>) -> Vec<NodePlatform> {
    let (service, facts) = (subject.service, subject.facts);
    if !service.platform.is_empty() {
        let mut parts = service.platform.splitn(3, '/').map(str::to_owned);
        let (os, architecture) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        return vec![NodePlatform { architecture, os }];
    }
    let hosts = |image: &Image| -> BTreeSet<(String, String)> {
        let of = |Platform { os, architecture, .. }: &Platform| {
            let wider = [("386", "amd64"), ("arm", "arm64")].into_iter().find(|pair| pair.0 == architecture);
            let all = [architecture.as_str()].into_iter().chain(wider.map(|pair| pair.1));
            all.map(|architecture| (os.clone(), architecture.to_owned())).collect::<Vec<_>>()
        };
        image.platforms.iter().flat_map(of).collect()
    };
    let init_images = service.init_images().filter_map(|name| facts.mounted.get(name));
    let images = facts.images.get(subject.key).into_iter().chain(init_images);
    let common =
        images.map(hosts).filter(|hosts| !hosts.is_empty()).reduce(|a, b| &a & &b).unwrap_or_default();
    // On a single node, an image for another platform may run under emulation, as with Docker Compose.
    let is_native = |own: &Platform| common.contains(&(own.os.clone(), own.architecture.clone()));
    if !facts.has_other_nodes && !facts.platform.as_ref().is_some_and(is_native) {
        return Vec::new();
    }
    common.into_iter().map(|(os, architecture)| NodePlatform { architecture, os }).collect()
}

fn placement(subject: &ServiceContext<'_>, deploy: &Deploy) -> Placement {
    let spread = |preference: &crate::model::Preference| PlacementPreference {
        spread: Some(SpreadOver { spread_descriptor: preference.spread.clone() }),
    };
    Placement {
        is_stopped: false,
        constraints: deploy.placement.constraints.clone(),
        preferences: deploy.placement.preferences.iter().map(spread).collect(),
        max_replicas: deploy.placement.max_replicas_per_node,
        platforms: platforms(subject),
    }
}
