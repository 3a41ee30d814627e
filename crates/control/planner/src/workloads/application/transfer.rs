//! Gives an application to another team.
//!
//! One batch changes the team of all its cluster objects, and stores a [`Transfer`], by which the nodes
//! change that of its containers, volumes and images. Its tasks keep running.

use super::removal::volume_mounts;
use crate::change::Change;
use crate::edit;
use crate::error::ValidationError;
use crate::object::{ClusterNetwork, Object};
use crate::state::State;
use crate::team::{self, limits};
use gantry_model::container::Mount;
use gantry_model::plan::PlanState;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{Service, ServiceSpec, TaskSpec, UpdateState};
use gantry_model::task::{Task, TaskState};
use gantry_model::team::{DEFAULT_TEAM, Transfer, set_team, team_labels, team_of};
use gantry_rbac::record::{Entry, RecordType};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::application::{Application, is_part_of};
use gantry_resources::backup_config::repository_path;
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::git_repository::GitRepository;
use gantry_resources::image_update::ImageUpdate;
use gantry_resources::removal::Removal;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::{RawResource, Resource};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the record of a transfer to the team `to`, and the changes that carry it out.
///
/// This does not check the new team's access to the host, or references to cluster objects. Admission does,
/// on the resulting state.
///
/// # Errors
///
/// Fails if the application does not exist, has that team already, is being changed, shares a volume with its
/// former team, or does not fit into the quota or the limits of its new one.
pub fn plan(
    state: &State,
    name: &str,
    to: &str,
    now: Timestamp,
) -> Result<(Transfer, Vec<Change>), ValidationError> {
    let missing = || ValidationError::NoSuchResource { noun: Application::NOUN, name: name.to_owned() };
    let from = team_of(super::owner_labels(state, name).ok_or_else(missing)?);
    let services = Vec::from_iter(super::services(state, name));
    let mut transfer = Transfer {
        name: key(transfers(state).count()),
        application: name.to_owned(),
        from: from.to_owned(),
        to: to.to_owned(),
        time: now,
        services: services.iter().map(|it| it.spec.name.clone()).collect(),
        networks: BTreeSet::new(),
        images: images(state, name, from),
    };
    let id = |object| if let Object::Network(it) = object { Some(it.network.id.to_string()) } else { None };
    transfer.networks = objects(state, &transfer).filter_map(id).collect();
    if let Some(reason) = obstacle(state, &transfer, &services).or_else(|| shared_volume(state, &transfer)) {
        return Err(ValidationError::Precondition(format!(
            "cannot transfer application {name} to team {to}: {reason}"
        )));
    }
    let mut changes = vec![record(transfer.clone())];
    changes
        .extend(objects(state, &transfer).chain(resources(state, &transfer, &services)).map(Change::replace));
    let mut next = state.preview(now, &changes)?;
    for service in services {
        let mut spec = service.spec.clone();
        change_spec(&mut spec, to);
        team::admit(&next, &spec, None)?;
        limits::check_service(&next, &spec, state.settings(&service.id), None)?;
        let own = service_changes(state, service, spec, now)?;
        next = next.preview(now, &own)?;
        changes.extend(own);
    }
    Ok((transfer, changes))
}

/// Returns all transfers, oldest first.
pub fn transfers(state: &State) -> impl Iterator<Item = &Transfer> {
    state.rbac().sorted().into_iter().filter_map(|it| Transfer::from_record(&it.record))
}

fn key(number: usize) -> String {
    format!("{number:010}")
}

fn record(transfer: Transfer) -> Change {
    let (key, created_at) = (Transfer::key(&transfer.name), transfer.time);
    Change::create(Object::Rbac(Box::new(Entry { key, version: 0, created_at, record: transfer.into() })))
}

/// Returns the changes to a `restored` state that make the nodes undo the transfers that only the `present`
/// one has, and the names of the applications that thereby return to their teams.
pub fn undo(restored: &State, present: &State, now: Timestamp) -> (Vec<Change>, BTreeSet<String>) {
    let all = Vec::from_iter(transfers(present));
    let lost = all.get(transfers(restored).count()..).unwrap_or_default();
    // The volumes of an application that the restore removes stay where they are.
    let undone = lost.iter().rev().filter(|it| super::owner_labels(restored, &it.application).is_some());
    let reversed = undone.clone().zip(all.len()..).map(|(it, number)| Transfer {
        name: key(number),
        from: it.to.clone(),
        to: it.from.clone(),
        time: now,
        ..Transfer::clone(it)
    });
    let records = lost.iter().copied().cloned().chain(reversed).map(record).collect();
    (records, undone.map(|it| it.application.clone()).collect())
}

