//! Runs a program with limits on its time and on the output that is kept.

use parking_lot::Mutex;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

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

/// Runs `command`, and returns whether it succeeded. The program is killed, and counts as failed, after
/// `timeout`. It is also killed if the future is dropped.
pub async fn run(command: &mut Command, timeout: Duration, stdout: &Tail, stderr: &Tail) -> io::Result<bool> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let finished = async {
        let (out, err) = (child.stdout.take(), child.stderr.take());
        tokio::try_join!(stderr.follow(err), stdout.follow(out), child.wait())
    };
    let Ok(finished) = tokio::time::timeout(timeout, finished).await else {
        stderr.push(format!("\ntimed out after {} seconds\n", timeout.as_secs()).as_bytes());
        return Ok(false);
    };
    Ok(finished?.2.success())
}
