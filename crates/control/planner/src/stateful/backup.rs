//! Decides which data is backed up, and which backup is restored (docs/guides/backup-restore.md).
//!
//! An *origin* is one continuous history of a service's data in one cluster. Backups pause when the service
//! gets other data, so that an empty database never becomes the latest backup or expires a good one.

use crate::change::Change;
use crate::draft::Draft;
use crate::error::ValidationError;
use crate::plan_spec::{BACKUP, BackupSpec, CHECK, VERIFY};
use crate::state::State;
use crate::{member, volume};
use gantry_model::backup::{
    ArchiveAssignment, BackupCoverage, BackupHealth, BackupRef, BackupView, DUMP, FILES, Repository,
    RestoreTarget, replica_source,
};
use gantry_model::container::{Mount, clean_path};
use gantry_model::digest::Digest;
use gantry_model::image_transfer::is_id;
use gantry_model::node::NodeRole;
use gantry_model::plan::{OperationKind, PlanState};
use gantry_model::service::{LABEL_STACK, Service, ServiceSpec};
use gantry_model::task::Task;
use gantry_model::task_volume::is_below;
use gantry_model::team::{set_team, team_of};
use gantry_model::time::Time;
use gantry_resources::backup_config::{BackupConfig, BackupStatus, NAME, repository_path};
use gantry_resources::backup_history::{BackupHistory, OriginState};
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource, from_value};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// How to end what a recovery has paused.
pub const RECOVERY_REMEDY: &str = "Once the old cluster is gone, run `gantry backup confirm --recovery`";

/// Returns the settings of a service that has backups.
pub(crate) fn settings<'s>(state: &'s State, service: &Service) -> Option<&'s BackupSpec> {
    state.settings(&service.id).valid_plans()?.backup()
}

/// Returns the destination that the cluster backs up to.
pub(crate) fn destination(state: &State) -> Option<&BackupConfig> {
    Some(state.resources().get::<BackupConfig>(NAME)?.spec)
}

/// Returns a service's history, which begins with its first backup or restore.
pub fn history<'s>(state: &'s State, service: &Service) -> Option<&'s BackupHistory> {
    Some(state.resources().get::<BackupHistory>(&repository_path(&service.spec))?.spec)
}

/// Returns whether a service's backups are in an archive.
pub fn has_archive(state: &State, service: &Service) -> bool {
    settings(state, service).is_some_and(|spec| spec.has_archive)
}

/// Returns the archive of a task's service, if the task's container gets it. Admission has checked the
/// service's current spec, which may differ from the task's.
pub(crate) fn archive(state: &State, task: &Task) -> Option<ArchiveAssignment> {
    let service =
        state.service(&task.service_id).filter(|it| task.has_archive() && has_archive(state, it))?;
    let mut repository = destination(state)?.repository(repository_path(&service.spec));
    repository.cluster = state.cluster()?.cluster.id.to_string();
    // A drill must not change the archive of the cluster that still runs.
    repository.read_only |= state.is_recovering();
    Some(ArchiveAssignment { service_id: service.id.clone(), repository })
}

/// Returns the latest complete backup of a service's current origin.
pub(crate) fn latest(state: &State, service: &Service) -> Option<BackupRef> {
    let history = history(state, service)?;
    let (origin, id) = (history.origin.clone(), history.latest()?.id.clone());
    let (destination, repository) = (NAME.to_owned(), repository_path(&service.spec));
    Some(BackupRef { destination, repository, origin, id, target: RestoreTarget::Latest })
}

/// Returns the backup of a service's current origin from which to restore its archive to `time`.
pub(crate) fn at(state: &State, service: &Service, time: Time) -> Option<BackupRef> {
    let complete = history(state, service)?.backups.iter().filter(|it| it.is_complete);
    let id = preceding(complete.map(|it| (it.time, &it.id)), time)?.clone();
    Some(BackupRef { id, target: RestoreTarget::Time(time), ..latest(state, service)? })
}

