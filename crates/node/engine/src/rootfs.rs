//! Access to a container's files. If the container is running, the engine uses the root directory of the
//! container's process. If the container is stopped, the engine creates a private overlay mount of the
//! container's layers. If it runs in a sandbox, the engine uses the host's mount of the layers. In all cases,
//! a path can never resolve to a location outside the container's root.

use crate::container::Container;
use crate::error::{Error, Result, io};
use crate::record::Rootfs;
use gantry_images::changes::look_up;
use gantry_linux::file_system::FileSystem;
use gantry_linux::mount::{DetachedMount, MountError};
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::root::{Links, Root};
use gantry_linux::user::{self, Identity};
use gantry_linux::userns::IdMap;
use gantry_model::container::{MountSource as Source, clean_path};
use gantry_runtime::monitor::Failure;
use rustix::fs::{FileType, Stat};
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Maximum bytes read from a passwd or group file.
const MAX_USER_FILE_BYTES: u64 = 8 << 20;

/// Access mode for a container's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A path inside a container, represented as an open root directory and a path relative to that directory.
#[derive(Debug)]
pub(crate) struct RootedPath {
    pub root: Root,
    pub path: PathBuf,
    pub writable: bool,
    /// Mapping between host and container file ownership, or `None` if they are identical.
    pub shift: Option<IdMap>,
    /// The container's mount namespace, if the root was opened through its process.
    namespace: Option<OwnedFd>,
    /// Whether the container was running in a sandbox when the path was resolved.
    is_of_sandbox: bool,
    /// Guard that keeps a volume mounted. Must be dropped after `root`.
    _visit: Option<Box<dyn std::any::Any + Send + Sync>>,
}

impl RootedPath {
    pub fn new(root: Root, path: impl Into<PathBuf>, writable: bool) -> Self {
        Self {
            root,
            path: path.into(),
            writable,
            shift: None,
            namespace: None,
            is_of_sandbox: false,
            _visit: None,
        }
    }

    /// Returns whether the path belongs to a running container rather than a separate mount of its layers.
    pub fn is_of_process(&self) -> bool {
        self.namespace.is_some() || self.is_of_sandbox
    }
}

pub(crate) fn mount_error(error: MountError) -> Error {
    let whole = crate::error::whole(&error);
    Error::Io {
        operation: "mount the layers of",
        path: "container".into(),
        source: std::io::Error::other(whole),
    }
}

/// Creates a detached overlay mount of the layers, which is released when the returned root is dropped.
pub(crate) fn mount(rootfs: &Rootfs, access: Access) -> Result<Root> {
    let mount = match access {
        Access::Write => {
            DetachedMount::overlay(&rootfs.lower, Some((&rootfs.upper, &rootfs.work)), false, false)
        }
        // Use the upper layer as another lower layer so that the workdir stays untouched.
        Access::Read => {
            let mut lower = vec![rootfs.upper.clone()];
            lower.extend(rootfs.lower.iter().cloned());
            DetachedMount::overlay(&lower, None, false, false)
        }
    };
    root_of(&mount.map_err(mount_error)?)
}

/// Opens a container's rootfs without volumes or other mounts.
pub(crate) fn own_files(container: &Container) -> Result<Root> {
    if let Some(root) = sandboxed_root(container) {
        return Ok(root);
    }
    match mount_in_use(container)? {
        Some(mount) => root_of(&mount),
        None => {
            let layers = container.record().rootfs.clone();
            mount(&layers, Access::Read)
        }
    }
}

/// Clones a running container's overlay mount. The layers cannot be mounted a second time instead, because
/// the second mount's contents would be undefined while the container writes
/// (Documentation/filesystems/overlayfs.rst).
///
/// Returns `None` if the container is stopped, uses remapped IDs or has changed its root directory.
fn mount_in_use(container: &Container) -> Result<Option<DetachedMount>> {
    let Some(RootedPath { namespace: Some(namespace), shift: None, .. }) = running_root(container)? else {
        return Ok(None);
    };
    let is_overlay =
        |mount: &DetachedMount| rustix::fs::fstatfs(mount).map(FileSystem::from) == Ok(FileSystem::Overlay);
    Ok(DetachedMount::bind_root_of(namespace.as_fd()).ok().filter(is_overlay))
}

