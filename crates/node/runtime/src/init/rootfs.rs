//! Sets up the container's file system: rootfs, mounts, devices, and masked and read-only paths.
//!
//! Every path in the rootfs is resolved with openat2(2) relative to the root's file descriptor. Later
//! operations use the resulting file descriptor, never the path.

use gantry_linux::mount::is_same_place;
use std::{
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path, PathBuf},
};

use gantry_linux::{
    mount::{self, Attributes, Depth, DetachedMount, MountError, Parameter, Propagation, attr},
    namespace::Namespaces,
    root::{CreateAs, Links, Root},
};
use rustix::fs::{FileType, Mode, OFlags};

use super::{cgroups, copy_up, devices::is_in_user_namespace, host_view};
use crate::{
    channel::{Channel, FromInit, ToInit},
    error::{Context, Error, Failure, Result},
    mount_options::Kind,
    null,
    plan::{Plan, PlannedMount, RootSource, mount_overlay},
};

/// A container's root file system during setup.
pub struct Rootfs {
    /// Handle for resolving paths safely inside the rootfs.
    pub root: Root,
    mount: Option<OwnedFd>,
    /// Mounts that are made read-only at the end of setup, because other mount points must first be created
    /// inside them.
    late: Vec<OwnedFd>,
    /// Verified handle to the host's /dev/null, used to mask files (CVE-2025-31133).
    pub(super) null: OwnedFd,
}

impl Rootfs {
    /// Attaches the root file system to the current mount namespace.
    pub fn attach(plan: &mut Plan) -> Result<Rootfs> {
        let path = plan.spec.root.as_ref().map(|root| plan.bundle.join(&root.path)).unwrap_or_default();
        let tree = match std::mem::replace(&mut plan.root, RootSource::Later(PathBuf::new())) {
            RootSource::Dir(dir) => return Rootfs::without_mount(dir),
            RootSource::Tree(tree) => tree,
            RootSource::Later(path) => DetachedMount::bind(&path, Depth::Recursive)
                .context(|| format!("open root file system {}", path.display()))?,
            RootSource::Overlay(overlay) => mount_overlay(&overlay, &plan.spec)?,
        };
        let propagation = root_propagation(plan)?;
        propagate_host_mounts(propagation)?;
        // Host mounts under the rootfs propagate into the container only if the spec requests it.
        let own = match propagation {
            Some((Propagation::Slave, _)) => Propagation::Slave,
            _ => Propagation::Private,
        };
        tree.set(Depth::Recursive, Attributes::propagation(own))
            .context(|| "set mount propagation on the root file system".to_owned())?;
        // createContainer hooks expect the rootfs at its bundle path. If that directory does not exist, `/`
        // works too, because until pivot_root the mount is reachable only through its file descriptor.
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let place = rustix::fs::open(&path, flags, Mode::empty())
            .or_else(|_| rustix::fs::open("/", flags, Mode::empty()))
            .context(|| "open the mount point for the root file system".to_owned())?;
        let mount = tree.attach(place.as_fd()).context(|| "attach the root file system".to_owned())?;
        let handle = mount.try_clone().context(|| "duplicate the rootfs file descriptor".to_owned())?;
        Ok(Rootfs {
            root: Root::from_fd(handle, "the container's root"),
            mount: Some(mount),
            late: Vec::new(),
            null: null::of_host()?,
        })
    }

    /// Uses `dir` as the rootfs without mounting it. A container that shares the host's mount namespace must
    /// not create mounts.
    fn without_mount(dir: OwnedFd) -> Result<Rootfs> {
        Ok(Rootfs {
            root: Root::from_fd(dir, "the container's root"),
            mount: None,
            late: Vec::new(),
            null: null::of_host()?,
        })
    }

    /// Returns whether the container has its own mounts.
    pub fn is_mounted(&self) -> bool {
        self.mount.is_some()
    }

    /// Creates the planned mounts in order.
    pub fn mount_all(
        &mut self,
        plan: &mut Plan,
        cgroups: &mut cgroups::CgroupJoiner<'_>,
        channel: &Channel,
    ) -> Result<()> {
        for mut mount in std::mem::take(&mut plan.mounts) {
            let words = format!("mount {} to {}", mount_name(&mount), mount.destination);
            let done = self.mount_any(&mut mount, plan, cgroups, channel);
            done.map_err(|error| error_in(&words, error))?;
        }
        Ok(())
    }

