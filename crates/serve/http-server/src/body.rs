//! Request body handling. JSON bodies are size-limited and use Docker's error messages. Other bodies are
//! streamed.

use crate::ApiError;
use crate::service::IgnoredFields;
use axum::body::Body;
use axum::extract::{FromRequest, Request};
use bytes::Bytes;
use futures_util::TryStreamExt;
use http::{HeaderMap, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Read};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

/// The maximum size of a JSON body, in bytes. For comparison, a request that carries a secret of the maximum
/// size is smaller than 1 MiB.
const MAX_JSON_SIZE: usize = 8 << 20;

/// A JSON body. A missing body gives the type's default value.
#[derive(Debug)]
pub struct Json<T>(pub T);

impl<S: Sync, T: DeserializeOwned + Default> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let bytes = read(body).await?;
        if bytes.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self(T::default()));
        }
        check_type(&parts.headers)?;
        parse(&bytes).map(Self)
    }
}

/// An extractor for JSON bodies from unauthenticated clients. The body must be at most 32 KiB and arrive
/// within 15 seconds.
#[derive(Debug)]
pub struct SmallJson<T>(pub T);

impl<S: Sync, T: DeserializeOwned + Default> FromRequest<S> for SmallJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let request = request.map(|body| Body::new(Limited::new(body, 32 << 10)));
        let read = tokio::time::timeout(Duration::from_secs(15), Json::from_request(request, state)).await;
        let Json(value) = read.map_err(|_| ApiError::bad_request("the request timed out"))??;
        Ok(Self(value))
    }
}

/// An extractor that returns a JSON body together with one warning for each ignored field. Used by endpoints
/// that can include warnings in their response.
#[derive(Debug)]
pub struct JsonWithWarnings<T>(pub T, pub Vec<String>);

impl<S: Sync, T: DeserializeOwned + Default + Serialize> FromRequest<S> for JsonWithWarnings<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (value, unknown) = read_with_unknown_fields(request).await?;
        let warning = |field| format!("{field} is not supported here and was ignored");
        Ok(Self(value, unknown.iter().map(warning).collect()))
    }
}

/// Reads a JSON body like [`Json`], and reports unknown fields in the response's `Warning` header.
///
/// # Errors
///
/// Fails if the body is too long, has another content type, or does not parse.
pub async fn json_with_warning_header<T>(request: Request) -> Result<T, ApiError>
where
    T: DeserializeOwned + Default + Serialize,
{
    let ignored = request.extensions().get::<IgnoredFields>().cloned().unwrap_or_default();
    let (value, unknown) = read_with_unknown_fields(request).await?;
    ignored.0.get_or_init(|| unknown);
    Ok(value)
}

async fn read_with_unknown_fields<T>(request: Request) -> Result<(T, Vec<String>), ApiError>
where
    T: DeserializeOwned + Default + Serialize,
{
    let (parts, body) = request.into_parts();
    let bytes = read(body).await?;
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(Default::default());
    }
    check_type(&parts.headers)?;
    gantry_model::json::from_slice_with_rest(&bytes).map_err(invalid)
}

fn invalid(error: gantry_model::json::Error) -> ApiError {
    ApiError::bad_request(format!("invalid JSON: {error}"))
}

/// Parses JSON with the same rules as the Docker daemon.
///
/// # Errors
///
/// Returns 400 with the error's location if the input is malformed or does not match `T`.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    gantry_model::json::from_slice(bytes).map_err(invalid)
}

async fn read(body: Body) -> Result<Bytes, ApiError> {
    match Limited::new(body, MAX_JSON_SIZE).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            let message = format!("request body is longer than {MAX_JSON_SIZE} bytes");
            Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message))
        }
        Err(error) => Err(ApiError::bad_request(format!("failed to read the request body: {error}"))),
    }
}

/// Rejects a content type other than JSON, as Docker does. A missing content type is accepted.
fn check_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    let text = value.to_str().unwrap_or("");
    let kind = text.split(';').next().unwrap_or("").trim();
    if kind.is_empty() || kind.eq_ignore_ascii_case("application/json") {
        Ok(())
    } else {
        Err(ApiError::bad_request(format!(
            "unsupported Content-Type header ({text}): must be 'application/json'"
        )))
    }
}

/// Adapts a request body to `AsyncRead`. There is no size limit, so that it can carry large archives.
pub fn reader(body: Body) -> impl AsyncRead + Send + Unpin + use<> {
    let stream = TryStreamExt::map_err(body.into_data_stream(), io::Error::other);
    tokio_util::io::StreamReader::new(Box::pin(stream))
}

/// The size in bytes of each read-ahead chunk.
const CHUNK_SIZE: usize = 256 * 1024;
/// The maximum number of buffered chunks.
const READ_AHEAD_CHUNKS: usize = 8;

/// Adapts an async reader for use by blocking code. A background task reads ahead. Without read-ahead, a
/// third of the time spent unpacking a large archive would be spent waiting for chunks.
pub fn blocking<S: AsyncRead + Send + Unpin + 'static>(mut source: S) -> impl Read + Send + use<S> {
    let (pieces, incoming) = mpsc::channel(READ_AHEAD_CHUNKS);
    gantry_task::spawn(async move {
        loop {
            let mut piece = Vec::with_capacity(CHUNK_SIZE);
            let result = (&mut source).take(CHUNK_SIZE as u64).read_to_end(&mut piece).await;
            let is_last = result.is_err() || piece.is_empty();
            // Deliver the data that was read before an error.
            if !piece.is_empty() && pieces.send(Ok(Bytes::from(piece))).await.is_err() {
                return;
            }
            if let Err(error) = result {
                let _ = pieces.send(Err(error)).await;
            }
            if is_last {
                return;
            }
        }
    });
    ReadAhead { incoming, piece: Bytes::new() }
}

struct ReadAhead {
    incoming: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl Read for ReadAhead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            self.piece = self.incoming.blocking_recv().transpose()?.unwrap_or_default();
        }
        let count = self.piece.len().min(buffer.len());
        buffer[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_read_ahead_comes_whole_and_with_its_error() {
        let content: Vec<u8> = (0..3 * CHUNK_SIZE + 5).map(|at| at as u8).collect();
        let broken = tokio_util::io::StreamReader::new(Box::pin(futures_util::stream::iter([
            Ok(Bytes::from(content.clone())),
            Err(io::Error::from(io::ErrorKind::ConnectionReset)),
        ])));
        let reading = tokio::task::spawn_blocking(move || {
            let (mut reader, mut read) = (blocking(broken), Vec::new());
            (reader.read_to_end(&mut read).map_err(|error| error.kind()), read)
        });
        let (result, read) = reading.await.unwrap();
        assert_eq!(result, Err(io::ErrorKind::ConnectionReset));
        assert!(read == content);
    }
}
