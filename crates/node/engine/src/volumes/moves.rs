//! Node-side steps for moving a volume between nodes. The cluster drives the steps, and all are idempotent.
//!
//! ```text
//! source   volumes/NAME/fenced      blocks new mounts of the volume
//! target   staging/NAME/            blocks creating or mounting a volume with this name
//!                       _data, id   same layout as a volume
//!                       manifest    written last: the copy is complete, verified, durable and immutable
//! ```
//!
//! This state is on disk, so a restarted engine enforces it before reconnecting to the cluster.

use super::btrfs::{self, Image};
use super::identity::{ID_FILE, is_bound};
use super::transfer::{self, Mirror, Pass, TransferError, TransferProgress};
use super::{LOCAL, Volumes, local};
use crate::context::{blocking, random_bytes};
use crate::dirs::{make_private, names, remove_small};
use crate::error::{Conflict, Error, Result, io};
use crate::record::{Table, VolumeRecord};
use gantry_linux::host::BOOT_ID_PATH;
use gantry_linux::root::Root;
use gantry_model::container::check_volume_name;
use gantry_model::task_volume::is_node_bound;
use gantry_model::volume_move::MovedVolume;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

const FENCE_FILE: &str = "fenced";
const MANIFEST_FILE: &str = "manifest";
const MANIFEST_DRAFT: &str = "manifest.new";
const DATA_DIR: &str = "_data";
const PARKED_DIR: &str = "parked";

/// Volume metadata transferred along with the files.
#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    labels: BTreeMap<String, String>,
    options: BTreeMap<String, String>,
    created: Timestamp,
    anonymous: bool,
}

/// A source volume, opened for one incremental copy pass to another node.
#[derive(Debug)]
pub struct Export {
    root: Root,
    manifest: Manifest,
    is_final: bool,
}

impl Export {
    /// Sends the changes since the previous copy pass to a [`Staging`] on another node. Blocking.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost, a file cannot be read, or a file changes during the final pass.
    pub fn send(&self, stream: impl Read + Write) -> std::result::Result<(), TransferError> {
        // After a power failure, a file may have new data but an old ctime. Including the boot ID forces a
        // full comparison.
        let boot_id = std::fs::read_to_string(BOOT_ID_PATH).map_err(io("read", Path::new(BOOT_ID_PATH)))?;
        let header = serde_json::to_vec(&(&self.manifest, boot_id))
            .expect("serializing a manifest cannot fail because all of its map keys are strings");
        transfer::send(&self.root, &header, Pass::new(&self.root, self.is_final), stream)
    }
}

/// A volume that is being received from another node and is not yet available to containers.
pub struct Staging {
    /// State of the unfinished copy. `None` once the copy is complete.
    open: Option<OpenStaging>,
}

struct OpenStaging {
    /// An open handle to the staging directory. The directory is not accessed by path, because the directory
    /// may be discarded during a copy pass and a new directory may take its name.
    dir: Root,
    /// File descriptors for syncfs(2), outermost file system first. Opened before any data is written,
    /// because syncfs(2) only reports errors that occurred after the descriptor was opened.
    sync: Vec<File>,
    mirror: Mirror,
    /// Whether an earlier copy pass has stored the volume's manifest. Storing the manifest once is enough,
    /// because a volume's labels and options never change.
    has_manifest: bool,
}

impl Staging {
    /// Returns whether a final pass has succeeded, possibly before an engine restart.
    pub fn is_complete(&self) -> bool {
        self.open.is_none()
    }

    /// Receives one pass from an [`Export`] and syncs it to disk. Does nothing if the copy is complete.
    /// Blocking.
    ///
    /// # Errors
    ///
    /// Fails on connection, protocol, disk or verification errors. Only [`TransferError::Stream`] can be
    /// retried with another pass.
    pub fn receive(
        &mut self,
        stream: impl Read + Write,
        is_final: bool,
        progress: &TransferProgress,
    ) -> std::result::Result<(), TransferError> {
        let Some(OpenStaging { dir, sync, mirror, has_manifest }) = &mut self.open else { return Ok(()) };
        mirror.receive(stream, is_final, progress, |header| {
            if std::mem::replace(has_manifest, true) { Ok(None) } else { accept_manifest(dir, header, sync) }
        })?;
        sync.iter()
            .rev()
            .try_for_each(rustix::fs::syncfs)
            .map_err(|errno| io("sync", dir.host_path())(errno.into()))?;
        if is_final {
            dir.rmdir(PARKED_DIR)
                .and_then(|()| dir.rename(MANIFEST_DRAFT, MANIFEST_FILE))
                .map_err(Error::from)?;
            sync[0].sync_all().map_err(io("sync", dir.host_path()))?;
            self.open = None;
        }
        Ok(())
    }
}

