//! Runs an additional process in a running container. The process joins the container's namespaces and
//! cgroups, then executes its command.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use gantry_linux::{
    cgroup::{Cgroup, Hierarchies},
    namespace::{self, Namespaces},
    process::{self, Child, Cloned},
    root::{Links, Root},
    terminal::Terminal,
};

use crate::{
    channel::{Channel, FromInit, ToInit},
    error::{Context, Error, Result},
    filter::{self, Filter},
    inherited_fds::InheritedFds,
    init::identity::{self, IfCwdMissing},
    launch, null,
    oci::{Process, Spec, State, Status},
    plan::{self, CapabilitySets, Keyring, Stdio},
    priority::Priority,
    privilege::Privilege,
    seccomp_agent, stage,
    state::Record,
};

/// An exec process that has entered the container and is waiting to be started.
#[derive(Debug)]
pub struct ExecProcess {
    /// PID and pidfd of the process.
    pub child: Child,
    /// Synchronization channel to the process.
    pub channel: Channel,
    /// PTY master, if the process has a terminal.
    pub terminal: Option<OwnedFd>,
    /// The container's cgroup.
    pub group: Cgroup,
    /// Seccomp agent to notify, if the filter uses one.
    agent: Option<seccomp_agent::AgentConfig>,
    /// The container's state.
    state: State,
}

/// Parameters for [`enter`].
pub struct Request<'a> {
    /// State record of the target container.
    pub record: &'a Record,
    /// The spec that the container was created from.
    pub spec: &'a Spec,
    /// The process to run.
    pub process: Process,
    /// Source of the process's standard streams.
    pub stdio: Stdio,
    /// Terminal size to use if the process spec does not set `consoleSize`.
    pub console_size: Option<(u16, u16)>,
    /// File descriptors that the process inherits in addition to stdio.
    pub inherited: InheritedFds,
    /// Sub-cgroups of the container to place the process in.
    pub cgroups: SubGroups,
    /// How the exec request is handled if the container is paused.
    pub when_paused: WhenPaused,
}

/// Behavior of exec when the container is paused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WhenPaused {
    /// Fail with an error.
    #[default]
    Refuse,
    /// Create the process, which stays frozen until the container is resumed.
    Wait,
}

/// Existing sub-cgroups of the container, as given to `exec --cgroup`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubGroups {
    /// Pairs of controller (`None` for all controllers) and path.
    list: Vec<(Option<String>, String)>,
}

impl SubGroups {
    /// Parses arguments of the form `[CONTROLLER[,CONTROLLER...]:]PATH`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if a path contains `..` or a controller appears twice.
    pub fn parse(arguments: &[String]) -> Result<SubGroups> {
        let mut list: Vec<(Option<String>, String)> = Vec::new();
        for argument in arguments {
            let (controllers, path) = match argument.split_once(':') {
                Some((controllers, path)) => {
                    (controllers.split(',').map(|c| Some(c.to_owned())).collect(), path)
                }
                None => (vec![None], argument.as_str()),
            };
            if path.split('/').any(|part| part == "..") {
                return Err(Error::Usage(format!("--cgroup {argument:?} is outside the container's cgroup")));
            }
            for controller in controllers {
                if list.iter().any(|(known, _)| *known == controller) {
                    return Err(Error::Usage(format!(
                        "--cgroup {argument:?} specifies the same controller twice"
                    )));
                }
                list.push((controller, path.to_owned()));
            }
        }
        Ok(SubGroups { list })
    }

    /// Resolves the sub-cgroup paths relative to the container's cgroup.
    fn resolve(&self, group: &Cgroup, id: &str) -> Result<Cgroup> {
        let mut group = group.clone();
        for (controller, path) in &self.list {
            group = group
                .below(controller.as_deref(), path)
                .map_err(|source| Error::Cgroup { id: id.to_owned(), source })?;
        }
        Ok(group)
    }
}

/// Namespace types that can be joined through a pidfd.
const KINDS: [Namespaces; 8] = [
    Namespaces::USER,
    Namespaces::MOUNT,
    Namespaces::PID,
    Namespaces::NETWORK,
    Namespaces::IPC,
    Namespaces::UTS,
    Namespaces::CGROUP,
    Namespaces::TIME,
];

