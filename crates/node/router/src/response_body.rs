//! Response bodies sent to clients. When a body ends, its backend connection returns to the pool.

use crate::backend::InFlightGuard;
use crate::compress::Encoder;
use crate::expect::Expectation;
use crate::http2::{BoxError, IncomingBody};
use crate::log::Line;
use crate::pool::{Connection, Pool};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How long a request body may continue after an HTTP/2 backend has finished its response.
const UPLOAD_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The body of a response to a client.
#[derive(Debug)]
pub struct ResponseBody {
    kind: Kind,
    lease: Option<Lease>,
    /// Compresses the body, if set.
    pub encoder: Option<Box<Encoder>>,
    /// The access log entry, which is written when the body is dropped.
    pub line: Option<Box<Line>>,
}

#[derive(Debug)]
enum Kind {
    Text(Option<Bytes>),
    Passed { body: IncomingBody, has_ended: bool },
}

/// A backend connection that stays checked out until the response body ends.
#[derive(Debug)]
pub struct Lease {
    /// The pool to return the connection to.
    pub pool: Rc<Pool>,
    /// The connection.
    pub connection: Connection,
    /// The request's `Expect: 100-continue`, if it was forwarded.
    pub expectation: Option<Expectation>,
    /// The task that sends the request body to an HTTP/2 backend.
    pub upload: Option<Upload>,
    /// The guard that counts the request as in flight.
    pub counted: InFlightGuard,
}

/// A task that sends a request body. Dropping it lets the stream be reset.
pub type Upload = AbortOnDropHandle<Result<(), BoxError>>;

impl ResponseBody {
    /// Creates a body from locally generated text.
    pub fn text(text: Bytes) -> Self {
        Self {
            kind: Kind::Text(Some(text).filter(|text| !text.is_empty())),
            lease: None,
            encoder: None,
            line: None,
        }
    }

    /// Creates a body that streams a container's response.
    pub fn passed(body: IncomingBody, lease: Lease) -> Self {
        Self { kind: Kind::Passed { body, has_ended: false }, lease: Some(lease), encoder: None, line: None }
    }

    /// Returns whether the uncompressed body has been read to its end.
    fn has_read_all(&self) -> bool {
        match &self.kind {
            Kind::Text(text) => text.is_none(),
            Kind::Passed { body, has_ended } => *has_ended || body.is_end_stream(),
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let mut frame = match &mut this.kind {
            Kind::Passed { has_ended: true, .. } => Poll::Ready(None),
            Kind::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Kind::Passed { body, has_ended } => {
                let frame = Pin::new(body).poll_frame(cx);
                *has_ended |= matches!(frame, Poll::Ready(None))
                    || matches!(&frame, Poll::Ready(Some(Ok(frame))) if frame.is_trailers());
                frame
            }
        };
        let is_last = this.encoder.is_some() && this.has_read_all();
        if let Some(encoder) = &mut this.encoder {
            // After an error the compressed data stays unfinished, so that the client notices.
            frame = frame.map(|frame| {
                frame.transpose().and_then(|frame| Ok(encoder.encode(frame, is_last)?)).transpose()
            });
        }
        if let (Some(line), Poll::Ready(Some(Ok(frame)))) = (&mut this.line, &frame)
            && let Some(data) = frame.data_ref()
        {
            line.sent += data.len() as u64;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.as_ref().map_or_else(|| self.has_read_all(), |encoder| encoder.has_ended())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            _ if self.encoder.is_some() => SizeHint::default(),
            Kind::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Kind::Passed { body, .. } => body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // A connection can only be reused if its response was fully read.
        let has_ended = self.has_read_all();
        if let Some(Lease { pool, connection, expectation, upload, .. }) = self.lease.take()
            && has_ended
            && !expectation.as_ref().is_some_and(Expectation::is_rejected)
        {
            match upload.filter(|upload| !upload.is_finished()) {
                // The stream stays in use, so the pool must keep counting it.
                Some(upload) => drop(tokio::task::spawn_local(async move {
                    drop(tokio::time::timeout(UPLOAD_GRACE_PERIOD, upload).await);
                    drop(connection);
                })),
                None => pool.put(connection),
            }
        }
    }
}
