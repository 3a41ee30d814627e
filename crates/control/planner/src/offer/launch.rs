//! Validates an external scheduler's tasks against the current state and accepts them atomically.

use super::capacity::Capacity;
use super::{check_names, job_name};
use crate::amounts::{Amounts, Resource};
use crate::change::Change;
use crate::draft::{Draft, new_task};
use crate::error::{self, ValidationError};
use crate::ids::Ids;
use crate::state::State;
use crate::{edit, find, job, scheduler, validate};
use gantry_model::http_ingress::all_labels;
use gantry_model::id::NodeId;
use gantry_model::job::PREFIX;
use gantry_model::node::Node;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task::Task;
use gantry_model::team::{OWNER_LABEL, SCHEDULER_LABEL};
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
    /// Name, labels and template of each task.
    pub tasks: Vec<ServiceSpec>,
}

/// Returns the changes that create a job and a run for each task.
///
/// # Errors
///
/// Fails if a name or task spec is invalid, the task count is not between 1 and 100, the node is unknown or
/// unsuitable, or the tasks exceed its free capacity or the owner's quota.
pub fn launch(
    state: &State,
    wanted: &Launch,
    now: Timestamp,
    ids: &mut Ids,
) -> Result<Vec<Change>, ValidationError> {
    check_names(&wanted.scheduler, &wanted.owner).or_else(error::spec)?;
    if !(1..=MAX_TASKS).contains(&wanted.tasks.len()) {
        return error::spec(format!("invalid launch request: expected between 1 and {MAX_TASKS} tasks"));
    }
    let node = wanted.node.as_ref().map(|id| find::node(state, id.as_str())).transpose()?;
    let mut draft = Draft::new(state, now, ids);
    let (mut capacity, mut cost) = (Amounts::default(), Amounts::default());
    for task in &wanted.tasks {
        let spec = validate::service_spec(&draft.state, wanted.job(task)?, None)?;
        capacity += Amounts::reserved(&spec.task_template);
        cost += Amounts::cost(&spec.task_template);
        let service = edit::service_created(draft.ids.service(), spec);
        draft.put_service(service.clone());
        if let Some(node) = &node {
            let probe = Task { slot: 1, ..new_task(&mut draft, &service) };
            if let Some(reason) = scheduler::why_not(&draft.state, &probe, node) {
                let host = &node.description.hostname;
                return Err(ValidationError::Precondition(format!(
                    "task {} cannot run on {host}: {reason}",
                    task.name
                )));
            }
        }
        job::run_once(&mut draft, &service, wanted.node.clone().unwrap_or_default())?;
    }
    match node.and_then(|node| shortage(state, &wanted.owner, &node, capacity, cost)) {
        Some(reason) => Err(ValidationError::Precondition(reason)),
        None => Ok(draft.finish().changes),
    }
}

/// Returns an error message if the tasks together exceed the node's free capacity or the quota.
fn shortage(state: &State, owner: &str, node: &Node, capacity: Amounts, cost: Amounts) -> Option<String> {
    let has = Capacity::new(state, owner);
    let free = has.on(node).unwrap_or_default();
    if let Some(resource) =
        Resource::ALL.into_iter().find(|&resource| capacity[resource] > free[resource].max(0))
    {
        let [free, capacity] =
            [free[resource].max(0), capacity[resource]].map(|amount| resource.show(amount));
        let (host, key) = (&node.description.hostname, resource.key());
        return Some(format!("insufficient {key} on {host}: {free} free, {capacity} requested"));
    }
    let (resource, limit) =
        state.indexes.accounts.quota(owner).exceeded(has.used, Amounts::default(), cost)?;
    let [limit, cost, used] = [limit, cost[resource], has.used[resource]].map(|amount| resource.show(amount));
    Some(format!(
        "quota of {owner} exceeded: {} limit is {limit}, with {cost} requested and {used} in use",
        resource.key()
    ))
}

impl Launch {
    /// Builds the spec of the job that runs a launched task. The job makes only one attempt, because the
    /// external scheduler is responsible for handling failures.
    fn job(&self, task: &ServiceSpec) -> Result<ServiceSpec, ValidationError> {
        let refuse = |reason: &str| error::spec(format!("task {:?}: {reason}", task.name));
        let is_ours =
            |key: &str| key.starts_with("gantry.") && !["gantry.job.timeout", "gantry.class"].contains(&key);
        if let Some((key, _)) = all_labels(task).find(|(key, _)| is_ours(key)) {
            return refuse(&format!(
                "label {key} is not allowed. The only gantry.* labels that this task may have are \
                 gantry.job.timeout and gantry.class"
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
        spec.labels.extend((!self.owner.is_empty()).then(|| (OWNER_LABEL.to_owned(), self.owner.clone())));
        Ok(spec)
    }
}
