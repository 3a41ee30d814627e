//! Framing for the attach socket. Each frame is an 8-byte header `[kind, 0, 0, 0, length u32 BE]` followed by
//! the payload.
//!
//! Output frames are identical to Docker's multiplexed stream format, so the API server can forward them
//! without parsing. A client receives nothing until it sends [`FrameKind::Subscribe`]. When the process
//! exits, subscribed clients receive [`FrameKind::Exit`] followed by EOF.
//!
//! The monitor buffers up to [`CLIENT_BUFFER`] bytes per client. If a client's buffer is full, the monitor
//! stops reading from the container until the client catches up. The client that started the process
//! ([`Subscription::BLOCKING`]) may stall the output indefinitely. Any other client is disconnected after
//! stalling the output for [`SLOW_CLIENT_SECONDS`], and sees EOF without an exit frame. Once the process has
//! exited, there is no time limit for reading the remaining output.

/// Size of a frame header in bytes.
pub const HEADER_LEN: usize = 8;
/// Maximum payload size in bytes that the monitor accepts from a client.
pub const MAX_PAYLOAD: usize = 64 * 1024;
/// Bytes of output buffered per client before backpressure applies.
pub const CLIENT_BUFFER: usize = 64 * 1024;
/// If a client stalls the output for this many seconds, the monitor disconnects the client. Clients with
/// [`Subscription::BLOCKING`] are exempt.
pub const SLOW_CLIENT_SECONDS: u64 = 10;

/// The frame type, stored in the first header byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Client to monitor: data for standard input.
    Stdin = 0,
    /// Monitor to client: standard output, or all output if the process has a terminal.
    Stdout = 1,
    /// Monitor to client: standard error.
    Stderr = 2,
    /// Client to monitor: close standard input. Has no payload.
    CloseStdin = 4,
    /// Client to monitor: resize the terminal. The payload is rows and columns as big-endian `u16` values.
    Resize = 5,
    /// Monitor to client: the process has exited. The payload is a JSON [`super::ExitStatus`].
    Exit = 6,
    /// Client to monitor: select the frames to receive. The payload is one [`Subscription`] byte.
    Subscribe = 7,
}

impl FrameKind {
    /// Decodes a frame type, or returns `None` if it is unknown.
    pub fn from_byte(byte: u8) -> Option<FrameKind> {
        Some(match byte {
            0 => FrameKind::Stdin,
            1 => FrameKind::Stdout,
            2 => FrameKind::Stderr,
            4 => FrameKind::CloseStdin,
            5 => FrameKind::Resize,
            6 => FrameKind::Exit,
            7 => FrameKind::Subscribe,
            _ => return None,
        })
    }
}

/// Bit mask that selects the frames a client receives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Subscription(pub u8);

impl Subscription {
    /// Standard output.
    pub const STDOUT: Subscription = Subscription(1);
    /// Standard error.
    pub const STDERR: Subscription = Subscription(2);
    /// The exit status.
    pub const EXIT: Subscription = Subscription(4);
    /// Standard output, standard error and the exit status.
    pub const ALL: Subscription = Subscription(7);
    /// Flag that exempts the client from the slow-client timeout, so that it can block the process's output
    /// indefinitely.
    pub const BLOCKING: Subscription = Subscription(8);
    /// Requests log file descriptors instead of frames, and overrides all other bits. See
    /// [`super::followers`].
    pub const LOG: Subscription = Subscription(16);
    /// Makes the monitor reopen its log file and then close the connection. Overrides all other bits.
    pub const REOPEN_LOG: Subscription = Subscription(32);

    /// Returns whether every bit of `other` is set.
    pub fn has(self, other: Subscription) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the union of both subscriptions.
    #[must_use]
    pub fn with(self, other: Subscription) -> Subscription {
        Subscription(self.0 | other.0)
    }
}

/// A decoded header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    /// The frame type.
    pub kind: FrameKind,
    /// Payload length in bytes.
    pub len: usize,
}

/// An invalid frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame type is not part of the protocol.
    #[error("unknown frame type {0}")]
    UnknownKind(u8),
    /// The payload is longer than [`MAX_PAYLOAD`].
    #[error("frame of {0} bytes exceeds the limit of {MAX_PAYLOAD} bytes")]
    TooLong(usize),
}

