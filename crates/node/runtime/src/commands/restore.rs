//! `restore`: restores a container from a checkpoint.

use std::{
    fs,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
};

use gantry_linux::{
    cgroup::{Cgroup, Hierarchies},
    mount::{Attributes, Depth, DetachedMount, Propagation},
    namespace::{self, Namespaces},
    process::{self, Child},
};
use lexopt::prelude::*;
use rustix::fs::{Mode, OFlags};

use super::{
    Global, checkpoint,
    create::{send_console, write_pid},
    next, path, required, text,
};
use crate::{
    criu::{self, Settings},
    error::{Context, Error, Result},
    foreground,
    init::devices,
    launch, limits, null,
    oci::Spec,
    plan::{self, Keyring},
    state::{Owner, Record, absolute},
    systemd::Scope,
};

struct Options {
    settings: Settings,
    bundle: PathBuf,
    pid_file: Option<PathBuf>,
    console_socket: Option<PathBuf>,
    detach: bool,
    id: String,
}

impl Options {
    /// Returns whether the container has a terminal. Fails if `--console-socket` is given for a container
    /// without a terminal. Also fails if a detached container has a terminal but no `--console-socket`.
    fn terminal(&self, spec: &Spec) -> Result<bool> {
        let terminal = spec.process.as_ref().is_some_and(|process| process.terminal);
        match (terminal, &self.console_socket) {
            (true, None) if self.detach => {
                Err(Error::Usage("a detached container with a terminal requires --console-socket".into()))
            }
            (false, Some(_)) => {
                Err(Error::Usage("--console-socket requires a container with a terminal".into()))
            }
            _ => Ok(terminal),
        }
    }
}

fn parse(global: &Global, mut parser: lexopt::Parser) -> Result<Options> {
    let mut settings = checkpoint::settings(global)?;
    let (mut bundle, mut pid_file, mut detach, mut id) = (PathBuf::from("."), None, false, None);
    let mut console_socket = None;
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Short('b') => bundle = path(&mut parser)?,
            Short('d') => detach = true,
            Value(value) if id.is_none() => id = Some(value.to_string_lossy().into_owned()),
            Long(name) => {
                let name = name.to_owned();
                match name.as_str() {
                    "bundle" => bundle = path(&mut parser)?,
                    "detach" => detach = true,
                    "pid-file" => pid_file = Some(path(&mut parser)?),
                    // Ignored: CRIU changes the root itself, and reaping is up to the caller.
                    "no-pivot" | "no-subreaper" => {}
                    "lsm-profile" => {
                        settings.more.extend(["--lsm-profile".into(), text(&mut parser)?.into()])
                    }
                    "lsm-mount-context" => {
                        settings.more.extend(["--lsm-mount-context".into(), text(&mut parser)?.into()]);
                    }
                    "console-socket" => console_socket = Some(path(&mut parser)?),
                    _ if checkpoint::shared(&mut settings, &name, &mut parser)? => {}
                    _ => return Err(Error::Usage(format!("invalid option '--{name}'"))),
                }
            }
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    let (bundle, id) = (absolute(&bundle)?, required(id, "ID")?);
    Ok(Options { settings, bundle, pid_file, console_socket, detach, id })
}

/// Runs the `restore` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let options = parse(global, parser)?;
    let spec = Spec::load(&options.bundle)?;
    options.terminal(&spec)?;
    criu::check(&spec)?;
    for device in criu::bound_devices(&spec) {
        devices::check_hosts(&device)?;
    }
    if !options.settings.images.is_dir() {
        return Err(Error::Usage(format!("no checkpoint images in {}", options.settings.images.display())));
    }
    global.store.reserve(&options.id)?;
    let restored = TargetCgroup::new(global, &options.id, &spec).and_then(|place| {
        let restored = restore(global, &options, &spec, &place);
        if restored.is_err() {
            place.undo();
        }
        restored.map(|restored| (restored, place.group))
    });
    let (RestoredContainer { record, child, terminal, signals }, group) = match restored {
        Ok(restored) => restored,
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = global.store.remove(&options.id);
            return Err(error);
        }
    };
    let Some(signals) = signals else { return Ok(0) };
    let ended = foreground::supervise(&child, &signals, terminal, None);
    launch::delete(&global.store, &record, &group)?;
    Ok(ended?.exit_code())
}

