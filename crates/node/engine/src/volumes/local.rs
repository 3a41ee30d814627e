//! The `local` driver, which stores data in `<data>/volumes/<name>/_data`.
//!
//! The `type`, `device` and `o` options mount another file system on that directory while it is in use. The
//! `size` option sets a quota. The `filesystem` option selects [`super::btrfs`].
//!
//! Crash recovery on startup:
//!
//! | Directory | Record | Action |
//! |---|---|---|
//! | in `leaving` | yes | Restore the volume, since the removal was never acknowledged |
//! | in `leaving` | no | Finish the removal |
//! | empty | no | Delete it, since creation was interrupted |
//! | not empty | no | Adopt it, since it was copied there or the records were lost |

use super::btrfs::{self, Image};
use super::driver::{DiscoveredVolume, Options, VolumeDriver};
use crate::context::Context;
use crate::dirs::{is_mount_point, names, unmount};
use crate::error::{Result, invalid, io, parameter};
use gantry_model::container::check_volume_name;
use gantry_model::task_volume::{COMPRESSION_OPTION, has_own_storage};
use gantry_plugin::HostPath;
use jiff::Timestamp;
use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Marker file that exists while a volume is being populated.
const FILLING_MARKER: &str = "filling";

const SIZE_DESCRIPTION: &str = "the volume size";

/// The built-in `local` volume driver.
pub(super) struct Local {
    context: Arc<Context>,
    /// The current users of each volume that has mount options, as `(volume, user)` pairs. The driver mounts
    /// a volume when the first user needs the volume, and unmounts the volume when the last user releases it.
    mounted: Mutex<BTreeSet<(String, String)>>,
}

impl Local {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, mounted: Mutex::default() }
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.context.config.data_dir.join("volumes").join(name)
    }

    /// Returns the path that a volume's directory is moved to during removal.
    fn leaving(&self, name: &str) -> PathBuf {
        self.context.config.data_dir.join("leaving").join(name)
    }

    /// Creates a btrfs volume under a temporary name, so that a failure leaves nothing behind.
    fn create_image(&self, name: &str, options: &Options) -> Result<()> {
        let (dir, draft) = (self.dir(name), format!(".{name}"));
        if Image(&dir).exists() {
            return Image(&dir).mount(options);
        }
        let created = Image(&self.leaving(&draft)).create(options).and_then(|()| {
            std::fs::rename(self.leaving(&draft), &dir).map_err(io("create volume directory", &dir))?;
            dir.parent().map_or(Ok(()), sync_dir)
        });
        created.and(self.discard(&draft))
    }
}

impl VolumeDriver for Local {
    fn check(&self, options: &Options) -> Result<()> {
        if btrfs::is_selected(options) {
            return btrfs::size(options).map(drop);
        }
        if options.contains_key(COMPRESSION_OPTION) {
            return Err(parameter("the volume option compression requires filesystem=btrfs"));
        }
        if size(options)?.is_some() {
            return crate::quota::check(SIZE_DESCRIPTION, &self.context.config.data_dir);
        }
        if let Some(key) = options.keys().find(|key| !matches!(key.as_str(), "type" | "o" | "device")) {
            return Err(parameter(format!(
                "invalid option: \"{key}\"; the local driver supports type, o, device, size, filesystem and compression"
            )));
        }
        if !options.is_empty() && !options.contains_key("device") {
            return Err(parameter("missing device in volume options"));
        }
        Ok(())
    }

    fn create(&self, name: &str, options: &Options) -> Result<()> {
        if btrfs::is_selected(options) {
            return self.create_image(name, options);
        }
        let path = self.path(name);
        std::fs::create_dir_all(&path).map_err(io("create volume directory", &path))?;
        limit(&path, options)?;
        sync_dir(&self.dir(name))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir(name).join("_data")
    }

    fn mount(&self, name: &str, options: &Options, user: &str) -> Result<HostPath> {
        let path = self.path(name);
        if btrfs::is_selected(options) {
            return Image(&self.dir(name)).mount(options).map(|()| HostPath::from_root(path));
        }
        if is_dir(options) {
            return if path.is_dir() { Ok(()) } else { self.create(name, options) }
                .map(|()| HostPath::from_root(path));
        }
        let mut mounted = self.mounted.lock();
        if !is_mount_point(&path) {
            mount_options(options, &path)?;
        }
        mounted.insert((name.to_owned(), user.to_owned()));
        Ok(HostPath::from_root(path))
    }

