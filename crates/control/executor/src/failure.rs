//! Why a task fails on this node, besides the errors of the engine. Texts that begin with `task:` are SwarmKit's.

use crate::pull::PullError;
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
    #[error("task {0} has no container specification")]
    NoSpec(TaskId),
    #[error("image {name} is not on this node, nor on a manager")]
    NoImage { name: String, source: PullError },
    #[error("make network {name} on this node")]
    Network { name: String, source: NetworkError },
    #[error("container:{name} {reason}")]
    Shared { name: String, reason: &'static str },
    #[error("the container name {0} is in use outside this application")]
    NameInUse(String),
    #[error("volume {0} is missing on this node, or was replaced by another one")]
    VolumeMissing(String),
    #[error("the container of task {0} is gone")]
    Gone(TaskId),
    #[error("task {0} has no container on this node any more")]
    NoLog(TaskId),
    #[error("the container was stopped by somebody else than the managers")]
    Stopped,
    #[error("its machine went down")]
    MachineDown,
    #[error("the container has ended whose namespaces this one shares")]
    Abandoned,
    #[error("task: the program ended before it was ready")]
    NeverReady,
    #[error("task: non-zero exit ({0})")]
    Exit(i32),
    #[error("task: non-zero exit ({code}): {reason}")]
    OutOfMemory { code: i32, reason: String },
    #[error("task: exit ({0}): the node rebooted")]
    Rebooted(i32),
    /// The container's record keeps only the text of its error.
    #[error("{0}")]
    Recorded(String),
    #[error("task: unhealthy container{}", quoted(": the last check said: ", .output))]
    Unhealthy { output: String },
    #[error("hook {line:?}")]
    Hook { line: String, source: gantry_engine::Error },
    #[error("hook {line:?}: exit code {code}{}", quoted(": ", .output))]
    HookExit { line: String, code: i32, output: String },
    #[error("begin the hand-over")]
    BeginHandover(#[source] RootError),
    #[error("hand-over: {0}")]
    Handover(HandoverError),
    #[error("read the labels of the function: {reason}")]
    FunctionLabels { reason: gantry_model::function::InvalidFunction },
    #[error("take the calls of function {name} from its container")]
    FunctionSocket { name: String, source: io::Error },
    #[error("read the log of a run")]
    RunLog(#[source] io::Error),
    #[error("call its container")]
    Call(#[source] io::Error),
    #[error("call its container: it had ended before (see: gantry service logs {service})")]
    ResidentEnded { service: String },
    #[error("its container was stopped")]
    ResidentStopped,
    #[error("POST {path} was answered with {status}")]
    Answer { path: String, status: http::StatusCode },
    #[error("the daemon of its node has restarted during the call")]
    Restarted,
}

/// Why a handover was given up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandoverError {
    #[error("one of the programs has given up")]
    Declined,
    #[error("the new program was not ready within {0:?}")]
    NotReady(Duration),
    #[error("the old program did not give its state within {0:?}")]
    NotGiven(Duration),
    #[error("the new program did not take the state within {0:?}")]
    NotTaken(Duration),
    #[error("the old program has ended before it gave its state")]
    OldEnded,
    #[error("the new program has ended{}", .0.map(|code| format!(" with exit code {code}")).unwrap_or_default())]
    NewEnded(Option<i32>),
    #[error("ask the old program: {}", chain(.0))]
    Marker(RootError),
    #[error("ask the old program: {0}")]
    Trigger(<HandoverTrigger as FromStr>::Err),
    #[error("ask the old program: {}", .0.full_message())]
    Signal(gantry_engine::Error),
    #[error("ask the old program: POST {path} was answered with {status}")]
    Status { path: String, status: http::StatusCode },
    #[error("ask the old program: POST {path}: {cause}")]
    Post { path: String, cause: io::Error },
}

/// A program's output after its introduction, or nothing.
fn quoted(introduction: &str, output: &str) -> String {
    if output.is_empty() { String::new() } else { format!("{introduction}{output}") }
}
