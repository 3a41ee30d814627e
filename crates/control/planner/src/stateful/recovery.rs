//! Recovers a lost cluster from its backups (docs/guides/disaster-recovery.md).
//!
//! [`begin`] removes all old nodes from the restored state and stops all services. The records of their data
//! keep naming the old nodes until the data is back, so not even a user can start a service without it by
//! accident. [`plan`] then restores each service, and starts the applications that have all of their data.

mod progress;

pub use progress::plan;

use crate::backup::{self, host_paths, missing, records, settings, source_of};
use crate::change::Change;
use crate::edit::service_switched;
use crate::error::ValidationError;
use crate::object::{Object, ObjectRef};
use crate::state::State;
use crate::{find, revocation};
use gantry_model::backup::{BackupRef, BackupView, RestoreTarget};
use gantry_model::container::{Mount, clean_path};
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::job::is_job;
use gantry_model::service::{LABEL_STACK, Service};
use gantry_model::task_volume::is_below;
use gantry_resources::application::{Application, ProjectFile};
use gantry_resources::backup_config::{self, BackupConfig, repository_path};
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::recovery::{
    DisasterRecovery, LostNode, NAME, RecoveredImage, RecoveredService, RecoveryPhase, RecoveryStatus,
    RecoveryUpdate,
};
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

type Result<T> = std::result::Result<T, ValidationError>;
/// The contents of the repositories of services with backups, by service name.
pub type Repositories = BTreeMap<String, Vec<BackupView>>;

/// Returns the progress of the recovery, if there is one.
pub fn status(state: &State) -> Option<&RecoveryStatus> {
    Some(state.resources().get::<DisasterRecovery>(NAME)?.status)
}

/// Returns whether a service is paused as a job, and not stopped.
fn is_paused(service: &Service) -> bool {
    service.spec.mode.is_job() || is_job(&service.spec)
}

/// Returns the path and the history of the repository with a service's data. Until its first backup, a
/// renamed service has that of its earlier name, and a restored one that of the restored backup.
pub fn repository<'s>(state: &'s State, service: &Service) -> (String, Option<&'s BackupHistory>) {
    let own = backup::history(state, service);
    if own.and_then(BackupHistory::latest).is_none() {
        // The restored volumes have other IDs.
        let planned = || status(state)?.services.get(&service.spec.name)?.backup.as_ref();
        let restored = own.and_then(|it| it.parent.as_ref()).or_else(planned);
        if let Some(path) = restored.map(|it| &it.repository) {
            return (path.clone(), state.resources().get::<BackupHistory>(path).map(|it| it.spec));
        }
        let ids = BTreeSet::from_iter(records(state, service).into_values().map(|record| record.id.clone()));
        let is_orphan = |path: &str| state.services().iter().all(|it| repository_path(&it.spec) != path);
        let all = state.resources().all::<BackupHistory>();
        let same = all.filter(|it| !it.spec.volumes.is_disjoint(&ids) && is_orphan(&it.metadata.name));
        if let Some((_, it)) = same.filter_map(|it| Some((it.spec.latest()?.time, it))).max_by_key(|it| it.0)
        {
            return (it.metadata.name.clone(), Some(it.spec));
        }
    }
    (repository_path(&service.spec), own)
}

