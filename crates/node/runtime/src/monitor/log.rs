//! Splits process output into lines and writes them to the log file, the forwarding queue, or both.

use std::{os::fd::OwnedFd, time::Duration};

use super::{
    MonitorConfig,
    frame::FrameKind,
    log_file::LogFile,
    queue::{Kind, Queue},
};

/// Maximum line length in bytes. As in Docker, longer lines are split, and only the last part ends with a
/// newline.
pub const MAX_LINE_LEN: usize = 16 * 1024;

/// The log destinations and the partial line buffered for each stream.
#[derive(Debug)]
pub struct Log {
    file: Option<LogFile>,
    queue: Option<Queue>,
    unfinished: [Vec<u8>; 2],
}

impl Log {
    /// Opens the configured destinations, or returns `None` if there are none.
    pub fn open(config: &MonitorConfig) -> Option<Log> {
        let (file, queue) = (config.log.as_ref().map(LogFile::open), config.queue.clone().map(Queue::open));
        (file.is_some() || queue.is_some()).then(|| Log::new(file, queue))
    }

    pub(super) fn new(file: Option<LogFile>, queue: Option<Queue>) -> Log {
        Log { file, queue, unfinished: [Vec::new(), Vec::new()] }
    }

    /// Adds a follower of the log file. Closes the connection if there is no file.
    pub fn follow(&mut self, socket: OwnedFd) {
        if let Some(file) = &mut self.file {
            file.follow(socket);
        }
    }

    /// Continues the log in a new file, after another process has renamed the current one.
    pub fn reopen(&mut self) {
        // After a failure, the old file stays in use, and the caller sees that the new one is missing.
        self.file.iter_mut().for_each(|file| drop(file.reopen()));
    }

    /// Writes the complete lines in `bytes` as one batch and buffers the remainder.
    pub fn write(&mut self, kind: FrameKind, mut bytes: &[u8]) {
        let stream = usize::from(kind == FrameKind::Stderr);
        while !bytes.is_empty() {
            let held = self.unfinished[stream].len();
            let room = MAX_LINE_LEN - held;
            let window = &bytes[..bytes.len().min(room)];
            let (take, whole) = match memchr::memchr(b'\n', window) {
                Some(at) => (at + 1, true),
                None => (window.len(), window.len() == room),
            };
            let (piece, rest) = bytes.split_at(take);
            bytes = rest;
            if held == 0 && whole {
                self.line(stream, piece);
            } else {
                self.unfinished[stream].extend_from_slice(piece);
                if whole {
                    let line = std::mem::take(&mut self.unfinished[stream]);
                    self.line(stream, &line);
                }
            }
        }
        self.file.iter_mut().for_each(LogFile::flush);
        self.queue.iter_mut().for_each(Queue::flush);
    }

    /// Flushes partial lines and ends the log. Call this when both streams are at EOF.
    pub fn finish(&mut self) {
        for stream in 0..2 {
            let line = std::mem::take(&mut self.unfinished[stream]);
            if !line.is_empty() {
                self.line(stream, &line);
            }
        }
        self.file.iter_mut().for_each(LogFile::finish);
        self.queue.iter_mut().for_each(Queue::finish);
    }

    /// Returns the number of lines that could not be written to the file.
    pub fn dropped(&self) -> u64 {
        self.file.as_ref().map_or(0, LogFile::dropped)
    }

    /// Returns the number of lines that the forwarding queue has dropped but not yet reported to the daemon.
    pub fn unreported_drops(&self) -> u64 {
        self.queue.as_ref().map_or(0, Queue::unreported_drops)
    }

    /// Returns whether a full queue is blocking the process's output.
    pub fn holds_output(&self) -> bool {
        self.queue.as_ref().is_some_and(Queue::holds_output)
    }

    /// If the forwarding queue was full, checks whether it now has space. Returns the time until the next
    /// check, or `None` if no further check is needed.
    pub fn watch(&mut self) -> Option<Duration> {
        self.queue.as_mut()?.watch()
    }

    fn line(&mut self, stream: usize, text: &[u8]) {
        let time = jiff::Timestamp::now();
        if let Some(file) = &mut self.file {
            file.push(["stdout", "stderr"][stream], time, text);
        }
        if let Some(queue) = &mut self.queue {
            queue.push([Kind::Stdout, Kind::Stderr][stream], time, text);
        }
    }
}
