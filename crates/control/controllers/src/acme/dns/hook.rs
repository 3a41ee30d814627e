//! The exec hook, which is called like the program of lego's `exec` provider.

use super::{Action, DnsError};
use crate::process_group::ProcessGroup;
use gantry_resources::certificate::ChallengeRecord;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the hook. Its standard error is the daemon's.
pub(super) async fn run(program: &Path, action: Action, record: &ChallengeRecord) -> Result<(), DnsError> {
    let verb = match action {
        Action::Present => "present",
        Action::CleanUp => "cleanup",
    };
    let mut command = Command::new(program);
    command.arg(verb).arg(&record.name).arg(&record.value);
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null());
    run_within(command, TIMEOUT).await.map_err(|error| DnsError::Hook(verb, record.name.clone(), error))
}

async fn run_within(mut command: Command, timeout: Duration) -> io::Result<()> {
    let mut group = ProcessGroup::spawn(&mut command)?;
    let status = tokio::time::timeout(timeout, group.0.wait()).await??;
    if status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{status}. Its error output is in the leader's daemon log")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hook_that_hangs_is_killed_with_its_children() {
        let (reader, writer) = io::pipe().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "(sleep 20; echo survived) & wait"]).stdout(writer);
        let error = run_within(command, Duration::from_millis(200)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(io::read_to_string(reader).unwrap(), "");
    }
}
