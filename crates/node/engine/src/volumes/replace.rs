//! Gives a backup program access to the data of local volumes, and replaces that data.
//!
//! A replaced volume keeps its ID, and its old data becomes a new volume.

use super::btrfs::Image;
use super::identity::ID_FILE;
use super::local::rename;
use super::snapshots::dated;
use super::transfer::{self, Mirror, Pass, TransferError, TransferProgress};
use super::{LOCAL, Volumes, local, run_to_completion};
use crate::context::{blocking, random_id};
use crate::dirs::{is_mount_point, names};
use crate::error::{Conflict, Result, io};
use crate::record::VolumeRecord;
use gantry_linux::root::Root;
use gantry_model::task_volume::{SET_ASIDE_INFIX, aside_name, copied_labels};
use jiff::Timestamp;
use rustix::fs::RenameFlags;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// The holder of a volume whose data is being replaced, in the set of mounts.
pub(super) const REPLACING: &str = "replacing";

/// The file beside a volume's data that has the ID of the restore that the data came from. It makes
/// [`Volumes::revert`] safe to repeat after a crash.
const RESTORE_FILE: &str = "restore";
/// The file beside it that says that no data was set aside, because the volume was empty.
const WAS_EMPTY_FILE: &str = "was-empty";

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

    /// Adds `name` as a link to a directory of the host.
    ///
    /// # Errors
    ///
    /// Fails if the link cannot be created.
    pub fn link(&self, name: &str, dir: &Path) -> Result<()> {
        std::os::unix::fs::symlink(dir, self.path().join(name)).map_err(io("link", dir))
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

    /// Returns the directory that becomes the volume's data.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Begins to fill the new data with a copy of the directory `source`, which is in use.
    ///
    /// # Errors
    ///
    /// Fails if `source` cannot be opened.
    pub fn into_copy(self, source: &Path) -> Result<VolumeCopy> {
        let mirror = super::moves::new_mirror(&Root::open(&self.root)?)?;
        Ok(VolumeCopy { source: Root::open(source)?, mirror, new: self })
    }

    /// Syncs the new data, and makes it a volume of its own.
    ///
    /// # Errors
    ///
    /// Fails if the data cannot be synced, or a volume with this name exists.
    pub async fn keep_as(self, name: &str, labels: BTreeMap<String, String>) -> Result<()> {
        blocking("syncing a copy", move || self.finish().map(|()| self)).await?.adopt(name, labels).await
    }

    /// Syncs the new data, and keeps it for [`Volumes::swap`] until the engine stops.
    ///
    /// # Errors
    ///
    /// Fails if the new data is not a directory, or cannot be synced.
    pub async fn stage(self, restore: &str) -> Result<()> {
        let (mark, restore) = (self.temp.path().join(RESTORE_FILE), restore.to_owned());
        fs::write(&mark, &restore).map_err(io("write", &mark))?;
        let this = blocking("syncing restored data", move || self.finish().map(|()| self)).await?;
        let (volumes, name) = (this.temp.volumes.clone(), this.record.name.clone());
        let earlier = volumes.inner.staged.lock().insert(name, (restore, this));
        drop(earlier);
        Ok(())
    }

    /// Atomically replaces the volume's data. Its old data and snapshots become the volume `aside`, whose
    /// name is returned, unless it was empty and `keeps_empty` is false. The caller must hold its lock.
    async fn commit(self, aside: String, keeps_empty: bool) -> Result<Option<String>> {
        let (volumes, name) = (&self.temp.volumes, &self.record.name);
        let _exclusive = volumes.begin_replacing(&volumes.record(name)?)?;
        let own = volumes.dir(name);
        let has_snapshots = self.record.is_btrfs() && !Image(&own).snapshots()?.is_empty();
        if names(&own.join("_data"))?.is_empty() && !has_snapshots && !keeps_empty {
            let mark = self.temp.path().join(WAS_EMPTY_FILE);
            fs::write(&mark, "").map_err(io("write", &mark))?;
            return exchange(self.temp.path(), &own).map(|()| None);
        }
        // The old data must never be in a temporary directory, so the new data becomes a volume first.
        self.adopt(&aside, copied_labels(self.record.labels.clone())).await?;
        exchange(&volumes.dir(&aside), &own).map(|()| Some(aside))
    }

    /// Makes the new data a volume of its own.
    async fn adopt(&self, name: &str, labels: BTreeMap<String, String>) -> Result<()> {
        let record = VolumeRecord::bare(name.to_owned(), LOCAL.to_owned(), Timestamp::now());
        let record = VolumeRecord { options: self.record.options.clone(), labels, ..record };
        self.temp.volumes.adopt(self.temp.path().to_owned(), record).await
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
        [self.temp.path().join("_data"), self.temp.path().to_owned()].iter().try_for_each(|dir| {
            fs::File::open(dir).and_then(|it| Ok(rustix::fs::syncfs(it)?)).map_err(io("sync", dir))
        })
    }
}

