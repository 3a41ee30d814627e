//! Request bodies forwarded to containers.

use crate::expect::Permission;
use crate::http2::{BoxError, IncomingBody};
use bytes::Bytes;
use http_body_util::Limited;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

#[derive(Debug, thiserror::Error)]
#[error("timed out waiting for the request body")]
struct IdleTimeout;

/// Maximum time between chunks of a request body.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The body of a request to a container.
#[derive(Default)]
pub struct RequestBody {
    content: Content,
    /// The idle timer, which is only set while waiting for data.
    timeout: Option<Pin<Box<Sleep>>>,
    may_pause: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// If set, the body is held back until this completes.
    pub permission: Option<Permission>,
}

/// The source of a request body.
#[derive(Debug, Default)]
pub enum Content {
    /// No body.
    #[default]
    Empty,
    /// A body streamed without a size limit.
    Whole(IncomingBody),
    /// A body streamed with a size limit.
    Limited(Limited<IncomingBody>),
}

impl RequestBody {
    /// Creates a request body. If `may_pause` is `true`, the body has no idle timeout. Callers set
    /// `may_pause` for HTTP/2 streams, because gRPC streams may be silent for any length of time.
    pub fn new(content: Content, may_pause: bool) -> Self {
        Self { content, may_pause, ..Self::default() }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Some(permission) = &mut this.permission {
            let result = ready!(permission.as_mut().poll(cx));
            this.permission = None;
            result?;
        }
        let frame = match &mut this.content {
            Content::Empty => Poll::Ready(None),
            Content::Whole(body) => Pin::new(body).poll_frame(cx),
            Content::Limited(body) => Pin::new(body).poll_frame(cx),
        };
        if frame.is_ready() || this.may_pause {
            this.timeout = None;
            // Trailers bypass all checks on headers, and some servers merge the two.
            return frame.map(|frame| frame.filter(|frame| !frame.as_ref().is_ok_and(Frame::is_trailers)));
        }
        let timeout = this.timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep(BODY_IDLE_TIMEOUT)));
        timeout.as_mut().poll(cx).map(|()| Some(Err(IdleTimeout.into())))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Empty => true,
            Content::Whole(body) => body.is_end_stream(),
            Content::Limited(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Empty => SizeHint::with_exact(0),
            Content::Whole(body) => body.size_hint(),
            Content::Limited(body) => body.size_hint(),
        }
    }
}
