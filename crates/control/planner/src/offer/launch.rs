//! A launch: the leader checks the tasks of a scheduler against the present state, and takes all of them or none.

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

/// The most tasks of one launch. They are one entry of the log.
const MAX_TASKS: usize = 100;
/// A task is lost if somebody else has got its room, and none comes free on its node within this time.
const DEADLINE: &str = "20s";
/// How long the end of a task waits for its scheduler.
const RETENTION: &str = "24h";

/// The tasks that a scheduler wants to run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Launch {
    /// The name of the scheduler.
    pub scheduler: String,
    /// To whom the tasks belong; may be empty.
    pub owner: String,
    /// The node of the offer. Without one, the tasks wait for their owner's turn on any node.
    pub node: Option<NodeId>,
    /// Their names, labels and templates.
    pub tasks: Vec<ServiceSpec>,
}

/// The changes that make a job and its run for each task.
pub fn launch(
    state: &State,
    wanted: &Launch,
    now: Timestamp,
    ids: &mut Ids,
) -> Result<Vec<Change>, ValidationError> {
    check_names(&wanted.scheduler, &wanted.owner).or_else(error::spec)?;
    if !(1..=MAX_TASKS).contains(&wanted.tasks.len()) {
        return error::spec(format!("expected from 1 to {MAX_TASKS} tasks"));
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
                    "task {} can't run on {host}: {reason}",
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

/// Why the tasks do not fit together, into the node or into the quota.
fn shortage(state: &State, owner: &str, node: &Node, capacity: Amounts, cost: Amounts) -> Option<String> {
    let has = Capacity::new(state, owner);
    let free = has.on(node).unwrap_or_default();
    if let Some(resource) =
        Resource::ALL.into_iter().find(|&resource| capacity[resource] > free[resource].max(0))
    {
        let [free, capacity] =
            [free[resource].max(0), capacity[resource]].map(|amount| resource.show(amount));
        let (host, key) = (&node.description.hostname, resource.key());
        return Some(format!("the free {key} of {host} is {free}, and the tasks ask for {capacity}"));
    }
    let (resource, limit) =
        state.indexes.accounts.quota(owner).exceeded(has.used, Amounts::default(), cost)?;
    let [limit, cost, used] = [limit, cost[resource], has.used[resource]].map(|amount| resource.show(amount));
    Some(format!(
        "the quota of {owner} for {} is {limit}: the tasks ask for {cost}, and others hold {used}",
        resource.key()
    ))
}

impl Launch {
    /// The job that stands for a task. It has one attempt, because the scheduler decides what follows a failure.
    fn job(&self, task: &ServiceSpec) -> Result<ServiceSpec, ValidationError> {
        let refuse = |reason: &str| error::spec(format!("task {:?}: {reason}", task.name));
        let is_ours =
            |key: &str| key.starts_with("gantry.") && !["gantry.job.timeout", "gantry.class"].contains(&key);
        if let Some((key, _)) = all_labels(task).find(|(key, _)| is_ours(key)) {
            return refuse(&format!("label {key}: a task can only have gantry.job.timeout and gantry.class"));
        }
        if task.name.is_empty() {
            return refuse("it needs a name");
        }
        let (name, mode) = (job_name(&self.scheduler, &task.name), ServiceMode::Replicated { replicas: 1 });
        let mut spec = ServiceSpec { name, mode, ..task.clone() };
        let resources = &mut spec.task_template.resources;
        let Some(reserved) =
            resources.reservations.as_ref().filter(|has| has.nano_cpus > 0 || has.memory_bytes > 0)
        else {
            return refuse("it must reserve processors or memory in TaskTemplate.Resources.Reservations");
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
