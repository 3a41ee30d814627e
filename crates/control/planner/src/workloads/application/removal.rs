//! Removes an application, or some of its services.
//!
//! ```text
//! submit: services, faults,     for each node: its tasks end,         networks,      generated
//! releases and the        ───►  then it deletes containers     ───►   secrets,  ───► passwords
//! application are deleted       and volumes                           configs
//! ```
//!
//! [`submit`] records everything else in a [`Removal`], by ID, so the rest needs neither the client nor the
//! same leader. Only the last step waits for nodes that are down.

mod remover;

pub use remover::{Cleanup, Remover, preview, progress};

use super::objects::Claim;
use super::{faults, releases};
use crate::change::Change;
use crate::error::{self, ValidationError};
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use crate::usage::{self, User};
use crate::{volume, write};
use gantry_model::container::Mount;
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::node::{Node, NodeState};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task_volume::ANONYMOUS_LABEL;
use gantry_model::team::team_of;
use gantry_rbac::{Kind, Labels};
use gantry_resources::application::api::ObjectName;
use gantry_resources::application::{Application, LABEL_PROJECT, LABEL_SERVICE, is_part_of, service_key};
use gantry_resources::removal::{
    NodeSnapshot, PendingNode, Removal, RemovalRequest, RemovalStatus, Selector, VolumePolicy,
    first_instance, is_instance,
};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::{RawResource, Resource, ResourceKey};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A removal that has passed admission.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Submission {
    /// The ID of the new resource.
    pub id: ResourceId,
    /// Its labels, which determine who can follow it.
    pub labels: Labels,
    /// The application's generation at admission.
    pub generation: u64,
    /// Whether a running deployment is canceled, instead of being a conflict.
    pub replace: bool,
    /// Whether the application itself is deleted.
    pub is_whole: bool,
    /// What to delete.
    pub spec: Removal,
}

impl Submission {
    /// Selects the services and objects that a request removes. `labels` are the application's, and
    /// `may_delete` says whether the user may delete an object with this kind, name and labels. The caller
    /// adds the ID, and the selectors for containers and volumes.
    ///
    /// # Errors
    ///
    /// Fails if a service is unknown, or the list of services is empty.
    pub fn new(
        state: &State,
        name: &str,
        labels: Labels,
        request: &RemovalRequest,
        may_delete: impl Fn(Kind, &str, &Labels) -> bool,
    ) -> Result<Self, ValidationError> {
        let services = match request.services.as_deref() {
            // A script whose list came out empty must not remove everything.
            Some([]) => return error::spec("Services: expected at least one service"),
            keys => super::operations::chosen(state, name, keys.unwrap_or_default())?,
        };
        let mut spec = Removal {
            application: name.to_owned(),
            services: services.iter().map(|it| (it.id.clone(), service_key(&it.spec).to_owned())).collect(),
            ..Removal::default()
        };
        let (is_whole, team) = (request.services.is_none(), team_of(&labels));
        // `docker stack deploy` records no owner, and anyone can set its label.
        let is_own = |kind, owner: &Option<String>, object: &str, labels: &Labels| {
            let is_external = |it: &ObjectName| match (kind, it) {
                (Kind::Network, ObjectName::Network(name))
                | (Kind::Secret, ObjectName::Secret(name))
                | (Kind::Config, ObjectName::Config(name)) => name == object,
                _ => false,
            };
            is_whole
                && team_of(labels) == team
                && !request.external.iter().any(is_external)
                && owner.as_ref().map_or_else(|| is_part_of(labels, name), |owner| owner == name)
                && may_delete(kind, object, labels)
        };
        for it in state.networks().iter() {
            let is_own =
                is_own(Kind::Network, &it.application, &it.network.spec.name, &it.network.spec.labels);
            spec.networks.extend(is_own.then(|| it.network.id.clone()));
        }
        for it in state.secrets().iter().filter(|it| !it.generated || request.volumes == VolumePolicy::All) {
            let is_own = is_own(Kind::Secret, &it.application, &it.spec.name, &it.spec.labels);
            spec.secrets.extend(is_own.then(|| it.id.clone()));
        }
        for it in state.configs().iter() {
            let is_own = is_own(Kind::Config, &it.application, &it.spec.name, &it.spec.labels);
            spec.configs.extend(is_own.then(|| it.id.clone()));
        }
        let generation = super::status(state, name).generation();
        Ok(Self { id: ResourceId::default(), labels, generation, replace: request.replace, is_whole, spec })
    }

