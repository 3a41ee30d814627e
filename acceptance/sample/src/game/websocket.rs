//! A minimal WebSocket (RFC 6455) implementation: the handshake and short messages only.

use base64::Engine as _;
use std::io;

pub const TEXT: u8 = 1;
pub const CLOSE: u8 = 8;
/// The largest payload that needs no extended length field.
const MAX_SHORT_PAYLOAD: usize = 125;

/// Builds the handshake response for a `Sec-WebSocket-Key`.
pub fn handshake_response(key: &str) -> String {
    let digest = sha1(format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11").as_bytes());
    let accept = base64::engine::general_purpose::STANDARD.encode(digest);
    format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: {accept}\r\n\r\n"
    )
}

/// Removes the first frame from `input` and returns its opcode, or `None` if the frame is incomplete.
pub fn take_frame(input: &mut Vec<u8>) -> io::Result<Option<u8>> {
    let [first, second, ..] = input[..] else { return Ok(None) };
    let length = usize::from(second & 0x7f);
    if length > MAX_SHORT_PAYLOAD {
        return Err(io::Error::other("the message is too long"));
    }
    // The payload follows a 2-byte header and a 4-byte mask.
    if input.len() < 6 + length {
        return Ok(None);
    }
    input.drain(..6 + length);
    Ok(Some(first & 0x0f))
}

/// Encodes a short text frame.
pub fn text(text: &str) -> Vec<u8> {
    let text = &text.as_bytes()[..text.len().min(MAX_SHORT_PAYLOAD)];
    [&[0x80 | TEXT, text.len() as u8], text].concat()
}

/// Computes SHA-1 (FIPS 180-4, section 6.1).
fn sha1(message: &[u8]) -> Vec<u8> {
    let mut padded = [message, &[0x80]].concat();
    padded.resize((padded.len() + 8).next_multiple_of(64) - 8, 0);
    padded.extend((message.len() as u64 * 8).to_be_bytes());
    let mut hash: [u32; 5] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0xc3d2_e1f0];
    for block in padded.chunks(64) {
        let mut w: Vec<u32> = block.chunks(4).map(|b| u32::from_be_bytes([b[0], b[1], b[2], b[3]])).collect();
        for t in 16..80 {
            w.push((w[t - 3] ^ w[t - 8] ^ w[t - 14] ^ w[t - 16]).rotate_left(1));
        }
        let mixed = w.iter().enumerate().fold(hash, |[a, b, c, d, e], (t, word)| {
            let (f, k) = match t / 20 {
                0 => (b & c | !b & d, 0x5a82_7999),
                1 => (b ^ c ^ d, 0x6ed9_eba1),
                2 => (b & c | b & d | c & d, 0x8f1b_bcdc),
                _ => (b ^ c ^ d, 0xca62_c1d6),
            };
            [
                [f, e, k, *word].into_iter().fold(a.rotate_left(5), u32::wrapping_add),
                a,
                b.rotate_left(30),
                c,
                d,
            ]
        });
        hash = std::array::from_fn(|at| hash[at].wrapping_add(mixed[at]));
    }
    hash.iter().flat_map(|word| word.to_be_bytes()).collect()
}
