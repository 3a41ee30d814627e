//! Percent-encoding of request targets such as `/p?q="a"`, which curl sends and other proxies forward, but
//! which the `http` crate rejects.

mod frames;
mod hpack;

pub use frames::{FrameEncoder, InvalidHeaders, PREFACE};

/// Returns whether the ASCII character `byte` must be encoded in the path or, if `is_query`, in the query.
pub(crate) fn is_invalid(byte: u8, is_query: bool) -> bool {
    matches!((byte, is_query), (b'<' | b'>', _) | (b'`', false) | (b'"', true))
}

/// Encodes the invalid characters of a request target, and the bytes that are not UTF-8.
fn encode(target: &[u8]) -> Vec<u8> {
    let (mut encoded, mut is_query) = (Vec::with_capacity(target.len()), false);
    let escape = |byte: u8| format!("%{byte:02X}").into_bytes();
    for chunk in target.utf8_chunks() {
        for byte in chunk.valid().bytes() {
            is_query |= byte == b'?';
            match is_invalid(byte, is_query) {
                true => encoded.extend(escape(byte)),
                false => encoded.push(byte),
            }
        }
        encoded.extend(chunk.invalid().iter().copied().flat_map(escape));
    }
    encoded
}
