//! Decision logic of the deployment controller.

mod data;

use super::rollout::Rollout;
use super::service_state::ServiceState;
use super::{faults, is_up_to_date, ports, references, releases, snapshot};
use crate::change::Change;
use crate::draft::Plan;
use crate::edit;
use crate::error::ValidationError;
use crate::ids::Ids;
use crate::object::Object;
use crate::orchestrator;
use crate::resource::Typed;
use crate::state::State;
use crate::table::Keyed as _;
use crate::write::{self, Target};
use gantry_model::id::{ResourceId, ServiceId};
use gantry_model::node::Node;
use gantry_model::operation_status::OperationState;
use gantry_model::service::{PortConfig, Service, ServiceSpec, UpdateState};
use gantry_model::task::{Task, TaskState};
use gantry_rbac::record::{RecordType, User};
use gantry_resources::Resource as _;
use gantry_resources::application::{
    Application, Component, DeploymentStatus, Failure, LABEL_STACK, Recreate, Stage, Write, service_key,
};
use gantry_resources::release::Release;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a task may be unschedulable before the deployment considers its service failed.
const UNSCHEDULABLE_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);
/// How long all services must stay settled before the deployment succeeds. A short period is enough because a
/// broken process usually exits immediately.
const STABLE_PERIOD: SignedDuration = SignedDuration::from_millis(150);
/// Stability period used after a container has failed and restarted.
const RESTARTED_STABLE_PERIOD: SignedDuration = SignedDuration::from_secs(5);
/// How long a service with the Compose lifecycle may stay unhealthy or keep restarting. Applies only to
/// deployments without a deadline.
const RECOVERY_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// If a deployment moves a published port between services, how long to wait for the old service to release
/// the port. After a timeout, writing the new service fails with an error that names the old service.
const PORT_RELEASE_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// Maximum number of services written per batch. Client writes are blocked during a batch.
const MAX_WRITES: usize = 100;
/// How long a deployment that waits for its services may be skipped. This covers what it reads indirectly,
/// such as the networks of a service.
const MAX_SKIP: SignedDuration = SignedDuration::from_secs(5);

/// State machine that drives running deployments. Its memory holds only a cache and timers. After a leader
/// change, the timers start again from zero.
#[derive(Debug, Default)]
pub struct Deployer {
    /// Timers by application ID and generation.
    timers: BTreeMap<(ResourceId, u64), Timers>,
    /// The state of the last planning pass.
    seen: State,
    /// The applications that have a running deployment, an unfinished release or abandoned tasks.
    active: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Timers {
    /// The step that works on data, and when it began.
    stage: Option<(Stage, Timestamp)>,
    /// Time before which a failed step is not repeated.
    retry_at: Option<Timestamp>,
    /// Time at which the wait for ports to be released began.
    ports_held: Option<Timestamp>,
    /// Time at which each service first had an unschedulable task.
    unschedulable: BTreeMap<String, Timestamp>,
    /// Time at which each service became unhealthy or began restarting.
    failing: BTreeMap<String, Timestamp>,
    /// Time at which all services became settled.
    settled: Option<Timestamp>,
    /// Set while the deployment waits for its services, and nothing that it depends on has changed.
    waiting: Option<Waiting>,
}

/// The result of a step that wrote nothing.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    since: Timestamp,
    wake_at: Option<Timestamp>,
}

impl Waiting {
    fn holds_at(self, now: Timestamp) -> bool {
        (self.since..self.since + MAX_SKIP).contains(&now) && self.wake_at.is_none_or(|time| now < time)
    }
}

