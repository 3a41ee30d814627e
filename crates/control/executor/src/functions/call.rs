//! Runs one function invocation and converts its output to an HTTP response.

use super::{Shared, cgi};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use gantry_engine::{
    AttachOptions, Attachment, CreateRequest, Engine, Exit, RemoveOptions, StdStream, Wait, WaitCondition,
};
use gantry_model::function::IoFormat;
use gantry_model::id::ContainerId;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

/// An HTTP response body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Maximum number of output bytes to buffer in stdio mode. Buffering delays the response until the process
/// exits, so the HTTP status can reflect the exit code.
const MAX_BUFFERED_OUTPUT: usize = 64 << 10;
/// Maximum size in bytes of a request body that does not declare its length. CGI needs the length in advance,
/// so such a body must be read into memory first.
const MAX_UNSIZED_BODY: usize = 1 << 20;
/// Number of output chunks buffered for a slow client.
const OUTPUT_QUEUE_SIZE: usize = 64;
/// The exit code after SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;
/// How long to wait for a process to exit after it closes its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A container for one invocation, removed on drop.
pub struct Call {
    engine: Engine,
    id: ContainerId,
    attachment: Attachment,
    exit: Option<Wait>,
    is_over: bool,
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Call {
    /// Creates and starts a container whose process then waits for input.
    pub async fn begin(engine: &Engine, request: CreateRequest) -> gantry_engine::Result<Self> {
        let id = engine.containers.create(request).await?.id;
        let options = AttachOptions {
            stdin: true,
            stdout: true,
            stderr: true,
            stream: true,
            ..AttachOptions::default()
        };
        let attachment = match engine.processes.attach(id.as_str(), options).await {
            Ok(attachment) => attachment,
            Err(error) => {
                remove(engine, &id).await;
                return Err(error);
            }
        };
        let exit = engine.containers.wait(id.as_str(), WaitCondition::NextExit).ok();
        let call = Self { engine: engine.clone(), id, attachment, exit, is_over: false };
        call.engine.containers.start(call.id.as_str()).await?;
        Ok(call)
    }

    /// Returns whether the process has already exited.
    pub fn is_over(&self) -> bool {
        self.engine.containers.get(self.id.as_str()).map_or(true, |view| view.state.pid == 0)
    }

    /// Waits for the process to exit and returns its status.
    async fn exit(&mut self) -> Exit {
        let Some(exit) = self.exit.take() else { return Exit::default() };
        let exit = exit.done().await.unwrap_or_default();
        self.is_over = true;
        exit
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // An exited container is removed automatically.
        if !self.is_over {
            let (engine, id) = (self.engine.clone(), self.id.clone());
            gantry_task::spawn(async move { remove(&engine, &id).await });
        }
    }
}

async fn remove(engine: &Engine, id: &ContainerId) {
    let options = RemoveOptions { force: true, volumes: true, link: false };
    if let Err(error) = engine.containers.remove(id.as_str(), options).await {
        tracing::debug!(container = %id, error = error.full_message(), "failed to remove a function container");
    }
}

/// The reason that an invocation failed.
#[derive(Debug)]
enum Failure {
    /// The invocation timed out.
    TimedOut,
    /// The process failed to start or exited with an error.
    Exit(Exit),
    /// The output is not a valid CGI response.
    NoAnswer(cgi::HeadError),
    /// The output stream was interrupted.
    Broken,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TimedOut => write!(f, "timed out"),
            Self::Exit(Exit { error: Some(error), .. }) => write!(f, "could not be started: {error}"),
            Self::Exit(Exit { code: SIGKILL_EXIT_CODE, .. }) => {
                write!(
                    f,
                    "failed with exit code {SIGKILL_EXIT_CODE}. The process was killed, possibly because \
                     the process exceeded its memory limit"
                )
            }
            Self::Exit(Exit { code, .. }) => write!(f, "failed with exit code {code}"),
            Self::NoAnswer(reason) => write!(f, "{reason}"),
            Self::Broken => write!(f, "was interrupted"),
        }
    }
}

/// The client of an invocation.
#[derive(Debug, Clone, Copy)]
pub struct Caller {
    /// Client IP address.
    pub ip: IpAddr,
    /// Whether the client is the reverse proxy, whose forwarding headers are trusted.
    pub is_router: bool,
}

/// Output of a running invocation.
struct Output {
    shared: Arc<Shared>,
    call: Call,
    deadline: Instant,
    _permit: OwnedSemaphorePermit,
    _feeding: AbortOnDropHandle<()>,
}

