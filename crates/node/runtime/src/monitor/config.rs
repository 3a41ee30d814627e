//! `monitor.json`: the configuration that the engine writes for a monitor.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::plan::Overlay;

/// Configuration of one monitor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorConfig {
    /// Container or exec ID.
    pub id: String,
    /// The container or exec to supervise.
    pub kind: MonitorKind,
    /// The OCI runtime to use.
    pub runtime: RuntimeChoice,
    /// Whether to allocate a PTY instead of three pipes.
    #[serde(default)]
    pub terminal: bool,
    /// Whether attached clients can write to the process's standard input. If `false`, a process without a
    /// terminal reads from /dev/null, and a process with a terminal receives no input.
    #[serde(default)]
    pub open_stdin: bool,
    /// Whether to close the container's stdin when the first client that sent input disconnects.
    #[serde(default)]
    pub stdin_once: bool,
    /// Rows and columns of the terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_size: Option<(u16, u16)>,
    /// Log destination, or `None` to disable the log file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogConfig>,
    /// Optional on-disk queue that also receives the output, for log forwarding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueConfig>,
    /// Path of the node's lease file. If set, the container may run only while the lease is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<PathBuf>,
    /// Number of listening sockets that the monitor inherits, starting at file descriptor 3. The monitor
    /// keeps the sockets open and passes them to the container. The environment variable `LISTEN_FDNAMES`
    /// lists the socket names.
    #[serde(default)]
    pub sockets: u16,
    /// Checkpoint to restore with the runtime's `restore` command. A restored container runs as soon as it is
    /// created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
}

/// A CRIU checkpoint to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Directory that holds the checkpoint images.
    pub images: PathBuf,
    /// Path of the CRIU executable.
    pub criu: PathBuf,
}

/// The kind of process that a monitor supervises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MonitorKind {
    /// A container from a bundle.
    Container {
        /// Bundle directory, which contains `config.json`.
        bundle: PathBuf,
        /// Overlay to mount as the rootfs. If `None`, the bundle's `root.path` is used directly.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rootfs: Option<Overlay>,
    },
    /// A process in a running container.
    Exec {
        /// ID of the target container.
        container: String,
        /// Path of the OCI process JSON file.
        process: PathBuf,
        /// Whether an external runtime runs the container in a sandbox. See [`super::is_sandboxed`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_sandboxed: bool,
    },
}

/// The OCI runtime that creates the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuntimeChoice {
    /// The built-in runtime, running inside the monitor process.
    Own {
        /// The runtime's state directory.
        root: PathBuf,
        /// Create the container's cgroup as a systemd scope.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        systemd_cgroup: bool,
    },
    /// An external runtime with a runc-compatible CLI.
    External {
        /// Path of the runtime executable.
        path: PathBuf,
        /// The runtime's state directory (`--root`).
        root: PathBuf,
        /// Pass `--systemd-cgroup`.
        #[serde(default)]
        systemd_cgroup: bool,
    },
}

/// Format and location of the container's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogConfig {
    /// Docker's json-file format.
    JsonFile {
        /// Path of the current log file. Rotated files are `path.1`, `path.2` and so on.
        path: PathBuf,
        /// Bytes after which the file is rotated; 0 means no limit.
        max_size: u64,
        /// Number of files to keep, including the current one. 0 is treated as 1.
        max_file: u32,
    },
    /// The format of Kubernetes' CRI. The kubelet rotates the file.
    Cri {
        /// Path of the log file.
        path: PathBuf,
    },
}

/// Configuration of the log forwarding queue. See [`super::queue`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueConfig {
    /// Queue directory, which must already exist.
    pub dir: PathBuf,
    /// Number of unconsumed bytes at which the queue is full.
    pub limit: u64,
    /// Behavior when the queue is full.
    pub when_full: WhenFull,
}

/// Handling of container output while the queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WhenFull {
    /// New lines are dropped and counted.
    Drop,
    /// The monitor stops reading output, which blocks the container's writes.
    Wait,
}
