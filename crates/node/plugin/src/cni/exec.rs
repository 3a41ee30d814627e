//! One run of a plugin's executable, with limits on its time and output.
//!
//! The plugin's standard input is the attachment's lock file, which contains the request. A `flock` belongs
//! to the open file, so the plugin keeps the lock if its caller dies. Otherwise the caller unlocks the file
//! as soon as the plugin exits, even if a background process has inherited it.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use serde::Deserialize;
use std::fs::{self, File, TryLockError};
use std::io::{self, PipeReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

/// The number of bytes that are kept of each output stream.
const MAX_OUTPUT: usize = 1 << 20;

/// The number of characters of a plugin's message that an error includes.
const MAX_MESSAGE: usize = 2000;

/// `flock` has no timeout, so a held lock is polled.
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Add,
    Del,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Add => "ADD",
            Self::Del => "DEL",
        }
    }
}

/// The reason why a plugin call failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The plugin returned an error object.
    #[error("{message} (code {code})")]
    Reported {
        /// The error code. The specification defines the codes below 100.
        code: u32,
        /// The plugin's message and details.
        message: String,
    },
    /// The plugin failed without an error object.
    #[error("{status}: {output:?}")]
    Exited {
        /// The plugin's exit status.
        status: ExitStatus,
        /// The start of the plugin's error output.
        output: String,
    },
    /// The plugin was killed after the timeout.
    #[error("timed out after {0:?}")]
    TimedOut(Duration),
    /// The plugin was killed because it printed too much.
    #[error("the result is larger than {MAX_OUTPUT} bytes")]
    TooLarge,
    /// The plugin succeeded but did not print a JSON object.
    #[error("invalid result")]
    InvalidResult(#[source] serde_json::Error),
    /// The lock file cannot be locked or written.
    #[error("failed to write the request to {0}")]
    Lock(PathBuf, #[source] io::Error),
    /// The plugin cannot be started or observed.
    #[error("failed to run the executable")]
    Run(#[from] io::Error),
}

/// The file with a plugin's request. Dropping it releases the lock.
struct Input(File);

impl Input {
    /// Locks `path`, waiting up to `timeout` for a plugin whose caller has died.
    fn lock(path: &Path, timeout: Duration) -> io::Result<Self> {
        let open =
            || File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        let (mut file, start) = (open()?, Instant::now());
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self(file)),
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if start.elapsed() < timeout => {
                    std::thread::sleep(LOCK_INTERVAL)
                }
                Err(TryLockError::WouldBlock) => break,
            }
        }
        kill_orphan(&file)?;
        // A background process may hold the old file forever.
        fs::remove_file(path)?;
        file = open()?;
        file.try_lock()?;
        Ok(Self(file))
    }

    fn fill(self, request: &[u8]) -> io::Result<Self> {
        self.0.set_len(0)?;
        self.0.write_all_at(request, 0)?;
        Ok(self)
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        // If this fails, the next call waits for the timeout at worst.
        let _ = self.0.unlock();
    }
}