/// Chooses a service's backup among those in its repository. Adds to `warnings` why there is none, or that
/// there is a later one.
fn choose(
    state: &State,
    service: &Service,
    (repository, history): (&str, Option<&BackupHistory>),
    mut backups: Vec<BackupView>,
    id: Option<&String>,
    warnings: &mut Vec<String>,
) -> Result<Option<BackupView>> {
    let name = &service.spec.name;
    backup::mark(state, service, history, &mut backups);
    // Whoever has restored an earlier backup does not want the latest one back.
    let restored = backup::history(state, service).and_then(|it| it.parent.as_ref()).filter(|_| id.is_none());
    let is_listed = |parent: &&BackupRef| {
        parent.repository == repository
            && backups.iter().any(|it| it.origin == parent.origin && it.id == parent.id)
    };
    let parent = restored.filter(is_listed);
    warnings.extend(restored.filter(|_| parent.is_none()).map(|BackupRef { repository, id, .. }| {
        format!(
            "service {name} had the data of another backup. To get that back, run `gantry backup restore --from \
             {repository} {name} {id}` afterward"
        )
    }));
    // A recovered server may have been lost before it has saved its state.
    let cluster = state.cluster().map(|it| it.cluster.id.as_str());
    let is_own = |it: &BackupView| it.is_current || parent.is_some() || Some(it.cluster.as_str()) == cluster;
    let latest = backups.iter().filter(|it| is_own(it) && it.complete).map(|it| it.id.clone()).max();
    let flag = |id: &str| format!("To restore it, use --backup {name}={id}");
    let (wanted, origin) = (id.or(parent.map(|it| &it.id)), parent.map(|it| it.origin.as_str()));
    match backup::choose(backups, history, wanted.map(String::as_str), origin) {
        Ok(chosen) => {
            let later = latest.filter(|latest| id.is_none() && *latest > chosen.id);
            let remark = match parent {
                Some(_) => " than the one that it was restored from",
                None => ", which the cluster state does not list as complete",
            };
            warnings
                .extend(later.map(|it| format!("service {name} has a later backup{remark}. {}", flag(&it))));
            Ok(Some(chosen))
        }
        Err(reason) if id.is_some() => {
            Err(ValidationError::Precondition(format!("service {name}: {reason}")))
        }
        Err(reason) => {
            warnings.push(format!(
                "service {name} gets no backup: {reason}. To choose one, use --backup {name}=ID"
            ));
            Ok(None)
        }
    }
}

/// Returns the data that a service's backups have now, and that a backup of the mount points `saved` lacks.
fn added(state: &State, service: &Service, saved: &BTreeSet<PathBuf>) -> Vec<String> {
    let (paths, mounts) = (host_paths(state, service), service.spec.task_template.mounts());
    let has_volumes = backup::has_replica_parts(state, service);
    let is_saved =
        |source: &str| mounts.iter().any(|it| it.source == source && saved.contains(&clean_path(&it.target)));
    let describe = |mount: &Mount| match mount.r#type.as_str() {
        "bind" => Some(source_of(mount))
            .filter(|path| paths.data.contains(path) || paths.files.contains(path))
            .map(|path| format!("host path {path}")),
        _ => (has_volumes && mount.is_node_bound() && !mount.read_only)
            .then(|| format!("volume {}", mount.source)),
    };
    mounts.iter().filter(|mount| !is_saved(&mount.source)).filter_map(describe).collect()
}

/// Gives each service in `backups` one of its backups, and finds the data that is then missing.
fn assign(
    state: &State,
    status: &mut RecoveryStatus,
    backups: Repositories,
    chosen: &BTreeMap<String, String>,
) -> Result<()> {
    if let Some(name) = chosen.keys().find(|name| !backups.contains_key(*name)) {
        return Err(ValidationError::Precondition(format!("the cluster had no service {name} with backups")));
    }
    for (name, all) in backups {
        let Some((service, item)) = state.service_named(&name).zip(status.services.get_mut(&name)) else {
            continue;
        };
        let (repository, history) = repository(state, service);
        let Some(found) = choose(
            state,
            service,
            (&repository, history),
            all.clone(),
            chosen.get(&name),
            &mut status.warnings,
        )?
        else {
            continue;
        };
        let recorded = history.into_iter().flat_map(|history| &history.backups);
        item.bytes = recorded.filter(|it| it.id == found.id).map(|it| it.bytes).max().unwrap_or_default();
        item.backed_up_at = Some(found.time);
        let parts = all.iter().filter(|it| (&it.origin, &it.id) == (&found.origin, &found.id));
        item.added = added(
            state,
            service,
            &parts.flat_map(|it| it.mount_points.iter().map(|it| clean_path(it))).collect(),
        );
        let destination = backup_config::NAME.to_owned();
        let parent = backup::history(state, service).and_then(|it| it.parent.as_ref());
        let target = match parent.filter(|it| it.id == found.id) {
            _ if chosen.contains_key(&name) => RestoreTarget::Backup,
            Some(parent) => parent.target,
            None => RestoreTarget::Latest,
        };
        item.backup = Some(BackupRef { destination, repository, origin: found.origin, id: found.id, target });
    }
    for service in state.services().iter() {
        let has_backup =
            |it: &&Service| status.services.get(&it.spec.name).is_some_and(|it| it.backup.is_some());
        let missing =
            missing(state, service, &Vec::from_iter(backup::siblings(state, service).filter(has_backup)));
        status
            .services
            .entry(service.spec.name.clone())
            .and_modify(|item| item.missing = [missing, item.added.clone()].concat());
    }
    Ok(())
}

