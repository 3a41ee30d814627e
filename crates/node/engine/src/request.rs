//! Request and result types for engine operations.

use crate::view::{ContainerView, StateView};
use bytes::Bytes;
pub use gantry_images::ChangeKind;
pub use gantry_model::container::LogOptions;
use gantry_model::container::{ProcessConfig, Resources, RestartPolicy, Spec, StopTimeout};
use gantry_model::digest::ImageId;
use gantry_model::endpoint::EndpointSpec;
use gantry_model::id::{ContainerId, ExecId};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::pin::Pin;
use tokio::io::AsyncWrite;

/// List filters as in the Docker API, mapping each key to its accepted values.
pub type Filters = BTreeMap<String, Vec<String>>;

/// A boxed stream whose items can fail with an engine error.
pub type ResultStream<T> = Pin<Box<dyn futures_util::Stream<Item = crate::error::Result<T>> + Send>>;

/// A request to create a container.
#[derive(Debug, Clone, Default)]
pub struct CreateRequest {
    /// Container name. `None` generates one.
    pub name: Option<String>,
    /// Container spec, not yet merged with the image configuration.
    pub spec: Spec,
    /// Endpoint settings by network name or ID. The spec's primary network may be omitted.
    pub networks: BTreeMap<String, EndpointSpec>,
    /// If set, the ID of the image to use. The ID takes precedence over the image name in the spec, because
    /// the name may now refer to a different image.
    pub image_id: Option<String>,
    /// Image platform as `os/arch[/variant]`. `None` selects the host platform.
    pub platform: Option<String>,
    /// Gives the container's anonymous volumes stable names, so that a replacement container reuses the same
    /// volumes. Also applies to the volumes that the image declares.
    pub anonymous_volumes: Option<gantry_model::task_volume::AnonymousVolumes>,
    /// Files to inject from a tmpfs, such as swarm secrets and configs.
    pub files: Vec<InjectedFile>,
}

/// A request to import a container from another engine.
#[derive(Debug, Clone)]
pub struct ImportRequest {
    /// Container ID, which is preserved.
    pub id: ContainerId,
    /// Container name.
    pub name: String,
    /// Original creation time.
    pub created: Timestamp,
    /// ID of the container's image in the local store.
    pub image_id: ImageId,
    /// Container spec, already merged with the image configuration.
    pub spec: Spec,
    /// Endpoint settings by network name.
    pub networks: BTreeMap<String, EndpointSpec>,
    /// Most recent addresses by network name. They are reused if available.
    pub addresses: BTreeMap<String, Vec<std::net::IpAddr>>,
    /// Volume names by mount destination.
    pub volumes: BTreeMap<String, String>,
    /// State after the last run. The status must be `created` or `exited`.
    pub state: StateView,
    /// The overlayfs upper directory to copy as the writable layer, if any.
    pub upper: Option<std::path::PathBuf>,
}

/// A file mounted into a container from a tmpfs. It is never written to a layer or log.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct InjectedFile {
    /// Absolute path in the container. A path ending in `/.` creates an empty directory.
    pub path: String,
    /// File contents.
    pub data: Vec<u8>,
    /// Owner UID.
    pub uid: u32,
    /// Owner GID.
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

impl std::fmt::Debug for InjectedFile {
    // The data is not printed, because it may be a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InjectedFile")
            .field("path", &self.path)
            .field("bytes", &self.data.len())
            .finish_non_exhaustive()
    }
}

/// The result of creating a container.
#[derive(Debug, Clone)]
pub struct CreateResult {
    /// ID of the new container.
    pub id: ContainerId,
    /// User-facing warnings about ignored or adjusted settings.
    pub warnings: Vec<String>,
}

/// The container state to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WaitCondition {
    /// The container is not running. Completes immediately if it is already stopped.
    #[default]
    NotRunning,
    /// The container's next exit.
    NextExit,
    /// The container was removed.
    Removed,
}

/// A container's exit status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// Exit code of the process, or 128 plus the signal number if it was killed by a signal.
    pub code: i32,
    /// Error message if the container could not be started or removed.
    pub error: Option<String>,
}

/// Options for removing a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    /// Whether to kill the container if it is running.
    pub force: bool,
    /// Whether to also remove the container's anonymous volumes.
    pub volumes: bool,
    /// Whether to remove the named legacy link instead of the container (`docker rm --link`).
    pub link: bool,
}