/// Kills the plugin that has `lock` as its standard input, so that it cannot acquire anything after `DEL`.
fn kill_orphan(lock: &File) -> io::Result<()> {
    let (name, lock) = (fs::read_link(format!("/proc/self/fd/{}", lock.as_raw_fd()))?, lock.metadata()?);
    for process in fs::read_dir("/proc")?.flatten() {
        let pid = process.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        let input = process.path().join("fd/0");
        // Compare the name first, because `stat` can block on the file system of an unrelated process.
        if let Some(pid) = pid
            && fs::read_link(&input).is_ok_and(|other| other == name)
            && fs::metadata(&input).is_ok_and(|it| (it.dev(), it.ino()) == (lock.dev(), lock.ino()))
        {
            // This fails for a process that does not lead a group, which cannot be the plugin.
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
    Ok(())
}

/// Runs a plugin and returns its standard output.
pub(super) fn run(
    mut command: Command,
    operation: Operation,
    request: &[u8],
    lock: &Path,
    timeout: Duration,
) -> Result<Vec<u8>, Failure> {
    let input = match Input::lock(lock, timeout).and_then(|input| input.fill(request)) {
        Ok(input) => input,
        // Cleanup must also work on a full disk, and after a reboot has removed the directory.
        Err(_) if operation == Operation::Del => {
            let memory = memfd_create("cni-request", MemfdFlags::CLOEXEC).map_err(io::Error::from)?;
            Input(memory.into()).fill(request)?
        }
        Err(error) => return Err(Failure::Lock(lock.to_owned(), error)),
    };
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (io::pipe()?, io::pipe()?);
    let mut outputs = [Output::new(stdout)?, Output::new(stderr)?];
    command.stdin(input.0.try_clone()?).stdout(stdout_writer).stderr(stderr_writer).process_group(0);
    let mut child = command.spawn()?;
    drop(command);
    let pid = Pid::from_child(&child);
    if let Err(failure) = collect(pid, &mut outputs, timeout) {
        // The child has not been reaped, so its ID still identifies the group.
        let _ = kill_process_group(pid, Signal::KILL);
        // A process in uninterruptible sleep must not block the caller. It keeps the lock until it is gone.
        let _ = std::thread::Builder::new().spawn(move || {
            let _ = child.wait();
            drop(input);
        });
        return Err(failure);
    }
    let status = child.wait()?;
    let [stdout, stderr] = outputs.map(|output| output.bytes);
    if status.success() { Ok(stdout) } else { Err(explain(status, &stdout, &stderr)) }
}

/// Reads the output until the plugin exits. Background processes may keep the pipes open for longer.
fn collect(pid: Pid, outputs: &mut [Output; 2], timeout: Duration) -> Result<(), Failure> {
    let process = pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from)?;
    let start = Instant::now();
    loop {
        let left = timeout.checked_sub(start.elapsed()).ok_or(Failure::TimedOut(timeout))?;
        let pipes = outputs.iter().filter(|it| it.is_open).map(|it| PollFd::new(&it.pipe, PollFlags::IN));
        let mut watched: Vec<PollFd<'_>> =
            std::iter::once(PollFd::new(&process, PollFlags::IN)).chain(pipes).collect();
        match poll(&mut watched, Timespec::try_from(left).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(Failure::Run(errno.into())),
        }
        let has_exited = !watched[0].revents().is_empty();
        outputs.iter_mut().try_for_each(Output::read)?;
        if outputs[0].bytes.len() > MAX_OUTPUT {
            return Err(Failure::TooLarge);
        }
        outputs[1].bytes.truncate(MAX_OUTPUT);
        if has_exited {
            return Ok(());
        }
    }
}

/// One of a plugin's output streams.
struct Output {
    pipe: PipeReader,
    bytes: Vec<u8>,
    is_open: bool,
}

impl Output {
    fn new(pipe: PipeReader) -> io::Result<Self> {
        ioctl_fionbio(&pipe, true)?;
        Ok(Self { pipe, bytes: Vec::new(), is_open: true })
    }

    /// Reads the available bytes, but at most [`MAX_OUTPUT`].
    fn read(&mut self) -> io::Result<()> {
        match (&self.pipe).take(MAX_OUTPUT as u64).read_to_end(&mut self.bytes) {
            Ok(count) => self.is_open = count == MAX_OUTPUT,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn explain(status: ExitStatus, stdout: &[u8], stderr: &[u8]) -> Failure {
    #[derive(Deserialize)]
    struct Reported {
        #[serde(default)]
        code: u32,
        msg: String,
        #[serde(default)]
        details: String,
    }
    let shorten = |text: &str| text.trim().chars().take(MAX_MESSAGE).collect::<String>();
    match serde_json::from_slice::<Reported>(stdout) {
        Ok(Reported { code, msg, details }) => {
            let message = if details.is_empty() { msg } else { format!("{msg}: {details}") };
            Failure::Reported { code, message: shorten(&message) }
        }
        Err(_) => {
            let output = if stderr.is_empty() { stdout } else { stderr };
            Failure::Exited { status, output: shorten(&String::from_utf8_lossy(output)) }
        }
    }
}