/// Returns the ID of the last of `backups` that began before `time`. Without one, returns the first, because
/// the archive may reach back further than the list.
pub fn preceding<'b>(
    backups: impl Iterator<Item = (Time, &'b String)> + Clone,
    time: Time,
) -> Option<&'b String> {
    backups.clone().filter(|(began, _)| *began <= time).max().or_else(|| backups.min()).map(|(_, id)| id)
}

/// Returns whether a service's latest backup is much smaller than earlier ones.
pub(crate) fn has_shrunk(state: &State, service: &Service) -> bool {
    history(state, service).and_then(BackupHistory::latest).is_some_and(|it| it.shrunk_from.is_some())
}

/// Changes a service's history, and creates it if necessary.
pub(crate) fn edit(draft: &mut Draft<'_>, service: &Service, change: impl FnOnce(&mut BackupHistory)) {
    let name = repository_path(&service.spec);
    let old = draft.state.resources().get::<BackupHistory>(&name);
    let mut new = old.as_ref().map(|old| old.spec.clone()).unwrap_or_default();
    change(&mut new);
    if new.origin.is_empty() {
        new.origin = draft.ids.resource().as_str().chars().take(12).collect();
    }
    let resource = match old {
        Some(old) if *old.spec == new => return,
        Some(old) => old.raw.with_spec(&new),
        None => {
            let mut new = RawResource::new(BackupHistory::KIND, &name, &new).with_id(draft.ids.resource());
            set_team(&mut new.metadata.labels, team_of(&service.spec.labels));
            new
        }
    };
    draft.put_resource(resource);
}

/// The sources of the bind mounts that are a part of a service's backups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostPaths {
    /// Those that the service writes to. They are backed up like volumes.
    pub data: Vec<String>,
    /// Those that no service of the application writes to. They are read while the service runs.
    pub files: Vec<String>,
}

pub(crate) fn source_of(mount: &Mount) -> String {
    clean_path(&mount.source).to_string_lossy().into_owned()
}

/// Returns the paths that are not inside another one.
pub(crate) fn outermost(paths: BTreeSet<String>) -> Vec<String> {
    let is_nested = |path: &String| paths.iter().any(|other| other != path && is_below(path, other));
    paths.iter().filter(|path| !is_nested(path)).cloned().collect()
}

/// Returns whether `mount` is a bind mount that backups with these settings have.
pub(crate) fn has_bind_mount(service: &ServiceSpec, spec: Option<&BackupSpec>, mount: &Mount) -> bool {
    match spec {
        // A template has another value in each replica.
        _ if mount.r#type != "bind" || mount.source.contains("{{") => false,
        Some(spec) if spec.exclude.contains(&mount.target) => false,
        Some(spec) if spec.include.contains(&mount.target) => true,
        _ => Volume::is_project_path(&service.labels, mount),
    }
}

/// Returns the host paths that a service's backups have, or would have.
pub fn host_paths(state: &State, service: &Service) -> HostPaths {
    let spec = settings(state, service);
    let is_chosen = |mount: &&Mount| has_bind_mount(&service.spec, spec, mount);
    let chosen = |read_only: bool| {
        let mounts = service.spec.task_template.mounts().iter().filter(is_chosen);
        BTreeSet::from_iter(mounts.filter(|mount| mount.read_only == read_only).map(source_of))
    };
    let mut files = chosen(true);
    // A copy of files that are being written would be inconsistent, and is the business of their writer.
    files.retain(|path| {
        let mut mounts = siblings(state, service).flat_map(|it| it.spec.task_template.mounts());
        !mounts.any(|mount| {
            let other = source_of(mount);
            mount.r#type == "bind"
                && mount.is_writable_data()
                && (is_below(path, &other) || is_below(&other, path))
        })
    });
    let is_dump = spec.is_some_and(|spec| spec.command.is_some());
    HostPaths { data: if is_dump { Vec::new() } else { outermost(chosen(false)) }, files: outermost(files) }
}

