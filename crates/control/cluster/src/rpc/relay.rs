//! Relays data in both directions between a socket and a gRPC stream.

use crate::proto::Payload;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Maximum payload size per message.
const CHUNK_BYTES: usize = 32 << 10;
/// Number of messages buffered for a slow reader.
pub const BACKLOG: usize = 4;

/// How long to wait for the peer to close the stream after both directions reach EOF.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Error indicating that the peer has disconnected.
struct Disconnected;

/// Relays data until both directions reach EOF or the peer disconnects. An empty message signals EOF in one
/// direction.
pub async fn relay(socket: UnixStream, messages: mpsc::Sender<Payload>, mut incoming: Streaming<Payload>) {
    let (mut reader, mut writer) = socket.into_split();
    let send = async {
        let mut piece = vec![0; CHUNK_BYTES];
        loop {
            let count = tokio::select! {
                // Treat a read error on a closed socket as EOF.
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
            // Only half-close: a process that stopped reading may still write.
            if message.data.is_empty() || writer.write_all(&message.data).await.is_err() {
                drop(writer.shutdown().await);
                return Ok(());
            }
        }
    };
    if tokio::try_join!(send, receive).is_err() {
        return;
    }
    // Wait for the peer to close, because dropping the RPC now would discard in-flight messages.
    drop(messages);
    let rest = async { while let Ok(Some(_)) = incoming.message().await {} };
    drop(tokio::time::timeout(CLOSE_TIMEOUT, rest).await);
}