pub(crate) fn root_of(mount: &DetachedMount) -> Result<Root> {
    let fd = rustix::fs::openat(
        mount.as_fd(),
        ".",
        rustix::fs::OFlags::PATH | rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::CLOEXEC,
        rustix::fs::Mode::empty(),
    )
    .map_err(|error| Error::Io { operation: "open", path: "/".into(), source: error.into() })?;
    Ok(Root::from_fd(fd, "/"))
}

/// Opens the root of a container that runs in a sandbox. Its other mounts exist only in the sandbox.
fn sandboxed_root(container: &Container) -> Option<Root> {
    let path = container.run()?.sandboxed_root()?;
    // The monitor may have unmounted the root before it was opened.
    Root::open(&path).ok().filter(|_| crate::dirs::is_mount_point(&path))
}

/// Fails if the container runs in a sandbox, which makes `operation` impossible.
pub(crate) fn check_not_sandboxed(container: &Container, operation: &'static str) -> Result<()> {
    if container.run().and_then(|run| run.sandboxed_root()).is_none() {
        return Ok(());
    }
    let reason = format!("the runtime {} runs it in a sandbox", container.record().spec.runtime);
    Err(Error::Refused { operation, container: container.id.short().to_owned(), reason })
}

/// Opens a running container's root, including its mounts. The result stays valid after the process exits.
fn running_root(container: &Container) -> Result<Option<RootedPath>> {
    let Some(run) = container.run() else { return Ok(None) };
    let open = || -> std::io::Result<RootedPath> {
        // Keep the mount namespace alive, or paths would resolve to the directories underneath its mounts
        // after exit.
        let namespace = Some(namespace::of_process(run.pid, Namespaces::MOUNT)?);
        let root = Root::open(format!("/proc/{}/root", run.pid))?;
        Ok(RootedPath { shift: IdMap::of_process(run.pid)?, namespace, ..RootedPath::new(root, "/", false) })
    };
    let opened = open();
    // Guard against PID reuse: if the process is still alive, everything opened above belongs to it.
    if gantry_linux::process::signal(run.pidfd.as_fd(), 0).is_err() {
        return Ok(None);
    }
    match opened {
        // The process is exiting.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(io("open the root of", container.id.short())),
    }
}

/// Resolves a path inside a container. A path inside a volume or bind mount is resolved even if the container
/// is stopped. `remap` is the UID and GID mapping that a stopped container would use when running.
pub(crate) fn resolve_path<V: Send + Sync + 'static>(
    container: &Container,
    path: &str,
    access: Access,
    remap: Option<&IdMap>,
    volume: impl Fn(&str) -> Result<(Root, V)>,
) -> Result<RootedPath> {
    let read_only = container.record().spec.security.readonly_rootfs;
    let sandboxed = sandboxed_root(container);
    let is_of_sandbox = sandboxed.is_some();
    if !is_of_sandbox && let Some(place) = running_root(container)? {
        let writable = below_mount(container, path).is_some() || !read_only;
        return Ok(RootedPath { path: path.into(), writable, ..place });
    }
    if let Some((mount, rest)) = below_mount(container, path) {
        return match &mount.source {
            Source::Bind { path, .. } => Ok(RootedPath {
                shift: remap.cloned(),
                is_of_sandbox,
                ..resolve_host_path(Path::new(path), rest, mount.rw)?
            }),
            // Volume contents are untrusted, so symlinks must not escape the volume.
            Source::Volume { name, subpath, .. } => {
                let (root, visit) = volume(name)?;
                let place = resolve_volume_path((name, root), subpath, rest, mount.rw)?;
                Ok(RootedPath { _visit: Some(Box::new(visit)), is_of_sandbox, ..place })
            }
            // This mount exists only while the container runs.
            Source::Tmpfs { .. } | Source::Image { .. } => {
                check_not_sandboxed(container, "copy files in a tmpfs or image mount of")?;
                Err(Error::NoSuchPath { path: path.to_owned(), container: container.id.short().to_owned() })
            }
        };
    }
    if let Some(root) = sandboxed {
        return Ok(RootedPath { is_of_sandbox, ..RootedPath::new(root, path, !read_only) });
    }
    let rootfs = container.record().rootfs.clone();
    Ok(RootedPath::new(mount(&rootfs, access)?, path, !read_only))
}

