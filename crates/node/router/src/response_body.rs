//! The body of a response to a client. When it ends, its connection returns to the pool.

use crate::backend::{Address, InFlightGuard};
use crate::log::Line;
use crate::pool::{Pool, Sender};
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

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
