//! Snapshots, clones and growth of btrfs volumes.

use super::btrfs::{self, Image, Snapshot};
use super::{LOCAL, Volumes, local, named, run_to_completion};
use crate::context::{blocking, random_id};
use crate::error::{Conflict, Error, Result, io, parameter, rejected};
use crate::record::{Record, Table, VolumeRecord};
use crate::request::{VolumeRequest, VolumeView};
use gantry_linux::host::Disk;
use gantry_model::container::{MountSource, check_volume_name, clean_path};
use gantry_model::qos_class::QosClass;
use gantry_model::task_volume::{SIZE_OPTION, is_set_aside};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Returns a name that starts with `prefix` and sorts by time.
pub(super) fn dated(prefix: &str) -> Result<String> {
    Ok(format!("{prefix}{}-{}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"), &random_id()?[..4]))
}

fn find(image: &Image<'_>, volume: &str, name: &str) -> Result<Snapshot> {
    let found = image.snapshots()?.into_iter().find(|snapshot| snapshot.name == name);
    found.ok_or_else(|| Error::NoSuchSnapshot { volume: volume.to_owned(), snapshot: name.to_owned() })
}

fn subvolume(snapshot: &Snapshot) -> PathBuf {
    snapshot.path.with_file_name("")
}

impl Volumes {
    /// Returns the directory that contains a local volume's `_data`.
    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.inner.context.config.data_dir.join("volumes").join(name)
    }

    /// Runs `work` on the mounted image of a btrfs volume, under the volume's lock.
    pub(super) async fn with_image<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Image<'_>, &VolumeRecord) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (this, name) = (self.clone(), name.to_owned());
        run_to_completion("working on a btrfs volume", async move {
            let _alone = this.inner.locks.acquire(&name).await;
            let (record, dir) = (this.record(&name)?, this.dir(&name));
            if !record.is_btrfs() {
                return Err(Conflict::NotBtrfs(name).into());
            }
            blocking("working on a btrfs volume", move || {
                Image(&dir).mount(&record.options)?;
                work(&Image(&dir), &record)
            })
            .await
        })
        .await
    }

    /// Lists the snapshots of a btrfs volume, oldest first.
    ///
    /// # Errors
    ///
    /// Fails if the volume does not exist, is not a btrfs volume, or cannot be mounted.
    pub async fn snapshots(&self, volume: &str) -> Result<Vec<Snapshot>> {
        self.with_image(volume, |image, _| image.snapshots()).await
    }

    /// Takes a crash-consistent snapshot of a btrfs volume, which may be in use. The default name is the
    /// time.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::snapshots`], if the name is invalid or taken, or if the volume is full, is being
    /// moved or contains a subvolume.
    pub async fn create_snapshot(&self, volume: &str, name: Option<String>) -> Result<Snapshot> {
        let (this, name) = (self.clone(), name.map_or_else(|| dated(""), Ok)?);
        if check_volume_name(&name).is_err() {
            return Err(parameter(format!(
                "invalid snapshot name {name:?}: use two or more letters, digits, _, . and -, starting with a \
                 letter or digit"
            )));
        }
        self.with_image(volume, move |image, record| {
            this.check_not_moving(&record.name)?;
            if find(image, &record.name, &name).is_ok() {
                return Err(Conflict::SnapshotExists { volume: record.name.clone(), snapshot: name }.into());
            }
            image.create_snapshot(&name)?;
            find(image, &record.name, &name)
        })
        .await
    }

    /// Removes a snapshot. btrfs frees its space in the background.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::snapshots`], or if the snapshot does not exist.
    pub async fn remove_snapshot(&self, volume: &str, name: String) -> Result<()> {
        self.with_image(volume, move |image, record| {
            image.remove_snapshot(&find(image, &record.name, &name)?.name)
        })
        .await
    }

    /// Reverts a volume to a snapshot. Returns a new snapshot that has the replaced files.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::create_snapshot`], if the snapshot does not exist, or if a container has the volume
    /// mounted.
    pub async fn restore_snapshot(&self, volume: &str, name: String) -> Result<Snapshot> {
        let this = self.clone();
        self.with_image(volume, move |image, record| {
            let (source, kept) = (find(image, &record.name, &name)?, dated("replaced-")?);
            let _exclusive = this.begin_replacing(record)?;
            image.create_snapshot(&kept)?;
            image.revert(&subvolume(&source))?;
            find(image, &record.name, &kept)
        })
        .await
    }

    /// Creates the volume that `request` names as a copy-on-write clone of `origin`, or of one of its
    /// snapshots. The clone gets the origin's options, and shares its space.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::snapshots`], if the snapshot does not exist, or if the new name is invalid or
    /// taken.
    pub async fn create_clone(
        &self,
        origin: &str,
        snapshot: Option<String>,
        request: VolumeRequest,
    ) -> Result<VolumeView> {
        let (this, origin, name) = (self.clone(), origin.to_owned(), named(&request)?);
        check_volume_name(&name).map_err(rejected)?;
        run_to_completion("cloning a volume", async move {
            let temp = this.temp_dir()?;
            let dir = temp.path().to_owned();
            let cloned = this.with_image(&origin, move |image, record| {
                let source = match snapshot {
                    Some(name) => subvolume(&find(image, &record.name, &name)?),
                    None => image.live()?,
                };
                Image(&dir).create_clone(image, &source, &record.options).map(|()| record.options.clone())
            });
            let (options, labels) = (cloned.await?, request.labels);
            let record = VolumeRecord {
                labels,
                options,
                ..VolumeRecord::bare(name, LOCAL.to_owned(), Timestamp::now())
            };
            this.adopt(temp.path().to_owned(), record.clone()).await?;
            Ok(this.view(record))
        })
        .await
    }

    /// Makes the prepared directory `from` a new volume.
    pub(super) async fn adopt(&self, from: PathBuf, record: VolumeRecord) -> Result<()> {
        let _alone = self.inner.locks.acquire(&record.name).await;
        self.adopt_locked(from, record).await
    }

    /// Like [`Self::adopt`], for a caller that holds the volume's lock.
    pub(super) async fn adopt_locked(&self, from: PathBuf, record: VolumeRecord) -> Result<()> {
        let (name, to) = (&record.name, self.dir(&record.name));
        if self.known(name).is_some() {
            return Err(Conflict::VolumeExists(name.clone()).into());
        }
        self.check_not_moving(name)?;
        // Write the record first. Otherwise crash recovery would adopt the directory without its labels.
        self.inner.context.records.put(Table::Volumes, name, &record).await?;
        blocking("creating a volume", move || {
            std::fs::rename(&from, &to).map_err(io("create", &to))?;
            to.parent().map_or(Ok(()), local::sync_dir)
        })
        .await?;
        self.know(record.clone());
        self.event("create", &record);
        Ok(())
    }

    /// Grows a btrfs volume, which may be in use. `size` has the syntax of the option `size`.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::snapshots`], if the size is invalid or smaller than the current one, or if the node
    /// has too little free space.
    pub async fn resize(&self, name: &str, size: &str) -> Result<()> {
        let (this, name, size) = (self.clone(), name.to_owned(), size.to_owned());
        run_to_completion("resizing a volume", async move {
            let _alone = this.inner.locks.acquire(&name).await;
            let record = Some(this.record(&name)?).filter(VolumeRecord::is_btrfs);
            match this.grow(record.ok_or_else(|| Conflict::NotBtrfs(name.clone()))?, &size).await? {
                record if record.options.get(SIZE_OPTION) == Some(&size) => Ok(()),
                _ => Err(parameter(format!("cannot resize volume {name} to {size}: a volume cannot shrink"))),
            }
        })
        .await
    }

    /// Grows a btrfs volume to `size`, unless it is larger. The caller must hold the volume's lock.
    pub(super) async fn grow(&self, old: VolumeRecord, size: &str) -> Result<VolumeRecord> {
        let (mut record, dir) = (old.clone(), self.dir(&old.name));
        record.options.insert(SIZE_OPTION.to_owned(), size.to_owned());
        let (bytes, options) = (btrfs::size(&record.options)?, record.options.clone());
        if bytes < Image(&dir).size()? {
            return Ok(old);
        }
        self.check_not_moving(&record.name)?;
        blocking("growing a volume", move || {
            Image(&dir).mount(&options).and_then(|()| Image(&dir).grow(bytes))
        })
        .await?;
        self.inner.context.records.put(Table::Volumes, &record.name, &record).await?;
        self.know(record.clone());
        Ok(record)
    }

    /// Returns the `Status` of a btrfs volume in Docker's API. It is empty while the image is not mounted.
    pub(super) fn btrfs_status(&self, name: &str) -> BTreeMap<String, Value> {
        let dir = self.dir(name);
        let (image, usage) = (Image(&dir), rustix::fs::statvfs(dir.join("_data")));
        let (Ok(size), Ok(usage), Ok(snapshots)) = (image.size(), usage, image.snapshots()) else {
            return BTreeMap::new();
        };
        let values = [
            ("SizeBytes", size),
            ("AvailableBytes", usage.f_bavail * usage.f_frsize),
            ("Snapshots", snapshots.len() as u64),
        ];
        values.map(|(key, value)| (key.to_owned(), value.into())).into()
    }

    /// Returns the name, size and free space of each mounted btrfs volume. Omits data that was set aside.
    pub fn btrfs_usage(&self) -> Vec<(String, Disk)> {
        let all = self.btrfs_names().into_iter().filter(|name| !is_set_aside(name));
        all.filter_map(|name| Disk::for_path(&self.path(&name)).map(|disk| (name, disk))).collect()
    }

    pub(super) fn btrfs_names(&self) -> Vec<String> {
        self.inner.known.lock().values().filter(|it| it.is_btrfs()).map(|it| it.name.clone()).collect()
    }

    /// Returns the device number of each volume that has a QoS class in a container, with that class.
    /// Blocking.
    pub(crate) fn classed_devices(&self, record: &Record) -> Result<Vec<((i64, i64), QosClass)>> {
        let mut devices = Vec::new();
        for mount in &record.mounts {
            let MountSource::Volume { name, .. } = &mount.source else { continue };
            let is_own =
                |(target, _): &(&String, &QosClass)| clean_path(target) == clean_path(&mount.destination);
            let Some((_, class)) = record.spec.volume_classes.iter().find(is_own) else { continue };
            if !self.record(name)?.is_btrfs() {
                return Err(parameter(format!(
                    "cannot apply QoS class {} to volume {name}: only a volume with the option \
                     filesystem=btrfs has its own device to limit",
                    class.name
                )));
            }
            devices.push((Image(&self.dir(name)).device()?, class.clone()));
        }
        Ok(devices)
    }

    /// Mounts the btrfs volumes after a reboot. The cluster considers one that fails to mount as missing.
    pub(super) fn mount_images(&self) {
        let known = self.inner.known.lock().clone();
        for record in known.into_values().filter(VolumeRecord::is_btrfs) {
            let dir = self.dir(&record.name);
            if let Err(error) =
                Image(&dir).mount(&record.options).and_then(|()| Image(&dir).remove_own_snapshots())
            {
                tracing::error!(
                    volume = record.name,
                    error = error.full_message(),
                    "failed to mount a btrfs volume"
                );
            }
        }
    }
}

impl VolumeRecord {
    pub(super) fn is_btrfs(&self) -> bool {
        self.driver == LOCAL && btrfs::is_selected(&self.options)
    }
}
