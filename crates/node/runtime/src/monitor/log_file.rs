//! Log writer for Docker's json-file format (one JSON object per line, with rotation by renaming) and for the
//! format of Kubernetes' CRI (`TIME STREAM F|P TEXT`).
//!
//! Write failures, such as a full disk, never block the container. The affected lines are dropped and
//! counted.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::PathBuf,
};

use jiff::fmt::temporal::DateTimePrinter;

use super::{LogConfig, followers::Followers, rotation::RotationLock};

/// Buffer size that triggers a flush, which bounds the monitor's memory use.
const MAX_BATCH_BYTES: usize = 32 * 1024;

/// A buffered writer for a log file.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    max_size: u64,
    max_file: u32,
    is_cri: bool,
    file: Option<File>,
    size: u64,
    dropped: u64,
    pending: Vec<u8>,
    followers: Followers,
}

impl LogFile {
    /// Opens the log for appending. If opening fails, it is retried on each flush.
    pub fn open(config: &LogConfig) -> LogFile {
        let (path, max_size, max_file) = match config {
            LogConfig::JsonFile { path, max_size, max_file } => (path, *max_size, *max_file),
            LogConfig::Cri { path } => (path, 0, 1),
        };
        let mut log = LogFile {
            path: path.clone(),
            max_size,
            max_file,
            is_cri: matches!(config, LogConfig::Cri { .. }),
            file: None,
            size: 0,
            dropped: 0,
            pending: Vec::new(),
            followers: Followers::default(),
        };
        // A failure is reported through the dropped line count.
        let _ = log.reopen();
        log
    }

    pub(super) fn reopen(&mut self) -> io::Result<()> {
        let file = OpenOptions::new().create(true).append(true).mode(0o640).open(&self.path)?;
        self.size = file.metadata()?.len();
        // A crash may have left a partial line. Terminate it so that it does not corrupt the next one.
        let mut last = *b"\n";
        if self.size > 0 {
            // `file` is write-only, so read through a second handle.
            File::open(&self.path)?.read_exact_at(&mut last, self.size - 1)?;
        }
        self.file = Some(file);
        if !self.followers.is_empty() {
            self.followers.hand_out(File::open(&self.path)?.as_fd());
        }
        if last[0] != b'\n' {
            self.append(b"\n").map_err(|(error, _)| error)?;
        }
        Ok(())
    }

    /// Adds a log follower.
    pub fn follow(&mut self, socket: OwnedFd) {
        let present = self.file.as_ref().and_then(|_| File::open(&self.path).ok());
        self.followers.add(socket, present.as_ref().map(AsFd::as_fd));
    }

    /// Buffers a line until the next [`LogFile::flush`].
    pub fn push(&mut self, stream: &str, time: jiff::Timestamp, text: &[u8]) {
        let encode = if self.is_cri { encode_cri } else { encode_json };
        encode(stream, time, text, &mut self.pending);
        // If rotation is due, the lines will go to a new, empty file.
        let size = if self.is_due() { 0 } else { self.size };
        let fills = self.max_size > 0 && size + self.pending.len() as u64 >= self.max_size;
        if fills || self.pending.len() >= MAX_BATCH_BYTES {
            self.flush();
        }
    }

    /// Writes the pending lines.
    pub fn flush(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let mut lines = std::mem::take(&mut self.pending);
        let ready = self.prepare().map_err(|error| (error, 0));
        if let Err((_, kept)) = ready.and_then(|()| self.append(&lines)) {
            self.dropped += lines[kept..].iter().filter(|byte| **byte == b'\n').count() as u64;
        }
        lines.clear();
        self.pending = lines;
    }

    /// Flushes the log and notifies followers that it has ended.
    pub fn finish(&mut self) {
        self.flush();
        self.followers.finish();
    }

