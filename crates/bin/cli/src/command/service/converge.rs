//! Waits for a service to converge, showing progress until all tasks are running and stable.

use crate::client::parse_filters;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use gantry_deploy::project::settled;
use gantry_endpoints::docker::{InspectNode, InspectService, ListNodes, ListTasks};
use gantry_model::node::{Availability, Node, NodeState};
use gantry_model::service::{Service, ServiceMode, UpdateStatus};
use gantry_model::task::{Task, TaskState};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often the wait is reconsidered without a change of the service or its tasks.
const TICK: Duration = Duration::from_secs(1);
/// How long tasks must stay running before the service counts as converged. Used if the service does not set
/// its own monitor period.
const DEFAULT_MONITOR: Duration = Duration::from_secs(5);
/// Maximum number of per-task progress bars. Larger services show only the overall count.
const MAX_BARS: usize = 20;

/// A snapshot of a service's convergence.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Progress {
    wanted: usize,
    /// The state and error message of each task. For a replicated service, the key is the slot number. For a
    /// global service, the key is the node ID.
    slots: BTreeMap<String, (String, String)>,
    job: bool,
}

impl Progress {
    fn done(&self) -> usize {
        let good = if self.job { "complete" } else { "running" };
        self.slots.values().filter(|(state, _)| state == good).count()
    }

    fn converged(&self) -> bool {
        let extra = self.slots.len() > self.wanted && !self.job;
        self.done() >= self.wanted && !extra
    }
}

/// Waits until the service has converged. Ctrl-C stops waiting without affecting the service.
pub async fn wait(id: &str, quiet: bool, context: &Context) -> Result<()> {
    tokio::select! {
        result = follow(id, quiet, context) => result,
        _ = tokio::signal::ctrl_c() => {
            eprintln!("\nOperation continuing in background.\nUse `gantry service ps {}` to check progress.", crate::units::short_id(id));
            Ok(())
        }
    }
}

async fn follow(id: &str, quiet: bool, context: &Context) -> Result<()> {
    let mut view = View::new(quiet);
    let mut stable_since: Option<Instant> = None;
    let mut services = context.client.watch(InspectService { id: id.into() });
    let mut service = services.next().await?;
    if gantry_model::job::is_transient(&service.spec) {
        return Ok(());
    }
    let filters = parse_filters(&[format!("service={}", service.id)])?;
    let mut task_lists = context.client.watch(ListTasks { filters });
    let mut tasks = task_lists.next().await?;
    let (mut up, mut up_at) = (usable_nodes(&service, context).await?, Instant::now());
    loop {
        // The tasks of a global service change far more often than its nodes. The watches report an outage.
        if up_at.elapsed() >= TICK {
            (up, up_at) = (usable_nodes(&service, context).await.unwrap_or(up), Instant::now());
        }
        let progress = progress(&service, &tasks, &up);
        let mut next_tick = TICK;
        view.show(&progress);
        if service.awaits_promotion() {
            settled(context).await?;
            view.finish();
            table::line(service.update_status.as_ref().map_or("", |it| &it.message));
            return Ok(());
        }
        let update = service.update_status.as_ref();
        if let Some(message) = update.and_then(failure) {
            view.finish();
            return Err(Error::Stream(message));
        }
        if progress.converged()
            && update.is_none_or(|it| it.state.is_completed())
            && !has_stopping_writer(&tasks, context).await
        {
            let monitor = monitor(&service, &progress);
            let since = *stable_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= monitor {
                settled(context).await?;
                view.verified(&service.spec.name);
                if let Some(update) = update.filter(|it| it.state.is_rollback()) {
                    table::line(&format!("rollback: {}", update.message));
                }
                return Ok(());
            }
            let remaining = monitor.saturating_sub(since.elapsed());
            view.verifying(remaining);
            next_tick = remaining.min(TICK);
        } else {
            stable_since = None;
        }
        tokio::select! {
            next = services.next() => service = next?,
            next = task_lists.next() => tasks = next?,
            () = tokio::time::sleep(next_tick) => {}
        }
    }
}