struct Job {
    process: Process,
    capabilities: CapabilitySets,
    filter: Option<Filter>,
    join: Namespaces,
    in_user_namespace: bool,
    container: OwnedFd,
    group: Cgroup,
    stdio: Stdio,
    console_size: Option<(u16, u16)>,
    inherited: InheritedFds,
    priority: Priority,
    keyring: Option<String>,
    proc: OwnedFd,
}

/// Creates a process in the container and leaves it waiting for [`ExecProcess::start`].
///
/// # Errors
///
/// Fails if the container's state does not allow exec, the process spec is invalid, the namespaces or cgroups
/// cannot be joined, or the executable is not found.
pub fn enter(request: Request<'_>) -> Result<ExecProcess> {
    let Request { record, spec, mut process, stdio, console_size, inherited, cgroups, when_paused } = request;
    let id = record.id.as_str();
    let hierarchies = record.hierarchies()?;
    let (container, status) = open_container(record, &hierarchies, when_paused)?;
    check(&mut process)?;
    let of_container = spec.process.as_ref().and_then(|process| process.capabilities.as_ref());
    let capabilities = CapabilitySets::from_oci(process.capabilities.as_ref().or(of_container));
    let seccomp = spec.linux.as_ref().and_then(|linux| linux.seccomp.as_ref());
    let filter = seccomp.map(filter::compile).transpose()?;
    let agent = seccomp_agent::AgentConfig::from_seccomp(seccomp)?;
    let join = differing_namespaces(record.pid);
    let group = cgroups.resolve(&group_of(record, &hierarchies)?, id)?;
    // An unprivileged user cannot move a process into a scope from outside it, but the user's systemd
    // instance can.
    let mover =
        record.scope.as_ref().filter(|_| Privilege::current() != Privilege::Root && cgroups.list.is_empty());
    let priority = Priority::new(&process, spec.linux.as_ref())?;
    let proc = plan::open_proc()?;
    let oom_score = process.oom_score_adj;
    let limits_of = join.contains(Namespaces::USER).then(|| process.clone());
    let job = Job {
        process,
        capabilities,
        filter,
        join,
        in_user_namespace: join.contains(Namespaces::USER),
        container,
        group: group.clone(),
        stdio,
        console_size,
        inherited,
        priority,
        keyring: (record.keyring == Keyring::New).then(|| id.to_owned()),
        proc,
    };
    let unified = group.open_unified().filter(|_| mover.is_none());
    let (child, channel) = launch(job, unified.as_ref().map(AsFd::as_fd))?;
    let entered = mover.map_or(Ok(()), |scope| scope.attach(child.pid));
    let entered =
        entered.and_then(|()| oom_score.map_or(Ok(()), |score| crate::init::set_oom_score(child.pid, score)));
    let ready = entered.and_then(|()| await_ready(&child, &channel, id)).and_then(|terminal| {
        // A process in a user namespace cannot raise its rlimits, so set them from outside, as for init.
        limits_of.map_or(Ok(()), |process| Priority::new(&process, None)?.limit_other(child.pid))?;
        Ok(terminal)
    });
    match ready {
        Ok(terminal) => {
            let state = record.state(status);
            Ok(ExecProcess { child, channel, terminal, group, agent, state })
        }
        Err(error) => {
            // The process may have already exited. The wait reaps it either way.
            let _ = process::signal(child.pidfd.as_fd(), libc::SIGKILL);
            let _ = process::wait(child.pid, process::WaitMode::Block);
            Err(error)
        }
    }
}

/// Returns a pidfd for the init process and the container's status. Fails if that status does not allow exec.
fn open_container(
    record: &Record,
    hierarchies: &Hierarchies,
    when_paused: WhenPaused,
) -> Result<(OwnedFd, Status)> {
    let group = record.group_in(hierarchies)?;
    let container = process::pidfd(record.pid);
    let status = record.status(&group);
    // The pidfd was opened before the start time was checked, so it cannot refer to a reused PID.
    let may = match status {
        Status::Running | Status::Created => true,
        Status::Paused => when_paused == WhenPaused::Wait,
        Status::Stopped | Status::Creating => false,
    };
    match container {
        Ok(container) if may => Ok((container, status)),
        _ => {
            let status = format!("{status:?}").to_lowercase();
            Err(Error::WrongState { operation: "exec in", id: record.id.clone(), status })
        }
    }
}