    fn mount_any(
        &mut self,
        mount: &mut PlannedMount,
        plan: &Plan,
        cgroups: &mut cgroups::CgroupJoiner<'_>,
        channel: &Channel,
    ) -> Result<()> {
        check_proc(mount)?;
        self.open(mount)?;
        if let (Some(_), Some((tree, _))) = (&mount.late_ids, &mount.tree) {
            // The runtime reports that the cgroups are ready before it answers any request.
            cgroups.join()?;
            let words = || "wait for the ID mappings".to_owned();
            let tree = tree.as_fd().try_clone_to_owned().context(words)?;
            channel.report(&FromInit::AwaitMountIds(tree)).context(words)?;
            channel.expect(ToInit::IdsMapped).context(words)?;
        }
        match (mount.options.kind, mount.kind.as_str()) {
            (Kind::Remount, _) => self.remount(mount),
            (Kind::New, "cgroup" | "cgroup2") => {
                cgroups.join()?;
                cgroups::mount(self, mount, cgroups.namespace())
            }
            (Kind::Bind(_), _) => self.bind(mount),
            (Kind::New, _) => self.mount_new(mount, plan),
        }
    }

    /// Opens the source of a bind mount if the runtime has not already opened the source. A source inside the
    /// rootfs has to be opened this late because an earlier mount may provide it. The image controls such a
    /// path, so path resolution is confined to the rootfs.
    fn open(&self, mount: &mut PlannedMount) -> Result<()> {
        let (Kind::Bind(depth), Some(inside), None) = (mount.options.kind, &mount.inside, &mount.tree) else {
            return mount.open();
        };
        let words = || "open the source".to_owned();
        let source = self.root.open_path(inside, Links::Follow).context(words)?;
        let tree = DetachedMount::bind_fd(source.as_fd(), depth, &mount.path).context(words)?;
        let mode = rustix::fs::fstat(&tree).context(words)?.st_mode;
        mount.tree = Some((tree, FileType::from_raw_mode(mode).is_dir()));
        Ok(())
    }

    /// Returns the octal mode of the directory that a tmpfs will cover. The tmpfs is given this mode to
    /// preserve the permissions set in the image. Returns `None` if the mount sets `mode=` explicitly.
    fn covered_mode(&self, mount: &PlannedMount) -> Option<String> {
        if mount.kind != "tmpfs" || mount.options.parameters.iter().any(|word| word.starts_with("mode=")) {
            return None;
        }
        let covered = self.root.stat(&mount.destination, Links::Follow).ok()?;
        let is_dir = FileType::from_raw_mode(covered.st_mode).is_dir();
        is_dir.then(|| format!("{:o}", covered.st_mode & 0o7777))
    }

    /// Mounts a new file system instance.
    fn mount_new(&mut self, mount: &PlannedMount, plan: &Plan) -> Result<()> {
        let mut options = mount.options.clone();
        let words = || "create the file system".to_owned();
        let source = Some(mount.source.as_str()).filter(|source| !source.is_empty());
        let mode = self.covered_mode(mount);
        let mut parameters = parameters(mount, plan.mount_label.as_deref());
        parameters.extend(mode.as_deref().map(|mode| Parameter::Value("mode", mode)));
        let late = (options.own.set | options.recursive.set) & attr::RDONLY != 0
            && (mount.kind == "tmpfs" || is_dev_itself(&mount.destination));
        if late {
            options.own.set &= !attr::RDONLY;
            options.recursive.set &= !attr::RDONLY;
        }
        let tree = match DetachedMount::new(&mount.kind, source, &parameters, options.own.set) {
            Err(error) if is_in_user_namespace(plan) && is_denied(&error) => {
                self.host_view(mount, plan).ok_or(error).context(words)?
            }
            other => other.context(words)?,
        };
        if options.copy_up {
            copy_up::fill(&self.root, Path::new(&mount.destination), &tree)?;
        }
        tree.set(Depth::Recursive, options.recursive).context(words)?;
        if let Some((propagation, depth)) = options.propagation.filter(|(p, _)| *p != Propagation::Private) {
            tree.set(depth, Attributes::propagation(propagation)).context(words)?;
        }
        if mount.kind != "proc" && is_proc_itself(&mount.destination) {
            check_is_proc(&tree)?;
        }
        let attached = self.attach_at(&mount.destination, tree, MountPointKind::Dir)?;
        if late {
            self.late.push(attached);
        }
        Ok(())
    }

