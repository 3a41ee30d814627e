//! Connection hijacking, which turns an HTTP connection into a process's stdio.
//!
//! There are three cases:
//!
//! - A client that sends `Upgrade: tcp` gets `101 Switching Protocols` from hyper.
//! - A client without that header gets `200 OK` followed by the raw stream. hyper cannot do this, so the
//!   `raw` module serves the request and receives the session through a [`RawSlot`].
//! - If such a request arrives on a connection that hyper already owns, the request and response bodies carry
//!   the streams.

use crate::abortable::Abortable;
use crate::linger::Lingering;
use crate::peer::wait_until_read;
use crate::prefixed::Prefixed;
use crate::stream::{self, MULTIPLEXED, RAW};
use crate::{ApiError, Reply, websocket};
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use gantry_api::stdcopy::{self, Stream as Std};
use gantry_engine::{Attachment, Frame, StdStream};
use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::oneshot;

/// The way in which a request's connection can be hijacked.
#[derive(Debug)]
pub enum Hijack {
    /// Upgrade with `101 Switching Protocols` to the protocol that the client requested.
    Upgrade(OnUpgrade, HeaderValue),
    /// Respond with `200 OK` on a connection that bypasses hyper.
    Raw(RawSlot),
    /// The connection cannot be hijacked. The request body carries the process's input, and the response body
    /// carries the process's output.
    Plain,
}

/// A one-shot channel through which a handler passes a hijack session to the server. The sender is wrapped in
/// an `Arc` because request extensions must implement `Clone`.
#[derive(Debug, Clone)]
pub struct RawSlot(Arc<Mutex<Option<oneshot::Sender<Session>>>>);

impl RawSlot {
    /// Creates a slot and its receiver.
    pub fn new() -> (Self, oneshot::Receiver<Session>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Arc::new(Mutex::new(Some(sender)))), receiver)
    }

    fn fill(&self, session: Session) {
        let sender = self.0.lock().take();
        if let Some(sender) = sender {
            // The send fails if the client has disconnected. Dropping the session then detaches it.
            let _ = sender.send(session);
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Hijack {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        if let Some(slot) = parts.extensions.remove::<RawSlot>() {
            return Ok(Self::Raw(slot));
        }
        let wanted = parts.headers.get(header::UPGRADE).cloned();
        Ok(match (wanted, parts.extensions.remove::<OnUpgrade>()) {
            (Some(protocol), Some(upgrade)) => Self::Upgrade(upgrade, protocol),
            _ => Self::Plain,
        })
    }
}

impl Hijack {
    /// Builds the response and connects the client to `attachment`.
    ///
    /// `typed` indicates that the client supports the multiplexed content type (API 1.42). If the connection
    /// cannot be hijacked, `body` provides stdin.
    ///
    /// # Errors
    ///
    /// Never fails. The result type lets handlers return it directly.
    pub fn respond(self, attachment: Attachment, at_end: InputEnd, typed: bool, body: Body) -> Reply {
        let session = Session { attachment, at_end };
        let content_type = if session.attachment.tty || !typed { RAW } else { MULTIPLEXED };
        let (status, body) = match self {
            Self::Upgrade(upgrade, protocol) => {
                gantry_task::spawn(session.run_upgraded(upgrade, Transport::Plain));
                let mut response = answer(StatusCode::SWITCHING_PROTOCOLS, Body::empty(), content_type);
                let headers = response.headers_mut();
                headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
                headers.insert(header::UPGRADE, protocol);
                return Ok(response);
            }
            Self::Raw(slot) => {
                slot.fill(session);
                (StatusCode::OK, Body::empty())
            }
            Self::Plain => (StatusCode::OK, Body::from_stream(session.by_bodies(body))),
        };
        Ok(answer(status, body, content_type))
    }

    /// Responds with `101 Switching Protocols` and passes the connection to `serve`.
    ///
    /// # Errors
    ///
    /// Returns 400 if the client did not request an upgrade to `protocol`.
    pub fn upgrade<W>(
        self,
        protocol: &str,
        serve: impl FnOnce(TokioIo<Upgraded>) -> W + Send + 'static,
    ) -> Reply
    where
        W: Future<Output = ()> + Send,
    {
        let Self::Upgrade(upgrade, wanted) = self else {
            return Err(ApiError::bad_request(format!(
                "no upgrade was requested: this endpoint requires the header `Upgrade: {protocol}`"
            )));
        };
        if !wanted.as_bytes().eq_ignore_ascii_case(protocol.as_bytes()) {
            return Err(ApiError::bad_request(format!(
                "this protocol upgrade is not supported: the endpoint only accepts {protocol}"
            )));
        }
        gantry_task::spawn(async move {
            match upgrade.await {
                Ok(connection) => serve(TokioIo::new(connection)).await,
                Err(error) => {
                    tracing::debug!(%error, "client disconnected before the connection was upgraded")
                }
            }
            gantry_task::idle::work_ended();
        });
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, wanted);
        Ok(response)
    }

    /// Completes a WebSocket handshake and relays the attachment's streams without Docker's multiplexing
    /// headers.
    ///
    /// # Errors
    ///
    /// Returns 400 if the request is not a connection upgrade.
    pub fn respond_websocket(
        self,
        handshake: &websocket::Handshake,
        attachment: Attachment,
        at_end: InputEnd,
    ) -> Reply {
        self.respond_websocket_then(handshake, attachment, at_end, async {})
    }

    /// Like [`Self::respond_websocket`], but runs `then` after the session ends.
    ///
    /// # Errors
    ///
    /// Returns 400 if the request is not a connection upgrade.
    pub fn respond_websocket_then(
        self,
        handshake: &websocket::Handshake,
        mut attachment: Attachment,
        at_end: InputEnd,
        then: impl Future<Output = ()> + Send + 'static,
    ) -> Reply {
        let Self::Upgrade(upgrade, protocol) = self else {
            return Err(ApiError::bad_request("this endpoint is for WebSocket connections only"));
        };
        attachment.tty = true;
        let session = Session { attachment, at_end };
        let wire = Transport::WebSocket(handshake.payload);
        gantry_task::spawn(async move {
            session.run_upgraded(upgrade, wire).await;
            then.await;
        });
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol);
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, handshake.accept.clone());
        Ok(response)
    }
}

