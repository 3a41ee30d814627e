//! The monitor's event loop: creates the process, waits for the start command, relays I/O and reports the
//! exit status.
//!
//! ```text
//! create ──► created ──(start)──► running ──(exit)──► drained ──► exit.json ──► cleaned up ──► reported
//!   │           └──(EOF on stdin)──► rolled back
//!   └──► failed
//! ```

use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use gantry_linux::process::{self, SignalFd, Termination};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Mode, OFlags},
    net::{SocketFlags, SocketType},
    process::{Pid, Signal, WaitOptions},
};

use super::{
    ATTACH_SOCKET, CONFIG_FILE, EXIT_FILE, ExitStatus, Failure, MonitorConfig, OOM_SCORE, Report,
    clients::{ClientId, Clients},
    frame::{self, FrameKind, Subscription},
    log::Log,
    report::{CONFIGURED, START_COMMAND},
    stdio::{Read, Streams},
    target::{self, Target},
    watchdog::Watchdog,
};
use crate::{
    atomic_file, clock,
    error::{Context, Error, LEASE_EXPIRED, Result},
    init, start_socket,
};

/// Size of the read buffer in bytes.
const CHUNK: usize = 16 * 1024;

/// Maximum number of bytes to read from an output stream after the process exits. The value is the most that
/// a pipe can hold (see `pipe-max-size` in pipe(7)).
const MAX_DRAIN_BYTES: usize = 1 << 20;

/// How long to keep reading output from an exec's background processes after the exec has exited. Matches
/// dockerd.
const EXEC_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the monitor's configuration exists at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// `monitor.json` has already been written.
    Configured,
    /// The monitor starts before its configuration is ready. After writing `monitor.json`, the engine
    /// notifies the monitor on stdin.
    Early,
}

/// Runs the monitor configured in `dir` and returns its exit code.
pub fn run(dir: &Path, start: Start) -> Result<i32> {
    // Fails harmlessly if this process is already a group leader.
    let _ = rustix::process::setsid();
    process::become_subreaper().context(|| "become a subreaper".to_owned())?;
    // Block these signals rather than ignore them, because external runtimes would pass SIG_IGN on to the
    // container.
    let signals = SignalFd::new(&[libc::SIGCHLD, libc::SIGHUP, libc::SIGINT, libc::SIGTERM])
        .context(|| "set up signal handling".to_owned())?;
    let listener = listen(dir)?;
    if start == Start::Early && read_line() != CONFIGURED.as_bytes() {
        // The engine canceled the operation or exited.
        return Ok(0);
    }
    let config = read_config(dir)?;
    let made = target::make(&config, dir);
    let (target, streams, watchdog) = match made {
        Ok(made) => made,
        Err(error) => {
            report(&Report::Failed(Failure::from(&error)));
            return Ok(1);
        }
    };
    // The container already has its own score. Lowering ours requires privileges, so ignore failures.
    let _ = init::set_oom_score(std::process::id().cast_signed(), OOM_SCORE);
    // Without a connected engine, this file is the only record of the exit. If it fails now, it may work
    // then.
    let _ = atomic_file::reserve(&dir.join(EXIT_FILE));
    report(&Report::Created { pid: target.pid() });
    let log = Log::open(&config);
    let started_at = String::new();
    let mut monitor = Monitor {
        dir: dir.to_owned(),
        watchdog,
        config,
        signals,
        listener,
        target,
        streams,
        log,
        clients: Clients::default(),
        stdin_owner: None,
        phase: Phase::Created,
        ended: None,
        drain_deadline: None,
        started_at,
        buffer: vec![0; CHUNK],
    };
    process::trim_heap();
    monitor.serve()
}

fn read_config(dir: &Path) -> Result<MonitorConfig> {
    let path = dir.join(CONFIG_FILE);
    let bytes = std::fs::read(&path).context(|| format!("read {}", path.display()))?;
    serde_json::from_slice(&bytes).map_err(|source| Error::State { path, source })
}

