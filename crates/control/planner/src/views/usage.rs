//! Determines which images, volumes, networks, secrets and configs the cluster still needs. Used by garbage
//! collection, `prune`, `rm` and `down`.
//!
//! A node sees only its own containers. It knows nothing about idle jobs, rollback targets or services that
//! have no tasks. It therefore sends the names of its local objects to the managers, which report the ones
//! that are still needed.

use crate::acme::StoredCertificate;
use crate::change::Change;
use crate::cluster_volume;
use crate::object::{ClusterNetwork, Object, ObjectRef};
use crate::resource::Typed;
use crate::state::State;
use crate::volume::{RecordIndex, data_id, has_no_id, reported, service_records, with_present_ids};
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::http_ingress::is_scaled;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Node;
use gantry_model::reference::Reference;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{ContainerSpec, NetworkAttachmentConfig, Service, ServiceMode, ServiceSpec};
use gantry_model::task_volume::{LocalVolume, Replica};
use gantry_model::time::Time;
use gantry_resources::Resource as _;
use gantry_resources::application::LABEL_STACK;
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::channel::Channel;
use gantry_resources::git_repository::GitRepository;
use gantry_resources::history::HistoryPage;
use gantry_resources::node_pool::NodePool;
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::release::Release;
use gantry_resources::reservation::Reservation;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use jiff::Timestamp;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::sync::Arc;

/// Maps the name of each object that is still needed to one [`User`] of that object.
pub type Users = BTreeMap<String, User>;

/// The wire form of [`Users`], with descriptions such as `service web`.
pub type Descriptions = BTreeMap<String, String>;

/// A service, job, rollback target, volume move, reservation, Git repository or channel that needs an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    /// The service with this name, whether or not it has tasks.
    Service(String),
    /// The job with this name.
    Job(String),
    /// The previous spec of the service with this name.
    Rollback(String),
    /// A move of the named volume.
    Move(String),
    /// The scheduler's reservation with this name.
    Reservation(String),
    /// The Git repository with this name.
    GitRepository(String),
    /// The notification channel with this name.
    Channel(String),
    /// A service in an application release that is retained for rollback.
    Release {
        /// The name of the release.
        name: String,
        /// The name of the release's application.
        application: String,
        /// The name of the service.
        service: String,
    },
}

impl User {
    /// Returns the name of the service, job, move, reservation, repository or channel.
    pub fn service(&self) -> &str {
        match self {
            Self::Service(service)
            | Self::Job(service)
            | Self::Rollback(service)
            | Self::Move(service)
            | Self::Reservation(service)
            | Self::GitRepository(service)
            | Self::Channel(service)
            | Self::Release { service, .. } => service,
        }
    }

    /// Returns whether the object is needed now, as opposed to only after a rollback.
    pub fn is_current(&self) -> bool {
        !matches!(self, Self::Rollback(_) | Self::Release { .. })
    }

    /// Returns whether this reference blocks the removal of a network, secret or config. The removal cannot
    /// be forced.
    ///
    /// Two kinds of references do not block it:
    ///
    /// - A service's previous spec, because rotating a secret in Docker means running `service update` and
    ///   then `secret rm`.
    /// - A release whose application has no services left, because `docker stack rm` removes the services
    ///   first and is unaware of releases.
    pub fn prevents_removal(&self, state: &State) -> bool {
        match self {
            Self::Service(_)
            | Self::Job(_)
            | Self::Move(_)
            | Self::Reservation(_)
            | Self::GitRepository(_)
            | Self::Channel(_) => true,
            Self::Rollback(_) => false,
            Self::Release { application, .. } => state.services_of_stack(application).next().is_some(),
        }
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::Service(_) => "service",
            Self::Job(_) => "job",
            Self::Move(_) => "the move of volume",
            Self::Reservation(_) => "reservation",
            Self::GitRepository(_) => "Git repository",
            Self::Channel(_) => "channel",
            Self::Rollback(_) => "a rollback of",
            Self::Release { .. } => "a release of",
        };
        write!(f, "{kind} {}", self.service())
    }
}

