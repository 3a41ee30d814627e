//! Fuzzes the `mount_options` parser with arbitrary bytes.
#![no_main]

#[path = "../../crates/node/runtime/tests/integration/parsers/mod.rs"]
#[allow(dead_code, reason = "each target calls one reader")]
mod parsers;

libfuzzer_sys::fuzz_target!(|data: &[u8]| parsers::mount_options(data));