impl Deployer {
    /// Returns the next deployment step, or the time at which to plan again.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut Ids) -> Plan {
        let seen = std::mem::replace(&mut self.seen, state.clone());
        self.find_active(state, &seen);
        let running = self.active.iter().filter_map(|name| state.resources().get::<Application>(name));
        let running = running.filter_map(|it| Some((it, it.status.running()?)));
        let running: BTreeMap<_, _> =
            running.map(|it| ((it.0.metadata.id.clone(), it.1.generation), it)).collect();
        self.timers.retain(|key, _| running.contains_key(key));
        let mut plan = Plan::default();
        for name in &self.active {
            plan.changes.extend(releases::finish(state, name));
            let abandoned = data::abandoned_tasks(state, name).into_iter();
            plan.changes.extend(abandoned.filter_map(|id| data::removal(state, id)));
        }
        if running.is_empty() {
            return plan;
        }
        let is_affected = affected(&seen, state);
        for (key, (application, status)) in running {
            let timers = self.timers.entry(key).or_default();
            timers.waiting.take_if(|it| !it.holds_at(now) || is_affected(application));
            let mut own = Plan { changes: Vec::new(), wake_at: timers.waiting.and_then(|it| it.wake_at) };
            if plan.changes.is_empty() && timers.waiting.is_none() {
                let mut step = Step {
                    state: state.clone(),
                    status: status.clone(),
                    application,
                    now,
                    ids,
                    plan: &mut own,
                };
                let advanced = step.advance(timers);
                step.write_status(advanced);
                let is_waiting = own.changes.is_empty() && status.stage == Stage::Services;
                timers.waiting = is_waiting.then_some(Waiting { since: now, wake_at: own.wake_at });
            }
            plan.changes.append(&mut own.changes);
            plan.wake_at = plan.wake_at.into_iter().chain(own.wake_at).min();
        }
        plan
    }

    fn find_active(&mut self, state: &State, seen: &State) {
        let (resources, seen) = (state.resources(), seen.resources());
        let written =
            |kind| resources.changes(seen, kind).into_iter().filter_map(|it| Some(&it.now?.raw.metadata));
        self.active.extend(written(Application::KIND).map(|it| it.name.clone()));
        self.active.extend(written(Release::KIND).filter_map(|it| it.labels.get(LABEL_STACK).cloned()));
        self.active.retain(|name| {
            resources.get::<Application>(name).is_some_and(|it| it.status.running().is_some())
                || releases::releases(state, name).iter().any(|it| !it.status.state.is_final())
                || !data::abandoned_tasks(state, name).is_empty()
        });
    }

    /// Returns whether there is nothing to plan until an application or a release is written.
    pub fn is_idle(&self) -> bool {
        self.active.is_empty()
    }
}

/// Returns a function that tells whether a deployment that waits for its services may see a difference
/// between two states. Without it, each report of a task would cost a pass over the tasks of all running
/// deployments.
fn affected<'s>(old: &'s State, new: &'s State) -> impl Fn(Typed<'_, Application>) -> bool + 's {
    let groups = new.indexes.by_service.changes(&old.indexes.by_service);
    let ids = groups.iter().filter_map(|it| ServiceId::parse(it.latest().key()).ok());
    let services = ids.flat_map(|id| [old.service(&id), new.service(&id)]).flatten();
    let names = BTreeSet::from_iter(services.map(|it| it.spec.name.as_str()));
    let placement = |node: Option<&'s Arc<Node>>| node.map(|it| (it.status.state, &it.spec));
    let has_nodes =
        new.nodes().changes(old.nodes()).iter().any(|it| placement(it.before) != placement(it.now));
    move |Typed { metadata, spec, .. }| {
        has_nodes
            || old
                .resources()
                .get::<Application>(&metadata.name)
                .is_none_or(|it| it.metadata.version != metadata.version)
            || spec.services.values().any(|it| names.contains(it.spec.name.as_str()))
            || spec.submitter.as_deref().is_some_and(|user| !is_active(new, user))
    }
}

/// A single deployment step. Its writes and the new status are committed atomically, so a leader change
/// cannot lose or repeat a write.
struct Step<'a> {
    /// The cluster state with this step's earlier writes already applied. Each new write is validated against
    /// this state.
    state: State,
    status: DeploymentStatus,
    application: Typed<'a, Application>,
    now: Timestamp,
    ids: &'a mut Ids,
    plan: &'a mut Plan,
}