    /// Returns the name of the resource.
    pub fn name(&self) -> String {
        format!("{}.removal-{:.8}", self.spec.application, self.id.as_str())
    }

    /// Selects the volumes that `request` removes, among those that `allowed` selects.
    pub fn select_volumes(&mut self, state: &State, request: &RemovalRequest, allowed: Selector) {
        let all = super::services(state, &self.spec.application);
        let (removed, others): (Vec<_>, Vec<_>) = all.partition(|it| self.spec.services.contains_key(&it.id));
        let external = request.external.iter().filter(|it| matches!(it, ObjectName::Volume(_)));
        let mut except: BTreeSet<String> = external.map(|it| it.parts().1.to_owned()).collect();
        let mut own = BTreeSet::new();
        for (mount, labels) in removed.iter().flat_map(|it| volume_mounts(&it.spec)) {
            // An external volume may still have the labels that the application once gave it.
            if !labels.contains_key(LABEL_PROJECT) {
                except.insert(mount.source.clone());
            } else if request.volumes == VolumePolicy::All || labels.contains_key(ANONYMOUS_LABEL) {
                own.insert(mount.source.clone());
            }
        }
        except.extend(others.iter().flat_map(|it| volume_mounts(&it.spec)).map(|(it, _)| it.source.clone()));
        let only = (!self.is_whole || request.volumes != VolumePolicy::All).then(|| own.clone());
        if only.is_none() {
            let secrets = self.spec.secrets.iter().filter_map(|id| state.secret(id));
            own.extend(secrets.flat_map(|it| &it.volumes).chain(&request.declared_volumes).cloned());
        }
        (self.spec.mounted, self.spec.volumes) = (own, Some(Selector { only, except, ..allowed }));
    }
}

