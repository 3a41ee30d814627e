//! Finds the header blocks in the frames of an HTTP/2 client (RFC 9113, sections 4.1 and 4.3).

use super::hpack::PathEncoder;
use crate::limits::MAX_HEADER_BYTES;

/// The first bytes that a client sends (RFC 9113, section 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_LEN: usize = 9;
/// The default `SETTINGS_MAX_FRAME_SIZE`, which the proxy does not change.
const MAX_FRAME_LEN: usize = 16 << 10;
/// Maximum size of a header block, in bytes. It leaves room for the server to answer an oversized one with
/// 431.
const MAX_BLOCK_LEN: usize = 2 * MAX_HEADER_BYTES;
/// Maximum number of frames of a header block. Empty frames do not count toward its size.
const MAX_BLOCK_FRAMES: usize = 256;
/// Maximum number of bytes by which a block may grow. A one-byte reference can stand for a long path.
const MAX_GROWTH: usize = 64 << 10;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_LEN: usize = 5;

/// An error after which the connection cannot continue.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("an HTTP/2 header block is malformed or too large")]
pub struct InvalidHeaders;

/// Copies the input of an HTTP/2 connection, and encodes its request targets.
#[derive(Debug)]
pub struct FrameEncoder {
    /// The number of upcoming bytes that are copied without a change.
    unchanged: usize,
    /// The incomplete frame header, or HEADERS or CONTINUATION frame.
    frame: Vec<u8>,
    block: Option<Block>,
    paths: PathEncoder,
}

/// A header block whose last frame has not arrived.
#[derive(Debug)]
struct Block {
    first: FrameHeader,
    frames: usize,
    /// The payloads without padding.
    payload: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
struct FrameHeader {
    length: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl FrameHeader {
    fn parse(input: &[u8]) -> Option<Self> {
        let &[a, b, c, kind, flags, ref stream @ ..] = input.first_chunk::<FRAME_HEADER_LEN>()?;
        Some(Self { length: u32::from_be_bytes([0, a, b, c]) as usize, kind, flags, stream: *stream })
    }

    fn write(self, output: &mut Vec<u8>) {
        let [_, a, b, c] = (self.length as u32).to_be_bytes();
        output.extend([a, b, c, self.kind, self.flags].into_iter().chain(self.stream));
    }
}

impl Default for FrameEncoder {
    fn default() -> Self {
        Self { unchanged: PREFACE.len(), frame: Vec::new(), block: None, paths: PathEncoder::default() }
    }
}

impl FrameEncoder {
    /// Consumes the next `length` bytes of input and returns `true`, if they need not be examined.
    pub fn skip(&mut self, length: usize) -> bool {
        self.unchanged.checked_sub(length).map(|left| self.unchanged = left).is_some()
    }

    /// Consumes `input`, which may end anywhere, and appends to `output` what can be passed on. Once
    /// `output` is larger than a frame, the rest of `input` is left for the next call.
    ///
    /// # Errors
    ///
    /// Fails if a header block is malformed, too large, or interrupted by another frame.
    pub fn push(&mut self, input: &mut &[u8], output: &mut Vec<u8>) -> Result<(), InvalidHeaders> {
        let mut take = |most: usize| input.split_off(..most.min(input.len())).unwrap_or_default();
        while output.len() <= MAX_FRAME_LEN {
            let unchanged = take(self.unchanged);
            self.unchanged -= unchanged.len();
            output.extend_from_slice(unchanged);

            self.frame.extend_from_slice(take(FRAME_HEADER_LEN.saturating_sub(self.frame.len())));
            let Some(header) = FrameHeader::parse(&self.frame) else { return Ok(()) };
            if header.kind != HEADERS && self.block.is_none() {
                output.extend(std::mem::take(&mut self.frame));
                self.unchanged = header.length;
                continue;
            }
            if header.length > MAX_FRAME_LEN {
                return Err(InvalidHeaders);
            }
            let length = FRAME_HEADER_LEN + header.length;
            self.frame.extend_from_slice(take(length - self.frame.len()));
            if self.frame.len() < length {
                return Ok(());
            }
            let frame = std::mem::take(&mut self.frame);
            self.add_to_block(header, &frame[FRAME_HEADER_LEN..], output).ok_or(InvalidHeaders)?;
        }
        Ok(())
    }

