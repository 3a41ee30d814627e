//! MessagePack encoding helpers for fluentd's forward protocol.

use rmp::encode::{ByteBuf, write_str_len};

pub(crate) fn length(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Writes raw bytes with the `str` type, since receivers do not treat `bin` as text.
pub(crate) fn string(out: &mut ByteBuf, text: &[u8]) {
    let _ = write_str_len(out, length(text.len()));
    out.as_mut_vec().extend_from_slice(text);
}

pub(crate) fn field(out: &mut ByteBuf, key: &str, value: &[u8]) {
    string(out, key.as_bytes());
    string(out, value);
}