/// Returns whether the service has a task that mounts a volume and is still shutting down. Such a task may
/// still write to the volume. The command waits for the task because users often scale a service to zero and
/// then immediately copy its volume.
async fn has_stopping_writer(tasks: &[Task], context: &Context) -> bool {
    for task in tasks.iter().filter(|task| is_unwanted(task)) {
        if !task.status.state.is_terminal() && !task.reported_volumes().is_empty() {
            // A node that is down would never report that the task stopped.
            let node = context.client.call(InspectNode { id: task.node_id.to_string() }).await;
            if node.is_ok_and(|node| node.status.state == NodeState::Ready) {
                return true;
            }
        }
    }
    false
}

/// Returns how long tasks must stay running before the service counts as converged.
///
/// Returns zero for a job. Also returns zero after an update, because the update itself has already monitored
/// the tasks.
fn monitor(service: &Service, progress: &Progress) -> Duration {
    if progress.job || progress.wanted == 0 || service.update_status.is_some() {
        return Duration::ZERO;
    }
    match service.spec.update_config.as_ref().map_or(0, |it| it.monitor) {
        nanos if nanos > 0 => Duration::from_nanos(nanos.unsigned_abs()),
        _ => DEFAULT_MONITOR,
    }
}

/// Returns the error for an update or a rollback that is paused.
fn failure(UpdateStatus { state, message, .. }: &UpdateStatus) -> Option<String> {
    let operation = if state.is_rollback() { "rollback" } else { "update" };
    state.is_paused().then(|| format!("service {operation} paused: {message}"))
}

/// Returns the IDs of the nodes that can run a task of a global service, or none for other services.
async fn usable_nodes(service: &Service, context: &Context) -> Result<Vec<String>> {
    if !is_global(service) {
        return Ok(Vec::new());
    }
    let usable =
        |node: &Node| node.status.state == NodeState::Ready && node.availability() == Availability::Active;
    Ok(context
        .client
        .call(ListNodes::default())
        .await?
        .into_iter()
        .filter(usable)
        .map(|node| node.id.to_string())
        .collect())
}

fn is_global(service: &Service) -> bool {
    matches!(service.spec.mode, ServiceMode::Global | ServiceMode::GlobalJob)
}

fn is_unwanted(task: &Task) -> bool {
    matches!(task.desired_state, TaskState::Shutdown | TaskState::Remove)
}

/// Returns whether a task matches its service's current spec. A task matches if it has the same spec version
/// or the same task template as the service. The second check is needed because an update that leaves the
/// template unchanged does not update the task's version.
pub fn is_current(task: &Task, service: &Service) -> bool {
    task.spec_version == service.spec_version || *task.spec == service.spec.task_template
}

fn progress(service: &Service, tasks: &[Task], up: &[String]) -> Progress {
    let (global, job) = (is_global(service), service.spec.mode.is_job());
    let current = |task: &Task| is_current(task, service);
    let mut newest: BTreeMap<String, &Task> = BTreeMap::new();
    let mut failed: BTreeMap<String, &Task> = BTreeMap::new();
    for task in tasks {
        if global && !up.iter().any(|id| id == task.node_id.as_str()) {
            continue;
        }
        let ended = is_unwanted(task) || (!job && task.desired_state == TaskState::Complete);
        let failure = !task.status.err.is_empty() && current(task);
        let of_slot = match (ended, failure) {
            (false, _) => &mut newest,
            (true, true) => &mut failed,
            (true, false) => continue,
        };
        let slot = if global { task.node_id.to_string() } else { format!("{:06}", task.slot) };
        let entry = of_slot.entry(slot).or_insert(task);
        if task.created_at > entry.created_at {
            *entry = task;
        }
    }
    let wanted = match service.spec.mode {
        // Constraints may exclude nodes from a global service, so count only nodes that have a task.
        _ if global && !newest.is_empty() => newest.len(),
        _ if global => usize::from(!up.is_empty()),
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions as usize,
        _ if service.spec.is_stopped() => 0,
        // The autoscaler's replica count overrides the one in the spec.
        ServiceMode::Replicated { replicas } => {
            service.scale.as_ref().map_or(replicas, |it| it.replicas) as usize
        }
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    };
    let state = |(slot, task): (String, &Task)| {
        let state = task.status.state.as_str();
        // A running task with an outdated spec does not count as converged.
        let outdated = !current(task) && state == "running";
        let state = if outdated { "outdated" } else { state };
        // The previous task's error is more informative than the state of its replacement.
        let before =
            failed.get(&slot).filter(|_| state != "running").map_or("", |task| task.status.err.as_str());
        let error =
            Some(task.status.err.as_str()).filter(|text| !text.is_empty()).unwrap_or(before).to_owned();
        (slot, (state.to_owned(), error))
    };
    Progress { wanted, slots: newest.into_iter().map(state).collect(), job }
}