/// Returns the services of a service's application, including itself.
pub(crate) fn siblings<'s>(state: &'s State, service: &'s Service) -> impl Iterator<Item = &'s Service> {
    let stack = service.spec.labels.get(LABEL_STACK);
    let all = stack.into_iter().flat_map(|stack| state.services_of_stack(stack)).map(AsRef::as_ref);
    all.filter(|other| other.id != service.id).chain([service])
}

/// Returns whether a service's backups have a part for each replica, which they take while it is stopped.
/// Those of a service that has no data at all do too, so that they fail.
pub(crate) fn has_replica_parts(state: &State, service: &Service) -> bool {
    let (paths, mounts) = (host_paths(state, service), service.spec.task_template.mounts());
    let has_volumes =
        !service.anonymous_volumes.is_empty() || mounts.iter().any(|it| it.is_node_bound() && !it.read_only);
    settings(state, service).is_none_or(|spec| spec.command.is_none())
        && (has_volumes || !paths.data.is_empty() || paths.files.is_empty())
}

/// Returns the slots that a service has when it runs.
pub(crate) fn slots(service: &Service) -> Vec<u64> {
    if service.spec.is_stateful() {
        return service.members.iter().map(|member| member.slot).collect();
    }
    let started = crate::edit::service_switched(service, true, Timestamp::UNIX_EPOCH);
    (1..=started.replicas().unwrap_or_default().max(1)).collect()
}

/// Returns the records of a service's data, by name.
pub(crate) fn records<'s>(state: &'s State, service: &Service) -> BTreeMap<String, &'s Volume> {
    let names = slots(service).into_iter().flat_map(|slot| volume::slot_records(state, service, slot));
    let with_record = |name: String| Some((name.clone(), state.resources().get::<Volume>(&name)?.spec));
    names.filter_map(with_record).filter(|(_, record)| !record.provisional).collect()
}

/// Describes the data that a service writes to and that no record of a local volume stands for, except for
/// the host paths that `has_path` accepts.
pub(crate) fn unrecorded(service: &Service, has_path: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
    let mounts = service.spec.task_template.mounts().iter().filter(|it| it.is_writable_data());
    mounts.filter_map(move |mount| match mount.r#type.as_str() {
        "bind" => {
            Some(source_of(mount)).filter(|path| !has_path(path)).map(|path| format!("host path {path}"))
        }
        _ if mount.is_node_bound() && !service.spec.mode.is_by_node() => None,
        _ => Some(format!("volume {}", mount.source)),
    })
}

/// Returns the mounts that a service writes to, and that its backups with these settings leave out.
pub(crate) fn omitted<'s>(service: &'s ServiceSpec, spec: &BackupSpec) -> impl Iterator<Item = &'s Mount> {
    let data = || service.task_template.mounts().iter().filter(|it| it.is_writable_data());
    let is_saved = move |mount: &Mount| {
        let mut saved = data().filter(|it| mount.r#type == "bind" && has_bind_mount(service, Some(spec), it));
        mount.is_node_bound() || saved.any(|it| is_below(&source_of(mount), &source_of(it)))
    };
    data().filter(move |mount| spec.command.is_none() && !is_saved(mount))
}

