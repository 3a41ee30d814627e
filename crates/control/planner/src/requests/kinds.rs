//! Registry of resource kinds, and the write operations common to all of them.
//!
//! To add a kind, implement [`Resource`] and [`Admission`] for its spec, and add it to [`KINDS`]. That gives
//! it storage, backups, events, watches, RBAC, OpenAPI, alerts for invalid values, and `gantry resource`.

use crate::change::{Change, Precondition};
use crate::collections::relation::Relation;
use crate::error::{self, ValidationError};
use crate::fault::{self, FaultPolicy};
use crate::maintenance::{self, Window};
use crate::object::{Object, ObjectRef};
use crate::qos_class::{self, Class};
use crate::quota::Quota;
use crate::resource::{Resources, StoredResource, Typed};
use crate::state::State;
use crate::{cluster_volume, edit, reservation, usage, validate, volume, volume_move, volume_standby};
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::team::team_of;
use gantry_model::volume_move::MovePhase;
use gantry_resources::application::Application;
use gantry_resources::backup_config::BackupConfig;
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::catalog::{Catalog, CatalogTemplate};
use gantry_resources::certificate::Certificate;
use gantry_resources::channel::Channel;
use gantry_resources::git_repository::{GitLog, GitRepository};
use gantry_resources::history::HistoryPage;
use gantry_resources::image_update::ImageUpdate;
use gantry_resources::node_pool::NodePool;
use gantry_resources::node_rollout::NodeRollout;
use gantry_resources::rebalance::Rebalance;
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::release::Release;
use gantry_resources::removal::Removal;
use gantry_resources::reservation::Reservation;
use gantry_resources::silence::Silence;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{FieldError, KindSchema, Metadata, RawResource, Resource, ResourceKey};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// All registered kinds, sorted by name.
pub static KINDS: &[Kind] = &[
    Kind::new::<Application>(),
    Kind::new::<BackupConfig>(),
    Kind::new::<BackupHistory>(),
    Kind::new::<Catalog>(),
    Kind::new::<CatalogTemplate>(),
    Kind::new::<Certificate>(),
    Kind::new::<Channel>(),
    Kind::new::<ClusterVolume>(),
    Kind::new::<FaultPolicy>(),
    Kind::new::<GitLog>(),
    Kind::new::<GitRepository>(),
    Kind::new::<HistoryPage>(),
    Kind::new::<ImageUpdate>(),
    Kind::new::<IngressConfig>(),
    Kind::new::<Window>(),
    Kind::new::<NodePool>(),
    Kind::new::<NodeRollout>(),
    Kind::new::<Class>(),
    Kind::new::<Quota>(),
    Kind::new::<Rebalance>(),
    Kind::new::<DisasterRecovery>(),
    Kind::new::<Release>(),
    Kind::new::<Removal>(),
    Kind::new::<Reservation>(),
    Kind::new::<Silence>(),
    Kind::new::<Volume>(),
    Kind::new::<VolumeMove>(),
    Kind::new::<VolumeStandby>(),
];

type Result<T, E = ValidationError> = std::result::Result<T, E>;

/// Admission rules that depend on other objects. The leader applies them to every client write.
pub trait Admission: Resource {
    /// Whether Gantry itself creates and updates resources of this kind. If true, clients can only read and
    /// remove the resources.
    const IS_MANAGED: bool = false;

    /// Validates a write and returns related changes to commit in the same batch. `state` already contains
    /// `new`.
    ///
    /// # Errors
    ///
    /// Implementations fail if the write conflicts with the cluster state, for example by referring to an
    /// unknown node. The default never fails.
    fn admit(
        _state: &State,
        _new: Typed<'_, Self>,
        _old: Option<&Self>,
        _now: Timestamp,
    ) -> Result<Vec<Change>> {
        Ok(Vec::new())
    }

    /// Returns the names of the services that block removal of the resource.
    fn users(_state: &State, _name: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns the resource whose removal also removes the resource `name`.
    fn owner(_name: &str) -> Option<ResourceKey> {
        None
    }
}

impl Admission for Quota {}

impl Admission for BackupConfig {
    fn admit(_: &State, new: Typed<'_, Self>, _: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        let schedule = crate::plan_spec::timetable(new.spec.schedule());
        schedule.map(|_| Vec::new()).or_else(|error| error::spec(format!("invalid backup schedule: {error}")))
    }

