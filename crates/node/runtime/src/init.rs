//! The container's init process, from clone to execve(2). It executes a precomputed [`Plan`].
//!
//! ```text
//! runtime                              init process
//!   │ IDs mapped (user namespace) ───►   join namespaces, attach rootfs, mount
//!   │ cgroups ready ─────────────────►   join and mount cgroups, devices, sysctls
//!   │ ◄─────────────── await hooks       (only if there are hooks)
//!   │ hooks done ────────────────────►   mask paths, pivot_root, find the executable
//!   │ ◄─────────────── ready (terminal)
//!   │ start ─────────────────────────►   user, capabilities, seccomp, startContainer hooks, exec
//!   │ ◄─────────────── EOF (exec succeeded) or failed
//! ```

mod cgroups;
mod copy_up;
pub mod devices;
mod host_view;
pub mod identity;
mod masked_paths;
mod rootfs;

use std::{
    fs,
    os::fd::{AsFd, OwnedFd},
};

use gantry_linux::{
    namespace::{self, Namespaces},
    process,
    root::Links,
    terminal::Terminal,
};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use crate::{
    channel::{Channel, FromInit, ToInit},
    error::{Context, Error, Result},
    hooks, network_devices, null,
    oci::{self, Hooks, Spec, Status},
    plan::{JoinedNamespace, Keyring, Plan, StartTrigger, Stdio},
    priority,
    privilege::Privilege,
};
use rootfs::Rootfs;

/// Sets up the container and executes its command. On failure, reports the error and exits.
pub fn run(mut plan: Plan, channel: Channel) -> ! {
    let prepared = match prepare(&mut plan, &channel) {
        Ok(prepared) => prepared,
        Err(error) => fail(&channel, &error),
    };
    let (terminal, ready) = prepared;
    // As in runc, a seccomp filter with a listener is installed before `start`, so that `create` can pass the
    // listener to the agent.
    let early = plan.filter.as_ref().is_some_and(|filter| filter.listens);
    if early && let Err(error) = finalize_process(&plan, &ready, &channel) {
        fail(&channel, &error);
    }
    // Let signals terminate a container that has been created but not started.
    if let Err(error) = process::end_on_signals().context(|| "set up signal handling".to_owned()) {
        fail(&channel, &error);
    }
    if let Err(error) = channel.report(&FromInit::Ready(terminal)).context(|| "report readiness".to_owned()) {
        fail(&channel, &error);
    }
    let starter = match await_start(&plan.gate, channel) {
        Ok(starter) => starter,
        // There is no connection left to report the error on.
        Err(_) => process::exit_now(1),
    };
    let error = start(&plan, &ready, &starter);
    fail(&starter, &error)
}

fn fail(channel: &Channel, error: &Error) -> ! {
    // Reporting fails only if the runtime has exited.
    let _ = channel.report(&FromInit::Failed(error.into()));
    process::exit_now(1)
}

/// State that is prepared during creation and needed at start.
struct PendingStart {
    program: identity::Program,
    slave: Option<OwnedFd>,
}

fn prepare(plan: &mut Plan, channel: &Channel) -> Result<(Option<OwnedFd>, PendingStart)> {
    process::reset_signals().context(|| "reset signals".to_owned())?;
    let mapped_from_outside = plan.namespaces.new.contains(Namespaces::USER);
    if !mapped_from_outside || Privilege::current() != Privilege::User {
        process::hide_from_ptrace().context(|| "make the process non-dumpable".to_owned())?;
    }
    rustix::process::setsid().context(|| "create a session".to_owned())?;
    rustix::process::umask(Mode::empty());
    if mapped_from_outside {
        channel.expect(ToInit::IdsMapped).context(|| "wait for the ID mappings".to_owned())?;
        become_root()?;
        // A rootless init had to stay dumpable until the runtime had written its ID mappings.
        process::hide_from_ptrace().context(|| "make the process non-dumpable".to_owned())?;
    }
    // The PID namespace was joined at clone time. Namespaces joined by the stage process are no longer in
    // this list.
    for JoinedNamespace { kind, fd, path } in std::mem::take(&mut plan.namespaces.join) {
        if kind != Namespaces::PID {
            namespace::join(&fd, kind).context(|| format!("join namespace {}", path.display()))?;
        }
    }
    if plan.keyring == Keyring::New {
        identity::take_keyring(&plan.id, plan.namespaces.has_user())?;
    }
    name_host(&plan.spec)?;
    if plan.namespaces.new.contains(Namespaces::NETWORK) {
        network_devices::start_loopback()?;
    }
    let mut cgroups = cgroups::CgroupJoiner::new(plan, channel);
    let mut rootfs = Rootfs::attach(plan)?;
    rootfs.mount_all(plan, &mut cgroups, channel)?;
    rootfs.devices(plan)?;
    let linux = plan.spec.linux.clone().unwrap_or_default();
    let terminal = open_terminal(plan, &rootfs)?;
    write_sysctls(plan)?;
    cgroups.join()?;
    priority::forget_affinity();
    run_create_hooks(plan, &rootfs, channel)?;
    rootfs.make_read_only(&linux.readonly_paths)?;
    rootfs.mask(&linux.masked_paths)?;
    let process = process_of(&plan.spec)?.clone();
    enter(plan, rootfs, &process)?;
    let program = identity::Program::prepare(&process, plan.inherited)?;
    let (master, slave) =
        terminal.map_or((None, None), |terminal| (Some(terminal.master), Some(terminal.slave)));
    if let Some(slave) = &slave {
        // The caller of `create` may wait for EOF on its pipes, so a created container must not keep them
        // open.
        identity::place_stdio([slave.as_fd(); 3])?;
    }
    if matches!(plan.gate, StartTrigger::Socket(_)) {
        // The same goes for any other pipe that the caller has left open.
        process::close_inherited(3 + plan.inherited.count(), plan.proc.as_fd())
            .context(|| "close inherited file descriptors".to_owned())?;
    }
    Ok((master, PendingStart { program, slave }))
}

