//! Local volumes with the option `filesystem=btrfs`. Each has its own file system in a preallocated image
//! file.
//!
//! ```text
//! volumes/NAME/image                                the file system
//!              fs/                                  its mount point
//!                 KEY/live/_data                    the volume's files, in the subvolume `live`
//!                 KEY/snapshots/SNAPSHOT/live       a read-only snapshot of `live`
//!              _data -> fs/KEY/live/_data
//! ```
//!
//! `_data` dangles while the image is not mounted, so the volume is then missing rather than empty. A clone
//! has a hard link to its origin's image and its own `KEY`, so either can be removed first.
//!
//! All functions block. They call btrfs-progs and losetup.

use super::driver::Options;
use super::local::sync_dir;
use crate::context::random_id;
use crate::dirs::{is_mount_point, names, remove_small, unmount};
use crate::error::{Result, invalid, io, parameter};
use gantry_model::task_volume::{COMPRESSION_OPTION, FILESYSTEM_OPTION, SIZE_OPTION};
use jiff::Timestamp;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, RenameFlags};
use rustix::mount::MountFlags;
use std::ffi::CString;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

/// The kernel refuses to resize a file system to less than this.
const MIN_SIZE: u64 = 256 << 20;
/// Below this size, data and metadata share block groups, as mkfs.btrfs(8) recommends. Otherwise a volume
/// that was once full has no room left for the metadata of a snapshot.
const MIXED_BELOW: u64 = 5 << 30;
/// A snapshot first writes out all dirty pages of the volume.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_mins(10);
/// The prefix of the snapshots that are sent to a standby node. They outlive the engine's process, because
/// the next increment is based on them.
pub(super) const STANDBY_PREFIX: &str = ".standby-";

/// losetup(8) reuses the loop device of an image that is already mounted, but two calls at once could each
/// create one and corrupt the file system.
static MOUNT_LOCK: Mutex<()> = Mutex::new(());

/// Returns whether the options describe a btrfs volume.
pub(super) fn is_selected(options: &Options) -> bool {
    options.contains_key(FILESYSTEM_OPTION)
}

/// Validates the options of a btrfs volume, and returns its size in bytes.
pub(super) fn size(options: &Options) -> Result<u64> {
    for (key, value) in options {
        let expected = match (key.as_str(), value.as_str()) {
            (SIZE_OPTION, _)
            | (FILESYSTEM_OPTION, "btrfs")
            | (COMPRESSION_OPTION, "zstd" | "lzo" | "zlib") => continue,
            (FILESYSTEM_OPTION, _) => "the only supported value is btrfs",
            (COMPRESSION_OPTION, _) => "expected zstd, lzo or zlib",
            _ => "a btrfs volume supports filesystem, size and compression",
        };
        return Err(parameter(format!("invalid volume option {key}={value}: {expected}")));
    }
    let text = options.get(SIZE_OPTION).ok_or_else(|| parameter("a btrfs volume needs the option size"))?;
    let bytes =
        gantry_model::size::parse(text).map_err(|error| invalid("cannot set the volume size", error))?;
    if bytes < MIN_SIZE {
        return Err(parameter(format!("the size of a btrfs volume must be at least {}m", MIN_SIZE >> 20)));
    }
    Ok(bytes)
}

/// A read-only copy of a volume at one point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The snapshot's name, which is unique within its volume.
    pub name: String,
    /// When the snapshot was taken.
    pub created: Timestamp,
    /// The directory with the snapshot's files on the host.
    pub path: PathBuf,
}

/// The directory of a btrfs volume.
pub(super) struct Image<'d>(pub &'d Path);

