//! Starting and monitoring helper processes from the daemon.

use crate::frame::{self, Control, ControlReply};
use crate::{Error, Identity, failed};
use parking_lot::Mutex;
use rustix::fd::BorrowedFd;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Timeout for a helper to start listening or to respond to a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between liveness probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The daemon's connection to one helper process.
#[derive(Debug)]
pub struct Supervisor {
    identity: Identity,
    command: Vec<OsString>,
    dir: PathBuf,
    stream: Mutex<Option<UnixStream>>,
}

impl Supervisor {
    /// Creates a supervisor for the helper that runs as `command --dir DIR`. Does not start the helper.
    pub fn new(identity: Identity, command: Vec<OsString>, dir: impl Into<PathBuf>) -> Self {
        Self { identity, command, dir: dir.into(), stream: Mutex::default() }
    }

    /// Connects to a running helper of the expected version, or starts a new helper. The `spawn` callback
    /// launches the process, so the caller can control details such as the helper's namespaces.
    ///
    /// # Errors
    ///
    /// Fails if the old socket cannot be removed, or if the helper cannot be spawned, exits, or does not
    /// listen within 3 seconds.
    pub fn start(&self, spawn: impl FnOnce(&mut Command) -> io::Result<Child>) -> Result<(), Error> {
        match self.reach() {
            Some((version, _)) if version == self.identity.version => return Ok(()),
            Some((version, pid)) => {
                let helper = self.identity.name;
                tracing::info!(
                    helper,
                    version,
                    pid,
                    "replacing the running helper process because its version differs from the expected \
                     version"
                );
                // If this request is lost, the old helper exits once it sees that its socket was replaced.
                self.end();
            }
            None => {}
        }
        // An unresponsive helper exits once it sees that its socket was removed.
        if let Err(error) = std::fs::remove_file(self.dir.join(self.identity.socket()))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(failed("remove the old socket")(error));
        }
        let mut child =
            self.command().and_then(|mut command| spawn(&mut command)).map_err(failed("start"))?;
        let begun = Instant::now();
        let answered = loop {
            // Accept any version: the executable may have been replaced since the daemon started, and a
            // mismatched helper is better than none.
            if self.reach().is_some() {
                break Ok(());
            }
            if let Ok(Some(status)) = child.try_wait() {
                break Err(failed("start")(io::Error::other(format!(
                    "the helper process exited ({status})"
                ))));
            }
            if begun.elapsed() > RESPONSE_TIMEOUT {
                break Err(failed("connect")(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for the helper process to start accepting connections",
                )));
            }
            std::thread::sleep(Duration::from_millis(2));
        };
        std::thread::spawn(move || child.wait());
        answered
    }

    fn command(&self) -> io::Result<Command> {
        let (program, args) = self.command.split_first().ok_or_else(|| io::Error::other("no command"))?;
        let log = std::fs::File::create(self.dir.join(self.identity.log()))?;
        let mut command = Command::new(program);
        command.args(args).arg("--dir").arg(&self.dir).current_dir("/");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        Ok(command)
    }

    /// If a helper is running, connects to it and returns its version and PID. A helper that does not respond
    /// is killed, because it may hold resources that the replacement helper needs.
    fn reach(&self) -> Option<(String, u32)> {
        let stream = UnixStream::connect(self.dir.join(self.identity.socket())).ok();
        let listener = stream.as_ref().and_then(|stream| rustix::net::sockopt::socket_peercred(stream).ok());
        *self.stream.lock() = stream;
        match self.ask(&Control::Hello, &[]) {
            Ok(ControlReply::Hello { version, pid }) => Some((version, pid)),
            _ => {
                if let Some(listener) = listener {
                    let helper = self.identity.name;
                    tracing::warn!(
                        helper,
                        pid = listener.pid.as_raw_nonzero(),
                        "killing an unresponsive helper process"
                    );
                    // The process may already have exited.
                    let _ = rustix::process::kill_process(listener.pid, rustix::process::Signal::KILL);
                }
                None
            }
        }
    }

    /// Connects to a running helper of any version and returns its PID.
    pub fn find(&self) -> Option<u32> {
        self.reach().map(|(_, pid)| pid)
    }

    /// Returns the PID of the running helper if its version differs from the expected version.
    /// [`Self::start`] replaces such a helper.
    pub fn find_outdated(&self) -> Option<u32> {
        self.reach().filter(|(version, _)| version != self.identity.version).map(|(_, pid)| pid)
    }

    /// Returns whether the helper responds on the current connection.
    pub fn is_alive(&self) -> bool {
        self.ask::<_, ControlReply>(&Control::Hello, &[]).is_ok()
    }

    /// Sends an exit request to the helper and disconnects. If the helper misses the request, it still exits
    /// later, when its directory is removed.
    pub fn end(&self) {
        let _ = self.ask::<_, ControlReply>(&Control::End, &[]);
        *self.stream.lock() = None;
    }

    /// Sends a request and waits for the reply.
    ///
    /// # Errors
    ///
    /// Fails if the helper is not connected, closes the connection, times out after 3 seconds or sends an
    /// invalid reply. The helper is then considered dead.
    pub fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        request: &Q,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<A> {
        let mut connection = self.stream.lock();
        let Some(stream) = &*connection else { return Err(io::ErrorKind::NotConnected.into()) };
        let talk = || -> io::Result<A> {
            stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
            stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
            frame::send(stream, request, fds)?;
            let (text, _) = frame::receive(stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok(serde_json::from_slice(&text)?)
        };
        let answer = talk();
        if answer.is_err() {
            // A late reply would be mistaken for the reply to the next request.
            *connection = None;
        }
        answer
    }
}

/// Starts a background thread that probes the helper and calls `restart` whenever a probe gets no response.
/// The thread runs until `owner` is dropped.
pub fn watch<O: Send + Sync + 'static>(
    owner: Weak<O>,
    supervisor: Arc<Supervisor>,
    restart: impl Fn(&O) + Send + 'static,
) {
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(PROBE_INTERVAL);
            let Some(owner) = owner.upgrade() else { return };
            if !supervisor.is_alive() {
                let helper = supervisor.identity.name;
                tracing::warn!(helper, "helper process is not responding; restarting it");
                restart(&owner);
            }
        }
    });
}
