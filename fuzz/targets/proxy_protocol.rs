//! Fuzzes the PROXY protocol parser. Its result must not depend on how the input is split into packets.
#![no_main]

use gantry_router::proxy_protocol::{MAX_HEADER_LEN, Parsed, parse};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    match parse(data) {
        Ok(header @ Parsed::Header { len, .. }) => {
            assert_eq!(parse(&data[..len]), Ok(header));
            assert!((0..len).all(|end| parse(&data[..end]) == Ok(Parsed::Incomplete)));
        }
        Ok(Parsed::Incomplete) => assert!(data.len() < MAX_HEADER_LEN),
        Ok(Parsed::Absent) | Err(_) => {}
    }
});