/// The cgroup that the processes are restored into.
struct TargetCgroup {
    path: String,
    group: Cgroup,
    scope: Option<Scope>,
}

impl TargetCgroup {
    fn new(global: &Global, id: &str, spec: &Spec) -> Result<TargetCgroup> {
        let fail = |source| Error::Cgroup { id: id.to_owned(), source };
        let (path, scope) = launch::cgroup_of(global.manager, id, spec)?;
        let group = Cgroup::at(&Hierarchies::detect().map_err(fail)?, &path).map_err(fail)?;
        if group.is_occupied() {
            let problem = format!("{path:?} already contains processes");
            return Err(Error::Config { field: "linux.cgroupsPath".into(), problem });
        }
        Ok(TargetCgroup { path, group, scope })
    }

    /// Creates the cgroup and applies its limits. A systemd scope needs an initial process, so the scope is
    /// created with CRIU's PID. The restored processes inherit the scope from CRIU.
    fn make(&self, id: &str, spec: &Spec, criu: Option<i32>) -> Result<()> {
        let resources = spec.linux.as_ref().and_then(|linux| linux.resources.as_ref());
        if let (Some(scope), Some(criu)) = (&self.scope, criu) {
            scope.start(id, criu, resources)?;
        }
        self.group.create().map_err(|source| Error::Cgroup { id: id.to_owned(), source })?;
        limits::apply(&self.group, &limits::for_new(resources)?, id)
    }

    /// Removes the cgroup after a failed restore, ignoring errors.
    fn undo(&self) {
        let _ = self.group.kill_all();
        if let Some(scope) = &self.scope {
            let _ = scope.stop();
        }
        let _ = self.group.remove();
    }
}

struct RestoredContainer {
    record: Record,
    child: Child,
    terminal: Option<OwnedFd>,
    signals: Option<process::SignalFd>,
}

fn restore(
    global: &Global,
    options: &Options,
    spec: &Spec,
    place: &TargetCgroup,
) -> Result<RestoredContainer> {
    let id = &options.id;
    if place.scope.is_none() {
        place.make(id, spec, None)?;
    }
    global.store.keep_config(id, spec)?;
    let signals = if options.detach { None } else { Some(foreground::take_signals()?) };
    if signals.is_some() {
        // The restored processes are reparented to this process when CRIU exits.
        process::become_subreaper().context(|| "become a subreaper".to_owned())?;
    }
    let root = plan::rootfs_path(&options.bundle, spec)?;
    mount_root(&root)?;
    let null = ReadOnlyNull::make(null_path(global, id, spec))?;
    let (pid, terminal) = run_criu(global, options, spec, &root, place, &null)?;
    drop(null);
    let child = Child { pid, pidfd: process::pidfd(pid).context(|| found_after(id))? };
    let record = Record {
        id: id.clone(),
        pid,
        start_time: process::start_time(pid).unwrap_or(0),
        maker: None,
        bundle: options.bundle.clone(),
        rootfs: root,
        created: crate::clock::now(),
        started: true,
        cgroup: place.path.clone(),
        owner: Owner::Caller,
        scope: place.scope.clone(),
        resctrl: None,
        keyring: Keyring::New,
        annotations: spec.annotations.clone(),
    };
    global.store.save(&record)?;
    if let Some(file) = &options.pid_file {
        write_pid(file, pid)?;
    }
    let terminal = match (&options.console_socket, terminal) {
        (Some(socket), Some(master)) => send_console(socket, master).map(|()| None)?,
        (_, terminal) => terminal,
    };
    Ok(RestoredContainer { record, child, terminal, signals })
}

fn found_after(id: &str) -> String {
    format!("find the restored init process of {id}")
}

