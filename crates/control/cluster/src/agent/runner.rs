//! A runner drives one task through its lifecycle. States only advance; see the diagram in
//! [`crate::executor`].

use super::cluster_volumes::ClusterVolumes;
use super::lease::Lease;
use super::reports::Reports;
use crate::error::Error;
use crate::executor::{Adopted, TaskController, TaskError, TaskExit};
use gantry_model::id::TaskId;
use gantry_model::shared::Shared;
use gantry_model::task::{Goal, PortStatus, Task, TaskCondition, TaskContainerStatus, TaskState, TaskStatus};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Delay before retrying a failed stop or removal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Minimum time that a task keeps running after a stop request. The leader sends the stop request and the
/// updated endpoint list together, but each node applies the list at a different time. The delay lets every
/// node remove the task from its virtual IPs and the routing mesh.
pub(super) const MIN_DRAIN_DELAY: Duration = Duration::from_millis(500);
/// Maximum time to wait for traffic to drain, so that a hung node cannot block an update indefinitely.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the progress of network updates across the cluster. Every node has applied all network changes up
/// to the watched store index.
#[derive(Debug, Clone)]
pub struct SettledIndex(pub watch::Receiver<u64>);

impl SettledIndex {
    /// Waits until all nodes have stopped routing traffic to a task. `index` is the store index at which the
    /// task was asked to stop.
    async fn wait_drained(&mut self, index: u64) {
        let begun = Instant::now();
        tokio::time::sleep(MIN_DRAIN_DELAY).await;
        let left = DRAIN_TIMEOUT.saturating_sub(begun.elapsed());
        // A closed channel means that the agent is shutting down, which also stops this runner.
        let _ = tokio::time::timeout(left, self.0.wait_for(|settled| *settled >= index)).await;
    }
}

/// Local tasks that have been asked to stop but may still be writing data.
///
/// If a new task shares data or its container with a task in this set, the new task waits before starting.
/// The two tasks therefore never write concurrently. This rule applies even if the tasks belong to different
/// services, or if the old task has already been deleted from the store.
#[derive(Debug, Clone, Default)]
pub struct StoppingWriters(watch::Sender<BTreeMap<TaskId, Task>>);

impl StoppingWriters {
    fn insert(&self, task: &Task, goal: Goal, reports: &Reports) {
        let desired_state = if goal >= Goal::Remove { TaskState::Remove } else { TaskState::Shutdown };
        // For a service's first task, anonymous volumes are only known from the container's reported status.
        let task = Task { status: reports.get(&task.id).unwrap_or_default(), desired_state, ..task.clone() };
        if task.spec.writes_data() || !task.writable_data().is_empty() || task.spec.lifecycle.is_compose() {
            self.0.send_modify(|all| drop(all.insert(task.id.clone(), task)));
        }
    }

    fn remove(&self, task: &TaskId) {
        self.0.send_if_modified(|all| all.remove(task).is_some());
    }

    async fn wait_stopped(self, task: Shared<Task>) {
        // Cannot fail: `self` holds the sender.
        drop(self.0.subscribe().wait_for(|all| !all.values().any(|other| task.waits_for(other))).await);
    }
}

/// A new goal for a runner. `goal` is the lifecycle stage that the task should reach. `index` is the store
/// index of the assignment that set the goal.
#[derive(Debug, Clone, Copy)]
struct GoalUpdate {
    goal: Goal,
    index: u64,
}

/// State shared by all runners on a node.
pub struct RunnerContext {
    pub reports: Arc<Reports>,
    pub everywhere: SettledIndex,
    pub lease: Lease,
    pub writers: StoppingWriters,
    /// Present if the task has cluster volumes.
    pub volumes: Option<ClusterVolumes>,
}

/// Handle to a task runner.
pub struct Runner {
    task: Shared<Task>,
    writers: StoppingWriters,
    reports: Arc<Reports>,
    goal_update: watch::Sender<GoalUpdate>,
    handle: JoinHandle<()>,
}

