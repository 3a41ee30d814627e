//! Acknowledged delivery using the Fluentd Forward protocol.

use crate::line::{Batch, unique_id};
use crate::link::Stream;
use crate::msgpack::field;
use rmp::encode::{ByteBuf, write_map_len};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Sends a batch and requests an ack for its last message. Receivers process messages in order, so this
/// confirms the whole batch.
pub(super) async fn send(stream: &mut Stream, batch: &Batch) -> io::Result<()> {
    // Strip the last message's empty options map (one byte) so that it can be replaced.
    let Some((_, messages)) = batch.bytes.split_last() else { return Ok(()) };
    // 24 hex digits are also valid Base64 for 18 bytes.
    let chunk = &unique_id()[..24];
    let map = |key: &str| {
        let mut out = ByteBuf::new();
        let _ = write_map_len(&mut out, 1);
        field(&mut out, key, chunk.as_bytes());
        out.into_vec()
    };
    stream.0.write_all(messages).await?;
    stream.0.write_all(&map("chunk")).await?;
    stream.0.flush().await?;
    // The ack map has several valid encodings, so read until the chunk ID appears.
    let mut answer = Vec::new();
    while !answer.ends_with(chunk.as_bytes()) {
        if answer.len() > 2 * map("ack").len() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected acknowledgment"));
        }
        answer.push(stream.0.read_u8().await?);
    }
    Ok(())
}
