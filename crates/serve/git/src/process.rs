//! Runs a program with limits on its time and on the output that is kept.

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

/// The time limit for one download from a repository.
pub const FETCH_TIMEOUT: Duration = Duration::from_mins(10);
/// The number of bytes of a program's standard error that are kept.
const MAX_ERRORS: usize = 1 << 20;

/// The end of a program's output. It can be read while the program runs.
pub struct Tail {
    bytes: Mutex<Vec<u8>>,
    limit: usize,
}

impl Tail {
    /// Creates a buffer for the last `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { bytes: Mutex::default(), limit }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock()).into_owned()
    }

    pub fn push(&self, chunk: &[u8]) {
        let mut bytes = self.bytes.lock();
        bytes.extend_from_slice(chunk);
        let excess = bytes.len().saturating_sub(self.limit);
        bytes.drain(..excess);
    }

    async fn follow(&self, stream: Option<impl AsyncRead + Unpin>) -> io::Result<()> {
        let Some(mut stream) = stream else { return Ok(()) };
        let mut chunk = Vec::with_capacity(16 << 10);
        while stream.read_buf(&mut chunk).await? > 0 {
            self.push(&chunk);
            chunk.clear();
        }
        Ok(())
    }
}

/// How a program has ended.
pub enum Exit {
    /// It has succeeded with this output.
    Success(Vec<u8>),
    /// It has failed or timed out, and the end of its errors is this.
    Failure(String),
    /// Its output has exceeded the limit.
    TooLong,
}

/// Kills a process group when it is dropped. `git` leaves the network to helpers that would outlive it.
struct GroupGuard(Option<Pid>);

impl Drop for GroupGuard {
    fn drop(&mut self) {
        // The group may be empty already.
        self.0.into_iter().for_each(|group| _ = kill_process_group(group, Signal::KILL));
    }
}

/// Runs `command`. It is killed with its children after `timeout`, after more than `limit` bytes of output,
/// and if the future is dropped.
pub async fn run(command: &mut Command, timeout: Duration, limit: u64) -> io::Result<Exit> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let (mut child, errors) = (command.process_group(0).spawn()?, Tail::new(MAX_ERRORS));
    let group = GroupGuard(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let read = async {
        let mut output = Vec::new();
        if let Some(stdout) = stdout {
            stdout.take(limit + 1).read_to_end(&mut output).await?;
        }
        // Too much output drops the guard.
        let mut group = (output.len() as u64 <= limit).then_some(group);
        let status = child.wait().await?;
        // The ID may now be given to another process.
        group.iter_mut().for_each(|group| group.0 = None);
        Ok((output, status))
    };
    let finished = async { tokio::try_join!(read, errors.follow(stderr)) };
    let Ok(finished) = tokio::time::timeout(timeout, finished).await else {
        return Ok(Exit::Failure(format!("timed out after {} seconds", timeout.as_secs())));
    };
    Ok(match finished?.0 {
        (output, _) if output.len() as u64 > limit => Exit::TooLong,
        (output, status) if status.success() => Exit::Success(output),
        _ => Exit::Failure(errors.text()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn children_are_killed_too() {
        // The errors end only when the child has closed them.
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 100 & echo too long; wait"]);
        assert!(matches!(run(&mut command, Duration::from_secs(60), 3).await, Ok(Exit::TooLong)));
    }
}
