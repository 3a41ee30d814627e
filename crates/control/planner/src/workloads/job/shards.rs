//! Reconciles the shards of a run. Each shard has at most one task at a time. A finished task is recorded as
//! an attempt and deleted in the same batch.

use super::{Job, scheduler_of};
use crate::constraint::Constraints;
use crate::draft::{Draft, new_task};
use crate::eligibility::{Eligibility, Fitness, eligibility, fitness, is_lost};
use crate::index::{is_placed, wanted};
use crate::object::ObjectRef;
use crate::state::State;
use crate::status::serves;
use gantry_model::backoff::Backoff;
use gantry_model::duration;
use gantry_model::id::NodeId;
use gantry_model::job::{Attempt, AttemptState, JobSpec, ResidentCall, Run, RunState, Shard, WorkItem};
use gantry_model::service::TaskSpec;
use gantry_model::task::{Task, TaskState};
use gantry_model::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Cap on the exponential retry backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(60 * 60);
/// Lower bound on how long a shard of a started run may stay pending before the shard fails. A pending shard
/// is waiting for a node, an image or a resident container. The actual timeout is this value or the job's
/// deadline, whichever is longer.
const MIN_PENDING_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// Number of interruptions after which a shard fails. Bounds the attempt records in the store.
const MAX_INTERRUPTIONS: usize = 100;
/// Maximum length of a stored task error, in characters.
const MAX_REASON_LEN: usize = 500;
const NO_HOST: &str = "no resident container is ready and idle";

/// Returns a run's current tasks by shard index.
pub(super) fn tasks(state: &State, run: &Run) -> BTreeMap<usize, Arc<Task>> {
    let present = state.tasks_and_calls(&run.job_id).filter(|task| task.desired_state != TaskState::Remove);
    let shard = |task: &Task| Some(task.work.as_ref().filter(|work| work.run == run.number)?.shard);
    present.filter_map(|task| Some((shard(task)?, Arc::clone(task)))).collect()
}

/// Starts a queued run.
pub(super) fn start(draft: &mut Draft<'_>, job: &Job<'_>, run: Run) {
    advance(draft, job, Run { state: RunState::Running, started_at: Some(draft.now.timestamp()), ..run });
}

/// Records finished attempts, starts new ones, and finishes the run when no work remains.
pub(super) fn advance(draft: &mut Draft<'_>, job: &Job<'_>, mut run: Run) {
    let Ok(constraints) = Constraints::from_placement(&job.service.spec.task_template.placement) else {
        return;
    };
    if job.spec.is_stopped() && run.state == RunState::Running {
        (run.state, run.reason) = (RunState::Stopping, "the service is stopped".to_owned());
    }
    let has_begun = has_begun(&draft.state, &run);
    let mut going = RunReconciler { draft, job, constraints, run, has_begun };
    for (shard, task) in tasks(&going.draft.state, &going.run) {
        if let Some(ended) = going.watch(shard, &task)
            && let Some(shard) = going.run.shards.get_mut(shard)
        {
            shard.attempts.push(ended);
        }
    }
    if going.run.state == RunState::Running {
        going.fill();
    }
    going.conclude();
}

/// State for reconciling one run in a planning pass.
struct RunReconciler<'g, 'p> {
    draft: &'g mut Draft<'p>,
    job: &'g Job<'g>,
    constraints: Constraints,
    run: Run,
    has_begun: bool,
}

impl RunReconciler<'_, '_> {
    /// Stops a shard's task if the task must not continue. Returns the attempt record if the attempt has
    /// ended.
    fn watch(&mut self, number: usize, task: &Task) -> Option<Attempt> {
        let spec = &self.job.spec;
        let fitness = fitness(self.draft, task, &self.constraints);
        if task.status.state.is_terminal() {
            self.draft.delete(ObjectRef::Task(task.id.clone()));
            return Some(self.ended(number, task, fitness));
        }
        if wanted(task) {
            self.run.shards.get_mut(number)?.verdict = self.verdict(task);
        }
        let has_failed = self.run.shards.get(number)?.verdict.is_some();
        // No agent will report these tasks as exited. A singleton must wait for its lease to expire.
        if fitness == Fitness::Lost && !task.needs_lease() || has_failed && !is_placed(task) {
            self.draft.desire(task, TaskState::Remove);
            return Some(self.ended(number, task, fitness));
        }
        // A task that cannot fail over is allowed to finish on a drained node.
        let moves = fitness == Fitness::Unwanted && spec.failover && !spec.each_node && task.call().is_none();
        let is_in_vain = !is_placed(task)
            && (task.spec_version != self.job.service.spec_version || self.is_out(&task.node_id));
        if self.run.state == RunState::Stopping || has_failed || moves || is_in_vain {
            self.draft.desire(task, TaskState::Shutdown);
        }
        None
    }