/// Returns the data of a service that is in the backups of none of `saved`.
pub(crate) fn missing(state: &State, service: &Service, saved: &[&Service]) -> Vec<String> {
    let (mut volumes, mut paths) = (BTreeSet::new(), Vec::new());
    for other in saved {
        let own = host_paths(state, other);
        paths.extend(own.data.into_iter().chain(own.files));
        let mounts = other.spec.task_template.mounts();
        if settings(state, other).is_some_and(|spec| spec.command.is_some()) {
            let binds = mounts.iter().filter(|it| it.r#type == "bind" && !it.read_only);
            paths.extend(binds.map(source_of));
        }
        let is_read = |name: &str| mounts.iter().any(|it| it.read_only && it.source == name);
        volumes.extend(records(state, other).into_keys().filter(|name| !is_read(Volume::name_of(name))));
    }
    let has_path = |path: &str| paths.iter().any(|it| is_below(path, it));
    let is_covered =
        |name: &String| Volume::host_path(name).map_or(volumes.contains(name), |it| has_path(&it.path));
    let recorded = records(state, service).into_keys().filter(|name| !is_covered(name));
    // A second writer would destroy data on shared storage, so that counts too.
    let unrecorded = unrecorded(service, has_path);
    Vec::from_iter(BTreeSet::from_iter(recorded.map(|name| Volume::describe(&name)).chain(unrecorded)))
}

/// Returns the IDs of the data of each replica.
fn data_ids(state: &State, service: &Service) -> BTreeMap<u64, Vec<Option<String>>> {
    let is_dump = settings(state, service).is_some_and(|spec| spec.command.is_some());
    let paths = host_paths(state, service).data;
    let has_path = |path: &str| is_dump || paths.iter().any(|it| it == path);
    let slots = member::slots(state, service).into_iter();
    slots.map(|slot| (slot, volume::data_ids(state, service, slot, has_path))).collect()
}

/// Returns the IDs of the volumes that have a service's data now.
pub(crate) fn volumes(state: &State, service: &Service) -> BTreeSet<String> {
    data_ids(state, service).into_values().flatten().flatten().collect()
}

/// Returns whether other volumes have taken the place of those that were backed up. A member of a stateful
/// service gets its data from the members that have kept theirs.
fn is_replaced(service: &Service, ids: &BTreeMap<u64, Vec<Option<String>>>, history: &BackupHistory) -> bool {
    let is_known = |id: &Option<String>| id.as_ref().is_some_and(|id| history.volumes.contains(id));
    let kept = BTreeSet::from_iter(ids.values().flatten().filter(|id| is_known(id))).len();
    let has_peer = service.members.len() > 1 && kept > 0;
    kept < history.volumes.len() && !ids.values().flatten().all(is_known) && !has_peer
}

/// Adds the new volumes of ready replicas to a service's history, unless they have replaced its data.
pub(crate) fn follow_volumes(draft: &mut Draft<'_>, service: &Service) {
    let Some(history) = history(&draft.state, service) else { return };
    let (ids, ready) = (data_ids(&draft.state, service), member::ready(&draft.state, service));
    let counts = |slot: &u64, id: &String| ready.contains_key(slot) || history.volumes.contains(id);
    let current = ids.iter().flat_map(|(slot, ids)| ids.iter().flatten().filter(|id| counts(slot, id)));
    let current = BTreeSet::from_iter(current.cloned());
    if !current.is_subset(&history.volumes) && !is_replaced(service, &ids, history) {
        edit(draft, service, |history| history.volumes = current);
    }
}

/// Returns the histories that change when a move replaces the stored volume records with `records`. The data
/// is the same, although it gets new IDs.
pub(crate) fn follow_move(state: &State, records: &[RawResource]) -> Vec<RawResource> {
    let ids = |new: &RawResource| {
        let old = state.resources().get::<Volume>(&new.metadata.name)?.spec;
        Some((&old.id, from_value::<Volume>(&new.spec).ok()?.id))
    };
    let ids = BTreeMap::from_iter(records.iter().filter_map(ids));
    let all = state.resources().all::<BackupHistory>();
    let moved = all.filter(|it| it.spec.volumes.iter().any(|id| ids.contains_key(id))).map(|it| {
        let volumes = it.spec.volumes.iter().map(|id| ids.get(id).unwrap_or(id).clone()).collect();
        it.raw.with_spec(&BackupHistory { volumes, ..it.spec.clone() })
    });
    moved.collect()
}

/// Returns why a service's backups are paused until a user restores one or confirms the data.
pub fn pause_reason(state: &State, service: &Service) -> Option<&'static str> {
    settings(state, service)?;
    if state.is_recovering() {
        return Some("the cluster was recovered, and the old one may still run");
    }
    let history = history(state, service)?;
    match history.state {
        OriginState::Recovered => {
            Some("the cluster was restored on a new machine, and the old one may still run")
        }
        OriginState::Replaced => Some("its repository has backups of data that the service does not have"),
        OriginState::New | OriginState::Active => is_replaced(service, &data_ids(state, service), history)
            .then_some("new volumes have replaced the ones that were backed up"),
    }
}