/// Serializes as a plain string, because nodes only display the value.
impl Serialize for User {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A service spec from which containers may be created.
#[derive(Clone, Copy)]
struct Referrer<'s> {
    spec: &'s ServiceSpec,
    source: Source<'s>,
}

/// The origin of a [`Referrer`]'s spec.
#[derive(Clone, Copy)]
enum Source<'s> {
    Current(&'s Service),
    Previous,
    Release(Typed<'s, Release>),
}

impl<'s> Referrer<'s> {
    /// If the spec is a service's current spec, returns that service. Returns `None` for a spec that is kept
    /// only for rollbacks.
    fn service(self) -> Option<&'s Service> {
        match self.source {
            Source::Current(service) => Some(service),
            Source::Previous | Source::Release(_) => None,
        }
    }

    fn user(self, state: &State) -> User {
        let service = self.spec.name.clone();
        match self.source {
            Source::Current(current) if state.jobs().contains(current.id.as_str()) => User::Job(service),
            Source::Current(_) => User::Service(service),
            Source::Previous => User::Rollback(service),
            Source::Release(Typed { metadata, .. }) => User::Release {
                name: metadata.name.clone(),
                application: metadata.labels.get(LABEL_STACK).cloned().unwrap_or_default(),
                service,
            },
        }
    }
}

/// Returns the specs that services run, then their previous specs, then the specs stored in application
/// releases.
fn referrers(state: &State) -> impl Iterator<Item = Referrer<'_>> {
    let services = || state.services().iter().map(|service| &**service);
    let current = services().flat_map(|service| {
        let stable = service.staged_update.as_ref().map(|staged| &staged.stable_spec);
        [&service.spec]
            .into_iter()
            .chain(stable)
            .map(move |spec| Referrer { spec, source: Source::Current(service) })
    });
    let previous = services().filter_map(|service| service.previous_spec.as_deref());
    let released = state.resources().all::<Release>().flat_map(|release| {
        release.spec.services.values().map(move |spec| Referrer { spec, source: Source::Release(release) })
    });
    current.chain(previous.map(|spec| Referrer { spec, source: Source::Previous })).chain(released)
}

/// Returns every spec from which containers may be created, and whether a service runs it now. Those come
/// first.
pub(crate) fn specs(state: &State) -> impl Iterator<Item = (&ServiceSpec, bool)> {
    referrers(state).map(|referrer| (referrer.spec, referrer.service().is_some()))
}

/// Returns the users of a node's images, volumes and local networks. Network names have the form `node/NAME`.
pub fn all(state: &State, node: &NodeId, names: &BTreeSet<String>) -> Users {
    let mut users = volumes(state, node, names, Scope::All);
    users.append(&mut images(state, names));
    users.append(&mut node_networks(state, names));
    users
}

fn node_networks(state: &State, names: &BTreeSet<String>) -> Users {
    let asked = names.iter().filter(|name| name.starts_with(NetworkAttachmentConfig::NODE_LOCAL_PREFIX));
    let first_user = |name: &String| {
        let joined = referrers(state).filter(|referrer| joins(referrer.spec, name));
        let user = joined.map(|referrer| referrer.user(state)).find(|user| user.prevents_removal(state))?;
        Some((name.clone(), user))
    };
    asked.filter_map(first_user).collect()
}

fn joins(spec: &ServiceSpec, target: &str) -> bool {
    spec.effective_networks().iter().any(|network| network.target == target)
}

/// Returns the users of a cluster network, with services and jobs first.
pub fn network(state: &State, network: &ClusterNetwork) -> impl Iterator<Item = User> {
    let network = &network.network;
    let refers =
        move |spec: &ServiceSpec| joins(spec, network.id.as_str()) || joins(spec, &network.spec.name);
    object_users(state, &network.spec.labels, network.created.parse().ok(), refers)
}

