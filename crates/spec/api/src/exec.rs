//! Types for the exec endpoints, which run additional processes in a container.

use gantry_model::nullable;
use serde::{Deserialize, Serialize};

/// Body of `POST /containers/{id}/exec`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecCreateBody {
    /// User as `user[:group]`; empty means the container's user.
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// Whether to run with all capabilities.
    #[serde(deserialize_with = "nullable")]
    pub privileged: bool,
    /// Whether to allocate a pseudo-terminal.
    #[serde(deserialize_with = "nullable")]
    pub tty: bool,
    /// Rows and columns of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<[u16; 2]>,
    /// Whether to attach to stdin.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdin: bool,
    /// Whether to attach to stderr.
    #[serde(deserialize_with = "nullable")]
    pub attach_stderr: bool,
    /// Whether to attach to stdout.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdout: bool,
    /// Whether to run in the background without attaching.
    #[serde(deserialize_with = "nullable")]
    pub detach: bool,
    /// Key sequence for detaching.
    #[serde(deserialize_with = "nullable")]
    pub detach_keys: String,
    /// Environment variables as `KEY=value`.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// Working directory; empty means the container's.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// Command and arguments.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
}

/// Body of `POST /exec/{id}/start`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecStartBody {
    /// Whether to run in the background without attaching.
    #[serde(deserialize_with = "nullable")]
    pub detach: bool,
    /// Whether the client uses a terminal.
    #[serde(deserialize_with = "nullable")]
    pub tty: bool,
    /// Rows and columns of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<[u16; 2]>,
}

/// Response of `GET /exec/{id}/json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecInspect {
    /// Exec ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether the process is running.
    #[serde(rename = "Running")]
    pub running: bool,
    /// Exit code; null while the process is running.
    #[serde(rename = "ExitCode")]
    pub exit_code: Option<i64>,
    /// Command and process settings.
    #[serde(rename = "ProcessConfig")]
    pub process_config: ExecProcess,
    /// Whether stdin is attached.
    #[serde(rename = "OpenStdin")]
    pub open_stdin: bool,
    /// Whether stderr is attached.
    #[serde(rename = "OpenStderr")]
    pub open_stderr: bool,
    /// Whether stdout is attached.
    #[serde(rename = "OpenStdout")]
    pub open_stdout: bool,
    /// Whether the exec instance can no longer be started.
    #[serde(rename = "CanRemove")]
    pub can_remove: bool,
    /// Container ID.
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    /// Key sequence for detaching.
    #[serde(rename = "DetachKeys")]
    pub detach_keys: String,
    /// Host PID; 0 if there is no process.
    #[serde(rename = "Pid")]
    pub pid: i64,
}

/// The process settings of an exec instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecProcess {
    /// Whether the process has a pseudo-terminal.
    pub tty: bool,
    /// Executable to run.
    pub entrypoint: String,
    /// Arguments to the executable.
    pub arguments: Vec<String>,
    /// Whether the process has all capabilities.
    pub privileged: bool,
    /// Requested user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
}
