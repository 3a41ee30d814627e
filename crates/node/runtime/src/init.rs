//! The first process of a container, from its clone to its exec: it carries out a [`Plan`] and decides nothing.
//!
//! ```text
//! runtime                              first process
//!   │ ids mapped (user namespace) ───►   join namespaces, attach root, mount
//!   │ cgroups ready ─────────────────►   join cgroups, show them, devices, masks
//!   │ ◄─────────────── await hooks       (only when there are hooks)
//!   │ hooks done ────────────────────►   pivot_root, sysctls, find the program
//!   │ ◄─────────────── ready (terminal)
//!   │ start ─────────────────────────►   user, capabilities, filter, startContainer hooks, exec
//!   │ ◄─────────────── end of file = the program runs; or failed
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

/// Runs the first process; never returns.
pub fn run(mut plan: Plan, channel: Channel) -> ! {
    let prepared = match prepare(&mut plan, &channel) {
        Ok(prepared) => prepared,
        Err(error) => fail(&channel, &error),
    };
    let (terminal, ready) = prepared;
    // A filter that asks an agent is in force before the start, as with runc: the caller that creates the
    // container connects it to the agent.
    let early = plan.filter.as_ref().is_some_and(|filter| filter.listens);
    if early && let Err(error) = finalize_process(&plan, &ready, &channel) {
        fail(&channel, &error);
    }
    // Until the program runs, a signal to the container ends this process.
    if let Err(error) = process::end_on_signals().context(|| "take signals over".to_owned()) {
        fail(&channel, &error);
    }
    if let Err(error) =
        channel.report(&FromInit::Ready(terminal)).context(|| "report that it is ready".to_owned())
    {
        fail(&channel, &error);
    }
    let starter = match await_start(&plan.gate, channel) {
        Ok(starter) => starter,
        // Nobody is left who could be told.
        Err(_) => process::exit_now(1),
    };
    let error = start(&plan, &ready, &starter);
    fail(&starter, &error)
}

fn fail(channel: &Channel, error: &Error) -> ! {
    // If the runtime is gone, there is nobody to tell.
    let _ = channel.report(&FromInit::Failed(error.into()));
    process::exit_now(1)
}

/// What is left to do at the start.
struct PendingStart {
    program: identity::Program,
    slave: Option<OwnedFd>,
}

fn prepare(plan: &mut Plan, channel: &Channel) -> Result<(Option<OwnedFd>, PendingStart)> {
    process::reset_signals().context(|| "reset signals".to_owned())?;
    let mapped_from_outside = plan.namespaces.new.contains(Namespaces::USER);
    if !mapped_from_outside || Privilege::current() != Privilege::User {
        process::hide_from_ptrace().context(|| "hide from ptrace".to_owned())?;
    }
    rustix::process::setsid().context(|| "create a session".to_owned())?;
    rustix::process::umask(Mode::empty());
    if mapped_from_outside {
        channel.expect(ToInit::IdsMapped).context(|| "wait for the id mappings".to_owned())?;
        become_root()?;
        // From now on it is hidden in an ordinary user's namespace too, because the runtime has written the
        // maps by now.
        process::hide_from_ptrace().context(|| "hide from ptrace".to_owned())?;
    }
    // The stage has already joined the others, and the clone has joined the pid namespace.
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
    rootfs.mount_all(plan, &mut cgroups)?;
    rootfs.devices(plan)?;
    let linux = plan.spec.linux.clone().unwrap_or_default();
    let terminal = open_terminal(plan, &rootfs)?;
    write_sysctls(plan)?;
    cgroups.join()?;
    priority::forget_affinity();
    run_create_hooks(plan, channel)?;
    rootfs.make_read_only(&linux.readonly_paths)?;
    rootfs.mask(&linux.masked_paths)?;
    let process = process_of(&plan.spec)?.clone();
    enter(plan, rootfs, &process)?;
    let program = identity::Program::prepare(&process, plan.inherited)?;
    let (master, slave) =
        terminal.map_or((None, None), |terminal| (Some(terminal.master), Some(terminal.slave)));
    if let Some(slave) = &slave {
        // The caller of `create` may wait for the end of its pipes, so a waiting container must not hold them
        // open.
        identity::place_stdio([slave.as_fd(); 3])?;
    }
    Ok((master, PendingStart { program, slave }))
}