/// How an upgraded connection carries a session's bytes.
#[derive(Debug, Clone, Copy)]
enum Transport {
    Plain,
    WebSocket(websocket::Payload),
}

fn answer(status: StatusCode, body: Body, content_type: &'static str) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// The action to take when the client's input reaches EOF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputEnd {
    /// Close the process's stdin and keep streaming its output.
    Close,
    /// Detach and leave stdin open for other clients.
    Detach,
}

/// A client's attachment to a process's stdio.
#[derive(Debug)]
pub struct Session {
    attachment: Attachment,
    at_end: InputEnd,
}

impl Session {
    async fn run_upgraded(self, upgrade: OnUpgrade, wire: Transport) {
        match upgrade.await {
            Ok(connection) => {
                match connection.downcast::<TokioIo<Lingering<Prefixed<Abortable<UnixStream>>>>>() {
                    Ok(parts) => {
                        let stream = parts.io.into_inner().into_inner();
                        wait_until_read(&stream).await;
                        self.run_on(Prefixed::new(parts.read_buf, stream), wire).await;
                    }
                    Err(connection) => self.run_on(TokioIo::new(connection), wire).await,
                }
            }
            Err(error) => tracing::debug!(%error, "client disconnected before the connection was upgraded"),
        }
        gantry_task::idle::work_ended();
    }

    async fn run_on(self, connection: impl AsyncRead + AsyncWrite + Unpin + Send, wire: Transport) {
        match wire {
            Transport::Plain => self.run(connection).await,
            Transport::WebSocket(payload) => {
                let (near, far) = tokio::io::duplex(websocket::MAX_FRAME_SIZE);
                tokio::join!(self.run(near), websocket::carry(connection, far, payload));
            }
        }
    }

    /// Relays data in both directions until the process's output ends or the client disconnects. [`InputEnd`]
    /// determines what happens if the client closes only its sending side.
    pub async fn run(self, connection: impl AsyncRead + AsyncWrite + Unpin + Send) {
        let Attachment { tty, input, mut output } = self.attachment;
        let (mut reader, mut writer) = tokio::io::split(connection);
        let send = async {
            while let Some(frame) = output.next().await {
                let bytes = encode(tty, frame);
                writer.write_all(&bytes).await?;
                writer.flush().await?;
            }
            writer.shutdown().await
        };
        let at_end = self.at_end;
        let receive = async {
            let Some(mut input) = input else { return false };
            let mut buffer = vec![0; 32 << 10];
            loop {
                match reader.read(&mut buffer).await {
                    Ok(0) | Err(_) => break,
                    Ok(count) => {
                        if input.write_all(&buffer[..count]).await.is_err() || input.flush().await.is_err() {
                            return false;
                        }
                    }
                }
            }
            if at_end == InputEnd::Detach {
                return true;
            }
            let _ = input.shutdown().await;
            false
        };
        tokio::pin!(send, receive);
        let mut receiving = true;
        loop {
            tokio::select! {
                result = &mut send => {
                    if let Err(error) = result {
                        tracing::debug!(%error, "attached client disconnected");
                    }
                    return;
                }
                detach = &mut receive, if receiving => {
                    if detach {
                        return;
                    }
                    receiving = false;
                }
            }
        }
    }

    /// Streams the output as response body chunks and reads the input from `body`.
    fn by_bodies(self, body: Body) -> impl futures_util::Stream<Item = std::io::Result<Bytes>> + Send {
        let Attachment { tty, input, output } = self.attachment;
        let at_end = self.at_end;
        if let Some(mut input) = input {
            gantry_task::spawn(async move {
                let mut body = crate::body::reader(body);
                // Either side may disconnect at any time. The output stream reports how the session ended.
                let _ = tokio::io::copy(&mut body, &mut input).await;
                if at_end == InputEnd::Close {
                    let _ = input.shutdown().await;
                }
            });
        }
        output.flat_map(move |frame| {
            let lost = frame.as_ref().err().map(gantry_engine::Error::full_message);
            stream::then_broken(encode(tty, frame), lost)
        })
    }
}

/// Encodes a chunk of output for the client. If the process has a TTY, the chunk is sent unchanged. Without a
/// TTY, the chunk gets a multiplexing header. An error is sent as a line of text, which uses the system error
/// stream if the output is multiplexed.
fn encode(tty: bool, frame: gantry_engine::Result<Frame>) -> Bytes {
    match frame {
        Ok(frame) if tty => frame.bytes,
        Ok(frame) => frame_of(std_of(frame.stream), &frame.bytes),
        Err(error) => {
            let text = format!("{}\n", error.full_message());
            if tty { Bytes::from(text) } else { frame_of(Std::System, text.as_bytes()) }
        }
    }
}

/// Maps an output stream to its ID in Docker's multiplexing protocol.
pub fn std_of(stream: StdStream) -> Std {
    match stream {
        StdStream::Stdout => Std::Stdout,
        StdStream::Stderr => Std::Stderr,
    }
}

/// Encodes `payload` as a multiplexed stream frame.
pub fn frame_of(stream: Std, payload: &[u8]) -> Bytes {
    Bytes::from(stdcopy::frame(stream, payload))
}
