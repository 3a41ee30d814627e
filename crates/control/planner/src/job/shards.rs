//! The shards of a run. Each has at most one task at a time. A task that has ended becomes an attempt in the run's record, and
//! is deleted in the same batch.

use super::{Job, scheduler_of};
use crate::constraint::Constraints;
use crate::draft::{Draft, new_task};
use crate::eligibility::{Eligibility, Fitness, eligibility, fitness, is_lost};
use crate::index::{is_placed, wanted};
use crate::object::ObjectRef;
use crate::state::State;
use crate::status::serves;
use gantry_model::duration;
use gantry_model::id::NodeId;
use gantry_model::job::{Attempt, AttemptState, JobSpec, ResidentCall, Run, RunState, Shard, WorkItem};
use gantry_model::service::TaskSpec;
use gantry_model::task::{Task, TaskState};
use gantry_model::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Pauses between retries stop growing here.
const MAX_BACKOFF: Duration = Duration::from_secs(60 * 60);
/// A shard of a run that has begun waits at least so long for a node, an image or a warm container, however short the deadline.
const MIN_PENDING_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// A shard that is interrupted so often has failed. Each attempt is a record in the store.
const MAX_INTERRUPTIONS: usize = 100;
/// So many characters of a task's error are kept.
const MAX_REASON_LEN: usize = 500;
const NO_HOST: &str = "none of its containers is ready and free";

/// The present tasks of a run, by their shards.
pub(super) fn tasks(state: &State, run: &Run) -> BTreeMap<usize, Arc<Task>> {
    let present = state.tasks_and_calls(&run.job_id).filter(|task| task.desired_state != TaskState::Remove);
    let shard = |task: &Task| Some(task.work.as_ref().filter(|work| work.run == run.number)?.shard);
    present.filter_map(|task| Some((shard(task)?, Arc::clone(task)))).collect()
}

/// Starts a run whose turn has come.
pub(super) fn start(draft: &mut Draft<'_>, job: &Job<'_>, run: Run) {
    advance(draft, job, Run { state: RunState::Running, started_at: Some(draft.now.timestamp()), ..run });
}

