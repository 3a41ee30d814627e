//! Validates an external scheduler's operations and tasks against the current state and accepts them
//! atomically.

use super::capacity::Capacity;
use super::operation::Acceptor;
use super::{check_names, job_name};
use crate::amounts::Amounts;
use crate::change::Change;
use crate::draft::{Draft, new_task};
use crate::error::{self, ValidationError};
use crate::ids::Ids;
use crate::object::Object;
use crate::reservation::Claim;
use crate::state::State;
use crate::{edit, find, job, scheduler, validate};
use gantry_model::container::DriverConfig;
use gantry_model::http_ingress::all_labels;
use gantry_model::id::NodeId;
use gantry_model::job::PREFIX;
use gantry_model::node::Node;
use gantry_model::offer::{OfferOperation, RESERVATION_LABEL, ReservedResources};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task::{Task, TaskState};
use gantry_model::task_volume::{CACHE_LABEL, FILESYSTEM_OPTION, SIZE_LABEL, SIZE_OPTION};
use gantry_model::team::{SCHEDULER_LABEL, TEAM_LABEL};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Maximum number of tasks per launch, since they share one log entry.
const MAX_TASKS: usize = 100;
/// How long a launched task may wait for capacity on its node before it is reported as lost. It has to wait
/// if another task took the offered capacity first.
const DEADLINE: &str = "20s";
/// Time for which a finished task's result stays available to its scheduler.
const RETENTION: &str = "24h";

/// An external scheduler's request to launch tasks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Launch {
    /// The name of the scheduler.
    pub scheduler: String,
    /// Owner of the tasks, or empty for none.
    pub owner: String,
    /// The node whose offer the scheduler accepted. If `None`, the tasks are queued and may run on any node,
    /// subject to fair sharing.
    pub node: Option<NodeId>,
    /// Changes to the scheduler's reservations on the node, which are applied first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<OfferOperation>,
    /// Name, labels and template of each task.
    pub tasks: Vec<ServiceSpec>,
}

/// Returns the changes that apply the operations, and create a job and a run for each task.
///
/// # Errors
///
/// Fails if a name, operation or task spec is invalid, there are none or more than 100 of them, the node is
/// unknown or unsuitable, or the request exceeds its free capacity, a reservation or the owner's quota.
pub fn launch(
    state: &State,
    wanted: &Launch,
    now: Timestamp,
    ids: &mut Ids,
) -> Result<Vec<Change>, ValidationError> {
    let Launch { scheduler, owner, operations, tasks, .. } = wanted;
    check_names(scheduler, owner).or_else(error::spec)?;
    if !(1..=MAX_TASKS).contains(&tasks.len().max(operations.len())) {
        return error::spec(format!(
            "invalid launch request: expected between 1 and {MAX_TASKS} tasks or operations"
        ));
    }
    // The data of a destroyed volume is removed by name after the batch is committed.
    let is_recreated = |name: &String| {
        operations.iter().any(|it| matches!(it, OfferOperation::Create { name: other, .. } if other == name))
    };
    if operations.iter().any(|it| matches!(it, OfferOperation::Destroy { name } if is_recreated(name))) {
        return error::spec("invalid launch request: it both creates and destroys the same volume");
    }
    let node = wanted.node.as_ref().map(|id| find::node(state, id.as_str())).transpose()?;
    let (mut state, mut changes) = (state.clone(), Vec::new());
    for operation in operations {
        let Some(node) = &node else { return error::spec("operations need an offer") };
        let more = Acceptor { state: &state, scheduler, owner, node, now }.apply(operation, ids)?;
        state = state.preview(now, &more)?;
        changes.extend(more);
    }
    let (mut draft, mut probes) = (Draft::new(&state, now, ids), Vec::new());
    for task in tasks {
        let mut spec = wanted.job(task)?;
        if let Some(name) = task.labels.get(RESERVATION_LABEL) {
            let Some(node) = &node else {
                return error::spec(format!("task {:?}: a task on a reservation needs an offer", task.name));
            };
            let reservation = Acceptor { state: &state, scheduler, owner, node, now }.own(name)?;
            mount_volumes(&mut spec, &reservation.spec.resources)?;
        }
        let spec = validate::service_spec(&draft.state, spec, None)?;
        let service = edit::service_created(draft.ids.service(), spec);
        draft.put_service(service.clone());
        probes.push(Task { slot: 1, ..new_task(&mut draft, &service) });
        job::run_once(&mut draft, &service, wanted.node.clone().unwrap_or_default())?;
    }
    if let Some(reason) = node.and_then(|node| wanted.obstacle(&state, &node, probes, now)) {
        return Err(ValidationError::Precondition(reason));
    }
    changes.extend(draft.finish().changes);
    Ok(changes)
}

