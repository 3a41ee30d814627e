//! Controller for one attempt of a resident job. The attempt does not start a container. Instead, it sends a
//! call to the job's long-running *host container*.
//!
//! The host container's output during the call becomes the attempt's log. If a call is abandoned, the
//! controller stops the host container, and the service starts a replacement. Without the stop, the abandoned
//! work would overlap with the next call, and the next call would receive the wrong result.

use crate::failure::Failure;
use crate::find;
use crate::run_logs::{RunLogs, Writer};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use gantry_cluster::executor::{Adopted, TaskController, TaskError, TaskExit, async_trait};
use gantry_engine::{
    AttachOptions, ContainerView, Engine, ErrorKind, LogLine, LogOptions, ResultStream, StdStream,
};
use gantry_linux::netns::NetNs;
use gantry_model::container::ContainerStatus;
use gantry_model::job::{ResidentCall, ResidentTrigger};
use gantry_model::shared::Shared;
use gantry_model::task::{Task, TaskContainerStatus};
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

/// Marker that the job's process prints to stdout when a call is complete. The marker must be followed by the
/// exit code and then by the end of the line.
const EXIT_MARKER: &str = "gantry:exit ";
/// Timeouts for reading output that arrives after a call's result, as `(idle timeout, total timeout)`. Output
/// can arrive late because stdout and stderr are not ordered relative to each other.
const OUTPUT_DRAIN_TIMEOUTS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// Number of bytes to keep from the previous chunk when a long line arrives in chunks. The overlap makes it
/// possible to find an exit marker that is split across two chunks.
const MARKER_OVERLAP_BYTES: usize = 40;
/// How long to retry connecting to a host container that has just started.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum bytes of output kept per call. The host's own log has the full output.
const MAX_LOG_SIZE: usize = 16 << 20;

/// Progress of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The call has not started or has completed.
    Idle,
    /// The call was sent and is awaiting its result.
    Open,
    /// The call was sent before the daemon restarted.
    Inherited,
    /// The call failed for a reason outside the job's process.
    Interrupted,
}

/// Controller for one call to a resident job.
pub(crate) struct CallController {
    engine: Engine,
    logs: RunLogs,
    task: Shared<Task>,
    call: ResidentCall,
    stage: Mutex<Stage>,
}

impl CallController {
    pub fn new(engine: Engine, logs: RunLogs, task: Shared<Task>, call: ResidentCall) -> Self {
        Self { engine, logs, task, call, stage: Mutex::new(Stage::Idle) }
    }

    fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    fn reach(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    fn host(&self) -> Option<ContainerView> {
        find(&self.engine, &self.call.host)
    }

    async fn call(&self, host: &ContainerView) -> io::Result<Result<TaskExit, TaskError>> {
        let options = LogOptions { follow: true, tail: Some(0), ..LogOptions::default() };
        let lines = self.engine.processes.logs(host.id.as_str(), options).await.map_err(io::Error::other)?;
        // The log file also shows a restarted daemon that the call was made.
        let mut output = Output {
            lines,
            writer: self.logs.create(&self.logs.path(&self.task)).await?,
            capacity: MAX_LOG_SIZE,
        };
        let message =
            self.task.work.as_ref().map(|work| work.line(&self.task.service_name)).unwrap_or_default();
        self.reach(Stage::Open);
        let answer = match &self.call.by {
            ResidentTrigger::Stdin => self.by_stdin(host, message, &mut output).await.map(Ok),
            ResidentTrigger::Http { port, path } => {
                let status = output.during(post(host.state.pid, *port, path, message)).await;
                status.map(|status| match status.is_success() {
                    true => Ok(TaskExit { code: 0 }),
                    false => Err(Failure::Answer { path: path.clone(), status }.into()),
                })
            }
        };
        if answer.is_ok() {
            self.reach(Stage::Idle);
        }
        output.finish().await;
        answer
    }

    async fn by_stdin(
        &self,
        host: &ContainerView,
        message: String,
        output: &mut Output,
    ) -> io::Result<TaskExit> {
        let options = AttachOptions { stdin: true, stream: true, ..AttachOptions::default() };
        let mut attached =
            self.engine.processes.attach(host.id.as_str(), options).await.map_err(io::Error::other)?;
        let input = attached.input.as_mut().ok_or_else(|| io::Error::other("stdin is not open"))?;
        input.write_all(message.as_bytes()).await?;
        let mut carried = Bytes::new();
        while let Some(mut line) = output.next().await {
            let mut end = None;
            if line.stream == StdStream::Stdout {
                line.bytes = [std::mem::take(&mut carried), line.bytes].concat().into();
                match line.bytes.ends_with(b"\n") {
                    true => end = end_of(&line.bytes),
                    false => {
                        carried = line.bytes.split_off(line.bytes.len().saturating_sub(MARKER_OVERLAP_BYTES))
                    }
                }
            }
            line.bytes.truncate(end.map_or(usize::MAX, |(before, _)| before));
            output.keep(line).await;
            if let Some((_, code)) = end {
                return Ok(TaskExit { code });
            }
        }
        output.keep(LogLine { stream: StdStream::Stdout, time: Timestamp::now(), bytes: carried }).await;
        Err(io::Error::other(format!(
            "the process exited without reporting the result of the run. To report the result, the process \
             must print a line such as \"{EXIT_MARKER}0\""
        )))
    }
}

/// If `line` ends with an exit marker and an exit code, returns the marker's byte offset and the exit code.
fn end_of(line: &[u8]) -> Option<(usize, i64)> {
    let place = line.windows(EXIT_MARKER.len()).rposition(|bytes| bytes == EXIT_MARKER.as_bytes())?;
    Some((place, str::from_utf8(&line[place + EXIT_MARKER.len()..]).ok()?.trim().parse().ok()?))
}

/// Copies the host container's output to the attempt's log.
struct Output {
    lines: ResultStream<LogLine>,
    writer: Writer,
    capacity: usize,
}

impl Output {
    /// Appends a line to the log. Write errors do not fail the call.
    async fn keep(&mut self, mut line: LogLine) {
        if self.capacity == 0 || line.bytes.is_empty() {
            return;
        }
        self.capacity = self.capacity.saturating_sub(line.bytes.len());
        if self.capacity == 0 {
            line.bytes = Bytes::from_static(b"gantry: output truncated; see the service log for the rest\n");
        }
        let written = self.writer.write(&line).await;
        self.record(written);
    }