/// Returns everything that uses a secret. Services and jobs are listed first. To find the HTTP routes that
/// need a certificate secret, use [`certificate`].
pub fn secret(state: &State, secret: &Secret) -> impl Iterator<Item = User> {
    let uses = move |container: &ContainerSpec| {
        container.secrets.iter().any(|used| {
            used.secret_id == secret.id || used.secret_id.is_empty() && used.secret_name == secret.spec.name
        })
    };
    let refers = move |spec: &ServiceSpec| spec.task_template.container_spec.as_ref().is_some_and(uses);
    let repositories = state
        .resources()
        .all::<GitRepository>()
        .filter(|it| it.spec.secrets().any(|name| *name == secret.spec.name || name == secret.id.as_str()));
    let channels = state.resources().all::<Channel>().filter(|it| it.spec.secret == secret.spec.name);
    object_users(state, &secret.spec.labels, secret.created_at, refers)
        .chain(repositories.map(|it| User::GitRepository(it.metadata.name.clone())))
        .chain(channels.map(|it| User::Channel(it.metadata.name.clone())))
}

/// Returns the users of a config, services and jobs first.
pub fn config(state: &State, config: &Config) -> impl Iterator<Item = User> {
    let uses = move |container: &ContainerSpec| {
        container.configs.iter().any(|used| {
            used.config_id == config.id || used.config_id.is_empty() && used.config_name == config.spec.name
        })
    };
    let refers = move |spec: &ServiceSpec| spec.task_template.container_spec.as_ref().is_some_and(uses);
    object_users(state, &config.spec.labels, config.created_at, refers)
}

/// Returns everything that uses an object.
///
/// An application release refers to objects by name, but an unrelated object may later reuse the name. A
/// release therefore counts as a user only if the object was created before the release or belongs to the
/// release's application.
fn object_users(
    state: &State,
    labels: &BTreeMap<String, String>,
    created_at: Option<Time>,
    refers: impl Fn(&ServiceSpec) -> bool,
) -> impl Iterator<Item = User> {
    let has_claim = move |referrer: &Referrer<'_>| match referrer.source {
        Source::Current(_) | Source::Previous => true,
        Source::Release(Typed { metadata, .. }) => {
            created_at <= metadata.created_at || labels.get(LABEL_STACK) == metadata.labels.get(LABEL_STACK)
        }
    };
    let referring = referrers(state).filter(move |referrer| refers(referrer.spec));
    referring.filter(has_claim).map(move |referrer| referrer.user(state))
}

/// Returns a service and hostname that would be left without a valid certificate if `secret` were removed.
/// Returns `None` for ACME certificates, because the cluster can order them again.
///
/// `hosts` returns a service's TLS hostnames.
pub fn certificate(
    state: &State,
    secret: &str,
    stored: &[StoredCertificate],
    hosts: impl Fn(&ServiceSpec) -> Vec<String>,
    now: Timestamp,
) -> Option<(User, String)> {
    let valid = || stored.iter().filter(move |certificate| certificate.until > now.as_second());
    let own = valid().find(|certificate| certificate.secret == secret && certificate.renewed.is_none())?;
    let depends =
        |host: &String| own.covers(host) && !valid().any(|it| it.secret != secret && it.covers(host));
    state.persistent_services().find_map(|service| {
        let host = hosts(&service.spec).into_iter().find(depends)?;
        Some((User::Service(service.spec.name.clone()), host))
    })
}

/// Returns the users of images. `names` holds familiar references and `sha256:` IDs.
fn images(state: &State, names: &BTreeSet<String>) -> Users {
    // Many jobs share a few images, so parse each reference only once.
    let (mut found, mut seen) = (Users::new(), HashSet::new());
    for referrer in referrers(state) {
        let Some(container) = &referrer.spec.task_template.container_spec else { continue };
        let plans = referrer.service().and_then(|service| state.settings(&service.id).valid_plans());
        let of_plans = plans.into_iter().flat_map(|plans| plans.images()).map(String::as_str);
        let images = container.images().chain(of_plans).filter(|image| seen.insert(*image));
        for name in images.flat_map(forms).filter(|name| names.contains(name)) {
            found.entry(name).or_insert_with(|| referrer.user(state));
        }
    }
    found
}

