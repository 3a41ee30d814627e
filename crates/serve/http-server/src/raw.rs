//! Hijacking without hyper: sends `200 OK` without a content length, then uses the connection for the
//! process's stdio.

use crate::abortable::AbortHandle;
use crate::head::Head;
use crate::hijack::{RawSlot, Session};
use crate::peer::{Client, Peer, wait_until_read};
use crate::prefixed::Prefixed;
use crate::service::handle;
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use http::{Request, header};
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

/// The maximum request body size in bytes. A typical body is `{"Detach":false,"Tty":false}`.
const MAX_BODY_SIZE: usize = 64 << 10;

/// Serves a single request and the resulting session.
pub async fn serve<C>(
    head: Box<Head>,
    mut stream: C,
    client: Client,
    abort_handle: &AbortHandle,
    router: Router,
) where
    C: AsyncRead + AsyncWrite + Peer + Unpin + Send + 'static,
{
    let Head { method, uri, headers, rest } = *head;
    let expected = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let (body, input) = match body(rest, expected.unwrap_or(0), &mut stream).await {
        Ok(parts) => parts,
        Err(error) => {
            tracing::debug!(%error, "failed to read the body of a hijack request");
            return;
        }
    };
    let mut request = Request::new(Body::from(body));
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    *request.headers_mut() = headers;
    client.mark(&mut request);
    abort_handle.mark(&mut request);
    let (slot, session) = RawSlot::new();
    request.extensions_mut().insert(slot);
    let response = handle(router, request).await;
    if let Err(error) = answer(response, session, Prefixed::new(input, stream)).await {
        tracing::debug!(%error, "client of a hijacked connection disconnected");
    }
}

/// Reads a request body of `length` bytes. Returns the body and any extra bytes that were read after it. The
/// extra bytes are the start of the process's stdin.
async fn body(
    rest: Bytes,
    length: usize,
    stream: &mut (impl AsyncRead + Unpin),
) -> std::io::Result<(Bytes, Bytes)> {
    if length > MAX_BODY_SIZE {
        return Err(std::io::Error::other(format!("body of {length} bytes is too long")));
    }
    let mut buffer = BytesMut::from(rest);
    while buffer.len() < length {
        if stream.read_buf(&mut buffer).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let body = buffer.split_to(length).freeze();
    Ok((body, buffer.freeze()))
}

async fn answer<C>(
    response: Response,
    mut session: oneshot::Receiver<Session>,
    mut stream: C,
) -> std::io::Result<()>
where
    C: AsyncRead + AsyncWrite + Peer + Unpin + Send,
{
    let (parts, body) = response.into_parts();
    let reason = parts.status.canonical_reason().unwrap_or("");
    let mut head = format!("HTTP/1.1 {} {reason}\r\n", parts.status.as_u16()).into_bytes();
    // Drop the router's `Content-Length`. A session has none, and other responses get it below.
    for (name, value) in parts.headers.iter().filter(|(name, _)| **name != header::CONTENT_LENGTH) {
        head.extend_from_slice(name.as_str().as_bytes());
        head.extend_from_slice(b": ");
        head.extend_from_slice(value.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    // An authorization plugin may have replaced the session's response with a denial.
    if parts.status.is_success()
        && let Ok(session) = session.try_recv()
    {
        head.extend_from_slice(b"\r\n");
        stream.write_all(&head).await?;
        stream.flush().await?;
        wait_until_read(&stream).await;
        session.run(stream).await;
        return Ok(());
    }
    let body = body.collect().await.map_err(std::io::Error::other)?.to_bytes();
    head.extend_from_slice(format!("Connection: close\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes());
    stream.write_all(&head).await?;
    stream.write_all(&body).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ApiError;
    use crate::hijack::{Hijack, InputEnd};
    use axum::routing::post;
    use gantry_engine::{Attachment, Frame, StdStream};
    use tokio::net::UnixStream;

    async fn process(hijack: Hijack) -> crate::Reply {
        let frame = Frame { stream: StdStream::Stdout, bytes: "hello".into() };
        let output = Box::pin(futures_util::stream::iter([Ok(frame)]));
        hijack.respond(Attachment { tty: true, input: None, output }, InputEnd::Close, true, Body::empty())
    }

    async fn answer_of(path: &str) -> String {
        let router = Router::new()
            .route("/process", post(process))
            .route("/refused", post(|| async { ApiError::conflict("it is paused") }));
        let (here, mut there) = UnixStream::pair().unwrap();
        let (headers, rest) = (http::HeaderMap::new(), Bytes::new());
        let head = Head { method: http::Method::POST, uri: path.parse().unwrap(), headers, rest };
        tokio::spawn(async {
            serve(Box::new(head), here, Client::Cluster, &AbortHandle::default(), router).await
        });
        let mut text = String::new();
        there.read_to_string(&mut text).await.unwrap();
        text.to_ascii_lowercase()
    }

    #[tokio::test]
    async fn a_session_has_no_length_and_a_refusal_has_one() {
        let session = answer_of("/process").await;
        assert!(session.starts_with("http/1.1 200") && session.ends_with("\r\n\r\nhello"), "{session}");
        assert!(!session.contains("content-length"), "{session}");
        let refusal = answer_of("/refused").await;
        assert!(refusal.starts_with("http/1.1 409") && refusal.contains("it is paused"), "{refusal}");
        assert_eq!(refusal.matches("content-length").count(), 1, "{refusal}");
    }
}
