//! Validates a spec and resolves it into a [`Plan`] before the init process is created.

mod mounts;
mod namespaces;
mod process;
pub mod sysctls;

use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use gantry_linux::{
    capability::{CapSet, Capability},
    cgroup::Cgroup,
    namespace::Namespaces,
};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error, Result},
    filter::{self, Filter},
    hooks,
    inherited_fds::InheritedFds,
    log,
    oci::{Capabilities, Linux, Spec},
    priority::Priority,
};
pub use mounts::{MountIds, Overlay, PlannedMount, RootSource, mount_overlay, rootfs_path};
pub use namespaces::{JoinedNamespace, NamespacePlan, flag_of, joined, path_of};
pub use process::check_process;
use sysctls::Sysctl;

/// Source of a container process's standard streams.
#[derive(Debug)]
pub enum Stdio {
    /// Inherit the runtime's streams.
    Inherit,
    /// Use these file descriptors as stdin, stdout and stderr.
    Given([OwnedFd; 3]),
    /// Allocate a PTY in the container and return its master to the caller.
    Terminal,
}

/// How the init process is told to start the container's command.
#[derive(Debug)]
pub enum StartTrigger {
    /// The process that created the container sends the request over the synchronization channel.
    Channel,
    /// A later `start` command, which connects to this listening socket.
    Socket(OwnedFd),
}

/// The session keyring of a container's processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keyring {
    /// Create a keyring for the container.
    #[default]
    New,
    /// Keep the caller's keyring.
    Inherited,
}

/// The resolved capability sets of a process (capabilities(7)).
#[derive(Debug, Clone, Copy, Default)]
pub struct CapabilitySets {
    /// Upper bound on the capabilities gained through execve(2).
    pub bounding: CapSet,
    /// Capabilities used for permission checks.
    pub effective: CapSet,
    /// Capabilities retained when executing a file that also marks them inheritable.
    pub inheritable: CapSet,
    /// Capabilities that the process may make effective.
    pub permitted: CapSet,
    /// Capabilities retained when executing unprivileged files.
    pub ambient: CapSet,
}

impl CapabilitySets {
    /// Converts capability names to capability sets. A capability is dropped if the kernel does not support
    /// it. A capability is also dropped if the runtime itself lacks it, for example in a nested container.
    /// Like runc, logs a warning for unknown names.
    pub fn from_oci(sets: Option<&Capabilities>) -> CapabilitySets {
        let Some(sets) = sets else { return CapabilitySets::default() };
        let all = CapSet::permitted();
        let mut unknown: Vec<&str> =
            [&sets.bounding, &sets.effective, &sets.inheritable, &sets.permitted, &sets.ambient]
                .into_iter()
                .flatten()
                .filter(|name| Capability::from_name(name).is_none())
                .map(String::as_str)
                .collect();
        if !unknown.is_empty() {
            unknown.sort_unstable();
            unknown.dedup();
            log::warning(&format!("ignoring unknown or unavailable capabilities: [{}]", unknown.join(" ")));
        }
        let set = |names: &[String]| {
            names.iter().filter_map(|name| Capability::from_name(name)).collect::<CapSet>().intersection(all)
        };
        CapabilitySets {
            bounding: set(&sets.bounding),
            effective: set(&sets.effective),
            inheritable: set(&sets.inheritable),
            permitted: set(&sets.permitted),
            ambient: set(&sets.ambient),
        }
    }
}

/// The validated settings and open host resources that init needs to set up a container.
#[derive(Debug)]
pub struct Plan {
    /// Container ID.
    pub id: String,
    /// Path of the bundle directory.
    pub bundle: PathBuf,
    /// The bundle's parsed `config.json`.
    pub spec: Spec,
    /// Namespaces to create and join.
    pub namespaces: NamespacePlan,
    /// Root file system.
    pub root: RootSource,
    /// Validated sysctls to write.
    pub sysctls: Vec<Sysctl>,
    /// SELinux label of new file systems, if the host has SELinux.
    pub mount_label: Option<String>,
    /// Mounts, in the order they are applied.
    pub mounts: Vec<PlannedMount>,
    /// Compiled seccomp filter, if the spec has one.
    pub filter: Option<Filter>,
    /// Capability sets of the container process.
    pub capabilities: CapabilitySets,
    /// The cgroup to mount inside the container.
    pub group: Cgroup,
    /// Whether init must join `group`. If `false`, init stays in the runtime's cgroup.
    pub joins_group: bool,
    /// Source of the standard streams.
    pub stdio: Stdio,
    /// How init is told to start the container's command.
    pub gate: StartTrigger,
    /// Terminal rows and columns to use if the spec does not set a size.
    pub console_size: Option<(u16, u16)>,
    /// File descriptors that the container inherits in addition to stdio.
    pub inherited: InheritedFds,
    /// Whether to create a new session keyring.
    pub keyring: Keyring,
    /// Rlimits and scheduling settings.
    pub priority: Priority,
    /// Do not use pivot_root.
    pub no_pivot: bool,
    /// Handle to the host's /proc, verified to be a real procfs.
    pub proc: OwnedFd,
}

