//! Tracks volume references and mounts. A container references its volumes from creation to removal and
//! mounts them while it runs.

use super::{Users, Volumes, check_agrees, fill, named};
use crate::context::random_id;
use crate::error::{Conflict, ErrorKind, Result, rejected};
use crate::events::Event;
use crate::record::{Table, VolumeRecord};
use crate::request::VolumeRequest;
use gantry_linux::root::Root;
use gantry_model::container::{ContainerMount, MountSource as Source};
use gantry_model::id::ContainerId;
use jiff::Timestamp;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;

impl Volumes {
    pub(super) fn users(&self) -> Users {
        self.inner.users.lock().clone()
    }

    /// Adds a container's references to the volumes in `mounts`.
    pub(crate) fn hold(&self, container: &ContainerId, mounts: &[ContainerMount]) {
        let mut users = self.inner.users.lock();
        for name in mounts.iter().filter_map(volume_of) {
            users.entry(name.to_owned()).or_default().insert(container.clone());
        }
    }

    /// Releases all volumes that a container references. Called after the container is removed or after its
    /// creation fails.
    pub(crate) fn release(&self, container: &ContainerId) {
        self.inner.mounted.lock().retain(|(_, user)| user != container.as_str());
        self.inner.users.lock().retain(|_, containers| {
            containers.remove(container);
            !containers.is_empty()
        });
    }

    /// Checks that the volumes in `mounts` could be created or reused.
    pub(crate) fn check_mounts(&self, mounts: &[ContainerMount]) -> Result<()> {
        for mount in mounts {
            let Source::Volume { name, driver, options, labels, .. } = &mount.source else { continue };
            let (driver, options) = (driver.clone(), options.clone());
            let mut request =
                VolumeRequest { name: Some(name.clone()), driver, options, ..Default::default() };
            self.check(&mut request)?;
            self.check_team(name, labels)?;
            let Some(known) = self.known(name) else { continue };
            check_agrees(&known, &request)?;
        }
        Ok(())
    }

    /// Creates a new container's volumes, marks them as in use, and populates the empty ones from the image
    /// with the layers `lower`, if given. Writes generated volume names back to `mounts`.
    pub(crate) async fn prepare(
        &self,
        container: &ContainerId,
        mounts: &mut [ContainerMount],
        lower: Option<&[PathBuf]>,
    ) -> Result<()> {
        for mount in mounts {
            let Source::Volume { name, driver, options, labels, no_copy, subpath, anonymous } =
                &mut mount.source
            else {
                continue;
            };
            let mut request = VolumeRequest {
                name: Some(name.clone()),
                driver: driver.clone(),
                options: options.clone(),
                labels: labels.clone(),
            };
            // Avoid a 404, which would make the client pull the image.
            self.check(&mut request).map_err(rejected)?;
            *name = named(&request)?;
            let _alone = self.inner.locks.acquire(name).await;
            let owner = anonymous.then_some(container);
            let ensured = self.ensure(name.clone(), request, *anonymous, owner).await;
            let record = ensured.map_err(|error| match error.kind() {
                ErrorKind::NotFound => rejected(error),
                _ => error,
            })?;
            driver.clone_from(&record.driver);
            self.inner.users.lock().entry(name.clone()).or_default().insert(container.clone());
            if let Some(lower) = lower.filter(|_| !*no_copy) {
                let content = fill::Content { lower, path: &mount.destination, subpath };
                self.fill(&record, content).await?;
            }
        }
        Ok(())
    }

    /// Removes the anonymous volumes of a container whose creation failed.
    pub(crate) async fn drop_of(&self, container: &ContainerId) {
        let known = self.inner.known.lock().clone();
        for record in known.into_values().filter(|record| record.owner.as_ref() == Some(container)) {
            if let Err(error) = self.remove(&record.name, true).await {
                let error = error.full_message();
                tracing::warn!(
                    volume = record.name,
                    error,
                    "container creation failed, and the volume created for the container could not be removed"
                );
            }
        }
    }

    /// Clears the owner of an anonymous volume, so that removing the owning container does not remove the
    /// volume. The updated record is written before any record change that is requested later.
    pub(crate) fn disown(&self, name: &str, used: Timestamp) {
        let Some(record) = self.known(name).filter(|record| record.owner.is_some()) else { return };
        let record = VolumeRecord { owner: None, released: Some(used), ..record };
        drop(self.inner.context.records.put(Table::Volumes, name, &record));
        self.know(record);
    }