/// Resolves the path `rest` relative to a bind mount's source on the host. If the source is a file instead of
/// a directory, returns that file.
fn resolve_host_path(source: &Path, rest: PathBuf, writable: bool) -> Result<RootedPath> {
    if source.is_dir() {
        return Ok(RootedPath::new(Root::open(source)?, rest, writable));
    }
    let parent = source.parent().unwrap_or(Path::new("/"));
    let name = source.file_name().unwrap_or_default();
    Ok(RootedPath::new(Root::open(parent)?, name, writable))
}

/// Opens the subpath of a volume or image mount. `base` names the source in error messages.
pub(crate) fn open_subpath(root: &Root, subpath: &str, base: String) -> Result<OwnedFd> {
    root.open_beneath(subpath).map_err(|source| match source.kind() {
        std::io::ErrorKind::CrossesDevices => Error::SubpathEscapes { base, subpath: subpath.to_owned() },
        _ => Error::Subpath { base, subpath: subpath.to_owned(), source },
    })
}

/// Resolves the path `rest` relative to `subpath`, the mounted part of a volume. `subpath` may name a single
/// file instead of a directory.
fn resolve_volume_path(
    (name, volume): (&str, Root),
    subpath: &str,
    rest: PathBuf,
    writable: bool,
) -> Result<RootedPath> {
    let part = open_subpath(&volume, subpath, format!("volume {name}"))?;
    let path = volume.host_path().join(subpath);
    let stat = rustix::fs::fstat(&part).map_err(|errno| crate::error::io("stat", &path)(errno.into()))?;
    Ok(match rustix::fs::FileType::from_raw_mode(stat.st_mode).is_dir() {
        true => RootedPath::new(Root::from_fd(part, path), rest, writable),
        false => RootedPath::new(volume, subpath, writable),
    })
}

/// Finds the innermost mount that contains `path`, without following symlinks. Returns the mount and the path
/// relative to its mount point.
fn below_mount(
    container: &Container,
    path: &str,
) -> Option<(gantry_model::container::ContainerMount, PathBuf)> {
    let clean = clean_path(path);
    let record = container.record();
    let mount = record
        .mounts
        .iter()
        .filter(|m| clean.starts_with(&m.destination))
        .max_by_key(|m| m.destination.len())?
        .clone();
    let rest = clean.strip_prefix(&mount.destination).ok()?.to_owned();
    Some((mount, rest))
}

/// Resolves user and group names to IDs using `/etc/passwd` and `/etc/group` in `rootfs`. Used before the
/// container has started.
pub(crate) fn identity(rootfs: &Rootfs, user: &str, groups: &[String]) -> Result<Identity> {
    let passwd = layered_text(rootfs, "etc/passwd")?;
    let group = layered_text(rootfs, "etc/group")?;
    user::resolve_in(&passwd, &group, user, groups)
        .map_err(|error| Error::Start(Failure::new(error.to_string(), 126)))
}

/// Resolves user and group names to IDs using a running container's `/etc/passwd` and `/etc/group`.
pub(crate) fn identity_in(container: &Container, user: &str, groups: &[String]) -> Result<Identity> {
    let root = match sandboxed_root(container) {
        Some(root) => root,
        None => running_root(container)?.ok_or_else(|| Error::NotRunning(container.id.to_string()))?.root,
    };
    user::resolve(&root, user, groups).map_err(|error| Error::ExecStart(Failure::new(error.to_string(), 126)))
}

