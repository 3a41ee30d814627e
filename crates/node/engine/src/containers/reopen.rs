//! Recovery after an engine restart: reconciles the stored records with the actual container state.
//!
//! | Record | Run directory | Action |
//! |---|---|---|
//! | any | monitor responds | Adopt the running container |
//! | any | exit status newer than the record | Record the exit and apply the restart policy |
//! | running | no monitor or exit status | Monitor was killed: kill the processes, exit code 137 |
//! | not running | no monitor or exit status | Monitor was killed during start: kill the processes |
//! | running | missing (host rebooted) | Record exit code 255 |
//! | removing | any | Finish the removal |
//! | none | any | Delete leftovers of an interrupted create or remove |

use super::lifecycle::{UNKNOWN_EXIT_CODE, fill_end};
use super::{Containers, image_error, init_layer, restart};
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
use crate::devices;
use crate::dirs::{make_private, names, remove_small};
use crate::error::Result;
use crate::monitor;
use crate::record::Record;
use crate::request::RemoveOptions;
use crate::run::{self, LaunchedRun, lost, read_exit};
use gantry_model::container::ContainerStatus;
use gantry_model::container::MountSource as Source;
use gantry_model::id::{ContainerId, SandboxId};
use gantry_runtime::monitor::ExitStatus;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

impl Containers {
    /// Reconciles the records with the actual state. Called once when the engine opens.
    pub(crate) async fn reopen(&self, records: Vec<Record>, unreadable: BTreeSet<String>) -> Result<()> {
        let mut known = unreadable;
        known.extend(records.iter().map(|r| r.id.to_string()));
        self.sweep(&known).await?;
        self.processes.forwarders.resume(|id| known.contains(id));
        // A container may still be running even if its record is unreadable.
        for id in known.iter().filter_map(|key| ContainerId::parse(key).ok()) {
            self.context.claims.resume(&id, &self.context.run_dir(&id));
        }
        for record in records {
            // One damaged container must not keep the engine from opening.
            if let Err(error) = self.restore_dirs(&record) {
                tracing::warn!(
                    container = record.id.short(),
                    error = error.full_message(),
                    "failed to recreate missing directories"
                );
            }
            self.volumes.hold(&record.id, &record.mounts);
            self.index.insert(Arc::new(Container::new(record)));
        }
        let mut to_start = Vec::new();
        for container in self.index.all() {
            let was = container.status();
            self.settle(&container, was).await;
            if self.wants_start(&container, was) {
                to_start.push(container);
            }
        }
        let runs = |id: &str| self.index.find(id).is_ok_and(|container| container.run().is_some());
        self.volumes.release_orphans(|id| self.index.find(id.as_str()).is_ok(), runs).await;
        self.processes.find_again().await;
        let alive: BTreeSet<SandboxId> =
            self.index.all().iter().filter(|c| c.run().is_some()).map(|c| c.record().sandbox_id()).collect();
        self.sandboxes.retain(alive).await?;
        for container in to_start {
            self.start_again(&container);
        }
        Ok(())
    }

    /// Recreates a container's directories if they were lost in a power failure shortly after the container
    /// was created. Creating a container syncs only the record to disk, so the record can survive without the
    /// directories. A user may also have deleted them. The image store recreates `upper` and `work`.
    pub(super) fn restore_dirs(&self, record: &Record) -> Result<()> {
        let dir = self.context.container_dir(&record.id);
        if !dir.exists() {
            tracing::warn!(container = record.id.short(), "recreating missing container directory");
            make_private(&dir)?;
        }
        let init_layers = self.context.config.data_dir.join("init-layers");
        if let Some((top, image)) = record.rootfs.lower.split_first()
            && top.starts_with(&init_layers)
            && !top.exists()
        {
            init_layer::layer(&init_layers, image, init_layer::LayerKind::Container)?;
        }
        Ok(())
    }