/// Returns a spec's volume mounts, with the labels that they give a new volume.
pub(super) fn volume_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (&Mount, &Labels)> {
    static NONE: Labels = Labels::new();
    let mounts = spec.task_template.mounts().iter().filter(|it| matches!(it.r#type.as_str(), "" | "volume"));
    mounts.map(|mount| (mount, mount.volume_options.as_ref().map_or(&NONE, |options| &options.labels)))
}

/// Returns the sources of a deployment's volume mounts, except for anonymous volumes.
pub(super) fn named_volumes(deployment: &Application) -> BTreeSet<String> {
    let mounts = deployment.services.values().flat_map(|service| volume_mounts(&service.spec));
    let named = mounts.filter(|(it, labels)| !it.source.is_empty() && !labels.contains_key(ANONYMOUS_LABEL));
    named.map(|(mount, _)| mount.source.clone()).collect()
}

/// Returns the changes that delete the services, and record the rest of the removal.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if a deployment is running or was submitted since admission.
/// Also fails if a service is being restored, or if the data to delete is being moved or is bound by another
/// application.
pub fn submit(
    state: &State,
    submission: &Submission,
    now: Timestamp,
) -> Result<Vec<Change>, ValidationError> {
    let (name, mut spec) = (submission.spec.application.as_str(), submission.spec.clone());
    if !super::status(state, name).accepts(submission.generation, submission.replace && submission.is_whole) {
        return Err(ValidationError::OutOfSequence);
    }
    // The running deployment may have created services since admission.
    let stored = state.resources().get::<Application>(name).filter(|_| submission.is_whole);
    let is_deployed = |it: &Service| {
        stored
            .iter()
            .flat_map(|app| app.spec.services.values())
            .any(|wanted| wanted.spec.name == it.spec.name)
    };
    let services =
        super::services(state, name).filter(|it| spec.services.contains_key(&it.id) || is_deployed(it));
    let services: Vec<&Service> = services.map(AsRef::as_ref).collect();
    spec.services.extend(services.iter().map(|it| (it.id.clone(), service_key(&it.spec).to_owned())));
    check_data(state, &spec, &services)?;

    let mut changes =
        services.iter().map(|service| write::removal(service)).collect::<Result<Vec<_>, _>>()?;
    if submission.is_whole {
        // The tasks of services that were deleted earlier may still hold the volumes.
        let own = state.tasks().iter().filter(|it| is_part_of(&it.service_labels, name));
        for task in own.filter(|it| !it.status.state.is_terminal() && state.service(&it.service_id).is_none())
        {
            let key = task.service_labels.get(LABEL_SERVICE).unwrap_or(&task.service_name);
            spec.services.insert(task.service_id.clone(), key.clone());
        }
        changes.extend(faults::remove_others(state, name, &[]));
        let keys = releases(state, name).into_iter().map(|release| release.raw.key());
        let keys = keys.chain([ResourceKey::new(Application::KIND, name)]);
        changes.extend(keys.map(|key| Change::delete(ObjectRef::Resource(key))));
    }
    let tasks = spec.services.keys().flat_map(|id| state.tasks_and_calls(id));
    let with_tasks: BTreeSet<&NodeId> = tasks.map(|task| &task.node_id).collect();
    let is_everywhere = spec.containers.is_some() || spec.volumes.is_some();
    let mut status = RemovalStatus::default();
    for node in state.nodes().iter().filter(|node| is_everywhere || with_tasks.contains(&node.id)) {
        let snapshot = is_down(node).then(|| snapshot(state, &spec, node, now));
        if snapshot.as_ref().is_none_or(|it| !it.volumes.is_empty() || with_tasks.contains(&node.id)) {
            status.nodes.insert(node.id.clone(), PendingNode { snapshot, error: String::new() });
        }
    }
    let mut resource = RawResource::new(Removal::KIND, &submission.name(), &spec).with_status(&status);
    (resource.metadata.id, resource.metadata.labels) = (submission.id.clone(), submission.labels.clone());
    changes.push(Change::create(resource.into()));
    Ok(changes)
}

/// Refuses to delete data that is being moved, or that another application reaches with a generated secret.
fn check_data(state: &State, spec: &Removal, services: &[&Service]) -> Result<(), ValidationError> {
    if spec.volumes.as_ref().is_none_or(|it| it.only.as_ref().is_some_and(BTreeSet::is_empty)) {
        return Ok(());
    }
    let is_removed = |name: &str| services.iter().any(|service| service.spec.name == name);
    let mut moves = state.resources().all::<VolumeMove>().filter(|it| it.status.phase.is_active());
    if let Some(active) = moves.find(|it| it.status.services.iter().any(|name| is_removed(name))) {
        return Err(ValidationError::Precondition(format!(
            "cannot remove volume {0} because the volume is moving to another node. Wait for the move to \
             finish, or run `gantry volume move --cancel {0}`",
            active.metadata.name
        )));
    }
    let name = &spec.application;
    let secrets = state.secrets().iter().filter(|it| it.generated && it.application.as_ref() == Some(name));
    let users = secrets.flat_map(|secret| usage::secret(state, secret)).filter(User::is_current);
    let is_outside =
        |user: &User| state.service_named(user.service()).is_none_or(|it| !is_part_of(&it.spec.labels, name));
    let clients: BTreeSet<String> = users.filter(is_outside).map(|user| user.to_string()).collect();
    if clients.is_empty() {
        return Ok(());
    }
    Err(ValidationError::Precondition(format!(
        "cannot remove the volumes of {name} because it is in use by {}. Remove those bindings first",
        Vec::from_iter(clients).join(", ")
    )))
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}

/// Records the volumes that the removal may delete on a node, from the node's last report. The report has
/// only hashes, so the names come from the volume records and the services' mounts.
fn snapshot(state: &State, spec: &Removal, node: &Node, now: Timestamp) -> NodeSnapshot {
    let recorded = state.resources().all::<Volume>().map(|it| Volume::name_of(&it.metadata.name).to_owned());
    let names = recorded.chain(spec.mounted.iter().map(|source| first_instance(source)));
    let selected = names.filter(|name| spec.may_have_volume(name) && volume::reported(node, name).is_some());
    let with_id = |name: String| {
        let id = volume::data_id(node, &name).unwrap_or_default().to_owned();
        (name, id)
    };
    NodeSnapshot { taken_at: now.into(), volumes: selected.map(with_id).collect() }
}

/// Returns the unfinished removals of an application.
pub fn unfinished<'s>(state: &'s State, name: &'s str) -> impl Iterator<Item = Typed<'s, Removal>> {
    let all = state.resources().all::<Removal>();
    all.filter(move |it| it.spec.application == name && it.status.finished_at.is_none())
}

/// A removal that has yet to delete data that a deployment needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataConflict {
    /// The name of the removal.
    pub removal: String,
    /// The volume or generated secret.
    pub object: ObjectName,
    /// The hostname of a node that the removal needs and that is down.
    pub down_node: Option<String>,
}

/// Returns the removal that a deployment has to wait for, if any.
pub fn conflict(
    state: &State,
    name: &str,
    deployment: &Application,
    objects: &[Claim],
) -> Option<DataConflict> {
    let mounts = || deployment.services.values().flat_map(|service| volume_mounts(&service.spec));
    let password = |removal: Typed<'_, Removal>| {
        let ids = removal.spec.secrets.iter();
        let claimed = ids.filter(|id| objects.iter().any(|it| it.is_on(&ObjectRef::Secret((*id).clone()))));
        let secret = claimed.filter_map(|id| state.secret(id)).find(|secret| secret.generated)?;
        Some(ObjectName::Secret(secret.spec.name.clone()))
    };
    let volume = |removal: Typed<'_, Removal>, pending: &PendingNode| {
        let selector = removal.spec.volumes.as_ref()?;
        let found = mounts().find_map(|(mount, labels)| match &pending.snapshot {
            Some(snapshot) => snapshot.volumes.keys().find(|it| is_instance(&mount.source, it)).cloned(),
            None => Some(first_instance(&mount.source)).filter(|it| selector.matches(it, labels)),
        });
        found.map(ObjectName::Volume)
    };
    let conflicts = unfinished(state, name).flat_map(|removal| {
        let nodes = removal.status.nodes.iter().map(move |(id, pending)| {
            let node = state.node(id).filter(|node| is_down(node));
            (volume(removal, pending).or_else(|| password(removal)), node)
        });
        nodes.chain([(password(removal), None)]).filter_map(move |(object, node)| {
            let down_node = node.map(|node| node.description.hostname.clone());
            Some(DataConflict { removal: removal.metadata.name.clone(), object: object?, down_node })
        })
    });
    conflicts.max_by_key(|conflict| conflict.down_node.is_some())
}

/// Returns the changes that take the objects of a new deployment out of unfinished removals.
pub(super) fn spare(state: &State, objects: &[Claim]) -> Vec<Change> {
    let is_free = |object: ObjectRef| !objects.iter().any(|claim| claim.is_on(&object));
    let without = |removal: Typed<'_, Removal>| {
        let mut spec = removal.spec.clone();
        spec.networks.retain(|id| is_free(ObjectRef::Network(id.clone())));
        spec.secrets.retain(|id| is_free(ObjectRef::Secret(id.clone())));
        spec.configs.retain(|id| is_free(ObjectRef::Config(id.clone())));
        (spec != *removal.spec).then(|| remover::rewrite(removal, &spec, removal.status))
    };
    state.resources().all::<Removal>().filter_map(without).collect()
}
