//! WebSocket transport for `attach/ws`. Client frames become stdin, and each chunk of output is sent as a
//! frame.

use crate::ApiError;
use axum::response::Response;
use futures_util::{SinkExt, Stream, StreamExt};
use http::{HeaderMap, HeaderValue, header};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{CloseFrame, Frame};
use tokio_tungstenite::tungstenite::protocol::{Message, Role};

/// The maximum payload size of an output frame, in bytes.
pub const MAX_FRAME_SIZE: usize = 32 << 10;

/// The WebSocket frame type for output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// Text frames, which attach uses before API 1.28.
    Text,
    /// Binary frames, which attach uses since API 1.28.
    Binary,
}

/// A validated WebSocket handshake.
#[derive(Debug, Clone)]
pub struct Handshake {
    /// The value of `Sec-WebSocket-Accept`.
    pub accept: HeaderValue,
    /// The frame type for output.
    pub payload: Payload,
}

impl Handshake {
    /// Reads the handshake from a request's headers.
    ///
    /// # Errors
    ///
    /// Returns 400 if the request is not a version 13 WebSocket upgrade or has no `Sec-WebSocket-Key`.
    pub fn read(headers: &HeaderMap, payload: Payload) -> Result<Handshake, ApiError> {
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or("");
        if !text(header::UPGRADE).eq_ignore_ascii_case("websocket") {
            return Err(ApiError::bad_request("this endpoint is for WebSocket connections only"));
        }
        if text(header::SEC_WEBSOCKET_VERSION) != "13" {
            return Err(ApiError::bad_request("only version 13 of the WebSocket protocol is supported"));
        }
        let key = text(header::SEC_WEBSOCKET_KEY);
        if key.is_empty() {
            return Err(ApiError::bad_request("the header Sec-WebSocket-Key is missing"));
        }
        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(|error| {
            ApiError::internal(format!("failed to complete the WebSocket handshake: {error}"))
        })?;
        Ok(Handshake { accept, payload })
    }

    /// Adds the handshake headers to `response` and selects the subprotocol `protocol`. The client must have
    /// offered that subprotocol.
    pub fn accept_as(self, protocol: &'static str, response: &mut Response) {
        let headers = response.headers_mut();
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, self.accept);
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    }
}

/// Relays data between a WebSocket and a session until either closes.
pub async fn carry(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin,
    session: DuplexStream,
    payload: Payload,
) {
    let (mut to_client, mut from_client) =
        WebSocketStream::from_raw_socket(connection, Role::Server, None).await.split();
    let (mut from_session, mut to_session) = tokio::io::split(session);
    let receive = async {
        while let Some(message) = from_client.next().await {
            match message.map_err(io::Error::other)? {
                Message::Close(_) => break,
                // The WebSocket library responds to pings.
                Message::Ping(_) | Message::Pong(_) => {}
                message => to_session.write_all(&message.into_data()).await?,
            }
        }
        io::Result::Ok(())
    };
    let send = async {
        let mut buffer = vec![0; MAX_FRAME_SIZE];
        loop {
            let count = from_session.read(&mut buffer).await?;
            if count == 0 {
                break;
            }
            to_client.send(output(payload, &buffer[..count])).await.map_err(io::Error::other)?;
        }
        let end = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        to_client.send(Message::Close(Some(end))).await.map_err(io::Error::other)
    };
    // WebSockets have no half-close, so the end of either direction ends the session.
    let end = tokio::select! {
        end = receive => end,
        end = send => end,
    };
    if let Err(error) = end {
        tracing::debug!(%error, "WebSocket client disconnected");
    }
}

/// Sends messages until the stream ends or the client disconnects. Incoming messages are ignored.
pub async fn send_messages(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin,
    mut messages: impl Stream<Item = Message> + Send + Unpin,
) {
    let (mut to_client, mut from_client) =
        WebSocketStream::from_raw_socket(connection, Role::Server, None).await.split();
    loop {
        let sent = tokio::select! {
            message = messages.next() => match message {
                Some(message) => to_client.send(message).await,
                // Send a close frame on a best-effort basis.
                None => return drop(to_client.close().await),
            },
            message = from_client.next() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => Ok(()),
            },
        };
        if sent.is_err() {
            return;
        }
    }
}

/// Builds a raw output frame. This bypasses the library's UTF-8 validation, because a chunk may end in the
/// middle of a character.
fn output(payload: Payload, bytes: &[u8]) -> Message {
    let kind = match payload {
        Payload::Text => Data::Text,
        Payload::Binary => Data::Binary,
    };
    Message::Frame(Frame::message(bytes.to_vec(), OpCode::Data(kind), true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_session_is_carried_both_ways_to_its_end() {
        let (client, connection) = tokio::io::duplex(1 << 10);
        let (mut process, session) = tokio::io::duplex(MAX_FRAME_SIZE);
        let carried = tokio::spawn(carry(connection, session, Payload::Text));
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        client.send(Message::Ping("ask".into())).await.unwrap();
        client.send(Message::Binary("in".into())).await.unwrap();
        let mut got = [0; 2];
        process.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"in");
        process.write_all(b"out").await.unwrap();
        drop(process);
        let mut all = Vec::new();
        while let Some(Ok(message)) = client.next().await {
            all.push(message);
        }
        assert!(all.contains(&Message::Pong("ask".into())), "{all:?}");
        assert!(all.contains(&Message::Text("out".into())), "{all:?}");
        assert!(matches!(all.last(), Some(Message::Close(Some(end))) if end.code == CloseCode::Normal));
        carried.await.unwrap();
    }

    #[tokio::test]
    async fn output_that_is_cut_within_a_character_comes_as_it_is() {
        let (mut client, connection) = tokio::io::duplex(1 << 10);
        let (mut process, session) = tokio::io::duplex(MAX_FRAME_SIZE);
        let carried = tokio::spawn(carry(connection, session, Payload::Text));
        process.write_all(b"\xc3").await.unwrap();
        drop(process);
        let mut all = Vec::new();
        client.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, b"\x81\x01\xc3\x88\x02\x03\xe8");
        carried.await.unwrap();
    }
}