/// Switches to the container's rootfs and changes to its working directory. A missing working directory is
/// created before the rootfs is made read-only.
fn enter(plan: &Plan, rootfs: Rootfs, process: &oci::Process) -> Result<()> {
    if process.cwd != "/" && !rootfs.root.exists(&process.cwd) {
        // If this fails, for example on a read-only bind mount, the chdir below reports the error.
        let _ = rootfs.root.mkdir_all(&process.cwd, 0o755);
    }
    rootfs.enter(plan)?;
    identity::enter_working_dir(&process.cwd, identity::IfCwdMissing::Make)
}

fn process_of(spec: &Spec) -> Result<&oci::Process> {
    spec.process
        .as_ref()
        .ok_or_else(|| Error::Config { field: "process".into(), problem: "is missing".into() })
}

/// Switches to UID and GID 0 in the new user namespace.
pub(crate) fn become_root() -> Result<()> {
    use rustix::fs::{Gid, Uid};
    rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)
        .context(|| "switch to GID 0 in the user namespace".to_owned())?;
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)
        .context(|| "switch to UID 0 in the user namespace".to_owned())
}

fn name_host(spec: &Spec) -> Result<()> {
    if let Some(name) = spec.hostname.as_deref().filter(|name| !name.is_empty()) {
        rustix::system::sethostname(name.as_bytes()).context(|| format!("set hostname {name}"))?;
    }
    if let Some(name) = spec.domainname.as_deref().filter(|name| !name.is_empty()) {
        process::set_domain_name(name).context(|| format!("set domain name {name}"))?;
    }
    Ok(())
}

/// Opens the terminal in the container's own devpts.
fn open_terminal(plan: &Plan, rootfs: &Rootfs) -> Result<Option<Terminal>> {
    if !matches!(plan.stdio, Stdio::Terminal) {
        return Ok(None);
    }
    let words = || "open a terminal".to_owned();
    // DEVPTS_SUPER_MAGIC from linux/magic.h.
    let is_devpts = |fd: &OwnedFd| rustix::fs::fstatfs(fd).is_ok_and(|stat| stat.f_type == 0x1cd1);
    let devpts = rootfs.root.open_path("/dev/pts", Links::Follow).ok().filter(is_devpts);
    let terminal = match devpts {
        Some(devpts) => Terminal::open_in(devpts.as_fd()).context(words)?,
        None => Terminal::open().context(words)?,
    };
    rootfs.console(terminal.slave.as_fd())?;
    Ok(Some(terminal))
}

/// Writes the container's namespaced sysctls.
///
/// The writes use the host's /proc, so that a malicious image cannot redirect them to other files
/// (CVE-2025-52881). The values still apply to the container, because the kernel applies a sysctl to the
/// namespaces of the writing process.
fn write_sysctls(plan: &Plan) -> Result<()> {
    for sysctl in &plan.sysctls {
        let words = || format!("set sysctl {} to {:?}", sysctl.name, sysctl.value);
        let path = format!("sys/{}", sysctl.path);
        // Never write to a file that has been mounted over part of /proc.
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let file =
            rustix::fs::openat2(&plan.proc, path.as_str(), flags, Mode::empty(), resolve).context(words)?;
        rustix::io::write(&file, sysctl.value.as_bytes()).context(words)?;
    }
    Ok(())
}

