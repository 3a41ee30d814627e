//! Foreground mode: forwards signals to a container process, relays its terminal and waits for it to exit.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use gantry_linux::{
    process::{self, Child, SignalFd, Termination, WaitMode},
    terminal,
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    termios::{self, OptionalActions, OutputModes, Termios},
};

use crate::{
    error::{Context, Error, Result},
    notify::Notify,
};

/// Signals that are not forwarded to the container:
///
/// - Signals that cannot be caught.
/// - Synchronous faults, such as `SIGSEGV`.
/// - Job control signals.
/// - Signals about the runtime's own child processes and sockets.
/// - Signals 32 and 33, which libc reserves.
const UNFORWARDED_SIGNALS: [i32; 17] = [
    libc::SIGKILL,
    libc::SIGSTOP,
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGTRAP,
    libc::SIGABRT,
    libc::SIGSYS,
    libc::SIGTSTP,
    libc::SIGTTIN,
    libc::SIGTTOU,
    libc::SIGCHLD,
    libc::SIGPIPE,
    libc::SIGURG,
    32,
    33,
];

/// Redirects the forwarded signals to a signalfd. Call this before starting the process so that no signal is
/// lost.
///
/// # Errors
///
/// Fails if the signals cannot be blocked or the signalfd cannot be created.
pub fn take_signals() -> Result<SignalFd> {
    let passed_on: Vec<i32> = (1..=64).filter(|signal| !UNFORWARDED_SIGNALS.contains(signal)).collect();
    SignalFd::new(&passed_on).context(|| "set up signal handling".to_owned())
}

/// Disables the PTY's translation of `\n` to `\r\n` if stdout is not a terminal. Call this before the process
/// writes any output.
///
/// # Errors
///
/// Fails if the terminal attributes cannot be read or set.
pub fn plain_lines(master: &OwnedFd) -> Result<()> {
    if termios::isatty(rustix::stdio::stdout()) {
        return Ok(());
    }
    let words = || "set up the terminal".to_owned();
    let mut modes = termios::tcgetattr(master).context(words)?;
    modes.output_modes.remove(OutputModes::ONLCR);
    termios::tcsetattr(master, OptionalActions::Now, &modes).context(words)
}

/// Forwards signals, terminal I/O and readiness notifications until `child` exits, and returns its exit
/// status.
///
/// # Errors
///
/// Fails if the terminal cannot be configured, polling fails, or the child has already been reaped.
pub fn supervise(
    child: &Child,
    signals: &SignalFd,
    master: Option<OwnedFd>,
    notify: Option<Notify>,
) -> Result<Termination> {
    let relay = master.map(Relay::new).transpose().context(|| "set up the terminal".to_owned())?;
    let ended = watch(child, signals, relay, notify).context(|| format!("watch process {}", child.pid))?;
    ended.ok_or(Error::ChildGone { during: "execution", how: "already reaped".into() })
}

/// The source of a poll wakeup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Signal,
    End,
    Notified,
    /// Stdin, stdout or the container's PTY is ready.
    Terminal,
}

fn watch(
    child: &Child,
    signals: &SignalFd,
    mut relay: Option<Relay>,
    mut notify: Option<Notify>,
) -> io::Result<Option<Termination>> {
    let mut ended = false;
    loop {
        if ended && relay.as_ref().is_none_or(Relay::is_drained) {
            return process::wait(child.pid, WaitMode::Block);
        }
        for event in wait(child, signals, ended, relay.as_ref(), notify.as_ref())? {
            match (event, &mut relay) {
                (Event::Signal, relay) => {
                    while let Some(signal) = signals.next()? {
                        pass_on(signal, child, relay.as_ref());
                    }
                }
                (Event::End, relay) => {
                    ended = true;
                    if let Some(relay) = relay {
                        relay.close_input();
                    }
                }
                (Event::Notified, _) => notify = notify.filter(|notify| !notify.forward().unwrap_or(true)),
                (Event::Terminal, Some(relay)) => relay.go_on(),
                (Event::Terminal, None) => {}
            }
        }
    }
}