    fn unmount(&self, name: &str, options: &Options, user: &str) -> Result<()> {
        if has_own_storage(options) {
            return Ok(());
        }
        let (path, mut mounted) = (self.path(name), self.mounted.lock());
        mounted.remove(&(name.to_owned(), user.to_owned()));
        let is_used = mounted.iter().any(|(volume, _)| volume == name);
        if is_used { Ok(()) } else { unmount(&path).map_err(io("unmount volume", &path)) }
    }

    fn set_aside(&self, name: &str) -> Result<()> {
        // Unmount first so that the mounted file system's data is not deleted with the volume.
        let path = self.path(name);
        unmount(&path).map_err(io("unmount volume", &path))?;
        let (dir, leaving) = (self.dir(name), self.leaving(name));
        self.discard(name)?;
        match std::fs::rename(&dir, &leaving) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io("rename", &dir)(error)),
            Ok(()) => dir.parent().map_or(Ok(()), sync_dir),
        }
    }

    fn put_back(&self, name: &str) -> Result<()> {
        let (dir, leaving) = (self.dir(name), self.leaving(name));
        std::fs::rename(&leaving, &dir).map_err(io("restore", &leaving))
    }

    fn discard(&self, name: &str) -> Result<()> {
        let dir = self.leaving(name);
        Image(&dir).release()?;
        self.context.discard(&dir)
    }

    fn filling_mark(&self, name: &str, options: &Options) -> Option<PathBuf> {
        let option = |key: &str| options.get(key).map(String::as_str).unwrap_or_default();
        // A tmpfs would be empty again when the container starts, and a read-only file system cannot be
        // populated.
        let is_filled = option("type") != "tmpfs" && option("o").split(',').all(|word| word != "ro");
        is_filled.then(|| self.dir(name).join(FILLING_MARKER))
    }

    fn found(&self, is_known: &dyn Fn(&str) -> bool) -> Result<Vec<DiscoveredVolume>> {
        let data = &self.context.config.data_dir;
        for name in names(&data.join("leaving"))? {
            if !is_known(&name) {
                self.discard(&name)?;
            } else if let Err(error) = self.put_back(&name) {
                let error = error.full_message();
                tracing::error!(
                    volume = name,
                    error,
                    "failed to restore a volume whose removal was interrupted. The volume's data remains \
                     in the `leaving` directory"
                );
            }
        }
        let mut found = Vec::new();
        for name in names(&data.join("volumes"))? {
            let dir = self.dir(&name);
            // A volumes directory copied from elsewhere may contain unrelated entries.
            if is_known(&name) || check_volume_name(&name).is_err() || is_removed_empty(&dir) {
                continue;
            }
            if dir.join("_data").is_dir() || Image(&dir).exists() {
                let changed = std::fs::metadata(&dir).and_then(|dir| dir.modified()).ok();
                let created = changed.and_then(|time| Timestamp::try_from(time).ok());
                found.push(DiscoveredVolume { name, created: created.unwrap_or_else(Timestamp::now) });
            }
        }
        Ok(found)
    }
}

/// Returns whether the options describe a plain directory rather than a mount.
pub(super) fn is_dir(options: &Options) -> bool {
    options.keys().all(|key| key == "size")
}

/// Applies the `size` option, if any, as a quota on an empty directory.
pub(super) fn limit(dir: &Path, options: &Options) -> Result<()> {
    if btrfs::is_selected(options) {
        return Ok(());
    }
    size(options)?.map_or(Ok(()), |bytes| crate::quota::limit(SIZE_DESCRIPTION, dir, &[], bytes))
}

/// Parses the `size` option into bytes.
fn size(options: &Options) -> Result<Option<u64>> {
    let Some(text) = options.get("size") else { return Ok(None) };
    match gantry_model::size::parse(text) {
        _ if !is_dir(options) => Err(parameter(
            "the volume option `size` cannot be combined with other options. To limit the size of a tmpfs \
             volume, use o=size=SIZE",
        )),
        Ok(0) => Err(parameter(format!("cannot set {SIZE_DESCRIPTION}: the size must be greater than zero"))),
        other => other.map(Some).map_err(|error| invalid(format!("cannot set {SIZE_DESCRIPTION}"), error)),
    }
}

/// Removes an empty volume directory and returns `true` if it was removed. `_data` may be missing after an
/// interrupted create or remove.
fn is_removed_empty(dir: &Path) -> bool {
    let bare = names(dir).is_ok_and(|names| names.iter().all(|name| name == "_data"));
    let _gone = bare && std::fs::remove_dir(dir.join("_data")).is_ok();
    bare && std::fs::remove_dir(dir).is_ok()
}

/// Renames `from` to `to` durably.
pub(super) fn rename(from: &Path, to: &Path, flags: RenameFlags) -> Result<()> {
    renameat_with(CWD, from, CWD, to, flags).map_err(|errno| io("move files to", to)(errno.into()))?;
    to.parent().map_or(Ok(()), sync_dir)
}