/// The progress display. Draws progress bars on a terminal, and prints one line per change when output is
/// redirected.
struct View {
    quiet: bool,
    bars: Option<MultiProgress>,
    head: Option<ProgressBar>,
    by_slot: BTreeMap<String, ProgressBar>,
    told: Option<Progress>,
    verifying: bool,
}

impl View {
    fn new(quiet: bool) -> View {
        let bars = (!quiet && crate::terminal::stdout_is_terminal())
            .then(|| MultiProgress::with_draw_target(indicatif::ProgressDrawTarget::stdout()));
        View { quiet, bars, head: None, by_slot: BTreeMap::new(), told: None, verifying: false }
    }

    fn show(&mut self, progress: &Progress) {
        if self.quiet || self.told.as_ref() == Some(progress) {
            return;
        }
        let head = overall(progress);
        if self.bars.is_some() {
            self.show_bars(&head, progress);
        } else {
            let before = self.told.as_ref();
            if before.is_none_or(|b| b.done() != progress.done() || b.wanted != progress.wanted) {
                table::line(&head);
            }
            for (index, (slot, (state, err))) in progress.slots.iter().enumerate().take(MAX_BARS) {
                let same =
                    before.and_then(|b| b.slots.get(slot)).is_some_and(|b| b.0 == *state && b.1 == *err);
                if !same && (!err.is_empty() || state == "running") {
                    table::line(&format!("{}: {}", label(index, progress, slot), words(state, err)));
                }
            }
        }
        self.verifying = false;
        self.told = Some(progress.clone());
    }

    fn show_bars(&mut self, head: &str, progress: &Progress) {
        let Some(bars) = &self.bars else { return };
        let plain = ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
        let top = self.head.get_or_insert_with(|| bars.add(ProgressBar::new(1).with_style(plain)));
        top.set_message(head.to_owned());
        if progress.wanted > MAX_BARS {
            return;
        }
        self.by_slot.retain(|slot, bar| {
            let keep = progress.slots.contains_key(slot);
            if !keep {
                bars.remove(bar);
            }
            keep
        });
        for (index, (slot, (state, err))) in progress.slots.iter().enumerate() {
            let style =
                format!("{{prefix}}: {:<10} [{{bar:40.cyan}}] {{msg}}", state.replace(['{', '}'], ""));
            let style = ProgressStyle::with_template(&style).unwrap_or_else(|_| ProgressStyle::default_bar());
            let style = style.progress_chars("=> ");
            let bar = self
                .by_slot
                .entry(slot.clone())
                .or_insert_with(|| bars.add(ProgressBar::hidden().with_style(style.clone())));
            bar.set_style(style);
            bar.set_length(TaskState::Running as u64 + 1);
            bar.set_prefix(label(index, progress, slot));
            let reached = state.parse::<TaskState>().ok().filter(|it| *it <= TaskState::Complete);
            bar.set_position(reached.map_or(0, |it| it.min(TaskState::Running) as u64 + 1));
            let text = words(state, err);
            bar.set_message(if err.is_empty() { String::new() } else { text });
        }
    }

    fn verifying(&mut self, left: Duration) {
        if self.quiet {
            return;
        }
        let text =
            format!("verify: Waiting {} seconds to verify that tasks are stable...", left.as_secs() + 1);
        match &self.head {
            Some(head) if head.message() != text => head.set_message(text),
            Some(_) => {}
            None if !self.verifying => table::line(&text),
            None => {}
        }
        self.verifying = true;
    }

    fn verified(&mut self, id: &str) {
        if let (Some(head), Some(told)) = (&self.head, &self.told) {
            head.set_message(overall(told));
        }
        self.finish();
        if !self.quiet {
            table::line(&format!("verify: Service {id} converged"));
        }
    }

