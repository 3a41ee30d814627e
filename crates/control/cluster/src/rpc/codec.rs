//! The codec for all inter-node RPCs.

use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, EncodeBuf};
use tonic_prost::ProstDecoder;

/// Initial buffer size for each stream. With tonic's default of 8 KiB, the buffers would make up a quarter of
/// the memory that the leader uses for each agent.
const INITIAL_BUFFER_BYTES: usize = 512;
/// Number of bytes to collect from queued messages before sending them as one batch. A stream keeps a buffer
/// as large as its largest batch, so tonic's default of 32 KiB would be a third of the memory for each agent.
const YIELD_THRESHOLD: usize = 1 << 10;

/// A Protobuf codec with small initial buffers.
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        Self::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(INITIAL_BUFFER_BYTES, YIELD_THRESHOLD))
    }
}

impl<T: Message, U> tonic::codec::Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Otherwise the buffer doubles for the fields after a large one, and the stream keeps it.
        buffer.reserve(message.encoded_len());
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_BYTES, YIELD_THRESHOLD)
    }
}