/// Plans the recovery of the cluster whose state was backed up as `state`. `chosen` has the IDs of the
/// backups that a user has asked for, by service name, and `hostname` is that of the recovering node.
///
/// # Errors
///
/// Fails if a chosen backup does not exist or is incomplete.
pub fn prepare(
    state: &State,
    backups: Repositories,
    chosen: &BTreeMap<String, String>,
    hostname: &str,
) -> Result<RecoveryStatus> {
    let is_met =
        |constraint: &str| constraint.split_once("==").is_some_and(|(_, value)| value.trim() == hostname);
    let (mut status, mut with_data) = (RecoveryStatus::default(), BTreeSet::new());
    for service in state.services().sorted() {
        let (name, spec) = (&service.spec.name, &service.spec);
        let item = RecoveredService {
            application: spec.labels.get(LABEL_STACK).unwrap_or(name).clone(),
            was_running: !spec.is_stopped(),
            ..RecoveredService::default()
        };
        status.services.insert(name.clone(), item);
        let constraints = spec.task_template.placement.constraints.iter();
        let naming = constraints.filter(|it| {
            ["node.id", "node.hostname"].iter().any(|key| it.trim().starts_with(key)) && !is_met(it)
        });
        status
            .warnings
            .extend(naming.map(|it| format!("service {name} runs only on a node that meets {it}")));
        with_data.extend(records(state, service).into_values().map(|record| &record.node_id));
        with_data.extend(service.members.iter().map(|member| &member.node_id));
    }
    assign(state, &mut status, backups, chosen)?;
    let nodes = state.nodes().iter().filter(|it| with_data.contains(&it.id) || !it.spec.labels.is_empty());
    status.nodes.extend(nodes.map(|node| {
        let (hostname, labels) = (node.description.hostname.clone(), node.spec.labels.clone());
        (node.id.clone(), LostNode { hostname, labels, replacement: NodeId::default() })
    }));
    let images = backup::local_images(state, true).into_iter();
    status.images.extend(images.map(|(id, name)| (id, RecoveredImage { name, error: String::new() })));
    status.files.extend(project_files(state).into_keys().cloned());
    Ok(status)
}

/// Returns the files of all Compose projects, except for those that are restored as a part of a bind mount.
pub fn project_files(state: &State) -> BTreeMap<&String, &ProjectFile> {
    let services = state.persistent_services().filter(|service| settings(state, service).is_some());
    let paths = services.map(|service| host_paths(state, service));
    let paths = Vec::from_iter(paths.flat_map(|paths| paths.data.into_iter().chain(paths.files)));
    let files = state.resources().all::<Application>().flat_map(|it| &it.spec.project_files);
    files.filter(|(file, _)| !paths.iter().any(|path| is_below(file, path))).collect()
}

/// Returns the changes that turn a restored state into that of a recovery. `own` is the ID of this node,
/// which replaces the old node of a single server.
pub fn begin(
    state: &State,
    mut status: RecoveryStatus,
    destination: &BackupConfig,
    own: &NodeId,
    now: Timestamp,
) -> Vec<Change> {
    let old_nodes = Vec::from_iter(state.nodes().iter().filter(|node| node.id != *own));
    if old_nodes.len() == 1 {
        status.nodes.values_mut().for_each(|node| node.replacement = own.clone());
    }
    // A job that has completed must not run again.
    let is_kept = |id| state.service(id).is_some_and(|service| is_paused(service));
    let tasks =
        state.tasks().iter().filter(|task| !(task.status.state.is_terminal() && is_kept(&task.service_id)));
    let mut changes = Vec::from_iter(tasks.map(|task| Change::delete(ObjectRef::Task(task.id.clone()))));
    for node in old_nodes {
        changes.push(Change::delete(ObjectRef::Node(node.id.clone())));
        changes.extend(revocation::revoke(state, &node.id, now));
    }
    for service in state.services().iter().filter(|service| !is_paused(service)) {
        changes.push(Change::force(Object::Service(Box::new(service_switched(service, false, now)))));
    }
    for application in state.resources().all::<Application>() {
        let mut status = application.status.clone();
        if status.cancel("the recovery") {
            changes.push(Change::force(application.raw.with_status(&status).into()));
        }
    }
    // A provisional record stands for no data, and an earlier recovery has ended with its cluster.
    let provisional = state.resources().all::<Volume>().filter(|it| it.spec.provisional).map(|it| it.raw);
    let earlier = state.resources().all::<DisasterRecovery>().map(|it| it.raw);
    changes.extend(provisional.chain(earlier).map(|raw| Change::delete(ObjectRef::Resource(raw.key()))));
    if let Some(old) = state.resources().get::<BackupConfig>(backup_config::NAME) {
        let is_s3 = destination.root.starts_with("s3:");
        let config = BackupConfig {
            prune_environment: if is_s3 { old.spec.prune_environment.clone() } else { BTreeMap::new() },
            schedule: old.spec.schedule.clone(),
            ..destination.clone()
        };
        changes.push(Change::force(old.raw.with_spec(&config).into()));
    }
    let resource = RawResource::new(DisasterRecovery::KIND, NAME, &DisasterRecovery {}).with_status(&status);
    changes.push(Change::force(resource.with_id(ResourceId::parse(own.as_str()).unwrap_or_default()).into()));
    changes
}