impl Output {
    /// Returns the next stdout chunk, or `None` at EOF. Forwards stderr to the log.
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            let frame = timeout_at(self.deadline, self.call.attachment.output.next()).await;
            match frame.map_err(|_| Failure::TimedOut)? {
                Some(Ok(frame)) if frame.stream == StdStream::Stdout => return Ok(Some(frame.bytes)),
                Some(Ok(frame)) => self.shared.log_line(frame.bytes),
                Some(Err(_)) => return Err(Failure::Broken),
                None => return Ok(None),
            }
        }
    }

    /// Waits for the process to exit, and fails unless it succeeded.
    async fn end(&mut self) -> Result<(), Failure> {
        let exit = timeout(EXIT_TIMEOUT, self.call.exit()).await.map_err(|_| Failure::TimedOut)?;
        if exit.code == 0 && exit.error.is_none() { Ok(()) } else { Err(Failure::Exit(exit)) }
    }

    /// Streams the function's remaining output as the response body. If the function fails, aborts the body.
    /// The invocation's deadline applies even if the client reads slowly.
    fn stream(mut self, begun: Bytes, checks_exit: bool) -> Body {
        let (sender, pieces) = mpsc::channel::<io::Result<Frame<Bytes>>>(OUTPUT_QUEUE_SIZE);
        gantry_task::spawn(async move {
            let passed = tokio::select! {
                passed = self.pass(&sender, begun, checks_exit) => passed,
                // The client disconnected.
                () = sender.closed() => return,
            };
            if let Err(failure) = passed {
                self.shared.log_line(format!("call aborted: the function {failure}\n"));
                // Release the container and its permit now, even if the client is not reading.
                drop(self);
                let _ = sender.send(Err(io::Error::other("the function failed"))).await;
            }
        });
        StreamBody::new(ReceiverStream::new(pieces)).boxed_unsync()
    }

    async fn pass(
        &mut self,
        to: &mpsc::Sender<io::Result<Frame<Bytes>>>,
        begun: Bytes,
        checks_exit: bool,
    ) -> Result<(), Failure> {
        let mut piece = Some(begun);
        while let Some(bytes) = piece {
            let sent = timeout_at(self.deadline, to.send(Ok(Frame::data(bytes)))).await;
            if sent.map_err(|_| Failure::TimedOut)?.is_err() {
                return Ok(());
            }
            piece = self.next().await?;
        }
        if checks_exit { self.end().await } else { Ok(()) }
    }
}

/// Handles one HTTP request by invoking the function.
pub async fn answer(shared: Arc<Shared>, caller: Caller, request: Request<Incoming>) -> Response<Body> {
    let name = shared.name.clone();
    let refuse = |status, reason: &str| {
        let text = Bytes::from(format!("function {name} {reason}\n"));
        let mut response = Response::new(Full::new(text).map_err(|never| match never {}).boxed_unsync());
        *response.status_mut() = status;
        response
    };
    let deadline = Instant::now() + shared.function.timeout;
    let form = shared.function.form;
    let (head, body) = request.into_parts();
    // Read the start of the body first, so that a slow client does not hold a concurrency permit.
    let (length, body) = match timeout_at(deadline, Input::begin(body, form)).await {
        Ok(Ok(begun)) => begun,
        Ok(Err(BodyError::TooLong)) => {
            return refuse(StatusCode::LENGTH_REQUIRED, "requires Content-Length for a request of this size");
        }
        Ok(Err(BodyError::Broken)) => {
            return refuse(StatusCode::BAD_REQUEST, "received an incomplete request");
        }
        Err(_) => return refuse(StatusCode::REQUEST_TIMEOUT, "timed out waiting for the request"),
    };
    let variables = match form {
        IoFormat::Stdio => None,
        IoFormat::Cgi => match cgi::variables(&head, caller, length) {
            Some(variables) => Some(variables),
            None => {
                return refuse(
                    StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                    "cannot accept request headers of this size",
                );
            }
        },
    };
    let Ok(Ok(place)) = timeout_at(deadline, Arc::clone(&shared.permits).acquire_owned()).await else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "has too many concurrent calls");
    };
    let mut call = match timeout_at(deadline, shared.begin()).await {
        Ok(Ok(call)) => call,
        Ok(Err(error)) => {
            tracing::warn!(
                function = shared.name,
                error = error.full_message(),
                "failed to start a function container"
            );
            // Log the details instead of exposing them to the client.
            shared.log_line(format!("failed to start a function container: {}\n", error.full_message()));
            return refuse(StatusCode::INTERNAL_SERVER_ERROR, "could not be started");
        }
        Err(_) => return refuse(StatusCode::GATEWAY_TIMEOUT, "timed out while starting"),
    };
    let input = call.attachment.input.take();
    let feeding = gantry_task::spawn(async move {
        if let Some(input) = input {
            // The process is not required to read all of its input.
            drop(feed(input, variables, body).await);
        }
    });
    let _feeding = AbortOnDropHandle::new(feeding);
    let output = Output { shared: Arc::clone(&shared), call, deadline, _permit: place, _feeding };
    let answered = match form {
        IoFormat::Stdio => plain(output).await,
        IoFormat::Cgi => gateway(output).await,
    };
    answered.unwrap_or_else(|failure| {
        shared.log_line(format!("call failed: the function {failure}\n"));
        match failure {
            Failure::TimedOut => refuse(StatusCode::GATEWAY_TIMEOUT, "timed out"),
            Failure::Exit(exit) if exit.error.is_some() => {
                refuse(StatusCode::INTERNAL_SERVER_ERROR, "could not be started")
            }
            Failure::Exit(exit) => {
                refuse(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed with exit code {}", exit.code))
            }
            Failure::NoAnswer(reason) => refuse(StatusCode::BAD_GATEWAY, &reason.to_string()),
            Failure::Broken => refuse(StatusCode::BAD_GATEWAY, "was interrupted"),
        }
    })
}