/// A copy of a volume that is in use.
pub struct VolumeCopy {
    source: Root,
    mirror: Mirror,
    new: Replacement,
}

impl VolumeCopy {
    /// Copies what has changed since the last pass. Nothing may write during the final one. Blocking.
    ///
    /// # Errors
    ///
    /// Fails if the copy does not fit, a file cannot be read, or a file changes during the final pass.
    pub fn pass(&mut self, is_final: bool) -> std::result::Result<(), TransferError> {
        let (sending, receiving) = UnixStream::pair().map_err(TransferError::Stream)?;
        let (source, pass) = (&self.source, Pass::new(&self.source, is_final));
        std::thread::scope(|scope| {
            // The receiver learns of the sender's errors.
            scope.spawn(move || drop(transfer::send(source, b"", pass, sending)));
            self.mirror.receive(receiving, is_final, &TransferProgress::default(), |_| Ok(None))
        })
    }

    /// Returns the storage of the finished copy.
    pub fn into_storage(self) -> Replacement {
        self.new
    }

    /// Makes the finished copy the volume that [`Volumes::revert`] returns to for `restore`. Returns its
    /// name.
    ///
    /// # Errors
    ///
    /// Fails if the copy cannot be synced, or such a volume exists.
    pub async fn set_aside(self, restore: &str) -> Result<String> {
        let Self { new, .. } = self;
        let (aside, own) = (aside_name(&new.record.name, restore), new.temp.volumes.dir(&new.record.name));
        let labels = copied_labels(new.record.labels.clone());
        new.keep_as(&aside, labels).await?;
        drop(fs::remove_file(own.join(WAS_EMPTY_FILE)));
        let mark = own.join(RESTORE_FILE);
        fs::write(&mark, restore)
            .and_then(|()| gantry_task::block_in_place(|| fs::File::open(&mark)?.sync_all()))
            .map_err(io("write", &mark))?;
        local::sync_dir(&own).map(|()| aside)
    }
}

/// Swaps the directory of a volume with another one. The volume keeps its ID.
fn exchange(other: &Path, own: &Path) -> Result<()> {
    let (id, copy) = (own.join(ID_FILE), other.join(ID_FILE));
    if id.exists() {
        fs::copy(&id, &copy)
            .and_then(|_| gantry_task::block_in_place(|| fs::File::open(&copy)?.sync_all()))
            .map_err(io("copy", &id))?;
    }
    local::sync_dir(other)?;
    rename(other, own, RenameFlags::EXCHANGE)?;
    drop(fs::remove_file(copy));
    Ok(())
}