/// Returns every name under which a node may store an image.
fn forms(text: &str) -> Vec<String> {
    let mut forms = vec![text.to_owned(), format!("sha256:{text}")];
    let Ok(name) = Reference::parse(text).map(Reference::with_default_tag) else { return forms };
    forms.extend(name.digest().map(|digest| name.with_digest(digest).familiar()));
    forms.extend(name.tag().map(|tag| format!("{}:{tag}", name.familiar_name())));
    forms
}

/// The set of volume users to consider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum Scope {
    /// All users, including rollback specs, scaled-down replicas, and services that use another node's
    /// volume.
    All,
    /// Like `All`, but without members that have never had the volume. It is for volumes that a user has
    /// named, because such a volume may be another owner's, and keep the member from starting.
    Named,
    /// Like `Named`, but counts only the services and jobs whose current spec mounts this node's volume.
    /// Stopped services and jobs count too.
    Current,
}

/// Returns the users of a node's volumes.
pub fn volumes(state: &State, node: &NodeId, names: &BTreeSet<String>, scope: Scope) -> Users {
    let hostname = state.hostname(node);
    let records = (scope == Scope::Current).then(|| RecordIndex::new(state));
    let (mut found, no_id) = (Users::new(), ServiceId::default());
    for referrer in
        referrers(state).filter(|referrer| scope != Scope::Current || referrer.service().is_some())
    {
        let spec = referrer.spec;
        let anonymous = referrer.service().map_or(&[][..], |service| &service.anonymous_volumes);
        if spec.task_template.mounts().is_empty() && anonymous.is_empty() {
            continue;
        }
        let service_id = state.service_named(&spec.name).map_or(&no_id, |service| &service.id);
        let slot = u64::from(!spec.mode.is_by_node());
        let replica = Replica { service_id, service_name: &spec.name, labels: &spec.labels, slot };
        let named = spec.task_template.mounts().iter().filter_map(|mount| {
            let gets_id = scope != Scope::All && spec.is_stateful() && replica.bound_volume(mount).is_some();
            let mut matches = replica.pattern(mount, node.as_str(), hostname)?.matches(names);
            matches.retain(|(name, _)| !(gets_id && is_unclaimed(state, node, name)));
            Some(matches)
        });
        let anonymous = anonymous.iter().map(|path| replica.anonymous_volumes().pattern(path).matches(names));
        for (name, slot) in named.chain(anonymous).flatten() {
            let is_current = |records: &RecordIndex<'_>| {
                let is_copy = || state.node(node).is_some_and(|node| records.is_copy(node, name));
                !is_scaled_away(state, referrer, slot.max(owning_slot(records, node, name)))
                    && (replica.slot == 0 || !is_copy())
            };
            if !found.contains_key(name) && records.as_ref().is_none_or(is_current) {
                found.insert(name.clone(), referrer.user(state));
            }
        }
    }
    for item in state.resources().all::<VolumeMove>() {
        for name in item.status.volumes_on(node).filter(|name| names.contains(*name)) {
            found.insert(name.clone(), User::Move(item.metadata.name.clone()));
        }
    }
    for item in crate::reservation::on_node(state, node) {
        for name in item.spec.resources.volumes.keys().filter(|name| names.contains(*name)) {
            found.insert(name.clone(), User::Reservation(item.metadata.name.clone()));
        }
    }
    found
}