/// Applies a user's request to the status of the recovery. `backups` is needed only if it chooses any.
///
/// # Errors
///
/// Fails if a node is unknown or already has another replacement, if it is too late to choose a backup, or if
/// a service is being restored when the recovery is confirmed.
pub fn update(
    state: &State,
    status: &mut RecoveryStatus,
    request: &RecoveryUpdate,
    mut backups: Repositories,
) -> Result<()> {
    let refuse = |reason: String| Err(ValidationError::Precondition(reason));
    // The command that has begun the recovery may be repeated.
    let mut chosen = request.backups.clone();
    let current = |name: &String| status.services.get(name)?.backup.as_ref().map(|it| &it.id);
    chosen.retain(|name, id| current(name) != Some(id));
    for (name, item) in chosen.keys().filter_map(|name| status.services.get_key_value(name)) {
        let runs = state.service_named(name).is_some_and(|service| !service.spec.is_stopped());
        if item.is_restored || item.phase.is_restoring() || runs && item.phase != RecoveryPhase::Failed {
            return refuse(format!("service {name} already has its data. Use `gantry backup restore`"));
        }
    }
    if !chosen.is_empty() {
        backups.retain(|name, _| chosen.contains_key(name));
        assign(state, status, backups, &chosen)?;
        let application =
            |name| status.services.get(name).map(|it: &RecoveredService| it.application.clone());
        let applications = BTreeSet::from_iter(chosen.keys().filter_map(application));
        let own = status.services.values_mut().filter(|item| applications.contains(&item.application));
        own.filter(|it| it.phase == RecoveryPhase::Stopped).for_each(|it| it.phase = RecoveryPhase::Waiting);
    }
    for (old, new) in &request.nodes {
        let new = find::node(state, new)?;
        let known = Vec::from_iter(status.nodes.values().map(|node| node.hostname.as_str())).join(", ");
        let mut found =
            status.nodes.iter_mut().filter(|(id, node)| id.as_str() == old || node.hostname == *old);
        match (found.next(), found.next()) {
            (Some((_, node)), None)
                if node.replacement == new.id || state.node(&node.replacement).is_none() =>
            {
                node.replacement = new.id.clone();
            }
            (Some((_, node)), None) => {
                return refuse(format!("node {} already replaces {old}", state.hostname(&node.replacement)));
            }
            (None, _) => {
                return refuse(format!("{old} is not among the old nodes with data or labels: {known}"));
            }
            _ => return refuse(format!("several old nodes were named {old}. Use the ID of one")),
        }
    }
    if request.retry {
        status.images.values_mut().for_each(|image| image.error.clear());
        for item in status.services.values_mut().filter(|item| item.phase == RecoveryPhase::Failed) {
            (item.phase, item.failures, item.since) = (RecoveryPhase::Waiting, 0, None);
        }
    }
    if let Some((name, _)) = status.services.iter().find(|(_, it)| request.confirm && it.phase.is_restoring())
    {
        return refuse(format!(
            "service {name} is being restored. Run `gantry backup recover` to wait for it"
        ));
    }
    status.is_confirmed |= request.confirm;
    status.is_idle = false;
    Ok(())
}