    fn users(state: &State, name: &str) -> Vec<String> {
        let services = state.persistent_services().filter(|it| it.spec.enables(gantry_model::backup::LABEL));
        let services = services.filter(|_| name == gantry_resources::backup_config::NAME);
        services.map(|service| service.spec.name.clone()).collect()
    }
}

impl Admission for BackupHistory {
    const IS_MANAGED: bool = true;
}

impl Admission for DisasterRecovery {
    const IS_MANAGED: bool = true;
}

impl Admission for Catalog {}

impl Admission for CatalogTemplate {
    fn owner(name: &str) -> Option<ResourceKey> {
        Some(ResourceKey::new(Catalog::KIND, name.split_once('/')?.0))
    }
}

impl Admission for GitLog {
    const IS_MANAGED: bool = true;
}

impl Admission for GitRepository {}

impl Admission for HistoryPage {
    const IS_MANAGED: bool = true;
}

impl Admission for Channel {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        /// Each channel has its own copy of the events that it has not sent yet.
        const MAX_PER_TEAM: usize = 25;
        let (name, secret, team) = (&new.metadata.name, &new.spec.secret, team_of(&new.metadata.labels));
        if !secret.is_empty() && state.secret_named(secret).is_none() {
            return error::spec(format!(
                "invalid channel {name}: secret {secret} does not exist. Create it with `gantry secret create`"
            ));
        }
        let own = state.resources().all::<Self>().filter(|it| team_of(&it.metadata.labels) == team);
        if old.is_none() && own.count() > MAX_PER_TEAM {
            return error::spec(format!(
                "cannot create channel {name}: the limit is {MAX_PER_TEAM} channels"
            ));
        }
        Ok(Vec::new())
    }
}

impl Admission for NodePool {
    fn admit(_: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        let name = &new.metadata.name;
        if old.is_some_and(|old| old.provider != new.spec.provider) {
            return error::spec(format!(
                "cannot change the provider of node pool {name}. Create another pool"
            ));
        }
        match new.spec.schedules.iter().find_map(|it| crate::plan_spec::timetable(&it.schedule).err()) {
            Some(error) => error::spec(format!("invalid schedule of node pool {name}: {error}")),
            None => Ok(Vec::new()),
        }
    }
}

/// Admits an operation that runs once, and whose status would not fit another spec.
fn admit_operation<R: Resource>(old: Option<&R>) -> Result<Vec<Change>> {
    match old {
        Some(_) => {
            error::spec(format!("a {} exists already, and cannot be changed. Remove it first", R::NOUN))
        }
        None => Ok(Vec::new()),
    }
}

impl Admission for NodeRollout {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        match new.spec.nodes.iter().find(|id| state.node(id).is_none()) {
            Some(id) => Err(ValidationError::NotFound { kind: "node", name: id.to_string() }),
            None => admit_operation(old),
        }
    }
}

impl Admission for Rebalance {
    fn admit(_: &State, _: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        admit_operation(old)
    }
}

impl Admission for Certificate {
    const IS_MANAGED: bool = true;
}

impl Admission for ClusterVolume {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        cluster_volume::admit(state, new, old).map(|()| Vec::new())
    }

    fn users(state: &State, name: &str) -> Vec<String> {
        cluster_volume::users(state, name)
    }
}

impl Admission for Application {
    const IS_MANAGED: bool = true;

    fn users(state: &State, name: &str) -> Vec<String> {
        let mut names: Vec<String> =
            crate::application::services(state, name).map(|it| it.spec.name.clone()).collect();
        names.sort();
        names
    }
}

impl Admission for ImageUpdate {
    const IS_MANAGED: bool = true;
}

impl Admission for Release {
    const IS_MANAGED: bool = true;
}

impl Admission for Removal {
    const IS_MANAGED: bool = true;
}

impl Admission for Reservation {
    const IS_MANAGED: bool = true;

    fn users(state: &State, name: &str) -> Vec<String> {
        reservation::users(state, name)
    }
}

