//! Delivery with acknowledgements, as in fluentd's forward protocol.

use crate::line::{Batch, unique_id};
use crate::link::Stream;
use crate::msgpack::field;
use rmp::encode::{ByteBuf, write_map_len};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Sends a batch whose last message asks for an answer. A receiver works in order, so that confirms all of them.
pub(super) async fn send(stream: &mut Stream, batch: &Batch) -> io::Result<()> {
    // The last byte is the empty options of the last message.
    let Some((_, messages)) = batch.bytes.split_last() else { return Ok(()) };
    // Base64 of 18 bytes, as far as a receiver can tell.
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
    // Receivers choose among several ways to write the map, so the answer is read up to the id.
    let mut answer = Vec::new();
    while !answer.ends_with(chunk.as_bytes()) {
        if answer.len() > 2 * map("ack").len() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it has confirmed something else"));
        }
        answer.push(stream.0.read_u8().await?);
    }
    Ok(())
}
