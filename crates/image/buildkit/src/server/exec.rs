//! The containers and processes of `buildx debug`.
//!
//! A container only names a build result; the backend creates everything when the container's one process
//! starts. One `ExecProcess` stream carries all processes. A process is killed when its container is
//! released, the stream closes or the build ends.

use super::Shared;
use super::running_build::RunningBuild;
use crate::backend::Backend;
use crate::failure::Failure;
use crate::process::{Process, ProcessInput};
use crate::proto::gantry::buildkit::Empty;
use crate::proto::moby::buildkit::v1::frontend::exec_message::Event;
use crate::proto::moby::buildkit::v1::frontend::{
    ExecData, ExecExit, ExecInit, ExecMessage, NewContainerRequest,
};
use gantry_model::container::ProcessConfig;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// Maximum number of containers per build, and of processes per stream.
const MAX_CONTAINERS: usize = 16;
/// Number of messages buffered in each direction.
const QUEUE_DEPTH: usize = 16;
/// Suffix of a result ID that selects the state before the failed step.
const BEFORE_STEP: &str = ":input";
/// The exit code that BuildKit reports for a process that has none.
const UNKNOWN_EXIT_CODE: u32 = 255;

type Outgoing = mpsc::Sender<Result<ExecMessage, Status>>;

/// Tells the client how to create a container from the failed step of the result `id`.
///
/// The step's environment and mounts are omitted, because the failure is stored in the build history. The
/// backend adds them when it starts the process.
pub(super) fn with_failed_step(failure: Failure, id: &str, step: &ProcessConfig) -> Failure {
    let meta = json!({ "args": step.entrypoint, "cwd": step.working_dir, "user": step.user });
    let detail = json!({
        "inputIDs": [format!("{id}{BEFORE_STEP}")],
        "mountIDs": [id],
        "op": { "exec": { "meta": meta, "mounts": [{ "dest": "/" }] } },
    });
    failure.with("errdefs.Solve", &detail)
}

/// The containers of one build, by client-assigned ID.
#[derive(Default)]
pub(super) struct Containers(Mutex<HashMap<String, Container>>);

struct Container {
    /// The result ID of the root file system. `None` once the process has started.
    root: Option<String>,
    released: CancellationToken,
}

impl Containers {
    pub(super) fn create(&self, request: NewContainerRequest) -> Result<(), Failure> {
        let root = match request.mounts.as_slice() {
            [mount] if mount.destination == "/" => Some(mount.result.clone()),
            _ => return Err(Failure::unsupported("a debug container must have exactly one mount, at /")),
        };
        let mut containers = self.0.lock();
        if containers.contains_key(&request.container) {
            return Err(Failure::new("a debug container with this ID already exists"));
        }
        if containers.len() >= MAX_CONTAINERS {
            return Err(Failure::new(format!("a build can have at most {MAX_CONTAINERS} debug containers")));
        }
        containers.insert(request.container, Container { root, released: CancellationToken::new() });
        Ok(())
    }

    pub(super) fn release(&self, id: &str) {
        if let Some(container) = self.0.lock().remove(id) {
            container.released.cancel();
        }
    }

    /// Marks a container as started. Returns its result ID and a token that fires when it is released.
    fn start(&self, id: &str) -> Result<(String, CancellationToken), Failure> {
        let mut containers = self.0.lock();
        let container =
            containers.get_mut(id).ok_or_else(|| Failure::not_found("no such debug container"))?;
        let busy =
            || Failure::new("a debug container runs only one process. Use rollback to start a new one");
        Ok((container.root.take().ok_or_else(busy)?, container.released.clone()))
    }
}