impl Runner {
    /// Spawns a runner for a task. If the task has a `previous` runner, the new runner waits until the
    /// previous runner has removed the old container and status.
    pub fn start(
        task: Shared<Task>,
        controller: Arc<dyn TaskController>,
        RunnerContext { reports, everywhere, lease, writers, volumes }: RunnerContext,
        goal: Goal,
        previous: Option<Runner>,
    ) -> Self {
        let (sender, goal_update) = watch::channel(GoalUpdate { goal, index: 0 });
        if goal >= Goal::Stop {
            writers.insert(&task, goal, &reports);
        }
        let driver = Driver {
            task: task.clone(),
            controller,
            reports: Arc::clone(&reports),
            everywhere,
            lease,
            writers: writers.clone(),
            volumes,
            goal_update,
        };
        Self {
            task,
            writers,
            reports,
            goal_update: sender,
            handle: gantry_task::spawn(driver.run(previous.map(|runner| runner.handle))),
        }
    }

    /// Sets the lifecycle stage that the task should reach. Has no effect unless `goal` is a later stage than
    /// the current goal.
    pub fn want(&self, goal: Goal, index: u64) {
        self.goal_update.send_if_modified(|now| {
            let further = goal > now.goal;
            if now.goal < Goal::Stop && goal >= Goal::Stop {
                self.writers.insert(&self.task, goal, &self.reports);
            }
            if further {
                *now = GoalUpdate { goal, index };
            }
            further
        });
    }

    /// Returns whether the runner has reached [`Goal::Gone`].
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }

    /// Aborts the runner, leaving the container as it is.
    pub fn abort(&self) {
        self.handle.abort();
    }
}

struct Driver {
    task: Shared<Task>,
    controller: Arc<dyn TaskController>,
    reports: Arc<Reports>,
    everywhere: SettledIndex,
    lease: Lease,
    writers: StoppingWriters,
    volumes: Option<ClusterVolumes>,
    goal_update: watch::Receiver<GoalUpdate>,
}

/// How a task's run ended.
enum RunOutcome {
    /// The container exited on its own.
    Exited(TaskExit),
    /// A step failed.
    Failed(TaskState, TaskError),
    /// The task was asked to stop.
    StopRequested,
}

impl Driver {
    async fn run(mut self, previous: Option<JoinHandle<()>>) {
        if let Some(previous) = previous {
            drop(previous.await);
        }
        let id = self.task.id.clone();
        if !self.reports.get(&id).is_some_and(|status| status.state.is_terminal()) {
            let end = self.live(&id).await;
            self.finish(&id, end).await;
        }
        // An exited container may be running again: `docker restart` stops and restarts it while the
        // replacement task is already being started.
        self.reached(Goal::Stop).await;
        self.retry_forever("stop", |controller| async move { controller.stop().await }).await;
        self.writers.remove(&id);
        self.reached(Goal::Remove).await;
        self.retry_forever("remove", |controller| async move { controller.remove().await }).await;
        self.reached(Goal::Gone).await;
        self.reports.forget(&id);
    }