/// Returns what has to end first. Work in progress would go on to create objects in the former team.
fn obstacle(state: &State, transfer: &Transfer, services: &[&Arc<Service>]) -> Option<String> {
    let (name, resources) = (&transfer.application, state.resources());
    if transfer.from == transfer.to {
        return Some("it belongs to that team".to_owned());
    }
    if resources.get::<GitRepository>(name).is_some() {
        return Some(format!(
            "a Git repository deploys it as a member of team {}. Run `gantry git rm {name}`, and add the repository again \
             afterward",
            transfer.from
        ));
    }
    let is_removed =
        resources.all::<Removal>().any(|it| it.spec.application == *name && it.status.finished_at.is_none());
    if super::status(state, name).running().is_some() || is_removed {
        return Some("it is being deployed or removed. Wait for that".to_owned());
    }
    let is_busy = |service: &&&Arc<Service>| {
        let is_starting =
            |task: &Arc<Task>| (TaskState::Assigned..TaskState::Running).contains(&task.status.state);
        let mut moves = resources.all::<VolumeMove>().map(|it| it.status);
        service.staged_update.is_some()
            || service.update_status.as_ref().is_some_and(|it| it.state == UpdateState::Updating)
            || service.plans.iter().any(|it| it.state == PlanState::Running)
            || state
                .tasks_of_service(&service.id)
                .any(|task| is_starting(task) && task.desired_state <= TaskState::Running)
            || moves.any(|it| it.phase.is_active() && it.services.contains(&service.spec.name))
    };
    services.iter().find(is_busy).map(|it| {
        format!("service {} has an update, a plan, a volume move or a starting task. Wait for that, or stop the service", it.spec.name)
    })
}

/// Returns whether a mount's volume changes its team with the application.
pub fn is_own_volume(transfer: &Transfer, mount: &Mount) -> bool {
    mount.is_volume()
        && (mount.source.is_empty()
            || mount.volume_options.as_ref().is_some_and(|it| transfer.has(&it.labels)))
}

/// Names a local volume that a service could no longer mount. Admission sees only the volumes of one node.
fn shared_volume(state: &State, transfer: &Transfer) -> Option<String> {
    let specs = state.services().iter().map(|it| &it.spec);
    let mounts =
        Vec::from_iter(specs.flat_map(|spec| volume_mounts(spec).map(move |(mount, _)| (spec, mount))));
    let moves = |spec: &ServiceSpec| transfer.services.contains(&spec.name);
    let own = mounts.iter().filter(|(spec, mount)| moves(spec) && is_own_volume(transfer, mount));
    let own = BTreeSet::from_iter(own.map(|(_, mount)| &mount.source));
    mounts.iter().find_map(|(spec, Mount { source, .. })| {
        let may_use = |user: &str, owner: &str| {
            team::may_use(state, user, &Operation::new(Verb::Use, Kind::Volume, source, &team_labels(owner)))
        };
        let (from, to, team) = (transfer.from.as_str(), transfer.to.as_str(), team_of(&spec.labels));
        let (user, owner) = match (moves(spec), own.contains(source)) {
            (true, false) => (to, from),
            // A team that could not use it has another volume with that name.
            (false, true) if !source.is_empty() && may_use(team, from) => (team, to),
            _ => return None,
        };
        (!may_use(user, owner)).then(|| {
            format!(
                "service {} would mount the volume {source} of another team. Share it first: gantry team update \
                 {user} --allow-add use,kind=volume,team={owner},name={source}",
                spec.name
            )
        })
    })
}

/// Returns the IDs of the images that the application can run, except those that the rest of its team runs
/// too.
fn images(state: &State, name: &str, team: &str) -> BTreeSet<String> {
    let id = |spec: &ServiceSpec| Some(spec.task_template.container_spec.as_ref()?.image_id.clone());
    let releases = super::releases(state, name);
    let specs =
        super::services(state, name).flat_map(|it| [&it.spec].into_iter().chain(it.previous_spec.as_deref()));
    let mut own = BTreeSet::from_iter(
        specs.chain(releases.iter().flat_map(|it| it.spec.services.values())).filter_map(id),
    );
    let others = state
        .services()
        .iter()
        .map(|it| &it.spec)
        .filter(|it| team_of(&it.labels) == team && !is_part_of(&it.labels, name));
    for shared in others.filter_map(id).chain([String::new()]) {
        own.remove(&shared);
    }
    own
}