/// A request body, split into its buffered prefix and the unread remainder.
struct Input {
    begun: Bytes,
    rest: Option<Incoming>,
}

/// An error in reading a request body.
enum BodyError {
    /// The body has no declared length and is too large to buffer.
    TooLong,
    /// The client aborted the request.
    Broken,
}

impl Input {
    /// Buffers the start of a body and determines its length. For CGI, a body of unknown length is read in
    /// full.
    async fn begin(mut body: Incoming, form: IoFormat) -> Result<(u64, Self), BodyError> {
        let length = body.size_hint().exact();
        let is_measured = length.is_some() || form == IoFormat::Stdio;
        let mut begun = BytesMut::new();
        while begun.len() < if is_measured { MAX_BUFFERED_OUTPUT } else { MAX_UNSIZED_BODY } {
            let Some(frame) = body.frame().await else {
                return Ok((
                    length.unwrap_or(begun.len() as u64),
                    Self { begun: begun.freeze(), rest: None },
                ));
            };
            if let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() {
                begun.extend_from_slice(&data);
            }
        }
        match is_measured {
            true => Ok((length.unwrap_or_default(), Self { begun: begun.freeze(), rest: Some(body) })),
            false => Err(BodyError::TooLong),
        }
    }
}

async fn feed(
    mut input: Box<dyn AsyncWrite + Send + Unpin>,
    variables: Option<Vec<u8>>,
    body: Input,
) -> io::Result<()> {
    if let Some(variables) = variables {
        input.write_all(&variables).await?;
    }
    input.write_all(&body.begun).await?;
    if let Some(mut rest) = body.rest {
        while let Some(frame) = rest.frame().await {
            // Keep stdin open so that truncated input is not mistaken for complete input. Closing the
            // connection aborts the invocation.
            let Ok(frame) = frame else { return std::future::pending().await };
            if let Ok(data) = frame.into_data() {
                input.write_all(&data).await?;
            }
        }
    }
    input.shutdown().await
}

/// Builds an HTTP response from the output of a function in stdio mode. If the whole output fits in the
/// buffer, the exit code determines the HTTP status. Larger output is streamed, so the status is sent before
/// the exit code is known.
async fn plain(mut output: Output) -> Result<Response<Body>, Failure> {
    let mut kept = BytesMut::new();
    let is_whole = loop {
        match output.next().await? {
            Some(piece) => kept.extend_from_slice(&piece),
            None => break true,
        }
        if kept.len() > MAX_BUFFERED_OUTPUT {
            break false;
        }
    };
    if is_whole {
        output.end().await?;
    }
    let kind = match std::str::from_utf8(&kept) {
        Ok(_) => "text/plain; charset=utf-8",
        // The buffer may end in the middle of a UTF-8 sequence.
        Err(error) if !is_whole && error.error_len().is_none() => "text/plain; charset=utf-8",
        Err(_) => "application/octet-stream",
    };
    let body = match is_whole {
        true => Full::new(kept.freeze()).map_err(|never| match never {}).boxed_unsync(),
        false => output.stream(kept.freeze(), true),
    };
    let response = Response::builder().header(CONTENT_TYPE, kind).body(body);
    response.map_err(|_| Failure::Broken)
}

/// Builds a response from a CGI function's headers and body.
async fn gateway(mut output: Output) -> Result<Response<Body>, Failure> {
    let mut begun = BytesMut::new();
    let head = loop {
        if let Some(found) = cgi::head(&begun).map_err(Failure::NoAnswer)? {
            break found;
        }
        match output.next().await? {
            Some(piece) => begun.extend_from_slice(&piece),
            None => {
                output.end().await?;
                return Err(Failure::NoAnswer(cgi::HeadError::Incomplete));
            }
        }
    };
    let mut response = Response::new(output.stream(begun.freeze().slice(head.length..), false));
    (*response.status_mut(), *response.headers_mut()) = (head.status, head.headers);
    Ok(response)
}
