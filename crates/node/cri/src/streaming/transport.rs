//! The transports, which carry the streams of a session over a SPDY or WebSocket connection.

use super::multiplex::{Outbox, Outgoing, Router};
use super::spdy::{Frame, Headers, MAX_DATA_LEN, Reader, Writer};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};

/// How long a client has to close the connection after the session's last output. If the server closed first,
/// the next ping of a slow client would cause a TCP reset, which discards the output still in transit.
const LINGER: Duration = Duration::from_secs(300);
/// The maximum size of a WebSocket message, in bytes. Some clients send a whole file as one message.
const MAX_MESSAGE_LEN: usize = 16 << 20;
/// The maximum size of unsent WebSocket frames, in bytes, which bounds the responses to pings.
const MAX_UNSENT_LEN: usize = 1 << 20;
/// A message on this channel ends the input of the channel that it names (`v5.channel.k8s.io`).
const CLOSE_CHANNEL: u8 = 255;

/// A WebSocket channel. Clients do not open channels, so the session describes the equivalent SPDY stream.
pub(super) struct Channel {
    pub number: u8,
    pub headers: Headers,
    /// The channel's first message.
    pub greeting: Option<Vec<u8>>,
}

/// Carries a session over SPDY until the connection ends.
pub(super) async fn spdy(
    socket: impl AsyncRead + AsyncWrite,
    mut router: Router,
    mut outbox: Outbox,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(socket);
    let read = async {
        let (mut reader, mut buffer) = (Reader::default(), vec![0; 2 * MAX_DATA_LEN]);
        loop {
            match from_client.read(&mut buffer).await? {
                0 => return io::Result::Ok(()),
                len => reader.push(&buffer[..len]),
            }
            while let Some(frame) = reader.next_frame().map_err(io::Error::other)? {
                route(&mut router, frame).await;
            }
        }
    };
    let write = async {
        let (mut writer, mut has_output) = (Writer::default(), false);
        while let Some(message) = outbox.next().await {
            has_output |= matches!(message, Outgoing::Data(..));
            let frame = match message {
                Outgoing::Accept(id) => writer.syn_reply(id),
                Outgoing::Data(id, bytes) => Writer::data(id, &bytes),
                Outgoing::Finish(id) => Writer::fin(id),
                Outgoing::Reset(id, status) => Writer::rst_stream(id, status),
                Outgoing::Ping(id) => Writer::ping(id),
            };
            to_client.write_all(&frame).await?;
        }
        drop(outbox);
        to_client.write_all(&writer.goaway()).await?;
        if has_output {
            sleep(LINGER).await;
        }
        io::Result::Ok(())
    };
    tokio::select! {
        result = read => result,
        result = write => result,
    }
}

async fn route(router: &mut Router, frame: Frame) {
    match frame {
        Frame::SynStream { id, headers, fin } => {
            router.open(id, headers).await;
            if fin {
                router.finish(id);
            }
        }
        Frame::Data { id, bytes, fin } => {
            router.deliver(id, bytes).await;
            if fin {
                router.finish(id);
            }
        }
        Frame::RstStream(id) => router.reset(id),
        Frame::Ping(id) if id.is_multiple_of(2) => {}
        Frame::Ping(id) => router.reply(Outgoing::Ping(id)).await,
    }
}

/// Carries a session over WebSocket until the connection ends. Each message begins with its channel's number.
pub(super) async fn websocket(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    channels: Vec<Channel>,
    mut router: Router,
    mut outbox: Outbox,
) -> io::Result<()> {
    let config = WebSocketConfig::default()
        .read_buffer_size(2 * MAX_DATA_LEN)
        .max_write_buffer_size(MAX_UNSENT_LEN)
        .max_frame_size(Some(MAX_MESSAGE_LEN))
        .max_message_size(Some(MAX_MESSAGE_LEN));
    let (mut to_client, mut from_client) =
        WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await.split();
    for Channel { number, headers, greeting } in channels {
        router.open(number.into(), headers).await;
        if let Some(greeting) = greeting {
            to_client.send(binary(number, &greeting)).await.map_err(io::Error::other)?;
        }
    }
    router.stop_opening();
    let read = async {
        while let Some(message) = from_client.next().await {
            let message = message?;
            // The library responds to pings and to the closing handshake.
            if !message.is_binary() && !message.is_text() {
                continue;
            }
            match &message.into_data()[..] {
                [] => {}
                [CLOSE_CHANNEL, number] => router.finish(u32::from(*number)),
                [number, payload @ ..] => {
                    for chunk in payload.chunks(MAX_DATA_LEN) {
                        router.deliver(u32::from(*number), Bytes::copy_from_slice(chunk)).await;
                    }
                }
            }
        }
        Ok::<(), tokio_tungstenite::tungstenite::Error>(())
    };
    let write = async {
        while let Some(message) = outbox.next().await {
            match message {
                Outgoing::Data(id, bytes) => to_client.send(binary(id as u8, &bytes)).await?,
                Outgoing::Ping(_) => to_client.send(Message::Ping(Bytes::new())).await?,
                // The server can neither open nor close a single channel.
                Outgoing::Accept(_) | Outgoing::Finish(_) | Outgoing::Reset(..) => {}
            }
        }
        drop(outbox);
        to_client
            .send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })))
            .await?;
        sleep(LINGER).await;
        Ok::<(), tokio_tungstenite::tungstenite::Error>(())
    };
    let result = tokio::select! {
        result = read => result,
        result = write => result,
    };
    result.map_err(io::Error::other)
}

fn binary(channel: u8, payload: &[u8]) -> Message {
    Message::Binary([&[channel][..], payload].concat().into())
}