    /// Runs the task until the task exits, fails or is asked to stop. If the task already has a container
    /// from before a daemon restart, reuses that container.
    async fn live(&mut self, id: &TaskId) -> RunOutcome {
        let before = self.reports.get(id).map_or(TaskState::New, |status| status.state);
        let found = self.controller.adopt().await;
        if found == Adopted::Nothing {
            if before >= TaskState::Starting {
                let reason = match self.task.operation {
                    Some(_) => "the daemon restarted during the step",
                    None => "the task's container no longer exists",
                };
                return RunOutcome::Failed(TaskState::Failed, Error::not_found(reason).into());
            }
            // Restoring the store can revive terminated tasks. Their volumes may have moved since, so the
            // scheduler must place a new task.
            if self.task.status.state >= TaskState::Starting && !self.task.volumes.is_empty() {
                return RunOutcome::StopRequested;
            }
            self.report(id, TaskState::Accepted, "accepted").await;
            if self.stop_requested() {
                return RunOutcome::StopRequested;
            }
            if self.task.reused_container().is_some() {
                let stopped = self.writers.clone().wait_stopped(self.task.clone());
                self.unless_stopped(stopped).await;
            }
            self.report(id, TaskState::Preparing, "preparing").await;
        }
        // The previous daemon may have died after it created the container, but before `prepare` finished.
        if matches!(found, Adopted::Nothing | Adopted::Created) {
            let controller = Arc::clone(&self.controller);
            match self.unless_stopped(controller.prepare()).await {
                None => return RunOutcome::StopRequested,
                Some(Err(error)) => return RunOutcome::Failed(TaskState::Rejected, error),
                Some(Ok(())) => {}
            }
        }
        if found != Adopted::Exited {
            self.report(id, TaskState::Ready, "prepared").await;
            self.reached(Goal::Run).await;
            if found != Adopted::Running
                && let Err(error) = Box::pin(self.mount_volumes()).await
            {
                return RunOutcome::Failed(TaskState::Rejected, error.into());
            }
            if self.task.needs_lease() && found != Adopted::Running {
                let lease = self.lease.clone();
                self.unless_stopped(lease.held()).await;
            }
            if found != Adopted::Running {
                // Only this node knows about an image's `VOLUME`. If the node failed after the first write
                // but before reporting the volume, the managers would reschedule the service without its
                // data.
                let (reports, task) = (Arc::clone(&self.reports), self.task.clone());
                self.unless_stopped(reports.volumes_recorded(&task)).await;
                let stopped = self.writers.clone().wait_stopped(self.task.clone());
                self.unless_stopped(stopped).await;
            }
            if self.stop_requested() {
                return RunOutcome::StopRequested;
            }
            self.report(id, TaskState::Starting, "starting").await;
            let controller = Arc::clone(&self.controller);
            match self.supervised(controller.start()).await {
                None => return RunOutcome::StopRequested,
                Some(Err(error)) => return RunOutcome::Failed(TaskState::Failed, error),
                Some(Ok(())) => {}
            }
            self.report(id, TaskState::Running, "started").await;
        }
        let controller = Arc::clone(&self.controller);
        match self.supervised(controller.wait()).await {
            None => RunOutcome::StopRequested,
            Some(Ok(exit)) => RunOutcome::Exited(exit),
            Some(Err(error)) => RunOutcome::Failed(TaskState::Failed, error),
        }
    }

    /// Mounts the task's cluster volumes unless it is asked to stop, and shows in its status what it waits
    /// for.
    async fn mount_volumes(&mut self) -> Result<(), Error> {
        let Some(volumes) = self.volumes.clone() else { return Ok(()) };
        let (task, reports) = (self.task.clone(), Arc::clone(&self.reports));
        let explain = |err: String| {
            if let Some(last) = reports.get(&task.id).filter(|last| last.err != err) {
                reports.put(&task.id, TaskStatus { err, ..last });
            }
        };
        self.unless_stopped(volumes.mount(&task, explain)).await.unwrap_or(Ok(()))
    }

    /// Stops the container if it is still running and reports the terminal status.
    async fn finish(&mut self, id: &TaskId, end: RunOutcome) {
        // Preserve the condition on a requested stop because it may explain the stop, for example in a
        // rollback.
        let (condition, reason) = match end {
            RunOutcome::StopRequested => {
                self.reports.get(id).and_then(|last| Some((last.condition?, last.err)))
            }
            _ => self.controller.condition(),
        }
        .unzip();
        // Also stop after a failure: an unhealthy or partially started container is still running.
        if !matches!(end, RunOutcome::Exited(_)) {
            if matches!(end, RunOutcome::StopRequested) && self.serves(id) {
                let told_at = self.goal_update.borrow().index;
                self.everywhere.wait_drained(told_at).await;
            }
            self.retry_forever("stop", |controller| async move { controller.stop().await }).await;
        }
        let mut container = self.controller.container().await;
        let (state, message, err) = match end {
            RunOutcome::StopRequested => (TaskState::Shutdown, "shutdown", reason.unwrap_or_default()),
            _ if condition == Some(TaskCondition::Stopped) => {
                (TaskState::Shutdown, "removed", reason.unwrap_or_default())
            }
            RunOutcome::Exited(TaskExit { code: 0 }) => (TaskState::Complete, "finished", String::new()),
            RunOutcome::Exited(TaskExit { code }) => {
                container.get_or_insert_with(TaskContainerStatus::default).exit_code = code;
                (TaskState::Failed, "started", format!("task: non-zero exit ({code})"))
            }
            RunOutcome::Failed(_, error) if self.controller.was_interrupted() => {
                (TaskState::Shutdown, "interrupted", error.to_string())
            }
            RunOutcome::Failed(state @ TaskState::Rejected, error) => (state, "preparing", error.to_string()),
            RunOutcome::Failed(state, error) => (state, "started", error.to_string()),
        };
        self.put(
            id,
            TaskStatus {
                state,
                message: message.into(),
                err,
                condition,
                container_status: container,
                ..TaskStatus::default()
            },
        );
    }