fn run_create_hooks(plan: &Plan, rootfs: &Rootfs, channel: &Channel) -> Result<()> {
    let Some(hooks) = &plan.spec.hooks else { return Ok(()) };
    if !has_create_hooks(hooks) {
        return Ok(());
    }
    channel.report(&FromInit::AwaitHooks).context(|| "request hooks".to_owned())?;
    channel.expect(ToInit::HooksDone).context(|| "wait for hooks".to_owned())?;
    // As with runc, these hooks can name the container's files by relative paths.
    rustix::process::fchdir(rootfs.root.as_fd()).context(|| "change to the root file system".to_owned())?;
    // Processes that share the PID namespace could read the runtime's environment from these hooks.
    hooks::run_inside("createContainer", &hooks.create_container, &state(plan, Status::Creating), &[])
}

/// Returns whether any hooks must run before pivot_root.
pub fn has_create_hooks(hooks: &Hooks) -> bool {
    !(hooks.prestart.is_empty() && hooks.create_runtime.is_empty() && hooks.create_container.is_empty())
}

/// Returns the OCI state for hooks that run inside the container.
fn state(plan: &Plan, status: Status) -> oci::State {
    oci::State {
        oci_version: oci::OCI_VERSION.to_owned(),
        id: plan.id.clone(),
        status,
        pid: Some(std::process::id().cast_signed()),
        bundle: plan.bundle.clone(),
        annotations: plan.spec.annotations.clone(),
    }
}

/// Waits for the start request and returns the channel on which to report the result.
fn await_start(gate: &StartTrigger, channel: Channel) -> std::io::Result<Channel> {
    match gate {
        StartTrigger::Channel => {
            channel.expect(ToInit::Start)?;
            Ok(channel)
        }
        StartTrigger::Socket(listener) => {
            drop(channel);
            loop {
                let connection = rustix::net::accept_with(listener, rustix::net::SocketFlags::CLOEXEC);
                let starter = match connection {
                    Ok(connection) => Channel::from(connection),
                    Err(rustix::io::Errno::INTR | rustix::io::Errno::CONNABORTED) => continue,
                    Err(error) => return Err(error.into()),
                };
                // Ignore clients that disconnect without sending a start request.
                if starter.expect(ToInit::Start).is_ok() {
                    return Ok(starter);
                }
            }
        }
    }
}

fn start(plan: &Plan, ready: &PendingStart, starter: &Channel) -> Error {
    match start_program(plan, ready, starter) {
        Ok(never) => match never {},
        Err(error) => error,
    }
}

enum Never {}

fn start_program(plan: &Plan, ready: &PendingStart, starter: &Channel) -> Result<Never> {
    let process = process_of(&plan.spec)?;
    let listens = plan.filter.as_ref().is_some_and(|filter| filter.listens);
    if !listens {
        finalize_process(plan, ready, starter)?;
    }
    identity::close_others(plan.inherited.count(), starter.as_fd())?;
    if !listens {
        identity::become_user(process, &plan.capabilities, plan.filter.as_ref(), starter)?;
    }
    // These hooks come from the image, so they run with the container's reduced privileges, as in runc.
    if let Some(hooks) = &plan.spec.hooks {
        let state = state(plan, Status::Created);
        hooks::run_inside("startContainer", &hooks.start_container, &state, &ready.program.variables)?;
    }
    Err(ready.program.exec())
}

/// Applies rlimits, scheduling, stdio and security labels. If the seccomp filter has a listener, also drops
/// privileges and installs the filter.
fn finalize_process(plan: &Plan, ready: &PendingStart, channel: &Channel) -> Result<()> {
    let process = process_of(&plan.spec)?;
    if !plan.namespaces.has_user() {
        // In a user namespace the runtime sets the rlimits instead, because raising them requires host
        // privileges.
        plan.priority.limit()?;
    }
    plan.priority.schedule()?;
    match (&plan.stdio, &ready.slave) {
        (_, Some(slave)) => {
            let size = process.console_size.map(|size| (size.height, size.width)).or(plan.console_size);
            identity::use_terminal(slave, size, Some(process.user.uid))?;
        }
        (Stdio::Given(fds), None) => identity::place_stdio([fds[0].as_fd(), fds[1].as_fd(), fds[2].as_fd()])?,
        _ => {}
    }
    null::adopt(plan.proc.as_fd())?;
    identity::label(process, plan.proc.as_fd())?;
    match &plan.filter {
        Some(filter) if filter.listens => {
            identity::become_user(process, &plan.capabilities, Some(filter), channel)
        }
        _ => Ok(()),
    }
}

/// Sets the `oom_score_adj` of process `pid`.
///
/// # Errors
///
/// Fails if the process has exited, the score is out of range, or the caller is not allowed to lower it.
pub fn set_oom_score(pid: i32, score: i32) -> Result<()> {
    fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string())
        .context(|| format!("set oom_score_adj of {pid} to {score}"))
}
