//! Standby copies of btrfs volumes. The cluster drives the steps, and all are idempotent.
//!
//! ```text
//! standby/ID/image, fs, _data    as in a btrfs volume, with an empty `live`
//!            fs/KEY/snapshots/.standby-NAME/live    the received snapshot
//!            standby.json        names the snapshot that is complete and on disk
//! ```
//!
//! `btrfs receive` marks a snapshot as complete before its files are on disk, so only the manifest counts. It
//! is written after syncfs(2), and every other snapshot is deleted before the next transfer. A full copy goes
//! into a new image, which replaces the old one when it is complete.

mod stream;

use super::btrfs::{self, Image, STANDBY_PREFIX};
use super::driver::Options;
use super::identity::ID_FILE;
use super::replace::set_aside_name;
use super::transfer::TransferError;
use super::{LOCAL, Volumes, local, run_to_completion};
use crate::context::{blocking, random_id};
use crate::dirs::{make_private, names};
use crate::error::{Error, Result, io, parameter};
use crate::record::{Table, VolumeRecord};
use gantry_linux::host::Disk;
use gantry_model::task_volume::is_node_bound;
use jiff::Timestamp;
use rustix::fs::RenameFlags;
use rustix::mount::MountFlags;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

const MANIFEST_FILE: &str = "standby.json";
/// The free space below which a volume gives up the snapshot of an overdue copy.
const MIN_FREE_PERCENT: u64 = 10;

type Transferred<T> = std::result::Result<T, TransferError>;

/// Which data a standby node asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandbyTransfer {
    /// The changes since its copy, if the volume still has that snapshot.
    Incremental,
    /// All data.
    Full,
}

/// The receiver's first message.
#[derive(Serialize, Deserialize)]
struct Request {
    kind: StandbyTransfer,
    /// The snapshot that the receiver has.
    recorded: Option<String>,
    /// The name for the new snapshot.
    snapshot: String,
}

/// The sender's first message, which the data follows.
#[derive(Serialize, Deserialize)]
struct Header {
    is_incremental: bool,
    labels: BTreeMap<String, String>,
    options: Options,
    created: Timestamp,
}

/// The record of a complete copy.
#[derive(Serialize, Deserialize)]
struct Manifest {
    volume: String,
    snapshot: String,
    /// When the snapshot was requested, by this node's clock.
    copied_at: Timestamp,
    header: Header,
}

impl Manifest {
    fn read(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(dir.join(MANIFEST_FILE)).ok()?).ok()
    }

    fn write(&self, dir: &Path) -> Result<()> {
        let path = dir.join(MANIFEST_FILE);
        let write = || gantry_linux::file::replace_durably(&path, &serde_json::to_vec(self)?);
        write().map_err(io("write", &path))
    }
}

