//! The process that a monitor supervises: a container or exec, run by the built-in or an external runtime.

use std::{
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
    process::ChildStdin,
};

use gantry_linux::{
    cgroup::{Cgroup, Hierarchies},
    mount,
    process::{self, WaitMode},
};
use rustix::fs::{FileType, Mode};

use super::{
    MonitorConfig, MonitorKind, Overlay, RuntimeChoice,
    external::{CONTAINER_TYPE_ANNOTATION, External, is_sandboxed},
    proxy,
    stdio::Streams,
    watchdog::Watchdog,
};
use crate::{
    error::{Context, Error, Result},
    exec::{self, ExecProcess, SubGroups, WhenPaused},
    inherited_fds::InheritedFds,
    launch::{self, CreatedContainer},
    oci::{Hooks, NamespaceKind, Process, Spec, Status},
    plan::{CgroupManager, Keyring, LaunchOptions, StartTrigger, Stdio, path_of},
    state::{Owner, Store},
};

/// A supervised container or exec.
pub enum Target {
    /// A container run by the built-in runtime.
    Container {
        /// Store that holds the container's state.
        store: Store,
        /// Handle to the container.
        created: Box<CreatedContainer>,
        /// Lifecycle hooks, kept until the poststart hooks have run.
        hooks: Option<Hooks>,
    },
    /// An exec run by the built-in runtime.
    Exec(Box<ExecProcess>),
    /// A container run by an external runtime.
    ExternalContainer {
        /// The runtime that created the container.
        runtime: External,
        /// Container ID.
        id: String,
        /// PID of the init process, of its sandbox, or of its proxy if the sandbox is shared.
        pid: i32,
        /// In a shared sandbox, the container's ends of the standard streams, held until it starts.
        streams: Option<[OwnedFd; 3]>,
        /// The pipe whose end tells the proxy that the container has started.
        proxy: Option<ChildStdin>,
        /// The container's cgroup, used to detect OOM kills.
        group: Option<Cgroup>,
        /// Rootfs mount point that the monitor must unmount, if any.
        mounted: Option<PathBuf>,
    },
    /// An exec run by an external runtime. The process does not exist until it is started.
    ExternalExec {
        /// The runtime that manages the container.
        runtime: External,
        /// ID of the target container.
        container: String,
        /// Path of the OCI process JSON file.
        process: PathBuf,
        /// Whether the container runs in a sandbox.
        is_sandboxed: bool,
        /// The process's ends of the standard streams, held until it starts.
        stdio: Option<Stdio>,
        /// PID of the process, or 0 before it starts.
        pid: i32,
    },
}

/// Creates the container or exec process and its stdio streams, without starting it. A container with a lease
/// also gets a watchdog.
pub fn make(config: &MonitorConfig, dir: &Path) -> Result<(Target, Streams, Option<Watchdog>)> {
    let mut watchdog = None;
    let (mut streams, stdio) = if config.terminal {
        (Streams::without_pipes(), Stdio::Terminal)
    } else {
        Streams::pipes(config.open_stdin)?
    };
    let (subject, terminal) = match (&config.kind, &config.runtime) {
        (MonitorKind::Container { bundle, rootfs }, RuntimeChoice::Own { root, systemd_cgroup }) => {
            let manager = if *systemd_cgroup { CgroupManager::Systemd } else { CgroupManager::Files };
            own_container(config, &Store::new(root), bundle, rootfs.clone(), manager, stdio, &mut watchdog)?
        }
        (MonitorKind::Exec { container, process, .. }, RuntimeChoice::Own { root, .. }) => {
            own_exec(config, &Store::new(root), container, process, stdio)?
        }
        (kind, RuntimeChoice::External { path, root, systemd_cgroup }) => {
            let runtime = External {
                path: path.clone(),
                root: root.clone(),
                systemd_cgroup: *systemd_cgroup,
                dir: dir.to_owned(),
                restore: config.restore.clone(),
            };
            match kind {
                MonitorKind::Container { bundle, rootfs } => {
                    external_container(&config.id, runtime, bundle, rootfs.as_ref(), stdio)?
                }
                &MonitorKind::Exec { ref container, ref process, is_sandboxed } => {
                    let (container, process, stdio) = (container.clone(), process.clone(), Some(stdio));
                    (Target::ExternalExec { runtime, container, process, is_sandboxed, stdio, pid: 0 }, None)
                }
            }
        }
    };
    if let (Some(lease), None) = (&config.lease, &watchdog) {
        watchdog = Some(Watchdog::for_process(lease, subject.pid()).inspect_err(|_| {
            subject.kill();
            // Ignore cleanup errors so that the original error is reported.
            let _ = subject.clean_up();
        })?);
    }
    if let Some(master) = terminal {
        join_terminal(&mut streams, master, config)?;
        if !subject.is_exec() {
            streams.keep_terminal_open();
        }
    }
    Ok((subject, streams, watchdog))
}