/// Records what has ended, starts what is next, and ends the run if nothing is.
pub(super) fn advance(draft: &mut Draft<'_>, job: &Job<'_>, mut run: Run) {
    let Ok(constraints) = Constraints::parse(&job.service.spec.task_template.placement.constraints) else {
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

/// A run on its way through one plan.
struct RunReconciler<'g, 'p> {
    draft: &'g mut Draft<'p>,
    job: &'g Job<'g>,
    constraints: Constraints,
    run: Run,
    has_begun: bool,
}

impl RunReconciler<'_, '_> {
    /// Stops the task of a shard if it must not go on. Returns its attempt if that is over.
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
        // Nobody will report these ends. A singleton is waited for until its lease has run out.
        if fitness == Fitness::Lost && !task.spec.singleton || has_failed && !is_placed(task) {
            self.draft.desire(task, TaskState::Remove);
            return Some(self.ended(number, task, fitness));
        }
        // What can't go on elsewhere may finish on a drained node.
        let moves = fitness == Fitness::Unwanted && spec.failover && !spec.each_node && task.call().is_none();
        let is_in_vain = !is_placed(task)
            && (task.spec_version != self.job.service.spec_version || self.is_out(&task.node_id));
        if self.run.state == RunState::Stopping || has_failed || moves || is_in_vain {
            self.draft.desire(task, TaskState::Shutdown);
        }
        None
    }

    /// Why a task has failed although it has not ended.
    fn verdict(&mut self, task: &Task) -> Option<String> {
        let timeout = self.job.spec.timeout;
        if task.running_at.is_some() {
            let is_late = !timeout.is_zero() && self.draft.passed(task.running_at, timeout);
            return is_late.then(|| format!("it took longer than {}", duration::format(timeout)));
        }
        let reason = if is_placed(task) { "its node has not got it ready" } else { &task.status.err };
        self.given_up(task.created_at, reason)
    }

    /// Why a shard has failed that waits since a time, if that is too long. A run that has not begun is missed instead.
    fn given_up(&mut self, since: Option<Time>, reason: &str) -> Option<String> {
        let limit = self.job.spec.deadline.max(MIN_PENDING_TIMEOUT);
        (self.has_begun && self.draft.passed(since, limit))
            .then(|| format!("it did not start within {}: {reason}", duration::format(limit)))
    }

    /// The attempt of a task that has ended, or is given up. If the managers have ended it, they know the reason.
    fn ended(&mut self, number: usize, task: &Task, fitness: Fitness) -> Attempt {
        let mut attempt = attempt(&self.draft.state, task);
        attempt.ended_at.get_or_insert(self.draft.now.timestamp());
        let verdict = self.run.shards.get_mut(number).and_then(|shard| shard.verdict.take());
        let reason = match (task.status.state, verdict) {
            (TaskState::Complete | TaskState::Failed | TaskState::Rejected, _) => return attempt,
            (_, Some(reason)) => return Attempt { state: AttemptState::Failed, reason, ..attempt },
            (state, None) if !state.is_terminal() => "its node does not answer",
            _ if !attempt.reason.is_empty() => return attempt,
            _ if self.run.state == RunState::Stopping => &self.run.reason,
            _ if fitness == Fitness::Fit && task.spec.reserved().is_some() => {
                match self.draft.state.indexes.accounts.are_used() {
                    true => "a more urgent job or another owner needed its room",
                    false => "a more urgent job needed its room",
                }
            }
            _ => "it had to leave its node",
        };
        Attempt { state: AttemptState::Interrupted, reason: reason.to_owned(), ..attempt }
    }

    /// Whether a shard is bound to a node on which nothing can start.
    fn is_out(&mut self, node: &NodeId) -> bool {
        let known = self.draft.state.node(node);
        let is_closed = known
            .is_none_or(|node| eligibility(node, self.job.service, &self.constraints) == Eligibility::Closed);
        !node.is_empty() && (is_closed || is_lost(self.draft, node))
    }

    /// Gives a task to the shards that need one, as far as the job allows.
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

    /// The warm containers of a resident job that have nothing to do.
    fn free_hosts(&self) -> Vec<Arc<Task>> {
        let state = &self.draft.state;
        let all = || state.tasks_and_calls(&self.run.job_id);
        let busy: BTreeSet<_> = all().filter_map(|task| Some(&task.call()?.host)).collect();
        let is_free =
            |task: &&Arc<Task>| task.work.is_none() && serves(state, task) && !busy.contains(&task.id);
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
        // The node needs none of the settings, and the address of a web hook may be secret.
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

    /// Writes the run, as ended if it is.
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

/// Whether a shard of a run has or had a node.
pub(super) fn has_begun(state: &State, run: &Run) -> bool {
    run.attempts().next().is_some() || tasks(state, run).values().any(|task| is_placed(task))
}

/// What a run waits for whose turn has come, if nothing of it has a node.
pub(super) fn pending_reason(state: &State, run: &Run) -> Option<String> {
    let present = tasks(state, run);
    match present.values().next() {
        _ if present.values().any(|task| is_placed(task)) => None,
        Some(task) => Some(task.status.err.clone()),
        None if run.shards.is_empty() => Some("no node is suitable".to_owned()),
        None if retry(state, run).is_some() => None,
        None => Some(format!("{NO_HOST} (see: gantry service ps {})", run.job)),
    }
}

/// Says when a run goes on that only waits for a retry.
pub(super) fn retry(state: &State, run: &Run) -> Option<String> {
    let job = Job::from_service(state, state.service(&run.job_id).filter(|_| tasks(state, run).is_empty())?)?;
    let pauses = run.shards.iter().filter_map(|shard| {
        let (last, pause) =
            (shard.attempts.last()?, pause(&job.spec, shard).filter(|pause| !pause.is_zero())?);
        Some((Time::from(last.ended_at?).after(pause).timestamp(), &last.reason))
    });
    pauses.min().map(|(time, reason)| format!("{reason}; it is tried again at {time:.0}"))
}

/// The pause between a shard's last attempt and its next; `None` if there is no next.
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
    Some(spec.backoff.saturating_mul(1 << (failed - 1).min(31)).min(MAX_BACKOFF.max(spec.backoff)))
}

/// Why a run has failed whose shards have all ended.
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

/// What a task says of itself, as an attempt.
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
    // The report of a short program's end may be the first one.
    let started_at = task.running_at.or(task.ended_at.filter(|_| exit_code.is_some()));
    Attempt {
        task_id: task.id.clone(),
        node: state
            .node(&node_id)
            .map_or_else(|| node_id.to_string(), |node| node.description.hostname.clone()),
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