    /// Returns the number of lines that could not be written.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    fn is_due(&self) -> bool {
        self.max_size > 0 && self.size >= self.max_size
    }

    fn prepare(&mut self) -> io::Result<()> {
        if self.file.is_none() {
            self.reopen()?;
        }
        if self.is_due() { self.rotate() } else { Ok(()) }
    }

    /// Appends `lines` to the log file. If the write fails partway, returns the error together with the
    /// number of bytes that were written and kept.
    fn append(&mut self, lines: &[u8]) -> Result<(), (io::Error, usize)> {
        let Some(file) = self.file.as_mut() else { return Err((io::ErrorKind::NotFound.into(), 0)) };
        let Err(error) = file.write_all(lines) else {
            self.size += lines.len() as u64;
            return Ok(());
        };
        // Truncate a partial line, which would break readers. If that also fails, the next open repairs it.
        // Take care not to extend a file that another process has truncated.
        let grown = file.metadata().ok().and_then(|now| now.len().checked_sub(self.size));
        let written = grown.and_then(|grown| lines.get(..usize::try_from(grown).ok()?)).unwrap_or_default();
        let kept = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.size += kept as u64;
        if grown.is_none() || file.set_len(self.size).is_err() {
            self.file = None;
        }
        Err((error, kept))
    }

    fn rotate(&mut self) -> io::Result<()> {
        let Some(turn) = RotationLock::take(&self.path)? else { return Ok(()) };
        self.file = None;
        turn.rotate(&self.path, self.max_file)?;
        self.reopen()
    }
}

fn encode_json(stream: &str, time: jiff::Timestamp, text: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"log\":\"");
    escape(text, out);
    for part in [b"\",\"stream\":\"", stream.as_bytes(), b"\",\"time\":\""] {
        out.extend_from_slice(part);
    }
    // Writing to memory does not fail.
    let _ = DateTimePrinter::new().print_timestamp(&time, &mut *out);
    out.extend_from_slice(b"\"}\n");
}

/// Marks a full line with `F` and a part of a line with `P`. The carriage return that a terminal adds is
/// dropped.
fn encode_cri(stream: &str, time: jiff::Timestamp, text: &[u8], out: &mut Vec<u8>) {
    let _ = DateTimePrinter::new().precision(Some(9)).print_timestamp(&time, &mut *out);
    let (tag, text) = match text.strip_suffix(b"\n") {
        Some(line) => (" F ", line.strip_suffix(b"\r").unwrap_or(line)),
        None => (" P ", text),
    };
    for part in [" ".as_bytes(), stream.as_bytes(), tag.as_bytes(), text, b"\n"] {
        out.extend_from_slice(part);
    }
}

/// Lookup table of the bytes that need no escaping. This is on the hot path for all container output.
static IS_PLAIN: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], b' ');
    while byte <= b'~' {
        table[byte as usize] = !matches!(byte, b'"' | b'\\' | b'<' | b'>' | b'&');
        byte += 1;
    }
    table
};

