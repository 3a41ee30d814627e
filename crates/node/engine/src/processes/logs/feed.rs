//! Receives open log files from a running monitor, starting with the current file.

use super::LogFile;
use crate::error::{Error, Result};
use crate::monitor;
use gantry_runtime::monitor::followers::{END, FILE};
use gantry_runtime::monitor::frame::Subscription;
use gantry_runtime::monitor::rotation::Form;
use rustix::io::Errno;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::fs::File;
use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// Maximum number of log files queued for a reader. When the queue is full, the monitor waits briefly for the
/// reader to catch up.
const MAX_PENDING_FILES: usize = 256;
/// Maximum total size in bytes of the log files queued for one reader. Rotation has already deleted most of
/// these files, but a deleted file uses disk space for as long as it is open.
const MAX_PENDING_BYTES: u64 = 256 << 20;
/// How long to wait for the monitor to send the current log file.
const FIRST_FILE_TIMEOUT: Duration = Duration::from_secs(2);

/// Yields each new log file as the monitor creates it.
#[derive(Debug)]
pub(super) struct Feed {
    files: mpsc::Receiver<Result<LogFile>>,
    behind: Arc<AtomicU64>,
}

impl Feed {
    /// Subscribes to a monitor's log and returns the feed and the current file. Returns `None` if the monitor
    /// is not running or sends no file.
    pub async fn join(monitor: &Path) -> Option<(Feed, LogFile)> {
        let mut stream = monitor::connect(monitor, Subscription::LOG).await.ok()?;
        let first = match tokio::time::timeout(FIRST_FILE_TIMEOUT, receive(&mut stream)).await {
            Ok(Ok(Message::File(first))) => first,
            _ => return None,
        };
        let present = first.file.try_clone().ok()?;
        let (sender, files) = mpsc::channel(MAX_PENDING_FILES);
        let behind = Arc::new(AtomicU64::new(0));
        gantry_task::spawn(collect(stream, present, sender, Arc::clone(&behind)));
        Some((Feed { files, behind }, first))
    }

    /// Returns the next file, or `None` once the log is complete.
    pub async fn next(&mut self) -> Result<Option<LogFile>> {
        self.files.recv().await.transpose()
    }

    /// Subtracts the size of a fully read file from the number of bytes queued for this reader.
    pub fn left(&self, file: &LogFile) {
        let length = file.length().unwrap_or(0);
        // Saturate, because files that predate the feed were never counted.
        let less = |behind: u64| Some(behind.saturating_sub(length));
        let _ = self.behind.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }
}

/// Receives files eagerly so that a slow client never blocks the monitor.
async fn collect(
    mut stream: UnixStream,
    mut present: File,
    sender: mpsc::Sender<Result<LogFile>>,
    behind: Arc<AtomicU64>,
) {
    loop {
        let message = tokio::select! {
            message = receive(&mut stream) => message,
            () = sender.closed() => return,
        };
        let next = match message {
            Ok(Message::File(next)) => next,
            Ok(Message::End) => return,
            Err(_) => {
                let error = Error::Incomplete(
                    "the connection to the container's monitor was closed, either because the monitor \
                     exited or because this log reader was too slow",
                );
                let _ = sender.send(Err(error)).await;
                return;
            }
        };
        // The previous file is complete now.
        let length = present.metadata().map_or(0, |data| data.len());
        if behind.fetch_add(length, Ordering::Relaxed) + length > MAX_PENDING_BYTES {
            let error = Error::Incomplete("the client cannot keep up with the container's output");
            let _ = sender.send(Err(error)).await;
            return;
        }
        match next.file.try_clone() {
            Ok(file) => present = file,
            Err(error) => {
                let _ = sender
                    .send(Err(crate::error::io("duplicate the file descriptor of the", "log")(error)))
                    .await;
                return;
            }
        }
        if sender.send(Ok(next)).await.is_err() {
            return;
        }
    }
}

enum Message {
    File(LogFile),
    End,
}

async fn receive(stream: &mut UnixStream) -> std::io::Result<Message> {
    loop {
        stream.readable().await?;
        let received = stream.try_io(tokio::io::Interest::READABLE, || receive_now(stream));
        match received {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            other => return other,
        }
    }
}

/// Receives a single-byte message. Each byte may carry its own file descriptor, so reads cannot be batched.
fn receive_now(stream: &UnixStream) -> std::io::Result<Message> {
    let mut byte = [0_u8; 1];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    let received = loop {
        match recvmsg(stream, &mut [IoSliceMut::new(&mut byte)], &mut control, flags) {
            Err(Errno::INTR) => {}
            other => break other?,
        }
    };
    let file = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    match (received.bytes, byte[0], file) {
        (1, FILE, Some(file)) => Ok(Message::File(LogFile::new(File::from(file), Form::Plain)?)),
        (1, END, None) => Ok(Message::End),
        _ => Err(std::io::ErrorKind::UnexpectedEof.into()),
    }
}
