//! The mounts of a container with their sources, and its root file system. They are opened before the first
//! process exists, so that nothing can be swapped afterwards.

use std::{
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path, PathBuf},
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
    /// Read-only layers, topmost first; at least one.
    pub lower: Vec<PathBuf>,
    /// Layer that takes the changes.
    pub upper: PathBuf,
    /// Empty folder on the same file system as `upper`.
    pub work: PathBuf,
    /// Never synchronise to disk: for containers that are removed at their end.
    #[serde(default)]
    pub volatile: bool,
}

/// Where the root file system comes from.
#[derive(Debug)]
pub enum RootSource {
    /// A tree, cloned from the bundle.
    Tree(DetachedMount),
    /// Made by the first process.
    Overlay(Overlay),
    /// A folder that the first process clones, because an ordinary user's runtime has no right to do it.
    Later(PathBuf),
    /// The folder itself, for a container without a mount namespace.
    Dir(OwnedFd),
}

/// A mount with its source opened.
#[derive(Debug)]
pub struct PlannedMount {
    /// Where.
    pub destination: String,
    /// Type of the file system.
    pub kind: String,
    /// Source as the configuration names it.
    pub source: String,
    /// Source of a bind mount on the host.
    pub path: PathBuf,
    /// Its path in the root, if it is inside. It is looked up after the earlier mounts are made.
    pub inside: Option<PathBuf>,
    /// Options.
    pub options: Options,
    /// The tree of a bind mount, and whether it is a folder.
    pub tree: Option<(DetachedMount, bool)>,
}

impl PlannedMount {
    /// Clones the source of a bind mount, if that has not happened yet.
    pub fn open(&mut self) -> Result<()> {
        let (Kind::Bind(depth), None) = (self.options.kind, &self.tree) else { return Ok(()) };
        let words = || format!("mount {} to {}", self.source, self.destination);
        let tree = DetachedMount::bind(&self.path, depth).context(words)?;
        let mode = rustix::fs::fstat(&tree).context(words)?.st_mode;
        self.tree = Some((tree, FileType::from_raw_mode(mode).is_dir()));
        Ok(())
    }
}

/// Decides about the root file system.
pub fn root_source(
    bundle: &Path,
    spec: &Spec,
    overlay: Option<Overlay>,
    namespaces: &NamespacePlan,
) -> Result<RootSource> {
    if let Some(overlay) = overlay {
        // The first process of a user namespace may neither reach the layers nor map their ids.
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

/// Mounts the layers of a container, with its label, and with the owners that its id maps give them.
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
    Err(config("root.path", &format!("{} is not a folder", path.display())))
}

/// Whether the first process will have the right that the runtime lacks, in its own user namespace.
fn is_for_later(error: &MountError, namespaces: &NamespacePlan) -> bool {
    let denied =
        matches!(error, MountError::Bind { source, .. } if source.raw_os_error() == Some(libc::EPERM));
    denied && namespaces.has_user()
}

/// The folder that `root.path` names.
pub fn rootfs_path(bundle: &Path, spec: &Spec) -> Result<PathBuf> {
    let root = spec.root.as_ref().ok_or_else(|| config("root", "is missing"))?;
    if root.path.as_os_str().is_empty() {
        return Err(config("root.path", "is missing"));
    }
    Ok(bundle.join(&root.path))
}

/// Decides about all mounts.
pub fn plan(bundle: &Path, spec: &Spec, namespaces: &NamespacePlan) -> Result<Vec<PlannedMount>> {
    let mut maps = idmap::Cache::default();
    spec.mounts.iter().map(|mount| plan_one(bundle, spec, mount, namespaces, &mut maps)).collect()
}

/// Locks the trees that the runtime has cloned for a container with a user namespace. Trees that the first
/// process clones inherit the locks from its mount namespace.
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
    // A relative destination counts from the root (config.md, "Mounts").
    let destination = match mount.destination.as_str() {
        "" => return Err(config("mounts", &format!("the mount of {source:?} has no destination"))),
        path if path.starts_with('/') => path.to_owned(),
        path => format!("/{path}"),
    };
    check_options(&destination, &kind, &options)?;
    let path = bundle.join(&source);
    let maps_ids =
        options.map_ids.is_some() || !mount.uid_mappings.is_empty() || !mount.gid_mappings.is_empty();
    // Ids can be mapped only here.
    let inside = if maps_ids { None } else { path_inside(bundle, spec, &path) };
    let mut planned = PlannedMount { destination, kind, source, path, inside, options, tree: None };
    match planned.open() {
        _ if planned.inside.is_some() => {}
        Err(Error::Mount { source, .. }) if is_for_later(&source, namespaces) => {}
        other => other?,
    }
    map_ids(&planned, mount, namespaces, maps)?;
    Ok(planned)
}

/// The rest of a path that leads into the root file system.
fn path_inside(bundle: &Path, spec: &Spec, path: &Path) -> Option<PathBuf> {
    // A container with the host's root also shares the host's mounts.
    let root = rootfs_path(bundle, spec).ok().filter(|root| root != Path::new("/"))?;
    let inside = path.strip_prefix(root).ok()?;
    let plain = !inside.components().any(|part| part == Component::ParentDir);
    plain.then(|| inside.to_owned())
}

fn check_options(destination: &str, kind: &str, options: &Options) -> Result<()> {
    if options.copy_up && (options.kind != Kind::New || kind != "tmpfs") {
        return Err(config("mounts", &format!("{destination}: tmpcopyup is for tmpfs only")));
    }
    // The kernel would not even look at them.
    if let (Kind::Bind(_), Some(word)) = (options.kind, options.parameters.first()) {
        let problem = format!("{destination}: a bind mount has no file system option {word:?}");
        return Err(config("mounts", &problem));
    }
    Ok(())
}

/// Maps the ids of a mount whose tree is not visible yet. The kernel allows it only then (mount_setattr(2)).
fn map_ids(
    planned: &PlannedMount,
    mount: &oci::Mount,
    namespaces: &NamespacePlan,
    cache: &mut idmap::Cache,
) -> Result<()> {
    let own = !(mount.uid_mappings.is_empty() && mount.gid_mappings.is_empty());
    // Maps without one of the options mean `idmap`, as in runc.
    let Some(depth) = planned.options.map_ids.or(own.then_some(Depth::This)) else { return Ok(()) };
    let refuse = |problem: &str| config("mounts", &format!("{}: {problem}", planned.destination));
    if !matches!(planned.options.kind, Kind::Bind(_)) {
        return Err(refuse("ids can be mapped for bind mounts only"));
    }
    let Some((tree, _)) = &planned.tree else {
        return Err(refuse("id-mapped mounts need more rights than an ordinary user has"));
    };
    let words = || format!("map the ids of {} at {}", planned.source, planned.destination);
    let apply = |namespace: &OwnedFd| tree.map_ids(depth, namespace.as_fd()).context(words);
    if own {
        let maps = IdMaps::new("mounts", &mount.uid_mappings, &mount.gid_mappings)?;
        return apply(cache.namespace_with(&maps)?);
    }
    match (&namespaces.maps, namespaces.joined(Namespaces::USER)) {
        (Some(maps), _) => apply(cache.namespace_with(maps)?),
        (None, Some(joined)) => apply(&joined.fd),
        (None, None) => Err(refuse("idmap without mappings needs a user namespace, whose mappings it takes")),
    }
}