    /// Returns a bind mount of the host's sysfs, procfs or mqueue. Used when a container in a user namespace
    /// is not permitted to mount a new instance.
    ///
    /// Returns `None` for procfs if the container has a separate PID namespace, and for mqueue if the
    /// container has a separate IPC namespace. In those cases, the host's instance would show the wrong
    /// contents.
    fn host_view(&self, mount: &PlannedMount, plan: &Plan) -> Option<DetachedMount> {
        let (path, about) = match mount.kind.as_str() {
            "sysfs" => ("/sys", Namespaces::EMPTY),
            "proc" => ("/proc", Namespaces::PID),
            "mqueue" => ("/dev/mqueue", Namespaces::IPC),
            _ => return None,
        };
        // sysfs is exempt: it is useful even without the container's network devices, and runc's specs
        // include it.
        if !about.is_empty() && plan.namespaces.separate.contains(about) {
            return None;
        }
        let tree = DetachedMount::bind(Path::new(path), Depth::Recursive).ok()?;
        let attributes = Attributes { propagation: Some(Propagation::Private), ..mount.options.own };
        tree.set(Depth::Recursive, attributes).ok()?;
        Some(tree)
    }

    /// Applies a bind mount's options and attaches it.
    fn bind(&self, mount: &mut PlannedMount) -> Result<()> {
        let options = &mount.options;
        let words = || "set mount attributes".to_owned();
        let Some((tree, dir)) = mount.tree.take() else { return Ok(()) };
        tree.set(Depth::This, options.own).context(words)?;
        tree.set(Depth::Recursive, options.recursive).context(words)?;
        let (propagation, depth) = options.propagation.unwrap_or((Propagation::Private, Depth::Recursive));
        let below = match (propagation, depth) {
            (_, Depth::Recursive) => None,
            // Making a mount private permanently removes it from its peer group, so leave the submounts
            // unchanged, as runc does.
            (Propagation::Shared, _) => None,
            (Propagation::Slave, _) => Some(Propagation::Slave),
            _ => Some(Propagation::Private),
        };
        if let Some(below) = below {
            tree.set(Depth::Recursive, Attributes::propagation(below)).context(words)?;
        }
        tree.set(depth, Attributes::propagation(propagation)).context(words)?;
        if is_proc_itself(&mount.destination) {
            check_is_proc(&tree)?;
        }
        let kind = if dir { MountPointKind::Dir } else { MountPointKind::File };
        self.attach_at(&mount.destination, tree, kind).map(drop)
    }

    /// Changes the options of an existing mount.
    fn remount(&self, mount: &PlannedMount) -> Result<()> {
        let words = || "set mount attributes".to_owned();
        let place = self.root.open_path(&mount.destination, Links::Follow).context(words)?;
        self.check_reached(&mount.destination, &place)?;
        let parameters = parameters(mount, None);
        if !parameters.is_empty() {
            mount::reconfigure(place.as_fd(), &mount.destination, &parameters).context(words)?;
        }
        let changes = [(Depth::This, mount.options.own), (Depth::Recursive, mount.options.recursive)];
        for (depth, attributes) in changes {
            if !attributes.is_empty() {
                mount::set_attributes(place.as_fd(), depth, attributes).context(words)?;
            }
        }
        if let Some((propagation, depth)) = mount.options.propagation {
            mount::set_attributes(place.as_fd(), depth, Attributes::propagation(propagation))
                .context(words)?;
        }
        Ok(())
    }

    /// Attaches a mount at a path inside the rootfs, creating the mount point if necessary.
    pub fn attach_at(&self, destination: &str, tree: DetachedMount, kind: MountPointKind) -> Result<OwnedFd> {
        let place = self.open_mount_point(destination, kind)?;
        self.check_reached(destination, &place)?;
        if is_same_place(place.as_fd(), self.root.as_fd()) {
            // Init would enter the directory below the mount, which would then have no effect.
            return Err(Error::Config {
                field: "mounts".into(),
                problem: format!("{destination} cannot be mounted because it is the container's root"),
            });
        }
        tree.attach(place.as_fd()).context(|| "attach".to_owned())
    }

