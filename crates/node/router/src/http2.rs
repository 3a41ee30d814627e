//! The parts of HTTP/2 that client and backend connections share.
//!
//! The proxy uses the `h2` crate directly, because hyper can neither forward interim responses nor time out a
//! stream whose receiver has stopped reading.

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{BodyExt, Either};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of interim responses per request. They are not subject to flow control, so a backend could
/// otherwise fill the proxy's memory.
const MAX_INTERIM_RESPONSES: u8 = 16;

/// How long the stream of an unread request body stays open. curl 7.88 discards a response if the stream's
/// reset arrives together with it.
const RESET_DELAY: Duration = Duration::from_secs(1);

/// A type-erased error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A body received from a client or a backend, in either HTTP version.
pub type IncomingBody = Either<Incoming, Http2Body>;

/// A body received on an HTTP/2 stream. A reset before its end is always an error, so that a truncated body
/// never looks complete.
#[derive(Debug)]
pub struct Http2Body {
    stream: RecvStream,
    /// The number of bytes left, if known. `h2` verifies it.
    remaining: Option<u64>,
    is_request: bool,
}

impl Http2Body {
    /// Wraps the stream of a client's request with `headers`.
    pub fn request(stream: RecvStream, headers: &HeaderMap) -> Self {
        let mut body = Self::response(stream, headers);
        body.is_request = true;
        body
    }

    /// Wraps the stream of a backend's response with `headers`.
    pub fn response(stream: RecvStream, headers: &HeaderMap) -> Self {
        let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        Self { remaining: length.or_else(|| stream.is_end_stream().then_some(0)), stream, is_request: false }
    }
}

impl Drop for Http2Body {
    fn drop(&mut self) {
        if self.is_request && !self.stream.is_end_stream() {
            // `h2` resets the stream when its last handle is dropped.
            let handle = self.stream.flow_control().clone();
            tokio::spawn(async move {
                tokio::time::sleep(RESET_DELAY).await;
                drop(handle);
            });
        }
    }
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let this = self.get_mut();
        let Some(data) = ready!(this.stream.poll_data(cx)?) else {
            let trailers = ready!(this.stream.poll_trailers(cx)?);
            return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
        };
        this.stream.flow_control().release_capacity(data.len())?;
        this.remaining = this.remaining.map(|remaining| remaining.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Sends a body until it ends or the peer resets the stream.
///
/// # Errors
///
/// Fails, and resets the stream, if `body` fails or the peer accepts no data for `write_timeout`.
pub async fn send_body(
    mut body: impl Body<Data = Bytes, Error = BoxError> + Unpin,
    mut stream: SendStream<Bytes>,
    write_timeout: Duration,
) -> Result<(), BoxError> {
    copy(&mut body, &mut stream, write_timeout).await.inspect_err(|error| {
        // gRPC derives a call's status from the reason. Some peers take `NO_ERROR` for the end of the body.
        let reason = error.downcast_ref().and_then(h2::Error::reason);
        let reason = reason.filter(|reason| *reason != Reason::NO_ERROR);
        stream.send_reset(reason.unwrap_or(Reason::INTERNAL_ERROR));
    })
}

async fn copy(
    body: &mut (impl Body<Data = Bytes, Error = BoxError> + Unpin),
    stream: &mut SendStream<Bytes>,
    write_timeout: Duration,
) -> Result<(), BoxError> {
    loop {
        let frame = tokio::select! {
            biased;
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return Ok(()),
            frame = body.frame() => frame.transpose()?,
        };
        let Some(frame) = frame else { return Ok(stream.send_data(Bytes::new(), true)?) };
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(frame) => return Ok(stream.send_trailers(frame.into_trailers().unwrap_or_default())?),
        };
        // `h2` buffers whatever it is given, so wait until the window is open. Capacity that is reserved
        // earlier, or for more than one byte, would be unavailable to the other streams.
        stream.reserve_capacity(data.len().min(1));
        while stream.capacity() == 0 && !data.is_empty() {
            let capacity = Box::pin(timeout(write_timeout, poll_fn(|cx| stream.poll_capacity(cx))));
            if capacity.await?.transpose()?.is_none() {
                return Ok(());
            }
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// The sending half of a client's stream, until the final response is sent.
pub struct Responder(Arc<Mutex<(SendResponse<Bytes>, u8)>>);

impl Responder {
    /// Wraps a stream on which nothing has been sent.
    pub fn new(sender: SendResponse<Bytes>) -> Self {
        Self(Arc::new(Mutex::new((sender, MAX_INTERIM_RESPONSES))))
    }

    /// Returns a handle for sending interim responses.
    pub fn interim(&self) -> InterimSender {
        InterimSender(Arc::downgrade(&self.0))
    }

    /// Waits until the client resets the stream or disconnects.
    pub async fn reset(&self) {
        drop(poll_fn(|cx| self.0.lock().0.poll_reset(cx)).await);
    }

    /// Sends the header section of the final response.
    ///
    /// # Errors
    ///
    /// Fails if the stream has been reset, or if a header is not allowed in HTTP/2.
    pub fn send(self, response: Response<()>, is_last: bool) -> Result<SendStream<Bytes>, h2::Error> {
        self.0.lock().0.send_response(response, is_last)
    }
}

/// A handle that sends interim responses, such as 103 (Early Hints), to an HTTP/2 client.
///
/// HTTP/1.1 clients do not get them: browsers ignore them there, and some other clients mistake them for the
/// final response (RFC 8297, section 3).
#[derive(Clone)]
pub struct InterimSender(Weak<Mutex<(SendResponse<Bytes>, u8)>>);

impl InterimSender {
    /// Forwards an interim response, unless the final response has been sent.
    pub fn send(&self, status: StatusCode, headers: &HeaderMap) {
        let Some(responder) = self.0.upgrade() else { return };
        let (sender, left) = &mut *responder.lock();
        let Some(fewer) = left.checked_sub(1) else { return };
        *left = fewer;
        let mut response = Response::new(());
        (*response.status_mut(), *response.headers_mut()) = (status, headers.clone());
        response.headers_mut().remove(CONTENT_LENGTH);
        crate::headers::backward(response.headers_mut());
        crate::headers::detach(response.headers_mut());
        // A failure also affects the final response, which reports it.
        drop(sender.send_informational(response));
    }
}