/// Returns the commands that end a pause.
pub fn pause_remedy(state: &State, service: &Service) -> String {
    let name = &service.spec.name;
    let confirm = format!("To back up the current data from now on, run `gantry backup confirm {name}`");
    match history(state, service).map(|history| history.state) {
        _ if state.is_recovering() => RECOVERY_REMEDY.to_owned(),
        Some(OriginState::Recovered) => confirm,
        _ => format!("To get the old data back, run `gantry backup restore {name}`. {confirm}"),
    }
}

/// Returns why no backup of a service can be taken now.
pub(crate) fn obstacle(state: &State, service: &Service) -> Option<String> {
    if destination(state).is_some_and(|it| it.read_only) {
        return Some("the backup destination is read-only".to_owned());
    }
    let reason = pause_reason(state, service)?;
    Some(format!("backups are paused, because {reason}. {}", pause_remedy(state, service)))
}

/// Returns the change that confirms a service's current data, which a recovery has restored from `parent`.
pub(crate) fn confirm(
    state: &State,
    service: &Service,
    parent: Option<BackupRef>,
) -> Result<Change, ValidationError> {
    if state.is_recovering() {
        return Err(ValidationError::Precondition(format!("the cluster was recovered. {RECOVERY_REMEDY}")));
    }
    let is_paused = pause_reason(state, service).is_some();
    let stored = state.resources().get::<BackupHistory>(&repository_path(&service.spec));
    let Some(stored) = stored.filter(|_| is_paused || has_shrunk(state, service)) else {
        return Err(ValidationError::Precondition(format!(
            "there is nothing to confirm: the backups of service {} are not paused and have not shrunk",
            service.spec.name
        )));
    };
    let mut history = stored.spec.clone();
    history.backups.iter_mut().for_each(|backup| backup.shrunk_from = None);
    if is_paused {
        // The planner chooses the new origin. The backups of the old one never expire.
        history = BackupHistory {
            state: OriginState::Active,
            volumes: volumes(state, service),
            parent,
            ..Default::default()
        };
    }
    Ok(Change::replace(stored.raw.with_spec(&history).into()))
}

/// Returns the changes for a cluster that is restored on a new machine. It may be a drill, which must not
/// expire the backups of the original. So those of its services pause, and those of its state get a new
/// origin.
pub fn after_recovery(state: &State, now: Timestamp) -> Vec<Change> {
    let paused = |old: &BackupHistory| BackupHistory { state: OriginState::Recovered, ..old.clone() };
    let histories = state.resources().all::<BackupHistory>().map(|it| it.raw.with_spec(&paused(it.spec)));
    let status =
        BackupStatus { origin: now.strftime("%Y%m%dT%H%M%SZ").to_string(), ..BackupStatus::default() };
    let configs = state.resources().all::<BackupConfig>().map(|it| it.raw.with_status(&status));
    histories.chain(configs).map(|resource| Change::force(resource.into())).collect()
}

/// Returns a hash of the services' latest backups and restores. A recovery trusts only the backups that the
/// state lists, so the state is backed up again whenever this changes.
pub fn latest_backups_hash(state: &State) -> String {
    let all = state.resources().all::<BackupHistory>();
    let latest = all.flat_map(|it| {
        let taken = it.spec.latest().map(|backup| format!("{} {}\n", it.metadata.name, backup.id));
        let restored =
            it.spec.parent.iter().map(|backup| format!("{} from {}\n", it.metadata.name, backup.id));
        taken.into_iter().chain(restored)
    });
    let text = String::from_iter(BTreeSet::from_iter(latest));
    if text.is_empty() { text } else { Digest::from_content(text.as_bytes()).hex() }
}

