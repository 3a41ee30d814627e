//! Tests of the queue writer and reader together.

use super::*;
use gantry_runtime::monitor::queue::{Kind, Queue};
use gantry_runtime::monitor::{QueueConfig, WhenFull};
use std::io::Write;

const LIMIT: u64 = 64 << 10;

fn writer(dir: &Path, when_full: WhenFull) -> Queue {
    Queue::open(QueueConfig { dir: dir.to_owned(), limit: LIMIT, when_full })
}

/// Each line takes 100 bytes in the queue.
fn write(queue: &mut Queue, numbers: std::ops::Range<u64>) {
    for number in numbers {
        queue.push(Kind::Stdout, jiff::Timestamp::now(), format!("{number:088}\n").as_bytes());
        queue.flush();
    }
}

fn drain(reader: &mut Reader) -> Vec<(Kind, u64)> {
    let mut all = Vec::new();
    let mut take = |header: Header, text: &[u8]| {
        all.push((header.kind, String::from_utf8_lossy(text).trim().parse().unwrap()));
        true
    };
    while reader.read(&mut take).unwrap() {}
    all
}

fn lines(numbers: std::ops::Range<u64>) -> Vec<(Kind, u64)> {
    numbers.map(|number| (Kind::Stdout, number)).collect()
}

#[test]
fn a_full_queue_keeps_what_fits_and_tells_the_rest_when_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let (mut queue, mut reader) = (writer(dir.path(), WhenFull::Drop), Reader::open(dir.path()));
    write(&mut queue, 0..5000);
    assert!(!queue.holds_output() && queue.watch().is_some());
    let kept = drain(&mut reader);
    let count = kept.len() as u64;
    assert!((LIMIT..2 * LIMIT).contains(&(count * 100)) && kept == lines(0..count), "{count}");
    assert_eq!(queue.watch(), None);
    write(&mut queue, 7..8);
    assert_eq!(drain(&mut reader), [(Kind::Dropped, 5000 - count), (Kind::Stdout, 7)]);
    assert_eq!(segments(dir.path()).unwrap().len(), 1);
}

#[test]
fn a_program_that_waits_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut queue = writer(dir.path(), WhenFull::Wait);
    write(&mut queue, 0..2000);
    assert!(queue.watch().is_some() && queue.holds_output());
    assert_eq!(drain(&mut Reader::open(dir.path())), lines(0..2000));
    assert!(queue.watch().is_none() && !queue.holds_output());
}

#[test]
fn the_next_reader_goes_on_at_the_cursor_and_past_what_a_crash_has_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let newest = || File::options().append(true).open(segment(dir, *segments(dir).unwrap().last().unwrap()));
    write(&mut writer(dir, WhenFull::Drop), 0..3);
    let mut first = Reader::open(dir);
    assert!(first.read(|_, _| false).unwrap());
    first.commit().unwrap();
    assert!(first.read(|_, _| false).unwrap());
    newest().unwrap().write_all(&[1, 2, 3]).unwrap();
    write(&mut writer(dir, WhenFull::Drop), 3..5);
    newest().unwrap().write_all(&[0; 500]).unwrap();
    write(&mut writer(dir, WhenFull::Drop), 5..6);
    let mut second = Reader::open(dir);
    assert_eq!(drain(&mut second), lines(1..6));
    // Simulate a power failure that persisted the cursor but not its segment.
    second.commit().unwrap();
    fs::remove_file(segment(dir, second.position.0)).unwrap();
    let mut third = Reader::open(dir);
    write(&mut writer(dir, WhenFull::Drop), 6..7);
    assert_eq!(drain(&mut third), lines(6..7));
}

#[test]
fn the_queue_of_this_release_is_read() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release");
    let origin: crate::Origin = serde_json::from_slice(&fs::read(dir.join("origin.json")).unwrap()).unwrap();
    assert_eq!(origin.driver, "fluentd");
    let mut text = Vec::new();
    let take = |_, line: &[u8]| {
        text.extend_from_slice(line);
        true
    };
    Reader::open(&dir).read(take).unwrap();
    assert_eq!(text, b"hello\n");
}