/// Validates the process spec before forking, and defaults `cwd` to `/`.
fn check(process: &mut Process) -> Result<()> {
    if process.args.is_empty() {
        return Err(Error::Config { field: "process.args".into(), problem: "is empty".into() });
    }
    if process.cwd.is_empty() {
        process.cwd = "/".into();
    }
    if !process.cwd.starts_with('/') {
        return Err(plan::config("process.cwd", &format!("{:?} is not absolute", process.cwd)));
    }
    plan::check_process(process)
}

/// Returns the namespace types that process `pid` does not share with the caller.
fn differing_namespaces(pid: i32) -> Namespaces {
    let own = std::process::id().cast_signed();
    let differs = |kind: &Namespaces| namespace::inode(pid, *kind).ok() != namespace::inode(own, *kind).ok();
    KINDS.into_iter().filter(differs).fold(Namespaces::EMPTY, |all, kind| all | kind)
}

/// Returns the init process's current cgroup, which may be a descendant of the container's cgroup.
fn group_of(record: &Record, hierarchies: &Hierarchies) -> Result<Cgroup> {
    if record.cgroup.is_empty() {
        // The container has no cgroup, so the new process stays in the caller's.
        return Ok(Cgroup::default());
    }
    Cgroup::of_process(hierarchies, record.pid)
        .map_err(|source| Error::Cgroup { id: record.id.clone(), source })
}

fn launch(job: Job, cgroup: Option<BorrowedFd<'_>>) -> Result<(Child, Channel)> {
    let words = || "create a process in the container".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    let mut back = None;
    if job.join.contains(Namespaces::PID) {
        if Privilege::current() != Privilege::Root {
            // Only host root can both join the PID namespace from here and switch back.
            return launch_inside(job, cgroup);
        }
        back = Some(namespace::open(std::path::Path::new("/proc/self/ns/pid")).context(words)?);
        namespace::join(&job.container, Namespaces::PID).context(|| "join the pid namespace".to_owned())?;
    }
    job.priority.set_initial_affinity()?;
    // The new process is immediately visible inside the container, so it must already be non-dumpable
    // (CVE-2016-9962).
    process::hide_from_ptrace().context(|| "make the process non-dumpable".to_owned())?;
    let cloned = process::clone(Namespaces::EMPTY, cgroup);
    if let Ok(Cloned::Child) = cloned {
        drop(ours);
        run(job, &theirs);
    }
    if let Some(own) = back {
        namespace::join(&own, Namespaces::PID)
            .context(|| "return to the original PID namespace".to_owned())?;
    }
    match cloned.context(words)? {
        Cloned::Parent(child) => Ok((child, ours)),
        Cloned::Child => process::exit_now(1),
    }
}

/// Creates the exec process like [`launch`], but through an intermediate process that first enters the
/// container's user namespace. An unprivileged user has permission to join the container's other namespaces
/// only after that step.
fn launch_inside(mut job: Job, cgroup: Option<BorrowedFd<'_>>) -> Result<(Child, Channel)> {
    let words = || "create a process in the container".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    job.priority.set_initial_affinity()?;
    let child = stage::enter(cgroup, || {
        process::hide_from_ptrace().context(|| "make the process non-dumpable".to_owned())?;
        // Join the cgroups while the host's file system is still visible.
        let group = std::mem::take(&mut job.group);
        group.join_v1().map_err(|source| Error::Cgroup { id: "the container".to_owned(), source })?;
        namespace::join(&job.container, job.join).context(|| "join the container's namespaces".to_owned())?;
        job.join = Namespaces::EMPTY;
        Ok(())
    })?;
    match child {
        Some(child) => Ok((child, ours)),
        None => {
            drop(ours);
            run(job, &theirs)
        }
    }
}

fn await_ready(child: &Child, channel: &Channel, id: &str) -> Result<Option<OwnedFd>> {
    match channel.next().context(|| "receive a message from the process".to_owned())? {
        Some(FromInit::Ready(terminal)) => Ok(terminal),
        Some(FromInit::Failed(failure)) => Err(Error::Child(failure)),
        _ => Err(Error::EntrantGone { id: id.to_owned(), how: launch::how_it_ended(child) }),
    }
}

