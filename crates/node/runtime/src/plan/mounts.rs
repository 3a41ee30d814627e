//! Plans the rootfs and mounts. The runtime opens the mount sources before it creates the init process, so
//! that replacing a source path later has no effect.

use std::{
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use gantry_linux::{
    mount::{self, Depth, DetachedMount, MountError, OverlayOptions},
    namespace::Namespaces,
    userns::IdMap,
};
use rustix::fs::{FileType, Mode, OFlags};
use serde::{Deserialize, Serialize};

use super::{config, namespaces::NamespacePlan};
use crate::{
    error::{Context, Error, Result},
    idmap::{self, IdMaps},
    mount_options::{self, Kind, Options},
    oci::{self, Spec},
};

/// An overlay file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overlay {
    /// Read-only layer directories, topmost first. Must not be empty.
    pub lower: Vec<PathBuf>,
    /// The writable layer.
    pub upper: PathBuf,
    /// Empty work directory on the same file system as `upper`.
    pub work: PathBuf,
    /// Whether to skip syncing writes to disk. Used for containers that are removed when they exit.
    #[serde(default)]
    pub volatile: bool,
}

/// The source of a container's root file system.
#[derive(Debug)]
pub enum RootSource {
    /// A detached mount prepared by the runtime.
    Tree(DetachedMount),
    /// An overlay for init to mount.
    Overlay(Overlay),
    /// A directory that the init process bind-mounts later. Used when the runtime is rootless and lacks the
    /// privileges to create the mount itself.
    Later(PathBuf),
    /// A plain directory, for a container without a mount namespace.
    Dir(OwnedFd),
}

/// A mount with its source opened.
#[derive(Debug)]
pub struct PlannedMount {
    /// Absolute path of the mount point in the container.
    pub destination: String,
    /// Type of the file system.
    pub kind: String,
    /// Source as written in the spec.
    pub source: String,
    /// Source of a bind mount on the host.
    pub path: PathBuf,
    /// If the mount source is inside the rootfs, the source path relative to the rootfs. This path is
    /// resolved only after the preceding mounts have been applied.
    pub inside: Option<PathBuf>,
    /// Parsed mount options.
    pub options: Options,
    /// The opened bind mount source and whether it is a directory.
    pub tree: Option<(DetachedMount, bool)>,
    /// The ID mappings of a source inside the rootfs. Init opens the source and the runtime applies the
    /// mappings, because init may lack the privileges.
    pub late_ids: Option<MountIds>,
}

/// The ID mappings of a bind mount.
#[derive(Debug, Clone)]
pub struct MountIds {
    /// The source and the destination, for errors.
    name: String,
    depth: Depth,
    /// A user namespace that has the mappings.
    namespace: Arc<OwnedFd>,
}

impl MountIds {
    /// Applies the mappings. The kernel allows this only while the mount is detached (mount_setattr(2)).
    ///
    /// # Errors
    ///
    /// Fails if the file system does not support ID-mapped mounts or the caller lacks the privileges.
    pub fn apply(&self, tree: &DetachedMount) -> Result<()> {
        let words = || format!("apply ID mappings to {}", self.name);
        tree.map_ids(self.depth, self.namespace.as_fd()).context(words)
    }
}

impl PlannedMount {
    /// Opens the source of a bind mount, unless it is already open.
    ///
    /// # Errors
    ///
    /// Fails if the source does not exist or the caller is not allowed to bind-mount it.
    pub fn open(&mut self) -> Result<()> {
        let (Kind::Bind(depth), None) = (self.options.kind, &self.tree) else { return Ok(()) };
        let words = || format!("mount {} to {}", self.source, self.destination);
        let tree = DetachedMount::bind(&self.path, depth).context(words)?;
        let mode = rustix::fs::fstat(&tree).context(words)?.st_mode;
        self.tree = Some((tree, FileType::from_raw_mode(mode).is_dir()));
        Ok(())
    }
}