/// Syncs a directory so that renames in it survive a power failure.
pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    gantry_task::block_in_place(|| std::fs::File::open(dir).and_then(|dir| dir.sync_all()))
        .map_err(io("sync", dir))
}

/// Mounts a volume according to its options `type`, `device` and `o`.
fn mount_options(options: &Options, path: &Path) -> Result<()> {
    use rustix::mount::{MountFlags, mount};
    let get = |key: &str| options.get(key).map(String::as_str).unwrap_or_default();
    let (kind, device) = (get("type"), get("device"));
    let mut flags = MountFlags::empty();
    let mut bind = kind == "bind" || kind == "none" && get("o").split(',').any(|w| w == "bind");
    let mut data: Vec<String> = Vec::new();
    for word in get("o").split(',').filter(|w| !w.is_empty()) {
        match word {
            "bind" | "rbind" => bind = true,
            "ro" => flags |= MountFlags::RDONLY,
            "rw" | "defaults" => {}
            "nosuid" => flags |= MountFlags::NOSUID,
            "nodev" => flags |= MountFlags::NODEV,
            "noexec" => flags |= MountFlags::NOEXEC,
            "noatime" => flags |= MountFlags::NOATIME,
            "relatime" => flags |= MountFlags::RELATIME,
            other => data.push(with_address(kind, other)?),
        }
    }
    if bind {
        return bind_device(Path::new(device), path, u64::from(flags.bits()));
    }
    let data = std::ffi::CString::new(data.join(",")).map_err(|_| parameter("invalid volume option o"))?;
    mount(device, path, kind, flags, Some(data.as_c_str())).map_err(|error| {
        // The kernel's error may refer to any of these values, so the message contains all of them.
        let what = format!("{kind} file system {device:?} with options {data:?}: {error}");
        io("mount volume on", path)(std::io::Error::other(what))
    })
}

/// Replaces the hostname in a network file system's `addr=HOST` option with an IP address. The engine must
/// resolve the name itself, because it does not use mount(8) and the kernel does not resolve names.
fn with_address(kind: &str, option: &str) -> Result<String> {
    use std::net::{IpAddr, ToSocketAddrs};
    let network = matches!(kind, "nfs" | "nfs4" | "cifs" | "smb3");
    let Some(host) = option.strip_prefix("addr=").filter(|host| network && host.parse::<IpAddr>().is_err())
    else {
        return Ok(option.to_owned());
    };
    let found = (host, 0).to_socket_addrs().map(|mut all| all.next());
    match found {
        Ok(Some(address)) => Ok(format!("addr={}", address.ip())),
        Ok(None) => Err(parameter(format!(
            "error resolving {host:?} in volume option {option:?}: no address was found for this host"
        ))),
        Err(error) => Err(invalid(format!("error resolving {host:?} of volume option {option:?}"), error)),
    }
}

/// Bind-mounts a host directory as a volume. mount(2) ignores mount flags when it creates a bind mount. This
/// function therefore creates a detached mount, sets the flags on that mount, and then attaches the mount.
fn bind_device(device: &Path, path: &Path, flags: u64) -> Result<()> {
    use gantry_linux::mount::{Attributes, Depth, DetachedMount, MountError, attr};
    let failed = |error: MountError| {
        let whole = crate::error::whole(&error);
        io("mount volume on", path)(std::io::Error::other(whole))
    };
    let tree = DetachedMount::bind(device, Depth::Recursive).map_err(failed)?;
    // MS_RDONLY, MS_NOSUID, MS_NODEV and MS_NOEXEC have the same values in mount_setattr(2). The atime flags
    // do not.
    let set = flags & (attr::RDONLY | attr::NOSUID | attr::NODEV | attr::NOEXEC);
    tree.set(Depth::Recursive, Attributes { set, ..Attributes::default() }).map_err(failed)?;
    let place = std::fs::File::open(path).map_err(io("open", path))?;
    tree.attach(std::os::fd::AsFd::as_fd(&place)).map_err(failed)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_file_servers_become_addresses() {
        assert_eq!(with_address("nfs", "addr=10.0.0.1").unwrap(), "addr=10.0.0.1");
        assert_eq!(with_address("nfs", "nolock").unwrap(), "nolock");
        assert_eq!(with_address("ext4", "addr=localhost").unwrap(), "addr=localhost");
        assert!(matches!(
            with_address("nfs4", "addr=localhost").unwrap().as_str(),
            "addr=127.0.0.1" | "addr=::1"
        ));
    }
}
