//! Reports from the monitor to the engine: one JSON line on stdout per lifecycle step, and `exit.json` on
//! exit.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{EXIT_FILE, Failure};

/// A status line that the monitor writes to stdout.
///
/// The monitor first reports `created`. After the engine sends the start command, the monitor reports
/// `started`. For an exec, `started` includes the PID. If either step fails, the monitor reports `failed`
/// instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The container has been created and is waiting for the start command.
    Created {
        /// PID of the init process in the monitor's PID namespace.
        pid: i32,
    },
    /// The process is running.
    Started {
        /// PID of the process. Set only for an exec.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pid: Option<i32>,
    },
    /// Creation or start failed, and the monitor has cleaned up.
    Failed(Failure),
}

/// The line that the engine sends to the monitor's stdin after writing the monitor's configuration. Only a
/// monitor started with `--early` waits for this line.
pub const CONFIGURED: &str = "configured\n";
/// Line sent to the monitor's stdin to start the process.
pub const START_COMMAND: &str = "start\n";

/// The exit status of a container or exec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// Exit code, or 128 plus the signal number if the process was killed by a signal.
    pub exit_code: i32,
    /// The signal that killed the process, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Whether the OOM killer killed any process in the container.
    #[serde(default)]
    pub oom_killed: bool,
    /// Start time in RFC 3339 format with nanoseconds.
    pub started_at: String,
    /// Exit time in RFC 3339 format with nanoseconds.
    pub finished_at: String,
    /// Number of log lines that could not be written, for example because the disk was full.
    #[serde(default)]
    pub dropped_log_lines: u64,
    /// Number of dropped log lines that the daemon has not yet been told about. The monitor normally reports
    /// drops by writing a record to the forwarding queue. This field counts the lines for which that write
    /// failed.
    #[serde(default)]
    pub unreported_log_lines: u64,
    /// Error from a failed start, an expired lease or a failed cleanup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the container was killed or failed to start because the node's lease expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lease_expired: bool,
}

/// `exit.json` could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ExitStatusError {
    /// The file cannot be read.
    #[error("failed to read exit status {path}")]
    Read {
        /// Path of the exit status file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file does not contain a valid exit status.
    #[error("failed to parse exit status {path}")]
    Parse {
        /// Path of the exit status file.
        path: PathBuf,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
}

impl ExitStatus {
    /// Reads `exit.json` from a monitor directory. Returns `None` if the process is still running or its
    /// monitor was killed.
    ///
    /// # Errors
    ///
    /// Fails if the file exists but is unreadable or malformed.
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
    /// Serializes the report as a newline-terminated JSON line.
    pub fn to_line(&self) -> String {
        let mut line = serde_json::to_string(self).unwrap_or_else(|_| "{}".to_owned());
        line.push('\n');
        line
    }

    /// Parses one line of a monitor's output.
    ///
    /// # Errors
    ///
    /// Fails if the line is not a valid JSON report.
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
        assert!(!status.lease_expired);
    }
}
