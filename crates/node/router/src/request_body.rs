//! The body of a request that the router forwards to a container.

use bytes::Bytes;
use http_body_util::Limited;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;

/// Any error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("the client has sent nothing for too long")]
struct IdleTimeout;

/// How long a client may be silent in the middle of a request.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The body of a request to a container.
#[derive(Debug, Default)]
pub struct RequestBody {
    content: Content,
    /// Ends the request of a client that has become silent; `None`: it may be.
    timeout: Option<Pin<Box<Sleep>>>,
    may_pause: bool,
}

/// What a request contains.
#[derive(Debug, Default)]
pub enum Content {
    /// Nothing.
    #[default]
    Empty,
    /// As it comes.
    Whole(Incoming),
    /// At most a number of bytes.
    Limited(Limited<Incoming>),
}

impl RequestBody {
    /// A body. Streams of HTTP/2 may pause as long as they like, because their connection is watched.
    pub fn new(content: Content, may_pause: bool) -> Self {
        Self { content, timeout: None, may_pause }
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
        let frame = match &mut this.content {
            Content::Empty => Poll::Ready(None),
            Content::Whole(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Content::Limited(body) => Pin::new(body).poll_frame(cx),
        };
        if frame.is_ready() || this.may_pause {
            this.timeout = None;
            return frame;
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
