//! The working copy of the state that a planning pass modifies.
//!
//! Planner stages edit the draft in turn, and the resulting plan is its diff against the initial state. A
//! task that is created, allocated and scheduled in one pass therefore produces a single change.

use crate::change::Change;
use crate::ids::Ids;
use crate::object::{ClusterNetwork, Object, ObjectRef};
use crate::prefetch_gate::Gate;
use crate::state::{LogStamp, Placement, State};
use crate::table::{Changed, Handle, Keyed, Table};
use crate::unallocated::Unallocated;
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::job::{JobRecord, Run};
use gantry_model::node::Node;
use gantry_model::service::{PortConfig, PublishMode, Service, TaskSpec};
use gantry_model::shared::Shared;
use gantry_model::task::{NetworkAttachment, Task, TaskState, TaskStatus};
use gantry_model::time::Time;
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::volume_standby::VolumeStandby;
use gantry_resources::{RawResource, Resource as _};
use jiff::Timestamp;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Size limits for one plan, as `(number of edits, bytes of job tasks)`. Once either limit is reached, the
/// remaining jobs are deferred to the next plan. This avoids one huge log entry when many jobs are due at the
/// same time.
const PLAN_SIZE_LIMITS: (usize, usize) = (1000, 2 << 20);

/// The result of a planning pass.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Changes to propose as one batch. Empty if the state has converged.
    pub changes: Vec<Change>,
    /// When to plan again even if nothing changes.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    /// Returns whether `time` has passed. If it has not, asks to plan again at that time or earlier.
    pub(crate) fn has_passed(&mut self, now: Timestamp, time: Timestamp) -> bool {
        if now < time {
            self.wake_at = Some(self.wake_at.map_or(time, |other| other.min(time)));
        }
        now >= time
    }
}

/// The state as it will be after the plan.
pub struct Draft<'p> {
    base: &'p State,
    /// The state with all changes so far.
    pub state: State,
    /// The time of the plan.
    pub now: Time,
    /// The plan's time and the lowest log index that it can be committed at.
    moment: LogStamp,
    /// ID generator for new objects.
    pub ids: &'p mut Ids,
    /// Holds updates back until their images are on the nodes.
    pub prefetch: Gate,
    wake_at: Option<Timestamp>,
    edits: usize,
    bytes: usize,
    blocked: HashMap<ServiceId, Unallocated>,
    /// Cache of the most recently used task template, as `(service ID, spec version, template)`.
    template: Option<(ServiceId, u64, Shared<TaskSpec>)>,
}

impl<'p> Draft<'p> {
    /// Creates a draft with no changes.
    pub fn new(base: &'p State, now: Timestamp, ids: &'p mut Ids) -> Self {
        Self {
            base,
            state: base.clone(),
            now: now.into(),
            moment: LogStamp { index: base.index() + 1, now: now.into() },
            ids,
            prefetch: Gate::default(),
            wake_at: None,
            edits: 0,
            bytes: 0,
            blocked: HashMap::new(),
            template: None,
        }
    }

    /// Returns the number of edits so far.
    pub fn edits(&self) -> usize {
        self.edits
    }

    /// Returns whether the plan has reached its size limit.
    pub fn is_full(&self) -> bool {
        self.edits >= PLAN_SIZE_LIMITS.0 || self.bytes >= PLAN_SIZE_LIMITS.1
    }

    /// Creates a job task and counts it toward the plan's size limit.
    pub fn put_work(&mut self, task: Task) {
        self.bytes += serde_json::to_vec(&task).map_or(0, |json| json.len());
        self.put_task(task);
    }

    /// Records why a service's tasks cannot be allocated.
    pub fn block(&mut self, service: &ServiceId, reason: Unallocated) {
        self.blocked.insert(service.clone(), reason);
    }

    /// Returns why a service's tasks cannot be allocated, if they are blocked.
    pub fn blocked(&self, service: &ServiceId) -> Option<&Unallocated> {
        self.blocked.get(service)
    }

    /// Requests another planning pass no later than `at`.
    pub fn wake(&mut self, at: Time) {
        let at = at.timestamp();
        self.wake_at = Some(self.wake_at.map_or(at, |old| old.min(at)));
    }

    /// Returns and clears the requested wakeup time. Calling this after each planner stage shows which stage
    /// requested the wakeup.
    pub fn take_wake(&mut self) -> Option<Timestamp> {
        self.wake_at.take()
    }