    /// Mounts a volume for a container and returns the host path of the volume or subpath. Blocking.
    ///
    /// Volume contents are untrusted, so a subpath is resolved beneath the volume and pinned by a file
    /// descriptor. This prevents symlink swap attacks (CVE-2021-30465).
    pub(crate) fn mount(
        &self,
        name: &str,
        subpath: &str,
        container: &ContainerId,
    ) -> Result<(PathBuf, Option<OwnedFd>)> {
        let record = self.record(name)?;
        self.begin_use(name, container.as_str())?;
        self.take_over(&record);
        let place = self.driver(&record.driver).mount(name, &record.options, container.as_str())?;
        if subpath.is_empty() && place.inside.as_os_str().is_empty() {
            return Ok((place.root, None));
        }
        let fd = crate::rootfs::open_subpath(&place.open()?, subpath, format!("volume {name}"))?;
        let named = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        Ok((named.into(), Some(fd)))
    }

    /// After an engine restart, records again that a running container has the volume mounted. Does nothing
    /// for plugin volumes, because plugins track their own mounts.
    pub(crate) fn mount_again(&self, name: &str, container: &ContainerId) -> Result<()> {
        match self.external(&self.record(name)?.driver) {
            Some(_) => Ok(()),
            None => self.mount(name, "", container).map(drop),
        }
    }

    /// Mounts a volume for the engine's own use until the returned guard is dropped. Blocking.
    pub(crate) fn mount_temporarily(&self, name: &str) -> Result<(Root, MountGuard)> {
        let record = self.record(name)?;
        let visit = MountGuard { volumes: self.clone(), record: record.clone(), user: random_id()? };
        self.begin_use(name, &visit.user)?;
        let place = self.driver(&record.driver).mount(name, &record.options, &visit.user)?;
        Ok((place.open()?, visit))
    }

    /// Releases a container's mounts, unmounting volumes that have no other users. Blocking.
    pub(crate) fn unmount(&self, mounts: &[ContainerMount], container: &ContainerId) {
        for name in mounts.iter().filter_map(volume_of) {
            self.unmount_one(name, container.as_str());
        }
    }

    pub(super) fn unmount_one(&self, name: &str, user: &str) {
        if let Some(record) = self.known(name) {
            self.end_use(&record, user);
        }
    }

    /// Records that `user` is mounting the volume, then fails if the volume is being moved between nodes. The
    /// mount is recorded before the check so that a move that starts concurrently sees the mount. The caller
    /// must call [`Self::end_use`] even after a failure.
    fn begin_use(&self, name: &str, user: &str) -> Result<()> {
        let mut mounted = self.inner.mounted.lock();
        if mounted.contains(&(name.to_owned(), super::replace::REPLACING.to_owned())) {
            return Err(Conflict::VolumeReplacing(name.to_owned()).into());
        }
        mounted.insert((name.to_owned(), user.to_owned()));
        drop(mounted);
        self.check_not_moving(name)
    }

    fn end_use(&self, record: &VolumeRecord, user: &str) {
        self.inner.mounted.lock().remove(&(record.name.clone(), user.to_owned()));
        if let Err(error) = self.driver(&record.driver).unmount(&record.name, &record.options, user) {
            tracing::warn!(volume = record.name, error = error.full_message(), "failed to unmount volume");
        }
    }

    /// Publishes a volume `mount` event.
    pub(crate) fn report_mount(&self, name: &str, container: &ContainerId, mount: &ContainerMount) {
        let event = self
            .use_of("mount", name, container)
            .with("destination", &mount.destination)
            .with("propagation", mount.propagation.to_string())
            .with("read/write", mount.rw.to_string());
        self.inner.context.publish(event);
    }

    /// Publishes an `unmount` event for each of a container's volumes.
    pub(crate) fn report_unmounts(&self, mounts: &[ContainerMount], container: &ContainerId) {
        for name in mounts.iter().filter_map(volume_of) {
            self.inner.context.publish(self.use_of("unmount", name, container));
        }
    }

    fn use_of(&self, action: &str, name: &str, container: &ContainerId) -> Event {
        let driver = self.known(name).map_or_else(String::new, |record| record.driver);
        Event::local("volume", action, name).with("container", container.as_str()).with("driver", driver)
    }
}

/// Keeps a volume mounted for the engine's own use. Dropping the guard performs blocking I/O.
#[derive(Debug)]
pub(crate) struct MountGuard {
    volumes: Volumes,
    /// A copy of the volume's record, since the volume may be removed while the guard exists.
    record: VolumeRecord,
    user: String,
}

impl Drop for MountGuard {
    fn drop(&mut self) {
        self.volumes.end_use(&self.record, &self.user);
    }
}

/// Returns the volume name of a volume mount.
fn volume_of(mount: &ContainerMount) -> Option<&str> {
    match &mount.source {
        Source::Volume { name, .. } => Some(name),
        _ => None,
    }
}