/// Blocks until a file descriptor is ready. Returns no events if interrupted.
fn wait(
    child: &Child,
    signals: &SignalFd,
    ended: bool,
    relay: Option<&Relay>,
    notify: Option<&Notify>,
) -> io::Result<Vec<Event>> {
    let (stdin, stdout) = (rustix::stdio::stdin(), rustix::stdio::stdout());
    let mut fds = vec![(Event::Signal, PollFd::new(signals, PollFlags::IN))];
    if !ended {
        fds.push((Event::End, PollFd::new(&child.pidfd, PollFlags::IN)));
    }
    if let Some(notify) = notify {
        fds.push((Event::Notified, PollFd::new(notify, PollFlags::IN)));
    }
    if let Some(relay) = relay {
        let mut of_master = PollFlags::empty();
        of_master.set(PollFlags::IN, relay.output.wants());
        of_master.set(PollFlags::OUT, relay.input.has());
        // poll reports a hangup even when no events are requested, which would cause a busy loop.
        if !of_master.is_empty() {
            fds.push((Event::Terminal, PollFd::new(&relay.master, of_master)));
        }
        if relay.input.wants() {
            fds.push((Event::Terminal, PollFd::new(&stdin, PollFlags::IN)));
        }
        if relay.output.has() {
            fds.push((Event::Terminal, PollFd::new(&stdout, PollFlags::OUT)));
        }
    }
    let (events, mut fds): (Vec<Event>, Vec<PollFd<'_>>) = fds.into_iter().unzip();
    match poll(&mut fds, None) {
        Err(rustix::io::Errno::INTR) => return Ok(Vec::new()),
        other => other?,
    };
    Ok(events
        .into_iter()
        .zip(&fds)
        .filter(|(_, fd)| !fd.revents().is_empty())
        .map(|(event, _)| event)
        .collect())
}

fn pass_on(signal: i32, child: &Child, relay: Option<&Relay>) {
    match relay {
        // Resizing the PTY sends SIGWINCH to its foreground process group.
        Some(relay) if signal == libc::SIGWINCH => relay.follow_size(),
        // The process may have already exited.
        _ => drop(process::signal(child.pidfd.as_fd(), signal)),
    }
}

/// Buffered data and EOF state for one direction of the terminal relay.
struct Stream {
    waiting: Vec<u8>,
    open: bool,
}

impl Stream {
    fn new() -> Stream {
        Stream { waiting: Vec::new(), open: true }
    }

    /// Returns whether there is buffered data to write.
    fn has(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether the stream is ready for more input.
    fn wants(&self) -> bool {
        self.open && self.waiting.is_empty()
    }

    /// Reads from `from` once. A read error is treated as EOF, because a PTY master returns an error when the
    /// other end has been closed.
    fn read(&mut self, from: BorrowedFd<'_>) {
        let mut buffer = [0_u8; 16 * 1024];
        match rustix::io::read(from, &mut buffer) {
            Ok(0) => self.open = false,
            Ok(length) => self.waiting.extend(&buffer[..length]),
            Err(rustix::io::Errno::INTR | rustix::io::Errno::AGAIN) => {}
            Err(_) => self.open = false,
        }
    }

    /// Writes buffered data to `to` once. The write is limited to `PIPE_BUF` bytes, because a pipe that polls
    /// as writable accepts that much without blocking (pipe(7)).
    fn write(&mut self, to: BorrowedFd<'_>) -> rustix::io::Result<()> {
        let next = &self.waiting[..self.waiting.len().min(4096)];
        match rustix::io::write(to, next) {
            Ok(written) => {
                self.waiting.drain(..written);
                Ok(())
            }
            Err(rustix::io::Errno::INTR | rustix::io::Errno::AGAIN) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Returns whether `fd` is ready for `flags` or has been hung up, without blocking.
fn is_ready(fd: BorrowedFd<'_>, flags: PollFlags) -> bool {
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    poll(&mut [PollFd::from_borrowed_fd(fd, flags)], Some(&now)).is_ok_and(|count| count > 0)
}

/// Relays data between stdio and the container's PTY, keeping the local terminal in raw mode.
///
/// A container process may stop reading input until its output has been consumed. To avoid a deadlock in that
/// case, input and output are relayed independently.
struct Relay {
    master: OwnedFd,
    before: Option<Termios>,
    input: Stream,
    output: Stream,
}

impl Relay {
    fn new(master: OwnedFd) -> io::Result<Relay> {
        // Non-blocking mode is safe because no other process has the master open.
        rustix::io::ioctl_fionbio(&master, true)?;
        let stdin = rustix::stdio::stdin();
        let before = termios::isatty(stdin).then(|| termios::tcgetattr(stdin)).transpose()?;
        if let Some(before) = &before {
            let mut raw = before.clone();
            raw.make_raw();
            termios::tcsetattr(stdin, OptionalActions::Now, &raw)?;
        }
        let relay = Relay { master, before, input: Stream::new(), output: Stream::new() };
        relay.follow_size();
        Ok(relay)
    }

    /// Copies data in both directions without blocking.
    fn go_on(&mut self) {
        let (stdin, stdout) = (rustix::stdio::stdin(), rustix::stdio::stdout());
        if self.output.wants() && is_ready(self.master.as_fd(), PollFlags::IN) {
            self.output.read(self.master.as_fd());
        }
        if self.output.has() && is_ready(stdout, PollFlags::OUT) && self.output.write(stdout).is_err() {
            // Stdout is closed. Discard the output so that the container does not block.
            self.output.waiting.clear();
        }
        if self.input.wants() && is_ready(stdin, PollFlags::IN) {
            self.input.read(stdin);
        }
        if self.input.has() && self.input.write(self.master.as_fd()).is_err() {
            self.close_input();
        }
    }

    fn close_input(&mut self) {
        self.input.open = false;
        self.input.waiting.clear();
    }

    /// Returns whether the container's output has reached EOF and been fully forwarded.
    fn is_drained(&self) -> bool {
        !self.output.open && !self.output.has()
    }

    fn follow_size(&self) {
        if let Ok(size) = termios::tcgetwinsize(rustix::stdio::stdin()) {
            // The PTY may already be closed.
            let _ = terminal::resize(&self.master, size.ws_row, size.ws_col);
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            // The terminal may already be closed.
            let _ = termios::tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, before);
        }
    }
}