fn is_snapshot_name(name: &str) -> bool {
    name.strip_prefix(STANDBY_PREFIX).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Takes the requested snapshot, and returns the command that sends it.
fn prepare(
    image: &Image<'_>,
    record: &VolumeRecord,
    request: &Request,
) -> Result<(Header, std::process::Command)> {
    image.retain_standby_snapshot(request.recorded.as_deref())?;
    let parent = request.recorded.as_ref().filter(|_| request.kind == StandbyTransfer::Incremental);
    let parent = parent.map(|name| image.snapshot_dir(name).map(|dir| dir.join("live"))).transpose()?;
    let parent = parent.filter(|subvolume| subvolume.exists());
    let mut command = btrfs::btrfs("--quiet send");
    if let Some(parent) = &parent {
        command.arg("-p").arg(parent);
    }
    command.arg(image.create_snapshot(&request.snapshot)?);
    let (labels, options) = (record.labels.clone(), image.actual(&record.options)?);
    Ok((Header { is_incremental: parent.is_some(), labels, options, created: record.created }, command))
}

/// Receives the snapshot that `manifest` describes into a mounted image, and records it.
fn receive_into(image: &Image<'_>, manifest: &Manifest, peer: &mut impl Read) -> Transferred<()> {
    // The stream could create a device node and then write to it.
    image.set_flags(MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC)?;
    let dir = image.snapshot_dir(&manifest.snapshot)?;
    fs::create_dir(&dir).map_err(io("create directory", &dir))?;
    // syncfs(2) reports only errors that occurred after the descriptor was opened.
    let sync = File::open(&dir).map_err(io("open", &dir))?;
    stream::receive(btrfs::btrfs("--quiet receive -e --chroot").arg(&dir), peer)?;
    // A symbolic link would make a directory of this node the volume.
    if !["live", "live/_data"]
        .iter()
        .all(|path| fs::symlink_metadata(dir.join(path)).is_ok_and(|it| it.is_dir()))
    {
        return Err(TransferError::Protocol("a snapshot that is not a volume"));
    }
    rustix::fs::syncfs(sync).map_err(|errno| io("sync", &dir)(errno.into()))?;
    Ok(manifest.write(image.0)?)
}

/// Gives a copy the layout of a volume with the ID `id`. Returns `None` if it is incomplete.
fn activate(dir: &Path, id: &str) -> Result<Option<Manifest>> {
    let (image, Some(manifest)) = (Image(dir), Manifest::read(dir)) else { return Ok(None) };
    image.mount(&manifest.header.options)?;
    image.retain_standby_snapshot(Some(&manifest.snapshot))?;
    image.revert(&image.snapshot_dir(&manifest.snapshot)?.join("live"))?;
    image.sync()?;
    image.set_flags(MountFlags::empty())?;
    let written = File::create(dir.join(ID_FILE))
        .and_then(|mut file| file.write_all(id.as_bytes()).and(file.sync_all()));
    written.map_err(io("write the volume ID in", dir))?;
    local::sync_dir(dir)?;
    Ok(Some(manifest))
}

impl Volumes {
    fn standby_dir(&self, id: &str) -> PathBuf {
        self.inner.context.config.data_dir.join("standby").join(id)
    }

    /// Serializes the work on a copy, or the transfers of a volume. No volume has a name with a leading dot.
    async fn lock_standby(&self, key: &str) -> tokio::sync::OwnedMutexGuard<()> {
        self.inner.locks.acquire(&format!("{STANDBY_PREFIX}{key}")).await
    }

    /// Serves one [`Self::receive_standby`] of another node. `id` is the ID that the volume must have.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost, or if the volume is missing, is not a btrfs volume, is full or
    /// contains a subvolume.
    pub async fn send_standby(
        &self,
        name: &str,
        id: &str,
        mut peer: impl Read + Write + Send + 'static,
    ) -> Transferred<()> {
        let _alone = self.lock_standby(name).await;
        let read = blocking("reading a request", move || Ok((stream::read_json::<Request>(&mut peer), peer)));
        let (request, mut peer) = read.await?;
        let request = request?;
        if !request.recorded.iter().chain([&request.snapshot]).all(|name| is_snapshot_name(name)) {
            return Err(TransferError::Protocol("an invalid snapshot name"));
        }
        let (snapshot, id) = (request.snapshot.clone(), id.to_owned());
        let prepared = self.with_image(name, move |image, record| {
            if !fs::read_to_string(image.0.join(ID_FILE)).is_ok_and(|own| own.trim() == id) {
                return Err(Error::NoSuchVolume(record.name.clone()));
            }
            prepare(image, record, &request)
        });
        let prepared = prepared.await;
        let send = move || {
            let header = prepared.as_ref().map(|(header, _)| header).map_err(Error::full_message);
            stream::write_json(&mut peer, &header)?;
            stream::send(&mut prepared?.1, &mut peer)?;
            // The peer has recorded the new snapshot.
            stream::read_json::<()>(&mut peer)
        };
        blocking("sending a standby copy", move || Ok(send())).await??;
        Ok(self.with_image(name, move |image, _| image.retain_standby_snapshot(Some(&snapshot))).await?)
    }

    /// Creates or updates the copy `id` of the volume `name` from a peer, which is not trusted. After a
    /// failure, the previous copy is unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost, if the peer fails or sends invalid data, or if there is too little
    /// space.
    pub async fn receive_standby(
        &self,
        name: &str,
        id: &str,
        kind: StandbyTransfer,
        mut peer: impl Read + Write + Send + 'static,
    ) -> Transferred<()> {
        let (this, name, dir, alone) =
            (self.clone(), name.to_owned(), self.standby_dir(id), self.lock_standby(id).await);
        blocking("receiving a standby copy", move || {
            let _alone = alone;
            Ok(this.receive_now(name, &dir, kind, &mut peer))
        })
        .await?
    }

    fn receive_now(
        &self,
        volume: String,
        dir: &Path,
        kind: StandbyTransfer,
        peer: &mut (impl Read + Write),
    ) -> Transferred<()> {
        let (image, old) = (Image(dir), Manifest::read(dir));
        if let Some(old) = old.as_ref().filter(|_| kind == StandbyTransfer::Incremental) {
            image.mount(&old.header.options)?;
            image.retain_standby_snapshot(Some(&old.snapshot))?;
        }
        let snapshot = format!("{STANDBY_PREFIX}{}", &random_id()?[..16]);
        let (request, copied_at) =
            (Request { kind, recorded: old.map(|old| old.snapshot), snapshot }, Timestamp::now());
        stream::write_json(peer, &request)?;
        let header = stream::read_result::<Header>(peer)?;
        let size = btrfs::size(&header.options)?;
        let may_be_incremental = kind == StandbyTransfer::Incremental && request.recorded.is_some();
        if !btrfs::is_selected(&header.options)
            || !is_node_bound(LOCAL, &header.options, &header.labels)
            || header.is_incremental && !may_be_incremental
        {
            return Err(TransferError::Protocol("an invalid header"));
        }
        let manifest = Manifest { volume, snapshot: request.snapshot, copied_at, header };
        if manifest.header.is_incremental {
            // The second condition completes an interrupted call.
            if size > image.size()?
                || Disk::for_path(&image.mount_point()).is_some_and(|disk| disk.size + (16 << 20) < size)
            {
                image.grow(size)?;
            }
            let received = receive_into(&image, &manifest, peer);
            // A failed attempt may have replaced the manifest.
            let kept = Manifest::read(dir).map(|it| image.retain_standby_snapshot(Some(&it.snapshot)));
            received?;
            kept.transpose()?;
        } else {
            let draft = self.temp_dir()?;
            Image(draft.path()).create(&manifest.header.options)?;
            receive_into(&Image(draft.path()), &manifest, peer)?;
            make_private(&self.standby_dir(""))?;
            let flags = if dir.exists() { RenameFlags::EXCHANGE } else { RenameFlags::empty() };
            local::rename(draft.path(), dir, flags)?;
        }
        // The copy is recorded, whether or not the sender learns of it.
        drop(stream::write_json(peer, &()));
        Ok(())
    }

    /// Returns the time before which the copy `id` has all writes, or `None` if there is no complete copy.
    pub fn standby_time(&self, id: &str) -> Option<Timestamp> {
        Manifest::read(&self.standby_dir(id)).map(|manifest| manifest.copied_at)
    }

    /// Turns the copy `id` into the volume `name`. An existing volume of that name is set aside.
    ///
    /// # Errors
    ///
    /// Fails if there is no complete copy, if it cannot be mounted, or if the existing volume is in use.
    pub async fn promote_standby(&self, name: &str, id: &str) -> Result<()> {
        let (this, name, id) = (self.clone(), name.to_owned(), id.to_owned());
        run_to_completion("promoting a standby copy", async move {
            let _alone = (this.lock_standby(&id).await, this.inner.locks.acquire(&name).await);
            if this.id(&name).await.as_ref() == Some(&id) {
                return Ok(());
            }
            let (dir, from) = (this.standby_dir(&id), this.standby_dir(&id));
            let Some(Manifest { header, .. }) =
                blocking("promoting a standby copy", move || activate(&dir, &id)).await?
            else {
                return Err(parameter(format!("this node has no complete standby copy of volume {name}")));
            };
            this.rename_aside(&name).await?;
            let record = VolumeRecord::bare(name, LOCAL.to_owned(), header.created);
            this.adopt_locked(from, VolumeRecord { labels: header.labels, options: header.options, ..record })
                .await
        })
        .await
    }

    /// Sets aside the volume `name` if it has the ID `id`, and the copy with that ID.
    ///
    /// # Errors
    ///
    /// Fails if the volume is mounted or being moved, or if the copy cannot be mounted.
    pub async fn set_outdated_aside(&self, name: &str, id: &str) -> Result<()> {
        let (this, name, id) = (self.clone(), name.to_owned(), id.to_owned());
        run_to_completion("setting data aside", async move {
            this.set_standby_aside(&id).await?;
            let _alone = this.inner.locks.acquire(&name).await;
            if this.id(&name).await == Some(id) { this.rename_aside(&name).await } else { Ok(()) }
        })
        .await
    }

    /// Sets aside all copies on this node.
    ///
    /// # Errors
    ///
    /// Attempts every copy, and returns the first error.
    pub async fn set_standbys_aside(&self) -> Result<()> {
        let mut outcome = Ok(());
        for id in names(&self.standby_dir("")).unwrap_or_default() {
            outcome = outcome.and(self.set_standby_aside(&id).await);
        }
        outcome
    }

    async fn set_standby_aside(&self, id: &str) -> Result<()> {
        let (_alone, dir) = (self.lock_standby(id).await, self.standby_dir(id));
        let Some(manifest) = blocking("setting a standby copy aside", move || activate(&dir, "")).await?
        else {
            return Ok(());
        };
        let record =
            VolumeRecord::bare(set_aside_name(&manifest.volume)?, LOCAL.to_owned(), Timestamp::now());
        self.adopt(self.standby_dir(id), VolumeRecord { options: manifest.header.options, ..record }).await
    }

    /// Gives a volume, if it exists, the name of data that was set aside. The caller must hold its lock.
    /// Containers of finished tasks do not prevent this, because they are kept only for their logs.
    async fn rename_aside(&self, name: &str) -> Result<()> {
        let Some(old) = self.known(name) else { return Ok(()) };
        let _exclusive = self.begin_replacing(&old)?;
        // The directory is gone if an earlier call was interrupted.
        if self.dir(name).exists() {
            let aside = set_aside_name(name)?;
            let record = VolumeRecord::bare(aside.clone(), LOCAL.to_owned(), Timestamp::now());
            self.adopt(self.dir(name), VolumeRecord { options: old.options.clone(), ..record }).await?;
            drop(fs::remove_file(self.dir(&aside).join(ID_FILE)));
            tracing::info!(
                volume = name,
                kept = aside,
                "set aside the data of a volume that has been superseded"
            );
        }
        self.inner.context.records.remove(Table::Volumes, name).await?;
        self.inner.known.lock().remove(name);
        self.event("destroy", &old);
        Ok(())
    }

    /// Deletes the copies whose ID fails `is_kept`, and the standby snapshots of the volumes whose name fails
    /// `is_sent`. Both are asked when no transfer can be running.
    ///
    /// # Errors
    ///
    /// Attempts every deletion, and returns the first error.
    pub async fn retain_standbys(
        &self,
        is_kept: impl Fn(&str) -> bool,
        is_sent: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for id in names(&self.standby_dir("")).unwrap_or_default().iter().filter(|id| !is_kept(id)) {
            let (_alone, this, dir) = (self.lock_standby(id).await, self.clone(), self.standby_dir(id));
            if !is_kept(id) {
                outcome = outcome
                    .and(blocking("removing a standby copy", move || this.discard_staging(&dir)).await);
            }
        }
        for name in self.btrfs_names().iter().filter(|name| !is_sent(name)) {
            let _alone = self.lock_standby(name).await;
            if !is_sent(name) && Image(&self.dir(name)).standby_snapshots().is_ok_and(|all| !all.is_empty()) {
                outcome =
                    outcome.and(self.with_image(name, |image, _| image.retain_standby_snapshot(None)).await);
            }
        }
        outcome
    }

    /// If a volume is nearly full, removes its standby snapshots that are older than `max_age`. While the
    /// standby node is away, they hold on to all data that is overwritten. The next copy is then a full one.
    ///
    /// # Errors
    ///
    /// Fails if a snapshot cannot be removed, for example because it is being sent.
    pub async fn limit_standby_snapshots(&self, name: &str, max_age: Duration) -> Result<()> {
        if Disk::for_path(&self.path(name)).is_none_or(|disk| disk.free_percent() >= MIN_FREE_PERCENT) {
            return Ok(());
        }
        self.with_image(name, move |image, _| {
            for snapshot in image.standby_snapshots()? {
                let created = fs::metadata(image.snapshot_dir(&snapshot)?).and_then(|it| it.modified());
                if created.is_ok_and(|created| created.elapsed().is_ok_and(|age| age > max_age)) {
                    image.remove_snapshot(&snapshot)?;
                }
            }
            Ok(())
        })
        .await
    }
}
