//! Rootless mode: the daemon runs as root inside a user namespace, with its own mount namespace.
//!
//! The [`pause`] process holds both namespaces, so a restarted daemon can rejoin them and find its
//! containers. The daemon stays in the host's network namespace to reach registries and bind ports. Bridges
//! and firewall rules live in a separate network namespace, which pasta connects to the host.

pub mod pause;

use gantry_engine::ids;
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::{process, userns};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An error from setting up rootless mode.
#[derive(Debug, thiserror::Error)]
pub enum RootlessError {
    /// The user has no subordinate ID ranges.
    #[error(transparent)]
    Ids(#[from] gantry_engine::Error),
    /// A required executable is missing. The fields are the executable's name and the Debian package that
    /// provides it.
    #[error("{0} is not in PATH. Install the Debian package {1}")]
    Missing(&'static str, &'static str),
    /// A helper process failed. Contains its name and error message.
    #[error("{0}: {1}")]
    Program(&'static str, String),
    /// Another user can modify the state directory. That user could trick the daemon into joining the user's
    /// own namespaces.
    #[error("cannot use {}: the directory must be owned by the current user and must not be writable by other users", .0.display())]
    Foreign(PathBuf),
    /// A system call or file operation failed.
    #[error("failed to {operation}")]
    System {
        /// The failed operation.
        operation: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

type Result<T> = std::result::Result<T, RootlessError>;

fn failed<E: Into<io::Error>>(operation: impl Into<String>) -> impl FnOnce(E) -> RootlessError {
    move |source| RootlessError::System { operation: operation.into(), source: source.into() }
}

/// The state directory of the pause process.
#[derive(Debug, Clone)]
pub struct PauseDir(PathBuf);

impl PauseDir {
    /// Returns the pause directory under `run_root`.
    pub fn new(run_root: &Path) -> Self {
        Self(run_root.join("rootless"))
    }

    /// Returns the mount point of the node's network namespace.
    pub fn netns(&self) -> PathBuf {
        self.0.join("netns")
    }

    /// Returns the file that holds the pause process's PID and start time. The process exits when the file is
    /// removed.
    fn pid_file(&self) -> PathBuf {
        self.0.join("keeper")
    }

    /// Returns the PID file that pasta writes once it is ready.
    fn pasta(&self) -> PathBuf {
        self.0.join("pasta.pid")
    }

    fn log(&self) -> PathBuf {
        self.0.join("pasta.log")
    }

    /// If pasta is not running, returns a warning that containers have no outbound connectivity.
    pub fn network_problem(&self) -> Option<String> {
        let is_ready = self.pasta().metadata().is_ok_and(|file| file.len() > 0);
        (!is_ready).then(|| {
            format!(
                "pasta is not running, so containers have no outbound connectivity. For details, see the \
                 log file {}",
                self.log().display()
            )
        })
    }

    /// Removes the PID file, which causes the pause process to exit.
    pub fn stop_pause_process(&self) {
        // If this fails, the next daemon reuses the pause process.
        let _ = std::fs::remove_file(self.pid_file());
    }

    fn pause_process(&self) -> Option<(i32, OwnedFd)> {
        let note = std::fs::read_to_string(self.pid_file()).ok()?;
        let (pid, started) = note.split_once(' ')?;
        let pid = pid.parse().ok()?;
        let pidfd = process::pidfd(pid).ok()?;
        // A zombie has no mount namespace, so this also detects an exited but unreaped process.
        let is_it = process::start_time(pid) == started.parse().ok()
            && namespace::inode(pid, Namespaces::MOUNT).is_ok();
        is_it.then_some((pid, pidfd))
    }

    /// Creates the directory and locks it until the returned file is dropped.
    fn lock(&self) -> Result<std::fs::File> {
        let operation = || format!("create the directory {}", self.0.display());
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

    /// Joins the user and mount namespaces of the pause process, which is started first if it is not running.
    /// The calling process must be single-threaded.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created or is insecure, the user has no subordinate IDs, a required
    /// executable (`pasta`, `newuidmap` or `newgidmap`) is missing, or the namespaces cannot be set up or
    /// joined.
    pub fn enter(&self) -> Result<()> {
        let _alone = self.lock()?;
        let pause_process = match self.pause_process() {
            Some((_, pidfd)) => pidfd,
            None => self.start_pause_process()?,
        };
        let here = std::env::current_dir();
        namespace::join(pause_process, Namespaces::USER | Namespaces::MOUNT)
            .map_err(failed("join the namespaces of the pause process"))?;
        // Joining a mount namespace resets the working directory to `/`. Failing to restore it only affects
        // relative paths.
        let _ = here.and_then(std::env::set_current_dir);
        Ok(())
    }

    fn start_pause_process(&self) -> Result<OwnedFd> {
        let [uids, gids] = own_ids()?;
        in_path("pasta").ok_or(RootlessError::Missing("pasta", "passt"))?;
        let operation = "start the pause process";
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
                "" => Err(RootlessError::Program("keeper", "exited unexpectedly".to_owned())),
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

/// Returns the UID and GID mappings for the user namespace. ID 0 maps to the current user, and IDs from 1 map
/// to the user's subordinate ranges.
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

/// Returns the cgroup delegated to the current user. Of the user's cgroups that contain this process, the
/// delegated cgroup is the one closest to the root. Requires cgroup v2, because v1 cannot be delegated
/// safely.
pub fn delegated_cgroup() -> Option<String> {
    let text = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = Path::new(text.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let is_ours = |group: &&Path| {
        let file = Path::new("/sys/fs/cgroup").join(group).join("cgroup.subtree_control");
        file.metadata().is_ok_and(|about| about.uid() == rustix::process::geteuid().as_raw())
    };
    Some(own.ancestors().take_while(is_ours).last()?.to_str()?.to_owned())
}

/// Searches `PATH` and then `/usr/sbin` for an executable. `/usr/sbin` is searched explicitly because the
/// `PATH` of a system service often omits that directory.
pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.map(|dir| dir.join(name)).find(|path| path.is_file())
}
