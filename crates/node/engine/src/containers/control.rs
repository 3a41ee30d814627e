//! Operations on existing containers: stop, kill, restart, pause, rename, update and resize.
//!
//! Never hold a container's operation lock while waiting for its process to exit: the task that records the
//! exit needs the same lock.

use super::Containers;
use super::refused;
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
use crate::devices;
use crate::error::{Conflict, Error, Result, parameter, rejected};
use crate::monitor;
use crate::record::Record;
use crate::request::UpdateRequest;
use crate::run::Run;
use crate::signal;
use crate::spec::limits;
use crate::view::ContainerView;
use gantry_model::backoff::Backoff;
use gantry_model::container::{ContainerStatus, RestartPolicy, StopTimeout, check_name};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time to wait for a process to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a new process to install its signal handlers.
const STARTUP_WINDOW: Duration = Duration::from_secs(10);

impl Containers {
    /// Stops a container by sending its stop signal, followed by SIGKILL after the timeout.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Already`] if the container is not running. Also fails if the container does not
    /// exist, the signal is invalid, the process survives SIGKILL, or the record cannot be saved.
    pub async fn stop(
        &self,
        reference: &str,
        signal: Option<&str>,
        timeout: Option<StopTimeout>,
    ) -> Result<()> {
        let signal = signal.filter(|s| !s.is_empty()).map(signal::parse_stop).transpose()?;
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.stop_container(&container, signal, timeout).await
        })
        .await
    }

    /// Stops a container for host shutdown. Unlike a manual stop, this leaves the restart policy in effect.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, the process cannot be killed, or the record cannot be saved.
    pub async fn halt(&self, reference: &str) -> Result<()> {
        let container = self.index.find(reference)?;
        let Some(run) = container.run() else { return Ok(()) };
        let (signal, timeout) = {
            let mut record = container.record();
            record.state.is_halted = true;
            (stop_signal(&record), self.grace_period(&record, None))
        };
        self.end_run(&container, run, signal, timeout).await
    }

    pub(crate) async fn stop_container(
        &self,
        container: &Arc<Container>,
        signal: Option<i32>,
        timeout: Option<StopTimeout>,
    ) -> Result<()> {
        if self.stop_restarting(container).await? {
            return Ok(());
        }
        let Some(run) = container.run() else {
            return Err(Error::Already(container.id.short().to_owned(), "stopped"));
        };
        let (signal, time_limit) = {
            let mut record = container.record();
            record.stopped_by_user = true;
            (signal.unwrap_or_else(|| stop_signal(&record)), self.grace_period(&record, timeout))
        };
        self.end_run(container, run, signal, time_limit).await
    }

    /// Sends `signal` to the container's process. If the process is still running after `timeout`, sends
    /// SIGKILL. Returns when the exit has been saved in the container's record.
    async fn end_run(
        &self,
        container: &Arc<Container>,
        run: Run,
        signal: i32,
        timeout: Option<Duration>,
    ) -> Result<()> {
        let gone = match self.signal_run(container, &run, signal).await {
            Ok(()) => self.gone_within(&run, container, timeout).await,
            // The stop signal may be a number that Linux rejects. Nothing was delivered, so skip the grace
            // period.
            Err(error) => {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to send the stop signal"
                );
                false
            }
        };
        if !gone {
            self.signal_run(container, &run, signal::KILL).await?;
            if !self.gone_within(&run, container, Some(KILL_TIMEOUT)).await {
                return Err(refused("stop", container, "the container did not exit within 10s of SIGKILL"));
            }
        }
        self.index.event(container, "stop", &[]);
        // Save now so that a manually stopped container stays stopped after a power failure.
        if container.life.borrow().removed { Ok(()) } else { self.index.save(container).await }
    }

    /// Cancels a pending restart. Returns `false` if the container was not waiting to restart.
    async fn stop_restarting(&self, container: &Arc<Container>) -> Result<bool> {
        let _operation = container.operation.lock().await;
        if container.status() != ContainerStatus::Restarting {
            return Ok(false);
        }
        container.cancel_restart();
        container.record().stopped_by_user = true;
        container.step(Step::GaveUp, "stop")?;
        container.life.send_modify(|life| life.restarting = false);
        self.index.event(container, "stop", &[]);
        self.index.save(container).await?;
        Ok(true)
    }

    fn grace_period(&self, record: &Record, timeout: Option<StopTimeout>) -> Option<Duration> {
        match timeout.or(record.spec.program.stop_timeout) {
            Some(StopTimeout::Never) => None,
            Some(StopTimeout::After(time)) => Some(time),
            None => Some(Duration::from_secs(self.context.config.default_stop_timeout)),
        }
    }

    /// Waits until the container's process has exited and the exit has been recorded. Returns `false` on
    /// timeout.
    async fn gone_within(&self, run: &Run, container: &Container, timeout: Option<Duration>) -> bool {
        let mut life = container.life.subscribe();
        let same = || container.run().is_some_and(|now| now.is(run));
        let gone = async {
            // With auto-remove, this also waits for the removal.
            while same() || (!life.borrow().removed && life.borrow().running) {
                if life.changed().await.is_err() {
                    return;
                }
            }
        };
        match timeout {
            None => {
                gone.await;
                true
            }
            Some(time) => tokio::time::timeout(time, gone).await.is_ok(),
        }
    }

    /// Signals the process, thawing a paused container so that the signal is delivered.
    async fn signal_run(&self, container: &Container, run: &Run, signal: i32) -> Result<()> {
        self.deliver(container, run, signal)?;
        self.index.event(container, "kill", &[("signal", signal.to_string())]);
        if container.status() == ContainerStatus::Paused {
            self.thaw(container).await?;
        }
        Ok(())
    }

    /// Sends a signal to the container's process. If the process has just started, it may not have installed
    /// a signal handler yet and would ignore the signal. In that case, the engine waits for the process to
    /// install the handler before sending the signal.
    fn deliver(&self, container: &Container, run: &Run, signal: i32) -> Result<()> {
        let age = {
            let started = container.record().state.started_at;
            started.map_or(STARTUP_WINDOW, |at| {
                Duration::try_from(Timestamp::now().duration_since(at)).unwrap_or_default()
            })
        };
        let send =
            move |run: &Run| run.signal(signal).map_err(crate::error::io("signal process of", &run.dir));
        if age >= STARTUP_WINDOW || !gantry_linux::process::loses_signal(run.pid, signal) {
            return send(run);
        }
        let (run, closing) = (run.clone(), self.context.closing.clone());
        gantry_task::spawn(async move {
            let ready = async {
                let mut pause = Duration::from_millis(1);
                while gantry_linux::process::loses_signal(run.pid, signal) {
                    tokio::time::sleep(pause).await;
                    pause = Backoff::from_millis(1, 20).after(pause);
                }
            };
            tokio::select! {
                _ = tokio::time::timeout(STARTUP_WINDOW - age, ready) => {}
                () = run.over.cancelled() => return,
                () = closing.cancelled() => {}
            }
            if let Err(error) = send(&run) {
                tracing::debug!(
                    pid = run.pid,
                    error = error.full_message(),
                    "failed to send a deferred signal"
                );
            }
        });
        Ok(())
    }

    /// Sends a signal (SIGKILL by default) to a container. For SIGKILL, waits until the process exits.
    ///
    /// # Errors
    ///
    /// Fails if the signal is invalid, the container does not exist or is not running, or the process
    /// survives SIGKILL. A paused container accepts only SIGKILL and its stop signal.
    pub async fn kill(&self, reference: &str, signal: Option<&str>) -> Result<()> {
        let signal = signal.filter(|s| !s.is_empty()).map_or(Ok(signal::KILL), signal::parse)?;
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.kill_container(&container, signal).await
        })
        .await
    }

    async fn kill_container(&self, container: &Arc<Container>, signal: i32) -> Result<()> {
        if self.stop_restarting(container).await? {
            return Ok(());
        }
        let Some(run) = container.run() else {
            return Err(refused("kill", container, &format!("container {} is not running", container.id)));
        };
        let ends = {
            let mut record = container.record();
            let ends = signal == signal::KILL || signal == stop_signal(&record);
            record.stopped_by_user |= ends;
            ends
        };
        if ends {
            self.signal_run(container, &run, signal).await?;
        } else if container.status() == ContainerStatus::Paused {
            return Err(Error::Paused(container.id.short().to_owned(), "sending a signal to it"));
        } else {
            self.deliver(container, &run, signal)?;
            self.index.event(container, "kill", &[("signal", signal.to_string())]);
        }
        if signal == signal::KILL && !self.gone_within(&run, container, Some(KILL_TIMEOUT)).await {
            return Err(refused("kill", container, "the container did not exit within 10s of SIGKILL"));
        }
        Ok(())
    }

    /// Stops a container if it is running, then starts it.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, the signal is invalid, or either step fails (see [`Self::stop`]
    /// and [`Self::start`]).
    pub async fn restart(
        &self,
        reference: &str,
        signal: Option<&str>,
        timeout: Option<StopTimeout>,
    ) -> Result<()> {
        let signal = signal.filter(|s| !s.is_empty()).map(signal::parse_stop).transpose()?;
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            // Suppress auto-removal between stop and start, and let waiters distinguish a restart from a
            // final exit.
            container.keep.send_replace(true);
            let restarted = this.stop_and_start(&container, signal, timeout).await;
            container.keep.send_replace(false);
            restarted?;
            this.index.event(&container, "restart", &[]);
            Ok(())
        })
        .await
    }

    async fn stop_and_start(
        &self,
        container: &Arc<Container>,
        signal: Option<i32>,
        timeout: Option<StopTimeout>,
    ) -> Result<()> {
        match self.stop_container(container, signal, timeout).await {
            Ok(()) | Err(Error::Already(..)) => {}
            Err(error) => return Err(error),
        }
        let _operation = container.operation.lock().await;
        match self.start_locked(container).await {
            // A concurrent request may have started the container.
            Ok(()) | Err(Error::Already(..)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the container's last run was stopped explicitly.
    pub fn was_stopped(&self, reference: &str) -> bool {
        self.index.find(reference).is_ok_and(|container| container.record().stopped_by_user)
    }

    /// Makes all future attempts to start the container fail with `reason`. If the container is currently
    /// starting, waits for the start to finish. A caller that then stops the container can therefore rely on
    /// the container staying stopped.
    pub async fn disable(&self, reference: &str, reason: String) {
        let Ok(container) = self.index.find(reference) else { return };
        let _operation = container.operation.lock().await;
        let is_new = container.record().start_refusal.replace(reason).is_none();
        if is_new && !container.life.borrow().removed {
            self.index.save_later(&container);
        }
    }

    /// Returns whether [`Containers::disable`] was called for a container.
    pub fn is_disabled(&self, reference: &str) -> bool {
        self.index.find(reference).is_ok_and(|container| container.record().start_refusal.is_some())
    }

    /// Waits until the predicate `holds` is true for a container. The predicate runs immediately and after
    /// every start, pause, exit and health change, but never while a lifecycle operation is in progress.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or is removed.
    pub async fn wait_until(
        &self,
        reference: &str,
        mut holds: impl FnMut(&ContainerView) -> bool,
    ) -> Result<Box<ContainerView>> {
        let container = self.index.find(reference)?;
        let mut life = container.life.subscribe();
        loop {
            {
                let _operation = container.operation.lock().await;
                if life.borrow_and_update().removed {
                    return Err(Error::NoSuchContainer(container.id.to_string()));
                }
                let view = self.view(&container);
                if holds(&view) {
                    return Ok(Box::new(view));
                }
            }
            // Cannot fail: `container` keeps the sender alive.
            let _changed = life.changed().await;
        }
    }

    /// Waits for any user-requested restart in progress to finish.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist.
    pub async fn restarted(&self, reference: &str) -> Result<()> {
        let container = self.index.find(reference)?;
        let mut keep = container.keep.subscribe();
        // Cannot fail: `container` keeps the sender alive.
        let _ended = keep.wait_for(|keep| !keep).await;
        Ok(())
    }

    /// Pauses all processes in a container.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is not running or is already paused, or if freezing it or
    /// saving its record fails.
    pub async fn pause(&self, reference: &str) -> Result<()> {
        self.run_to_completion(reference, |this: Self, container: Arc<Container>| async move {
            let _operation = container.operation.lock().await;
            match container.status() {
                ContainerStatus::Running => {}
                ContainerStatus::Paused => {
                    return Err(Conflict::AlreadyPaused(container.id.clone()).into());
                }
                _ => return Err(Error::NotRunning(container.id.to_string())),
            }
            this.freeze(&container).await?;
            container.step(Step::Paused, "pause")?;
            this.index.event(&container, "pause", &[]);
            container.life.send_modify(|_| {});
            this.index.save(&container).await
        })
        .await
    }

    /// Resumes all processes in a paused container.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is not paused or is being migrated, or if thawing it or saving
    /// its record fails.
    pub async fn unpause(&self, reference: &str) -> Result<()> {
        self.run_to_completion(reference, |this: Self, container: Arc<Container>| async move {
            let _operation = container.operation.lock().await;
            if container.status() != ContainerStatus::Paused {
                return Err(Conflict::NotPaused(container.id.clone()).into());
            }
            if this.is_held(&container.id) {
                return Err(super::refused("unpause", &container, "it is being migrated to another node"));
            }
            this.thaw(&container).await?;
            container.step(Step::Unpaused, "unpause")?;
            this.index.event(&container, "unpause", &[]);
            container.life.send_modify(|_| {});
            this.index.save(&container).await
        })
        .await
    }

    /// Renames a container.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, the name is invalid, unchanged or in use, or the record cannot
    /// be saved.
    pub async fn rename(&self, reference: &str, name: &str) -> Result<()> {
        let name = name.to_owned();
        // Cancellation must not leave both names reserved.
        self.run_to_completion(reference, |this: Self, container: Arc<Container>| async move {
            this.rename_whole(&container, &name).await
        })
        .await
    }

    async fn rename_whole(&self, container: &Arc<Container>, name: &str) -> Result<()> {
        if name.trim_start_matches('/').is_empty() {
            return Err(parameter("Neither old nor new names may be empty"));
        }
        let name = check_name(name).map_err(rejected)?.to_owned();
        let _operation = container.operation.lock().await;
        // If the container was removed in the meantime, the new name would never be released.
        if container.life.borrow().removed {
            return Err(Error::NoSuchContainer(container.id.to_string()));
        }
        let old = container.name();
        if old == name {
            return Err(parameter("Renaming a container with the same name as its current name"));
        }
        self.index.take_name(&name, &container.id)?;
        container.record().name.clone_from(&name);
        let was_unnamed = std::mem::take(&mut container.record().is_unnamed);
        if let Err(error) = self.index.save(container).await {
            container.record().name = old;
            container.record().is_unnamed = was_unnamed;
            self.index.free_name(&name);
            return Err(error);
        }
        self.index.free_name(&old);
        self.former_addresses().remember(&old, &container.record().addresses);
        self.rename_in_networks(container).await;
        self.index.save_soon(container);
        self.index.event(container, "rename", &[("oldName", format!("/{old}"))]);
        Ok(())
    }

    /// Updates a container's resource limits, restart policy and stop timeout, with immediate effect. Returns
    /// warnings.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, the limits are invalid or cannot be applied, the restart policy
    /// conflicts with auto-remove, or the record cannot be saved.
    pub async fn update(&self, reference: &str, update: UpdateRequest) -> Result<Vec<String>> {
        let container = self.index.find(reference)?;
        let _operation = container.operation.lock().await;
        let mut changed = container.record().clone();
        changed.spec.resources = limits::updated(&changed.spec.resources, &update.resources);
        limits::check(&changed.spec.resources, &limits::HostResources::detect())?;
        self.check_cgroups(&changed.spec.resources)?;
        if let Some(policy) = update.restart {
            if changed.spec.auto_remove && policy != RestartPolicy::No {
                return Err(Conflict::RestartWithAutoRemove.into());
            }
            changed.spec.restart = policy;
        }
        changed.spec.program.stop_timeout = update.stop_timeout.or(changed.spec.program.stop_timeout);
        let mut warnings = limits::fixed(&update.resources);
        if let Some(run) = container.run().filter(|_| self.context.config.has_cgroups) {
            let old = container.record().spec.clone();
            let (volumes, record) = (self.volumes.clone(), changed.clone());
            let classed =
                blocking("finding the devices of volumes", move || volumes.classed_devices(&record)).await?;
            let mut resources =
                crate::spec::updated_resources(&old, &changed.spec, &classed, devices::unified_cgroups())?;
            changed.pod.iter().for_each(|pod| pod.add_limits(&mut resources));
            let (path, scope) = (self.cgroup_of(&container), changed.scope().cloned());
            let apply = move || {
                let missing = devices::apply(&path, &resources)?;
                // Otherwise systemd would restore the old limits when it reloads.
                let updated = scope.map_or(Ok(()), |scope| scope.update(&resources));
                updated.map(|()| missing).map_err(|error| devices::cgroup_error(&path, &error))
            };
            match blocking("updating limits", apply).await {
                // The container just exited and its cgroup is gone. The limits apply to the next run.
                Err(_) if run.has_ended() => {}
                missing => warnings.extend(
                    missing?.iter().map(|file| format!("ignoring {file} because this kernel lacks it")),
                ),
            }
        }
        container.record().spec = changed.spec;
        self.index.save(&container).await?;
        self.index.event(&container, "update", &[]);
        Ok(warnings)
    }

    /// Resizes a container's TTY.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or is not running, or if its monitor is unreachable.
    pub async fn resize(&self, reference: &str, rows: u16, columns: u16) -> Result<()> {
        let container = self.index.find(reference)?;
        let run = container.run().ok_or_else(|| Error::NotRunning(container.id.to_string()))?;
        monitor::resize(&run.dir, rows, columns)
            .await
            .map_err(crate::error::io("resize the terminal through", &run.dir))?;
        let size = [("height", rows.to_string()), ("width", columns.to_string())];
        self.index.event(&container, "resize", &size);
        Ok(())
    }
}

fn stop_signal(record: &Record) -> i32 {
    let text = record.spec.program.stop_signal.as_deref().unwrap_or_default();
    signal::parse_stop(text).unwrap_or(signal::TERM)
}