/// Returns the name of each image that no registry has, by ID. With `is_current`, leaves out those that only
/// a rollback needs.
pub fn local_images(state: &State, is_current: bool) -> BTreeMap<String, String> {
    let specs = crate::usage::specs(state).filter(|(_, runs)| *runs || !is_current);
    let mut images = BTreeMap::new();
    for container in specs.filter_map(|(spec, _)| spec.task_template.container_spec.as_ref()) {
        for id in container.images().filter(|image| is_id(image)) {
            let name = if id == container.image_id { container.image.as_str() } else { "" };
            images.entry(id.to_owned()).or_insert_with(|| name.to_owned());
        }
    }
    images
}

/// Returns the repository that a task's operation uses, with the credentials that its node may have.
pub(crate) fn repository(state: &State, task: &Task, kind: &OperationKind) -> Option<Repository> {
    if let Some(backup) = kind.restored() {
        let config = state.resources().get::<BackupConfig>(&backup.destination)?.spec;
        return Some(config.repository(backup.repository.clone()));
    }
    let (config, service) = (destination(state)?, state.service(&task.service_id)?);
    let repository = Repository {
        cluster: state.cluster()?.cluster.id.to_string(),
        // Even a lock would hold up the old cluster's backups.
        read_only: config.read_only || state.is_recovering(),
        origin: history(state, service).map(|history| history.origin.clone()).unwrap_or_default(),
        ..config.repository(repository_path(&service.spec))
    };
    let is_manager = state.node(&task.node_id).is_some_and(|node| node.spec.role == NodeRole::Manager);
    Some(if is_manager && matches!(kind, OperationKind::Prune(_)) {
        config.for_manager(repository)
    } else {
        repository
    })
}

/// Marks the backups that have the origin of `history`, and those that have everything that a restore of
/// `service` needs. A failed or canceled backup may lack some replicas.
pub fn mark(state: &State, service: &Service, history: Option<&BackupHistory>, backups: &mut [BackupView]) {
    let needed: Vec<String> = match settings(state, service).is_some_and(|spec| spec.command.is_some()) {
        true => vec![DUMP.to_owned()],
        false if !has_replica_parts(state, service) => vec![FILES.to_owned()],
        false => member::slots(state, service).into_iter().map(replica_source).collect(),
    };
    let part =
        |backup: &BackupView, source: &String| (backup.origin.clone(), backup.id.clone(), source.clone());
    let parts = BTreeSet::from_iter(backups.iter().map(|it| part(it, &it.source)));
    for backup in backups {
        backup.is_current = history.is_some_and(|it| it.origin == backup.origin && !it.origin.is_empty());
        let own = history.filter(|_| backup.is_current);
        let record = own.and_then(|history| history.backups.iter().find(|it| it.id == backup.id));
        // A restored history ends at the time of the cluster state.
        backup.is_unknown = record.is_none() && own.is_some_and(|it| it.state != OriginState::Recovered);
        backup.complete = needed.iter().all(|source| parts.contains(&part(backup, source)));
    }
}

/// Why [`choose`] has found no backup to restore.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    /// The repository has none.
    #[error("there is no backup")]
    Empty,
    /// None has this ID.
    #[error("there is no backup {0}")]
    NotFound(String),
    /// Those that match have these origins.
    #[error("the backups have several origins: {}", .0.join(", "))]
    SeveralOrigins(Vec<String>),
    /// The latest one, which has this ID, has shrunk.
    #[error("the latest backup, {0}, is much smaller than earlier ones")]
    Shrunk(String),
    /// None that matches has all parts.
    #[error(
        "the backup lacks some of the replicas, or was made with the other method: a dump instead of volumes, or the reverse"
    )]
    Incomplete,
}

