//! Streaming downloads that resume after a broken or stalled connection.

use std::ops::Range;

use bytes::Bytes;
use futures_util::Stream;
use http::header::{CONTENT_RANGE, ETAG};
use hyper::body::Incoming;
use rusty_s3::Method;

use crate::bucket::{Bucket, text};
use crate::error::{Cause, Result};
use crate::transport::{Attempts, Request, next_chunk};

impl Bucket {
    /// Streams a byte range of an object. All bytes come from the same version of the object. If the whole
    /// range cannot be read from that version, the stream ends with an error.
    pub fn read(&self, key: &str, range: Range<u64>) -> impl Stream<Item = Result<Bytes>> + Send + use<> {
        let reader =
            Reader { bucket: self.clone(), key: key.to_owned(), rest: range, version: None, body: None };
        futures_util::stream::try_unfold(reader, |mut reader| async move {
            Ok(reader.next().await?.map(|piece| (piece, reader)))
        })
    }
}

struct Reader {
    bucket: Bucket,
    key: String,
    rest: Range<u64>,
    /// The ETag of the first response. When an interrupted download resumes, the reader uses the ETag to
    /// check that the object has not changed.
    version: Option<String>,
    body: Option<Incoming>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let mut attempts = Attempts::default();
        while !self.rest.is_empty() {
            match self.attempt().await {
                Ok(piece) => return Ok(Some(piece)),
                Err(cause) => {
                    let transport = &self.bucket.transport;
                    attempts.backoff(transport, transport.error("read", &self.key, cause)).await?;
                }
            }
        }
        Ok(None)
    }

    async fn attempt(&mut self) -> std::result::Result<Bytes, Cause> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => self.ask().await?,
        };
        let piece = next_chunk(&mut body, self.bucket.transport.address.timeout).await?;
        let mut piece = piece.ok_or_else(|| Cause::Connection("the response ended prematurely".into()))?;
        piece.truncate(usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX));
        self.rest.start += piece.len() as u64;
        self.body = Some(body);
        Ok(piece)
    }

    async fn ask(&mut self) -> std::result::Result<Incoming, Cause> {
        let Range { start, end } = self.rest;
        let request = Request::new("read", Method::Get, &self.key);
        let answer = self
            .bucket
            .transport
            .open(&request.header("range", format!("bytes={start}-{}", end - 1)))
            .await?;
        let range = text(answer.headers(), CONTENT_RANGE);
        if !range.map_or(start == 0, |range| range.starts_with(&format!("bytes {start}-"))) {
            return Err(Cause::Protocol(format!(
                "the response body does not start at byte {start}, where the requested range begins"
            )));
        }
        let version = text(answer.headers(), ETAG).unwrap_or_default();
        if self.version.get_or_insert_with(|| version.to_owned()) != version {
            return Err(Cause::Replaced);
        }
        Ok(answer.into_body())
    }
}
