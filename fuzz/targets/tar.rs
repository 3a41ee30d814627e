//! Fuzzes the extraction of layers, which must not create anything outside the root. Needs root.
#![no_main]

use gantry_images::tarball::TarReader;
use gantry_images::unpack::{Limits, Options, Replace, Whiteouts, unpack_with};
use gantry_linux::root::Root;
use rustix::process::Uid;

const NOBODY: u32 = 65534;

/// Recomputes the checksum of every header, because the reader would otherwise reject most mutations.
fn with_checksums(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    for header in data.chunks_exact_mut(512).filter(|block| block[257..].starts_with(b"ustar")) {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    data
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let parent = tempfile::tempdir_in("/dev/shm").unwrap();
    std::os::unix::fs::chown(&parent, Some(NOBODY), None).expect("this target must run as root");
    let (root, archive) = (parent.path().join("root"), with_checksums(data));
    let options = Options {
        limits: Limits { entries: 100, bytes: 1 << 20, ..Limits::default() },
        whiteouts: Whiteouts::Overlay,
        replace: Replace::Any,
        owner: Some((NOBODY, 0)),
        shift: None,
    };
    let extraction = std::thread::spawn(move || {
        // If the fuzzer finds an escape, it must not damage the host.
        rustix::thread::set_thread_uid(Uid::from_raw(NOBODY)).unwrap();
        std::fs::create_dir(&root).unwrap();
        let _ = unpack_with(&mut TarReader::new(&archive[..]), Root::open(&root).unwrap(), &options);
    });
    extraction.join().unwrap();
    assert_eq!(std::fs::read_dir(&parent).unwrap().count(), 1, "the archive escaped from the root");
});