    /// Returns whether the task may be receiving traffic.
    fn serves(&self, id: &TaskId) -> bool {
        let running = self.reports.get(id).is_some_and(|status| status.state == TaskState::Running);
        running && !self.task.is_in_run() && !self.task.networks_attachments.is_empty()
    }

    async fn report(&self, id: &TaskId, state: TaskState, message: &str) {
        // Each report costs a replicated log entry. Skip the early states of runs: nothing depends on them,
        // and there can be a million runs per day.
        if self.task.is_in_run() && state < TaskState::Running {
            return;
        }
        let mut container_status =
            if state >= TaskState::Ready { self.controller.container().await } else { None };
        if let Some(container) = container_status.as_mut().filter(|_| state == TaskState::Running) {
            container.closed_ports = self.controller.closed_ports().await;
        }
        let mut ports = if state == TaskState::Running { self.task.host_ports.clone() } else { Vec::new() };
        for port in ports.iter_mut().filter(|port| port.published_port == 0) {
            let chosen = self.controller.chosen_port(port.protocol, port.target_port).await;
            port.published_port = chosen.unwrap_or_default();
        }
        let port_status = PortStatus { ports };
        let (condition, err) = self.controller.condition().unzip();
        self.put(
            id,
            TaskStatus {
                state,
                message: message.into(),
                condition,
                err: err.unwrap_or_default(),
                container_status,
                port_status,
                ..TaskStatus::default()
            },
        );
    }

    fn put(&self, id: &TaskId, status: TaskStatus) {
        let timestamp = Some(jiff::Timestamp::now().into());
        self.reports.put(id, TaskStatus { timestamp, ..status });
    }

    fn stop_requested(&self) -> bool {
        self.goal_update.borrow().goal >= Goal::Stop
    }