/// A request to update a container's resource limits, restart policy or stop timeout.
#[derive(Debug, Clone, Default)]
pub struct UpdateRequest {
    /// New resource limits. Fields that are zero or `None` stay unchanged.
    pub resources: Resources,
    /// New restart policy, or `None` to keep the current one.
    pub restart: Option<RestartPolicy>,
    /// New grace period between the stop signal and SIGKILL, or `None` to keep the current one.
    pub stop_timeout: Option<StopTimeout>,
}

/// An output stream of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StdStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl StdStream {
    /// Returns the stream type byte of Docker's multiplexed stream format.
    pub fn number(self) -> u8 {
        match self {
            Self::Stdout => 1,
            Self::Stderr => 2,
        }
    }

    /// Returns the stream name used in json-file logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// A log record: one line, or a fragment of a long line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Stream that the line was written to.
    pub stream: StdStream,
    /// Time at which the line was written.
    pub time: Timestamp,
    /// Message bytes, including the newline if the line is complete.
    pub bytes: Bytes,
}

/// Options for attaching to a container.
#[derive(Debug, Clone, Default)]
pub struct AttachOptions {
    /// Whether to attach standard input.
    pub stdin: bool,
    /// Whether to attach standard output.
    pub stdout: bool,
    /// Whether to attach standard error.
    pub stderr: bool,
    /// Whether to replay the existing log first.
    pub logs: bool,
    /// Whether to stream live output.
    pub stream: bool,
    /// Detach key sequence. `None` uses `ctrl-p,ctrl-q`.
    pub detach_keys: Option<Vec<u8>>,
}

/// A chunk of process output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// Source stream. Always standard output for a TTY.
    pub stream: StdStream,
    /// Raw output bytes.
    pub bytes: Bytes,
}

/// A connection to a process's stdio.
///
/// Dropping `output` detaches the client from the process. If the process is an exec or a container with
/// `StdinOnce`, shutting down `input` closes the process's stdin.
pub struct Attachment {
    /// Whether the process has a TTY, in which case the output is a single raw stream.
    pub tty: bool,
    /// Writer for standard input, if attached.
    pub input: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Process output. Ends when the process exits or the client detaches.
    pub output: ResultStream<Frame>,
}

impl std::fmt::Debug for Attachment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachment").field("tty", &self.tty).field("input", &self.input.is_some()).finish()
    }
}

/// A request to run a process in a running container.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct ExecSpec {
    /// Command and arguments.
    pub cmd: Vec<String>,
    /// Environment variables (`KEY=value`), in addition to the container's.
    pub env: Vec<String>,
    /// Working directory. Defaults to the container's if empty.
    pub working_dir: String,
    /// User as `user[:group]`. Defaults to the container's if empty.
    pub user: String,
    /// Whether to grant all capabilities.
    pub privileged: bool,
    /// Whether to allocate a TTY.
    pub tty: bool,
    /// Whether to attach standard input.
    pub attach_stdin: bool,
    /// Whether to attach standard output.
    pub attach_stdout: bool,
    /// Whether to attach standard error.
    pub attach_stderr: bool,
    /// Detach key sequence. Defaults to `ctrl-p,ctrl-q` if empty.
    pub detach_keys: String,
    /// Initial TTY size as `(rows, columns)`.
    pub console_size: Option<(u16, u16)>,
}

/// A snapshot of an exec instance.
#[derive(Debug, Clone)]
pub struct ExecView {
    /// Exec ID.
    pub id: ExecId,
    /// ID of the container that the exec runs in.
    pub container: ContainerId,
    /// The spec that the exec was created with.
    pub spec: ExecSpec,
    /// Whether the process is running.
    pub running: bool,
    /// Exit code, or `None` until the process exits.
    pub exit_code: Option<i32>,
    /// Host PID, or 0 if the process is not running.
    pub pid: i32,
}

/// How to start an exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecStart {
    /// Return once the process is running, and discard its output.
    Detached,
    /// Attach to the streams selected in the spec.
    Attached {
        /// TTY size as `(rows, columns)`. Overrides the size in the spec.
        console_size: Option<(u16, u16)>,
    },
}