/// Runs in the new process until execve(2). On failure, reports the error and exits.
fn run(job: Job, channel: &Channel) -> ! {
    let Err(error) = become_program(&job, channel) else { process::exit_now(1) };
    // Reporting fails only if the runtime has exited.
    let _ = channel.report(&FromInit::Failed((&error).into()));
    process::exit_now(1)
}

fn become_program(job: &Job, channel: &Channel) -> Result<()> {
    process::reset_signals().context(|| "reset signals".to_owned())?;
    rustix::process::setsid().context(|| "create a session".to_owned())?;
    job.group.join_v1().map_err(|source| Error::Cgroup { id: "the container".to_owned(), source })?;
    let join = job.join.without(Namespaces::PID);
    if !join.is_empty() {
        namespace::join(&job.container, join).context(|| "join the container's namespaces".to_owned())?;
    }
    job.priority.set_final_affinity()?;
    if let Some(id) = &job.keyring {
        identity::take_keyring(id, job.in_user_namespace)?;
    }
    let terminal = match job.stdio {
        Stdio::Terminal => Some(open_terminal()?),
        _ => None,
    };
    identity::enter_working_dir(&job.process.cwd, IfCwdMissing::Refuse)?;
    let program = identity::Program::prepare(&job.process, job.inherited)?;
    let (master, slave) =
        terminal.map_or((None, None), |terminal| (Some(terminal.master), Some(terminal.slave)));
    channel.report(&FromInit::Ready(master)).context(|| "report readiness".to_owned())?;
    channel.expect(ToInit::Start).context(|| "wait for the start request".to_owned())?;
    if !job.in_user_namespace {
        job.priority.limit()?;
    }
    job.priority.schedule()?;
    match (&job.stdio, &slave) {
        (_, Some(slave)) => {
            let size = job.process.console_size.map(|size| (size.height, size.width)).or(job.console_size);
            identity::use_terminal(slave, size, Some(job.process.user.uid))?;
        }
        (Stdio::Given(fds), None) => identity::place_stdio([fds[0].as_fd(), fds[1].as_fd(), fds[2].as_fd()])?,
        _ => {}
    }
    null::adopt(job.proc.as_fd())?;
    identity::label(&job.process, job.proc.as_fd())?;
    // `close_others` invalidates all other descriptors, so their owners must not be dropped after it.
    drop(slave);
    identity::close_others(job.inherited.count(), channel.as_fd())?;
    identity::become_user(&job.process, &job.capabilities, job.filter.as_ref(), channel)?;
    Err(program.exec())
}

fn open_terminal() -> Result<Terminal> {
    let words = || "open a terminal".to_owned();
    let root = Root::open("/").context(words)?;
    // DEVPTS_SUPER_MAGIC from linux/magic.h.
    let is_devpts = |fd: &OwnedFd| rustix::fs::fstatfs(fd).is_ok_and(|stat| stat.f_type == 0x1cd1);
    match root.open_path("/dev/pts", Links::Follow).ok().filter(is_devpts) {
        Some(devpts) => Terminal::open_in(devpts.as_fd()).context(words),
        None => Err(Error::Config {
            field: "process.terminal".into(),
            problem: "the container has no /dev/pts".into(),
        }),
    }
}

impl ExecProcess {
    /// Kills and reaps a process that has not been started.
    pub fn undo(&self) {
        // The process may have already exited. The wait reaps it either way.
        let _ = process::signal(self.child.pidfd.as_fd(), libc::SIGKILL);
        let _ = process::wait(self.child.pid, process::WaitMode::Block);
    }

    /// Starts the process and waits until it has called execve(2).
    ///
    /// # Errors
    ///
    /// Fails if the seccomp agent is unreachable, the process has exited, or its final setup or execve(2)
    /// fails.
    pub fn start(&self) -> Result<()> {
        let (pid, state) = (self.child.pid, self.state.clone());
        let agent = self.agent.as_ref().map(|site| site.connect(pid, state)).transpose()?;
        self.channel.notify(ToInit::Start).context(|| format!("start process {pid}"))?;
        launch::outcome(&self.channel, agent.as_ref())
    }
}