/// Changes the root. The working folder is made before the root becomes read-only.
fn enter(plan: &Plan, rootfs: Rootfs, process: &oci::Process) -> Result<()> {
    if process.cwd != "/" && !rootfs.root.exists(&process.cwd) {
        // If it cannot be made (a read-only bind mount), entering it reports the error.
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

/// Becomes root of the new user namespace. Before that, this process has no rights in it.
pub(crate) fn become_root() -> Result<()> {
    use rustix::fs::{Gid, Uid};
    rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)
        .context(|| "become group 0 of the user namespace".to_owned())?;
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)
        .context(|| "become user 0 of the user namespace".to_owned())
}

fn name_host(spec: &Spec) -> Result<()> {
    if let Some(name) = spec.hostname.as_deref().filter(|name| !name.is_empty()) {
        rustix::system::sethostname(name.as_bytes()).context(|| format!("set host name {name}"))?;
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
    // DEVPTS_SUPER_MAGIC of linux/magic.h.
    let is_devpts = |fd: &OwnedFd| rustix::fs::fstatfs(fd).is_ok_and(|stat| stat.f_type == 0x1cd1);
    let devpts = rootfs.root.open_path("/dev/pts", Links::Follow).ok().filter(is_devpts);
    let terminal = match devpts {
        Some(devpts) => Terminal::open_in(devpts.as_fd()).context(words)?,
        None => Terminal::open().context(words)?,
    };
    rootfs.console(terminal.slave.as_fd())?;
    Ok(Some(terminal))
}

/// Writes kernel parameters. They belong to namespaces of this container only.
///
/// They are written through the host's /proc, which shows each process the values of its own namespaces, and
/// which no image can redirect (CVE-2025-52881).
fn write_sysctls(plan: &Plan) -> Result<()> {
    for sysctl in &plan.sysctls {
        let words = || format!("set sysctl {} to {:?}", sysctl.name, sysctl.value);
        let path = format!("sys/{}", sysctl.path);
        // Nothing that was mounted over a part of /proc may receive the value.
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let file =
            rustix::fs::openat2(&plan.proc, path.as_str(), flags, Mode::empty(), resolve).context(words)?;
        rustix::io::write(&file, sysctl.value.as_bytes()).context(words)?;
    }
    Ok(())
}

fn run_create_hooks(plan: &Plan, channel: &Channel) -> Result<()> {
    let Some(hooks) = &plan.spec.hooks else { return Ok(()) };
    if !has_create_hooks(hooks) {
        return Ok(());
    }
    channel.report(&FromInit::AwaitHooks).context(|| "ask for hooks".to_owned())?;
    channel.expect(ToInit::HooksDone).context(|| "wait for hooks".to_owned())?;
    hooks::run("createContainer", &hooks.create_container, &state(plan, Status::Creating))
}

/// Whether the runtime has to run hooks before pivot_root.
pub fn has_create_hooks(hooks: &Hooks) -> bool {
    !(hooks.prestart.is_empty() && hooks.create_runtime.is_empty() && hooks.create_container.is_empty())
}

/// The state as a hook inside the container sees it.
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

/// Waits for the start order and returns where the outcome is to be reported.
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
                // A client that connects and leaves without an order does not start anything.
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
    if plan.dies_with_parent {
        // Only now, because a change of the user clears it (PR_SET_PDEATHSIG(2const)).
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
            .context(|| "tie the program to its monitor".to_owned())?;
    }
    // Their programs are files of the image, so they get only the rights of the image's own program, as with
    // runc.
    if let Some(hooks) = &plan.spec.hooks {
        let state = state(plan, Status::Created);
        hooks::run_inside("startContainer", &hooks.start_container, &state, &ready.program.variables)?;
    }
    Err(ready.program.exec())
}

/// Everything about the process that start hooks need not see.
fn finalize_process(plan: &Plan, ready: &PendingStart, channel: &Channel) -> Result<()> {
    let process = process_of(&plan.spec)?;
    if !plan.namespaces.has_user() {
        // Otherwise the runtime has done it, because raising a limit needs a right over the host.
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

/// Changes how readily the kernel kills a process when memory runs out.
pub fn set_oom_score(pid: i32, score: i32) -> Result<()> {
    fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string())
        .context(|| format!("set oom_score_adj of {pid} to {score}"))
}