    /// Reconciles one container. `was` is its recorded status.
    async fn settle(&self, container: &Arc<Container>, was: ContainerStatus) {
        let _operation = container.operation.lock().await;
        if was == ContainerStatus::Removing {
            self.context.claims.release(&container.id);
            self.processes.forwarders.end(container.id.as_str());
            let options = RemoveOptions { force: true, volumes: false, link: false };
            // "removing" has no transition to itself, so reset the status to "exited" first.
            container.record().state.status = ContainerStatus::Exited;
            if let Err(error) = self.remove_locked(container, options).await {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to finish removing container"
                );
            }
            return;
        }
        // An interrupted checkpoint has left the container's memory on disk.
        if container.is_in_pod
            && let Err(error) = self.context.discard(&self.checkpoint_dir(container))
        {
            tracing::warn!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to remove a partial checkpoint"
            );
        }
        let dir = self.context.run_dir(&container.id);
        let ran = matches!(was, ContainerStatus::Running | ContainerStatus::Paused);
        if let Some(launched) = run::find(&dir).await {
            self.found_running(container, launched, was);
            self.repair_networks(container).await;
            self.resume_in_time(container);
            self.end_interrupted_pause(&container.id);
            self.index.save_soon(container);
            return;
        }
        self.context.claims.release(&container.id);
        self.processes.forwarders.end(container.id.as_str());
        match read_exit(&dir) {
            Some(status) if ran || is_unrecorded_exit(&container.record(), &status) => {
                self.record_started(container, &status);
                self.ended(container, status).await;
            }
            None if ran && dir.exists() => {
                self.destroy(container, None).await;
                let status = lost(
                    "the container was killed because its monitor died while the daemon was not running",
                );
                self.ended(container, status).await;
            }
            None if ran => self.unseen_end(container).await,
            // Leftovers from an unrecorded or partial start would block the next start.
            None if dir.exists() => self.destroy(container, None).await,
            _ => {
                if was == ContainerStatus::Restarting {
                    // The container returns to "exited". The caller applies the restart policy.
                    let _ = container.step(Step::GaveUp, "restart");
                }
            }
        }
    }

    fn found_running(&self, container: &Arc<Container>, launched: LaunchedRun, was: ContainerStatus) {
        let path = self.cgroup_of(container);
        let frozen = devices::cgroup(&path).is_ok_and(|cgroup| cgroup.is_frozen());
        // CRIU briefly thaws the container during a checkpoint.
        let frozen = frozen || self.frozen_until(container).is_some();
        {
            let mut record = container.record();
            record.state.status = if frozen { ContainerStatus::Paused } else { ContainerStatus::Running };
            record.state.pid = launched.run.pid;
            record.has_run = true;
            if !matches!(was, ContainerStatus::Running | ContainerStatus::Paused) {
                // The daemon died after starting the container but before updating its record.
                record.state.started_at = Some(Timestamp::now());
                record.state.error.clear();
                record.state.lease_expired = false;
            }
        }
        let record = container.record().clone();
        for mount in &record.mounts {
            if let Source::Volume { name, .. } = &mount.source
                && let Err(error) = self.volumes.mount_again(name, &record.id)
            {
                tracing::warn!(volume = name, error = error.full_message(), "failed to recover volume mount");
            }
        }
        self.adopt(container, launched);
    }

    /// Marks the container as running if its start was never recorded.
    fn record_started(&self, container: &Container, status: &ExitStatus) {
        let mut record = container.record();
        if !matches!(record.state.status, ContainerStatus::Running | ContainerStatus::Paused) {
            record.state.status = ContainerStatus::Running;
            record.state.started_at = status.started_at.parse().ok();
            record.has_run = true;
        }
    }

    /// Records the exit of a container that was running when the host went down.
    async fn unseen_end(&self, container: &Arc<Container>) {
        let status = ExitStatus { exit_code: UNKNOWN_EXIT_CODE, signal: None, error: None, ..lost("") };
        fill_end(&mut container.record(), &status, Timestamp::now());
        let remove = {
            let mut record = container.record();
            record.state.error.clear();
            record.state.status = ContainerStatus::Exited;
            if let Some(health) = &mut record.state.health {
                health.status = crate::view::HealthStatus::Unhealthy;
            }
            record.networks.values_mut().for_each(|membership| membership.endpoint = None);
            record.spec.auto_remove
        };
        container.life.send_modify(|life| life.exit.code = UNKNOWN_EXIT_CODE);
        if remove {
            return self.auto_remove(container).await;
        }
        self.index.save_soon(container);
    }

    /// Returns whether the restart policy requires starting the container at engine startup. Excludes
    /// containers for which [`Containers::ended`] has already scheduled a restart.
    fn wants_start(&self, container: &Container, was: ContainerStatus) -> bool {
        let record = container.record();
        let running =
            matches!(was, ContainerStatus::Running | ContainerStatus::Paused | ContainerStatus::Restarting);
        let ended = matches!(record.state.status, ContainerStatus::Exited | ContainerStatus::Created);
        ended
            && (record.has_run || running)
            && restart::at_open(
                record.spec.restart,
                record.stopped_by_user,
                // For an observed exit, the policy has already been applied.
                was == ContainerStatus::Restarting || record.state.exit_code == UNKNOWN_EXIT_CODE,
                record.state.exit_code,
            )
    }

    /// Starts a container in the background. If the start fails, the engine retries with the restart policy's
    /// backoff. A start can fail, for example, because a cluster network is not available yet.
    fn start_again(&self, container: &Arc<Container>) {
        {
            let mut record = container.record();
            record.state.status = ContainerStatus::Restarting;
            // The policy overrides any earlier manual stop.
            record.stopped_by_user = false;
        }
        container.life.send_modify(|life| life.restarting = true);
        self.schedule_restart(container, Duration::ZERO);
    }

    /// Removes directories, monitors and root file systems that have no container record.
    async fn sweep(&self, known: &BTreeSet<String>) -> Result<()> {
        init_layer::sweep(&self.context.config.data_dir.join("init-layers"))?;
        for name in names(&self.context.config.data_dir.join("containers"))? {
            if !known.contains(&name) {
                self.unmount_below(&self.context.config.data_dir.join("containers").join(&name));
                self.context.discard(&self.context.config.data_dir.join("containers").join(&name))?;
            }
        }
        let short: BTreeSet<&str> = known.iter().filter_map(|id| id.get(..32)).collect();
        for name in names(&self.context.config.run_dir.join("c"))? {
            if !short.contains(name.as_str()) {
                self.end_stray(&self.context.config.run_dir.join("c").join(&name)).await?;
            }
        }
        for name in names(&self.context.config.run_dir.join("f"))? {
            if !short.contains(name.as_str()) {
                self.remove_files_dir(&self.context.config.run_dir.join("f").join(&name))?;
            }
        }
        let images = Arc::clone(&self.context.images);
        let known = known.clone();
        blocking("sweeping root file systems", move || {
            for id in images.rootfs_containers().into_iter().filter(|id| !known.contains(id)) {
                images.remove_rootfs(&id).map_err(image_error)?;
            }
            Ok(())
        })
        .await
    }

    fn unmount_below(&self, dir: &Path) {
        // A crash during container removal can leave its shared memory mounted.
        let shm = dir.join("shm");
        if shm.exists() {
            let _ = gantry_linux::mount::unmount(&shm);
        }
    }

    /// Cleans up after an interrupted container removal. If the container's monitor is still running, kills
    /// the container. Then deletes the container's run directory.
    async fn end_stray(&self, dir: &Path) -> Result<()> {
        if let Some(launched) = run::find(dir).await {
            let _ = launched.run.signal(crate::signal::KILL);
            let _ = tokio::time::timeout(Duration::from_secs(10), monitor::wait_exit(launched.exit)).await;
        }
        remove_small(dir)
    }
}

/// Returns whether the exit status is newer than the record.
fn is_unrecorded_exit(record: &Record, status: &ExitStatus) -> bool {
    match (record.state.finished_at, status.finished_at.parse::<Timestamp>()) {
        (Some(recorded), Ok(finished)) => finished > recorded,
        (None, Ok(_)) => true,
        (_, Err(_)) => false,
    }
}
