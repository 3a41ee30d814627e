//! One call: its container, and how its output becomes an answer.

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

/// The body of an answer.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// So much output of a plain program is kept until it ends, because its exit code decides about the answer.
const MAX_BUFFERED_OUTPUT: usize = 64 << 10;
/// The longest body whose length the client does not say. CGI programs must know it before they begin.
const MAX_UNSIZED_BODY: usize = 1 << 20;
/// How many pieces of output wait for a slow client.
const OUTPUT_QUEUE_SIZE: usize = 64;
/// The exit code after SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;
/// How long a program that has closed its output may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A container for one call. Dropping it removes the container.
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
    /// Starts a container. Its program runs and waits for input.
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

    /// Whether its program has ended already.
    pub fn is_over(&self) -> bool {
        self.engine.containers.get(self.id.as_str()).map_or(true, |view| view.state.pid == 0)
    }

    /// How its program has ended.
    async fn exit(&mut self) -> Exit {
        let Some(exit) = self.exit.take() else { return Exit::default() };
        let exit = exit.done().await.unwrap_or_default();
        self.is_over = true;
        exit
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // One that has ended removes itself.
        if !self.is_over {
            let (engine, id) = (self.engine.clone(), self.id.clone());
            gantry_task::spawn(async move { remove(&engine, &id).await });
        }
    }
}

async fn remove(engine: &Engine, id: &ContainerId) {
    let options = RemoveOptions { force: true, volumes: true, link: false };
    if let Err(error) = engine.containers.remove(id.as_str(), options).await {
        tracing::debug!(container = %id, error = error.full_message(), "remove the container of a call");
    }
}

/// Why there is no answer.
#[derive(Debug)]
enum Failure {
    /// It took too long.
    TimedOut,
    /// The program failed.
    Exit(Exit),
    /// The program's output is no answer.
    NoAnswer(cgi::HeadError),
    /// The output broke off.
    Broken,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TimedOut => write!(f, "took too long"),
            Self::Exit(Exit { error: Some(error), .. }) => write!(f, "could not be started: {error}"),
            Self::Exit(Exit { code: SIGKILL_EXIT_CODE, .. }) => {
                write!(
                    f,
                    "failed with exit code {SIGKILL_EXIT_CODE}: it was killed, perhaps because its memory limit is too small"
                )
            }
            Self::Exit(Exit { code, .. }) => write!(f, "failed with exit code {code}"),
            Self::NoAnswer(reason) => write!(f, "{reason}"),
            Self::Broken => write!(f, "broke off"),
        }
    }
}

/// Who has called.
#[derive(Debug, Clone, Copy)]
pub struct Caller {
    /// His address.
    pub ip: IpAddr,
    /// Whether it is a router, whose headers say who has really called.
    pub is_router: bool,
}

/// The output of a call that runs.
struct Output {
    shared: Arc<Shared>,
    call: Call,
    deadline: Instant,
    _permit: OwnedSemaphorePermit,
    _feeding: AbortOnDropHandle<()>,
}

impl Output {
    /// The next piece of the answer; `None` at its end.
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

    /// Fails if the program did.
    async fn end(&mut self) -> Result<(), Failure> {
        let exit = timeout(EXIT_TIMEOUT, self.call.exit()).await.map_err(|_| Failure::TimedOut)?;
        if exit.code == 0 && exit.error.is_none() { Ok(()) } else { Err(Failure::Exit(exit)) }
    }

    /// The rest of the output as the body of an answer. If the program fails, the body breaks off. A client that reads slowly
    /// can't make the call longer than it may be.
    fn stream(mut self, begun: Bytes, checks_exit: bool) -> Body {
        let (sender, pieces) = mpsc::channel::<io::Result<Frame<Bytes>>>(OUTPUT_QUEUE_SIZE);
        gantry_task::spawn(async move {
            let passed = tokio::select! {
                passed = self.pass(&sender, begun, checks_exit) => passed,
                // Nobody wants the rest.
                () = sender.closed() => return,
            };
            if let Err(failure) = passed {
                self.shared.log_line(format!("a call was cut off: it {failure}\n"));
                // The container and its place are free from now on, also if the client does not read.
                drop(self);
                let _ = sender.send(Err(io::Error::other("the function has failed"))).await;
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

/// Answers a call.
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
    // A slow client takes no place before its first words are here.
    let (length, body) = match timeout_at(deadline, Input::begin(body, form)).await {
        Ok(Ok(begun)) => begun,
        Ok(Err(BodyError::TooLong)) => {
            return refuse(StatusCode::LENGTH_REQUIRED, "must know the length of such a long request");
        }
        Ok(Err(BodyError::Broken)) => {
            return refuse(StatusCode::BAD_REQUEST, "got only a part of the request");
        }
        Err(_) => return refuse(StatusCode::REQUEST_TIMEOUT, "waited too long for the request"),
    };
    let variables = match form {
        IoFormat::Stdio => None,
        IoFormat::Cgi => match cgi::variables(&head, caller, length) {
            Some(variables) => Some(variables),
            None => return refuse(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "can't take so many headers"),
        },
    };
    let Ok(Ok(place)) = timeout_at(deadline, Arc::clone(&shared.permits).acquire_owned()).await else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "has too many calls");
    };
    let mut call = match timeout_at(deadline, shared.begin()).await {
        Ok(Ok(call)) => call,
        Ok(Err(error)) => {
            tracing::warn!(
                function = shared.name,
                error = error.full_message(),
                "start the container of a call"
            );
            // Callers must not learn what is inside.
            shared.log_line(format!("start the container of a call: {}\n", error.full_message()));
            return refuse(StatusCode::INTERNAL_SERVER_ERROR, "could not be started");
        }
        Err(_) => return refuse(StatusCode::GATEWAY_TIMEOUT, "took too long to start"),
    };
    let input = call.attachment.input.take();
    let feeding = gantry_task::spawn(async move {
        if let Some(input) = input {
            // A program need not read all that it gets.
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
        shared.log_line(format!("a call failed: it {failure}\n"));
        match failure {
            Failure::TimedOut => refuse(StatusCode::GATEWAY_TIMEOUT, "took too long"),
            Failure::Exit(exit) if exit.error.is_some() => {
                refuse(StatusCode::INTERNAL_SERVER_ERROR, "could not be started")
            }
            Failure::Exit(exit) => {
                refuse(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed with exit code {}", exit.code))
            }
            Failure::NoAnswer(reason) => refuse(StatusCode::BAD_GATEWAY, &reason.to_string()),
            Failure::Broken => refuse(StatusCode::BAD_GATEWAY, "broke off"),
        }
    })
}

/// The body of a request: what has come already, and the rest.
struct Input {
    begun: Bytes,
    rest: Option<Incoming>,
}

/// Why a body can't be taken.
enum BodyError {
    /// Nobody knows its length.
    TooLong,
    /// The client broke off.
    Broken,
}

impl Input {
    /// Reads the begin of a body, and its length. A CGI program must know the length, so a body without one is read whole.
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
            // The program must not take a part of the input for all of it. The call ends with its connection.
            let Ok(frame) = frame else { return std::future::pending().await };
            if let Ok(data) = frame.into_data() {
                input.write_all(&data).await?;
            }
        }
    }
    input.shutdown().await
}

/// The answer of a plain program: its output. Its exit code decides about the status, unless there is too much to keep.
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
        // A character may be cut in two.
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

/// The answer of a CGI program: a head, then the body.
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
