//! Opening the engine again: the containers that a previous engine left (running, ended without a record of
//! it, or half made) are compared with the records, and differences are resolved.
//!
//! | record says | monitor's folder | conclusion |
//! |---|---|---|
//! | anything | monitor answers | it runs: adopted |
//! | anything | exit status newer than the record | it ended meanwhile: this is recorded, and the restart policy applied |
//! | running | folder, but neither monitor nor exit status | the monitor was killed: exit code 137, remaining processes are killed |
//! | no run | folder, but neither monitor nor exit status | the monitor was killed during a start: remaining processes are killed |
//! | running | no folder (the machine was restarted) | exit code 255 |
//! | removing | | the removal is finished |
//! | none | anything | the rest of a removal or creation: removed |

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
    /// Makes records and reality match, once when the engine opens.
    pub(crate) async fn reopen(&self, records: Vec<Record>, unreadable: BTreeSet<String>) -> Result<()> {
        let mut known = unreadable;
        known.extend(records.iter().map(|r| r.id.to_string()));
        self.sweep(&known).await?;
        self.processes.forwarders.resume(|id| known.contains(id));
        // A container may run although its record can't be read.
        for id in known.iter().filter_map(|key| ContainerId::parse(key).ok()) {
            self.context.claims.resume(&id, &self.context.run_dir(&id));
        }
        for record in records {
            // One damaged container must not keep the engine from opening.
            if let Err(error) = self.restore_dirs(&record) {
                tracing::warn!(
                    container = record.id.short(),
                    error = error.full_message(),
                    "recreate lost directories"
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

    /// Recreates the directories of a new container that a power failure has lost. Creation syncs only the
    /// record, which can therefore reach the disk before them. The image store does the same for `upper` and `work`.
    fn restore_dirs(&self, record: &Record) -> Result<()> {
        let dir = self.context.container_dir(&record.id);
        if !dir.exists() {
            tracing::warn!(container = record.id.short(), "recreating the container's lost directory");
            make_private(&dir)?;
        }
        let init_layers = self.context.config.data_dir.join("places");
        if let Some((top, image)) = record.rootfs.lower.split_first()
            && top.starts_with(&init_layers)
            && !top.exists()
        {
            init_layer::layer(&init_layers, image, init_layer::LayerKind::Container)?;
        }
        Ok(())
    }

    /// Finds out what happened to one container.
    async fn settle(&self, container: &Arc<Container>, was: ContainerStatus) {
        let _operation = container.operation.lock().await;
        if was == ContainerStatus::Removing {
            self.context.claims.release(&container.id);
            self.processes.forwarders.end(container.id.as_str());
            let options = RemoveOptions { force: true, volumes: false, link: false };
            // There is no step from "removing" to itself, so the container first becomes an ended one.
            container.record().state.status = ContainerStatus::Exited;
            if let Err(error) = self.remove_locked(container, options).await {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "finish a removal"
                );
            }
            return;
        }
        let dir = self.context.run_dir(&container.id);
        let ran = matches!(was, ContainerStatus::Running | ContainerStatus::Paused);
        if let Some(launched) = run::find(&dir).await {
            self.found_running(container, launched, was);
            self.repair_networks(container).await;
            self.resume_in_time(container);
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
                    "the container's monitor was killed while the daemon was not running, so the container was killed",
                );
                self.ended(container, status).await;
            }
            None if ran => self.unseen_end(container).await,
            // The folder belongs to a start that the record does not know, or to half of one. Its remains
            // would block the next start.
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
        // criu thaws it for a moment while it writes its memory.
        let frozen = frozen || self.frozen_until(container).is_some();
        {
            let mut record = container.record();
            record.state.status = if frozen { ContainerStatus::Paused } else { ContainerStatus::Running };
            record.state.pid = launched.run.pid;
            record.has_run = true;
            if !matches!(was, ContainerStatus::Running | ContainerStatus::Paused) {
                // The daemon died between the start and the update of the record.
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
                tracing::warn!(volume = name, error = error.full_message(), "hold a volume again");
            }
        }
        self.adopt(container, launched);
    }

    /// Records a run that the record does not know yet.
    fn record_started(&self, container: &Container, status: &ExitStatus) {
        let mut record = container.record();
        if !matches!(record.state.status, ContainerStatus::Running | ContainerStatus::Paused) {
            record.state.status = ContainerStatus::Running;
            record.state.started_at = status.started_at.parse().ok();
            record.has_run = true;
        }
    }

    /// Records the end of a run that was interrupted because the machine went down.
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
            let options = RemoveOptions { force: true, volumes: true, link: false };
            if let Err(error) = self.remove_locked(container, options).await {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "remove an ended container"
                );
            }
            return;
        }
        self.index.save_soon(container);
    }

    /// Whether the restart policy starts the container now. If [`Containers::ended`] recorded the end, the
    /// restart is already scheduled.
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
                // If the end was seen, the policy has already decided.
                was == ContainerStatus::Restarting || record.state.exit_code == UNKNOWN_EXIT_CODE,
                record.state.exit_code,
            )
    }

    /// Starts a container in the background. If that fails (its network may only come with the cluster), the
    /// restart policy continues with its growing pauses.
    fn start_again(&self, container: &Arc<Container>) {
        {
            let mut record = container.record();
            record.state.status = ContainerStatus::Restarting;
            // The policy has decided, so an earlier stop by the user no longer counts.
            record.stopped_by_user = false;
        }
        container.life.send_modify(|life| life.restarting = true);
        self.schedule_restart(container, Duration::ZERO);
    }

    /// Removes everything that belongs to no record.
    async fn sweep(&self, known: &BTreeSet<String>) -> Result<()> {
        init_layer::sweep(&self.context.config.data_dir.join("places"))?;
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
        // Shared memory of a container that was being removed when the daemon died. Usually there is none.
        let shm = dir.join("shm");
        if shm.exists() {
            let _ = gantry_linux::mount::unmount(&shm);
        }
    }

    /// Ends a container that has a monitor but no record (because it was being removed), and removes its
    /// folder.
    async fn end_stray(&self, dir: &Path) -> Result<()> {
        if let Some(launched) = run::find(dir).await {
            let _ = launched.run.signal(crate::signal::KILL);
            let _ = tokio::time::timeout(Duration::from_secs(10), monitor::wait_exit(launched.exit)).await;
        }
        remove_small(dir)
    }
}

/// Whether an exit status belongs to a run whose end is not in the record.
fn is_unrecorded_exit(record: &Record, status: &ExitStatus) -> bool {
    match (record.state.finished_at, status.finished_at.parse::<Timestamp>()) {
        (Some(recorded), Ok(finished)) => finished > recorded,
        (None, Ok(_)) => true,
        (_, Err(_)) => false,
    }
}
