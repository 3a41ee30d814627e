//! Pins a service from `service create` or `stack deploy` to the node that has its bind mounts.
//!
//! Swarm users bind-mount shared storage and rely on failover, so a path pins nothing until a node reports
//! that it is a directory on a local disk. Only the first replica is pinned, and only while no placement
//! constraint or label says otherwise.

use super::{put, record, stored};
use crate::draft::Draft;
use crate::index::is_live;
use crate::object::ObjectRef;
use crate::state::State;
use crate::status::is_up_to_date;
use gantry_model::service::{Service, ServiceMode, ServiceSpec, TaskSpec, UpdateState};
use gantry_model::task::Task;
use gantry_model::task_volume::PIN_LABEL;
use gantry_resources::RawResource;
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;

/// Returns whether the user has left the choice of the node to the scheduler.
fn applies(spec: &ServiceSpec, template: &TaskSpec) -> bool {
    template.placement.constraints.is_empty()
        && spec.labels.get(PIN_LABEL).is_none_or(|value| value != "false")
}

/// Returns the names of the existing records that pin a task.
pub(super) fn records(state: &State, service: &Service, task: &Task) -> Vec<String> {
    let paths = Footprint::from_task(service, task).pinnable_paths();
    let paths = paths.filter(|_| task.slot == 1 && applies(&service.spec, &task.spec));
    let names = paths.map(|path| Volume::service_path_record(&service.spec.name, path));
    names.filter(|name| stored(state, name).is_some()).collect()
}

/// Pins the local directories that a service's only replica has reported, and removes pins that no longer
/// apply.
pub(super) fn observe(draft: &mut Draft<'_>, service: &Service) {
    for path in Footprint::from_service(service).pinnable_paths() {
        let (state, name) = (&draft.state, Volume::service_path_record(&service.spec.name, path));
        let key = stored(state, &name).map(RawResource::key);
        if !applies(&service.spec, &service.spec.task_template) {
            // The pin would later draw the service back to stale data. Until then, a rollback needs it.
            if let Some(key) = key.filter(|_| is_settled(state, service)) {
                draft.delete(ObjectRef::Resource(key));
            }
        } else if key.is_none() && service.replicas() == Some(1) {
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

fn is_settled(state: &State, service: &Service) -> bool {
    service.update_status.as_ref().is_none_or(|update| update.state == UpdateState::Completed)
        && state.tasks_of_service(&service.id).all(|task| !is_live(task) || is_up_to_date(service, task))
}

/// Tells the user what a writable bind mount means for the placement of a service in a cluster.
pub(crate) fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_undecided = applies(spec, &spec.task_template) && !spec.labels.contains_key(PIN_LABEL);
    let path = Footprint::from_spec(spec).pinnable_paths().next().filter(|_| is_undecided)?;
    let (name, pin) = (&spec.name, record(state, &Volume::service_path_record(&spec.name, path)));
    let effect = match (spec.mode, pin) {
        _ if state.nodes().len() < 2 || spec.is_stopped() => return None,
        (ServiceMode::Replicated { replicas: 2.. }, _) => format!(
            "the replicas of service {name} can run on any node, and each sees the {path} of its own node"
        ),
        (_, Some(pin)) => {
            format!("service {name} is pinned to node {}, which has {path}", state.hostname(&pin.node_id))
        }
        (_, None) => format!(
            "service {name} is pinned to the node where it first runs, if {path} is a directory on a local disk"
        ),
    };
    Some(format!(
        "{effect}. If all nodes have the same data there, for example through DRBD or Syncthing, set the label \
         {PIN_LABEL}=false"
    ))
}