    /// Rejects a mount point that resolves into the container's /proc through a symlink or `..`
    /// (CVE-2019-16884). [`check_proc`] cannot detect this case because it examines the path without
    /// resolving it.
    fn check_reached(&self, destination: &str, place: &OwnedFd) -> Result<()> {
        let path = Path::new(destination);
        let judged = path.starts_with("/proc") && !path.components().any(|part| part == Component::ParentDir);
        let Some(proc) = self.root.stat("/proc", Links::Keep).ok().filter(|_| !judged) else { return Ok(()) };
        let words = || format!("stat {destination}");
        let device = rustix::fs::fstat(place).context(words)?.st_dev;
        let kind = rustix::fs::fstatfs(place).context(words)?.f_type;
        if kind == rustix::fs::PROC_SUPER_MAGIC && device == proc.st_dev {
            return Err(inside_proc(destination));
        }
        Ok(())
    }

    /// Opens the mount point, creating it if necessary.
    fn open_mount_point(&self, destination: &str, kind: MountPointKind) -> Result<OwnedFd> {
        // Never follow image symlinks at /proc or /sys, because the safety of other paths depends on them.
        let place = match system_dir(destination) {
            Some(dir) => self.open_system_dir(dir)?,
            None => {
                let missing = if kind == MountPointKind::Dir { CreateAs::Dir } else { CreateAs::File };
                self.root.open_or_create(destination, missing).context(|| format!("open {destination}"))?
            }
        };
        let mode = rustix::fs::fstat(&place).context(|| format!("stat {destination}"))?.st_mode;
        let problem = match (FileType::from_raw_mode(mode).is_dir(), kind) {
            // Other programs match runc's wording, "must be mounted on ordinary directory" and "not a
            // directory".
            (false, MountPointKind::Dir) => {
                "is not a directory: this file system must be mounted on ordinary directory"
            }
            (true, MountPointKind::File) => "is a directory, but the mount source is a file",
            _ => return Ok(place),
        };
        Err(Error::Config {
            field: "mounts".into(),
            problem: format!("{destination} in the image {problem}"),
        })
    }

    fn open_system_dir(&self, dir: &str) -> Result<OwnedFd> {
        match self.root.open_path(dir, Links::Keep) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.root.mkdir_all(dir, 0o755).context(|| format!("create {dir}"))
            }
            other => other.context(|| format!("open {dir}")),
        }
    }

    /// Switches this process's root to the rootfs and applies the deferred read-only and propagation
    /// settings.
    pub fn enter(self, plan: &Plan) -> Result<()> {
        let words = || "enter the root file system".to_owned();
        for mount in &self.late {
            mount::set_attributes(mount.as_fd(), Depth::This, Attributes::read_only())
                .context(|| "make a mount read-only".to_owned())?;
        }
        let Some(root) = &self.mount else { return mount::chroot_into(self.root.as_fd()).context(words) };
        if plan.no_pivot {
            host_view::cover(plan)?;
            mount::move_into(root.as_fd()).context(words)?;
        } else {
            mount::pivot_into(root.as_fd()).context(|| pivot_context(words()))?;
        }
        if let Some((propagation, depth)) = root_propagation(plan)?
            && propagation != Propagation::Private
        {
            mount::set_attributes(root.as_fd(), depth, Attributes::propagation(propagation))
                .context(|| "set the root's propagation".to_owned())?;
        }
        if plan.spec.root.as_ref().is_some_and(|root| root.readonly) {
            mount::set_attributes(root.as_fd(), Depth::This, Attributes::read_only())
                .context(|| "make the root read-only".to_owned())?;
        }
        Ok(())
    }
}

/// Builds the error context for a failed pivot_root(2). If the host's root appears to be an initramfs,
/// appends a hint to use `--no-pivot`. The kernel's error alone would not reveal that the initramfs is the
/// cause.
fn pivot_context(words: String) -> String {
    // RAMFS_MAGIC from linux/magic.h. An initramfs can also be a tmpfs.
    const RAMFS: i64 = 0x8584_58f6;
    const TMPFS: i64 = 0x0102_1994;
    match rustix::fs::statfs("/") {
        Ok(stat) if matches!(stat.f_type, RAMFS | TMPFS) => {
            format!("{words} (the host's root is a ramfs, so you may need --no-pivot)")
        }
        _ => words,
    }
}

/// Prefixes an error with context, preserving the error's exit code.
pub(super) fn error_in(words: &str, error: Error) -> Error {
    match error {
        Error::Config { .. } => error,
        other => {
            let failure = Failure::from(&other);
            Error::Child(Failure { message: format!("{words}: {failure}"), ..failure })
        }
    }
}