    fn finish(&mut self) {
        for bar in self.by_slot.values().chain(&self.head) {
            bar.abandon();
        }
    }
}

fn label(index: usize, progress: &Progress, slot: &str) -> String {
    match slot.parse::<u64>() {
        Ok(_) => format!("{}/{}", index + 1, progress.wanted.max(progress.slots.len())),
        Err(_) => crate::units::short_id(slot),
    }
}

fn overall(progress: &Progress) -> String {
    format!("overall progress: {} out of {} tasks", progress.done(), progress.wanted)
}

fn words(state: &str, err: &str) -> String {
    if err.is_empty() { state.to_owned() } else { format!("{state}: {err}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn task(slot: i64, created: &str, desired: &str, state: &str) -> Task {
        let created = match created {
            "a" => "2024-01-01T00:00:00Z",
            "b" => "2024-01-01T00:01:00Z",
            time => time,
        };
        serde_json::from_value(json!({"Slot": slot, "NodeID": "n", "CreatedAt": created, "DesiredState": desired, "Status": {"State": state}, "Spec": {"ForceUpdate": 1}})).unwrap()
    }

    fn parse(service: impl ToString) -> Service {
        serde_json::from_str(&service.to_string()).unwrap()
    }

    #[test]
    fn the_newest_task_of_each_slot_counts() {
        let service = parse(json!({"Spec": {"Mode": {"Replicated": {"Replicas": 2}}}}));
        let tasks = [
            task(1, "2024-01-01T00:00:00Z", "shutdown", "running"),
            task(1, "2024-01-01T00:01:00Z", "running", "starting"),
            task(2, "2024-01-01T00:00:00Z", "running", "running"),
        ];
        let found = progress(&service, &tasks, &[]);
        assert_eq!((found.done(), found.wanted, found.converged()), (1, 2, false));
        let scaled_down = parse(json!({"Spec": {"Mode": {"Replicated": {"Replicas": 1}}}}));
        let both = [task(1, "a", "running", "running"), task(2, "a", "running", "running")];
        assert!(!progress(&scaled_down, &both, &[]).converged());
        assert!(progress(&service, &both, &[]).converged());
    }

    #[test]
    fn a_task_of_an_older_specification_does_not_count() {
        let service =
            parse(json!({"GantrySpecVersion": 2, "Spec": {"Mode": {"Replicated": {"Replicas": 1}}}}));
        let mut old = task(1, "a", "running", "running");
        old.spec_version = 1;
        assert!(!progress(&service, &[old.clone()], &[]).converged());
        old.spec_version = 2;
        assert!(progress(&service, &[old], &[]).converged());
    }

    #[test]
    fn a_global_service_counts_the_nodes_that_are_up() {
        let service = parse(json!({"Spec": {"Mode": {"Global": {}}}}));
        let tasks = [task(0, "a", "running", "running")];
        assert!(progress(&service, &tasks, &["n".to_owned()]).converged());
        assert!(!progress(&service, &[], &["n".to_owned()]).converged());
    }

    #[test]
    fn why_the_last_try_failed_is_shown_until_one_runs() {
        let service = parse(json!({"Spec": {"Mode": {"Replicated": {"Replicas": 1}}}}));
        let mut failed = task(1, "a", "shutdown", "failed");
        failed.status.err = "no such file".into();
        let shown = |state: &str| {
            let all = [failed.clone(), task(1, "b", "running", state)];
            progress(&service, &all, &[]).slots.into_values().next().unwrap()
        };
        assert_eq!(shown("starting"), ("starting".to_owned(), "no such file".to_owned()));
        assert_eq!(shown("running"), ("running".to_owned(), String::new()));
    }

    #[test]
    fn a_paused_update_is_a_failure() {
        let service = parse(json!({"UpdateStatus": {"State": "paused", "Message": "task x failed"}}));
        assert_eq!(failure(&service.update_status.unwrap()).unwrap(), "service update paused: task x failed");
        let service = parse(json!({"UpdateStatus": {"State": "rollback_started"}}));
        assert_eq!(failure(&service.update_status.unwrap()), None);
    }
}