    /// Returns the failure reason if an unfinished task has timed out.
    fn verdict(&mut self, task: &Task) -> Option<String> {
        let timeout = self.job.spec.timeout;
        if task.running_at.is_some() {
            let is_late = !timeout.is_zero() && self.draft.passed(task.running_at, timeout);
            return is_late.then(|| format!("timed out after {}", duration::format(timeout)));
        }
        let reason = if is_placed(task) {
            "the assigned node did not finish preparing the task"
        } else {
            &task.status.err
        };
        self.given_up(task.created_at, reason)
    }

    /// If a shard has been pending for too long, returns the reason for failing the shard. If the run has not
    /// started at all, returns `None`, because such a run is marked as missed instead.
    fn given_up(&mut self, since: Option<Time>, reason: &str) -> Option<String> {
        let limit = self.job.spec.deadline.max(MIN_PENDING_TIMEOUT);
        (self.has_begun && self.draft.passed(since, limit))
            .then(|| format!("did not start within {}: {reason}", duration::format(limit)))
    }

    /// Builds the attempt record for a finished or abandoned task, including the reason if the managers
    /// stopped it.
    fn ended(&mut self, number: usize, task: &Task, fitness: Fitness) -> Attempt {
        let mut attempt = attempt(&self.draft.state, task);
        attempt.ended_at.get_or_insert(self.draft.now.timestamp());
        let verdict = self.run.shards.get_mut(number).and_then(|shard| shard.verdict.take());
        let reason = match (task.status.state, verdict) {
            (TaskState::Complete | TaskState::Failed | TaskState::Rejected, _) => return attempt,
            (_, Some(reason)) => return Attempt { state: AttemptState::Failed, reason, ..attempt },
            (state, None) if !state.is_terminal() => "its node is not responding",
            _ if !attempt.reason.is_empty() => return attempt,
            _ if self.run.state == RunState::Stopping => &self.run.reason,
            _ if fitness == Fitness::Fit && task.spec.reserved().is_some() => {
                match self.draft.state.indexes.accounts.are_used() {
                    true => "preempted by a higher-priority job or another owner's workload",
                    false => "preempted by a higher-priority job",
                }
            }
            _ => "evicted from its node",
        };
        Attempt { state: AttemptState::Interrupted, reason: reason.to_owned(), ..attempt }
    }

    /// Returns whether a shard is pinned to a node that is ineligible or lost.
    fn is_out(&mut self, node: &NodeId) -> bool {
        let known = self.draft.state.node(node);
        let is_closed = known
            .is_none_or(|node| eligibility(node, self.job.service, &self.constraints) == Eligibility::Closed);
        !node.is_empty() && (is_closed || is_lost(self.draft, node))
    }

    /// Creates tasks for the shards that need one, up to the job's parallelism.
    fn fill(&mut self) {
        if self.run.shards.is_empty() {
            self.run.shards = self.dealt();
        }
        let spec = &self.job.spec;
        let present = tasks(&self.draft.state, &self.run);
        let all = if spec.parallel == 0 { usize::MAX } else { spec.parallel.saturating_sub(present.len()) };
        let (mut capacity, mut hosts) = (all, self.free_hosts());
        let last_end = self.run.attempts().filter_map(|attempt| attempt.ended_at).max().map(Time::from);
        for number in (0..self.run.shards.len()).filter(|number| !present.contains_key(number)) {
            let shard = &self.run.shards[number];
            let (node, since) = (shard.node_id.clone(), shard.attempts.last().and_then(|last| last.ended_at));
            if !pause(spec, shard)
                .is_some_and(|pause| pause.is_zero() || self.draft.passed(since.map(Time::from), pause))
            {
                continue;
            }
            let host = hosts.iter().position(|host| node.is_empty() || host.node_id == node);
            let failure = match host {
                _ if self.is_out(&node) => Some("its node is not available".to_owned()),
                None if spec.resident.is_some() && present.is_empty() && capacity == all => {
                    self.given_up(last_end, NO_HOST)
                }
                _ => None,
            };
            if let Some(reason) = failure {
                let ended_at = Some(self.draft.now.timestamp());
                self.run.shards[number].attempts.push(Attempt {
                    state: AttemptState::Failed,
                    reason,
                    ended_at,
                    ..Attempt::default()
                });
            } else if capacity > 0 && !self.draft.is_full() && host.is_some() == spec.resident.is_some() {
                capacity -= 1;
                let host = host.map(|place| hosts.remove(place));
                self.put_task(number, host.as_deref());
            }
        }
    }

