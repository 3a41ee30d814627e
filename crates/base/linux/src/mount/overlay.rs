//! Overlay mounts with many lower layers, with a fallback for kernels that lack `lowerdir+`.

use std::{
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::fs::{Mode, OFlags};

use super::{Attributes, Depth, DetachedMount, MountError, Parameter, Propagation, set_attributes};
use crate::{
    namespace::{self, Namespaces},
    userns::{self, IdMap},
};

/// Longest value for fsconfig(2), which copies at most 256 bytes including the terminating zero.
const MAX_VALUE_LEN: usize = 255;

/// Returns the name of the extended attribute that marks an overlayfs directory as opaque. In the initial
/// user namespace, the name is `trusted.overlay.opaque`. Other user namespaces cannot use `trusted.*`
/// attributes, so there the name is `user.overlay.opaque`.
pub fn opaque_mark() -> &'static str {
    if userns::is_initial() { "trusted.overlay.opaque" } else { "user.overlay.opaque" }
}

/// Options for an overlay mount.
#[derive(Debug, Clone, Copy, Default)]
pub struct OverlayOptions<'a> {
    /// Whether to skip all syncs to disk (the `volatile` mount option).
    pub volatile: bool,
    /// The SELinux label for all files in the mount.
    pub label: Option<&'a str>,
    /// An ID mapping to apply to file ownership in the layers. Ownership on disk is unchanged.
    pub shift: Option<&'a IdMap>,
}

impl DetachedMount {
    /// Creates an overlay mount. `lower` lists the layers from top to bottom, and `upper` holds the upper and
    /// work directories.
    ///
    /// # Errors
    ///
    /// Fails if a directory is missing, or the kernel rejects the layers or options.
    pub fn overlay(
        lower: &[PathBuf],
        upper: Option<(&Path, &Path)>,
        volatile: bool,
        user_xattr: bool,
    ) -> Result<DetachedMount, MountError> {
        joined(lower, upper, &flags(volatile, user_xattr))
    }

    /// Creates an overlay mount like [`Self::overlay`], with more options. For ID mapping, the upper and work
    /// directories must have the same parent.
    ///
    /// # Errors
    ///
    /// Fails if a directory is missing, the layers cannot be ID-mapped, or the kernel rejects the layers or
    /// options.
    pub fn overlay_with(
        lower: &[PathBuf],
        upper: Option<(&Path, &Path)>,
        options: OverlayOptions<'_>,
    ) -> Result<DetachedMount, MountError> {
        let mut flags = flags(options.volatile, false);
        flags.extend(options.label.map(|label| Parameter::Value("context", label)));
        match options.shift {
            Some(shift) => shifted(lower, upper, &flags, shift),
            None => joined(lower, upper, &flags),
        }
    }

    /// Creates an overlay mount using a single `lowerdir` option, for kernels before 6.7.
    ///
    /// The option's value is limited to 255 bytes. To save space, each layer is opened and identified by its
    /// file descriptor number, as a path relative to `/proc/self/fd`. If the list is still too long, groups
    /// of layers are combined into intermediate read-only overlays. The kernel allows one level of such
    /// nesting.
    ///
    /// # Errors
    ///
    /// Fails if a directory or `/proc/self/fd` cannot be opened, or the kernel rejects the layers or options.
    pub fn overlay_by_descriptors(
        lower: &[PathBuf],
        upper: Option<(&Path, &Path)>,
        volatile: bool,
        user_xattr: bool,
    ) -> Result<DetachedMount, MountError> {
        by_descriptors(lower, upper, &flags(volatile, user_xattr))
    }
}