/// Gives the mounts of persistent volumes the options with which the node creates them.
fn mount_volumes(spec: &mut ServiceSpec, reserved: &ReservedResources) -> Result<(), ValidationError> {
    let mounts = spec.task_template.container_spec.iter_mut().flat_map(|container| &mut container.mounts);
    for mount in mounts.filter(|mount| mount.is_volume()) {
        let Some(volume) = reserved.volumes.get(&mount.source) else {
            if mount.reserved_bytes().is_none() {
                continue;
            }
            return error::spec(format!(
                "the volume at {} has a size, but is not a volume of the task's reservation. Create it \
                 there first",
                mount.target
            ));
        };
        let (options, size) = (mount.volume_options.get_or_insert_default(), volume.size_bytes.to_string());
        options.labels.remove(CACHE_LABEL);
        options.labels.insert(SIZE_LABEL.to_owned(), size.clone());
        options.driver_config = (!volume.filesystem.is_empty()).then(|| {
            let options = [(FILESYSTEM_OPTION, volume.filesystem.clone()), (SIZE_OPTION, size)];
            DriverConfig {
                name: "local".to_owned(),
                options: options.map(|(key, it)| (key.to_owned(), it)).into(),
            }
        });
    }
    Ok(())
}

impl Launch {
    /// Returns an error message if the tasks together do not fit on the node or in the quota.
    fn obstacle(&self, state: &State, node: &Node, tasks: Vec<Task>, now: Timestamp) -> Option<String> {
        let has = Capacity::new(state, &self.owner, now.into());
        let unreserved = || tasks.iter().filter(|task| task.reservation().is_none()).map(|task| &*task.spec);
        let (wanted, cost) =
            (unreserved().map(Amounts::reserved).sum(), unreserved().map(Amounts::cost).sum());
        let shortage =
            has.on(node, &self.scheduler).and_then(|free| has.shortage(node, free.amounts, wanted, cost));
        if shortage.is_some() {
            return shortage;
        }
        let mut after = has.state;
        for (mut task, spec) in tasks.into_iter().zip(&self.tasks) {
            let claim = Claim::for_task(&task).and_then(|claim| claim.obstacle(&after, &node.id));
            if let Some(reason) = claim.or_else(|| scheduler::why_not(&after, &task, node)) {
                return Some(format!(
                    "task {} cannot run on {}: {reason}",
                    spec.name, node.description.hostname
                ));
            }
            (task.node_id, task.status.state) = (node.id.clone(), TaskState::Assigned);
            after.insert(state.index(), Object::Task(Box::new(task)));
        }
        None
    }

    /// Builds the spec of the job that runs a launched task. The job makes only one attempt, because the
    /// external scheduler is responsible for handling failures.
    fn job(&self, task: &ServiceSpec) -> Result<ServiceSpec, ValidationError> {
        let refuse = |reason: &str| error::spec(format!("task {:?}: {reason}", task.name));
        let allowed = ["gantry.job.timeout", "gantry.class", RESERVATION_LABEL];
        let is_ours = |key: &str| key.starts_with("gantry.") && !allowed.contains(&key);
        if let Some((key, _)) = all_labels(task).find(|(key, _)| is_ours(key)) {
            return refuse(&format!(
                "label {key} is not allowed. The only gantry.* labels that this task may have are \
                 {}",
                allowed.join(", ")
            ));
        }
        if task.name.is_empty() {
            return refuse("a name is required");
        }
        let (name, mode) = (job_name(&self.scheduler, &task.name), ServiceMode::Replicated { replicas: 1 });
        let mut spec = ServiceSpec { name, mode, ..task.clone() };
        let resources = &mut spec.task_template.resources;
        let Some(reserved) =
            resources.reservations.as_ref().filter(|has| has.nano_cpus > 0 || has.memory_bytes > 0)
        else {
            return refuse("a CPU or memory reservation is required in TaskTemplate.Resources.Reservations");
        };
        let limits = resources.limits.get_or_insert_default();
        for (limit, reserved) in
            [(&mut limits.nano_cpus, reserved.nano_cpus), (&mut limits.memory_bytes, reserved.memory_bytes)]
        {
            if *limit == 0 {
                *limit = reserved;
            }
        }
        let deadline = self.node.as_ref().map(|_| ("deadline", DEADLINE));
        let settings = [("failover", "false"), ("keep-for", RETENTION)].into_iter().chain(deadline);
        spec.labels.extend(settings.map(|(key, value)| (format!("{PREFIX}{key}"), value.to_owned())));
        spec.labels.insert(SCHEDULER_LABEL.to_owned(), self.scheduler.clone());
        spec.labels.extend((!self.owner.is_empty()).then(|| (TEAM_LABEL.to_owned(), self.owner.clone())));
        Ok(spec)
    }
}