impl Volumes {
    /// Returns a file without a name on the file system of the volumes.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created.
    pub fn temp_file(&self) -> Result<fs::File> {
        let dir = self.temp_dir()?;
        let path = dir.path().join("file");
        let file = fs::File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file));
        file.map_err(io("create", &path))
    }

    /// Atomically gives a volume the data that [`Replacement::stage`] has kept for `restore`. Returns the
    /// name of the new volume that has the old data and snapshots. An empty one is made only with
    /// `keeps_empty`.
    ///
    /// # Errors
    ///
    /// Fails if the engine has restarted since, or if the volume has been removed, is mounted or is being
    /// moved.
    pub async fn swap(&self, name: &str, restore: &str, keeps_empty: bool) -> Result<Option<String>> {
        let (this, name, restore) = (self.clone(), name.to_owned(), restore.to_owned());
        run_to_completion("replacing a volume's data", async move {
            let _alone = this.inner.locks.acquire(&name).await;
            let staged = this.inner.staged.lock().remove(&name).filter(|(id, _)| *id == restore);
            // Replicas may share a volume.
            if this.can_revert(&name, &restore) {
                return Ok(None);
            }
            let (_, new) = staged.ok_or_else(|| Conflict::NotDownloaded(name.clone()))?;
            new.commit(aside_name(&name, &restore), keeps_empty).await
        })
        .await
    }

    /// Begins a copy of a local volume.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::begin_replacement`].
    pub async fn begin_copy(&self, name: &str) -> Result<VolumeCopy> {
        self.begin_replacement(name, Path::new("_data")).await?.into_copy(&self.path(name))
    }

    /// Creates empty storage for a new volume without options.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn begin_volume(&self) -> Result<Replacement> {
        let (temp, record) =
            (self.temp_dir()?, VolumeRecord::bare(String::new(), LOCAL.to_owned(), Timestamp::now()));
        let (root, data) = (temp.path().join("new"), temp.path().join("new/_data"));
        fs::create_dir_all(&data).map_err(io("create directory", &data))?;
        Ok(Replacement { temp, record, root, data })
    }

    /// Returns the bytes that [`Self::begin_copy`] needs, or `None` if the volume cannot be copied.
    pub async fn replacement_size(&self, name: &str) -> Option<u64> {
        let record = self.record(name).ok().filter(|_| self.is_replaceable(name))?;
        if record.is_btrfs() { Image(&self.dir(name)).size().ok() } else { self.plain_size(name).await }
    }

    fn is_replaceable(&self, name: &str) -> bool {
        let own = self.dir(name);
        self.is_plain(name) && !is_mount_point(&own) && !is_mount_point(&own.join("_data"))
    }

    /// Returns whether the restore with this ID has set a volume's previous data aside.
    pub fn can_revert(&self, name: &str, restore: &str) -> bool {
        fs::read_to_string(self.dir(name).join(RESTORE_FILE)).is_ok_and(|id| id == restore)
    }

    /// Undoes [`Self::swap`], if that has taken effect, and keeps it from taking effect later. The restored
    /// data is set aside, because a container may have written to it.
    ///
    /// # Errors
    ///
    /// Fails if the volume is mounted or is being moved, or if a user has removed the old data.
    pub async fn revert(&self, name: &str, restore: &str) -> Result<()> {
        let (this, name, restore) = (self.clone(), name.to_owned(), restore.to_owned());
        run_to_completion("reverting a volume's data", async move {
            let (aside, alone) = (aside_name(&name, &restore), this.inner.locks.acquire(&name).await);
            this.discard_staged(&restore);
            if !this.can_revert(&name, &restore) {
                return Ok(());
            }
            if this.dir(&name).join(WAS_EMPTY_FILE).exists() {
                drop(alone);
                return this.clear(&name).await.map(drop);
            }
            let _aside = this.inner.locks.acquire(&aside).await;
            let old = this.record(&aside)?;
            let _exclusive = (this.begin_replacing(&this.record(&name)?)?, this.begin_replacing(&old)?);
            exchange(&this.dir(&aside), &this.dir(&name))
        })
        .await
    }

    /// Deletes the data that [`Replacement::stage`] has kept for `restore`.
    pub fn discard_staged(&self, restore: &str) {
        let staged = Vec::from_iter(self.inner.staged.lock().extract_if(|_, (id, _)| id == restore));
        drop(staged);
    }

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
            root.link(volume, parent)?;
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
        if !self.is_replaceable(name) {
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

    /// Creates empty storage for a local volume, with the owner and mode of its current data.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::begin_replacement`].
    pub async fn begin_empty_replacement(&self, name: &str) -> Result<Replacement> {
        let (new, own) = (self.begin_replacement(name, Path::new("_data")).await?, self.path(name));
        let old = fs::metadata(&own).map_err(io("stat", &own))?;
        std::os::unix::fs::chown(&new.data, Some(old.uid()), Some(old.gid()))
            .and_then(|()| fs::set_permissions(&new.data, old.permissions()))
            .map_err(io("set the owner and mode of", &new.data))?;
        Ok(new)
    }

    /// Empties a local volume, and sets its data aside like [`Self::swap`].
    ///
    /// # Errors
    ///
    /// Fails like [`Self::begin_replacement`] and [`Self::swap`].
    pub async fn clear(&self, name: &str) -> Result<Option<String>> {
        if names(&self.path(name))?.is_empty() {
            return Ok(None);
        }
        let new = self.begin_empty_replacement(name).await?;
        run_to_completion("emptying a volume", async move {
            let new = blocking("syncing a volume", move || new.finish().map(|()| new)).await?;
            let (volumes, name) = (new.temp.volumes.clone(), new.record.name.clone());
            let _alone = volumes.inner.locks.acquire(&name).await;
            new.commit(set_aside_name(&name)?, false).await
        })
        .await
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
