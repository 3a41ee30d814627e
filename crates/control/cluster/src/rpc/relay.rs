//! Carries the bytes of a socket through a stream of messages, in both directions.

use crate::proto::Payload;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Bytes in one message.
const CHUNK_BYTES: usize = 32 << 10;
/// Messages that may wait for a slow reader.
pub const BACKLOG: usize = 4;

/// How long the other side may take to end a connection after everything was said.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The other side is gone, so this one has to end, too.
struct Disconnected;

/// Returns the name under which a node answers an invitation. It differs for a stream, so that the manager refuses a
/// release that does not know streams, and would connect the other node to its API.
pub fn tunnel_name(tunnel: &str, is_stream: bool) -> String {
    if is_stream { format!("stream/{tunnel}") } else { tunnel.to_owned() }
}

/// Returns when both directions have ended, or when the other side is gone. An empty message ends one direction.
pub async fn relay(socket: UnixStream, messages: mpsc::Sender<Payload>, mut incoming: Streaming<Payload>) {
    let (mut reader, mut writer) = socket.into_split();
    let send = async {
        let mut piece = vec![0; CHUNK_BYTES];
        loop {
            let count = tokio::select! {
                // Whoever has closed the socket has said everything.
                count = reader.read(&mut piece) => count.unwrap_or(0),
                () = messages.closed() => return Err(Disconnected),
            };
            messages.send(Payload { data: piece[..count].to_vec() }).await.map_err(|_| Disconnected)?;
            if count == 0 {
                return Ok(());
            }
        }
    };
    let receive = async {
        loop {
            let message = incoming.message().await.map_err(|_| Disconnected)?.ok_or(Disconnected)?;
            // A program that reads no more may still write.
            if message.data.is_empty() || writer.write_all(&message.data).await.is_err() {
                drop(writer.shutdown().await);
                return Ok(());
            }
        }
    };
    if tokio::try_join!(send, receive).is_err() {
        return;
    }
    // The last messages are still on their way. Who ends the call now cuts them off.
    drop(messages);
    let rest = async { while let Ok(Some(_)) = incoming.message().await {} };
    drop(tokio::time::timeout(CLOSE_TIMEOUT, rest).await);
}