impl Image<'_> {
    pub fn file(&self) -> PathBuf {
        self.0.join("image")
    }

    pub fn mount_point(&self) -> PathBuf {
        self.0.join("fs")
    }

    pub fn exists(&self) -> bool {
        self.file().exists()
    }

    /// Returns the subvolume that contains `_data`.
    pub fn live(&self) -> Result<PathBuf> {
        let link = self.0.join("_data");
        Ok(self
            .0
            .join(link.read_link().map_err(io("read", &link))?)
            .with_file_name("")
            .components()
            .collect())
    }

    /// Returns the directory that contains the subvolume `live` of a snapshot.
    pub fn snapshot_dir(&self, name: &str) -> Result<PathBuf> {
        Ok(self.live()?.with_file_name("snapshots").join(name))
    }

    /// Returns the size of the image in bytes.
    pub fn size(&self) -> Result<u64> {
        Ok(fs::metadata(self.file()).map_err(io("stat", self.file()))?.len())
    }

    /// Returns `options` with the actual size, which grows with the volumes that share the image.
    pub fn actual(&self, options: &Options) -> Result<Options> {
        let (mut actual, bytes) = (options.clone(), self.size()?);
        if size(options)? != bytes {
            actual.insert(SIZE_OPTION.to_owned(), bytes.to_string());
        }
        Ok(actual)
    }

    /// Creates and mounts the image. The link `_data` is created last, and marks it as complete.
    pub fn create(&self, options: &Options) -> Result<()> {
        let bytes = size(options)?;
        if !gantry_linux::userns::is_initial() {
            return Err(parameter("btrfs volumes are not supported in rootless mode"));
        }
        fs::create_dir_all(self.0).map_err(io("create directory", self.0))?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(self.file());
        drop(file.map_err(io("create", self.file()))?);
        self.allocate(bytes)?;
        // Discarding would punch holes into the image.
        let mut mkfs = Command::new("mkfs.btrfs");
        run(mkfs
            .args(["--quiet", "--nodiscard"])
            .args((bytes < MIXED_BELOW).then_some("--mixed"))
            .arg(self.file()))?;
        self.add_subvolume(options, |live| {
            run(btrfs("subvolume create").arg(live))?;
            fs::create_dir(live.join("_data")).map_err(io("create directory in", live))
        })
    }

    /// Creates the volume as a writable snapshot of `source`, a subvolume in the image of `origin`.
    pub fn create_clone(&self, origin: &Image<'_>, source: &Path, options: &Options) -> Result<()> {
        check_no_nested(source)?;
        fs::create_dir_all(self.0).map_err(io("create directory", self.0))?;
        fs::hard_link(origin.file(), self.file()).map_err(io("link", self.file()))?;
        self.add_subvolume(options, |live| run(btrfs("subvolume snapshot").arg(source).arg(live)).map(drop))
    }

    fn add_subvolume(&self, options: &Options, create: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        self.mount(options)?;
        let key = Path::new("fs").join(&random_id()?[..12]);
        let snapshots = self.0.join(&key).join("snapshots");
        fs::create_dir_all(&snapshots).map_err(io("create directory", &snapshots))?;
        create(&snapshots.with_file_name("live"))?;
        self.sync()?;
        std::os::unix::fs::symlink(key.join("live/_data"), self.0.join("_data"))
            .map_err(io("link", self.0))?;
        sync_dir(self.0)
    }

    /// Reserves the image's blocks. If the host's disk filled up under a sparse image, writes that had
    /// succeeded would be lost.
    fn allocate(&self, bytes: u64) -> Result<()> {
        let (path, old) = (self.file(), self.size()?);
        let free = rustix::fs::statvfs(&path).map_err(|errno| io("stat", &path)(errno.into()))?;
        let (free, needed) = (free.f_bavail.saturating_mul(free.f_frsize), bytes.saturating_sub(old));
        if needed > free {
            return Err(parameter(format!(
                "cannot reserve {} MiB for the volume: only {} MiB are free on this node",
                needed >> 20,
                free >> 20
            )));
        }
        let file = File::options().write(true).open(&path).map_err(io("open", &path))?;
        let allocated = rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes);
        // A failed call may have allocated a part of the range.
        let allocated = allocated.inspect_err(|_| drop(file.set_len(old)));
        allocated.map_err(std::io::Error::from).and_then(|()| file.sync_all()).map_err(io("allocate", &path))
    }

    /// Mounts the image unless it is mounted. It stays mounted until the volume is removed.
    pub fn mount(&self, options: &Options) -> Result<()> {
        let (point, _alone) = (self.mount_point(), MOUNT_LOCK.lock());
        if is_mount_point(&point) {
            return Ok(());
        }
        fs::create_dir_all(&point).map_err(io("create directory", &point))?;
        let compression = options.get(COMPRESSION_OPTION).map(|name| format!(",compress={name}"));
        let data = CString::new(format!("nodiscard{}", compression.unwrap_or_default()));
        let data = data.map_err(|error| invalid("invalid volume option compression", error))?;
        self.with_loop_device(|device| {
            rustix::mount::mount(device, &point, "btrfs", MountFlags::NOATIME, Some(data.as_c_str()))
                .map_err(|errno| io("mount", self.file())(errno.into()))?;
            // Avoids caching all data twice. Not every host file system supports this.
            drop(run(Command::new("losetup").args(["--direct-io=on", device])));
            Ok(())
        })
    }

    /// Runs `work` with the image's loop device, which is created if necessary. The caller must hold
    /// [`MOUNT_LOCK`].
    fn with_loop_device(&self, work: impl FnOnce(&str) -> Result<()>) -> Result<()> {
        let device = run(Command::new("losetup").args(["--find", "--show", "--nooverlap"]).arg(self.file()))?;
        let result = work(device.trim());
        // A device that is in use is only marked to be detached with its last mount. Reusing it clears the
        // mark.
        result.and(run(Command::new("losetup").args(["--detach", device.trim()])).map(drop))
    }

    /// Returns the major and minor number of the mounted image's loop device.
    pub fn device(&self) -> Result<(i64, i64)> {
        let listed = run(Command::new("losetup").args(["-nO", "MAJ:MIN", "--associated"]).arg(self.file()))?;
        let numbers = listed.trim().split_once(':');
        let numbers = numbers.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
        numbers.ok_or_else(|| io("find the loop device of", self.file())(std::io::ErrorKind::NotFound.into()))
    }

    /// Replaces the flags of the mount, such as `nodev`.
    pub fn set_flags(&self, flags: MountFlags) -> Result<()> {
        rustix::mount::mount_remount(self.mount_point(), MountFlags::BIND | MountFlags::NOATIME | flags, "")
            .map_err(|errno| io("remount", self.mount_point())(errno.into()))
    }

    pub fn sync(&self) -> Result<()> {
        let point = self.mount_point();
        File::open(&point).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(io("sync", &point))
    }

    /// Grows the mounted file system to at least `bytes`. Repeating the call completes an interrupted one.
    pub fn grow(&self, bytes: u64) -> Result<()> {
        self.allocate(bytes.max(self.size()?))?;
        let alone = MOUNT_LOCK.lock();
        self.with_loop_device(|device| {
            run(Command::new("losetup").args(["--set-capacity", device])).map(drop)
        })?;
        drop(alone);
        run(btrfs("filesystem resize max").arg(self.mount_point())).map(drop)
    }

    /// Prepares the directory for deletion. Frees the volume's space in an image that other volumes share.
    pub fn release(&self) -> Result<()> {
        if fs::metadata(self.file()).is_ok_and(|file| file.nlink() > 1)
            && let Err(error) = self.delete_subvolumes()
        {
            tracing::warn!(
                error = error.full_message(),
                "failed to free the space of a removed btrfs volume"
            );
        }
        unmount(&self.mount_point()).map_err(io("unmount", self.mount_point()))
    }

    fn delete_subvolumes(&self) -> Result<()> {
        let (live, snapshots) = (self.live()?, self.snapshot_dir("")?);
        self.mount(&Options::new())?;
        names(&snapshots)?.iter().try_for_each(|name| self.remove_snapshot(name))?;
        // This fails if there are nested subvolumes, which the slower removal below handles.
        drop(run(btrfs("subvolume delete").arg(&live)));
        live.parent().map_or(Ok(()), remove_small)
    }

    /// Lists the snapshots, oldest first. Names with a leading dot are the engine's own.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let dir = self.snapshot_dir("")?;
        let describe = |name: String| {
            let created = fs::metadata(dir.join(&name)).ok()?.modified().ok()?.try_into().ok()?;
            let path = Some(dir.join(&name).join("live/_data")).filter(|path| path.is_dir())?;
            (!name.starts_with('.')).then_some(Snapshot { name, created, path })
        };
        let mut all: Vec<Snapshot> = names(&dir)?.into_iter().filter_map(describe).collect();
        all.sort_by_key(|snapshot| snapshot.created);
        Ok(all)
    }

    /// Takes a snapshot under an unused name, and returns its subvolume.
    pub fn create_snapshot(&self, name: &str) -> Result<PathBuf> {
        let (live, dir) = (self.live()?, self.snapshot_dir(name)?);
        check_no_nested(&live)?;
        fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
        run(btrfs("subvolume snapshot -r").arg(live).arg(dir.join("live")))?;
        Ok(dir.join("live"))
    }

    pub fn remove_snapshot(&self, name: &str) -> Result<()> {
        let dir = self.snapshot_dir(name)?;
        if dir.join("live").exists() {
            run(btrfs("subvolume delete --commit-after").arg(dir.join("live")))?;
        }
        remove_small(&dir)
    }

    /// Removes the snapshots that an interrupted operation has left behind.
    pub fn remove_own_snapshots(&self) -> Result<()> {
        let all = names(&self.snapshot_dir("")?)?;
        let is_temporary = |name: &&String| name.starts_with('.') && !name.starts_with(STANDBY_PREFIX);
        all.iter().filter(is_temporary).try_for_each(|name| self.remove_snapshot(name))
    }

    /// Lists the snapshots with [`STANDBY_PREFIX`], including incomplete ones.
    pub fn standby_snapshots(&self) -> Result<Vec<String>> {
        let all = names(&self.snapshot_dir("")?)?;
        Ok(all.into_iter().filter(|name| name.starts_with(STANDBY_PREFIX)).collect())
    }

    /// Removes the snapshots with [`STANDBY_PREFIX`] except `kept`.
    pub fn retain_standby_snapshot(&self, kept: Option<&str>) -> Result<()> {
        let all = self.standby_snapshots()?;
        all.iter().filter(|name| Some(name.as_str()) != kept).try_for_each(|name| self.remove_snapshot(name))
    }

    /// Atomically replaces the volume's files with those of the subvolume `source`.
    pub fn revert(&self, source: &Path) -> Result<()> {
        let name = format!(".{}", random_id()?);
        let (dir, live) = (self.snapshot_dir(&name)?, self.live()?);
        fs::create_dir(&dir).map_err(io("create directory", &dir))?;
        let reverted = run(btrfs("subvolume snapshot").arg(source).arg(dir.join("live")))
            .and_then(|_| super::local::rename(&dir.join("live"), &live, RenameFlags::EXCHANGE));
        reverted.and(self.remove_snapshot(&name))
    }
}