/// Prepares the container's root file system. If the runtime can open the file system now, returns the opened
/// mount. If not, returns a description that the init process uses to mount the file system later.
pub fn root_source(
    bundle: &Path,
    spec: &Spec,
    overlay: Option<Overlay>,
    namespaces: &NamespacePlan,
) -> Result<RootSource> {
    if let Some(overlay) = overlay {
        // In a user namespace, init can neither access the layers nor map their IDs.
        return match namespaces.has_user() {
            true => mount_overlay(&overlay, spec).map(RootSource::Tree),
            false => Ok(RootSource::Overlay(overlay)),
        };
    }
    let path = rootfs_path(bundle, spec)?;
    let words = || format!("open root file system {}", path.display());
    if !namespaces.separate.contains(Namespaces::MOUNT) {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        return rustix::fs::open(&path, flags, Mode::empty()).context(words).map(RootSource::Dir);
    }
    match DetachedMount::bind(&path, Depth::Recursive) {
        Ok(tree) => {
            let stat = rustix::fs::fstat(&tree).context(words)?;
            check_dir(&path, FileType::from_raw_mode(stat.st_mode))?;
            Ok(RootSource::Tree(tree))
        }
        Err(error) if is_for_later(&error, namespaces) => {
            let stat = rustix::fs::stat(&path).context(words)?;
            check_dir(&path, FileType::from_raw_mode(stat.st_mode))?;
            Ok(RootSource::Later(path))
        }
        Err(error) => Err(error).context(words),
    }
}

/// Creates a detached overlay mount with the spec's SELinux label and ID mappings.
///
/// # Errors
///
/// Fails if the ID mappings are invalid or the kernel rejects the mount.
pub fn mount_overlay(overlay: &Overlay, spec: &Spec) -> Result<DetachedMount> {
    let linux = spec.linux.as_ref();
    let label = linux.and_then(super::mount_label);
    let mapped = linux.filter(|linux| !linux.uid_mappings.is_empty());
    let maps =
        mapped.map(|linux| IdMaps::new("linux", &linux.uid_mappings, &linux.gid_mappings)).transpose()?;
    let shift = maps.map(|IdMaps { uids, gids }| IdMap { uids, gids });
    let options =
        OverlayOptions { volatile: overlay.volatile, label: label.as_deref(), shift: shift.as_ref() };
    DetachedMount::overlay_with(&overlay.lower, Some((&overlay.upper, &overlay.work)), options)
        .context(|| format!("mount root file system over {}", overlay.upper.display()))
}

fn check_dir(path: &Path, kind: FileType) -> Result<()> {
    if kind.is_dir() {
        return Ok(());
    }
    Err(config("root.path", &format!("{} is not a directory", path.display())))
}

/// Returns whether the init process should retry a failed bind mount. A retry is useful if the runtime was
/// denied permission and the container has a user namespace, because init may have the permission inside that
/// namespace.
fn is_for_later(error: &MountError, namespaces: &NamespacePlan) -> bool {
    let denied =
        matches!(error, MountError::Bind { source, .. } if source.raw_os_error() == Some(libc::EPERM));
    denied && namespaces.has_user()
}

/// Resolves `root.path` against the bundle directory.
///
/// # Errors
///
/// Returns [`Error::Config`] if `root` or `root.path` is missing.
pub fn rootfs_path(bundle: &Path, spec: &Spec) -> Result<PathBuf> {
    let root = spec.root.as_ref().ok_or_else(|| config("root", "is missing"))?;
    if root.path.as_os_str().is_empty() {
        return Err(config("root.path", "is missing"));
    }
    Ok(bundle.join(&root.path))
}

/// Validates the spec's mounts and opens their sources.
pub fn plan(bundle: &Path, spec: &Spec, namespaces: &NamespacePlan) -> Result<Vec<PlannedMount>> {
    let mut maps = idmap::Cache::default();
    spec.mounts.iter().map(|mount| plan_one(bundle, spec, mount, namespaces, &mut maps)).collect()
}

/// Locks the flags of the mounts that the runtime opened, so that a container with a user namespace cannot
/// change the flags. Mounts that the init process opens are already locked, because they inherit the locks
/// from init's mount namespace.
pub fn lock(root: &mut RootSource, mounts: &mut [PlannedMount]) -> Result<()> {
    let mut trees: Vec<_> = mounts.iter_mut().filter_map(|mount| Some(&mut mount.tree.as_mut()?.0)).collect();
    if let RootSource::Tree(tree) = root {
        trees.push(tree);
    }
    mount::lock(&mut trees).context(|| "lock the mounts for the user namespace".to_owned())
}

