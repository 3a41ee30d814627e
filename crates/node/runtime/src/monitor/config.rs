//! `monitor.json`: the engine's instructions for a monitor.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::plan::Overlay;

/// The whole task of one monitor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorConfig {
    /// Name of the container, or of the exec.
    pub id: String,
    /// Container or exec.
    pub kind: MonitorKind,
    /// Which OCI runtime does it.
    pub runtime: RuntimeChoice,
    /// Pseudo-terminal instead of three pipes.
    #[serde(default)]
    pub terminal: bool,
    /// Keep standard input open for clients. Otherwise it is /dev/null (or an idle terminal).
    #[serde(default)]
    pub open_stdin: bool,
    /// Close standard input when the first client that sent data disconnects.
    #[serde(default)]
    pub stdin_once: bool,
    /// Rows and columns of the terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_size: Option<(u16, u16)>,
    /// Where output is kept; none keeps nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogConfig>,
    /// Where output waits for a receiver, besides that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueConfig>,
    /// The file of the lease without which the container must not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<PathBuf>,
    /// How many listening sockets the monitor has inherited, from descriptor 3 on. It keeps them, and the container gets them
    /// too. Their names are in its variable `LISTEN_FDNAMES`.
    #[serde(default)]
    pub sockets: u16,
    /// The container is restored instead of started, by the command line of its runtime. It runs from its creation on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
}

/// A container that criu has written to files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The folder of the files.
    pub images: PathBuf,
    /// criu's executable.
    pub criu: PathBuf,
}

/// What the monitor stays with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MonitorKind {
    /// A container from a bundle.
    Container {
        /// Folder with `config.json`.
        bundle: PathBuf,
        /// Root file system that the monitor mounts; without it, the bundle's `root.path` is used as it is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rootfs: Option<Overlay>,
    },
    /// A process in a running container.
    Exec {
        /// The container.
        container: String,
        /// OCI process document.
        process: PathBuf,
    },
}

/// Which OCI runtime makes the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuntimeChoice {
    /// This one.
    Own {
        /// Where state is kept.
        root: PathBuf,
    },
    /// Another executable with runc's command line.
    External {
        /// The executable.
        path: PathBuf,
        /// Where it keeps its state.
        root: PathBuf,
        /// Pass `--systemd-cgroup`.
        #[serde(default)]
        systemd_cgroup: bool,
    },
}

/// Where the output goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogConfig {
    /// Docker's json-file format.
    JsonFile {
        /// The newest file; older ones are `path.1`, `path.2` and so on.
        path: PathBuf,
        /// Bytes after which the file is rotated; 0 means no limit.
        max_size: u64,
        /// Files kept, the newest included; 0 counts as 1.
        max_file: u32,
    },
}

/// The queue of lines for a receiver, see [`super::queue`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueConfig {
    /// Its folder, which exists.
    #[serde(rename = "folder")]
    pub dir: PathBuf,
    /// It is full if so many bytes wait.
    pub limit: u64,
    /// What happens then.
    pub when_full: WhenFull,
}

/// What happens to the output while a queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WhenFull {
    /// New lines are dropped and counted.
    Drop,
    /// It is not read, so the program waits.
    Wait,
}