/// Any user in a container can create a subvolume, and a snapshot would silently omit its files.
fn check_no_nested(subvolume: &Path) -> Result<()> {
    let listed = run(btrfs("subvolume list -o").arg(subvolume))?;
    match listed.split_once("/_data") {
        None => Ok(()),
        Some((_, path)) => Err(parameter(format!(
            "cannot take a snapshot: {:?} in the volume is a btrfs subvolume, which the snapshot would omit. \
             Replace it with a directory",
            path.lines().next().unwrap_or_default()
        ))),
    }
}

pub(super) fn btrfs(words: &str) -> Command {
    let mut command = Command::new("btrfs");
    command.args(words.split(' '));
    command
}

/// Runs a command and returns its standard output.
fn run(command: &mut Command) -> Result<String> {
    let program = PathBuf::from(command.get_program());
    check_output(&program, gantry_linux::process::output_within(command, COMMAND_TIMEOUT))
}

/// Returns the standard output of a program that has succeeded.
pub(super) fn check_output(program: &Path, output: std::io::Result<Output>) -> Result<String> {
    let failed = |reason: String| Err(io("run", program)(std::io::Error::other(reason)));
    match output {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(output) => {
            failed(String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" "))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            failed("it is not installed. btrfs volumes need the packages btrfs-progs and mount".to_owned())
        }
        Err(error) => Err(io("run", program)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_reaches_the_mount_command_unchecked() {
        let size = |pairs: &[(&str, &str)]| {
            let all = [("filesystem", "btrfs"), ("size", "1g")].iter().chain(pairs);
            size(&all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()).ok()
        };
        assert_eq!(size(&[("compression", "zstd")]), Some(1 << 30));
        for pair in
            [("compression", "zstd,ro"), ("filesystem", "xfs"), ("o", "ro"), ("size", "1m"), ("size", "x")]
        {
            assert_eq!(size(&[pair]), None, "{pair:?}");
        }
    }
}
