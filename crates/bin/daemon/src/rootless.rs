//! The daemon of an ordinary user: it becomes root of a user namespace, with a mount namespace of its own.
//!
//! Both belong to the [`pause`], so the next daemon finds them, with the containers in them. The daemon stays in the host's
//! network, where it reaches registries and binds ports. Bridges and rules are in another namespace, which pasta connects.

pub mod pause;

use gantry_engine::ids;
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::{process, userns};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Why the daemon can't do without root.
#[derive(Debug, thiserror::Error)]
pub enum RootlessError {
    /// The user has no subordinate ids.
    #[error(transparent)]
    Ids(#[from] gantry_engine::Error),
    /// A program is missing.
    #[error("{0} is not in PATH (Debian package {1})")]
    Missing(&'static str, &'static str),
    /// A program has failed.
    #[error("{0}: {1}")]
    Program(&'static str, String),
    /// Somebody else could put namespaces there.
    #[error("use {}: it must belong to this user, and be closed to others", .0.display())]
    Foreign(PathBuf),
    /// The kernel or a file refused.
    #[error("{operation}")]
    System {
        /// The failed action.
        operation: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

type Result<T> = std::result::Result<T, RootlessError>;

fn failed<E: Into<io::Error>>(operation: impl Into<String>) -> impl FnOnce(E) -> RootlessError {
    move |source| RootlessError::System { operation: operation.into(), source: source.into() }
}

/// The keeper's folder.
#[derive(Debug, Clone)]
pub struct PauseDir(PathBuf);

impl PauseDir {
    /// That of a daemon with this run folder.
    pub fn new(run_root: &Path) -> Self {
        Self(run_root.join("rootless"))
    }

    /// Where the node's network namespace is mounted.
    pub fn netns(&self) -> PathBuf {
        self.0.join("netns")
    }

    /// The file with the keeper's id and start time. The keeper ends without it.
    fn pid_file(&self) -> PathBuf {
        self.0.join("keeper")
    }

    /// pasta writes its id there when it is ready.
    fn pasta(&self) -> PathBuf {
        self.0.join("pasta.pid")
    }

    fn log(&self) -> PathBuf {
        self.0.join("pasta.log")
    }

    /// Why containers can't reach anything outside now.
    pub fn network_problem(&self) -> Option<String> {
        let is_ready = self.pasta().metadata().is_ok_and(|file| file.len() > 0);
        (!is_ready).then(|| {
            format!("pasta does not run, so containers reach nothing outside: see {}", self.log().display())
        })
    }

    /// Lets the keeper end.
    pub fn stop_pause_process(&self) {
        // Otherwise it stays for the next daemon.
        let _ = std::fs::remove_file(self.pid_file());
    }

    fn pause_process(&self) -> Option<(i32, OwnedFd)> {
        let note = std::fs::read_to_string(self.pid_file()).ok()?;
        let (pid, started) = note.split_once(' ')?;
        let pid = pid.parse().ok()?;
        let pidfd = process::pidfd(pid).ok()?;
        // A keeper that has ended has no mount namespace, also before it is reaped.
        let is_it = process::start_time(pid) == started.parse().ok()
            && namespace::inode(pid, Namespaces::MOUNT).is_ok();
        is_it.then_some((pid, pidfd))
    }

    /// Makes it, and keeps other daemons out until the file is dropped.
    fn lock(&self) -> Result<std::fs::File> {
        let operation = || format!("make the folder {}", self.0.display());
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(failed(operation()))?;
        let dir = std::fs::File::open(&self.0).map_err(failed(operation()))?;
        let about = dir.metadata().map_err(failed(operation()))?;
        if about.uid() != rustix::process::geteuid().as_raw() || about.mode() & 0o022 != 0 {
            return Err(RootlessError::Foreign(self.0.clone()));
        }
        rustix::fs::flock(&dir, rustix::fs::FlockOperation::LockExclusive).map_err(failed(operation()))?;
        Ok(dir)
    }

    /// Moves this process into the namespaces, which are made if there are none. It must have one thread.
    pub fn enter(&self) -> Result<()> {
        let _alone = self.lock()?;
        let pause_process = match self.pause_process() {
            Some((_, pidfd)) => pidfd,
            None => self.start_pause_process()?,
        };
        let here = std::env::current_dir();
        namespace::join(pause_process, Namespaces::USER | Namespaces::MOUNT)
            .map_err(failed("join the keeper's namespaces"))?;
        // The kernel has made `/` the working folder. The old one matters only for relative paths, which then fail.
        let _ = here.and_then(std::env::set_current_dir);
        Ok(())
    }

    fn start_pause_process(&self) -> Result<OwnedFd> {
        let [uids, gids] = own_ids()?;
        in_path("pasta").ok_or(RootlessError::Missing("pasta", "passt"))?;
        let operation = "start the keeper of the namespaces";
        let mut command = Command::new(std::env::current_exe().map_err(failed(operation))?);
        command.arg("keeper").arg(std::path::absolute(&self.0).map_err(failed(operation))?).current_dir("/");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(failed(operation))?;
        let pipes = child.stdin.take().zip(child.stdout.take().map(BufReader::new));
        let (mut orders, mut reports) = pipes.ok_or(io::ErrorKind::BrokenPipe).map_err(failed(operation))?;
        let mut hear = || {
            let mut line = String::new();
            reports.read_line(&mut line).map_err(failed(operation))?;
            match line.trim() {
                pause::DONE => Ok(()),
                "" => Err(RootlessError::Program("keeper", "it ended without a word".to_owned())),
                reason => Err(RootlessError::Program("keeper", reason.to_owned())),
            }
        };
        let pid = child.id().cast_signed();
        hear()?;
        map("newuidmap", pid, &uids)?;
        map("newgidmap", pid, &gids)?;
        writeln!(orders, "{}", pause::DONE).map_err(failed(operation))?;
        hear()?;
        process::pidfd(pid).map_err(failed(operation))
    }
}

/// The user is root inside, and the subordinate ids follow.
fn own_ids() -> Result<[Vec<namespace::IdRange>; 2]> {
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let ranges = |own: u32, file| {
        let more = ids::ranges_of(&uid.to_string(), (ids::USER_FILES.0, file))?;
        Ok::<_, RootlessError>(userns::stacked(std::iter::once((own, 1)).chain(more)))
    };
    Ok([ranges(uid, ids::USER_FILES.1)?, ranges(gid, ids::GROUP_FILES.1)?])
}

fn map(program: &'static str, pid: i32, ranges: &[namespace::IdRange]) -> Result<()> {
    let path = in_path(program).ok_or(RootlessError::Missing(program, "uidmap"))?;
    let numbers = ranges.iter().flat_map(|&range| <[u32; 3]>::from(range)).map(|number| number.to_string());
    let output = Command::new(path).arg(pid.to_string()).args(numbers).output();
    let output = output.map_err(failed(format!("run {program}")))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            Err(RootlessError::Program(program, String::from_utf8_lossy(&output.stderr).trim().to_owned()))
        }
    }
}

/// The topmost cgroup above this process that belongs to its user. Only version 2 can be delegated safely.
pub fn delegated_cgroup() -> Option<String> {
    let text = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = Path::new(text.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let is_ours = |group: &&Path| {
        let file = Path::new("/sys/fs/cgroup").join(group).join("cgroup.subtree_control");
        file.metadata().is_ok_and(|about| about.uid() == rustix::process::geteuid().as_raw())
    };
    Some(own.ancestors().take_while(is_ours).last()?.to_str()?.to_owned())
}

/// Finds a program in PATH. Also looks in /usr/sbin, which a service's PATH often lacks.
pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.map(|dir| dir.join(name)).find(|path| path.is_file())
}