/// Restores the container with CRIU. Returns the init process's PID and the PTY master, if any.
fn run_criu(
    global: &Global,
    options: &Options,
    spec: &Spec,
    root: &Path,
    place: &TargetCgroup,
    null: &ReadOnlyNull,
) -> Result<(i32, Option<OwnedFd>)> {
    let id = &options.id;
    let pid_file = global.store.dir(id).join("criu.pid");
    // A stale PID file from an interrupted restore would make CRIU fail.
    let _ = fs::remove_file(&pid_file);
    let groups = criu::group_mounts(spec, &place.group);
    let mut arguments =
        options.settings.restore(spec, &options.bundle, root, &place.path, &pid_file, &null.0, &groups)?;
    let network = criu::inherit_network(spec)?;
    arguments.extend(network.iter().flat_map(|(_, words)| words.clone()));
    let terminal = options.terminal(spec)?;
    if terminal || place.scope.is_some() {
        let before = |criu| if place.scope.is_some() { place.make(id, spec, Some(criu)) } else { Ok(()) };
        let answer = options.settings.ask(&arguments, before)?;
        let missing = |what: &str| std::io::Error::other(format!("criu did not return a {what}"));
        let pid = answer.pid.ok_or_else(|| missing("process")).context(|| found_after(id))?;
        if terminal && answer.terminal.is_none() {
            return Err(missing("terminal")).context(|| found_after(id));
        }
        return Ok((pid, answer.terminal));
    }
    options.settings.run(&arguments)?;
    let text = fs::read_to_string(&pid_file).context(|| found_after(id))?;
    let pid = text.trim().parse().map_err(std::io::Error::other).context(|| found_after(id))?;
    Ok((pid, None))
}

/// Returns the path at which to mount the null device for CRIU. The path is normally in the state directory,
/// which only the host's root user can open. If the container has a user namespace, CRIU cannot access that
/// directory, so a path in `/run` is used instead.
fn null_path(global: &Global, id: &str, spec: &Spec) -> PathBuf {
    if criu::has_user_namespace(spec) {
        PathBuf::from(format!("/run/gantry-runtime-null.{}", std::process::id()))
    } else {
        global.store.dir(id).join("null")
    }
}

/// A read-only mount of /dev/null, used as the mount source for masked files. The source must be read-only
/// because CRIU copies a mount's flags from its source. The mount exists in this process's mount namespace
/// and is unmounted on drop.
struct ReadOnlyNull(PathBuf);

impl ReadOnlyNull {
    fn make(path: PathBuf) -> Result<ReadOnlyNull> {
        let words = || format!("mount the null device at {}", path.display());
        let place = fs::File::create_new(&path).context(words)?;
        null::cloned(null::of_host()?)?.attach(place.as_fd()).context(words)?;
        Ok(ReadOnlyNull(path))
    }
}

impl Drop for ReadOnlyNull {
    fn drop(&mut self) {
        // On failure, the mount goes away when this process exits, and the file is removed with the state
        // directory.
        let _ = gantry_linux::mount::unmount(&self.0);
        let _ = fs::remove_file(&self.0);
    }
}

/// Bind-mounts the rootfs onto itself in a new mount namespace, because CRIU requires the root to be a mount
/// point.
///
/// All mounts in the new namespace use slave propagation, so no mount propagates to the host. Slave
/// propagation also lets CRIU reconnect the container's mounts to their original master mounts.
fn mount_root(root: &Path) -> Result<()> {
    let words = || format!("mount root file system {}", root.display());
    namespace::unshare(Namespaces::MOUNT).context(words)?;
    let open = |path: &Path| {
        rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
    };
    let top = open(Path::new("/")).context(words)?;
    let slave = Attributes::propagation(Propagation::Slave);
    gantry_linux::mount::set_attributes(top.as_fd(), Depth::Recursive, slave).context(words)?;
    let tree = DetachedMount::bind(root, Depth::Recursive).context(words)?;
    let place = open(root).context(words)?;
    tree.attach(std::os::fd::AsFd::as_fd(&place)).context(words).map(drop)
}