/// Returns whether no replica has had a node's volume, and no user has bound it. A volume gets its ID before
/// a replica's container starts.
fn is_unclaimed(state: &State, node: &NodeId, name: &str) -> bool {
    let Some(node) = state.node(node) else { return false };
    // A replacement binds the volume before the member has it, and an empty one has nothing to lose.
    let is_empty = reported(node, name) == Some(&LocalVolume::Empty);
    let is_free = |it: &Volume| it.provisional || it.node_id != node.id || is_empty && it.id.is_empty();
    has_no_id(node, name) && crate::volume::records(state, name).all(|it| is_free(it.spec))
}

/// If the volume `name` on `node` belongs to a single replica slot, returns the slot number from the volume's
/// `VOLUME@SLOT` record. If no slot has the volume to itself, returns 0.
fn owning_slot(records: &RecordIndex<'_>, node: &NodeId, name: &str) -> u64 {
    let here = records.get(name).iter().filter(|record| record.spec.node_id == *node);
    here.map(|record| Volume::slot_of(&record.metadata.name).unwrap_or(0)).min().unwrap_or(0)
}

fn is_scaled_away(state: &State, referrer: Referrer<'_>, slot: u64) -> bool {
    let Some(service) = referrer.service() else { return false };
    matches!(service.spec.mode, ServiceMode::Replicated { replicas } if (1..slot).contains(&replicas))
        && !state.jobs().contains(service.id.as_str())
        && !is_scaled(&service.spec)
        && !state.tasks_of_service(&service.id).any(|task| task.slot == slot)
}

/// Returns the services and jobs that prevent the removal of a volume's record.
pub(crate) fn volume_record(state: &State, name: &str) -> Vec<User> {
    let Some(record) = state.resources().get::<Volume>(name) else { return Vec::new() };
    if Volume::host_path(name).is_some() {
        let shared = Volume::name_of(name);
        let pinned =
            state.services().iter().filter(|service| service_records(state, service).contains(shared));
        return pinned.map(|service| User::Service(service.spec.name.clone())).collect();
    }
    let names = [Volume::name_of(name).to_owned()].into();
    volumes(state, &record.spec.node_id, &names, Scope::Current).into_values().collect()
}

/// Determines which volumes a node may remove. Returns a pair: the changes that delete the records of unused
/// volumes, and the users of the volumes that are still needed.
pub fn release_volumes(
    state: &State,
    node: &NodeId,
    names: &BTreeSet<String>,
    scope: Scope,
) -> (Vec<Change>, Users) {
    let (users, records) = (volumes(state, node, names, scope), RecordIndex::new(state));
    let mut changes = Vec::new();
    for name in names.iter().filter(|name| !users.contains_key(*name)) {
        for record in records.get(name) {
            let is_obsolete = is_on_node(state, node, name, record.spec) || is_abandoned(state, *record);
            if is_obsolete && !leaves_stale_copy(state, &records, node, name, record.spec) {
                changes.push(Change::delete(ObjectRef::Resource(record.raw.key())));
            }
        }
    }
    (changes, users)
}

/// Returns whether a record refers to this node's volume. Matches on either the node ID or the volume's data
/// ID, because a machine that rejoins the cluster gets a new node ID.
fn is_on_node(state: &State, node: &NodeId, name: &str, bound: &Volume) -> bool {
    bound.node_id == *node || state.node(node).is_some_and(|node| has_recorded_data(node, name, bound))
}

/// Returns whether a volume record is abandoned. A record is abandoned if the recorded node no longer has the
/// data and no service needs the record.
fn is_abandoned(state: &State, record: Typed<'_, Volume>) -> bool {
    let (name, bound) = (Volume::name_of(&record.metadata.name), record.spec);
    let lacks_data = |node: &Arc<Node>| node.volumes.is_some() && !has_recorded_data(node, name, bound);
    !bound.id.is_empty()
        && state.node(&bound.node_id).is_some_and(lacks_data)
        && volume_record(state, &record.metadata.name).is_empty()
}