impl Admission for Volume {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        let (name, node) = (&new.metadata.name, &new.spec.node_id);
        if state.node(node).is_none() {
            return error::spec(format!(
                "invalid volume {name}: NodeID: no node with ID {node:?}",
                node = node.as_str()
            ));
        }
        crate::cluster_volume::check_local_name(state, Self::name_of(name))?;
        // Binding it to the reservation's own node is the way to go on after its data was lost.
        if let Some(holder) = reservation::with_volume(state, Self::name_of(name))
            && holder.spec.node_id != *node
        {
            return Err(ValidationError::Precondition(format!(
                "cannot bind volume {name} to another node because it belongs to reservation {0} of an \
                 external scheduler. To take it from the scheduler, run `gantry resource rm reservation {0}` \
                 first",
                holder.metadata.name
            )));
        }
        if volume_move::active(state, name).is_some() {
            return Err(ValidationError::Precondition(format!(
                "cannot bind volume {name} because the volume is being moved. Wait for the move to finish, \
                 or run `gantry volume move --cancel {name}`"
            )));
        }
        // A copy taken while the writer is still running would miss its final writes.
        match old.filter(|old| old.node_id != *node).and_then(|old| volume::writer(state, name, &old.node_id))
        {
            Some((task, node)) => Err(ValidationError::Precondition(format!(
                "cannot bind volume {name} because service {} still uses the volume on node {}. Either \
                 stop the service and its plans first, or use `gantry volume move` to move the data. If the node has just \
                 failed, wait until `gantry node ls` shows it as down",
                task.service_name, node.description.hostname
            ))),
            None => volume_standby::admit_promotion(state, name, new.spec),
        }
    }

    fn users(state: &State, name: &str) -> Vec<String> {
        usage::volume_record(state, name).iter().map(|user| user.service().to_owned()).collect()
    }
}

impl Admission for IngressConfig {}

impl Admission for Silence {
    fn admit(_: &State, new: Typed<'_, Self>, _: Option<&Self>, now: Timestamp) -> Result<Vec<Change>> {
        if new.spec.is_expired(now) {
            let (name, end) = (&new.metadata.name, new.spec.ends_at);
            return error::spec(format!(
                "invalid silence {name}: EndsAt: {end} is in the past (the cluster time is {now:.0})"
            ));
        }
        Ok(Vec::new())
    }
}

impl Admission for VolumeMove {
    fn admit(state: &State, new: Typed<'_, Self>, _: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        volume_move::admit(state, new)
    }

    /// Returns the services that prevent this volume move from being removed. Removing a move cancels the
    /// move. Once the services have begun starting on the target node, the move can no longer be canceled.
    fn users(state: &State, name: &str) -> Vec<String> {
        let status = state.resources().get::<Self>(name).map(|item| item.status);
        let status =
            status.filter(|status| matches!(status.phase, MovePhase::Starting | MovePhase::Cleaning));
        status.map(|status| status.services.clone()).unwrap_or_default()
    }
}

impl Admission for VolumeStandby {
    fn admit(state: &State, new: Typed<'_, Self>, _: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        volume_standby::admit(state, new)
    }
}

impl Admission for Window {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, now: Timestamp) -> Result<Vec<Change>> {
        maintenance::check(state, new.spec, old, now).map(|()| Vec::new())
    }
}

impl Admission for FaultPolicy {
    fn admit(state: &State, new: Typed<'_, Self>, old: Option<&Self>, _: Timestamp) -> Result<Vec<Change>> {
        let name = &new.metadata.name;
        if old.is_some() {
            return error::spec(format!(
                "fault {name} cannot be changed. To use different settings, remove the fault and create a \
                 new fault"
            ));
        }
        fault::check(state, &new.spec.policy)
            .or_else(|error| error::spec(format!("invalid fault {name}: {error}")))?;
        Ok(Vec::new())
    }
}

impl Admission for Class {
    /// Updates the services that use the class, because each service stores its own copy of the class's
    /// settings.
    fn admit(state: &State, new: Typed<'_, Self>, _: Option<&Self>, now: Timestamp) -> Result<Vec<Change>> {
        // Apply updates cumulatively, so each quota check includes the earlier updates.
        let (mut next, mut changes) = (state.clone(), Vec::new());
        for service in qos_class::behind(state, &new.spec.values) {
            let spec =
                validate::service_spec(&next, service.spec.clone(), Some(service)).map_err(|error| {
                    let (class, service) = (&new.metadata.name, &service.spec.name);
                    ValidationError::Precondition(format!(
                        "cannot update class {class}: service {service}: {error}"
                    ))
                })?;
            let updated = edit::service_updated(service, service.version, spec, now)?;
            changes.push(Change::replace(Object::Service(Box::new(updated))));
            next = next.preview(now, &changes[changes.len() - 1..])?;
        }
        Ok(changes)
    }

    fn users(state: &State, name: &str) -> Vec<String> {
        qos_class::all(state)
            .into_iter()
            .filter(|class| class.name == name)
            .flat_map(|class| class.services)
            .collect()
    }
}

