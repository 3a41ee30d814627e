//! Pins a service from `service create` or `stack deploy` to the node that has its bind mounts.
//!
//! Swarm users bind-mount shared storage and rely on failover, so a path pins nothing until a node reports
//! that it is a directory on a local disk. Only the first replica is pinned, and only if it has no placement
//! constraint. The pin then lasts until a label disables it or a constraint excludes its node.

use super::pin::constraints;
use super::{put, record, stored};
use crate::draft::Draft;
use crate::index::is_live;
use crate::object::ObjectRef;
use crate::state::State;
use crate::status::is_up_to_date;
use gantry_model::service::{LABEL_STACK, Service, ServiceMode, ServiceSpec, TaskSpec, UpdateState};
use gantry_model::task::Task;
use gantry_model::task_volume::PIN_LABEL;
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, ResourceKey};

fn is_enabled(spec: &ServiceSpec) -> bool {
    spec.labels.get(PIN_LABEL).is_none_or(|value| value != "false")
}

/// Returns whether a template's constraints admit the node of a pin.
fn admits(state: &State, template: &TaskSpec, pin: &Volume) -> bool {
    let constraints = constraints(template);
    constraints.is_empty() || state.node(&pin.node_id).is_some_and(|node| constraints.met_by(node))
}

/// Returns the record that pins a service with this template to the node that has `path`.
pub(super) fn pin<'s>(
    state: &'s State,
    spec: &ServiceSpec,
    template: &TaskSpec,
    path: &str,
) -> Option<&'s Volume> {
    let pin = record(state, &Volume::service_path_record(&spec.name, path));
    pin.filter(|pin| is_enabled(spec) && admits(state, template, pin))
}

/// Returns the names of the existing records that pin a task.
pub(super) fn records(state: &State, service: &Service, task: &Task) -> Vec<String> {
    let paths = Footprint::from_task(service, task).pinnable_paths();
    let paths = paths.filter(|path| task.slot == 1 && pin(state, &service.spec, &task.spec, path).is_some());
    paths.map(|path| Volume::service_path_record(&service.spec.name, path)).collect()
}

/// Pins the local directories that a service's only replica has reported, and removes pins that no longer
/// apply.
pub(super) fn observe(draft: &mut Draft<'_>, service: &Service) {
    for path in Footprint::from_service(service).pinnable_paths() {
        let (state, name) = (&draft.state, Volume::service_path_record(&service.spec.name, path));
        let key = stored(state, &name).map(RawResource::key);
        let (spec, template) = (&service.spec, &service.spec.task_template);
        if let Some(key) = key {
            // The pin would later draw the service back to stale data. Until then, a rollback needs it.
            if pin(state, spec, template, path).is_none() && is_settled(state, service) {
                draft.delete(ObjectRef::Resource(key));
            }
        } else if let Some((old_key, pin)) = predecessor(state, service, path) {
            draft.delete(ObjectRef::Resource(old_key));
            put(draft, &name, &pin);
        } else if is_enabled(spec)
            && template.placement.constraints.is_empty()
            && service.replicas() == Some(1)
        {
            let has_path = |task: &Task| {
                task.status.container_status.iter().flat_map(|it| &it.local_paths).any(|it| it == path)
            };
            let tasks = state.tasks_of_service(&service.id).filter(|task| task.slot == 1 && has_path(task));
            if let Some(last) = tasks.max_by_key(|task| (task.running_at.is_some(), task.created_at)) {
                let pin = Volume { node_id: last.node_id.clone(), ..Volume::default() };
                put(draft, &name, &pin);
            }
        }
    }
}

/// For a new service of a stack, returns the pin that a removed service of that stack has left on the same
/// path. The service has probably been renamed.
fn predecessor(state: &State, service: &Service, path: &str) -> Option<(ResourceKey, Volume)> {
    let spec = &service.spec;
    let is_new = service.replicas() == Some(1) && state.tasks_of_service(&service.id).next().is_none();
    let prefix = format!("{}_", spec.labels.get(LABEL_STACK).filter(|_| is_new && is_enabled(spec))?);
    let is_left = |name: &str| {
        let owner = Volume::path_service(name).filter(|it| name == Volume::service_path_record(it, path));
        owner.is_some_and(|owner| owner.starts_with(&prefix) && state.service_named(owner).is_none())
    };
    let mut pins = state.resources().all::<Volume>().filter(|it| is_left(&it.metadata.name));
    let found = pins.find(|it| admits(state, &spec.task_template, it.spec))?;
    Some((found.raw.key(), found.spec.clone()))
}

fn is_settled(state: &State, service: &Service) -> bool {
    service.update_status.as_ref().is_none_or(|update| update.state == UpdateState::Completed)
        && state.tasks_of_service(&service.id).all(|task| !is_live(task) || is_up_to_date(service, task))
}

/// Tells the user what a writable bind mount means for the placement of a service in a cluster.
pub(crate) fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let path = Footprint::from_spec(spec)
        .pinnable_paths()
        .next()
        .filter(|_| !spec.labels.contains_key(PIN_LABEL))?;
    let constraints = constraints(&spec.task_template);
    let nodes = state.nodes().iter().filter(|node| constraints.met_by(node)).take(2).count();
    let name = &spec.name;
    let effect = match (spec.mode, pin(state, spec, &spec.task_template, path)) {
        _ if nodes < 2 || spec.is_stopped() => return None,
        (ServiceMode::Replicated { replicas: 2.. }, _) => format!(
            "the replicas of service {name} can run on any node, and each sees the {path} of its own node"
        ),
        (_, Some(pin)) => {
            format!("service {name} is pinned to node {}, which has {path}", state.hostname(&pin.node_id))
        }
        (_, None) if !constraints.is_empty() => format!(
            "service {name} can run on any node that meets its constraints, and sees the {path} of that node"
        ),
        (_, None) => format!(
            "service {name} is pinned to the node where it first runs, if {path} is a directory on a local disk"
        ),
    };
    Some(format!(
        "{effect}. If all nodes have the same data there, for example through DRBD or Syncthing, set the label \
         {PIN_LABEL}=false"
    ))
}