fn join_terminal(streams: &mut Streams, master: OwnedFd, config: &MonitorConfig) -> Result<()> {
    streams.join_terminal(master, config.open_stdin).context(|| "attach to the terminal".to_owned())?;
    if let Some((rows, columns)) = config.console_size.filter(|size| *size != (0, 0)) {
        streams.resize(rows, columns);
    }
    Ok(())
}

type CreateResult = Result<(Target, Option<OwnedFd>)>;

fn own_container(
    config: &MonitorConfig,
    store: &Store,
    bundle: &Path,
    overlay: Option<Overlay>,
    manager: CgroupManager,
    stdio: Stdio,
    watchdog: &mut Option<Watchdog>,
) -> CreateResult {
    let mut spec = Spec::load(bundle)?;
    // Do not let the container inherit the monitor's lower OOM score.
    if let Some(process) = spec.process.as_mut() {
        process.oom_score_adj = process.oom_score_adj.or(Some(0));
    }
    open_to_shifted_users(&spec, &stdio)?;
    let hooks = spec.hooks.clone();
    let outer_pid_namespace;
    let nested =
        config.lease.as_deref().filter(|_| creates(&spec, NamespaceKind::Pid)).map(Watchdog::with_namespace);
    (*watchdog, outer_pid_namespace) = nested.transpose()?.unzip();
    store.reserve(&config.id)?;
    let choices = LaunchOptions {
        overlay,
        stdio,
        gate: StartTrigger::Channel,
        console_size: config.console_size,
        inherited: InheritedFds::sockets(config.sockets),
        keyring: Keyring::New,
        no_pivot: false,
        outer_pid_namespace,
        manager,
    };
    let request = launch::Request { store, id: &config.id, bundle, spec, owner: Owner::Monitor, choices };
    let mut created = launch::create(request)?;
    let terminal = created.terminal.take();
    Ok((Target::Container { store: store.clone(), created: Box::new(created), hooks }, terminal))
}

fn creates(spec: &Spec, kind: NamespaceKind) -> bool {
    let mut namespaces = spec.linux.iter().flat_map(|linux| &linux.namespaces);
    namespaces.any(|it| it.kind == kind && path_of(it).is_none())
}

fn own_exec(
    config: &MonitorConfig,
    store: &Store,
    container: &str,
    process: &Path,
    stdio: Stdio,
) -> CreateResult {
    let mut process = Process::load(process)?;
    process.oom_score_adj = process.oom_score_adj.or(Some(0));
    let record = store.load(container)?;
    let spec = store.config(&record)?;
    open_to_shifted_users(&spec, &stdio)?;
    let mut entered = exec::enter(exec::Request {
        record: &record,
        spec: &spec,
        process,
        stdio,
        console_size: config.console_size,
        inherited: InheritedFds::default(),
        cgroups: SubGroups::default(),
        when_paused: WhenPaused::Refuse,
    })?;
    let terminal = entered.terminal.take();
    Ok((Target::Exec(Box::new(entered)), terminal))
}

