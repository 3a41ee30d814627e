//! Gives a stopped container a new configuration, so that a service's next task can run in it.

use super::Containers;
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Result};
use crate::record::Record;
use crate::request::CreateRequest;
use gantry_model::container::{ContainerMount, MountSource};
use std::sync::Arc;

impl Containers {
    /// Replaces a stopped container's spec, networks and injected files with those of `request`, and returns
    /// the container to the state `created`. It keeps its ID, name, image, writable layer, anonymous volumes
    /// and log. The request must have the same user namespace, security options and disk limit as before.
    ///
    /// # Errors
    ///
    /// Fails if the container or its image no longer exists, the container is running, or [`Self::create`]
    /// would fail. The call can then be repeated.
    pub async fn reconfigure(&self, reference: &str, request: CreateRequest) -> Result<()> {
        self.run_to_completion(reference, |this: Self, container: Arc<Container>| async move {
            let _operation = container.operation.lock().await;
            Box::pin(this.reconfigure_locked(&container, request)).await
        })
        .await
    }

    async fn reconfigure_locked(&self, container: &Container, mut request: CreateRequest) -> Result<()> {
        let (id, old) = (&container.id, container.record().clone());
        if container.life.borrow().removed {
            return Err(Error::NoSuchContainer(id.to_string()));
        }
        if old.state.alive() {
            return Err(Error::StillRunning { name: old.name, status: old.state.status.as_str() });
        }
        (request.name, request.image_id) = (Some(old.name.clone()), Some(old.image_reference()));
        let files = std::mem::take(&mut request.files);
        let (mut new, _warnings) = self.new_record(id.clone(), request)?;
        for mount in &mut new.mounts {
            match old.mounts.iter().find(|earlier| is_kept(earlier, mount)) {
                Some(earlier) => mount.clone_from(earlier),
                None => self.hold_images(id, std::slice::from_mut(mount)).await?,
            }
            // Only a volume whose name depends on the task has not been populated yet.
            let is_new = volume_name(mount)
                .is_some_and(|name| old.mounts.iter().all(|it| volume_name(it) != Some(name)));
            let lower = is_new.then_some(&old.rootfs.lower[..]);
            self.volumes.prepare(id, std::slice::from_mut(mount), lower).await?;
        }
        // A container takes its SELinux labels from the one whose namespaces it shares.
        let has_moved = (&new.spec.pid, &new.spec.ipc) != (&old.spec.pid, &old.spec.ipc);
        let confinement = if has_moved { self.confinement(&new.spec)? } else { old.confinement.clone() };
        let (this, own) = (self.clone(), id.clone());
        let team = gantry_model::team::team_of(&new.spec.program.labels).to_owned();
        let files = blocking("replacing container files", move || {
            // After a daemon restart, the last exit status would pass for that of the next run.
            this.context.discard_run(&this.context.run_dir(&own))?;
            this.remove_files(&own)?;
            this.write_files(&own, &team, files)
        });
        let files = files.await?;
        let Record { created, rootfs, private_root, addresses, .. } = old.clone();
        *container.record() = Record { created, rootfs, confinement, private_root, addresses, files, ..new };
        let saved = self.index.save(container).await;
        if saved.is_err() {
            *container.record() = old;
        }
        saved
    }
}

/// Returns whether `new` leaves the choice of a volume or image to the engine, which chose that of `old`.
fn is_kept(old: &ContainerMount, new: &ContainerMount) -> bool {
    old.destination == new.destination
        && match (&old.source, &new.source) {
            (MountSource::Volume { .. }, MountSource::Volume { name, .. }) => name.is_empty(),
            (MountSource::Image { id: held, .. }, MountSource::Image { id, .. }) => {
                id.is_none() || id == held
            }
            _ => false,
        }
}

fn volume_name(mount: &ContainerMount) -> Option<&str> {
    if let MountSource::Volume { name, .. } = &mount.source { Some(name) } else { None }
}
