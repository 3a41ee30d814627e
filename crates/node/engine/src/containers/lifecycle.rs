//! Container start and exit handling: record updates, restart policy and auto-removal.

use super::restart::{self, RunOutcome};
use super::{Containers, refused};
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
use crate::devices;
use crate::error::{Error, Result};
use crate::monitor;
use crate::record::Record;
use crate::request::Exit;
use crate::run::{LaunchedRun, Run, lost, read_exit};
use crate::signal;
use crate::view::HealthStatus;
use gantry_linux::process::output_within;
use gantry_model::container::ContainerStatus;
use gantry_runtime::monitor::ExitStatus;
use gantry_runtime::monitor::RuntimeChoice;
use jiff::Timestamp;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// The exit code that Docker reports if the host went down while a container was running, so that the real
/// exit code is unknown.
pub(crate) const UNKNOWN_EXIT_CODE: i32 = 255;

const RUNTIME_DELETE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

impl Containers {
    /// Runs a container operation in a separate task, so that the operation finishes even if the client
    /// disconnects.
    pub(crate) async fn run_to_completion<T: Send + 'static>(
        &self,
        reference: &str,
        work: impl AsyncWork<T>,
    ) -> Result<T> {
        let container = self.index.find(reference)?;
        let this = self.clone();
        gantry_task::spawn(async move { work.run(this, container).await })
            .await
            .map_err(|_| Error::Cancelled("a container operation"))?
    }

    /// Starts a container.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Already`] if it is running, and [`Error::Refused`] if it is paused, disabled or
    /// marked for removal. Also fails if the container does not exist or its logging, network, mounts or
    /// process cannot be set up.
    pub async fn start(&self, reference: &str) -> Result<()> {
        self.run_to_completion(reference, |this: Self, container: Arc<Container>| async move {
            let _operation = container.operation.lock().await;
            this.start_locked(&container).await
        })
        .await
    }

    pub(crate) async fn start_locked(&self, container: &Arc<Container>) -> Result<()> {
        match container.status() {
            ContainerStatus::Running => {
                return Err(Error::Already(container.id.short().to_owned(), "started"));
            }
            ContainerStatus::Paused => {
                return Err(refused("start", container, "it is paused, try unpause instead"));
            }
            ContainerStatus::Removing | ContainerStatus::Dead => {
                return Err(refused("start", container, "it is marked for removal"));
            }
            ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Restarting => {}
        }
        let refusal = container.record().start_refusal.clone();
        if let Some(reason) = refusal {
            return Err(refused("start", container, &reason));
        }
        container.cancel_restart();
        if container.record().has_run {
            // Starting replaces the run directory, which may hold the only copy of the last exit status. The
            // writer logs errors.
            let _ = self.index.save(container).await;
        }
        {
            let mut record = container.record();
            record.stopped_by_user = false;
            record.restart_count = 0;
        }
        container.restart.lock().last_backoff = None;
        match self.launch(container).await {
            Ok(launched) => {
                self.began(container, launched);
                Ok(())
            }
            Err(error) => {
                self.start_failed(container, &error).await;
                Err(error)
            }
        }
    }

    /// Handles a failed start by recording the error, or by removing the container if auto-remove is set.
    async fn start_failed(&self, container: &Arc<Container>, error: &Error) {
        let exit_code = error.exit_code().unwrap_or(128);
        let remove = {
            let mut record = container.record();
            record.state.exit_code = exit_code;
            record.state.error = error.full_message();
            record.state.lease_expired = matches!(error, Error::Start(failure) if failure.lease_expired);
            record.state.finished_at = record.has_run.then(Timestamp::now);
            record.spec.auto_remove
        };
        // This transition is valid from every startable state.
        let _ = container.step(Step::StartFailed, "start");
        container.drop_pending();
        let exit = Exit { code: exit_code, error: Some(error.full_message()) };
        container.life.send_modify(|life| {
            life.running = false;
            life.restarting = false;
            life.exit = exit;
        });
        if remove {
            self.auto_remove(container).await;
        } else {
            self.index.save_soon(container);
        }
    }

    /// Records a successful start and begins watching the process.
    pub(crate) fn began(&self, container: &Arc<Container>, launched: LaunchedRun) {
        let is_first = !container.record().has_run;
        {
            let mut record = container.record();
            record.has_run = true;
            record.state.pid = launched.run.pid;
            record.state.exit_code = 0;
            record.state.error.clear();
            record.state.lease_expired = false;
            record.state.oom_killed = false;
            record.state.oom_kills = None;
            record.state.is_halted = false;
            if let Some(health) = &mut record.state.health {
                (health.status, health.failing_streak) = (HealthStatus::Starting, 0);
            }
        }
        if let Err(error) = container.step(Step::Started, "start") {
            // Should be unreachable under the operation lock. Continue, since the process is already running.
            tracing::error!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to record container start"
            );
        }
        self.adopt(container, launched);
        self.protect_memory(container);
        // Later starts clear the manual stop flag or change the restart count. Neither can be recovered from
        // the run directory.
        if is_first {
            self.index.save_later(container);
        } else {
            self.index.save_soon(container);
        }
        self.index.event(container, "start", &[]);
    }

    /// Propagates the container's memory protection to its ancestor cgroups. The kernel honors the protection
    /// only if the ancestors have it too.
    fn protect_memory(&self, container: &Container) {
        if container.record().spec.class.as_ref().is_none_or(|class| class.memory_protection == 0) {
            return;
        }
        let path = self.cgroup_of(container);
        let failed = |error| crate::devices::cgroup_error(&path, &error);
        if let Err(error) =
            crate::devices::cgroup(&path).and_then(|cgroup| cgroup.pass_protection_up().map_err(failed))
        {
            tracing::warn!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to apply memory protection"
            );
        }
    }

    /// Stores the handle to the container's running process and starts the exit watcher and health checks.
    pub(crate) fn adopt(&self, container: &Arc<Container>, launched: LaunchedRun) {
        let LaunchedRun { run, exit } = launched;
        container.set_run(Some(run.clone()));
        container.life.send_modify(|life| {
            life.running = true;
            life.restarting = false;
        });
        let (this, watched) = (self.clone(), Arc::clone(container));
        let watched_run = run.clone();
        gantry_task::spawn(async move { this.watch(watched, watched_run, exit).await });
        self.start_health(container, &run);
    }

    /// Waits for the container's process to exit. This function's future stays in memory for as long as the
    /// container runs. To keep the future small, large nested futures are boxed.
    async fn watch(self, container: Arc<Container>, run: Run, stream: UnixStream) {
        let told = tokio::select! {
            told = monitor::wait_exit(stream) => told,
            () = self.context.closing.cancelled() => return,
        };
        let status = match told {
            Some(status) => status,
            None => match Box::pin(self.exit_of(&container, &run)).await {
                Some(status) => status,
                None => return,
            },
        };
        let _operation = container.operation.lock().await;
        // If the current run has changed, the exit is already recorded.
        if container.run().is_some_and(|now| now.is(&run)) {
            Box::pin(self.ended(&container, status)).await;
        }
    }

    /// Determines the exit status after the monitor connection is lost. The monitor may have died before
    /// writing the status to disk.
    async fn exit_of(&self, container: &Container, run: &Run) -> Option<ExitStatus> {
        if let Some(status) = read_exit(&run.dir) {
            return Some(status);
        }
        // A live monitor only disconnects slow clients, so try to resubscribe.
        let wanted = gantry_runtime::monitor::frame::Subscription::EXIT;
        if let Ok(stream) = monitor::connect(&run.dir, wanted).await
            && let Some(status) = tokio::select! {
                status = monitor::wait_exit(stream) => status,
                () = self.context.closing.cancelled() => return None,
            }
        {
            return Some(status);
        }
        if let Some(status) = read_exit(&run.dir) {
            return Some(status);
        }
        tracing::error!(
            container = container.id.short(),
            "the container's monitor died; killing the container"
        );
        self.destroy(container, Some(run)).await;
        Some(lost("the container's monitor died, so the container was killed"))
    }

    /// Cleans up a container that has no monitor: kills any remaining processes and removes the cgroup.
    pub(crate) async fn destroy(&self, container: &Container, run: Option<&Run>) {
        if let Some(run) = run {
            let _ = run.signal(signal::KILL);
        }
        let path = self.cgroup_of(container);
        let scope = container.record().scope().cloned();
        let (runtime, id) =
            (self.context.runtime_choice(&container.record().spec.runtime), container.id.clone());
        let done = blocking("killing a container", move || {
            // In a shared sandbox, only the runtime can end the container. It may not know it any more.
            if let Ok(RuntimeChoice::External { path, root, .. }) = runtime {
                let mut delete = Command::new(path);
                delete.arg("--root").arg(root).args(["delete", "--force", id.as_str()]).stdin(Stdio::null());
                let _ = output_within(&mut delete, RUNTIME_DELETE_TIMEOUT);
            }
            let cgroup = devices::cgroup(&path)?;
            cgroup
                .kill_all()
                .and_then(|()| cgroup.remove())
                .map_err(|error| devices::cgroup_error(&path, &error))?;
            scope.map_or(Ok(()), |scope| scope.stop()).map_err(|error| devices::cgroup_error(&path, &error))
        })
        .await;
        let forgotten = self.forget_runtime_state(container);
        for error in [done, forgotten].into_iter().filter_map(Result::err) {
            tracing::warn!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to clean up a container after its monitor process died"
            );
        }
    }

    /// Removes the container's runtime state and the rootfs mount used by external runtimes.
    fn forget_runtime_state(&self, container: &Container) -> Result<()> {
        let runtime = container.record().spec.runtime.clone();
        let rootfs = self.context.run_dir(&container.id).join("rootfs");
        // Usually nothing is mounted there, and the call fails with EINVAL.
        let _ = gantry_linux::mount::unmount(&rootfs);
        crate::dirs::remove_small(&self.context.runtime_root(&runtime).join(container.id.as_str()))
    }

    /// Records an exit, then applies the restart policy or auto-removal. The caller must hold the operation
    /// lock.
    pub(crate) async fn ended(&self, container: &Arc<Container>, status: ExitStatus) {
        container.set_run(None);
        container.drop_pending();
        self.processes.report_dropped_lines(container, status.unreported_log_lines);
        self.after_run(container).await;
        let finished = status.finished_at.parse().unwrap_or_else(|_| Timestamp::now());
        let (pause, ran, auto_remove) = self.record_exit(container, &status, finished);
        self.announce_end(container, &status, ran);
        let keep = *container.keep.borrow();
        let exit = Exit { code: status.exit_code, error: status.error.clone() };
        if auto_remove && pause.is_none() && !keep {
            self.exits().remember(container, exit.clone(), Instant::now());
            container.life.send_modify(|life| {
                life.exits += 1;
                life.running = false;
                life.exit = exit;
            });
            return self.auto_remove(container).await;
        }
        // The manual stop flag cannot be recovered from the run directory.
        if container.record().stopped_by_user {
            self.index.save_soon(container);
        } else {
            self.index.save_later(container);
        }
        container.life.send_modify(|life| {
            life.exits += 1;
            life.running = false;
            life.restarting = pause.is_some();
            life.exit = exit;
        });
        if let Some(pause) = pause {
            self.schedule_restart(container, pause);
        }
    }

    /// Stores the exit status in the container's record. Returns three values:
    ///
    /// - The delay before the container restarts, or `None` if it will not restart.
    /// - How long the container ran.
    /// - Whether the container must be auto-removed.
    fn record_exit(
        &self,
        container: &Container,
        status: &ExitStatus,
        finished: Timestamp,
    ) -> (Option<Duration>, Duration, bool) {
        let mut restart = container.restart.lock();
        let (pause, ran, auto_remove) = {
            let mut record = container.record();
            let started = record.state.started_at.unwrap_or(finished);
            let ran = Duration::try_from(finished.duration_since(started)).unwrap_or_default();
            let ended = RunOutcome {
                code: status.exit_code,
                by_user: record.stopped_by_user,
                restarts: record.restart_count,
                ran,
                last_pause: restart.last_backoff,
            };
            let pause = restart::decide(record.spec.restart, ended);
            fill_end(&mut record, status, finished);
            (pause, ran, record.spec.auto_remove)
        };
        restart.last_backoff = pause;
        drop(restart);
        let step = if pause.is_some() { Step::ExitedToRestart } else { Step::Exited };
        if let Err(error) = container.step(step, "end") {
            tracing::error!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to record container exit"
            );
        }
        // Do this after the transition, or observers would see a running container turn unhealthy.
        if let Some(health) = &mut container.record().state.health {
            health.status = HealthStatus::Unhealthy;
        }
        (pause, ran, auto_remove)
    }

    fn announce_end(&self, container: &Container, status: &ExitStatus, ran: Duration) {
        if status.oom_killed {
            self.index.event(container, "oom", &[]);
        }
        let code = status.exit_code.to_string();
        self.index.event(
            container,
            "die",
            &[("exitCode", code), ("execDuration", ran.as_secs().to_string())],
        );
    }

    /// Schedules a cancelable restart after the delay `pause`.
    pub(crate) fn schedule_restart(&self, container: &Arc<Container>, pause: Duration) {
        if !self.context.config.restarts {
            return;
        }
        let token = CancellationToken::new();
        container.restart.lock().pending = Some(token.clone());
        let (this, container) = (self.clone(), Arc::clone(container));
        gantry_task::spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = token.cancelled() => return,
                () = this.context.closing.cancelled() => return,
            }
            let _operation = container.operation.lock().await;
            if token.is_cancelled() || container.status() != ContainerStatus::Restarting {
                return;
            }
            this.restart_by_policy(&container).await;
        });
    }

    async fn restart_by_policy(&self, container: &Arc<Container>) {
        container.record().restart_count += 1;
        let error = match self.launch(container).await {
            Ok(launched) => return self.began(container, launched),
            Err(error) => error,
        };
        // Treat a failed start as an immediate exit and reapply the restart policy.
        let code = error.exit_code().unwrap_or(128);
        let pause = {
            let mut restart = container.restart.lock();
            let mut record = container.record();
            record.state.exit_code = code;
            record.state.error = error.full_message();
            record.state.lease_expired = matches!(&error, Error::Start(failure) if failure.lease_expired);
            let ended = RunOutcome {
                code,
                by_user: record.stopped_by_user,
                restarts: record.restart_count,
                ran: Duration::ZERO,
                last_pause: restart.last_backoff,
            };
            restart.last_backoff = restart::decide(record.spec.restart, ended);
            restart.last_backoff
        };
        tracing::info!(container = container.id.short(), error = error.full_message(), "restart failed");
        match pause {
            Some(pause) => self.schedule_restart(container, pause),
            None => self.start_failed(container, &error).await,
        }
    }
}

/// Trait alias for an async closure that operates on one container.
pub(crate) trait AsyncWork<T>: Send + 'static {
    /// Calls the closure.
    fn run(self, containers: Containers, container: Arc<Container>)
    -> impl Future<Output = Result<T>> + Send;
}

impl<T, F, W> AsyncWork<T> for F
where
    F: FnOnce(Containers, Arc<Container>) -> W + Send + 'static,
    W: Future<Output = Result<T>> + Send,
{
    fn run(
        self,
        containers: Containers,
        container: Arc<Container>,
    ) -> impl Future<Output = Result<T>> + Send {
        self(containers, container)
    }
}

/// Copies an exit status into a record.
pub(crate) fn fill_end(record: &mut Record, status: &ExitStatus, finished: Timestamp) {
    record.state.pid = 0;
    record.state.exit_code = status.exit_code;
    record.state.error = status.error.clone().unwrap_or_default();
    record.state.oom_killed = status.oom_killed;
    record.state.lease_expired = record.spec.leased && status.lease_expired;
    // An empty start time means that the status did not come from a monitor.
    record.state.is_lost = status.started_at.is_empty();
    record.state.finished_at = Some(finished);
}