fn change_template(template: &mut TaskSpec, team: &str) {
    template.owner = if team == DEFAULT_TEAM { String::new() } else { team.to_owned() };
    // A container's own label must agree with that of its service.
    let label =
        template.container_spec.as_mut().and_then(|it| it.labels.get_mut(gantry_model::team::TEAM_LABEL));
    label.into_iter().for_each(|label| team.clone_into(label));
}

fn change_spec(spec: &mut ServiceSpec, team: &str) {
    set_team(&mut spec.labels, team);
    change_template(&mut spec.task_template, team);
}

fn service_changes(
    state: &State,
    old: &Service,
    spec: ServiceSpec,
    now: Timestamp,
) -> Result<Vec<Change>, ValidationError> {
    let team = team_of(&spec.labels).to_owned();
    // A function's task goes on creating containers from the spec that it started with, so it is replaced.
    let is_function = state.settings(&old.id).function.is_some();
    let mut new = if is_function {
        edit::service_updated(old, old.version, spec, now)?
    } else {
        Service { spec, ..old.clone() }
    };
    new.previous_spec.iter_mut().for_each(|spec| change_spec(spec, &team));
    let tasks = state.tasks_of_service(&old.id).map(|task| {
        let (mut task, mut template) = (Task::clone(task), TaskSpec::clone(&task.spec));
        set_team(&mut task.service_labels, &team);
        if !is_function {
            change_template(&mut template, &team);
        }
        Object::Task(Box::new(Task { spec: template.into(), ..task }))
    });
    Ok([Object::Service(Box::new(new))].into_iter().chain(tasks).map(Change::replace).collect())
}

/// Returns the application's networks, secrets and configs, in their new team.
fn objects<'s>(state: &'s State, transfer: &'s Transfer) -> impl Iterator<Item = Object> + 's {
    let is_own = move |owner: &Option<String>, labels: &Labels| {
        team_of(labels) == transfer.from
            && owner.as_ref().map_or_else(|| transfer.has(labels), |it| *it == transfer.application)
    };
    let networks =
        state.networks().iter().filter(move |it| is_own(&it.application, &it.network.spec.labels)).map(
            |it| {
                let mut network = Box::new(ClusterNetwork::clone(it));
                set_team(&mut network.network.spec.labels, &transfer.to);
                Object::Network(network)
            },
        );
    let secrets =
        state.secrets().iter().filter(move |it| is_own(&it.application, &it.spec.labels)).map(|it| {
            let mut secret = Box::new(Secret::clone(it));
            set_team(&mut secret.spec.labels, &transfer.to);
            Object::Secret(secret)
        });
    let configs =
        state.configs().iter().filter(move |it| is_own(&it.application, &it.spec.labels)).map(|it| {
            let mut config = Box::new(Config::clone(it));
            set_team(&mut config.spec.labels, &transfer.to);
            Object::Config(config)
        });
    networks.chain(secrets).chain(configs)
}

/// Returns the application, its releases, its image updates and the histories of its backups, in their new
/// team.
fn resources(state: &State, transfer: &Transfer, services: &[&Arc<Service>]) -> Vec<Object> {
    let (name, to) = (&transfer.application, &transfer.to);
    let mut all: Vec<RawResource> = Vec::new();
    if let Some(stored) = state.resources().get::<Application>(name) {
        let mut application = stored.spec.clone();
        application.services.values_mut().for_each(|it| change_spec(&mut it.spec, to));
        all.push(stored.raw.with_spec(&application));
    }
    all.extend(state.resources().get::<ImageUpdate>(name).map(|it| it.raw.clone()));
    let mut repositories = BTreeSet::from_iter(services.iter().map(|it| repository_path(&it.spec)));
    for stored in super::releases(state, name) {
        let mut release = stored.spec.clone();
        repositories.extend(release.services.values().map(repository_path));
        release.services.values_mut().for_each(|spec| change_spec(spec, to));
        all.push(stored.raw.with_spec(&release));
    }
    all.extend(
        repositories.iter().filter_map(|it| Some(state.resources().get::<BackupHistory>(it)?.raw.clone())),
    );
    all.retain(|it| team_of(&it.metadata.labels) == transfer.from);
    all.iter_mut().for_each(|it| set_team(&mut it.metadata.labels, to));
    all.into_iter().map(Object::from).collect()
}