/// Reads one command from the engine on stdin. Returns an empty buffer at EOF. One read is enough, because
/// the engine waits for a reply before sending more.
fn read_line() -> Vec<u8> {
    let mut buffer = [0_u8; 64];
    let length = rustix::io::read(rustix::stdio::stdin(), &mut buffer).unwrap_or(0);
    buffer[..length].to_vec()
}

fn listen(dir: &Path) -> Result<OwnedFd> {
    // Remove a stale socket left by a killed monitor.
    let _ = std::fs::remove_file(dir.join(ATTACH_SOCKET));
    let umask = rustix::process::umask(Mode::from_raw_mode(0o177));
    let listener = start_socket::listen_in(dir, ATTACH_SOCKET, SocketType::STREAM, SocketFlags::NONBLOCK);
    rustix::process::umask(umask);
    listener.context(|| format!("listen on {}", dir.join(ATTACH_SOCKET).display()))
}

fn report(report: &Report) {
    let line = report.to_line();
    let mut rest = line.as_bytes();
    // Ignore write errors: a restarted engine reads exit.json instead.
    while let Ok(length @ 1..) = rustix::io::write(rustix::stdio::stdout(), rest) {
        rest = &rest[length..];
        if rest.is_empty() {
            return;
        }
    }
}

/// Redirects stdin and stdout to /dev/null so that the engine sees EOF.
fn leave_engine() {
    if let Ok(null) = rustix::fs::open("/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()) {
        for number in 0..2 {
            // On failure, the pipe merely stays open.
            let _ = process::place_fd(null.as_fd(), number);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Created,
    Running,
    /// The container was killed because the lease expired.
    Fenced,
}

/// The source of a poll event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Signals,
    Listener,
    Commands,
    Watchdog,
    Input,
    Output(usize),
    Client(ClientId),
}

struct Monitor {
    dir: PathBuf,
    config: MonitorConfig,
    watchdog: Option<Watchdog>,
    signals: SignalFd,
    listener: OwnedFd,
    target: Target,
    streams: Streams,
    log: Option<Log>,
    clients: Clients,
    /// The first client that sent standard input.
    stdin_owner: Option<ClientId>,
    phase: Phase,
    ended: Option<Termination>,
    /// Deadline for reading output from child processes that outlive an exec process.
    drain_deadline: Option<Instant>,
    started_at: String,
    buffer: Vec<u8>,
}

impl Monitor {
    fn serve(&mut self) -> Result<i32> {
        loop {
            let pause = [
                self.clients.give_up_slow(Instant::now()),
                self.drain_time_left(),
                self.log.as_mut().and_then(Log::watch),
            ];
            let pause = pause.into_iter().flatten().min();
            self.forget_gone();
            for (source, flags) in self.wait(pause)? {
                if let Some(code) = self.handle_event(source, flags)? {
                    return Ok(code);
                }
            }
            self.forget_gone();
            if let Some(ended) = self.ended
                && !self.is_draining()
            {
                self.finish(ended);
                return Ok(0);
            }
        }
    }

    /// Kills the container if the watchdog has fired. The watchdog does so too, unless it was killed itself.
    fn check_watchdog(&mut self) {
        if self.phase != Phase::Running || !self.watchdog.as_ref().is_some_and(Watchdog::has_fired) {
            return;
        }
        self.phase = Phase::Fenced;
        if self.ended.is_none() {
            // The process has not been reaped, so its PID cannot have been reused.
            let _ =
                Pid::from_raw(self.target.pid()).map(|pid| rustix::process::kill_process(pid, Signal::KILL));
        }
    }

    /// Returns whether to keep reading output after an exec's main process has exited. Child processes
    /// started with `program &` or `> >(tee log)` can briefly outlive their shell and write more output.
    /// Always `false` for a container, because all of a container's processes die when init exits.
    fn is_draining(&mut self) -> bool {
        if !self.target.is_exec() || self.streams.outputs.is_empty() {
            return false;
        }
        let now = Instant::now();
        now < *self.drain_deadline.get_or_insert(now + EXEC_DRAIN_TIMEOUT)
    }

    fn drain_time_left(&self) -> Option<Duration> {
        self.drain_deadline.map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Waits for events.
    fn wait(&self, pause: Option<Duration>) -> Result<Vec<(Source, PollFlags)>> {
        let mut watch = Watch::default();
        watch.add(Source::Signals, self.signals.as_fd(), PollFlags::IN);
        watch.add(Source::Listener, self.listener.as_fd(), PollFlags::IN);
        if self.phase == Phase::Created {
            watch.add(Source::Commands, rustix::stdio::stdin(), PollFlags::IN);
        }
        if let (Phase::Running, Some(watchdog)) = (self.phase, &self.watchdog) {
            watch.add(Source::Watchdog, watchdog.as_fd(), PollFlags::IN);
        }
        if !self.clients.hold_output() && !self.log.as_ref().is_some_and(Log::holds_output) {
            for (index, output) in self.streams.outputs.iter().enumerate() {
                watch.add(Source::Output(index), output.fd.as_fd(), PollFlags::IN);
            }
        }
        if let Some(fd) = self.streams.input.wants_to_write() {
            watch.add(Source::Input, fd, PollFlags::OUT);
        }
        for client in self.clients.iter() {
            let mut flags = PollFlags::empty();
            if !client.ended && !self.streams.input.is_full() {
                flags |= PollFlags::IN;
            }
            if client.has_waiting() {
                flags |= PollFlags::OUT;
            }
            watch.add(Source::Client(client.id), client.fd(), flags);
        }
        watch.wait(pause).context(|| "wait for events".to_owned())
    }

    /// Handles one event. Returns an exit code if the monitor should exit.
    fn handle_event(&mut self, source: Source, flags: PollFlags) -> Result<Option<i32>> {
        match source {
            Source::Signals => self.reap()?,
            Source::Listener => self.clients.accept(self.listener.as_fd()),
            Source::Commands => return self.read_start_command(),
            Source::Watchdog => self.check_watchdog(),
            Source::Input => self.streams.input.flush(),
            Source::Output(index) => {
                if self.pass_output(index) == Read::End {
                    // Defer removal until all events in this batch are handled, so that indices stay valid.
                    self.streams.outputs[index].ended = true;
                }
            }
            Source::Client(id) => {
                let hung_up = flags.intersects(PollFlags::HUP | PollFlags::ERR);
                if let Some(client) =
                    self.clients.iter_mut().find(|client| client.id == id && client.ended && hung_up)
                {
                    client.hang_up();
                }
                self.read_client(id);
            }
        }
        Ok(None)
    }

    /// Reaps all exited children, including orphans adopted as subreaper, and records the target's exit
    /// status.
    fn reap(&mut self) -> Result<()> {
        while let Some(signal) = self.signals.next().context(|| "read signals".to_owned())? {
            if signal != libc::SIGCHLD {
                continue;
            }
            while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
                if pid.as_raw_nonzero().get() != self.target.pid() {
                    continue;
                }
                if status.signaled() {
                    self.target.after_signal();
                }
                let exited = status.exit_status().map(Termination::Exited);
                self.ended = self.ended.or(exited).or(status.terminating_signal().map(Termination::Signaled));
            }
        }
        Ok(())
    }

    /// Reads the start command and starts the process. On EOF or any other input, kills the process and
    /// cleans up.
    fn read_start_command(&mut self) -> Result<Option<i32>> {
        if !read_line().starts_with(START_COMMAND.as_bytes()) {
            self.target.kill();
            self.target.clean_up()?;
            return Ok(Some(0));
        }
        self.read_all_clients();
        self.started_at = clock::now();
        let armed = self.watchdog.as_mut().map_or(Ok(()), Watchdog::arm);
        let started = armed.and_then(|()| self.target.start(&mut self.streams, &self.config));
        match started {
            Ok(()) => {
                let pid = self.target.is_exec().then(|| self.target.pid());
                report(&Report::Started { pid });
                leave_engine();
                self.phase = Phase::Running;
                process::trim_heap();
                Ok(None)
            }
            Err(error) => {
                self.fail_start(&error);
                Ok(Some(1))
            }
        }
    }

    /// Accepts pending attach clients and handles the frames they have sent. Called just before the process
    /// starts and again when the process exits. A client whose subscription was still unread would otherwise
    /// miss output or the exit status.
    fn read_all_clients(&mut self) {
        self.clients.accept(self.listener.as_fd());
        let ids: Vec<ClientId> = self.clients.iter().map(|client| client.id).collect();
        ids.into_iter().for_each(|id| self.read_client(id));
    }

    fn fail_start(&mut self, error: &Error) {
        self.target.kill();
        let cleaned = self.target.clean_up();
        if let Some(mut log) = self.log.take() {
            log.finish();
        }
        let mut message = gantry_model::error::chain(&error);
        if let Err(second) = cleaned {
            message.push_str("; ");
            message.push_str(&gantry_model::error::chain(&second));
        }
        let status = ExitStatus {
            exit_code: error.exit_code(),
            signal: None,
            oom_killed: false,
            started_at: self.started_at.clone(),
            finished_at: clock::now(),
            dropped_log_lines: 0,
            unreported_log_lines: 0,
            error: Some(message.clone()),
            lease_expired: matches!(error, Error::LeaseExpired),
        };
        self.remember(&status);
        report(&Report::Failed(Failure { message, ..Failure::from(error) }));
        self.report_exit(&status);
    }

    /// Reads once from an output stream and forwards the data to the log and clients.
    fn pass_output(&mut self, index: usize) -> Read {
        let mut buffer = std::mem::take(&mut self.buffer);
        let output = &self.streams.outputs[index];
        let (read, kind) = (output.read(&mut buffer), output.kind);
        if let Read::Data(length) = read {
            // Write to the log first, because log output must not be lost.
            if let Some(log) = &mut self.log {
                log.write(kind, &buffer[..length]);
            }
            self.clients.broadcast(kind, &buffer[..length]);
        }
        self.buffer = buffer;
        read
    }

    fn read_client(&mut self, id: ClientId) {
        let Some(client) = self.clients.iter_mut().find(|client| client.id == id) else { return };
        client.flush();
        let frames = client.receive();
        // A half-close ends the client's stdin, but the client still receives output.
        let ended = client.ended;
        for frame in frames {
            match frame.kind {
                FrameKind::Stdin => {
                    self.stdin_owner.get_or_insert(id);
                    self.streams.input.push(&frame.payload);
                }
                FrameKind::CloseStdin => self.streams.input.close(),
                FrameKind::Resize => {
                    if let Some((rows, columns)) = frame::decode_resize(&frame.payload) {
                        self.streams.resize(rows, columns);
                    }
                }
                FrameKind::Subscribe => {
                    let wanted = Subscription(frame.payload.first().copied().unwrap_or(0));
                    if wanted.has(Subscription::REOPEN_LOG) {
                        self.log.iter_mut().for_each(Log::reopen);
                        return drop(self.clients.take(id));
                    }
                    if wanted.has(Subscription::LOG) {
                        return self.hand_to_log(id);
                    }
                    if let Some(client) = self.clients.iter_mut().find(|client| client.id == id) {
                        client.subscribe(wanted);
                    }
                }
                FrameKind::Stdout | FrameKind::Stderr | FrameKind::Exit => {}
            }
        }
        if ended {
            self.input_ended(id);
            if let Some(client) = self.clients.iter_mut().find(|client| client.id == id) {
                client.leave_if_idle();
            }
        }
    }

    /// Turns an attach client into a log follower. Closes the connection if there is no log.
    fn hand_to_log(&mut self, id: ClientId) {
        if let (Some(socket), Some(log)) = (self.clients.take(id), &mut self.log) {
            log.follow(socket);
        }
    }

    fn input_ended(&mut self, id: ClientId) {
        if self.config.stdin_once && self.stdin_owner == Some(id) {
            self.streams.input.close();
        }
    }

    fn forget_gone(&mut self) {
        for id in self.clients.forget_gone() {
            self.input_ended(id);
        }
        self.streams.outputs.retain(|output| !output.ended);
    }

    /// Drains the output, saves the exit status, cleans up and notifies clients.
    fn finish(&mut self, ended: Termination) {
        self.check_watchdog();
        // A container's processes die with init, so their output is already in the pipes. Bound the drain,
        // because a survivor (in a shared PID namespace, or started by an exec) could write forever.
        for index in 0..self.streams.outputs.len() {
            let mut left = MAX_DRAIN_BYTES;
            while left > 0
                && let Read::Data(length) = self.pass_output(index)
            {
                left = left.saturating_sub(length);
            }
        }
        if let Some(log) = &mut self.log {
            log.finish();
        }
        let (dropped_log_lines, unreported_log_lines) =
            self.log.take().map_or((0, 0), |log| (log.dropped(), log.unreported_drops()));
        let lease_expired = self.phase == Phase::Fenced && ended.signal().is_some();
        let mut status = ExitStatus {
            exit_code: ended.exit_code(),
            signal: ended.signal(),
            oom_killed: self.target.oom_killed(),
            started_at: self.started_at.clone(),
            finished_at: clock::now(),
            dropped_log_lines,
            unreported_log_lines,
            error: lease_expired.then(|| LEASE_EXPIRED.to_owned()),
            lease_expired,
        };
        self.remember(&status);
        if let Err(error) = self.target.clean_up() {
            status.error = Some(gantry_model::error::chain(&error));
            self.remember(&status);
        }
        if self.phase == Phase::Created {
            let reason = format!(
                "the init process exited with code {} before the container was started",
                status.exit_code
            );
            report(&Report::Failed(Failure::new(reason, 125)));
        }
        self.report_exit(&status);
    }

    fn remember(&self, status: &ExitStatus) {
        let path = self.dir.join(EXIT_FILE);
        let written = serde_json::to_vec(status).map_err(std::io::Error::from);
        // A connected engine persists the exit status itself, so the fsync can be skipped.
        let is_heard = self.clients.iter().next().is_some();
        let write = if is_heard { atomic_file::write } else { gantry_linux::file::replace_durably };
        if let Err(error) = written.and_then(|bytes| write(&path, &bytes)) {
            // Clients still receive the exit frame. The error can only be logged to monitor.log.
            crate::log::to_stderr(&format!("failed to write {}: {error}", path.display()));
        }
    }

    fn report_exit(&mut self, status: &ExitStatus) {
        // Reject new connections, but accept those already queued, since they also expect the exit frame.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
        self.read_all_clients();
        let payload = serde_json::to_vec(status).unwrap_or_default();
        self.clients.broadcast(FrameKind::Exit, &payload);
        // If poll fails, there is no way to keep waiting.
        let _ = self.clients.flush_all();
    }
}

/// A poll set that tags each file descriptor with its source.
#[derive(Default)]
struct Watch<'a> {
    sources: Vec<Source>,
    fds: Vec<PollFd<'a>>,
}

impl<'a> Watch<'a> {
    fn add(&mut self, source: Source, fd: BorrowedFd<'a>, flags: PollFlags) {
        self.sources.push(source);
        self.fds.push(PollFd::from_borrowed_fd(fd, flags));
    }

    fn wait(mut self, pause: Option<Duration>) -> std::io::Result<Vec<(Source, PollFlags)>> {
        let timeout = pause.map(|pause| Timespec {
            tv_sec: i64::try_from(pause.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: i64::from(pause.subsec_nanos()),
        });
        match poll(&mut self.fds, timeout.as_ref()) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }
        let ready = self.sources.into_iter().zip(&self.fds).filter(|(_, fd)| !fd.revents().is_empty());
        Ok(ready.map(|(source, fd)| (source, fd.revents())).collect())
    }
}