    /// Returns whether the deadline `since + span` has passed. If the deadline is still in the future,
    /// schedules a wakeup at the deadline. If `since` is `None`, returns `true`.
    pub fn passed(&mut self, since: Option<Time>, span: Duration) -> bool {
        let Some(end) = since.map(|since| since.after(span)) else { return true };
        if end > self.now {
            self.wake(end);
        }
        end <= self.now
    }

    /// Returns the template shared by a service's new tasks.
    pub fn template(&mut self, service: &Service) -> Shared<TaskSpec> {
        if let Some((id, version, template)) = &self.template
            && (id, *version) == (&service.id, service.spec_version)
        {
            return template.clone();
        }
        let template = Shared::from(template_of(service).into_owned());
        self.template = Some((service.id.clone(), service.spec_version, template.clone()));
        template
    }

    /// Creates a task, or updates a task that has not been assigned to a node yet.
    pub fn put_task(&mut self, task: Task) {
        self.put(Object::Task(Box::new(task)));
    }

    /// Assigns a pending task to a node. If the task has no network attachments yet, it also receives
    /// `attachments`.
    pub fn place(&mut self, task: Handle, node: &NodeId, attachments: Vec<NetworkAttachment>, message: &str) {
        self.edits += 1;
        let placement = Placement { node, attachments, now: self.now, message };
        self.state.place(self.moment.index, task, placement);
    }

    /// Advances a task's desired state. If the task should stop and was never assigned to a node, deletes the
    /// task instead, because no agent knows about the task.
    pub fn desire(&mut self, task: &Task, state: TaskState) {
        let unplaced = task.status.state < TaskState::Assigned;
        if unplaced && state > TaskState::Complete {
            self.delete(ObjectRef::Task(task.id.clone()));
        } else if task.desired_state < state {
            self.edits += 1;
            self.state.desire(&self.moment, &task.id, state);
        }
    }

    /// Sets a task's observed status on behalf of a node that cannot report it.
    pub fn observe(&mut self, task: &TaskId, state: TaskState, message: &str, err: &str) {
        let status = TaskStatus {
            timestamp: Some(self.now),
            state,
            message: message.to_owned(),
            err: err.to_owned(),
            pending_cause: None,
            ..self.state.task(task).map(|task| task.status.clone()).unwrap_or_default()
        };
        self.edits += 1;
        self.state.observe(&self.moment, task, &status);
    }

    /// Updates a service.
    pub fn put_service(&mut self, service: Service) {
        self.put(Object::Service(Box::new(service)));
    }

    /// Creates or updates a resource of a kind that [`Self::finish`] compares.
    pub fn put_resource(&mut self, record: RawResource) {
        self.put(record.into());
    }

    /// Updates a network.
    pub fn put_network(&mut self, network: ClusterNetwork) {
        self.put(Object::Network(Box::new(network)));
    }

    /// Updates a node.
    pub fn put_node(&mut self, node: Node) {
        self.put(Object::Node(Box::new(node)));
    }

    /// Writes a job record unless it is unchanged.
    pub fn put_job(&mut self, job: JobRecord) {
        if self.state.jobs.get(job.key()).is_none_or(|old| **old != job) {
            self.put(Object::Job(Box::new(job)));
        }
    }

    /// Writes a run unless it is unchanged.
    pub fn put_run(&mut self, run: Run) {
        if self.state.run(&run.id).is_none_or(|old| **old != run) {
            self.put(Object::Run(Box::new(run)));
        }
    }

    /// Deletes an object.
    pub fn delete(&mut self, object: ObjectRef) {
        self.edits += 1;
        self.state.delete(self.moment.index, &object);
    }

    fn put(&mut self, object: Object) {
        self.edits += 1;
        self.state.insert(self.moment.index, object);
    }