impl Step<'_> {
    /// Advances the deployment. The error identifies the service whose write was rejected.
    fn advance(&mut self, timers: &mut Timers) -> Result<(), Failure> {
        let spec = self.application.spec;
        if self.status.stage.replaces_data() {
            self.replace_data(timers);
            return Ok(());
        }
        if let Some(user) = spec.submitter.as_deref().filter(|user| !is_active(&self.state, user)) {
            self.status.state = OperationState::Canceled;
            self.status.error = format!("canceled because user {user} was removed or disabled");
            return Ok(());
        }
        if self.status.stage == Stage::Snapshot {
            self.take_snapshot(timers);
            return Ok(());
        }
        if self.status.stage == Stage::ReleasePorts {
            // A fault that the release has dropped must not hold up its rollout.
            if let Some(wanted) = &spec.faults {
                self.extend(faults::remove_others(&self.state, &self.application.metadata.name, wanted));
            }
            self.set_ports(&spec.port_moves.release)?;
            self.status.stage = Stage::AcquirePorts;
        }
        // Each stage writes in a separate batch, because a second write to a service would expect a stale
        // version.
        if self.status.stage == Stage::AcquirePorts && self.plan.changes.is_empty() {
            if ports::are_held(&self.state, &spec.port_moves)
                && !self.has_passed(*timers.ports_held.get_or_insert(self.now) + PORT_RELEASE_TIMEOUT)
            {
                return Ok(());
            }
            self.set_ports(&spec.port_moves.acquire)?;
            self.remove(&spec.remove_first)?;
            self.status.stage = Stage::Services;
        }
        // Unchanged services need no write, so their dependents can proceed in the same step.
        while self.plan.changes.is_empty() && self.status.state == OperationState::Running {
            let applied = self.status.applied.len();
            self.advance_services(timers)?;
            if self.status.applied.len() == applied {
                break;
            }
        }
        Ok(())
    }

    fn advance_services(&mut self, timers: &mut Timers) -> Result<(), Failure> {
        let (spec, status) = (self.application.spec, self.status.clone());
        let mut rollout = Rollout::new(&self.state, spec, &status);
        let is_stuck = |key: &str| {
            status.applied.contains(key) && rollout.services.get(key).is_some_and(|it| it.is_unschedulable)
        };
        timers.unschedulable.retain(|key, _| is_stuck(key));
        for key in status.applied.iter().filter(|key| is_stuck(key)) {
            timers.unschedulable.entry(key.clone()).or_insert(self.now);
        }
        for (key, since) in &timers.unschedulable {
            if let Some(service) = rollout
                .services
                .get_mut(key.as_str())
                .filter(|_| self.has_passed(*since + UNSCHEDULABLE_TIMEOUT))
            {
                service.verdict.get_or_insert(
                    "no node can currently run the service. The service will start when a suitable node \
                     becomes available",
                );
            }
        }
        self.time_out_failing(&mut rollout, timers);

        let due = rollout.due();
        for key in &due {
            let (wanted, current) = (spec.services.get(*key), rollout.services.get(key));
            let is_started = wanted.zip(current).is_some_and(|(wanted, it)| self.start_stopped(wanted, it));
            let current = current.filter(|_| !is_started);
            let is_needed = rollout.follows_change(key) || current.is_some_and(ServiceState::needs_restart);
            if let Some(wanted) = wanted.filter(|_| self.plan.changes.len() < MAX_WRITES) {
                let needs_start = current.is_some_and(ServiceState::needs_start);
                let has_companion = wanted.spec.task_template.companions().next().is_some();
                let force = match wanted.recreate {
                    _ if wanted.spec.is_stopped() => None,
                    Recreate::Always => Some(Force::Recreate),
                    policy if needs_start || policy == Recreate::Restart => Some(Force::Restart),
                    policy if !policy.applies(is_needed) => None,
                    // A rolling update would not spare these any downtime.
                    _ if has_companion || self.is_stopped(&wanted.spec) => Some(Force::Restart),
                    _ => Some(Force::Recreate),
                };
                self.apply_service(key, wanted, force).map_err(|error| refusal(key, &error))?;
            }
        }
        let unfinished = rollout.unfinished();
        let has_restarted =
            |key: &String| rollout.services.get(key.as_str()).is_some_and(ServiceState::has_restarted);
        let stable_period =
            if status.changed.iter().any(has_restarted) { RESTARTED_STABLE_PERIOD } else { STABLE_PERIOD };
        if !unfinished.is_empty() {
            timers.settled = None;
            if due.is_empty() && spec.deadline.is_some_and(|deadline| self.has_passed(deadline)) {
                self.status.error = format!("timed out waiting for {}", unfinished.join(", "));
                self.end(&rollout, OperationState::Failed);
            }
        } else if !rollout.failures().is_empty() {
            self.end(&rollout, OperationState::Failed);
        } else if status.changed.is_empty()
            || self.has_passed(*timers.settled.get_or_insert(self.now) + stable_period)
        {
            self.remove(&spec.remove_last)?;
            self.end(&rollout, OperationState::Succeeded);
            if let Err(error) = self.start_faults() {
                (self.status.state, self.status.error) = (OperationState::Failed, error.to_string());
            }
        }
        Ok(())
    }

    fn start_faults(&mut self) -> Result<(), ValidationError> {
        let Typed { metadata, spec, .. } = self.application;
        let wanted = spec.faults.as_deref().unwrap_or_default();
        for new in faults::new_faults(&self.state, &metadata.name, wanted)? {
            let mut resource = crate::fault::resource(new);
            (resource.metadata.id, resource.metadata.owner) =
                (self.ids.resource(), faults::owner(&metadata.name));
            self.push(Change::create(resource.into()))?;
            self.status.started_faults.push(new.name.clone());
        }
        Ok(())
    }

    /// Marks the services that did not recover in time as failed, leaving their containers untouched.
    fn time_out_failing(&mut self, rollout: &mut Rollout<'_>, timers: &mut Timers) {
        for (key, service) in &mut rollout.services {
            // A crash-looping service looks healthy between crashes, which must not reset the timer.
            let verdict = service.timeout_verdict();
            if !self.status.applied.contains(*key) || (verdict.is_none() && !service.has_restarted()) {
                timers.failing.remove(*key);
                continue;
            }
            let since = *timers.failing.entry((*key).to_owned()).or_insert(self.now);
            let deadline = self.application.spec.deadline.unwrap_or(since + RECOVERY_TIMEOUT);
            if verdict.is_some()
                && !service.is_settled()
                && service.failure().is_none()
                && self.has_passed(deadline)
            {
                service.verdict = verdict;
            }
        }
    }

    fn end(&mut self, rollout: &Rollout<'_>, state: OperationState) {
        rollout.report(&self.state, &mut self.status, self.now);
        (self.status.state, self.status.failures) = (state, rollout.failures());
        if self.status.error.is_empty() {
            let runs =
                |key: &String| rollout.services.get(key.as_str()).is_some_and(|service| service.running > 0);
            (self.status.not_updated, self.status.not_started) =
                rollout.waiting().map(str::to_owned).partition(runs);
        }
    }

    fn is_stopped(&self, wanted: &ServiceSpec) -> bool {
        self.state.service_named(&wanted.name).is_some_and(|old| old.spec.is_stopped())
    }

    /// Starts a service's stopped replicas one by one, where forcing an update would restart the running ones
    /// too. Returns `false` if it leaves them to an update.
    fn start_stopped(&mut self, wanted: &Component, current: &ServiceState) -> bool {
        let Some(old) = self.state.service_named(&wanted.spec.name) else { return false };
        let changes = if old.spec.is_stateful() {
            // A member whose task is removed gets a new one.
            let stopped = self.state.tasks_of_service(&old.id).filter(|task| task.is_stopped_by_user());
            stopped.map(|task| Change::Desire { task: task.id.clone(), state: TaskState::Remove }).collect()
        } else if current.is_partly_stopped() && self.keeps_tasks(wanted, old) {
            orchestrator::start_stopped(&self.state, old, self.now, self.ids)
        } else {
            return false;
        };
        self.extend(changes);
        true
    }

    /// Returns whether deploying `wanted` replaces none of the tasks of `old`. It may scale the service.
    fn keeps_tasks(&self, wanted: &Component, old: &Service) -> bool {
        let spec = match wanted.write {
            Write::Scale(_) => scaled(&old.spec, &wanted.spec),
            _ => wanted.spec.clone(),
        };
        !matches!(wanted.recreate, Recreate::Always | Recreate::Restart)
            && !matches!(wanted.write, Write::Replace(_))
            && !wanted.spec.is_stopped()
            && old.staged_update.is_none()
            && is_up_to_date(&self.state, &old.spec, &ServiceSpec { mode: old.spec.mode, ..spec })
    }

    /// Creates or updates a service unless it is already up to date.
    fn apply_service(
        &mut self,
        key: &str,
        wanted: &Component,
        force: Option<Force>,
    ) -> Result<(), ValidationError> {
        let old = self.state.service_named(&wanted.spec.name).cloned();
        let mut spec = wanted.spec.clone();
        match (&wanted.write, old) {
            (Write::Update(id) | Write::Scale(id), Some(old)) if old.id == *id => {
                if matches!(wanted.write, Write::Scale(_)) {
                    spec = scaled(&old.spec, &spec);
                }
                // The restored release may be the candidate, which must not keep waiting for promotion.
                let ends_staging = self.application.spec.is_rollback && old.staged_update.is_some();
                if force.is_none() && !ends_staging && is_up_to_date(&self.state, &old.spec, &spec) {
                    self.status.applied.insert(key.to_owned());
                    // An earlier deployment's update to this spec is still in progress and may fail.
                    if old.update_status.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
                    {
                        self.status.changed.insert(key.to_owned());
                    }
                    return self.renew_credentials(&old, &wanted.spec);
                }
                // Carry the counter over: Compose files do not contain it, and changing it replaces all
                // tasks.
                spec.task_template.force_update =
                    old.spec.task_template.force_update.wrapping_add(force.is_some().into());
                self.update(&old, spec, force)?;
            }
            (Write::Replace(id), Some(old)) if old.id == *id => {
                self.push(write::removal(&old)?)?;
                self.create(spec)?;
            }
            (Write::Create | Write::Replace(_), None) => self.create(spec)?,
            (_, old) => {
                let action = if old.is_some() { "created" } else { "removed" };
                return Err(ValidationError::Precondition(format!(
                    "another client {action} service {} during the deployment. Deploy the application again",
                    spec.name
                )));
            }
        }
        self.status.applied.insert(key.to_owned());
        self.status.changed.insert(key.to_owned());
        Ok(())
    }

    /// Gives an unchanged service new registry credentials for its later tasks, and keeps the running ones.
    fn renew_credentials(&mut self, old: &Service, wanted: &ServiceSpec) -> Result<(), ValidationError> {
        let credentials = |spec: &ServiceSpec| spec.task_template.container_spec.as_ref()?.pull_auth.clone();
        let Some(new) = credentials(wanted).filter(|new| credentials(&old.spec).as_ref() != Some(new)) else {
            return Ok(());
        };
        // A task of another version counts as current only while it has the same template.
        let is_other =
            |task: &Arc<Task>| task.spec_version != old.spec_version && !task.status.state.is_terminal();
        if old.staged_update.is_some() || self.state.tasks_of_service(&old.id).any(is_other) {
            return Ok(());
        }
        let mut service = Box::new(old.clone());
        service.spec.task_template.container_spec.iter_mut().for_each(|it| it.pull_auth = Some(new.clone()));
        self.push(Change::replace(Object::Service(service)))
    }

    fn create(&mut self, spec: ServiceSpec) -> Result<(), ValidationError> {
        let target = Target::New(self.ids.service());
        self.push(Change::create(Object::Service(self.written(target, spec)?)))
    }

    fn update(
        &mut self,
        old: &Service,
        mut spec: ServiceSpec,
        force: Option<Force>,
    ) -> Result<(), ValidationError> {
        edit::inherit_pull_auth(&mut spec, Some(&old.spec));
        let target = match self.application.spec.is_rollback {
            true => Target::Rollback(old),
            false => Target::Existing(old, old.version),
        };
        let mut service = self.written(target, spec)?;
        if force == Some(Force::Restart) {
            service.restarts = old.restarts.saturating_add(1);
        }
        self.push(Change::replace(Object::Service(service)))
    }

    fn written(&self, target: Target<'_>, spec: ServiceSpec) -> Result<Box<Service>, ValidationError> {
        references::check_pinned(&self.state, &spec)?;
        let service = write::service(&self.state, target, spec, self.now)?;
        Ok(Box::new(Service { trace: self.application.spec.trace.clone(), ..service }))
    }

    fn set_ports(&mut self, services: &BTreeMap<ServiceId, Vec<PortConfig>>) -> Result<(), Failure> {
        for (id, wanted) in services {
            let Some(old) = self.state.service(id).cloned() else { continue };
            let refused = |error: ValidationError| refusal(service_key(&old.spec), &error);
            let target = Target::Existing(&old, old.version);
            let mut moved = self.written(target, ports::with_ports(&old.spec, wanted)).map_err(refused)?;
            // Update the rollback spec too, because the old ports will belong to another service.
            if let Some(previous) = &mut moved.previous_spec {
                **previous = ports::with_ports(previous, wanted);
            }
            if let Some(staged) = &mut moved.staged_update {
                staged.stable_spec = ports::with_ports(&staged.stable_spec, wanted);
            }
            self.push(Change::replace(Object::Service(moved))).map_err(refused)?;
        }
        Ok(())
    }

    fn remove(&mut self, services: &[ServiceId]) -> Result<(), Failure> {
        for id in services {
            let Some(old) = self.state.service(id).cloned() else { continue };
            let removed = write::removal(&old).and_then(|change| self.push(change));
            removed.map_err(|error| refusal(service_key(&old.spec), &error))?;
        }
        Ok(())
    }

    fn push(&mut self, change: Change) -> Result<(), ValidationError> {
        self.state = self.state.preview(self.now, std::slice::from_ref(&change))?;
        self.plan.changes.push(change);
        Ok(())
    }

    /// Adds changes that are expected to be valid. If the store rejects them, the controller reports the
    /// error.
    fn extend(&mut self, changes: Vec<Change>) {
        if let Ok(next) = self.state.preview(self.now, &changes) {
            self.state = next;
        }
        self.plan.changes.extend(changes);
    }

    /// Returns whether `time` has passed. If `time` is still in the future, schedules the next plan for no
    /// later than `time`.
    fn has_passed(&mut self, time: Timestamp) -> bool {
        self.plan.has_passed(self.now, time)
    }

    fn write_status(mut self, advanced: Result<(), Failure>) {
        if let Err(refusal) = advanced {
            (self.status.state, self.status.failures) = (OperationState::Failed, vec![refusal]);
        }
        if self.status.state == OperationState::Failed
            && self.status.has_swapped
            && !self.status.stage.replaces_data()
        {
            let undo = snapshot::unfinished_rollback(&self.state, &self.application.metadata.name);
            let error = Some(std::mem::take(&mut self.status.error)).filter(|error| !error.is_empty());
            self.status.error = Vec::from_iter(error.into_iter().chain(undo)).join("; ");
        }
        if self.application.status.running() == Some(&self.status) {
            return;
        }
        let mut status = self.application.status.clone();
        status.deployments.pop();
        status.deployments.push(self.status.clone());
        self.extend(vec![Change::replace(self.application.raw.with_status(&status).into())]);
        if self.status.state == OperationState::Running {
            return;
        }
        // Finish the release in the same batch, so that clients see both complete together.
        self.extend(releases::finish(&self.state, &self.application.metadata.name));
        // Do this last, so the secrets of a newly expired release are removed along with the release.
        let Typed { metadata, spec, .. } = self.application;
        if self.status.state == OperationState::Succeeded && spec.prune && !self.status.changed.is_empty() {
            self.extend(releases::remove_unused_data(&self.state, &metadata.name));
        }
    }
}

/// How a deployment replaces tasks whose template may be unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Force {
    /// The new tasks take over the containers, if the rest of the template allows it.
    Restart,
    /// The new tasks get new containers.
    Recreate,
}

/// Returns `stored` with the replica count of `wanted`, and stopped if `wanted` is.
fn scaled(stored: &ServiceSpec, wanted: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: wanted.mode, ..stored.clone() };
    spec.task_template.placement.is_stopped = wanted.task_template.placement.is_stopped;
    spec
}

fn is_active(state: &State, user: &str) -> bool {
    let entry = state.rbac().get(&User::key(user));
    entry.and_then(|entry| User::from_record(&entry.record)).is_some_and(|user| !user.disabled)
}

fn refusal(service: &str, error: &ValidationError) -> Failure {
    Failure { service: service.to_owned(), reason: error.to_string(), ..Failure::default() }
}
