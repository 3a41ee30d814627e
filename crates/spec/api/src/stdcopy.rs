//! Docker's multiplexed stream format for output without a TTY. Each frame is the header
//! `[stream, 0, 0, 0, length (u32, big endian)]` followed by the payload.

/// The stream that a frame belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Stream {
    /// Standard input (never sent to clients).
    Stdin = 0,
    /// Standard output.
    Stdout = 1,
    /// Standard error.
    Stderr = 2,
    /// An error message from the daemon.
    System = 3,
}

/// Length of a frame's header.
pub const HEADER_LEN: usize = 8;

/// Encodes the header for a payload of `length` bytes.
pub fn header(stream: Stream, length: u32) -> [u8; HEADER_LEN] {
    let [a, b, c, d] = length.to_be_bytes();
    [stream as u8, 0, 0, 0, a, b, c, d]
}

/// Encodes a header and its payload as one frame. The payload must be smaller than 4 GiB.
pub fn frame(stream: Stream, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    let mut out = Vec::with_capacity(HEADER_LEN + payload.len());
    out.extend_from_slice(&header(stream, length));
    out.extend_from_slice(&payload[..length as usize]);
    out
}

/// The error returned for an invalid frame header.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeError {
    /// The stream type is unknown.
    #[error("unrecognized stream: {0}")]
    UnknownStream(u8),
    /// The payload length exceeds [`MAX_FRAME`].
    #[error("frame of {0} bytes is too long")]
    TooLong(u32),
}

/// Maximum payload length that the decoder accepts, in bytes.
pub const MAX_FRAME: u32 = 64 << 20;

/// An incremental frame decoder.
#[derive(Debug, Default)]
pub struct Decoder {
    buffer: Vec<u8>,
    start: usize,
}

impl Decoder {
    /// Appends received bytes to the buffer.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.start);
        self.start = 0;
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// Fails if the header has an unknown stream type or a length above [`MAX_FRAME`].
    pub fn next_frame(&mut self) -> Result<Option<(Stream, Vec<u8>)>, DecodeError> {
        let rest = &self.buffer[self.start..];
        let Some(head) = rest.first_chunk::<HEADER_LEN>() else { return Ok(None) };
        let stream = match head[0] {
            0 => Stream::Stdin,
            1 => Stream::Stdout,
            2 => Stream::Stderr,
            3 => Stream::System,
            other => return Err(DecodeError::UnknownStream(other)),
        };
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]);
        if length > MAX_FRAME {
            return Err(DecodeError::TooLong(length));
        }
        let end = HEADER_LEN + length as usize;
        let Some(payload) = rest.get(HEADER_LEN..end) else { return Ok(None) };
        let payload = payload.to_vec();
        self.start += end;
        Ok(Some((stream, payload)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_cut() {
        let mut wire = frame(Stream::Stdout, b"hello");
        wire.extend(frame(Stream::Stderr, b""));
        wire.extend(frame(Stream::Stderr, b"oh"));
        for cut in 0..wire.len() {
            let mut decoder = Decoder::default();
            let mut frames = Vec::new();
            for part in [&wire[..cut], &wire[cut..]] {
                decoder.push(part);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    frames.push(frame);
                }
            }
            assert_eq!(
                frames,
                [
                    (Stream::Stdout, b"hello".to_vec()),
                    (Stream::Stderr, vec![]),
                    (Stream::Stderr, b"oh".to_vec())
                ]
            );
        }
    }

    #[test]
    fn bad_headers_are_refused() {
        let mut decoder = Decoder::default();
        decoder.push(&[9, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(decoder.next_frame(), Err(DecodeError::UnknownStream(9)));
        let mut decoder = Decoder::default();
        decoder.push(&[1, 0, 0, 0, 255, 255, 255, 255]);
        assert_eq!(decoder.next_frame(), Err(DecodeError::TooLong(u32::MAX)));
    }
}