/// Validates and stores the manifest sent by the source node, and applies the volume's options before any
/// data is copied. For a btrfs volume, returns the mirror's directories in the new image.
fn accept_manifest(
    dir: &Root,
    header: &[u8],
    sync: &mut Vec<File>,
) -> std::result::Result<Option<(Root, Root)>, TransferError> {
    // Reject options that would mount a device or directory of this node.
    let manifest = serde_json::from_slice::<(Manifest, String)>(header).ok().map(|(manifest, _)| manifest);
    let manifest = manifest.filter(|manifest| is_node_bound(LOCAL, &manifest.options, &manifest.labels));
    let manifest = manifest.ok_or(TransferError::Protocol("invalid labels or options"))?;
    local::limit(&dir.host_path().join(DATA_DIR), &manifest.options)?;
    let mut file = dir.create_new(MANIFEST_DRAFT, 0o600).map_err(Error::from)?;
    let json = serde_json::to_vec(&manifest)
        .expect("serializing a manifest cannot fail because all of its map keys are strings");
    file.write_all(&json).map_err(io("write the manifest in", dir.host_path()))?;
    Ok(btrfs::is_selected(&manifest.options)
        .then(|| stage_image(dir, &manifest.options, sync))
        .transpose()?)
}

fn stage_image(dir: &Root, options: &BTreeMap<String, String>, sync: &mut Vec<File>) -> Result<(Root, Root)> {
    let image = Image(dir.host_path());
    dir.rmdir(DATA_DIR)?;
    image.create(options)?;
    sync.push(File::open(image.mount_point()).map_err(io("open", image.mount_point()))?);
    // Files can be renamed only within a subvolume.
    let live = Root::open(image.live()?)?;
    drop(live.mkdir(PARKED_DIR, 0o700));
    Ok((live.subroot(DATA_DIR)?, live.subroot(PARKED_DIR)?))
}

fn create_staging(path: &Path, id: &str) -> Result<Staging> {
    make_private(path)?;
    let (dir, sync) = (Root::open(path)?, File::open(path).map_err(io("open", path))?);
    dir.create_new(ID_FILE, 0o644)?.write_all(id.as_bytes()).map_err(io("write the volume ID in", path))?;
    dir.mkdir(DATA_DIR, 0o700)?;
    let mirror = new_mirror(&dir)?;
    Ok(Staging { open: Some(OpenStaging { dir, sync: vec![sync], mirror, has_manifest: false }) })
}

/// Returns a mirror that fills the empty `_data` in `dir`.
pub(super) fn new_mirror(dir: &Root) -> Result<Mirror> {
    dir.mkdir(PARKED_DIR, 0o700)?;
    let mut key = [0; 16];
    key.copy_from_slice(&random_bytes()?[..16]);
    Ok(Mirror::new(dir.subroot(DATA_DIR)?, dir.subroot(PARKED_DIR)?, key))
}

/// Returns the manifest if the staging directory holds a complete copy with this ID.
fn complete_manifest(dir: &Path, id: &str) -> Option<Manifest> {
    std::fs::read_to_string(dir.join(ID_FILE)).ok().filter(|own| own == id)?;
    serde_json::from_slice(&std::fs::read(dir.join(MANIFEST_FILE)).ok()?).ok()
}

impl Volumes {
    fn staging_root(&self) -> PathBuf {
        self.inner.context.config.data_dir.join("staging")
    }

    fn fence_path(&self, name: &str) -> PathBuf {
        self.driver(LOCAL).path(name).with_file_name(FENCE_FILE)
    }

