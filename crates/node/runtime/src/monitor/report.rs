//! A monitor's reports: one JSON line for each step on its standard output, and `exit.json` at the end.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{EXIT_FILE, Failure};
use crate::error::LEASE_EXPIRED;

/// A line that the monitor writes to its standard output.
///
/// Container: `created`, and after the start order `started`. Exec: `started` with the process id. Each may
/// be `failed` instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The container exists and waits for the start order.
    Created {
        /// Its init process, in the monitor's pid namespace.
        pid: i32,
    },
    /// The process runs.
    Started {
        /// Present for an exec.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pid: Option<i32>,
    },
    /// Nothing runs and nothing is left.
    Failed(Failure),
}

/// The line that says that the configuration is there, on the standard input of a monitor that was started before.
pub const CONFIGURED: &str = "configured\n";
/// The line that orders the start, on the monitor's standard input.
pub const START_COMMAND: &str = "start\n";

/// How a container or an exec ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// Exit code; 128 + signal if a signal ended it.
    pub exit_code: i32,
    /// The signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// The kernel killed a process in it because memory ran out.
    #[serde(default)]
    pub oom_killed: bool,
    /// RFC 3339 with nanoseconds.
    pub started_at: String,
    /// RFC 3339 with nanoseconds.
    pub finished_at: String,
    /// Log lines that could not be written (disk full).
    #[serde(default)]
    pub dropped_log_lines: u64,
    /// Lines for a receiver that were dropped at the end, when there was no room even to note that in the queue.
    #[serde(default, rename = "untold_log_lines")]
    pub unreported_log_lines: u64,
    /// Why the end could not be handled properly, such as a failed clean-up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Read it with [`ExitStatus::has_lost_lease`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lease_expired: bool,
}

/// `exit.json` could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ExitStatusError {
    /// The file cannot be read.
    #[error("read exit status {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The file is not an exit status.
    #[error("parse exit status {path}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: serde_json::Error,
    },
}

/// Whether an error says that the lease has run out. The previous release wrote only this text, and no field.
pub fn mentions_lost_lease(error: &str) -> bool {
    error.ends_with(LEASE_EXPIRED)
}

impl ExitStatus {
    /// Whether it was killed, or could not start, because its lease had run out.
    pub fn has_lost_lease(&self) -> bool {
        // Monitors of the previous release outlive an upgrade.
        self.lease_expired || self.error.as_deref().is_some_and(mentions_lost_lease)
    }

    /// Reads the exit status from a monitor's folder; none while it runs (or if its monitor was killed).
    pub fn read(dir: &Path) -> Result<Option<ExitStatus>, ExitStatusError> {
        let path = dir.join(EXIT_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|source| ExitStatusError::Parse { path, source }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(ExitStatusError::Read { path, source }),
        }
    }
}

impl Report {
    /// The line, with its newline.
    pub fn to_line(&self) -> String {
        let mut line = serde_json::to_string(self).unwrap_or_else(|_| "{}".to_owned());
        line.push('\n');
        line
    }

    /// Reads a line.
    pub fn from_line(line: &str) -> Result<Report, serde_json::Error> {
        serde_json::from_str(line.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_the_lines_of_the_contract() {
        assert_eq!(Report::Created { pid: 1234 }.to_line(), "{\"created\":{\"pid\":1234}}\n");
        assert_eq!(Report::Started { pid: None }.to_line(), "{\"started\":{}}\n");
        let failed = Report::from_line("{\"failed\":{\"message\":\"m\",\"exit_code\":127}}\n").unwrap();
        assert_eq!(failed, Report::Failed(Failure::new("m", 127)));
    }

    #[test]
    fn the_exit_status_of_this_release_is_read() {
        let status =
            ExitStatus::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release")).unwrap().unwrap();
        assert_eq!((status.exit_code, status.signal), (137, Some(9)));
        assert!(!status.has_lost_lease());
        let error = Some(format!("start the program: {LEASE_EXPIRED}"));
        assert!(ExitStatus { error, ..status }.has_lost_lease());
    }
}