/// A type-erased resource kind.
#[derive(Debug)]
pub struct Kind {
    /// Name of the kind, from [`Resource::KIND`].
    pub name: &'static str,
    /// Display name for messages, from [`Resource::NOUN`].
    pub noun: &'static str,
    /// One-line description, from [`Resource::DESCRIPTION`].
    pub description: &'static str,
    /// RBAC kind that governs access, from [`Resource::RBAC`].
    pub rbac: gantry_rbac::Kind,
    /// Whether clients can only read and remove these resources. See [`Admission::IS_MANAGED`].
    pub is_managed: bool,
    /// Function that redacts sensitive fields. See [`Resource::redact`].
    pub redact: fn(&mut Value),
    /// The kind's OpenAPI schema.
    pub schema: KindSchema,
    parse: fn(&StoredResource) -> Result<(), FieldError>,
    /// Admission hook. Its arguments are the state before the write, the state after it, the resource name
    /// and the current time.
    admit: fn(&State, &State, &str, Timestamp) -> Result<Vec<Change>>,
    users: fn(&State, &str) -> Vec<String>,
    owner: fn(&str) -> Option<ResourceKey>,
}

impl Kind {
    const fn new<R: Admission>() -> Self {
        Self {
            name: R::KIND,
            noun: R::NOUN,
            description: R::DESCRIPTION,
            rbac: R::RBAC,
            is_managed: R::IS_MANAGED,
            redact: R::redact,
            schema: KindSchema::new::<R>(!R::IS_MANAGED),
            parse: |stored| stored.typed::<R>().map(drop),
            admit: |before, after, name, now| {
                let old = before.resources().get::<R>(name).map(|old| old.spec);
                after.resources().get(name).map_or(Ok(Vec::new()), |new| R::admit(after, new, old, now))
            },
            users: R::users,
            owner: R::owner,
        }
    }

    /// Validates a resource in isolation, without consulting other objects.
    ///
    /// # Errors
    ///
    /// Returns [`ValidationError::Spec`] naming the first invalid field.
    pub fn check(&self, resource: &RawResource) -> Result<()> {
        (self.parse)(&StoredResource::new(resource.clone())).or_else(|error| {
            error::spec(format!("invalid {} {}: {error}", self.noun, resource.metadata.name))
        })
    }

    /// Returns the not-found error for a resource of this kind.
    pub fn not_found(&self, name: &str) -> ValidationError {
        ValidationError::NoSuchResource { noun: self.noun, name: name.to_owned() }
    }
}

/// Returns the kind with this name.
///
/// # Errors
///
/// Returns [`ValidationError::NoSuchResource`], listing the known kinds, if `name` is not registered.
pub fn find(name: &str) -> Result<&'static Kind> {
    KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
        let known: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
        ValidationError::NoSuchResource {
            noun: "resource kind",
            name: format!("{name} (available: {})", known.join(", ")),
        }
    })
}

/// Whether a write expects the resource to exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PutMode {
    /// The resource must not exist.
    Create,
    /// The resource must exist.
    Update,
    /// The resource is created or updated as needed.
    Apply,
}

/// Returns the changes that create or update a resource with the name, labels and spec of `wanted`. The ID of
/// `wanted` is used only when creating the resource. If the stored resource already matches, the resource is
/// not rewritten.
///
/// # Errors
///
/// Fails if the kind is unknown or managed, if `mode` or the metadata version does not match the store, or if
/// the resource is invalid.
pub fn put(state: &State, wanted: &RawResource, mode: PutMode, now: Timestamp) -> Result<Vec<Change>> {
    let (kind, name) = (find(&wanted.kind)?, &wanted.metadata.name);
    if kind.is_managed {
        return error::spec(format!(
            "cannot write {} {name} because Gantry manages this kind of resource. You can only read or \
             remove such a resource",
            kind.noun
        ));
    }
    let old = state.resources().raw(&wanted.key());
    let mut new = old.cloned().unwrap_or_else(|| {
        let metadata = Metadata {
            id: wanted.metadata.id.clone(),
            name: name.clone(),
            created_at: Some(now.into()),
            owner: (kind.owner)(name),
            ..Metadata::default()
        };
        RawResource { kind: wanted.kind.clone(), metadata, ..RawResource::default() }
    });
    (new.metadata.labels, new.spec) = (wanted.metadata.labels.clone(), wanted.spec.clone());
    let version = wanted.metadata.version;
    let expect = match (mode, old) {
        (PutMode::Create, Some(_)) => {
            return Err(ValidationError::NameConflict { kind: kind.noun, name: name.clone() });
        }
        (PutMode::Update, None) => return Err(kind.not_found(name)),
        (_, None) if version.index == 0 => Precondition::Absent,
        (_, Some(old)) if version.index == 0 || version == old.metadata.version => {
            Precondition::At(old.metadata.version)
        }
        _ => return Err(ValidationError::OutOfSequence),
    };
    kind.check(&new)?;
    if let Some(owner) = (kind.owner)(name).filter(|it| state.resources().raw(it).is_none()) {
        return Err(find(&owner.kind)?.not_found(&owner.name));
    }
    if old.is_none() && new.metadata.labels.contains_key(gantry_model::team::TEAM_LABEL) {
        crate::team::limits::check_resource(state, &new.kind, &new.metadata.labels)?;
    }
    let is_changed = old != Some(&new);
    let put = Change::Put { object: new.into(), expect };
    let others = (kind.admit)(state, &state.preview(now, std::slice::from_ref(&put))?, name, now)?;
    Ok(is_changed.then_some(put).into_iter().chain(others).collect())
}