    /// Converts the draft into a plan by diffing it against the initial state. Task deletions come first
    /// because they free resources for new objects.
    pub fn finish(self) -> Plan {
        let (mut gone, mut changes, mut created) = (Vec::new(), Vec::new(), Vec::new());
        changed(&self.base.nodes, &self.state.nodes, &mut changes, Object::Node);
        changed(&self.base.networks, &self.state.networks, &mut changes, Object::Network);
        changed(&self.base.services, &self.state.services, &mut changes, Object::Service);
        changed(&self.base.jobs, &self.state.jobs, &mut changes, Object::Job);
        changed(&self.base.runs, &self.state.runs, &mut changes, Object::Run);
        for kind in
            [Volume::KIND, VolumeMove::KIND, VolumeStandby::KIND, ClusterVolume::KIND, BackupHistory::KIND]
        {
            for Changed { before, now } in self.state.resources.changes(&self.base.resources, kind) {
                let put = if before.is_some() { Change::replace } else { Change::create };
                changes.extend(match now {
                    Some(record) => Some(put(record.raw.clone().into())),
                    None => before.map(|record| Change::delete(ObjectRef::Resource(record.raw.key()))),
                });
            }
        }
        self.state.tasks.differences(&self.base.tasks, &mut |_, old, new| {
            // The handle may have been freed and given to another task.
            let kept = new.filter(|new| old.is_some_and(|old| old.id == new.id));
            match (old, kept) {
                (Some(old), Some(new)) => task_changes(&mut changes, old, new),
                (Some(old), None) => gone.push(Change::delete(ObjectRef::Task(old.id.clone()))),
                (None, _) => {}
            }
            created.extend(new.filter(|_| kept.is_none()).cloned());
        });
        // Dropping the draft leaves `created` as the sole owner of the new tasks, which avoids cloning them.
        drop(self.state);
        let created = created.into_iter().map(Arc::unwrap_or_clone);
        changes.extend(created.map(|task| Change::create(Object::Task(Box::new(task)))));
        if !gone.is_empty() {
            changes.splice(0..0, gone);
        }
        Plan { changes, wake_at: self.wake_at }
    }
}

/// Builds a service task with no slot or desired state yet.
pub fn new_task(draft: &mut Draft<'_>, service: &Service) -> Task {
    Task {
        id: draft.ids.task(),
        created_at: Some(draft.now),
        updated_at: Some(draft.now),
        spec: draft.template(service),
        spec_version: service.spec_version,
        job_iteration: service.job_status.as_ref().map(|status| status.job_iteration),
        service_id: service.id.clone(),
        service_name: service.spec.name.clone(),
        service_labels: service.spec.labels.clone(),
        status: TaskStatus {
            timestamp: Some(draft.now),
            message: "created".to_owned(),
            ..TaskStatus::default()
        },
        host_ports: host_ports(service),
        ..Task::default()
    }
}

/// Returns a service's host-mode published ports, sorted.
pub fn host_ports(service: &Service) -> Vec<PortConfig> {
    let published = service.spec.ports().iter();
    let mut ports: Vec<PortConfig> =
        published.filter(|port| port.publish_mode == PublishMode::Host).cloned().collect();
    ports.sort_by_key(|port| (port.target_port, port.published_port, port.protocol));
    ports
}

/// Returns a service's task template, using the spec's top-level networks if the template has none.
pub fn template_of(service: &Service) -> Cow<'_, TaskSpec> {
    let template = &service.spec.task_template;
    match service.spec.networks.as_ref().filter(|_| template.networks.is_empty()) {
        Some(networks) => Cow::Owned(TaskSpec { networks: networks.clone(), ..template.clone() }),
        None => Cow::Borrowed(template),
    }
}

/// Appends a change for each object created, updated or deleted in a table.
fn changed<T: Keyed + Clone + PartialEq>(
    base: &Table<T>,
    table: &Table<T>,
    changes: &mut Vec<Change>,
    object: fn(Box<T>) -> Object,
) {
    let object = |of: &Arc<T>| object(Box::new(T::clone(of)));
    changes.extend(table.changes(base).into_iter().filter_map(|Changed { before, now }| {
        match (before, now) {
            (None, Some(now)) => Some(Change::create(object(now))),
            (Some(before), Some(now)) => (before != now).then(|| Change::replace(object(now))),
            (before, None) => Some(Change::delete(object(before?).reference())),
        }
    }));
}

/// Appends the changes that update a task from `old` to `new`. If the task has no node yet, only the leader
/// writes to the task, so one change replaces the whole task. If the task has a node, the agent also writes
/// to the task, so each field is changed separately.
fn task_changes(changes: &mut Vec<Change>, old: &Arc<Task>, new: &Arc<Task>) {
    if old.status.state < TaskState::Assigned {
        if old != new {
            let new = Task { version: old.version, ..new.as_ref().clone() };
            changes.push(Change::replace(Object::Task(Box::new(new))));
        }
        return;
    }
    if old.desired_state != new.desired_state {
        changes.push(Change::Desire { task: new.id.clone(), state: new.desired_state });
    }
    if old.status != new.status {
        changes.push(Change::Status { task: new.id.clone(), status: new.status.clone() });
    }
}
