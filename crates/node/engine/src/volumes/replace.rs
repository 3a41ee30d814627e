//! Gives a backup program access to the data of local volumes, and replaces that data.
//!
//! A replaced volume keeps its ID, and its old data becomes a new volume.

use super::btrfs::Image;
use super::identity::ID_FILE;
use super::local::rename;
use super::snapshots::dated;
use super::{LOCAL, Volumes, local, run_to_completion};
use crate::context::{blocking, random_id};
use crate::dirs::{is_mount_point, names};
use crate::error::{Conflict, Result, io};
use crate::record::VolumeRecord;
use gantry_model::task_volume::SET_ASIDE_INFIX;
use jiff::Timestamp;
use rustix::fs::RenameFlags;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The holder of a volume whose data is being replaced, in the set of mounts.
pub(super) const REPLACING: &str = "replacing";

/// Returns a name for the volume that keeps the old data of `volume`.
pub(super) fn set_aside_name(volume: &str) -> Result<String> {
    dated(&format!("{volume}{SET_ASIDE_INFIX}"))
}

/// A temporary directory on the file system of the volumes. It is deleted when it is dropped, or when the
/// engine next starts.
#[derive(Debug)]
pub(super) struct TempDir {
    volumes: Volumes,
    name: String,
    path: PathBuf,
}

impl TempDir {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = self.volumes.driver(LOCAL).discard(&self.name) {
            tracing::warn!(error = error.full_message(), "failed to remove a temporary directory");
        }
    }
}

/// A directory in which the data of each volume is at `NAME/_data`.
#[derive(Debug)]
pub struct BackupRoot {
    temp: TempDir,
    /// The volumes that have a snapshot with the name of `temp`.
    snapshots: Vec<String>,
}

impl BackupRoot {
    /// Returns the directory's path. Each `NAME` in it is a symbolic link, but no `_data` is.
    pub fn path(&self) -> &Path {
        self.temp.path()
    }
}

impl Drop for BackupRoot {
    fn drop(&mut self) {
        for volume in self.snapshots.drain(..) {
            let (volumes, name) = (self.temp.volumes.clone(), self.temp.name.clone());
            drop(gantry_task::spawn(async move {
                if let Err(error) =
                    volumes.with_image(&volume, move |image, _| image.remove_snapshot(&name)).await
                {
                    tracing::warn!(
                        volume,
                        error = error.full_message(),
                        "failed to remove the snapshot of a backup"
                    );
                }
            }));
        }
    }
}

/// New storage for a volume, with the volume's options.
#[derive(Debug)]
pub struct Replacement {
    temp: TempDir,
    record: VolumeRecord,
    /// A directory on the file system of the new data.
    root: PathBuf,
    /// The new data, below `root`.
    data: PathBuf,
}

/// Keeps containers from mounting a volume until it is dropped.
pub(super) struct Exclusive(Volumes, String);

impl Drop for Exclusive {
    fn drop(&mut self) {
        self.0.inner.mounted.lock().remove(&(self.1.clone(), REPLACING.to_owned()));
    }
}

impl Replacement {
    /// Returns the directory below which to write the new data.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Atomically replaces the volume's data. Unless the volume was empty, returns the name of the new volume
    /// that has the old data and snapshots.
    ///
    /// # Errors
    ///
    /// Fails if the new data is not a directory, or if the volume has been removed, is mounted or is being
    /// moved.
    pub async fn commit(self) -> Result<Option<String>> {
        run_to_completion("replacing a volume's data", async move {
            let (volumes, name) = (self.temp.volumes.clone(), self.record.name.clone());
            let _alone = volumes.inner.locks.acquire(&name).await;
            let _exclusive = volumes.begin_replacing(&volumes.record(&name)?)?;
            let own = volumes.dir(&name);
            let this = blocking("syncing restored data", move || self.finish().map(|()| self)).await?;
            let has_snapshots = this.record.is_btrfs() && !Image(&own).snapshots()?.is_empty();
            if names(&own.join("_data"))?.is_empty() && !has_snapshots {
                return rename(this.temp.path(), &own, RenameFlags::EXCHANGE).map(|()| None);
            }
            // The old data must never be in a temporary directory, so the new data becomes a volume first.
            let aside = set_aside_name(&name)?;
            let record = VolumeRecord::bare(aside.clone(), LOCAL.to_owned(), Timestamp::now());
            let record = VolumeRecord { options: this.record.options.clone(), ..record };
            volumes.adopt(this.temp.path().to_owned(), record).await?;
            rename(&volumes.dir(&aside), &own, RenameFlags::EXCHANGE)?;
            drop(fs::remove_file(volumes.dir(&aside).join(ID_FILE)));
            Ok(Some(aside))
        })
        .await
    }