    /// Fails if the volume is being moved to or from this node.
    pub(super) fn check_not_moving(&self, name: &str) -> Result<()> {
        // Plugin volume names can be arbitrary paths, so validate the name before joining it.
        let is_moving = check_volume_name(name).is_ok()
            && (self.fence_path(name).exists() || self.staging_root().join(name).exists());
        if is_moving { Err(Conflict::VolumeMoving(name.to_owned()).into()) } else { Ok(()) }
    }

    /// Returns whether the volume is mounted for a running container, a backup or `cp`.
    pub fn is_mounted(&self, name: &str) -> bool {
        self.inner.mounted.lock().iter().any(|(volume, _)| volume == name)
    }

    /// Returns the record of the volume that is being moved. Returns `None` if that volume has been removed
    /// or replaced.
    async fn original(&self, volume: &MovedVolume) -> Option<VolumeRecord> {
        let id = self.id(&volume.name).await.unwrap_or_default();
        self.known(&volume.name).filter(|record| is_bound(record) && id == volume.source_id)
    }

    async fn is_published(&self, volume: &MovedVolume) -> bool {
        self.id(&volume.name).await.as_ref() == Some(&volume.target_id)
    }

    /// Opens a volume for one pass of a move.
    ///
    /// # Errors
    ///
    /// Fails if this node has no volume with the expected name and ID. For the final pass, also fails if the
    /// volume is mounted or not fenced.
    pub async fn export(&self, volume: &MovedVolume, is_final: bool) -> Result<Export> {
        let name = &volume.name;
        let record = self.original(volume).await.ok_or_else(|| Error::NoSuchVolume(name.clone()))?;
        // Mounts register before checking the fence. Checking in the opposite order ensures that one side of
        // a race fails.
        if is_final && (!self.fence_path(name).exists() || self.is_mounted(name)) {
            return Err(Conflict::MoveInUse(name.clone()).into());
        }
        let mut options = record.options.clone();
        if record.is_btrfs() {
            // Only the files are copied.
            if !self.snapshots(name).await?.is_empty() {
                return Err(Conflict::MoveSnapshots(name.clone()).into());
            }
            options = Image(&self.dir(name)).actual(&options)?;
        }
        let VolumeRecord { labels, created, anonymous, .. } = record;
        let manifest = Manifest { labels, options, created, anonymous };
        Ok(Export { root: Root::open(self.path(name))?, manifest, is_final })
    }

    /// Blocks new mounts of a volume until [`Self::retain_moves`] lifts the fence. Existing mounts are
    /// unaffected.
    ///
    /// # Errors
    ///
    /// Fails if the fence cannot be written to disk.
    pub async fn fence(&self, volume: &MovedVolume) -> Result<()> {
        // A restore checks the fence under this lock.
        let _alone = self.inner.locks.acquire(&volume.name).await;
        let path = self.fence_path(&volume.name);
        if path.exists() || self.original(volume).await.is_none() {
            return Ok(());
        }
        blocking("fencing a volume", move || {
            // Use an empty file, which needs no data block, since a full disk is a common reason for a move.
            File::create(&path).map_err(io("create", &path))?;
            let synced = path.parent().map_or(Ok(()), local::sync_dir);
            synced.inspect_err(|_| drop(std::fs::remove_file(&path)))
        })
        .await
    }

    /// Removes the source volume after a move. Does nothing unless the volume is still fenced. Containers of
    /// finished tasks do not prevent the removal, because those containers are kept only for their logs.
    ///
    /// # Errors
    ///
    /// Fails if the volume's directory or record cannot be removed.
    pub async fn remove_original(&self, volume: &MovedVolume) -> Result<()> {
        let _alone = self.inner.locks.acquire(&volume.name).await;
        match self.original(volume).await {
            Some(record) if self.fence_path(&volume.name).exists() => self.drop_unused(record).await,
            _ => Ok(()),
        }
    }

