//! Fuzzes the encoding of request targets in HTTP/2. The result must not depend on how the input is split
//! into packets, and must consist of well-formed frames with nothing left to encode.
#![no_main]

use gantry_router::request_target::{FrameEncoder, PREFACE};

fn encode(connection: &[u8], size: usize) -> Option<Vec<u8>> {
    let (mut encoder, mut output) = (FrameEncoder::default(), Vec::new());
    for mut input in connection.chunks(size) {
        while !input.is_empty() {
            let mut part = Vec::new();
            encoder.push(&mut input, &mut part).ok()?;
            output.extend(part);
        }
    }
    Some(output)
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let connection = [PREFACE, data].concat();
    let whole = encode(&connection, connection.len());
    assert_eq!(encode(&connection, 7), whole);
    if let Some(encoded) = whole {
        assert_eq!(encode(&encoded, encoded.len()), Some(encoded));
    }
});