    fn add_to_block(&mut self, header: FrameHeader, mut payload: &[u8], output: &mut Vec<u8>) -> Option<()> {
        let mut block = match self.block.take() {
            Some(block) if header.kind == CONTINUATION && header.stream == block.first.stream => block,
            Some(_) => return None,
            None => {
                if header.flags & PADDED != 0 {
                    let padding = usize::from(*payload.split_off_first()?);
                    payload = &payload[..payload.len().checked_sub(padding)?];
                }
                Block { first: header, frames: 0, payload: Vec::new() }
            }
        };
        block.frames += 1;
        block.payload.extend_from_slice(payload);
        if block.frames > MAX_BLOCK_FRAMES || block.payload.len() > MAX_BLOCK_LEN {
            return None;
        }
        if header.flags & END_HEADERS == 0 {
            self.block = Some(block);
            return Some(());
        }
        let priority = if block.first.flags & PRIORITY == 0 { 0 } else { PRIORITY_LEN };
        let (priority, fields) = block.payload.split_at_checked(priority)?;
        let mut rewritten = Vec::with_capacity(block.payload.len());
        rewritten.extend_from_slice(priority);
        self.paths.rewrite(fields, &mut rewritten, block.payload.len() + MAX_GROWTH)?;
        write_block(block.first, &rewritten, output);
        Some(())
    }
}

fn write_block(first: FrameHeader, mut payload: &[u8], output: &mut Vec<u8>) {
    let mut header = FrameHeader { flags: first.flags & !(PADDED | END_HEADERS), ..first };
    while let Some((full, rest)) =
        payload.split_at_checked(MAX_FRAME_LEN).filter(|(_, rest)| !rest.is_empty())
    {
        FrameHeader { length: MAX_FRAME_LEN, ..header }.write(output);
        output.extend_from_slice(full);
        (header, payload) = (FrameHeader { kind: CONTINUATION, flags: 0, ..header }, rest);
    }
    FrameHeader { length: payload.len(), flags: header.flags | END_HEADERS, ..header }.write(output);
    output.extend_from_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        FrameHeader { length: payload.len(), kind, flags, stream: [0, 0, 0, 1] }.write(&mut frame);
        [&frame, payload].concat()
    }

    fn encode(frames: &[u8], size: usize) -> Result<Vec<u8>, InvalidHeaders> {
        let (mut encoder, mut output) = (FrameEncoder::default(), Vec::new());
        for mut input in [PREFACE, frames].concat().chunks(size) {
            while !input.is_empty() {
                let mut part = Vec::new();
                encoder.push(&mut input, &mut part)?;
                assert!(part.len() < 2 * MAX_FRAME_LEN);
                output.extend(part);
            }
        }
        Ok(output.strip_prefix(PREFACE).expect("the preface").to_vec())
    }

    #[test]
    fn only_targets_are_encoded_however_the_input_is_split() {
        let data = frame(0, 0, b"\x04\x03/?\"");
        let start = frame(HEADERS, PADDED | PRIORITY | 1, b"\x02\x04\x04\x04\x04\x04\x04\x03/\0\0");
        let input = [start, frame(CONTINUATION, END_HEADERS, b"?\""), data.clone()].concat().repeat(2);
        let headers = frame(HEADERS, END_HEADERS | PRIORITY | 1, b"\x04\x04\x04\x04\x04\x04\x05/?%22");
        let expected = [headers, data].concat().repeat(2);
        for size in 1..input.len() {
            assert_eq!(encode(&input, size).as_ref(), Ok(&expected), "{size} bytes at a time");
        }
    }

    #[test]
    fn a_full_frame_that_grows_is_continued() {
        let others = [0x82; MAX_FRAME_LEN - 4].as_slice();
        let input = frame(HEADERS, END_HEADERS, &[others, b"\x04\x02/<"].concat());
        let expected =
            [frame(HEADERS, 0, &[others, b"\x04\x04/%"].concat()), frame(CONTINUATION, END_HEADERS, b"3C")];
        assert_eq!(encode(&input, 1000), Ok(expected.concat()));
    }

    #[test]
    fn references_to_a_long_path_are_expanded_a_few_at_a_time() {
        let path = frame(HEADERS, END_HEADERS, &[b"\x44\x7e".as_slice(), &[b'<'; 126]].concat());
        let input = [path, frame(HEADERS, END_HEADERS, b"\xbe").repeat(1000)].concat();
        assert!(encode(&input, input.len()).expect("valid input").len() > 1000 * 3 * 126);
    }

    #[test]
    fn an_interrupted_or_endless_block_is_an_error() {
        let continuations = |count, length| frame(CONTINUATION, 0, &vec![0x82; length]).repeat(count);
        for rest in [frame(0, 0, b""), continuations(MAX_BLOCK_FRAMES, 0), continuations(33, MAX_FRAME_LEN)] {
            assert_eq!(encode(&[frame(HEADERS, 0, b""), rest].concat(), 1000), Err(InvalidHeaders));
        }
    }
}