/// A container's process table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessList {
    /// Column headers.
    pub titles: Vec<String>,
    /// One row for each process.
    pub rows: Vec<Vec<String>>,
}

/// A difference between a container and its image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Absolute path inside the container.
    pub path: String,
    /// The kind of difference.
    pub kind: ChangeKind,
}

/// A request to create an image from a container.
#[derive(Debug, Clone, Default)]
pub struct CommitRequest {
    /// Image name as `name[:tag]`. `None` leaves the image untagged.
    pub reference: Option<String>,
    /// Commit message.
    pub comment: String,
    /// Author recorded in the image.
    pub author: String,
    /// Whether to pause the container while it is copied.
    pub pause: bool,
    /// Dockerfile instructions to apply to the new image. Supports CMD, ENTRYPOINT, ENV, EXPOSE, LABEL, USER,
    /// VOLUME, WORKDIR, ONBUILD, STOPSIGNAL and HEALTHCHECK.
    pub changes: Vec<String>,
    /// Image labels. They are applied last, so `changes` cannot override them.
    pub labels: BTreeMap<String, String>,
    /// Image configuration that overrides the container's settings.
    pub program: Option<ProcessConfig>,
}

/// Information about a path in a container (Docker's `X-Docker-Container-Path-Stat`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathStat {
    /// Last component of the path.
    pub name: String,
    /// Size in bytes.
    pub size: i64,
    /// Permission and type bits of Go's `os.FileMode`.
    pub mode: u32,
    /// Time of the last modification.
    pub modified: Timestamp,
    /// Target of a symbolic link, resolved inside the container.
    pub link_target: String,
}

/// The result of a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneResult {
    /// IDs or names of the removed objects.
    pub removed: Vec<String>,
    /// Freed space in bytes.
    pub space_reclaimed: u64,
}

/// The number of containers by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Total number of containers.
    pub containers: usize,
    /// Number of running or restarting containers.
    pub running: usize,
    /// Number of paused containers.
    pub paused: usize,
    /// Number of containers in any other state.
    pub stopped: usize,
}

/// Size of a container's files in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Size of the writable layer.
    pub rw: i64,
    /// Size of all layers.
    pub root_fs: i64,
}

/// Disk usage of containers and volumes.
#[derive(Debug, Clone, Default)]
pub struct DiskUsage {
    /// Containers with their sizes.
    pub containers: Vec<(ContainerView, Size)>,
    /// Volumes with their size in bytes and reference count.
    pub volumes: Vec<(VolumeView, i64, usize)>,
}

/// A snapshot of a volume's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeView {
    /// Volume name.
    pub name: String,
    /// Volume driver: `local` or a plugin name.
    pub driver: String,
    /// Path of the volume on the host.
    pub mountpoint: std::path::PathBuf,
    /// Creation time.
    pub created: Timestamp,
    /// Volume labels.
    pub labels: BTreeMap<String, String>,
    /// Driver-specific options.
    pub options: BTreeMap<String, String>,
    /// Whether the volume was created without an explicit name.
    pub anonymous: bool,
    /// If the volume was created for a container, the time at which the last container stopped using the
    /// volume. `None` for all other volumes.
    pub released: Option<Timestamp>,
    /// Whether the volume has global scope, meaning that all nodes share it.
    pub is_global: bool,
    /// Volume status reported by the driver plugin. Empty if the plugin was not queried for this snapshot.
    pub status: BTreeMap<String, serde_json::Value>,
}

/// A request to create a volume.
#[derive(Debug, Clone, Default)]
pub struct VolumeRequest {
    /// Volume name. `None` generates 64 random hex digits.
    pub name: Option<String>,
    /// Volume driver. Defaults to `local` if empty.
    pub driver: String,
    /// Driver-specific options, such as `type`, `o` and `device`.
    pub options: BTreeMap<String, String>,
    /// Labels to set on the volume.
    pub labels: BTreeMap<String, String>,
}

/// Returns whether `key` is one of the reserved labels that name a container's owning task, run or function.
/// The daemon acts on these labels, so they are never inherited from images.
pub fn is_own_label(key: &str) -> bool {
    key.starts_with("com.docker.swarm.")
        || key.starts_with("gantry.task.")
        || matches!(key, "gantry.run" | "gantry.function.host")
}
