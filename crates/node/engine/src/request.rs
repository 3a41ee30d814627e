//! The requests to the engine: arguments of create, update, logs, attach, exec, wait, remove and commit.

use crate::view::{ContainerView, StateView};
use bytes::Bytes;
use gantry_model::container::{ProcessConfig, Resources, RestartPolicy, Spec, StopTimeout};
use gantry_model::digest::ImageId;
use gantry_model::endpoint::EndpointSpec;
use gantry_model::id::{ContainerId, ExecId};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::pin::Pin;
use tokio::io::AsyncWrite;

/// Filters of a list: the accepted values for each key, as in Docker's API.
pub type Filters = BTreeMap<String, Vec<String>>;

/// A stream of results.
pub type ResultStream<T> = Pin<Box<dyn futures_util::Stream<Item = crate::error::Result<T>> + Send>>;

/// The request to create a container.
#[derive(Debug, Clone, Default)]
pub struct CreateRequest {
    /// Requested name; `None`: the engine picks one.
    pub name: Option<String>,
    /// Its specification, not yet merged with the image's configuration.
    pub spec: Spec,
    /// Settings for its networks, by name or id of the network. The network of the specification may be
    /// missing here.
    pub networks: BTreeMap<String, EndpointSpec>,
    /// The id of the image, if its name in the specification may lead to another one by now.
    pub image_id: Option<String>,
    /// Platform of the image, `os/arch[/variant]`; `None`: that of this host.
    pub platform: Option<String>,
    /// Names its anonymous volumes, including the image's, so that its successor gets the same ones.
    pub anonymous_volumes: Option<gantry_model::task_volume::AnonymousVolumes>,
    /// Files that the container gets in memory (the cluster's secrets and configs).
    pub files: Vec<InjectedFile>,
}

/// A container of another engine.
#[derive(Debug, Clone)]
pub struct ImportRequest {
    /// Its id.
    pub id: ContainerId,
    /// Its name.
    pub name: String,
    /// When it was created.
    pub created: Timestamp,
    /// The id of its image here.
    pub image_id: ImageId,
    /// Its specification, merged with the image's configuration.
    pub spec: Spec,
    /// Settings for its networks, by name.
    pub networks: BTreeMap<String, EndpointSpec>,
    /// Its last addresses, by the network's name. It gets them again if they are free.
    pub addresses: BTreeMap<String, Vec<std::net::IpAddr>>,
    /// The names of its volumes, by their place inside.
    pub volumes: BTreeMap<String, String>,
    /// How its last run ended. The status is "created" or "exited".
    pub state: StateView,
    /// Its writable layer, a folder of overlayfs. It is copied.
    pub upper: Option<std::path::PathBuf>,
}

/// A file that a container gets in memory. It is never written to a layer or a log.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct InjectedFile {
    /// Absolute path inside the container. One that ends with `/.` is an empty folder.
    pub path: String,
    /// Content.
    pub data: Vec<u8>,
    /// User id of the owner.
    pub uid: u32,
    /// Group id of the owner.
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
    /// Its id.
    pub id: ContainerId,
    /// Settings that were ignored or changed, for the user.
    pub warnings: Vec<String>,
}

/// The condition that a wait waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WaitCondition {
    /// The container does not run. This may already be true.
    #[default]
    NotRunning,
    /// The next end of its process.
    NextExit,
    /// The container was removed.
    Removed,
}

/// How a run ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// Exit code; 128 + n for signal n.
    pub code: i32,
    /// Why it could not be started or removed.
    pub error: Option<String>,
}

/// How to remove a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    /// Whether to kill it if it runs.
    pub force: bool,
    /// Whether to remove its anonymous volumes.
    pub volumes: bool,
    /// Whether to remove only a legacy link.
    pub link: bool,
}

/// A change of a container's limits, restart policy and end. `None` leaves a value as it is.
#[derive(Debug, Clone, Default)]
pub struct UpdateRequest {
    /// Limits. Zero and `None` leave a field as it is.
    pub resources: Resources,
    /// Restart policy.
    pub restart: Option<RestartPolicy>,
    /// How long it has to end when it is told to.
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
    /// Its number in Docker's multiplexed stream.
    pub fn number(self) -> u8 {
        match self {
            Self::Stdout => 1,
            Self::Stderr => 2,
        }
    }

    /// Its name in json-file logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Which part of a log to read.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    /// Standard output.
    pub stdout: bool,
    /// Standard error.
    pub stderr: bool,
    /// Start time.
    pub since: Option<Timestamp>,
    /// End time.
    pub until: Option<Timestamp>,
    /// Read only this many of the last lines.
    pub tail: Option<usize>,
    /// Whether to continue until the container ends.
    pub follow: bool,
}

/// One record of a log (a line, or a part of a long one).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// The stream.
    pub stream: StdStream,
    /// When it was written.
    pub time: Timestamp,
    /// The bytes, including a newline if the line is complete.
    pub bytes: Bytes,
}

/// Options of an attachment.
#[derive(Debug, Clone, Default)]
pub struct AttachOptions {
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether it receives standard output.
    pub stdout: bool,
    /// Whether it receives standard error.
    pub stderr: bool,
    /// Whether to start with the existing log.
    pub logs: bool,
    /// Whether to continue with new output.
    pub stream: bool,
    /// Keys that end the attachment; `None`: ctrl-p ctrl-q.
    pub detach_keys: Option<Vec<u8>>,
}