/// Reads a small text file from a container's layers. If the file is missing, returns an empty string. The
/// layers are mounted only if the path contains a symlink, because the symlink may point into another layer.
/// Nix images contain such symlinks.
fn layered_text(rootfs: &Rootfs, path: &str) -> Result<String> {
    let layers = std::iter::once(&rootfs.upper).chain(&rootfs.lower);
    let layers = layers.map(|layer| Ok(Root::open(layer)?)).collect::<Result<Vec<Root>>>()?;
    let path = Path::new(path);
    let is = |kind: FileType, stat: &Stat| FileType::from_raw_mode(stat.st_mode) == kind;
    let is_link = |path: &Path| look_up(&layers, path).is_some_and(|(_, stat)| is(FileType::Symlink, &stat));
    let dir = path.parent().unwrap_or(Path::new(""));
    let file = match look_up(&layers, path) {
        Some((layer, stat)) if is(FileType::RegularFile, &stat) => layer.open_regular(path, Links::Keep),
        Some((_, stat)) if is(FileType::Symlink, &stat) => mount(rootfs, Access::Read)?.open_file(path),
        None if dir.ancestors().any(is_link) => mount(rootfs, Access::Read)?.open_file(path),
        _ => return Ok(String::new()),
    };
    let Ok(file) = file else { return Ok(String::new()) };
    let mut bytes = Vec::new();
    file.take(MAX_USER_FILE_BYTES).read_to_end(&mut bytes).map_err(io("read", path))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_in_a_volume_does_not_lead_out_of_it() {
        let dir = std::env::temp_dir().join(format!("gty-{}-subpath", std::process::id()));
        std::fs::create_dir_all(dir.join("volume/folder")).unwrap();
        std::fs::create_dir(dir.join("outside")).unwrap();
        std::fs::write(dir.join("volume/file"), "x").unwrap();
        std::os::unix::fs::symlink(dir.join("outside"), dir.join("volume/link")).unwrap();
        let volume = Root::open(dir.join("volume")).unwrap();
        let place = |subpath: &str| {
            resolve_volume_path(("v", volume.try_clone().unwrap()), subpath, PathBuf::new(), true)
        };
        let outcome = (place("link"), place("folder").unwrap(), place("file").unwrap());
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(matches!(outcome.0, Err(Error::SubpathEscapes { .. })));
        assert_eq!(outcome.1.root.host_path(), dir.join("volume/folder"));
        assert_eq!(outcome.2.path, Path::new("file"));
    }

    /// Requires root, because following symlinks across layers needs an overlay mount.
    #[test]
    fn accounts_are_those_that_the_layers_show_together() {
        let dir = std::env::temp_dir().join(format!("gty-{}-accounts", std::process::id()));
        let layer = |name: &str| dir.join(name);
        let names = ["upper", "links/etc", "store/store", "hides/etc", "old/etc"];
        names.iter().for_each(|name| std::fs::create_dir_all(layer(name)).unwrap());
        std::os::unix::fs::symlink("/store/passwd", layer("links/etc/passwd")).unwrap();
        std::fs::write(layer("store/store/passwd"), "of the store").unwrap();
        std::fs::write(layer("old/etc/passwd"), "old").unwrap();
        let hides = Root::open(layer("hides")).unwrap();
        let opaque = std::ffi::OsStr::new(gantry_images::unpack::opaque_mark());
        hides.set_xattr("etc", Links::Keep, opaque, b"y").unwrap();
        let text = |lower: &[&str]| {
            let lower = lower.iter().map(|name| layer(name)).collect();
            let rootfs = Rootfs { lower, upper: layer("upper"), work: layer("work") };
            layered_text(&rootfs, "etc/passwd").unwrap()
        };
        let seen = (text(&["links", "store", "old"]), text(&["store", "old"]), text(&["hides", "old"]));
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(seen, ("of the store".to_owned(), "old".to_owned(), String::new()));
    }
}