    fn dealt(&self) -> Vec<Shard> {
        if !self.job.spec.each_node {
            return self.job.spec.shards.clone();
        }
        let nodes = self.draft.state.nodes().sorted().into_iter();
        let mut shards: Vec<Shard> = nodes
            .filter(|node| eligibility(node, self.job.service, &self.constraints) == Eligibility::Open)
            .map(|node| Shard {
                name: node.description.hostname.clone(),
                node_id: node.id.clone(),
                ..Shard::default()
            })
            .collect();
        shards.sort_by(|a, b| a.name.cmp(&b.name));
        shards
    }

    /// Returns a resident job's idle containers.
    fn free_hosts(&self) -> Vec<Arc<Task>> {
        let state = &self.draft.state;
        let all = || state.tasks_and_calls(&self.run.job_id);
        let busy: BTreeSet<_> = all().filter_map(|task| Some(&task.call()?.host)).collect();
        let is_free =
            |task: &&Arc<Task>| !task.is_in_run() && serves(state, task) && !busy.contains(&task.id);
        let mut free: Vec<Arc<Task>> = all().filter(is_free).cloned().collect();
        free.sort_unstable_by(|a, b| (a.slot, &a.id).cmp(&(b.slot, &b.id)));
        free
    }

    fn put_task(&mut self, number: usize, host: Option<&Task>) {
        let (spec, shard) = (&self.job.spec, &self.run.shards[number]);
        let work = WorkItem {
            run: self.run.number,
            due: self.run.due,
            shard: number,
            shards: self.run.shards.len(),
            name: shard.name.clone(),
            parameter: shard.parameter.clone(),
            attempt: shard.attempts.len() + 1,
            priority: spec.priority,
            yields: (spec.failover || scheduler_of(&self.job.service.spec).is_some())
                && host.is_none()
                && self.job.service.spec.task_template.reserved().is_some(),
            call: host
                .zip(spec.resident.clone())
                .map(|(host, by)| ResidentCall { host: host.id.clone(), by }),
        };
        let mut task = Task {
            slot: if spec.each_node { 0 } else { number as u64 + 1 },
            node_id: shard.node_id.clone(),
            desired_state: TaskState::Complete,
            work: Some(Box::new(work)),
            ..new_task(self.draft, self.job.service)
        };
        // Nodes do not need the job settings, and the webhook URL may be secret.
        task.service_labels.retain(|key, _| !key.starts_with(gantry_model::job::PREFIX));
        if let Some(host) = host {
            task.spec = TaskSpec { singleton: host.spec.singleton, ..TaskSpec::default() }.into();
            task.host_ports.clear();
            task.node_id.clone_from(&host.node_id);
            task.status.state = TaskState::Assigned;
        }
        self.run.tasks += 1;
        self.draft.put_work(task);
    }

    /// Stores the run, marking it finished if no work remains.
    fn conclude(self) {
        let Self { draft, job, run, .. } = self;
        let present = tasks(&draft.state, &run);
        let is_over = present.is_empty() && run.shards.iter().all(|shard| pause(&job.spec, shard).is_none());
        if run.state == RunState::Stopping && present.is_empty() {
            let reason = run.reason.clone();
            job.end(draft, run, RunState::Stopped, reason);
        } else if is_over && !run.shards.is_empty() {
            match failure(&run) {
                Some(reason) => job.end(draft, run, RunState::Failed, reason),
                None => job.end(draft, run, RunState::Succeeded, String::new()),
            }
        } else if !has_begun(&draft.state, &run) && job.is_overdue(draft, &run) {
            let cause = pending_reason(&draft.state, &run).unwrap_or_default();
            present.values().for_each(|task| draft.desire(task, TaskState::Remove));
            job.miss(draft, run, &cause);
        } else {
            draft.put_run(run);
        }
    }
}