/// Chooses the backup to restore among those that [`mark`] has marked.
///
/// # Errors
///
/// Fails if no complete backup matches, if the origin is ambiguous, or if the latest backup has shrunk.
pub fn choose(
    mut backups: Vec<BackupView>,
    history: Option<&BackupHistory>,
    id: Option<&str>,
    origin: Option<&str>,
) -> Result<BackupView, ChoiceError> {
    backups.retain(|it| id.is_none_or(|id| it.id == id) && origin.is_none_or(|origin| it.origin == origin));
    if backups.iter().any(|backup| backup.is_current) {
        // A backup that has failed may have all of its parts, and yet lack files.
        let failed = BTreeSet::from_iter(
            history.iter().flat_map(|it| &it.backups).filter(|it| !it.is_complete).map(|it| &it.id),
        );
        let is_good = |backup: &BackupView| !backup.is_unknown && !failed.contains(&backup.id);
        backups.retain(|backup| backup.is_current && (id.is_some() || is_good(backup)));
    }
    let origins = BTreeSet::from_iter(backups.iter().map(|it| it.origin.clone()));
    if origins.len() > 1 {
        return Err(ChoiceError::SeveralOrigins(Vec::from_iter(origins)));
    }
    let shrunk =
        history.and_then(BackupHistory::latest).filter(|it| it.shrunk_from.is_some() && id.is_none());
    match (backups.iter().rfind(|backup| backup.complete), id) {
        (Some(backup), _) if backup.is_current && shrunk.is_some() => {
            Err(ChoiceError::Shrunk(backup.id.clone()))
        }
        (Some(backup), _) => Ok(backup.clone()),
        (None, Some(id)) if backups.is_empty() => Err(ChoiceError::NotFound(id.to_owned())),
        (None, None) if backups.is_empty() => Err(ChoiceError::Empty),
        (None, _) => Err(ChoiceError::Incomplete),
    }
}

/// Returns the state of a service's backups, or `None` if it has neither data nor backups.
pub fn coverage(state: &State, service: &Service) -> Option<BackupCoverage> {
    let (spec, history) = (settings(state, service), history(state, service));
    let has_data = service.spec.task_template.mounts().iter().any(Mount::is_writable_data)
        || !service.anonymous_volumes.is_empty();
    if spec.is_none() && !has_data && host_paths(state, service).files.is_empty() {
        return None;
    }
    let latest = history.and_then(BackupHistory::latest);
    let has_failed = |name| service.plan(name).is_some_and(|plan| plan.state == PlanState::Failed);
    let is_shared = || {
        let saved = Vec::from_iter(siblings(state, service).filter(|other| settings(state, other).is_some()));
        !missing(state, service, &[]).is_empty() && missing(state, service, &saved).is_empty()
    };
    let status = match latest {
        _ if spec.is_none() && is_shared() => BackupHealth::Shared,
        _ if spec.is_none() => BackupHealth::Off,
        _ if destination(state).is_some_and(|it| it.read_only) => BackupHealth::ReadOnly,
        _ if pause_reason(state, service).is_some() => BackupHealth::Paused,
        _ if has_failed(BACKUP) => BackupHealth::Failed,
        _ if has_failed(CHECK) => BackupHealth::CheckFailed,
        _ if has_failed(VERIFY) => BackupHealth::VerifyFailed,
        None => BackupHealth::Pending,
        Some(latest) if latest.shrunk_from.is_some() => BackupHealth::Shrunk,
        Some(_) => BackupHealth::Ok,
    };
    let omitted = spec.into_iter().flat_map(|spec| omitted(&service.spec, spec));
    Some(BackupCoverage {
        service_id: service.id.clone(),
        service: service.spec.name.clone(),
        status,
        backed_up_at: latest.map(|backup| backup.time),
        bytes: latest.map_or(0, |backup| backup.bytes),
        checked_at: service.plan(CHECK).and_then(|plan| plan.succeeded_at),
        verified_at: latest.and(service.plan(VERIFY)).and_then(|plan| plan.succeeded_at),
        omitted: omitted.map(|mount| mount.source.clone()).collect(),
    })
}
