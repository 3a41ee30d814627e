//! Decoders for the API's two stream formats: multiplexed stdout/stderr frames and concatenated JSON
//! documents.

use crate::error::{Error, Result};
use bytes::BytesMut;
use futures_util::TryStreamExt;
use gantry_api::progress::JsonMessage;
use gantry_endpoints::Operation;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::io;
use std::marker::PhantomData;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::io::StreamReader;

/// Maximum frame size in bytes. Without a limit, a malicious peer could force a 4 GiB allocation. Frames from
/// dockerd are at most 32 KiB.
const MAX_FRAME: usize = 16 << 20;
/// Maximum size in bytes of one JSON document in a stream.
const MAX_DOCUMENT: usize = 256 << 20;
/// A document of this size in bytes is only looked for at the end of a line or of the stream.
const LARGE_DOCUMENT: usize = 64 << 10;

/// Returns a streaming reader for a response body.
pub fn reader(answer: Response<Incoming>) -> impl AsyncBufRead + Unpin {
    StreamReader::new(answer.into_body().into_data_stream().map_err(io::Error::other))
}

/// A failure to copy a container's output.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The stream from the daemon has failed.
    #[error(transparent)]
    Read(io::Error),
    /// The output could not be written.
    #[error(transparent)]
    Write(io::Error),
}

impl From<CopyError> for io::Error {
    fn from((CopyError::Read(error) | CopyError::Write(error)): CopyError) -> Self {
        error
    }
}

/// Demultiplexes framed output into `stdout` and `stderr` until EOF.
pub async fn copy_framed(
    mut from: impl AsyncRead + Unpin,
    mut stdout: impl AsyncWrite + Unpin,
    mut stderr: impl AsyncWrite + Unpin,
) -> Result<(), CopyError> {
    while let Some((is_stderr, payload)) = read_frame(&mut from).await.map_err(CopyError::Read)? {
        let written = match is_stderr {
            true => write(&mut stderr, &payload).await,
            false => write(&mut stdout, &payload).await,
        };
        written.map_err(CopyError::Write)?;
    }
    Ok(())
}

/// Returns whether the next frame is from stderr, and its payload.
async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(bool, Vec<u8>)>> {
    let mut header = [0; 8];
    match from.read_exact(&mut header).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    };
    let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
    if length > MAX_FRAME {
        return Err(io::Error::other(format!("the daemon sent an oversized frame of {length} bytes")));
    }
    let mut payload = vec![0; length];
    from.read_exact(&mut payload).await?;
    match header[0] {
        0..=2 => Ok(Some((header[0] == 2, payload))),
        // Stream 3 carries errors from the daemon itself.
        _ => Err(io::Error::other(String::from_utf8_lossy(&payload).into_owned())),
    }
}

async fn write(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Copies a raw (not multiplexed) output stream until EOF.
pub async fn copy_raw(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; 32 * 1024];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        write(&mut to, &buffer[..count]).await?;
    }
}

/// A streaming decoder for the JSON documents in a response.
pub struct Documents<T> {
    body: Incoming,
    /// The method and the path of the request.
    name: String,
    operation: &'static Operation,
    buffer: BytesMut,
    ended: bool,
    /// Whether the buffer is worth parsing. Parsing a large document after each frame takes quadratic time.
    may_be_complete: bool,
    kind: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Documents<T> {
    pub(super) fn new(body: Incoming, name: String, operation: &'static Operation) -> Self {
        Documents {
            body,
            name,
            operation,
            buffer: BytesMut::new(),
            ended: false,
            may_be_complete: false,
            kind: PhantomData,
        }
    }

    /// Returns the next document, or `None` at the end of the stream. This method is cancel safe.
    pub async fn next(&mut self) -> Result<Option<T>> {
        loop {
            if self.may_be_complete {
                let taken = take_document(&mut self.buffer);
                if let Some(document) =
                    taken.map_err(|source| Error::Answer { operation: self.name.clone(), source })?
                {
                    return super::decode(&document, &self.name, self.operation).map(Some);
                }
                self.may_be_complete = false;
            }
            if self.ended {
                return Ok(None);
            }
            match self.body.frame().await {
                None => {
                    (self.ended, self.may_be_complete) = (true, true);
                    // A trailing number needs a terminator to parse. Other values are either complete or
                    // truncated.
                    self.buffer.extend_from_slice(b"\n");
                }
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.buffer.extend_from_slice(data);
                        self.may_be_complete = self.buffer.len() < LARGE_DOCUMENT || data.contains(&b'\n');
                    }
                }
                Some(Err(source)) => {
                    return Err(Error::Http {
                        operation: "failed to read the daemon's stream".into(),
                        source,
                    });
                }
            }
            if self.buffer.len() > MAX_DOCUMENT {
                return Err(Error::Stream("the daemon sent a JSON document that is too large".into()));
            }
        }
    }
}

fn take_document(buffer: &mut BytesMut) -> serde_json::Result<Option<BytesMut>> {
    let mut documents = serde_json::Deserializer::from_slice(buffer).into_iter::<IgnoredAny>();
    match (documents.next(), documents.byte_offset()) {
        (Some(Ok(_)), used) => Ok(Some(buffer.split_to(used))),
        (Some(Err(error)), _) if !error.is_eof() => Err(error),
        _ => Ok(None),
    }
}

/// Returns the error text of a stream message, if it has one.
pub(super) fn error_of(message: &JsonMessage) -> Option<String> {
    let detail = message.error_detail.as_ref().map(|it| &it.message);
    detail.into_iter().chain(&message.error).find(|text| !text.is_empty()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_go_to_their_streams() {
        let mut input = Vec::new();
        for (kind, text) in [(1u8, "out"), (2, "err"), (1, "more")] {
            input.extend_from_slice(&[kind, 0, 0, 0, 0, 0, 0, text.len() as u8]);
            input.extend_from_slice(text.as_bytes());
        }
        let (mut out, mut err) = (Vec::new(), Vec::new());
        copy_framed(&input[..], &mut out, &mut err).await.unwrap();
        assert_eq!((out.as_slice(), err.as_slice()), (&b"outmore"[..], &b"err"[..]));
        let huge = [1, 0, 0, 0, 255, 255, 255, 255];
        assert!(copy_framed(&huge[..], &mut out, &mut err).await.is_err());
    }

    #[test]
    fn documents_are_taken_one_by_one_and_may_be_cut_anywhere() {
        let mut buffer = BytesMut::from(&b"{\"a\":1}\r\n{\"b\""[..]);
        let take = take_document;
        assert_eq!(take(&mut buffer).unwrap().unwrap(), r#"{"a":1}"#);
        assert!(take(&mut buffer).unwrap().is_none());
        buffer.extend_from_slice(b":2}");
        assert_eq!(take(&mut buffer).unwrap().unwrap().trim_ascii(), br#"{"b":2}"#);
        buffer.extend_from_slice(b"nonsense");
        assert!(take(&mut buffer).is_err());
    }

    #[test]
    fn errors_in_the_stream_are_found() {
        let error = |text| error_of(&serde_json::from_str(text).unwrap());
        assert_eq!(error(r#"{"errorDetail": {"message": "a"}, "error": "b"}"#), Some("a".into()));
        assert_eq!(error(r#"{"error": "b"}"#), Some("b".into()));
        assert_eq!(error(r#"{"status": "ok"}"#), None);
    }
}