/// Returns whether any of a run's shards has been scheduled.
pub(super) fn has_begun(state: &State, run: &Run) -> bool {
    run.attempts().next().is_some() || tasks(state, run).values().any(|task| is_placed(task))
}

/// If a started run has no task on any node, returns the reason. If a task is assigned to a node, or if the
/// run is only waiting for a retry, returns `None`.
pub(super) fn pending_reason(state: &State, run: &Run) -> Option<String> {
    let present = tasks(state, run);
    match present.values().next() {
        _ if present.values().any(|task| is_placed(task)) => None,
        Some(task) => Some(task.status.err.clone()),
        None if run.shards.is_empty() => Some("no suitable node".to_owned()),
        None if retry(state, run).is_some() => None,
        None => Some(format!("{NO_HOST} (see: gantry service ps {})", run.job)),
    }
}

/// If a run has no tasks because it is waiting for a retry, returns a message with the last error and the
/// time of the retry.
pub(super) fn retry(state: &State, run: &Run) -> Option<String> {
    let job = Job::from_service(state, state.service(&run.job_id).filter(|_| tasks(state, run).is_empty())?)?;
    let pauses = run.shards.iter().filter_map(|shard| {
        let (last, pause) =
            (shard.attempts.last()?, pause(&job.spec, shard).filter(|pause| !pause.is_zero())?);
        Some((Time::from(last.ended_at?).after(pause).timestamp(), &last.reason))
    });
    pauses.min().map(|(time, reason)| format!("{reason}; retrying at {time:.0}"))
}

/// Returns the backoff before a shard's next attempt, or `None` if there will be none.
fn pause(spec: &JobSpec, shard: &Shard) -> Option<Duration> {
    let is_excused = |attempt: &Attempt| attempt.state == AttemptState::Interrupted && spec.failover;
    let excused = shard.attempts.iter().filter(|attempt| is_excused(attempt)).count();
    let failed = shard.attempts.len() - excused;
    if shard.has_succeeded() || failed > spec.retries || excused >= MAX_INTERRUPTIONS {
        return None;
    }
    if shard.attempts.last().is_none_or(is_excused) {
        return Some(Duration::ZERO);
    }
    Some(
        Backoff { initial: spec.backoff, max: MAX_BACKOFF.max(spec.backoff) }
            .delay(u32::try_from(failed - 1).unwrap_or(u32::MAX)),
    )
}

/// Returns the failure reason of a finished run, or `None` if all shards succeeded.
fn failure(run: &Run) -> Option<String> {
    let mut failed = run.shards.iter().filter(|shard| !shard.has_succeeded());
    let first = failed.next()?;
    let reason = first.attempts.last().map(|last| last.reason.clone()).unwrap_or_default();
    Some(match failed.count() {
        _ if run.shards.len() == 1 => reason,
        0 => format!("shard {}: {reason}", first.name),
        more => format!("shard {} and {more} more: {reason}", first.name),
    })
}

/// Converts a task's status to an attempt record.
pub(super) fn attempt(state: &State, task: &Task) -> Attempt {
    let status = &task.status;
    let code =
        status.container_status.as_ref().map(|container| container.exit_code).filter(|code| *code != 0);
    let (outcome, exit_code) = match status.state {
        TaskState::Running => (AttemptState::Running, None),
        TaskState::Complete => (AttemptState::Succeeded, Some(0)),
        TaskState::Failed | TaskState::Rejected => (AttemptState::Failed, code),
        ended if ended.is_terminal() => (AttemptState::Interrupted, code),
        _ => (AttemptState::Pending, None),
    };
    let node_id = if is_placed(task) { task.node_id.clone() } else { NodeId::default() };
    // A short-lived process may exit without ever being reported as running.
    let started_at = task.running_at.or(task.ended_at.filter(|_| exit_code.is_some()));
    Attempt {
        task_id: task.id.clone(),
        node: state.hostname(&node_id).to_owned(),
        node_id,
        state: outcome,
        started_at: started_at.map(Time::timestamp),
        ended_at: task.ended_at.map(Time::timestamp),
        exit_code,
        reason: status
            .err
            .trim_start_matches("task: ")
            .chars()
            .filter(|c| *c != '\0')
            .take(MAX_REASON_LEN)
            .collect(),
    }
}
