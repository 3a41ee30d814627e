//! Fuzzes the SPDY frame reader of the CRI's streaming server. Its result must not depend on how the input is
//! split into packets, and must stay within the size limits.
#![no_main]

use gantry_cri::streaming::spdy::{Error, Frame, MAX_CONTROL_LEN, MAX_DATA_LEN, Reader};

fn read(connection: &[u8], size: usize) -> (Vec<Frame>, Option<Error>) {
    let (mut reader, mut frames) = (Reader::default(), Vec::new());
    for packet in connection.chunks(size) {
        reader.push(packet);
        while let Some(frame) = reader.next_frame().transpose() {
            match frame {
                Ok(frame) => frames.push(frame),
                Err(error) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let whole = read(data, usize::MAX);
    assert_eq!(read(data, 7), whole);
    for frame in whole.0 {
        match frame {
            Frame::Data { bytes, .. } => assert!(bytes.len() <= MAX_DATA_LEN),
            Frame::SynStream { headers, .. } => {
                let len: usize =
                    headers.iter().map(|(name, value)| name.chars().chain(value.chars()).count()).sum();
                assert!(len <= MAX_CONTROL_LEN);
            }
            Frame::RstStream(_) | Frame::Ping(_) => {}
        }
    }
});