/// Returns a change that updates only the status of the resource `read`.
///
/// # Errors
///
/// Fails if the resource was removed or changed since it was read.
pub fn put_status(state: &State, read: &RawResource) -> Result<Vec<Change>> {
    let kind = find(&read.kind)?;
    let stored = state.resources().raw(&read.key()).ok_or_else(|| kind.not_found(&read.metadata.name))?;
    if stored.metadata.version != read.metadata.version {
        return Err(ValidationError::OutOfSequence);
    }
    Ok(vec![Change::replace(stored.with_status(&read.status).into())])
}

/// Returns the changes that remove a resource. If the resource has finalizers, the changes only mark the
/// resource for removal. A resource can be removed even if it cannot be parsed.
///
/// # Errors
///
/// Fails if the kind or resource does not exist, or if services still use the resource.
pub fn remove(state: &State, key: &ResourceKey, now: Timestamp) -> Result<Vec<Change>> {
    let kind = find(&key.kind)?;
    let resource = state.resources().raw(key).ok_or_else(|| kind.not_found(&key.name))?;
    let users = (kind.users)(state, &key.name);
    if !users.is_empty() {
        return error::spec(format!(
            "{} {} is in use by the following services: {}",
            kind.noun,
            key.name,
            users.join(", ")
        ));
    }
    Ok(removal(resource, now).into_iter().collect())
}

fn removal(resource: &RawResource, now: Timestamp) -> Option<Change> {
    if resource.metadata.finalizers.is_empty() {
        let expect = Precondition::At(resource.metadata.version);
        return Some(Change::Delete { object: ObjectRef::Resource(resource.key()), expect });
    }
    let mut marked = resource.metadata.deleted_at.is_none().then(|| resource.clone())?;
    marked.metadata.deleted_at = Some(now.into());
    Some(Change::replace(marked.into()))
}

/// Removes expired silences, resources whose owner is gone, and those whose finalizers have completed. It
/// reads only the resources that have changed since its last pass, and the silences.
#[derive(Debug, Clone, Default)]
pub struct GarbageCollector {
    seen: Resources,
    owners: Relation<ResourceKey, ResourceKey>,
    /// The resources that may be garbage. They stay here until they are gone, because a write can fail.
    candidates: BTreeSet<ResourceKey>,
}

impl GarbageCollector {
    /// Returns the changes that remove the garbage in `state`.
    pub fn plan(&mut self, state: &State, now: Timestamp) -> Vec<Change> {
        let resources = state.resources();
        for change in resources.all_changes(&self.seen) {
            let key = change.latest().raw.key();
            match change.now.and_then(|it| it.raw.metadata.owner.clone()) {
                Some(owner) => self.owners.set(&key, [owner].into()),
                None => self.owners.remove(&key),
            }
            match change.now {
                Some(_) => _ = self.candidates.insert(key),
                None => self.candidates.extend(self.owners.keys_of(&key).cloned()),
            }
        }
        self.seen = resources.clone();
        let is_garbage = |RawResource { metadata, .. }: &RawResource| {
            metadata.deleted_at.is_some()
                || metadata.owner.as_ref().is_some_and(|owner| resources.raw(owner).is_none())
        };
        self.candidates.retain(|key| resources.raw(key).is_some_and(is_garbage));
        let garbage = self.candidates.iter().filter_map(|key| resources.raw(key));
        let expired = resources.all::<Silence>().filter(|it| it.spec.is_expired(now)).map(|it| it.raw);
        garbage.chain(expired).filter_map(|resource| removal(resource, now)).collect()
    }
}

/// Returns the stored resources this release cannot parse. Such resources have no effect.
pub fn invalid(state: &State) -> impl Iterator<Item = (ResourceKey, FieldError)> {
    state.resources().iter().filter_map(|stored| {
        let kind =
            find(&stored.raw.kind).map_err(|_| FieldError::new("kind", "not supported by this release"));
        Some((stored.raw.key(), kind.and_then(|kind| (kind.parse)(stored)).err()?))
    })
}
