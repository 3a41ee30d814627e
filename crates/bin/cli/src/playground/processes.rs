//! Starts and stops a playground's pause processes and daemons. The pause processes keep namespaces alive,
//! and the daemons run inside those namespaces.

use super::{Error, Node, failed};
use gantry_linux::cgroup::{Cgroup, Hierarchies};
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::netns::NetNs;
use gantry_linux::{mount, process};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A process identified by PID and start time, to guard against PID reuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessId {
    pub(super) pid: i32,
    started: u64,
}

impl ProcessId {
    fn from_pid(pid: i32) -> Option<Self> {
        process::start_time(pid).map(|started| Self { pid, started })
    }

    /// Returns whether the process is running. Zombies count as exited.
    pub(super) fn is_alive(&self) -> bool {
        process::start_time(self.pid) == Some(self.started)
    }

    /// Opens the process's network namespace.
    pub(super) fn netns(&self) -> Result<NetNs, Error> {
        Ok(NetNs::of_process(self.pid.unsigned_abs())?)
    }

    /// Sends SIGKILL and waits up to 10 seconds for the process to exit.
    pub(super) fn end(&self) -> Result<(), Error> {
        if let (true, Some(pid)) = (self.is_alive(), Pid::from_raw(self.pid)) {
            match kill_process(pid, Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(errno) => return Err(failed(format!("kill process {}", self.pid))(errno.into())),
            }
        }
        let start = Instant::now();
        while self.is_alive() {
            if start.elapsed() > Duration::from_secs(10) {
                let late = io::Error::from(io::ErrorKind::TimedOut);
                return Err(failed(format!("wait for process {} to exit", self.pid))(late));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

/// Blocks forever to keep the process's namespaces alive. Implements `gantry playground hold`.
pub fn hold() -> ! {
    loop {
        std::thread::park();
    }
}

/// Starts a pause process in a new network namespace. If `hostname` is given, the process also gets new mount
/// and UTS namespaces.
pub(super) fn start_holder(gantry: &Path, log: &Path, hostname: Option<&str>) -> Result<ProcessId, Error> {
    on_thread(|| {
        let kinds = if hostname.is_some() {
            Namespaces::NETWORK | Namespaces::MOUNT | Namespaces::UTS
        } else {
            Namespaces::NETWORK
        };
        namespace::unshare(kinds).map_err(failed("create the node's namespaces"))?;
        if let Some(name) = hostname {
            keep_mounts_private()?;
            rustix::system::sethostname(name.as_bytes())
                .map_err(|e| failed(format!("set the hostname {name}"))(e.into()))?;
        }
        spawn(gantry, &["playground".to_owned(), "hold".to_owned()], log)
    })
}

/// Spawns `program` in the namespaces of `holder`.
pub(super) fn start_inside(
    holder: &ProcessId,
    program: &Path,
    args: &[String],
    log: &Path,
) -> Result<ProcessId, Error> {
    on_thread(|| {
        enter(holder)?;
        spawn(program, args, log)
    })
}

/// Moves the calling thread into the namespaces of `holder`. Call this only on a temporary thread, because
/// the thread stays in those namespaces.
pub(super) fn enter(holder: &ProcessId) -> Result<(), Error> {
    let open = |kind: &str| {
        let path = format!("/proc/{}/ns/{kind}", holder.pid);
        namespace::open(Path::new(&path)).map_err(failed(format!("open {path}")))
    };
    let (net, uts, mnt) = (open("net")?, open("uts")?, open("mnt")?);
    // A thread can join a mount namespace only if it does not share its root and working directory.
    namespace::unshare(Namespaces::MOUNT).map_err(failed("unshare the thread's mount namespace"))?;
    for (fd, kind) in [(net, Namespaces::NETWORK), (uts, Namespaces::UTS), (mnt, Namespaces::MOUNT)] {
        namespace::join(fd, kind)
            .map_err(failed(format!("enter the namespaces of process {}", holder.pid)))?;
    }
    Ok(())
}

/// Runs `work` on a temporary thread, which may safely change its namespaces.
pub(super) fn on_thread<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let panicked =
            || Err(failed("run an operation in a namespace")(io::Error::other("the thread panicked")));
        scope.spawn(work).join().unwrap_or_else(|_| panicked())
    })
}

fn keep_mounts_private() -> Result<(), Error> {
    let operation = "make the node's mounts private";
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
    let root =
        rustix::fs::open("/", flags, rustix::fs::Mode::empty()).map_err(|e| failed(operation)(e.into()))?;
    let private = mount::Attributes::propagation(mount::Propagation::Private);
    mount::set_attributes(rustix::fd::AsFd::as_fd(&root), mount::Depth::Recursive, private)
        .map_err(failed(operation))
}

pub(super) fn spawn(program: &Path, args: &[String], log: &Path) -> Result<ProcessId, Error> {
    let operation = || format!("start {}", program.display());
    let output = File::options()
        .create(true)
        .append(true)
        .open(log)
        .map_err(failed(format!("open {}", log.display())))?;
    let copy = output.try_clone().map_err(failed(operation()))?;
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(copy)
        // Use a new process group so that Ctrl-C does not reach the nodes.
        .process_group(0)
        .spawn()
        .map_err(failed(operation()))?;
    let pid = child.id().cast_signed();
    let recorded =
        ProcessId::from_pid(pid).ok_or_else(|| failed(operation())(io::ErrorKind::NotFound.into()))?;
    // Reap the child if it exits while this process is still running.
    std::thread::spawn(move || child.wait());
    Ok(recorded)
}

/// Kills a node's daemon, helper processes, container monitors and containers. The node's pause process keeps
/// running.
pub(super) fn end_node(node: &Node) -> Result<(), Error> {
    let of_node = |pid: i32| {
        pid != node.holder.pid
            && (node.holder.is_alive() && shares_mounts(pid, node.holder.pid) || in_cgroup(pid, &node.cgroup))
    };
    end_all(of_node)
}

/// Kills any processes left in a playground's cgroups, even if its state file is lost.
pub(super) fn end_strays(name: &str) -> Result<(), Error> {
    let prefix = cgroup_prefix(name);
    end_all(|pid| in_cgroup(pid, &prefix))
}

/// Kills every process for which `chosen` returns true. A container monitor may spawn a new process during a
/// scan, so the scan repeats until no process matches.
fn end_all(chosen: impl Fn(i32) -> bool) -> Result<(), Error> {
    for _ in 0..20 {
        let found: Vec<ProcessId> = pids()
            .filter(|pid| chosen(*pid))
            .filter_map(ProcessId::from_pid)
            .filter(ProcessId::is_alive)
            .collect();
        if found.is_empty() {
            return Ok(());
        }
        for process in &found {
            if let Some(pid) = Pid::from_raw(process.pid) {
                // The process may have exited already.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        found.iter().for_each(|process| thaw(process.pid));
        found.iter().try_for_each(ProcessId::end)?;
    }
    Err(failed("kill the node's processes")(io::Error::other("new processes keep appearing")))
}

/// Thaws a process's cgroup so that the process can be killed. Under cgroup v1, even SIGKILL has no effect
/// while a process is frozen.
fn thaw(pid: i32) {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let Some((_, path)) = text.lines().find_map(|line| line.split_once(":freezer:")) else { return };
    let cgroup = Hierarchies::detect().and_then(|hierarchies| Cgroup::at(&hierarchies, path));
    if let Some(cgroup) = cgroup.ok().filter(Cgroup::is_frozen) {
        // A failure surfaces as a timeout while waiting for the process.
        let _ = cgroup.thaw();
    }
}

fn pids() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|e| e.file_name().to_str()?.parse().ok())
}

fn shares_mounts(pid: i32, holder: i32) -> bool {
    let of = |pid| namespace::inode(pid, Namespaces::MOUNT).ok();
    of(holder).is_some_and(|inode| {
        of(pid) == Some(inode) && of(rustix::process::getpid().as_raw_nonzero().get()) != Some(inode)
    })
}

/// Returns whether this process runs on `node`.
pub(super) fn is_current_node(node: &Node) -> bool {
    let inode = |pid| namespace::inode(pid, Namespaces::MOUNT).ok();
    node.holder.is_alive()
        && inode(node.holder.pid) == inode(rustix::process::getpid().as_raw_nonzero().get())
}

fn in_cgroup(pid: i32, prefix: &str) -> bool {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let marked = format!("/{prefix}");
    text.lines().filter_map(|l| l.splitn(3, ':').nth(2)).any(|path| path.starts_with(&marked))
}

/// Returns a playground's cgroup name prefix. Each node of the playground has a parent cgroup whose name
/// starts with this prefix.
pub(super) fn cgroup_prefix(name: &str) -> String {
    // The trailing dash prevents matching playgrounds whose names start with `name`.
    format!("gantry-playground-{name}-")
}

/// Removes the cgroups of all nodes.
pub(super) fn remove_cgroups(name: &str) -> Result<(), Error> {
    let fail = |source| Error::Cgroup { name: name.to_owned(), source };
    let hierarchies = Hierarchies::detect().map_err(fail)?;
    let prefix = cgroup_prefix(name);
    let root = Cgroup::at(&hierarchies, "/").map_err(fail)?;
    for dir in root.dirs() {
        let entries = fs::read_dir(&dir.path).into_iter().flatten().flatten();
        for entry in entries.filter(|e| e.file_name().to_string_lossy().starts_with(&prefix)) {
            remove_tree(&entry.path())?;
        }
    }
    Ok(())
}

/// Removes a cgroup and its descendants, deepest first. Retries because an exiting process can briefly keep a
/// cgroup busy.
fn remove_tree(dir: &Path) -> Result<(), Error> {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    let start = Instant::now();
    loop {
        match fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if start.elapsed() > Duration::from_secs(5) => {
                return Err(failed(format!("remove cgroup {}", dir.display()))(error));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    }
}
