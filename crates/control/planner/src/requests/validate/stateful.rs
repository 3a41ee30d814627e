//! Validation of stateful services, plans, backups and affinity rules.

use super::{ValidationError, spec};
use crate::backup::has_bind_mount;
use crate::plan_spec::{BackupSpec, PlanSpecs, timetable};
use crate::settings::ServiceSettings;
use crate::staging;
use crate::state::State;
use gantry_model::container::Mount;
use gantry_model::member;
use gantry_model::service::{LIFECYCLE_LABEL, Lifecycle, Service, ServiceMode, ServiceSpec};
use gantry_model::update_strategy::StrategyKind;
use gantry_resources::backup_config::{self, BackupConfig};
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;

/// Each member and each of its steps is stored in the service.
const MAX_MEMBERS: u64 = 1000;

/// Validates the labels, and gives a stateful service the Compose lifecycle unless it asks for another.
pub(super) fn check(
    state: &State,
    wanted: &mut ServiceSpec,
    settings: &ServiceSettings,
    existing: Option<&Service>,
) -> Result<(), ValidationError> {
    let (is_stateful, plans) = (settings.stateful.is_some(), settings.valid_plans());
    if existing.is_some_and(|existing| existing.spec.is_stateful() != is_stateful) {
        return spec(format!(
            "label {} cannot be added to or removed from an existing service, because members have their own \
             volumes and addresses. Deploy the service under a new name, and restore a dump into it",
            member::LABEL
        ));
    }
    if !is_stateful && plans.is_none() {
        return Ok(());
    }
    if let Some(feature) = conflict(wanted, settings) {
        let subject = if is_stateful { "a stateful service" } else { "a service with plans or backups" };
        return spec(format!("{subject} cannot {feature}"));
    }
    if is_stateful {
        check_volumes(wanted)?;
        // Under the Swarm lifecycle, a member that is unhealthy while it recovers would be killed.
        if !wanted.labels.contains_key(LIFECYCLE_LABEL) {
            wanted.task_template.lifecycle = Lifecycle::Compose;
        }
    }
    plans.map_or(Ok(()), |plans| check_plans(state, wanted, plans))
}

/// Returns the first feature that would start or stop replicas behind a plan's back.
fn conflict(wanted: &ServiceSpec, settings: &ServiceSettings) -> Option<&'static str> {
    let (template, is_stateful) = (&wanted.task_template, settings.stateful.is_some());
    let ServiceMode::Replicated { replicas } = wanted.mode else {
        return Some("be global or run to completion");
    };
    let has_address = wanted.effective_networks().iter().any(|network| !network.addresses.is_empty());
    Some(match () {
        () if settings.job.is_some() => "be a job",
        () if settings.function.is_some() => "be a function",
        () if settings.autoscaling.is_some() => "use autoscaling",
        () if !template.handover.is_empty() => "hand over sockets or state",
        () if staging::strategy(wanted).kind != StrategyKind::Rolling => "use blue-green or canary updates",
        () if template.lifecycle.is_one_off() => "have the restart policy \"no\"",
        () if replicas > MAX_MEMBERS => "have more than 1000 replicas",
        () if is_stateful && template.singleton => {
            "be a singleton, which would stop it whenever the managers are down"
        }
        () if is_stateful && has_address => {
            "ask for a static address. Each member gets a fixed address automatically"
        }
        () => return None,
    })
}

/// Rejects data that members would share, which would also put all of them on one node.
fn check_volumes(wanted: &ServiceSpec) -> Result<(), ValidationError> {
    let is_shared = |mount: &&Mount| {
        mount.is_node_bound() && !mount.source.is_empty() && !mount.source.contains(".Task.")
    };
    if let Some(Mount { source, .. }) = wanted.task_template.mounts().iter().find(is_shared) {
        return spec(format!(
            "the members of a stateful service cannot share the volume {source}. To give each member its own, name \
             the volume {source}-{{{{.Task.Slot}}}}"
        ));
    }
    match Volume::host_path_records(&wanted.labels, &wanted.task_template).first() {
        Some(record) => spec(format!(
            "a stateful service cannot mount {}, because all members would have to run on the node that has it. Use \
             a volume for data and `configs` for files, or set bind.create_host_path: false if all nodes have it",
            Volume::describe(record)
        )),
        None => Ok(()),
    }
}

fn check_plans(state: &State, wanted: &ServiceSpec, plans: &PlanSpecs) -> Result<(), ValidationError> {
    for (name, plan) in &plans.0 {
        timetable(&plan.schedule).or_else(|error| spec(format!("plan {name}: {error}")))?;
    }
    let Some(backup) = plans.backup() else { return Ok(()) };
    if state.resources().get::<BackupConfig>(backup_config::NAME).is_none() {
        return Err(ValidationError::Precondition(
            "cannot enable backups because the cluster has no backup destination. Run `gantry backup init` first"
                .to_owned(),
        ));
    }
    if backup.command.is_some() {
        return Ok(());
    }
    if let Some(shared) = Footprint::from_spec(wanted).shared_volume() {
        return spec(format!(
            "cannot back up the volume {shared}, because the other replicas write to it while one is stopped. Set \
             backup.command and backup.restore-command instead"
        ));
    }
    let is_saved = |mount: &Mount| {
        mount.is_node_bound() && mount.is_writable_data() || has_bind_mount(wanted, Some(backup), mount)
    };
    match omitted(wanted, backup).next().filter(|_| !wanted.task_template.mounts().iter().any(is_saved)) {
        Some((source, reason)) => spec(format!("cannot back up {source}, because {reason}")),
        None => Ok(()),
    }
}

/// Returns the data that backups leave out without having been told to, each with the reason and the remedy.
fn omitted<'s>(wanted: &'s ServiceSpec, backup: &BackupSpec) -> impl Iterator<Item = (&'s str, String)> {
    crate::backup::omitted(wanted, backup).filter(|mount| !backup.exclude.contains(&mount.target)).map(
        |mount| {
            let reason = match mount.r#type.as_str() {
                "bind" if !mount.source.contains("{{") => {
                    format!(
                        "it is not a bind mount of the project. Add {} to backup.include-binds",
                        mount.target
                    )
                }
                _ => {
                    "it is not a local volume. Use a volume, or set backup.command and backup.restore-command"
                        .into()
                }
            };
            (mount.source.as_str(), reason)
        },
    )
}

/// Warns about data that backups leave out, and about rules that name no service.
pub(super) fn warnings(state: &State, wanted: &ServiceSpec, settings: &ServiceSettings) -> Vec<String> {
    let backup = settings.valid_plans().and_then(|plans| plans.backup());
    let omitted = backup.into_iter().flat_map(|backup| omitted(wanted, backup));
    let omitted = omitted.map(|(source, reason)| format!("backups omit {source}, because {reason}"));
    // An application's services are created one by one.
    let stack = wanted.labels.get(gantry_model::service::LABEL_STACK).map(|stack| format!("{stack}_"));
    let is_unknown = |name: &String| {
        *name != wanted.name
            && state.service_named(name).is_none()
            && stack.as_ref().is_none_or(|it| !name.starts_with(it))
    };
    let unknown = settings.affinity_rules().iter().map(|rule| rule.service.clone()).filter(is_unknown);
    omitted
        .chain(unknown.map(|name| format!("an affinity rule names the service {name}, which does not exist")))
        .collect()
}
