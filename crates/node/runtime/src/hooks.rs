//! OCI lifecycle hooks. Each hook receives the container's state on stdin.

use std::{
    io::{self, Seek, Write},
    os::fd::{AsFd, OwnedFd},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use gantry_linux::process;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{MemfdFlags, OFlags},
};

use crate::{
    error::{Error, Result},
    log,
    oci::{Hook, Hooks, State},
    protect,
};

/// Validates the hook configuration.
///
/// # Errors
///
/// Returns [`Error::Config`] if a hook has a relative path or a timeout of zero.
pub fn check(hooks: &Hooks) -> Result<()> {
    let points = [
        ("hooks.prestart", &hooks.prestart),
        ("hooks.createRuntime", &hooks.create_runtime),
        ("hooks.createContainer", &hooks.create_container),
        ("hooks.startContainer", &hooks.start_container),
        ("hooks.poststart", &hooks.poststart),
        ("hooks.poststop", &hooks.poststop),
    ];
    for (field, hook) in points.iter().flat_map(|(field, hooks)| hooks.iter().map(move |hook| (*field, hook)))
    {
        let refuse = |problem: String| Error::Config { field: field.to_owned(), problem };
        if !hook.path.is_absolute() {
            return Err(refuse(format!("{:?} is not an absolute path", hook.path)));
        }
        if hook.timeout == Some(0) {
            return Err(refuse(format!(
                "hook {}: the timeout must be greater than zero",
                hook.path.display()
            )));
        }
    }
    Ok(())
}

/// Runs hooks in order, stopping at the first failure. A hook without its own environment gets the runtime's.
///
/// # Errors
///
/// Returns [`Error::Hook`] if a hook cannot be started, exits unsuccessfully or times out.
pub fn run(point: &'static str, hooks: &[Hook], state: &State) -> Result<()> {
    hooks.iter().try_for_each(|hook| run_one(point, hook, state, None))
}

/// Runs hooks inside the container, like [`run`]. A hook without its own environment gets `env`.
///
/// # Errors
///
/// Returns [`Error::Hook`] if a hook cannot be started, exits unsuccessfully or times out.
pub fn run_inside(point: &'static str, hooks: &[Hook], state: &State, env: &[String]) -> Result<()> {
    hooks.iter().try_for_each(|hook| run_one(point, hook, state, Some(env)))
}

/// Runs all hooks even if some fail, as the specification requires for poststop. Returns the failures.
pub fn run_all(point: &'static str, hooks: &[Hook], state: &State) -> Vec<Error> {
    hooks.iter().filter_map(|hook| run_one(point, hook, state, None).err()).collect()
}

fn run_one(point: &'static str, hook: &Hook, state: &State, env: Option<&[String]>) -> Result<()> {
    let fail = |problem: String| Error::Hook { point, path: hook.path.clone(), problem };
    let failed = |error: io::Error| fail(error.to_string());
    log::debug(|| format!("running {point} hook {}", hook.path.display()));
    let mut command = Command::new(&hook.path);
    if let Some((name, args)) = hook.args.split_first() {
        std::os::unix::process::CommandExt::arg0(&mut command, name);
        command.args(args);
    }
    match if hook.env.is_empty() { env } else { Some(hook.env.as_slice()) } {
        Some(env) => command.env_clear().envs(env.iter().filter_map(|entry| entry.split_once('='))),
        // The hook may call gantry-runtime, which must not inherit this marker.
        None => command.env_remove(protect::PROTECTED_ENV),
    };
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command.stdin(state_file(state).map_err(failed)?);
    let mut child = process::with_fresh_signals(&mut command).spawn().map_err(failed)?;
    let deadline = hook.timeout.map(|seconds| Instant::now() + Duration::from_secs(u64::from(seconds)));
    let mut stderr = Vec::new();
    let ended = supervise(&mut child, deadline, &mut stderr);
    if !matches!(ended, Ok(Some(_))) {
        // The child has not been reaped, so its PID cannot have been reused.
        let _ = child.kill();
        let _ = child.wait();
    }
    let stderr = String::from_utf8_lossy(&stderr);
    let with_words = |text: String| match stderr.trim() {
        "" => text,
        words => format!("{text}: {words}"),
    };
    match ended.map_err(failed)? {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(fail(with_words(status.to_string()))),
        None => {
            let seconds = hook.timeout.unwrap_or_default();
            Err(fail(with_words(format!("timed out after {seconds}s"))))
        }
    }
}

/// Writes the container state to a memfd that serves as a hook's stdin. Writing to a pipe instead could block
/// if the hook never reads its stdin.
fn state_file(state: &State) -> io::Result<Stdio> {
    let fd = rustix::fs::memfd_create("state", MemfdFlags::CLOEXEC)?;
    let mut file = std::fs::File::from(fd);
    file.write_all(&serde_json::to_vec(state)?)?;
    file.rewind()?;
    Ok(Stdio::from(file))
}

/// Maximum number of bytes of a hook's stderr to include in an error.
const MAX_STDERR_LEN: usize = 4096;

/// Waits for a hook to exit while collecting its stderr in `shown`. Returns the exit status, or `None` on
/// timeout. If the hook leaves background processes running, does not wait for their output.
fn supervise(
    child: &mut Child,
    deadline: Option<Instant>,
    shown: &mut Vec<u8>,
) -> io::Result<Option<ExitStatus>> {
    let pidfd = process::pidfd(child.id().cast_signed())?;
    let mut stderr = child.stderr.take().map(OwnedFd::from);
    if let Some(stderr) = &stderr {
        rustix::fs::fcntl_setfl(stderr, OFlags::NONBLOCK)?;
    }
    loop {
        let timeout = deadline.map(|deadline| {
            let left = deadline.saturating_duration_since(Instant::now());
            Timespec {
                tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
                tv_nsec: left.subsec_nanos().into(),
            }
        });
        let mut fds = vec![PollFd::from_borrowed_fd(pidfd.as_fd(), PollFlags::IN)];
        fds.extend(stderr.as_ref().map(|fd| PollFd::new(fd, PollFlags::IN)));
        match poll(&mut fds, timeout.as_ref()) {
            Ok(0) => return Ok(None),
            Err(rustix::io::Errno::INTR) => continue,
            other => other?,
        };
        let ended = !fds[0].revents().is_empty();
        let open = stderr.as_ref().is_some_and(|stderr| read_stderr(stderr, shown));
        if !open {
            stderr = None;
        }
        if ended {
            return child.wait().map(Some);
        }
    }
}

/// Reads all available stderr output. Returns `false` at EOF.
fn read_stderr(stderr: &OwnedFd, shown: &mut Vec<u8>) -> bool {
    let mut buffer = [0_u8; MAX_STDERR_LEN];
    loop {
        match rustix::io::read(stderr, &mut buffer) {
            Ok(0) => return false,
            // Discard the excess but keep reading, so that the hook does not block.
            Ok(length) => shown.extend(&buffer[..length.min(MAX_STDERR_LEN - shown.len())]),
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::AGAIN) => return true,
            Err(_) => return false,
        }
    }
}