/// Escapes the same characters as Docker's encoder: control characters, quotes, `<>&`, U+2028 and U+2029.
/// Invalid UTF-8 becomes the replacement character.
fn escape(text: &[u8], out: &mut Vec<u8>) {
    // Fast path: in most lines, only the newline needs escaping.
    let (mut length, end) = (0, text.len());
    while length < end && IS_PLAIN[text[length] as usize] {
        length += 1;
    }
    let (plain, text) = text.split_at(length);
    out.extend_from_slice(plain);
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' => out.extend_from_slice(b"\\\""),
                '\\' => out.extend_from_slice(b"\\\\"),
                '\n' => out.extend_from_slice(b"\\n"),
                '\r' => out.extend_from_slice(b"\\r"),
                '\t' => out.extend_from_slice(b"\\t"),
                '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\u{1f}' => {
                    out.extend_from_slice(format!("\\u{:04x}", character as u32).as_bytes());
                }
                plain => {
                    let mut buffer = [0; 4];
                    out.extend_from_slice(plain.encode_utf8(&mut buffer).as_bytes());
                }
            }
        }
        if !chunk.invalid().is_empty() {
            out.extend_from_slice(b"\\ufffd");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::{
        FrameKind,
        log::{Log, MAX_LINE_LEN},
    };
    use std::fs;

    struct TestDir(PathBuf);

    impl TestDir {
        fn new(name: &str) -> TestDir {
            let path = std::env::temp_dir().join(format!("gty-{}-{name}", std::process::id()));
            fs::create_dir_all(&path).unwrap();
            TestDir(path)
        }

        fn log(&self, max_size: u64, max_file: u32) -> Log {
            let config = LogConfig::JsonFile { path: self.0.join("log"), max_size, max_file };
            Log::new(Some(LogFile::open(&config)), None)
        }

        fn lines(&self, name: &str) -> Vec<serde_json::Value> {
            let text = fs::read_to_string(self.0.join(name)).unwrap_or_default();
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
        }
    }

    impl Drop for TestDir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn lines_are_dockers_and_partial_ones_wait_for_their_end() {
        let dir = TestDir::new("lines");
        let mut log = dir.log(0, 1);
        log.write(FrameKind::Stdout, b"a<\"\x01\xff\nb");
        log.write(FrameKind::Stderr, b"e\n");
        log.write(FrameKind::Stdout, b"c\nrest");
        log.finish();
        let lines = dir.lines("log");
        let texts: Vec<_> = lines.iter().map(|line| line["log"].as_str().unwrap()).collect();
        assert_eq!(texts, ["a<\"\u{1}\u{fffd}\n", "e\n", "bc\n", "rest"]);
        assert_eq!(lines[1]["stream"], "stderr");
        assert!(lines[0]["time"].as_str().unwrap().ends_with('Z'));
    }

    #[test]
    fn long_lines_are_cut_where_docker_cuts_them() {
        let dir = TestDir::new("long");
        let mut log = dir.log(0, 1);
        let long = [vec![b'x'; MAX_LINE_LEN + 5], b"\n".to_vec()].concat();
        for piece in long.chunks(1000) {
            log.write(FrameKind::Stdout, piece);
        }
        let lengths: Vec<_> =
            dir.lines("log").iter().map(|line| line["log"].as_str().unwrap().len()).collect();
        assert_eq!(lengths, [MAX_LINE_LEN, 6]);
    }

    #[test]
    fn rotation_keeps_as_many_files_as_asked_and_loses_no_line() {
        let dir = TestDir::new("rotation");
        let mut log = dir.log(150, 3);
        for number in 0..6 {
            log.write(FrameKind::Stdout, format!("{number}\n").as_bytes());
        }
        let texts = |name: &str| -> Vec<String> {
            dir.lines(name).iter().map(|line| line["log"].as_str().unwrap().trim().to_owned()).collect()
        };
        let all = [texts("log.2"), texts("log.1"), texts("log")].concat();
        assert_eq!(all, ["0", "1", "2", "3", "4", "5"]);
        assert!(!dir.0.join("log.3").exists());
    }

    #[test]
    fn compressed_files_rotate_too_and_output_never_waits_for_the_engine() {
        let dir = TestDir::new("turn");
        let mut log = dir.log(1, 3);
        fs::write(dir.0.join("log.1.gz"), b"newer").unwrap();
        fs::write(dir.0.join("log.2.gz"), b"older").unwrap();
        let turn = RotationLock::take(&dir.0.join("log")).unwrap().unwrap();
        log.write(FrameKind::Stdout, b"a\nb\n");
        assert_eq!(dir.lines("log").len(), 2);
        drop(turn);
        log.write(FrameKind::Stdout, b"c\n");
        assert_eq!((dir.lines("log.1").len(), dir.lines("log").len()), (2, 1));
        assert_eq!(fs::read(dir.0.join("log.2.gz")).unwrap(), b"newer");
        assert_eq!(fs::read_dir(&dir.0).unwrap().count(), 3);
    }

    #[test]
    fn a_log_that_was_cut_off_is_mended_at_the_next_opening() {
        let dir = TestDir::new("mend");
        fs::write(dir.0.join("log"), b"{\"log\":\"ha").unwrap();
        let mut log = dir.log(0, 1);
        log.write(FrameKind::Stdout, b"x\n");
        let text = fs::read_to_string(dir.0.join("log")).unwrap();
        assert!(text.starts_with("{\"log\":\"ha\n{\"log\":\"x"), "{text}");
    }

    #[test]
    fn a_cri_log_marks_partial_lines_and_continues_in_a_new_file_when_it_is_reopened() {
        let dir = TestDir::new("cri");
        let mut log = Log::new(Some(LogFile::open(&LogConfig::Cri { path: dir.0.join("log") })), None);
        log.write(FrameKind::Stdout, b"one\r\n\n");
        std::fs::rename(dir.0.join("log"), dir.0.join("old")).unwrap();
        log.reopen();
        log.write(FrameKind::Stderr, b"two");
        log.finish();
        let entries = |name: &str| {
            let text = std::fs::read_to_string(dir.0.join(name)).unwrap();
            Vec::from_iter(
                text.split_terminator('\n').map(|line| line.split_once("Z ").unwrap().1.to_owned()),
            )
        };
        assert_eq!(entries("old"), ["stdout F one", "stdout F "]);
        assert_eq!(entries("log"), ["stderr P two"]);
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted() {
        let config = LogConfig::JsonFile { path: "/dev/full".into(), max_size: 0, max_file: 1 };
        let mut log = Log::new(Some(LogFile::open(&config)), None);
        log.write(FrameKind::Stdout, b"a\nb\n");
        assert_eq!(log.dropped(), 2);
    }
}
