//! Task failures other than engine errors. Messages prefixed with `task:` follow SwarmKit.

use gantry_linux::root::RootError;
use gantry_model::error::chain;
use gantry_model::handover::HandoverTrigger;
use gantry_model::id::TaskId;
use gantry_network::NetworkError;
use std::io;
use std::str::FromStr;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("task {0} has no container spec")]
    NoSpec(TaskId),
    #[error("failed to create network {name} on this node")]
    Network { name: String, source: NetworkError },
    #[error("container:{name} {reason}")]
    Shared { name: String, reason: &'static str },
    #[error("the container name {0} is in use by a container that does not belong to this application")]
    NameInUse(String),
    #[error(
        "volume {0} already exists, and belongs to another application. Rename the volume or the application. \
         To share the data, declare the volume with `external: true`"
    )]
    ForeignVolume(String),
    #[error("volume {0} is missing on this node, or was replaced by another volume with the same name")]
    VolumeMissing(String),
    #[error("the container of task {0} no longer exists")]
    Gone(TaskId),
    #[error("task {0} no longer has a container on this node")]
    NoLog(TaskId),
    #[error("the container was stopped outside the orchestrator")]
    Stopped,
    #[error("the task's node went down")]
    MachineDown,
    #[error("this container shares the namespaces of another container, and that other container has exited")]
    Abandoned,
    #[error("task: the process exited before it was ready")]
    NeverReady,
    #[error("task: non-zero exit ({0})")]
    Exit(i32),
    #[error("task: non-zero exit ({code}): {reason}")]
    OutOfMemory { code: i32, reason: String },
    #[error("task: exit ({0}): the node rebooted")]
    Rebooted(i32),
    /// An error message read from the container record. The original error type is not stored.
    #[error("{0}")]
    Recorded(String),
    #[error("the reverse proxy cannot connect to port {port} of the container: {}", closed.explain(*port))]
    WrongAddress { port: u16, closed: Box<gantry_model::task::ClosedPorts> },
    #[error("task: unhealthy container{}", quoted(": last health check output: ", .output))]
    Unhealthy { output: String },
    #[error("hook {line:?}")]
    Hook { line: String, source: gantry_engine::Error },
    #[error("hook {line:?}: exit code {code}{}", quoted(": ", .output))]
    HookExit { line: String, code: i32, output: String },
    #[error("init container pre_start[{index}]")]
    Init { index: usize, source: gantry_engine::Error },
    #[error("init container pre_start[{index}] exited with code {code}{}", quoted(": ", .output))]
    InitExit { index: usize, code: i32, output: String },
    #[error("init container pre_start[{0}] was interrupted")]
    InitInterrupted(usize),
    #[error("the job exited with code {code}{}", quoted(": ", .output))]
    JobExit { code: i64, output: String },
    #[error("failed to start the handover")]
    BeginHandover(#[source] RootError),
    #[error("handover failed: {0}")]
    Handover(HandoverError),
    #[error("invalid function labels: {reason}")]
    FunctionLabels { reason: gantry_model::function::InvalidFunction },
    #[error("failed to obtain the listening socket from the container of function {name}")]
    FunctionSocket { name: String, source: io::Error },
    #[error("failed to read the run log")]
    RunLog(#[source] io::Error),
    #[error("failed to trigger the run in the job's container")]
    Call(#[source] io::Error),
    #[error(
        "failed to trigger the run in the job's container because the container has already exited (see: \
         gantry service logs {service})"
    )]
    ResidentEnded { service: String },
    #[error("the job's container was stopped")]
    ResidentStopped,
    #[error("POST {path} returned {status}")]
    Answer { path: String, status: http::StatusCode },
    #[error("the node's daemon restarted during the call")]
    Restarted,
}

/// The reason that a handover was aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandoverError {
    #[error("either the old process or the new process aborted the handover")]
    Declined,
    #[error("the new process was not ready within {0:?}")]
    NotReady(Duration),
    #[error("the old process did not send its state within {0:?}")]
    NotGiven(Duration),
    #[error("the new process did not accept the state from the old process within {0:?}")]
    NotTaken(Duration),
    #[error("the old process exited before sending its state")]
    OldEnded,
    #[error("the new process exited{}", .0.map(|code| format!(" with code {code}")).unwrap_or_default())]
    NewEnded(Option<i32>),
    #[error("cannot notify the old process: {}", chain(.0))]
    Marker(RootError),
    #[error("cannot notify the old process: {0}")]
    Trigger(<HandoverTrigger as FromStr>::Err),
    #[error("cannot notify the old process: {}", .0.full_message())]
    Signal(gantry_engine::Error),
    #[error("cannot notify the old process: POST {path} returned {status}")]
    Status { path: String, status: http::StatusCode },
    #[error("cannot notify the old process: POST {path}: {cause}")]
    Post { path: String, cause: io::Error },
}

/// Prefixes `output` with `introduction`, or returns an empty string if there is no output.
fn quoted(introduction: &str, output: &str) -> String {
    if output.is_empty() { String::new() } else { format!("{introduction}{output}") }
}