/// Returns whether a node other than `node` has a stale copy of the volume. A stale copy is a volume called
/// `name` that no record refers to. If the record `bound` were removed, the next service to mount `name`
/// would adopt the stale copy.
fn leaves_stale_copy(
    state: &State,
    records: &RecordIndex<'_>,
    node: &NodeId,
    name: &str,
    bound: &Volume,
) -> bool {
    state.nodes().iter().any(|other| {
        other.id != *node
            && data_id(other, name).is_some()
            && !has_recorded_data(other, name, bound)
            && !records.get(name).iter().any(|record| record.spec.node_id == other.id)
    })
}

fn has_recorded_data(node: &Node, name: &str, bound: &Volume) -> bool {
    !bound.id.is_empty() && data_id(node, name) == Some(bound.id.as_str())
}

/// The kinds of resources that describe where data and machines are, and what has happened. A restore keeps
/// their current values.
pub const KEPT_KINDS: [&str; 9] = [
    HistoryPage::KIND,
    DisasterRecovery::KIND,
    BackupHistory::KIND,
    Volume::KIND,
    VolumeMove::KIND,
    VolumeStandby::KIND,
    ClusterVolume::KIND,
    Reservation::KIND,
    NodePool::KIND,
];

/// Returns the changes that copy the current resources of the [`KEPT_KINDS`], and the tasks that others have
/// to wait for, into a state restored from a backup.
///
/// Restoring a backup does not move volume data, so a record from the backup could point a service to a stale
/// copy.
///
/// If a volume was removed after the backup was taken, the backup's record is kept only if a restored service
/// uses the volume. The record makes that service wait instead of starting with an empty volume.
pub fn keep_records(restored: &State, present: &State) -> Vec<Change> {
    let kinds = KEPT_KINDS.map(|kind| present.resources().of_kind(kind));
    let records = kinds.into_iter().flat_map(|table| table.iter()).map(|stored| &stored.raw);
    let changed = records.filter(|record| restored.resources().raw(&record.key()) != Some(*record));
    let changes = changed.flat_map(|record| {
        [Change::delete(ObjectRef::Resource(record.key())), Change::force(record.clone().into())]
    });
    let removed = restored.resources().all::<Volume>().filter(|record| {
        present.resources().raw(&record.raw.key()).is_none()
            && (volume_record(restored, &record.metadata.name).is_empty()
                // A newer reservation has the name, and may be on another node.
                || crate::reservation::with_volume(present, &record.metadata.name).is_some())
    });
    let others =
        [VolumeStandby::KIND, ClusterVolume::KIND, Reservation::KIND, NodePool::KIND, DisasterRecovery::KIND];
    let others = others.into_iter().flat_map(|kind| restored.resources().of_kind(kind).iter());
    let others = others.map(|item| item.raw.key()).filter(|key| present.resources().raw(key).is_none());
    let removals = removed.map(|record| record.raw.key()).chain(others);
    let removals = removals.map(|key| Change::delete(ObjectRef::Resource(key)));
    let secrets = present.secrets().iter().filter(|secret| {
        cluster_volume::secret_user(present, secret).is_some()
            && cluster_volume::secret(restored, &secret.spec.name).is_none()
    });
    let secrets = secrets.map(|secret| Change::force(Object::Secret(Box::new(Secret::clone(secret)))));
    let tasks = restored.tasks().iter().filter_map(|task| with_present_ids(restored, present, task));
    let tasks = tasks.chain(crate::lease::after_restore(restored, present));
    let tasks = tasks.map(|task| Change::force(Object::Task(Box::new(task))));
    // A task whose reservation has ended would create its volumes on the old node again.
    let id =
        |state: &State, name| state.resources().get::<Reservation>(name).map(|it| it.metadata.id.clone());
    let ended = restored.services().iter().filter(|service| {
        let reservation = gantry_model::offer::reservation_of(&service.spec.labels);
        reservation.is_some_and(|name| id(restored, name) != id(present, name))
    });
    let ended = ended.map(|service| Change::delete(ObjectRef::Service(service.id.clone())));
    changes.chain(removals).chain(secrets).chain(tasks).chain(ended).collect()
}