    /// Reserves the name of an incoming volume and returns its staging copy. The copy starts out empty,
    /// unless this move has already finished copying. An existing volume with that name is replaced if it is
    /// empty and no task has used it.
    ///
    /// # Errors
    ///
    /// Fails if any other volume with that name exists, or the staging directory cannot be created.
    pub async fn stage(&self, volume: &MovedVolume) -> Result<Staging> {
        let name = &volume.name;
        let _alone = self.inner.locks.acquire(name).await;
        let path = self.staging_root().join(name);
        if self.is_published(volume).await || complete_manifest(&path, &volume.target_id).is_some() {
            return Ok(Staging { open: None });
        }
        let (this, dir, id) = (self.clone(), path.clone(), volume.target_id.clone());
        let staging = blocking("staging a volume", move || {
            this.discard_staging(&dir)?;
            create_staging(&dir, &id)
        })
        .await?;
        // The staging directory now blocks new mounts.
        if let Some(record) = self.known(name) {
            let is_empty = || match std::fs::read_dir(self.path(name)) {
                Ok(mut entries) => entries.next().is_none(),
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            if self.id(name).await.is_some() || !is_bound(&record) || self.is_mounted(name) || !is_empty() {
                self.discard_staging(&path)?;
                return Err(Conflict::MoveOccupied(name.clone()).into());
            }
            self.drop_unused(record).await?;
        }
        Ok(staging)
    }

    /// Turns a complete staging copy into a regular volume on this node.
    ///
    /// # Errors
    ///
    /// Fails if neither a complete copy nor the published volume exists, or if the change cannot be
    /// persisted.
    pub async fn publish(&self, volume: &MovedVolume) -> Result<()> {
        let name = &volume.name;
        let _alone = self.inner.locks.acquire(name).await;
        if self.is_published(volume).await {
            return Ok(());
        }
        let (from, to) =
            (self.staging_root().join(name), self.inner.context.config.data_dir.join("volumes").join(name));
        let Some(Manifest { labels, options, created, anonymous }) =
            complete_manifest(&from, &volume.target_id)
        else {
            return Err(Conflict::MoveIncomplete(name.clone()).into());
        };
        let record = VolumeRecord {
            labels,
            options,
            anonymous,
            ..VolumeRecord::bare(name.clone(), LOCAL.to_owned(), created)
        };
        // Write the record first. Otherwise crash recovery would adopt the directory without its labels.
        self.inner.context.records.put(Table::Volumes, name, &record).await?;
        let (is_btrfs, options) = (record.is_btrfs(), record.options.clone());
        blocking("publishing a volume", move || {
            if is_btrfs {
                Image(&from).mount(&options)?;
            }
            std::fs::rename(&from, &to).map_err(io("move the copy to", &to))?;
            // A leftover manifest is harmless.
            drop(std::fs::remove_file(to.join(MANIFEST_FILE)));
            to.parent().map_or(Ok(()), local::sync_dir)
        })
        .await?;
        self.know(record.clone());
        self.event("create", &record);
        Ok(())
    }

    /// Cleans up after moves that have ended. Allows mounts again for all volumes not listed in `fenced`, and
    /// deletes the staging copies of all volumes not listed in `staged`.
    ///
    /// # Errors
    ///
    /// Attempts every deletion and returns the first I/O error.
    pub async fn retain_moves(&self, fenced: BTreeSet<String>, staged: BTreeSet<String>) -> Result<()> {
        let this = self.clone();
        blocking("cleaning up volume moves", move || {
            let mut outcome = Ok(());
            let known: Vec<String> = this
                .inner
                .known
                .lock()
                .values()
                .filter(|it| is_bound(it))
                .map(|it| it.name.clone())
                .collect();
            for name in known.iter().filter(|name| !fenced.contains(*name)) {
                let path = this.fence_path(name);
                if path.exists() {
                    outcome = outcome.and(std::fs::remove_file(&path).map_err(io("remove", &path)));
                }
            }
            let root = this.staging_root();
            for name in names(&root).unwrap_or_default().iter().filter(|name| !staged.contains(*name)) {
                outcome = outcome.and(this.discard_staging(&root.join(name)));
            }
            outcome
        })
        .await
    }

    pub(super) fn discard_staging(&self, dir: &Path) -> Result<()> {
        Image(dir).release()?;
        // Renaming into the trash can fail on a full file system.
        self.inner.context.discard(dir).or_else(|_| remove_small(dir))
    }
}