/// If the container has a user namespace, makes the stdio pipes accessible to all users so that the container
/// can reopen /dev/stdout. The container cannot chown the pipes itself, because their owner is not mapped in
/// its namespace. The wider permissions are safe because the pipes are anonymous.
fn open_to_shifted_users(spec: &Spec, stdio: &Stdio) -> Result<()> {
    let is_shifted = spec.linux.as_ref().is_some_and(|linux| !linux.uid_mappings.is_empty());
    let (true, Stdio::Given(streams)) = (is_shifted, stdio) else { return Ok(()) };
    let words = || "set permissions on the stdio pipes".to_owned();
    for stream in streams {
        if FileType::from_raw_mode(rustix::fs::fstat(stream).context(words)?.st_mode) == FileType::Fifo {
            rustix::fs::fchmod(stream, Mode::from_raw_mode(0o666)).context(words)?;
        }
    }
    Ok(())
}

fn external_container(
    id: &str,
    runtime: External,
    bundle: &Path,
    overlay: Option<&Overlay>,
    stdio: Stdio,
) -> CreateResult {
    let spec = Spec::load(bundle)?;
    let is_in_pod = spec.annotations.get(CONTAINER_TYPE_ANNOTATION).is_some_and(|kind| kind == "container");
    let mut streams = None;
    if let (true, Stdio::Given([stdin, stdout, stderr])) = (is_in_pod, &stdio) {
        let duplicate = |fd: &OwnedFd| fd.try_clone().context(|| "duplicate a standard stream".to_owned());
        streams = Some([duplicate(stdin)?, duplicate(stdout)?, duplicate(stderr)?]);
    }
    let mounted = overlay.map(|overlay| mount_at(bundle, &spec, overlay)).transpose()?;
    let created = runtime.create(id, bundle, stdio).and_then(|(pid, terminal)| {
        let group = Hierarchies::detect().ok().and_then(|all| Cgroup::of_process(&all, pid).ok());
        let is_sandboxed = mounted.as_ref().is_some_and(|root| is_sandboxed(root, pid));
        if let Some(name) = is_sandboxed.then(|| unshareable(&spec, is_in_pod, pid)).flatten() {
            return Err(Error::External {
                runtime: runtime.path.clone(),
                command: "create",
                message: format!(
                    "this runtime runs the container in a sandbox, which cannot share {name} namespace"
                ),
            });
        }
        let (pid, proxy) = if is_sandboxed && is_in_pod { proxy::spawn(&runtime, id)? } else { (pid, None) };
        Ok((pid, proxy, group, terminal))
    });
    match created {
        Ok((pid, proxy, group, terminal)) => {
            let (id, streams) = (id.to_owned(), streams.filter(|_| proxy.is_some()));
            Ok((Target::ExternalContainer { runtime, id, pid, streams, proxy, group, mounted }, terminal))
        }
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = runtime.delete(id);
            if let Some(path) = mounted {
                let _ = mount::unmount(&path);
            }
            Err(error)
        }
    }
}

/// Returns a namespace that the spec wants to share with something outside the sandbox `pid`. A sandbox has
/// its own kernel, and its runtime would silently ignore that setting.
fn unshareable(spec: &Spec, is_in_pod: bool, pid: i32) -> Option<&'static str> {
    let has = |kind| spec.linux.iter().flat_map(|linux| &linux.namespaces).any(|it| it.kind == kind);
    let is_inside = |kind| if is_in_pod { has(kind) } else { creates(spec, kind) };
    let network_of =
        |process: &str| std::fs::metadata(format!("/proc/{process}/ns/net")).map(|it| it.ino()).ok();
    match () {
        () if !is_inside(NamespaceKind::Pid) => Some("a PID"),
        () if !is_inside(NamespaceKind::Ipc) => Some("an IPC"),
        () if !has(NamespaceKind::Network) && network_of(&pid.to_string()) != network_of("self") => {
            Some("the host's network")
        }
        () => None,
    }
}

