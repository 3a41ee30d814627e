//! The bodies of requests and answers on their way through the router.

use crate::backend::{Address, InFlightGuard};
use crate::log::Line;
use crate::pool::{Pool, Sender};
use bytes::Bytes;
use http_body_util::Limited;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;

/// Any error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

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
        timeout.as_mut().poll(cx).map(|()| Some(Err("the client has sent nothing for too long".into())))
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

/// The body of an answer to a client.
#[derive(Debug)]
pub struct ResponseBody {
    kind: Kind,
    lease: Option<Lease>,
    /// The line about the request is written when the body has ended.
    pub line: Option<Box<Line>>,
}

#[derive(Debug)]
enum Kind {
    Text(Option<Bytes>),
    Passed { body: Incoming, has_ended: bool },
}

/// A connection to a container that is in use until the body has ended.
#[derive(Debug)]
pub struct Lease {
    /// Where the connection goes afterwards.
    pub pool: Rc<Pool>,
    /// Where it leads.
    pub address: Address,
    /// The connection; `None` if others use it, too.
    pub sender: Option<Sender>,
    /// Counts the request as long as it lives.
    pub counted: InFlightGuard,
}

impl ResponseBody {
    /// A text of the router.
    pub fn text(text: Bytes) -> Self {
        Self { kind: Kind::Text(Some(text).filter(|text| !text.is_empty())), lease: None, line: None }
    }

    /// The body of a container's answer.
    pub fn passed(body: Incoming, lease: Lease) -> Self {
        Self { kind: Kind::Passed { body, has_ended: false }, lease: Some(lease), line: None }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        let frame = match &mut this.kind {
            Kind::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Kind::Passed { body, has_ended } => {
                let frame = Pin::new(body).poll_frame(cx);
                *has_ended |= matches!(frame, Poll::Ready(None));
                frame
            }
        };
        if let (Some(line), Poll::Ready(Some(Ok(frame)))) = (&mut this.line, &frame)
            && let Some(data) = frame.data_ref()
        {
            line.sent += data.len() as u64;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            Kind::Text(text) => text.is_none(),
            Kind::Passed { body, has_ended } => *has_ended || body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Kind::Passed { body, .. } => body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // A connection whose answer was not read to its end can't be used again.
        let has_ended = self.is_end_stream();
        if let Some(Lease { pool, address, sender: Some(sender), .. }) = self.lease.take()
            && has_ended
        {
            pool.put(address, sender);
        }
    }
}