/// Serves an `ExecProcess` stream and returns the responses.
pub(super) fn serve<B: Backend>(
    shared: Arc<Shared<B>>,
    running: Arc<RunningBuild<B::Output>>,
    mut incoming: Streaming<ExecMessage>,
) -> ReceiverStream<Result<ExecMessage, Status>> {
    let (outgoing, responses) = mpsc::channel(QUEUE_DEPTH);
    let (tasks, stopped) = (running.tasks.clone(), running.build.stopped().clone());
    let dispatch = async move {
        let mut inputs: HashMap<String, mpsc::Sender<ProcessInput>> = HashMap::new();
        let mut processes = JoinSet::new();
        while let Ok(Some(ExecMessage { process: id, event })) = incoming.message().await {
            let size = |size: u32| u16::try_from(size).unwrap_or(u16::MAX);
            let message = match event {
                Some(Event::Init(init)) => {
                    while processes.try_join_next().is_some() {}
                    inputs.retain(|_, input| !input.is_closed());
                    if processes.len() >= MAX_CONTAINERS {
                        let _ = outgoing.send(Err(Status::resource_exhausted("too many processes"))).await;
                        return;
                    }
                    let (has_stdin, (sender, input)) = (init.fds.contains(&0), mpsc::channel(QUEUE_DEPTH));
                    inputs.insert(id.clone(), sender);
                    let (shared, running) = (Arc::clone(&shared), Arc::clone(&running));
                    processes.spawn(run(shared, running, id.clone(), init, input, outgoing.clone()));
                    if has_stdin {
                        continue;
                    }
                    ProcessInput::CloseStdin
                }
                Some(Event::Data(data)) if data.eof => ProcessInput::CloseStdin,
                Some(Event::Data(data)) => ProcessInput::Stdin(data.data),
                Some(Event::Resize(to)) => ProcessInput::Resize(size(to.rows), size(to.columns)),
                Some(Event::Signal(signal)) => ProcessInput::Signal(signal.name),
                _ => continue,
            };
            if let Some(input) = inputs.get(&id) {
                // The process may have exited.
                let _ = input.send(message).await;
            }
        }
    };
    tasks.spawn(async move { stopped.run_until_cancelled(dispatch).await });
    ReceiverStream::new(responses)
}

/// Runs one process, and sends its output and exit code to the client.
async fn run<B: Backend>(
    shared: Arc<Shared<B>>,
    running: Arc<RunningBuild<B::Output>>,
    id: String,
    ExecInit { container, command, fds, tty }: ExecInit,
    input: mpsc::Receiver<ProcessInput>,
    outgoing: Outgoing,
) {
    // Sending fails only if the stream has closed, which also aborts this task.
    let send = |event| outgoing.send(Ok(ExecMessage { process: id.clone(), event: Some(event) }));
    // Clients show an error only if it follows this message.
    let _ = send(Event::Started(Empty {})).await;
    let (output, mut written) = mpsc::channel(QUEUE_DEPTH);
    let execute = async move {
        let (root, released) = running.containers.start(&container)?;
        let before_step = root.strip_suffix(BEFORE_STEP);
        let image = shared.space.results.get(before_step.unwrap_or(&root))?;
        let command = command.unwrap_or_default();
        let program = ProcessConfig {
            entrypoint: Some(command.args),
            env: command.env,
            user: command.user,
            working_dir: command.cwd,
            ..ProcessConfig::default()
        };
        let process = Process { program, tty, before_step: before_step.is_some(), input, output };
        let exited = released.run_until_cancelled(shared.backend.exec(&image, process)).await;
        exited.unwrap_or_else(|| Err(Failure::canceled()))
    };
    let forward = async {
        while let Some((fd, data)) = written.recv().await {
            if fds.contains(&fd) {
                let _ = send(Event::Data(ExecData { fd, eof: false, data })).await;
            }
        }
    };
    let (code, failure) = match tokio::join!(execute, forward).0 {
        Ok(0) => (0, None),
        Ok(code) => (code, Some(Failure::new(format!("exit code: {code}")))),
        Err(failure) => (UNKNOWN_EXIT_CODE, Some(failure)),
    };
    let _ = send(Event::Exit(ExecExit { code, error: failure.as_ref().map(Failure::to_wire) })).await;
    let _ = send(Event::Done(Empty {})).await;
}