/// Encodes the header for a payload of `len` bytes.
pub fn header(kind: FrameKind, len: usize) -> [u8; HEADER_LEN] {
    let len = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    [kind as u8, 0, 0, 0, len[0], len[1], len[2], len[3]]
}

/// Encodes a complete frame.
pub fn encode(kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + payload.len());
    bytes.extend_from_slice(&header(kind, payload.len()));
    bytes.extend_from_slice(payload);
    bytes
}

/// Encodes a [`FrameKind::Subscribe`] frame.
pub fn encode_subscribe(subscription: Subscription) -> Vec<u8> {
    encode(FrameKind::Subscribe, &[subscription.0])
}

/// Encodes a [`FrameKind::Resize`] frame.
pub fn encode_resize(rows: u16, columns: u16) -> Vec<u8> {
    let (rows, columns) = (rows.to_be_bytes(), columns.to_be_bytes());
    encode(FrameKind::Resize, &[rows[0], rows[1], columns[0], columns[1]])
}

/// Decodes a resize payload into rows and columns. Returns `None` unless it is 4 bytes long.
pub fn decode_resize(payload: &[u8]) -> Option<(u16, u16)> {
    let [r0, r1, c0, c1] = payload.try_into().ok()?;
    Some((u16::from_be_bytes([r0, r1]), u16::from_be_bytes([c0, c1])))
}

/// Decodes a frame header sent in either direction.
///
/// # Errors
///
/// Fails if the frame type is unknown or the length exceeds [`MAX_PAYLOAD`].
pub fn decode_header(bytes: [u8; HEADER_LEN]) -> Result<FrameHeader, FrameError> {
    let kind = FrameKind::from_byte(bytes[0]).ok_or(FrameError::UnknownKind(bytes[0]))?;
    let len = u32::from_be_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]) as usize;
    if len > MAX_PAYLOAD {
        return Err(FrameError::TooLong(len));
    }
    Ok(FrameHeader { kind, len })
}

/// A decoded frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The frame type.
    pub kind: FrameKind,
    /// The bytes that follow the header.
    pub payload: Vec<u8>,
}

/// Removes and returns the first frame in `buffer`, or returns `None` if it is incomplete.
///
/// # Errors
///
/// Fails if the frame type is unknown or the length exceeds [`MAX_PAYLOAD`].
pub fn take_frame(buffer: &mut Vec<u8>) -> Result<Option<Frame>, FrameError> {
    let Some(head) = buffer.first_chunk::<HEADER_LEN>() else { return Ok(None) };
    let head = decode_header(*head)?;
    let end = HEADER_LEN + head.len;
    if buffer.len() < end {
        return Ok(None);
    }
    let payload = buffer[HEADER_LEN..end].to_vec();
    buffer.drain(..end);
    Ok(Some(Frame { kind: head.kind, payload }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_being_cut_into_pieces() {
        let bytes =
            [encode(FrameKind::Stdin, b"abc"), encode_resize(24, 80), encode(FrameKind::CloseStdin, b"")]
                .concat();
        let mut buffer = Vec::new();
        let mut frames = Vec::new();
        for byte in bytes {
            buffer.push(byte);
            while let Some(frame) = take_frame(&mut buffer).unwrap() {
                frames.push(frame);
            }
        }
        assert_eq!(frames.len(), 3);
        assert_eq!(frames[0], Frame { kind: FrameKind::Stdin, payload: b"abc".to_vec() });
        assert_eq!(decode_resize(&frames[1].payload), Some((24, 80)));
        assert_eq!(frames[2].kind, FrameKind::CloseStdin);
    }

    #[test]
    fn an_output_frame_is_dockers() {
        assert_eq!(encode(FrameKind::Stderr, b"x"), [2, 0, 0, 0, 0, 0, 0, 1, b'x']);
    }

    #[test]
    fn hostile_headers_are_refused() {
        assert_eq!(decode_header([3, 0, 0, 0, 0, 0, 0, 0]), Err(FrameError::UnknownKind(3)));
        assert!(matches!(decode_header([0, 0, 0, 0, 255, 255, 255, 255]), Err(FrameError::TooLong(_))));
    }
}