fn joined(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    flags: &[Parameter<'_>],
) -> Result<DetachedMount, MountError> {
    match one_by_one(lower, upper, flags) {
        // Linux before 6.7 rejects `lowerdir+`, either when the option is set or, before 6.5, when the
        // filesystem is created.
        Err(MountError::Option { source, .. } | MountError::Create { source, .. })
            if source.raw_os_error() == Some(libc::EINVAL) =>
        {
            by_descriptors(lower, upper, flags)
        }
        other => other,
    }
}

fn by_descriptors(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    flags: &[Parameter<'_>],
) -> Result<DetachedMount, MountError> {
    let mut lower = lower.iter().map(|path| open(path)).collect::<Result<Vec<_>, _>>()?;
    let upper = upper.map(|(upper, work)| Ok::<_, MountError>((open(upper)?, open(work)?))).transpose()?;
    let cannot = |source| MountError::Bind { path: "/proc/self/fd".into(), source };
    let back = enter_descriptors().map_err(cannot)?;
    let made = grouped(&mut lower).and_then(|groups| {
        let names = if groups.is_empty() { list(&lower) } else { list(&groups) };
        mount_named(&names, upper.as_ref(), flags)
    });
    rustix::process::fchdir(&back).map_err(|error| cannot(error.into()))?;
    made
}

/// Creates an overlay of ID-mapped layers, which requires Linux 5.19. Kernels before 6.15 reject detached
/// mounts as layers, so a helper thread first attaches the layers in a temporary mount namespace.
fn shifted(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    flags: &[Parameter<'_>],
    shift: &IdMap,
) -> Result<DetachedMount, MountError> {
    let failed = |source| MountError::Root { operation: "ID-map the layers", source };
    let maps = shift.namespace().map_err(failed)?;
    let private = Attributes::propagation(Propagation::Private);
    let mapped = |path: &Path| {
        let tree = DetachedMount::bind(path, Depth::This)?;
        tree.set(Depth::This, private)?;
        tree.map_ids(Depth::This, maps.as_fd()).map(|()| tree)
    };
    let dirs = lower.iter().map(PathBuf::as_path).chain(upper.and_then(|(upper, _)| upper.parent()));
    let trees = dirs.map(mapped).collect::<Result<Vec<_>, _>>()?;
    let join = || {
        namespace::unshare(Namespaces::MOUNT).map_err(failed)?;
        set_attributes(open(Path::new("/"))?.as_fd(), Depth::Recursive, private).map_err(failed)?;
        // The mount point is arbitrary. The layers shadow each other there, but are referenced by file
        // descriptor.
        let attach = |tree: DetachedMount| tree.attach(open(Path::new("/sys"))?.as_fd());
        let attached = trees.into_iter().map(attach).collect::<Result<Vec<_>, _>>()?;
        let paths: Vec<PathBuf> =
            attached.iter().map(|fd| format!("/proc/self/fd/{}", fd.as_raw_fd()).into()).collect();
        let (lower, parent) = paths.split_at(lower.len());
        let upper = upper.zip(parent.first()).map(|((upper, work), parent)| {
            [upper, work].map(|path| parent.join(path.file_name().unwrap_or_default()))
        });
        joined(lower, upper.as_ref().map(|[upper, work]| (upper.as_path(), work.as_path())), flags)
    };
    shift.as_root(join).map_err(failed)?
}

fn flags(volatile: bool, user_xattr: bool) -> Vec<Parameter<'static>> {
    let chosen = [(volatile, "volatile"), (user_xattr || !userns::is_initial(), "userxattr")];
    chosen.iter().filter(|(wanted, _)| *wanted).map(|(_, name)| Parameter::Flag(name)).collect()
}

fn one_by_one(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    flags: &[Parameter<'_>],
) -> Result<DetachedMount, MountError> {
    let lower: Vec<_> = lower.iter().map(|path| path.to_string_lossy()).collect();
    let upper = upper.map(|(upper, work)| (upper.to_string_lossy(), work.to_string_lossy()));
    let mut parameters: Vec<Parameter<'_>> =
        lower.iter().map(|path| Parameter::Value("lowerdir+", path)).collect();
    if let Some((upper, work)) = &upper {
        parameters.push(Parameter::Value("upperdir", upper));
        parameters.push(Parameter::Value("workdir", work));
    }
    parameters.extend_from_slice(flags);
    DetachedMount::new("overlay", Some("overlay"), &parameters, 0)
}

fn open(path: &Path) -> Result<OwnedFd, MountError> {
    let how = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, how, Mode::empty())
        .map_err(|error| MountError::Bind { path: path.to_owned(), source: error.into() })
}

/// Changes this thread's working directory to `/proc/self/fd` without affecting other threads. Returns the
/// previous working directory.
fn enter_descriptors() -> io::Result<OwnedFd> {
    super::unshare_file_system()?;
    let back = rustix::fs::open(".", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::process::chdir("/proc/self/fd")?;
    Ok(back)
}

fn mount_named(
    lower: &str,
    upper: Option<&(OwnedFd, OwnedFd)>,
    flags: &[Parameter<'_>],
) -> Result<DetachedMount, MountError> {
    let upper = upper.map(|(upper, work)| (upper.as_raw_fd().to_string(), work.as_raw_fd().to_string()));
    let mut parameters = vec![Parameter::Value("lowerdir", lower)];
    if let Some((upper, work)) = &upper {
        parameters.push(Parameter::Value("upperdir", upper));
        parameters.push(Parameter::Value("workdir", work));
    }
    parameters.extend_from_slice(flags);
    DetachedMount::new("overlay", Some("overlay"), &parameters, 0)
}

/// Combines consecutive layers into intermediate read-only overlays. Each group is small enough to be listed
/// in one `lowerdir` option. If all layers already fit in one option, returns an empty list.
fn grouped(lower: &mut Vec<OwnedFd>) -> Result<Vec<OwnedFd>, MountError> {
    let mut groups = Vec::new();
    while list(lower).len() > MAX_VALUE_LEN || (!groups.is_empty() && !lower.is_empty()) {
        let mut rest = lower.split_off(fitting(lower));
        std::mem::swap(lower, &mut rest);
        // An overlay without an upper directory needs at least two lower layers.
        match <[OwnedFd; 1]>::try_from(rest) {
            Ok([only]) => groups.push(only),
            Err(several) => groups.push(mount_named(&list(&several), None, &flags(false, false))?.fd),
        }
    }
    Ok(groups)
}

fn fitting(lower: &[OwnedFd]) -> usize {
    (1..=lower.len()).take_while(|count| list(&lower[..*count]).len() <= MAX_VALUE_LEN).last().unwrap_or(1)
}

fn list(dirs: &[OwnedFd]) -> String {
    dirs.iter().map(|fd| fd.as_raw_fd().to_string()).collect::<Vec<_>>().join(":")
}