    async fn flush(&mut self) {
        let flushed = self.writer.flush().await;
        self.record(flushed);
    }

    fn record(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && self.capacity > 0
        {
            tracing::warn!(%error, "failed to write a run log");
            self.capacity = 0;
        }
    }

    /// Returns the next output line. If no line is available yet, flushes the log before waiting.
    async fn next(&mut self) -> Option<LogLine> {
        if let Some(line) = self.lines.next().now_or_never() {
            return line?.ok();
        }
        self.flush().await;
        self.lines.next().await?.ok()
    }

    async fn finish(&mut self) {
        let last = Timestamp::now() + OUTPUT_DRAIN_TIMEOUTS.1;
        while let Ok(Some(Ok(line))) = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUTS.0, self.lines.next()).await
            && line.time < last
        {
            self.keep(line).await;
        }
        self.flush().await;
    }

    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                Some(line) = self.next() => self.keep(line).await,
                done = &mut work => return done,
            }
        }
    }
}

/// Sends a POST request to localhost in the network namespace of `pid` and waits for the full response.
pub(crate) async fn post(pid: i32, port: u16, path: &str, message: String) -> io::Result<StatusCode> {
    let stream = connect(pid, port).await?;
    let request = Request::post(path)
        .header(HOST, format!("localhost:{port}"))
        .header(CONTENT_TYPE, "application/json");
    let request = request.body(Full::new(Bytes::from(message))).map_err(io::Error::other)?;
    let mut answer = gantry_http_client::send_over(stream, request).await.map_err(io::Error::other)?;
    while answer.frame().await.transpose().map_err(io::Error::other)?.is_some() {}
    Ok(answer.status())
}

async fn connect(pid: i32, port: u16) -> io::Result<TcpStream> {
    let begun = Instant::now();
    loop {
        let inside = move || NetNs::of_process(pid.cast_unsigned())?.run(TcpSocket::new_v4);
        let socket = gantry_task::spawn_blocking(inside).await?.map_err(io::Error::other)??;
        match socket.connect((Ipv4Addr::LOCALHOST, port).into()).await {
            Err(_) if begun.elapsed() < LISTEN_TIMEOUT => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(error) => {
                return Err(io::Error::other(format!("failed to connect to 127.0.0.1:{port}: {error}")));
            }
            stream => return stream,
        }
    }
}

#[async_trait]
impl TaskController for CallController {
    async fn adopt(&self) -> Adopted {
        if !self.logs.path(&self.task).exists() {
            return Adopted::Created;
        }
        self.reach(Stage::Inherited);
        Adopted::Running
    }

    async fn prepare(&self) -> Result<(), TaskError> {
        Ok(())
    }

    async fn start(&self) -> Result<(), TaskError> {
        Ok(())
    }

    async fn wait(&self) -> Result<TaskExit, TaskError> {
        if self.stage() == Stage::Inherited {
            return Err(Failure::Restarted.into());
        }
        let error = match self.host().filter(|host| host.state.status != ContainerStatus::Exited) {
            Some(host) => match self.call(&host).await {
                Ok(answer) => return answer,
                Err(error) => Failure::Call(error),
            },
            None => Failure::ResidentEnded { service: self.task.service_name.clone() },
        };
        let was_stopped = |host: ContainerView| {
            host.state.lease_expired
                || host.state.is_lost
                || self.engine.containers.was_stopped(host.id.as_str())
        };
        if self.host().is_none_or(was_stopped) {
            self.reach(Stage::Interrupted);
            return Err(Failure::ResidentStopped.into());
        }
        Err(error.into())
    }

    async fn stop(&self) -> Result<(), TaskError> {
        let Some(host) = self.host().filter(|_| self.stage() != Stage::Idle) else { return Ok(()) };
        match self.engine.containers.stop(host.id.as_str(), None, None).await {
            Err(error) if !matches!(error.kind(), ErrorKind::NotModified | ErrorKind::NotFound) => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    async fn remove(&self) -> Result<(), TaskError> {
        self.stop().await
    }

    fn was_interrupted(&self) -> bool {
        matches!(self.stage(), Stage::Inherited | Stage::Interrupted)
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        None
    }
}