/// Mounts the overlay at the bundle's rootfs path for an external runtime.
fn mount_at(bundle: &Path, spec: &Spec, overlay: &Overlay) -> Result<PathBuf> {
    let path = crate::plan::rootfs_path(bundle, spec)?;
    let words = || format!("mount root file system to {}", path.display());
    let tree = crate::plan::mount_overlay(overlay, spec)?;
    std::fs::create_dir_all(&path).context(words)?;
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::CLOEXEC;
    let place = rustix::fs::open(&path, flags, rustix::fs::Mode::empty()).context(words)?;
    tree.attach(place.as_fd()).context(words)?;
    Ok(path)
}

impl Target {
    /// Returns the PID, or 0 if the process does not exist yet.
    pub fn pid(&self) -> i32 {
        match self {
            Target::Container { created, .. } => created.child.pid,
            Target::Exec(entered) => entered.child.pid,
            Target::ExternalContainer { pid, .. } | Target::ExternalExec { pid, .. } => *pid,
        }
    }

    /// Returns whether the target is an exec.
    pub fn is_exec(&self) -> bool {
        matches!(self, Target::Exec(_) | Target::ExternalExec { .. })
    }

    /// Starts the target's command.
    pub fn start(&mut self, streams: &mut Streams, config: &MonitorConfig) -> Result<()> {
        match self {
            Target::Container { store, created, hooks } => {
                created.mark_started(store)?;
                created.request_start()?;
                if let Some(hooks) = hooks.take() {
                    let state = created.record.state(Status::Running);
                    crate::hooks::run("poststart", &hooks.poststart, &state)?;
                }
                Ok(())
            }
            Target::Exec(entered) => entered.start(),
            Target::ExternalContainer { runtime, id, streams, proxy, .. } => {
                let _closed_after_start = proxy.take();
                streams.take().map_or_else(|| runtime.start(id), |streams| runtime.start_with(id, streams))
            }
            Target::ExternalExec { runtime, container, process, is_sandboxed, stdio, pid } => {
                let stdio = stdio.take().unwrap_or(Stdio::Inherit);
                let (started, terminal) = runtime.exec(container, process, *is_sandboxed, stdio)?;
                *pid = started;
                match terminal {
                    Some(master) => join_terminal(streams, master, config),
                    None => Ok(()),
                }
            }
        }
    }

    /// Returns whether the OOM killer killed any process in the container. Always `false` for an exec.
    pub fn oom_killed(&self) -> bool {
        match self {
            Target::Container { created, .. } => super::oom::has_killed(&created.group),
            Target::ExternalContainer { group, .. } => group.as_ref().is_some_and(super::oom::has_killed),
            Target::Exec(_) | Target::ExternalExec { .. } => false,
        }
    }

    /// Ends what is left of the target after a signal has ended its process on the host.
    pub fn after_signal(&self) {
        if let Target::ExternalExec { runtime, container, is_sandboxed: true, .. } = self {
            runtime.kill_in_sandbox(container);
        }
    }

    /// Kills and reaps the process.
    pub fn kill(&self) {
        let pid = self.pid();
        if pid == 0 {
            return;
        }
        if let Ok(pidfd) = process::pidfd(pid) {
            // The process may have already exited. The wait reaps it either way.
            let _ = process::signal(pidfd.as_fd(), libc::SIGKILL);
        }
        let _ = process::wait(pid, WaitMode::Block);
    }

    /// Releases a stopped container's resources. Attempts every step and returns the first error.
    pub fn clean_up(&self) -> Result<(), Error> {
        match self {
            Target::Container { store, created, .. } => {
                launch::delete(store, &created.record, &created.group)
            }
            Target::Exec(_) | Target::ExternalExec { .. } => Ok(()),
            Target::ExternalContainer { runtime, id, mounted, .. } => {
                let deleted = runtime.delete(id);
                let unmounted = match mounted {
                    Some(path) => mount::unmount(path).context(|| format!("unmount {}", path.display())),
                    None => Ok(()),
                };
                deleted.and(unmounted)
            }
        }
    }
}