/// Container options that come from the caller rather than the spec.
#[derive(Debug)]
pub struct LaunchOptions {
    /// Overlay to use instead of the bundle's rootfs.
    pub overlay: Option<Overlay>,
    /// Source of the standard streams.
    pub stdio: Stdio,
    /// How init is told to start the container's command.
    pub gate: StartTrigger,
    /// Terminal rows and columns to use if the spec does not set a size.
    pub console_size: Option<(u16, u16)>,
    /// File descriptors that the container inherits in addition to stdio.
    pub inherited: InheritedFds,
    /// Whether to create a new session keyring.
    pub keyring: Keyring,
    /// Do not use pivot_root.
    pub no_pivot: bool,
    /// The PID namespace in which to nest the container's new one, if not the runtime's.
    pub outer_pid_namespace: Option<OwnedFd>,
    /// The cgroup driver to use.
    pub manager: CgroupManager,
}

/// The cgroup driver for new containers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CgroupManager {
    /// Write to cgroupfs directly.
    #[default]
    Files,
    /// Create a systemd scope over D-Bus.
    Systemd,
}

impl Plan {
    /// Validates `spec` and opens the host resources that init will need.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or unsupported on this host, the seccomp filter does not compile, or the
    /// rootfs, a mount source or a namespace cannot be opened.
    pub fn new(id: &str, bundle: &Path, spec: Spec, group: Cgroup, choices: LaunchOptions) -> Result<Plan> {
        spec.check_version().map_err(|problem| config("ociVersion", &problem.to_string()))?;
        let linux = spec.linux.clone().unwrap_or_default();
        let process = spec.process.as_ref().ok_or_else(|| config("process", "is missing"))?;
        if process.args.is_empty() {
            return Err(config("process.args", "is empty"));
        }
        if !process.cwd.starts_with('/') {
            return Err(config("process.cwd", &format!("{:?} is not absolute", process.cwd)));
        }
        if let Some(hooks) = &spec.hooks {
            hooks::check(hooks)?;
        }
        let mut namespaces = NamespacePlan::from_spec(&spec, &linux)?;
        namespaces.outer_pid = choices.outer_pid_namespace;
        if choices.overlay.is_some() && !namespaces.separate.contains(Namespaces::MOUNT) {
            return Err(config("linux.namespaces", "an overlay root file system needs a mount namespace"));
        }
        let sysctls = sysctls::plan(&linux, namespaces.separate)?;
        let mut root = mounts::root_source(bundle, &spec, choices.overlay, &namespaces)?;
        let mut mounts = mounts::plan(bundle, &spec, &namespaces)?;
        if namespaces.has_user() {
            mounts::lock(&mut root, &mut mounts)?;
        }
        let filter = linux.seccomp.as_ref().map(filter::compile).transpose()?;
        let capabilities = CapabilitySets::from_oci(process.capabilities.as_ref());
        let priority = Priority::new(process, Some(&linux))?;
        check_process(process)?;
        Ok(Plan {
            id: id.to_owned(),
            bundle: bundle.to_owned(),
            spec,
            namespaces,
            root,
            sysctls,
            mount_label: mount_label(&linux),
            mounts,
            filter,
            capabilities,
            group,
            joins_group: true,
            stdio: choices.stdio,
            gate: choices.gate,
            console_size: choices.console_size,
            inherited: choices.inherited,
            keyring: choices.keyring,
            priority,
            no_pivot: choices.no_pivot,
            proc: open_proc()?,
        })
    }
}

/// Returns the spec's SELinux mount label. Returns `None` on a host without SELinux, where file systems would
/// reject the `context` mount option.
fn mount_label(linux: &Linux) -> Option<String> {
    let label = linux.mount_label.clone().filter(|label| !label.is_empty());
    label.filter(|_| Path::new("/sys/fs/selinux").exists())
}

/// Opens the host's /proc. The runtime uses this directory for every write to /proc that it makes for the
/// container.
///
/// # Errors
///
/// Fails if /proc cannot be opened or is not a procfs mount (CVE-2025-52881).
pub fn open_proc() -> Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let proc = rustix::fs::open("/proc", flags, Mode::empty()).context(|| "open /proc".to_owned())?;
    let kind = rustix::fs::fstatfs(&proc).context(|| "stat /proc".to_owned())?.f_type;
    if kind != rustix::fs::PROC_SUPER_MAGIC {
        return Err(config("host", "/proc is not a proc file system"));
    }
    Ok(proc)
}

pub(crate) fn config(field: &str, problem: &str) -> Error {
    Error::Config { field: field.to_owned(), problem: problem.to_owned() }
}