    /// Gives the temporary directory the layout of a volume, and syncs it.
    fn finish(&self) -> Result<()> {
        // Whoever wrote the backup could have stored a symbolic link to a directory of the host.
        let mut path = self.data.ancestors().take_while(|path| path.starts_with(&self.root));
        if !path.all(|path| fs::symlink_metadata(path).is_ok_and(|it| it.is_dir())) {
            return Err(io("restore", &self.data)(std::io::ErrorKind::NotADirectory.into()));
        }
        rename(&self.data, &self.root.with_file_name("_data"), RenameFlags::empty())?;
        crate::dirs::remove_small(&self.root)?;
        let id = self.temp.volumes.dir(&self.record.name).join(ID_FILE);
        if id.exists() {
            fs::copy(&id, self.temp.path().join(ID_FILE)).map_err(io("copy", &id))?;
        }
        [self.temp.path().join("_data"), self.temp.path().to_owned()].iter().try_for_each(|dir| {
            fs::File::open(dir).and_then(|it| Ok(rustix::fs::syncfs(it)?)).map_err(io("sync", dir))
        })
    }
}

impl Volumes {
    pub(super) fn temp_dir(&self) -> Result<TempDir> {
        // The leading dot avoids collisions with volume names.
        let name = format!(".{}", random_id()?);
        let path = self.inner.context.config.data_dir.join("leaving").join(&name);
        fs::create_dir_all(&path).map_err(io("create directory", &path))?;
        Ok(TempDir { volumes: self.clone(), name, path })
    }

    /// Collects local volumes in one directory. With `from_snapshots`, it has a new snapshot of each.
    ///
    /// # Errors
    ///
    /// Fails if a volume's data is missing, or if a snapshot cannot be taken.
    pub async fn open_for_backup(&self, volumes: &[&str], from_snapshots: bool) -> Result<BackupRoot> {
        let mut root = BackupRoot { temp: self.temp_dir()?, snapshots: Vec::new() };
        for volume in volumes {
            let (mut data, name) = (self.path(volume), root.temp.name.clone());
            if from_snapshots {
                root.snapshots.push((*volume).to_owned());
                data = self
                    .with_image(volume, move |image, _| image.create_snapshot(&name))
                    .await?
                    .join("_data");
            }
            let real = fs::canonicalize(&data).map_err(io("find", &data))?;
            let parent = real.parent().filter(|_| real.ends_with("_data"));
            let parent = parent.ok_or_else(|| Conflict::VolumeElsewhere((*volume).to_owned()))?;
            std::os::unix::fs::symlink(parent, root.path().join(volume)).map_err(io("link", parent))?;
        }
        Ok(root)
    }

    /// Creates empty storage for a local volume. The new data belongs at `relative` below its root.
    ///
    /// # Errors
    ///
    /// Fails if the volume does not exist, is not a directory or btrfs volume of the engine, or if the node
    /// has no room for a second btrfs image.
    pub async fn begin_replacement(&self, name: &str, relative: &Path) -> Result<Replacement> {
        let (mut record, temp, own) = (self.record(name)?, self.temp_dir()?, self.dir(name));
        if !self.is_plain(name) || is_mount_point(&own) || is_mount_point(&own.join("_data")) {
            return Err(Conflict::VolumeElsewhere(name.to_owned()).into());
        }
        let relative = relative.to_owned();
        blocking("preparing a volume's new data", move || {
            let mut parent = temp.path().to_owned();
            if record.is_btrfs() {
                record.options = Image(&own).actual(&record.options)?;
                Image(temp.path()).create(&record.options)?;
                parent = Image(temp.path()).live()?;
            }
            let (root, data) = (parent.join("new"), parent.join("new").join(relative));
            fs::create_dir_all(&data).map_err(io("create directory", &data))?;
            local::limit(&data, &record.options)?;
            Ok(Replacement { temp, record, root, data })
        })
        .await
    }

    /// Empties a local volume, like [`Replacement::commit`].
    ///
    /// # Errors
    ///
    /// Fails like [`Self::begin_replacement`] and [`Replacement::commit`].
    pub async fn clear(&self, name: &str) -> Result<Option<String>> {
        let own = self.path(name);
        if names(&own)?.is_empty() {
            return Ok(None);
        }
        let new = self.begin_replacement(name, Path::new("_data")).await?;
        let old = fs::metadata(&own).map_err(io("stat", &own))?;
        std::os::unix::fs::chown(&new.data, Some(old.uid()), Some(old.gid()))
            .and_then(|()| fs::set_permissions(&new.data, old.permissions()))
            .map_err(io("set the owner and mode of", &new.data))?;
        new.commit().await
    }

    /// Fails if the volume is mounted or being moved. The caller must hold the volume's lock.
    pub(super) fn begin_replacing(&self, record: &VolumeRecord) -> Result<Exclusive> {
        let name = &record.name;
        self.check_not_moving(name)?;
        let mut mounted = self.inner.mounted.lock();
        let users = mounted.iter().filter(|(volume, _)| volume == name);
        let users: Vec<String> = users.map(|(_, user)| user.chars().take(12).collect()).collect();
        if !users.is_empty() {
            return Err(Conflict::ReplaceMounted { volume: name.clone(), users }.into());
        }
        mounted.insert((name.clone(), REPLACING.to_owned()));
        drop(mounted);
        self.take_over(record);
        Ok(Exclusive(self.clone(), name.clone()))
    }
}
