//! The monitor's ends of a container's standard streams.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use gantry_linux::terminal;
use rustix::{
    fs::OFlags,
    io::Errno,
    pipe::{PipeFlags, pipe_with},
    pty::{OpenptFlags, ioctl_tiocgptpeer},
};

use super::frame::FrameKind;
use crate::{error, error::Context, null, plan::Stdio};

/// Bytes of buffered stdin at which the monitor stops reading from clients.
const INPUT_LIMIT: usize = 64 * 1024;

/// Buffered writer for the container's stdin.
#[derive(Debug, Default)]
pub struct Input {
    fd: Option<OwnedFd>,
    waiting: Vec<u8>,
    closing: bool,
    terminal: bool,
}

impl Input {
    /// Queues data, or discards it if stdin is closed.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.fd.is_some() && !self.closing {
            self.waiting.extend_from_slice(bytes);
            self.flush();
        }
    }

    /// Closes the container's stdin once the queued data has been written. Does nothing for a terminal,
    /// because its input cannot be closed separately from its output.
    pub fn close(&mut self) {
        if !self.terminal {
            self.closing = true;
            self.flush();
        }
    }

    /// Writes as much queued data as possible without blocking.
    pub fn flush(&mut self) {
        while let (Some(fd), false) = (&self.fd, self.waiting.is_empty()) {
            match rustix::io::write(fd, &self.waiting) {
                Ok(length) => drop(self.waiting.drain(..length)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                // The container has closed its stdin.
                Err(_) => {
                    self.fd = None;
                    self.waiting.clear();
                }
            }
        }
        if self.waiting.is_empty() {
            self.waiting = Vec::new();
            if self.closing {
                self.fd = None;
            }
        }
    }

    /// Returns the file descriptor to poll for writing, if data is queued.
    pub fn wants_to_write(&self) -> Option<BorrowedFd<'_>> {
        self.fd.as_ref().filter(|_| !self.waiting.is_empty()).map(AsFd::as_fd)
    }

    /// Returns whether the buffer is full, so that reading from clients must pause.
    pub fn is_full(&self) -> bool {
        self.waiting.len() >= INPUT_LIMIT
    }
}

/// The read end of the container's stdout or stderr.
#[derive(Debug)]
pub struct Output {
    /// Non-blocking pipe or PTY master.
    pub fd: OwnedFd,
    /// Frame type used for this stream's data.
    pub kind: FrameKind,
    /// Whether the stream has reached EOF.
    pub ended: bool,
}

/// The result of one read.
#[derive(Debug, PartialEq, Eq)]
pub enum Read {
    /// The number of bytes read.
    Data(usize),
    /// No data is available yet.
    Nothing,
    /// The stream has reached EOF.
    End,
}

impl Output {
    /// Performs one non-blocking read.
    pub fn read(&self, buffer: &mut [u8]) -> Read {
        match rustix::io::read(&self.fd, buffer) {
            Ok(0) => Read::End,
            Ok(length) => Read::Data(length),
            Err(Errno::AGAIN | Errno::INTR) => Read::Nothing,
            // A PTY master returns EIO once the last slave has been closed.
            Err(_) => Read::End,
        }
    }
}

/// The monitor's ends of all standard streams.
#[derive(Debug)]
pub struct Streams {
    /// The container's stdin.
    pub input: Input,
    /// The container's open output streams.
    pub outputs: Vec<Output>,
    /// PTY master, kept for resizing.
    pub terminal: Option<OwnedFd>,
    /// PTY slave, held by [`Streams::keep_terminal_open`].
    slave: Option<OwnedFd>,
}

fn nonblocking(fd: &OwnedFd) -> io::Result<()> {
    let flags = rustix::fs::fcntl_getfl(fd)?;
    Ok(rustix::fs::fcntl_setfl(fd, flags | OFlags::NONBLOCK)?)
}

impl Streams {
    /// Creates the stdio pipes. Returns the monitor's ends and the container's ends, in that order.
    pub fn pipes(open_stdin: bool) -> error::Result<(Streams, Stdio)> {
        let words = || "create pipes".to_owned();
        let (stdin, writer) = if open_stdin {
            let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).context(words)?;
            nonblocking(&writer).context(words)?;
            (reader, Some(writer))
        } else {
            (null::open(OFlags::RDONLY)?, None)
        };
        let (stdout_reader, stdout) = pipe_with(PipeFlags::CLOEXEC).context(words)?;
        let (stderr_reader, stderr) = pipe_with(PipeFlags::CLOEXEC).context(words)?;
        nonblocking(&stdout_reader).context(words)?;
        nonblocking(&stderr_reader).context(words)?;
        let outputs = vec![
            Output { fd: stdout_reader, kind: FrameKind::Stdout, ended: false },
            Output { fd: stderr_reader, kind: FrameKind::Stderr, ended: false },
        ];
        let input = Input { fd: writer, ..Input::default() };
        Ok((Streams { input, outputs, terminal: None, slave: None }, Stdio::Given([stdin, stdout, stderr])))
    }

    /// Creates empty streams, to be connected to a PTY later.
    pub fn without_pipes() -> Streams {
        Streams { input: Input::default(), outputs: Vec::new(), terminal: None, slave: None }
    }

    /// Connects the streams to the container's PTY master.
    pub fn join_terminal(&mut self, master: OwnedFd, open_stdin: bool) -> io::Result<()> {
        nonblocking(&master)?;
        if open_stdin {
            self.input = Input { fd: Some(master.try_clone()?), terminal: true, ..Input::default() };
        }
        self.outputs = vec![Output { fd: master.try_clone()?, kind: FrameKind::Stdout, ended: false }];
        self.terminal = Some(master);
        Ok(())
    }

    /// Keeps the terminal's output from ending when the container closes it. A container can reopen
    /// `/dev/console` at any time, as systemd does for each message.
    pub fn keep_terminal_open(&mut self) {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        // The terminal of an external runtime may not allow this, and is still usable until it is closed.
        self.slave = self.terminal.as_ref().and_then(|master| ioctl_tiocgptpeer(master, flags).ok());
    }

    /// Changes the terminal's size, if there is a terminal.
    pub fn resize(&self, rows: u16, columns: u16) {
        if let Some(terminal) = &self.terminal {
            // The PTY may already be closed.
            let _ = terminal::resize(terminal, rows, columns);
        }
    }
}