    /// Waits until the task's requested lifecycle stage is `goal` or later. If the goal channel closes, this
    /// method never returns. A closed channel means that the runner is about to be dropped.
    async fn reached(&mut self, goal: Goal) {
        if self.goal_update.wait_for(|now| now.goal >= goal).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Awaits `step`, or returns `None` if the task is asked to stop first.
    async fn unless_stopped<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.reached(Goal::Stop) => None,
            result = step => Some(result),
        }
    }

    /// Awaits `step` like [`Self::unless_stopped`] while reporting changes to the container's condition, role
    /// and closed ports.
    async fn supervised<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        let (id, controller, reports) =
            (self.task.id.clone(), Arc::clone(&self.controller), Arc::clone(&self.reports));
        let update = |change: &dyn Fn(&mut TaskStatus)| {
            if let Some(mut status) = reports.get(&id) {
                change(&mut status);
                reports.put(&id, status);
            }
        };
        let last = reports.get(&id).unwrap_or_default();
        let container = last.container_status.unwrap_or_default();
        let roles = async {
            let (mut role, mut report) = (container.role, container.report);
            loop {
                (role, report) = controller.next_health(&role, report.as_deref()).await;
                update(&|status| {
                    let container = status.container_status.get_or_insert_default();
                    (container.role, container.report) = (role.clone(), report.clone());
                });
            }
        };
        let ports = async {
            let mut known = container.closed_ports;
            loop {
                known = controller.next_closed_ports(known.as_deref()).await;
                update(&|status| {
                    status.container_status.get_or_insert_default().closed_ports.clone_from(&known)
                });
            }
        };
        let conditions = async {
            let mut known = last.condition;
            loop {
                let (condition, err) = controller.next_condition(known).await.unzip();
                known = condition;
                update(&|status| {
                    (status.condition, status.err) = (condition, err.clone().unwrap_or_default())
                });
            }
        };
        tokio::select! {
            biased;
            result = self.unless_stopped(step) => result,
            never = conditions => never,
            never = roles => never,
            never = ports, if last.state == TaskState::Running => never,
        }
    }

    /// Retries `step` until it succeeds.
    async fn retry_forever<F, Fut>(&self, operation: &str, step: F)
    where
        F: Fn(Arc<dyn TaskController>) -> Fut,
        Fut: Future<Output = Result<(), TaskError>>,
    {
        while let Err(error) = step(Arc::clone(&self.controller)).await {
            tracing::warn!(task = %self.task.id, %error, "failed to {operation} task; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::async_trait;
    use gantry_model::task::{NetworkAttachment, TaskVolume};
    use parking_lot::Mutex;

    #[derive(Default)]
    struct Stoppable {
        /// Exit status of the process, or `None` to run until stopped.
        exit: Option<TaskExit>,
        /// What a previous daemon left, if not a running container.
        found: Option<Adopted>,
        /// The volumes, which have IDs once the task is prepared.
        volumes: Vec<TaskVolume>,
        is_prepared: Mutex<bool>,
        stops: Mutex<Vec<Instant>>,
    }

    #[async_trait]
    impl TaskController for Stoppable {
        async fn adopt(&self) -> Adopted {
            self.found.unwrap_or(Adopted::Running)
        }
        async fn prepare(&self) -> Result<(), TaskError> {
            *self.is_prepared.lock() = true;
            Ok(())
        }
        async fn start(&self) -> Result<(), TaskError> {
            Ok(())
        }
        async fn wait(&self) -> Result<TaskExit, TaskError> {
            match self.exit {
                Some(exit) => Ok(exit),
                None => std::future::pending().await,
            }
        }
        async fn stop(&self) -> Result<(), TaskError> {
            self.stops.lock().push(Instant::now());
            Ok(())
        }
        async fn remove(&self) -> Result<(), TaskError> {
            Ok(())
        }
        async fn container(&self) -> Option<TaskContainerStatus> {
            let volumes = if *self.is_prepared.lock() { self.volumes.clone() } else { Vec::new() };
            Some(TaskContainerStatus { volumes, ..TaskContainerStatus::default() })
        }
    }

    /// Runs a task on a node that holds no lease.
    fn run(task: Task, controller: Arc<Stoppable>, settled: watch::Receiver<u64>) -> (Runner, Arc<Reports>) {
        run_after(StoppingWriters::default(), task, controller, settled)
    }

    fn run_after(
        writers: StoppingWriters,
        task: Task,
        controller: Arc<Stoppable>,
        settled: watch::Receiver<u64>,
    ) -> (Runner, Arc<Reports>) {
        let reports = Arc::new(Reports::new(Default::default()));
        let (everywhere, lease) = (SettledIndex(settled), Lease::default());
        let context =
            RunnerContext { reports: Arc::clone(&reports), everywhere, lease, writers, volumes: None };
        (Runner::start(task.into(), controller, context, Goal::Run, None), reports)
    }

    #[tokio::test]
    async fn a_task_that_is_assigned_again_waits_until_its_old_container_is_removed() {
        // A task with a network keeps running briefly after a stop request.
        let task = Task { networks_attachments: vec![NetworkAttachment::default()], ..Task::default() };
        let (controller, settled) = (Arc::new(Stoppable::default()), watch::channel(0).1);
        let (old, reports) = run(task.clone(), Arc::clone(&controller), settled.clone());
        reports.take().await;
        old.want(Goal::Gone, 0);
        let (everywhere, lease, writers) = (SettledIndex(settled), Lease::default(), old.writers.clone());
        let context =
            RunnerContext { reports: Arc::clone(&reports), everywhere, lease, writers, volumes: None };
        let _new = Runner::start(task.into(), Arc::new(Stoppable::default()), context, Goal::Run, Some(old));
        while reports.take().await[0].1.state != TaskState::Running {}
        assert!(!controller.stops.lock().is_empty());
    }

    #[tokio::test]
    async fn a_task_starts_only_when_an_earlier_one_with_its_data_has_stopped() {
        let writers = StoppingWriters::default();
        let start = async |number: u8, controller: Arc<Stoppable>| {
            let spec = serde_json::json!({"ContainerSpec": {"Mounts": [{"Source": "data"}]}});
            let task = Task {
                id: TaskId::from_random([number; 17]),
                spec: serde_json::from_value(spec).unwrap(),
                // A task with a network keeps running briefly after a stop request.
                networks_attachments: vec![NetworkAttachment::default()],
                ..Task::default()
            };
            let id = task.id.clone();
            let (runner, reports) = run_after(writers.clone(), task, controller, watch::channel(0).1);
            while reports.get(&id).is_none_or(|status| status.state != TaskState::Running) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            runner
        };
        let old = Arc::new(Stoppable::default());
        let runner = start(1, old.clone()).await;
        runner.want(Goal::Stop, 1);
        start(2, Arc::new(Stoppable { found: Some(Adopted::Nothing), ..Stoppable::default() })).await;
        assert!(!old.stops.lock().is_empty());
    }

    #[tokio::test]
    async fn a_task_starts_only_when_the_managers_know_its_volumes() {
        let volumes = vec![TaskVolume { name: "data".into(), id: "1".into(), ..TaskVolume::default() }];
        let start = |assigned: Vec<TaskVolume>| {
            let controller =
                Stoppable { found: Some(Adopted::Nothing), volumes: volumes.clone(), ..Stoppable::default() };
            run(Task { volumes: assigned, ..Task::default() }, Arc::new(controller), watch::channel(0).1)
        };
        // On a single-threaded runtime, the runner advances until it blocks before the reports are taken.
        let (_runner, reports) = start(volumes.clone());
        assert_eq!(reports.take().await[0].1.state, TaskState::Running);

        let (_runner, reports) = start(Vec::new());
        let sent = reports.take().await;
        assert_eq!(sent[0].1.state, TaskState::Ready);
        reports.confirm(&sent);
        assert_eq!(reports.take().await[0].1.state, TaskState::Running);
    }

    #[tokio::test]
    async fn an_adopted_container_is_ready_only_when_its_volumes_have_ids() {
        let volumes = vec![TaskVolume { name: "data".into(), id: "1".into(), ..TaskVolume::default() }];
        let controller =
            Stoppable { found: Some(Adopted::Created), volumes: volumes.clone(), ..Stoppable::default() };
        let (_runner, reports) = run(Task::default(), Arc::new(controller), watch::channel(0).1);
        let status = reports.take().await.remove(0).1;
        assert_eq!((status.state, status.container_status.unwrap().volumes), (TaskState::Ready, volumes));
    }

    /// Returns how long a task keeps running after a stop request that takes `known` to reach all nodes.
    async fn stopped_after(networks: Vec<NetworkAttachment>, known: Duration) -> Duration {
        let (sender, settled) = watch::channel(6);
        let task =
            Task { id: TaskId::from_random([1; 17]), networks_attachments: networks, ..Task::default() };
        let (id, controller) = (task.id.clone(), Arc::new(Stoppable::default()));
        let (runner, reports) = run(task, controller.clone(), settled);
        let state = |wanted| reports.get(&id).is_some_and(|status| status.state == wanted);
        while !state(TaskState::Running) {
            tokio::task::yield_now().await;
        }
        let told = Instant::now();
        runner.want(Goal::Stop, 7);
        tokio::spawn(async move {
            tokio::time::sleep(known).await;
            sender.send_replace(7);
            sender.closed().await;
        });
        while !state(TaskState::Shutdown) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let stopped = *controller.stops.lock().first().expect("stopped");
        stopped - told
    }

    #[tokio::test]
    async fn what_ended_by_itself_is_stopped_with_its_task_because_it_may_run_again() {
        let task = Task { id: TaskId::from_random([2; 17]), ..Task::default() };
        let id = task.id.clone();
        let controller = Arc::new(Stoppable { exit: Some(TaskExit { code: 1 }), ..Stoppable::default() });
        let settled = watch::channel(0).1;
        let (runner, reports) = run(task, controller.clone(), settled);
        while reports.get(&id).is_none_or(|status| status.state != TaskState::Failed) {
            tokio::task::yield_now().await;
        }
        assert_eq!(controller.stops.lock().len(), 0, "nobody wanted that yet");
        runner.want(Goal::Stop, 0);
        while controller.stops.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_task_with_a_network_goes_on_until_nobody_is_sent_to_it() {
        let networks = vec![NetworkAttachment::default()];
        assert!(stopped_after(networks.clone(), Duration::ZERO).await >= MIN_DRAIN_DELAY);
        assert!(
            stopped_after(networks, MIN_DRAIN_DELAY * 2).await >= MIN_DRAIN_DELAY * 2,
            "a node still sends to it"
        );
        assert!(stopped_after(Vec::new(), Duration::ZERO).await < MIN_DRAIN_DELAY, "nobody is sent to it");
    }
}