/// A piece of a process's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The stream. A terminal has only standard output.
    pub stream: StdStream,
    /// Bytes.
    pub bytes: Bytes,
}

/// A connection to a process's stdio.
///
/// Dropping `output` detaches. Shutting down `input` closes the process's stdin if its specification says so
/// (`StdinOnce`, and always for exec).
pub struct Attachment {
    /// Whether the process has a terminal. Then the output is one raw stream.
    pub tty: bool,
    /// Input for the process.
    pub input: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Output of the process. It ends with the process, or after the detach keys.
    pub output: ResultStream<Frame>,
}

impl std::fmt::Debug for Attachment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachment").field("tty", &self.tty).field("input", &self.input.is_some()).finish()
    }
}

/// The request to run a process in a running container.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct ExecSpec {
    /// Command and arguments.
    pub cmd: Vec<String>,
    /// Environment variables (`KEY=value`), in addition to the container's.
    pub env: Vec<String>,
    /// Working directory; empty: the container's.
    pub working_dir: String,
    /// `user[:group]`; empty: the container's.
    pub user: String,
    /// Whether it gets all capabilities.
    pub privileged: bool,
    /// Whether it gets a terminal.
    pub tty: bool,
    /// Whether the client that starts it sends input.
    pub attach_stdin: bool,
    /// Whether that client receives standard output.
    pub attach_stdout: bool,
    /// Whether that client receives standard error.
    pub attach_stderr: bool,
    /// Keys that detach; empty: ctrl-p ctrl-q.
    pub detach_keys: String,
    /// Size of the terminal: rows and columns.
    pub console_size: Option<(u16, u16)>,
}

/// The present data of an exec.
#[derive(Debug, Clone)]
pub struct ExecView {
    /// Its id.
    pub id: ExecId,
    /// Id of the container.
    pub container: ContainerId,
    /// The request.
    pub spec: ExecSpec,
    /// Whether its process exists.
    pub running: bool,
    /// Exit code, after it has ended.
    pub exit_code: Option<i32>,
    /// Process id on the host; 0 if it does not run.
    pub pid: i32,
}

/// How to start an exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecStart {
    /// Return as soon as it runs. Its output is discarded.
    Detached,
    /// Connect to its stdio according to its specification.
    Attached {
        /// Size of the terminal (rows and columns), which overrides the specification's.
        console_size: Option<(u16, u16)>,
    },
}

/// The processes of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessList {
    /// Titles of the columns.
    pub titles: Vec<String>,
    /// One row for each process.
    pub rows: Vec<Vec<String>>,
}

/// How a path differs from the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// It was changed.
    Modified = 0,
    /// It is new.
    Added = 1,
    /// It was deleted.
    Deleted = 2,
}

/// A difference between a container and its image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Absolute path inside the container.
    pub path: String,
    /// The kind of difference.
    pub kind: ChangeKind,
}

/// The request to create an image from a container.
#[derive(Debug, Clone, Default)]
pub struct CommitRequest {
    /// `name[:tag]`; `None`: the image gets no name.
    pub reference: Option<String>,
    /// Message.
    pub comment: String,
    /// Author.
    pub author: String,
    /// Whether to pause the container while it is copied.
    pub pause: bool,
    /// Dockerfile instructions (CMD, ENTRYPOINT, ENV, EXPOSE, LABEL, USER, VOLUME, WORKDIR, ONBUILD,
    /// STOPSIGNAL, HEALTHCHECK).
    pub changes: Vec<String>,
    /// Labels that are set after the changes, which therefore can't override them.
    pub labels: BTreeMap<String, String>,
    /// Settings for the image's containers, which override those of this container.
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
    /// Ids or names of the removed objects.
    pub removed: Vec<String>,
    /// Freed space in bytes.
    pub space_reclaimed: u64,
}

/// The number of containers by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// All containers.
    pub containers: usize,
    /// Running ones, without paused ones.
    pub running: usize,
    /// Paused ones.
    pub paused: usize,
    /// All others.
    pub stopped: usize,
}

/// Size of a container's files in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Size of its writable layer.
    pub rw: i64,
    /// Size of all layers.
    pub root_fs: i64,
}

/// Disk usage of containers and volumes.
#[derive(Debug, Clone, Default)]
pub struct DiskUsage {
    /// Containers with their sizes.
    pub containers: Vec<(ContainerView, Size)>,
    /// Volumes with their size and their number of users.
    pub volumes: Vec<(VolumeView, i64, usize)>,
}

/// A volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeView {
    /// Name.
    pub name: String,
    /// Driver: `local`, or the name of a plug-in.
    pub driver: String,
    /// Its folder on the host.
    pub mountpoint: std::path::PathBuf,
    /// When it was created.
    pub created: Timestamp,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// Whether the engine created it for a container that named no volume.
    pub anonymous: bool,
    /// When its last container let go of it, if it was created for a container.
    pub released: Option<Timestamp>,
    /// Whether it is the same volume on all nodes.
    pub is_global: bool,
    /// What its plug-in says about it, if that was asked.
    pub status: BTreeMap<String, serde_json::Value>,
}

/// The request to create a volume.
#[derive(Debug, Clone, Default)]
pub struct VolumeRequest {
    /// Name; `None`: 64 random hex digits.
    pub name: Option<String>,
    /// Driver; empty: `local`.
    pub driver: String,
    /// Options of the driver: `type`, `o`, `device`.
    pub options: BTreeMap<String, String>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
}
