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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_stream_and_a_big_endian_length() {
        assert_eq!(frame(Stream::Stderr, b"oh"), b"\x02\0\0\0\0\0\0\x02oh");
    }
}
