//! Container removal. The engine deletes the container's record first and the container's files second. If
//! the engine crashes in between, it deletes the leftover files on its next start.

use super::{Containers, image_error};
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
use crate::dirs::tree_size;
use crate::error::{Error, ErrorKind, Result};
use crate::events::Event;
use crate::filter;
use crate::record::Table;
use crate::request::{Filters, PruneResult, RemoveOptions, Size};
use crate::run::Run;
use crate::signal;
use crate::view::ContainerView;
use futures_util::future::BoxFuture;
use gantry_model::container::ContainerStatus;
use gantry_model::container::MountSource as Source;
use gantry_model::id::ContainerId;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl Containers {
    /// Removes a container. The removal is durable when this returns.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is running and `force` is not set, or cannot be killed, or if
    /// its record cannot be deleted.
    pub async fn remove(&self, reference: &str, options: RemoveOptions) -> Result<()> {
        if options.link {
            return self.remove_link(reference).await;
        }
        let container = self.index.find(reference)?;
        let this = self.clone();
        gantry_task::spawn(async move {
            let removed = this.remove_container(&container, options).await;
            // A wait after an explicit removal should report that the container does not exist.
            this.exits().forget(&container.id);
            removed
        })
        .await
        .map_err(|_| Error::Cancelled("removing a container"))?
    }

    async fn remove_container(&self, container: &Arc<Container>, options: RemoveOptions) -> Result<()> {
        loop {
            let operation = container.operation.lock().await;
            if container.life.borrow().removed {
                return Err(Error::NoSuchContainer(container.id.to_string()));
            }
            let Some(run) = container.run() else {
                return self.remove_locked(container, options).await;
            };
            if !options.force {
                return Err(Error::StillRunning {
                    name: container.name(),
                    status: container.status().as_str(),
                });
            }
            drop(operation);
            self.kill_for_removal(container, &run).await?;
        }
    }

    async fn kill_for_removal(&self, container: &Container, run: &Run) -> Result<()> {
        container.record().stopped_by_user = true;
        let mut life = container.life.subscribe();
        run.signal(signal::KILL).map_err(crate::error::io("kill process of", &run.dir))?;
        if container.status() == ContainerStatus::Paused {
            self.thaw(container).await?;
        }
        self.index.event(container, "kill", &[("signal", signal::KILL.to_string())]);
        let gone = async {
            while container.run().is_some_and(|now| now.is(run)) {
                if life.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(10), gone).await.map_err(|_| Error::Refused {
            operation: "remove",
            container: container.id.short().to_owned(),
            reason: "the container did not exit within 10s of SIGKILL".to_owned(),
        })
    }

    /// Garbage-collects a container if it is unchanged since the snapshot `seen`. Returns whether it was
    /// removed.
    ///
    /// # Errors
    ///
    /// Fails if the container is restarting or its record cannot be deleted.
    pub async fn collect(&self, seen: &ContainerView) -> Result<bool> {
        let Ok(container) = self.index.find(seen.id.as_str()) else { return Ok(false) };
        let _operation = container.operation.lock().await;
        let now = self.view(&container);
        let is_awaited = !container.pending.lock().is_empty();
        let is_same =
            (&now.name, &now.state, now.spec.restart) == (&seen.name, &seen.state, seen.spec.restart);
        if !is_same || is_awaited || container.run().is_some() {
            return Ok(false);
        }
        self.erase(&container, RemoveOptions::default(), now.last_use()).await.map(|()| true)
    }

    /// Removes a container with `--rm` after its exit or failed start. The caller holds the operation lock.
    pub(super) async fn auto_remove(&self, container: &Arc<Container>) {
        let options = RemoveOptions { force: true, volumes: true, link: false };
        if let Err(error) = self.remove_locked(container, options).await {
            let (container, error) = (container.id.short(), error.full_message());
            tracing::warn!(container, error, "failed to remove a container automatically");
        }
    }

    /// Removes a stopped container. The caller must hold the operation lock.
    pub(crate) async fn remove_locked(
        &self,
        container: &Arc<Container>,
        options: RemoveOptions,
    ) -> Result<()> {
        self.erase(container, options, Timestamp::now()).await
    }

    /// Removes a stopped container, recording `used` as the last-used time of its image and volumes.
    fn erase<'a>(
        &'a self,
        container: &'a Arc<Container>,
        options: RemoveOptions,
        used: Timestamp,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if container.life.borrow().removed {
                return Ok(());
            }
            if container.status() == ContainerStatus::Restarting && !options.force {
                return Err(Error::StillRunning { name: container.name(), status: "restarting" });
            }
            container.cancel_restart();
            container.step(Step::Remove, "remove")?;
            let anonymous = anonymous_volumes(container);
            if !options.volumes {
                anonymous.iter().for_each(|volume| self.volumes.disown(volume, used));
            }
            self.processes.retain_log(container).await;
            if let Err(error) = self.context.records.remove(Table::Containers, container.id.as_str()).await {
                let _ = container.step(Step::RemoveFailed, "remove");
                return Err(error);
            }
            // The removal is now committed. Any leftover files are deleted on the next engine start.
            self.index.forget(container);
            self.volumes.record_release(&container.id, used);
            self.volumes.release(&container.id);
            {
                let record = container.record();
                self.former_addresses().remember(&record.name, &record.addresses);
            }
            self.detach_cluster_networks(container).await;
            self.leave_shared_sandbox(container).await;
            self.processes.forget_all(container);
            if let Err(error) = self.remove_parts(container, used).await {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to remove container files"
                );
            }
            if options.volumes {
                self.remove_anonymous_volumes(anonymous).await;
            }
            container.drop_pending();
            self.index.event(container, "destroy", &[]);
            container.life.send_modify(|life| {
                life.removed = true;
                life.running = false;
                life.restarting = false;
            });
            Ok(())
        })
    }

    async fn remove_parts(&self, container: &Container, used: Timestamp) -> Result<()> {
        let (this, id) = (self.clone(), container.id.clone());
        blocking("removing a container's files", move || {
            this.context.images.record_container_use(id.as_str(), used);
            let rootfs = this.context.images.remove_rootfs(id.as_str()).map_err(image_error);
            let durable = this.context.discard(&this.context.container_dir(&id));
            let run = this.context.discard_run(&this.context.run_dir(&id));
            rootfs.and(durable).and(run).and(this.remove_files(&id))
        })
        .await
    }

    async fn remove_anonymous_volumes(&self, volumes: Vec<String>) {
        for name in volumes {
            match self.volumes.remove_anonymous(&name).await {
                Ok(()) | Err(Error::NoSuchVolume(_)) => {}
                // Another container still uses the volume through `--volumes-from`.
                Err(Error::VolumeInUse { .. }) => self.volumes.disown(&name, Timestamp::now()),
                Err(error) => {
                    tracing::warn!(
                        volume = name,
                        error = error.full_message(),
                        "failed to remove anonymous volume"
                    )
                }
            }
        }
    }

    /// Removes stopped containers. Supports the filters `until`, `label` and `label!`.
    ///
    /// # Errors
    ///
    /// Fails if a filter is invalid or a container's record cannot be deleted.
    pub async fn prune(&self, filters: &Filters) -> Result<PruneResult> {
        self.prune_among(filters, |_, _| true).await
    }

    /// Prunes only the containers whose name and labels satisfy `accepts`. See [`Self::prune`].
    ///
    /// # Errors
    ///
    /// Fails if a filter is invalid or a container's record cannot be deleted.
    pub async fn prune_among(
        &self,
        filters: &Filters,
        accepts: impl Fn(&str, &BTreeMap<String, String>) -> bool,
    ) -> Result<PruneResult> {
        filter::only(filters, &["until", "label", "label!"])?;
        let until = filter::until(filters, Timestamp::now())?;
        let mut pruned = PruneResult::default();
        for container in self.index.all() {
            let chosen = {
                let record = container.record();
                matches!(
                    record.state.status,
                    ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Dead
                ) && filter::prunable(&record.spec.program.labels, record.created, filters, until)
                    && accepts(&record.name, &record.spec.program.labels)
            };
            if !chosen {
                continue;
            }
            let size = self.size(container.id.as_str()).await.unwrap_or_default();
            let options = RemoveOptions::default();
            match self.remove(container.id.as_str(), options).await {
                Ok(()) => {
                    pruned.removed.push(container.id.to_string());
                    pruned.space_reclaimed += u64::try_from(size.rw).unwrap_or(0);
                }
                // The container was started or removed concurrently.
                Err(error) if error.kind() != ErrorKind::System => {}
                Err(error) => return Err(error),
            }
        }
        let reclaimed = pruned.space_reclaimed.to_string();
        self.context.publish(Event::local("container", "prune", "").with("reclaimed", reclaimed));
        Ok(pruned)
    }

    /// Returns the sizes of a container's writable layer and whole rootfs in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or its layers cannot be read.
    pub async fn size(&self, reference: &str) -> Result<Size> {
        let container = self.index.find(reference)?;
        let images = Arc::clone(&self.context.images);
        let id = container.id.to_string();
        let size =
            blocking("container size", move || images.container_size(&id).map_err(image_error)).await?;
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        Ok(Size { rw: number(size.writable), root_fs: number(size.total) })
    }

    /// Returns the disk usage of a container's writable layer and log in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or its layers cannot be read.
    pub async fn footprint(&self, id: &ContainerId) -> Result<u64> {
        let written = u64::try_from(self.size(id.as_str()).await?.rw).unwrap_or(0);
        let dir = self.context.container_dir(id);
        blocking("container size", move || Ok(written + tree_size(&dir))).await
    }

    /// Returns all containers with their sizes.
    pub(crate) async fn sizes(&self) -> Vec<(ContainerView, Size)> {
        let mut all = Vec::new();
        for view in self.list() {
            // Skip containers that were removed concurrently.
            let Ok(size) = self.size(view.id.as_str()).await else { continue };
            all.push((view, size));
        }
        all
    }
}

/// Returns the container's anonymous volumes, including volumes inherited from other containers. A volume
/// counts as anonymous if its mount has the `anonymous` flag. The volume's anonymous label is not used,
/// because a named volume can also have that label.
fn anonymous_volumes(container: &Container) -> Vec<String> {
    let name = |mount: &gantry_model::container::ContainerMount| match &mount.source {
        Source::Volume { name, anonymous: true, .. } => Some(name.clone()),
        _ => None,
    };
    container.record().mounts.iter().filter_map(name).collect()
}