fn plan_one(
    bundle: &Path,
    spec: &Spec,
    mount: &oci::Mount,
    namespaces: &NamespacePlan,
    maps: &mut idmap::Cache,
) -> Result<PlannedMount> {
    let kind = mount.kind.clone().unwrap_or_default();
    let mut options = mount_options::parse(&mount.options, kind == "bind");
    if kind.is_empty() && options.kind == Kind::New {
        options.kind = Kind::Bind(Depth::This);
    }
    let source = mount.source.clone().unwrap_or_default();
    // A relative destination is resolved against `/` (config.md, "Mounts").
    let destination = match mount.destination.as_str() {
        "" => return Err(config("mounts", &format!("the mount of {source:?} has no destination"))),
        path if path.starts_with('/') => path.to_owned(),
        path => format!("/{path}"),
    };
    check_options(&destination, &kind, &options)?;
    let path = bundle.join(&source);
    let inside = path_inside(bundle, spec, &path);
    let mut planned =
        PlannedMount { destination, kind, source, path, inside, options, tree: None, late_ids: None };
    // The image controls the symlinks in a source inside the rootfs, so init resolves it within the root.
    if planned.inside.is_none() {
        match planned.open() {
            Err(Error::Mount { source, .. }) if is_for_later(&source, namespaces) => {}
            other => other?,
        }
    }
    map_ids(&mut planned, mount, namespaces, maps)?;
    Ok(planned)
}

/// Returns `path` relative to the rootfs, or `None` if the path is outside the rootfs.
fn path_inside(bundle: &Path, spec: &Spec, path: &Path) -> Option<PathBuf> {
    // A container that uses the host's root directory also shares the host's mounts.
    let root = rootfs_path(bundle, spec).ok().filter(|root| root != Path::new("/"))?;
    let inside = path.strip_prefix(root).ok()?;
    let plain = !inside.components().any(|part| part == Component::ParentDir);
    plain.then(|| inside.to_owned())
}

fn check_options(destination: &str, kind: &str, options: &Options) -> Result<()> {
    if options.copy_up && (options.kind != Kind::New || kind != "tmpfs") {
        return Err(config("mounts", &format!("{destination}: tmpcopyup is for tmpfs only")));
    }
    // The kernel would silently ignore these options.
    if let (Kind::Bind(_), Some(word)) = (options.kind, options.parameters.first()) {
        let problem = format!("{destination}: file system option {word:?} is not valid for a bind mount");
        return Err(config("mounts", &problem));
    }
    Ok(())
}

/// Applies ID mappings to a mount, or saves them until init has opened the source.
fn map_ids(
    planned: &mut PlannedMount,
    mount: &oci::Mount,
    namespaces: &NamespacePlan,
    cache: &mut idmap::Cache,
) -> Result<()> {
    let own = !(mount.uid_mappings.is_empty() && mount.gid_mappings.is_empty());
    // As in runc, mappings imply `idmap` if neither `idmap` nor `ridmap` is set.
    let Some(depth) = planned.options.map_ids.or(own.then_some(Depth::This)) else { return Ok(()) };
    let refuse = |problem: &str| config("mounts", &format!("{}: {problem}", planned.destination));
    if !matches!(planned.options.kind, Kind::Bind(_)) {
        return Err(refuse("ID mappings are supported for bind mounts only"));
    }
    if planned.tree.is_none() && planned.inside.is_none() {
        return Err(refuse("an unprivileged user cannot create ID-mapped mounts"));
    }
    let namespace = match (&namespaces.maps, namespaces.joined(Namespaces::USER)) {
        _ if own => {
            cache.namespace_with(&IdMaps::new("mounts", &mount.uid_mappings, &mount.gid_mappings)?)?
        }
        (Some(maps), _) => cache.namespace_with(maps)?,
        (None, Some(joined)) => &joined.fd,
        (None, None) => {
            return Err(refuse(
                "the idmap option requires either explicit mappings on the mount or a user namespace for the \
                 container",
            ));
        }
    };
    let namespace = namespace.try_clone().context(|| "duplicate the namespace file descriptor".to_owned())?;
    let name = format!("{} at {}", planned.source, planned.destination);
    let ids = MountIds { name, depth, namespace: Arc::new(namespace) };
    match &planned.tree {
        Some((tree, _)) => ids.apply(tree)?,
        None => planned.late_ids = Some(ids),
    }
    Ok(())
}
