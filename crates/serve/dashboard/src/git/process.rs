//! Runs a program with limits on its time and on the output that is kept.

use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

/// The result of a program.
pub struct Output {
    pub is_success: bool,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `command`, and keeps the last `limit` bytes of each stream. The program is killed, and counts as
/// failed, after `timeout`. It is also killed if the future is dropped.
pub async fn run(command: &mut Command, timeout: Duration, limit: usize) -> io::Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let finished = async {
        let (out, err) = (child.stdout.take(), child.stderr.take());
        tokio::try_join!(tail(out, &mut stdout, limit), tail(err, &mut stderr, limit), child.wait())
    };
    let is_success = match tokio::time::timeout(timeout, finished).await {
        Ok(finished) => finished?.2.success(),
        Err(_) => {
            stderr.extend(format!("\ntimed out after {} seconds\n", timeout.as_secs()).bytes());
            false
        }
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Output { is_success, stdout: text(&stdout), stderr: text(&stderr) })
}

async fn tail(stream: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>, limit: usize) -> io::Result<()> {
    let Some(mut stream) = stream else { return Ok(()) };
    while stream.read_buf(kept).await? > 0 {
        kept.drain(..kept.len().saturating_sub(limit));
    }
    Ok(())
}
