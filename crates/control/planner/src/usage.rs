//! Which images and volumes the cluster still needs. Garbage collection, `prune` and `rm` all ask here.
//!
//! A node knows only its own containers. It knows nothing of a service without tasks, of a job between two runs, or of
//! what a rollback would start. It asks about the names that it has, and learns nothing about others.

use crate::change::Change;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use crate::volume::{is_copy, records, reported};
use gantry_model::http_ingress::is_scaled;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::Node;
use gantry_model::reference::Reference;
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::task_volume::{LocalVolume, Replica};
use gantry_resources::release::Release;
use gantry_resources::volume::Volume;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::sync::Arc;

/// For each name that is needed, a description of one user, such as `service web`.
pub type Users = BTreeMap<String, String>;

/// A spec that may become a container.
#[derive(Clone, Copy)]
struct User<'s> {
    kind: &'static str,
    spec: &'s ServiceSpec,
    /// `None` if only a rollback would run the spec.
    service: Option<&'s Service>,
}

impl fmt::Display for User<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.spec.name)
    }
}

/// Returns the current specs first.
fn users(state: &State) -> impl Iterator<Item = User<'_>> {
    let current = state.services().iter().map(|service| {
        let kind = if state.jobs().contains(service.id.as_str()) { "job" } else { "service" };
        User { kind, spec: &service.spec, service: Some(service) }
    });
    let previous = state.services().iter().filter_map(|service| service.previous_spec.as_deref());
    let released = state.resources().all::<Release>().flat_map(|release| release.spec.services.values());
    current
        .chain(previous.map(|spec| User { kind: "a rollback of", spec, service: None }))
        .chain(released.map(|spec| User { kind: "a release of", spec, service: None }))
}

/// Returns the users of the names that a node has, whether they are those of images or of volumes.
pub fn all(state: &State, node: &NodeId, names: &BTreeSet<String>) -> Users {
    let mut users = volumes(state, node, names, Scope::All);
    users.append(&mut images(state, names));
    users
}

/// Returns the users of images. `names` are familiar references, and ids with `sha256:`.
fn images(state: &State, names: &BTreeSet<String>) -> Users {
    // A hundred thousand jobs have only a few images.
    let (mut found, mut seen) = (Users::new(), HashSet::new());
    for user in users(state) {
        let Some(container) = &user.spec.task_template.container_spec else { continue };
        // With an id, the name is not used, and may belong to a newer image by now.
        let image = if container.image_id.is_empty() { &container.image } else { &container.image_id };
        let images = container.mounted_images().chain([image.as_str()]).filter(|image| seen.insert(*image));
        for name in images.flat_map(forms).filter(|name| names.contains(name)) {
            found.entry(name).or_insert_with(|| user.to_string());
        }
    }
    found
}

/// Returns all names under which a node may have an image.
fn forms(text: &str) -> Vec<String> {
    let mut forms = vec![text.to_owned(), format!("sha256:{text}")];
    let Ok(name) = Reference::parse(text).map(Reference::with_default_tag) else { return forms };
    forms.extend(name.digest().map(|digest| name.with_digest(digest).familiar()));
    forms.extend(name.tag().map(|tag| format!("{}:{tag}", name.familiar_name())));
    forms
}

/// Which users of a volume count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Scope {
    /// All, including rollbacks, replicas that were scaled away, and services that use another node's volume.
    All,
    /// Only services and jobs that would mount this very volume as they are, or when they are started again.
    Current,
}

/// Returns the users of a node's volumes.
pub fn volumes(state: &State, node: &NodeId, names: &BTreeSet<String>, scope: Scope) -> Users {
    let hostname = state.node(node).map_or("", |node| &node.description.hostname);
    let (mut found, no_id) = (Users::new(), ServiceId::default());
    for user in users(state).filter(|user| scope == Scope::All || user.service.is_some()) {
        let spec = user.spec;
        let anonymous = user.service.map_or(&[][..], |service| &service.anonymous_volumes);
        if spec.task_template.mounts().is_empty() && anonymous.is_empty() {
            continue;
        }
        let service_id = state.service_named(&spec.name).map_or(&no_id, |service| &service.id);
        let slot = u64::from(!spec.mode.is_by_node());
        let replica = Replica { service_id, service_name: &spec.name, labels: &spec.labels, slot };
        let named = spec
            .task_template
            .mounts()
            .iter()
            .filter_map(|mount| replica.pattern(mount, node.as_str(), hostname));
        let patterns = named.chain(anonymous.iter().map(|path| replica.anonymous_volumes().pattern(path)));
        for (name, slot) in patterns.flat_map(|pattern| pattern.matches(names)) {
            let is_current = || {
                !is_scaled_away(state, user, slot)
                    && (replica.slot == 0 || !state.node(node).is_some_and(|node| is_copy(state, node, name)))
            };
            if !found.contains_key(name) && (scope == Scope::All || is_current()) {
                found.insert(name.clone(), user.to_string());
            }
        }
    }
    found
}

fn is_scaled_away(state: &State, user: User<'_>, slot: u64) -> bool {
    let has_task = |service: &Service| state.tasks_of_service(&service.id).any(|task| task.slot == slot);
    matches!(user.spec.mode, ServiceMode::Replicated { replicas } if (1..slot).contains(&replicas))
        && user.kind == "service"
        && !is_scaled(user.spec)
        && !user.service.is_some_and(has_task)
}

/// Decides which of its volumes a node may remove. Returns the changes that remove their records, and the users of
/// the others.
pub fn release_volumes(
    state: &State,
    node: &NodeId,
    names: &BTreeSet<String>,
    scope: Scope,
) -> (Vec<Change>, Users) {
    let users = volumes(state, node, names, scope);
    let here = state.node(node);
    let is_released = |record: &Typed<'_, Volume>| {
        let (name, bound) = (Volume::name_of(&record.metadata.name), record.spec);
        if !names.contains(name) || users.contains_key(name) {
            return false;
        }
        let has_it = |node: &Node| matches!(reported(node, name), Some(LocalVolume::Data(id)) if *id == bound.id || bound.id.is_empty());
        let is_here = bound.node_id == *node || !bound.id.is_empty() && here.is_some_and(|node| has_it(node));
        let is_gone =
            || state.node(&bound.node_id).is_some_and(|node| node.volumes.is_some() && !has_it(node));
        // Without the record, the next service would take a stale copy for its data.
        let is_left = |other: &Arc<Node>| {
            other.id != *node
                && matches!(reported(other, name), Some(LocalVolume::Data(id)) if *id != bound.id || id.is_empty())
                && !records(state, name).any(|it| it.spec.node_id == other.id)
        };
        (is_here
            || is_gone()
                && !bound.id.is_empty()
                && volumes(state, &bound.node_id, &[name.to_owned()].into(), Scope::Current).is_empty())
            && !state.nodes().iter().any(is_left)
    };
    let released = state.resources().all::<Volume>().filter(is_released);
    let changes = released.map(|record| Change::delete(ObjectRef::Resource(record.raw.key()))).collect();
    (changes, users)
}