fn mount_name(mount: &PlannedMount) -> &str {
    if mount.source.is_empty() { &mount.kind } else { &mount.source }
}

fn parameters<'a>(mount: &'a PlannedMount, label: Option<&'a str>) -> Vec<Parameter<'a>> {
    // The SELinux policy labels these file systems (selinux(8)), so skip them, as runc does.
    let label = label.filter(|_| !matches!(mount.kind.as_str(), "proc" | "sysfs" | "mqueue"));
    mount.options.for_file_system().chain(label.map(|label| Parameter::Value("context", label))).collect()
}

fn is_denied(error: &MountError) -> bool {
    let (MountError::Create { source, .. } | MountError::Option { source, .. }) = error else { return false };
    source.raw_os_error() == Some(libc::EPERM)
}

/// The type of file to create for a missing mount point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MountPointKind {
    /// A directory.
    Dir,
    /// An empty regular file.
    File,
}

/// The only paths under /proc that a container may mount over, such as the files that lxcfs provides. A mount
/// anywhere else in /proc could hide security-critical files.
const PROC_ALLOWED: [&str; 10] = [
    "cpuinfo",
    "diskstats",
    "meminfo",
    "stat",
    "swaps",
    "uptime",
    "loadavg",
    "slabinfo",
    "sys/kernel/ns_last_pid",
    "sys/crypto/fips_enabled",
];

fn check_proc(mount: &PlannedMount) -> Result<()> {
    let clean: Vec<&str> =
        mount.destination.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    if clean.first() != Some(&"proc")
        || clean.len() < 2
        || PROC_ALLOWED.contains(&clean[1..].join("/").as_str())
    {
        return Ok(());
    }
    Err(inside_proc(&mount.destination))
}

fn inside_proc(destination: &str) -> Error {
    Error::Config {
        field: "mounts".into(),
        problem: format!("{destination} cannot be mounted because it is inside /proc"),
    }
}

/// Returns the normalized `destination` if it is `/proc` or `/sys`, and `None` for any other path
/// (CVE-2023-27561).
fn system_dir(destination: &str) -> Option<&'static str> {
    let mut parts: Vec<&str> = Vec::new();
    for part in destination.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    match parts.as_slice() {
        ["proc"] => Some("/proc"),
        ["sys"] => Some("/sys"),
        _ => None,
    }
}

fn is_dev_itself(destination: &str) -> bool {
    destination.trim_end_matches('/') == "/dev"
}

fn is_proc_itself(destination: &str) -> bool {
    destination.trim_end_matches('/') == "/proc"
}

/// Checks that the mount for /proc is procfs, because limits and security labels are written there.
fn check_is_proc(tree: &DetachedMount) -> Result<()> {
    let kind =
        rustix::fs::fstatfs(tree).context(|| "check the file system type for /proc".to_owned())?.f_type;
    if kind == rustix::fs::PROC_SUPER_MAGIC {
        return Ok(());
    }
    Err(Error::Config {
        field: "mounts".into(),
        problem: "only a proc file system can be mounted on /proc".into(),
    })
}

fn root_propagation(plan: &Plan) -> Result<Option<(Propagation, Depth)>> {
    let word = plan.spec.linux.as_ref().and_then(|linux| linux.rootfs_propagation.as_deref());
    let Some(word) = word.filter(|word| !word.is_empty()) else { return Ok(None) };
    let options = crate::mount_options::parse(&[word.to_owned()], false);
    options.propagation.map(Some).ok_or_else(|| Error::Config {
        field: "linux.rootfsPropagation".into(),
        problem: format!("unknown propagation mode {word:?}"),
    })
}

/// Prevents the container's mounts from propagating to the host.
fn propagate_host_mounts(root: Option<(Propagation, Depth)>) -> Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let host = rustix::fs::open("/", flags, Mode::empty()).context(|| "open /".to_owned())?;
    let propagation = match root {
        Some((Propagation::Private, _)) => Propagation::Private,
        // Use slave propagation even for a shared root, because only mounts below the container's own root
        // are shared.
        _ => Propagation::Slave,
    };
    mount::set_attributes(host.as_fd(), Depth::Recursive, Attributes::propagation(propagation))
        .context(|| "isolate the container's mounts from the host".to_owned())
}
