//! The daemon's side.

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

/// How long a helper may take to listen, and to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often it is asked whether it is there.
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
    /// A helper that `command` starts, with `--dir DIR` appended. Nothing is started yet.
    pub fn new(identity: Identity, command: Vec<OsString>, dir: impl Into<PathBuf>) -> Self {
        Self { identity, command, dir: dir.into(), stream: Mutex::default() }
    }

    /// Connects to a running process of this version, or starts one. `spawn` carries out the command, and decides
    /// for example in which namespace.
    pub fn start(&self, spawn: impl FnOnce(&mut Command) -> io::Result<Child>) -> Result<(), Error> {
        match self.reach() {
            Some((version, _)) if version == self.identity.version => return Ok(()),
            Some((version, pid)) => {
                let helper = self.identity.name;
                tracing::info!(helper, version, pid, "replacing a helper process of another version");
                // It ends because of this request, or at the latest when it finds another socket in place of its
                // own.
                self.end();
            }
            None => {}
        }
        // A process that hangs ends when it notices that its socket is gone.
        if let Err(error) = std::fs::remove_file(self.dir.join(self.identity.socket()))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(failed("remove its old socket")(error));
        }
        let mut child =
            self.command().and_then(|mut command| spawn(&mut command)).map_err(failed("start"))?;
        let begun = Instant::now();
        let answered = loop {
            // If the executable was replaced since this daemon began, the process has another version. It is
            // better than none.
            if self.reach().is_some() {
                break Ok(());
            }
            if let Ok(Some(status)) = child.try_wait() {
                break Err(failed("start")(io::Error::other(format!("it ended with {status}"))));
            }
            if begun.elapsed() > RESPONSE_TIMEOUT {
                break Err(failed("connect")(io::Error::new(io::ErrorKind::TimedOut, "it does not listen")));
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

    /// Connects to the process that listens, if there is one. Returns its version and id. Kills one that does not
    /// answer, because it may still hold what its successor needs.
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
                        "killing a helper process that hangs"
                    );
                    // It may have ended meanwhile.
                    let _ = rustix::process::kill_process(listener.pid, rustix::process::Signal::KILL);
                }
                None
            }
        }
    }

    /// Connects to a running process of any version. Returns its id.
    pub fn find(&self) -> Option<u32> {
        self.reach().map(|(_, pid)| pid)
    }

    /// Returns the id of a running process that [`Self::start`] would replace.
    pub fn find_outdated(&self) -> Option<u32> {
        self.reach().filter(|(version, _)| version != self.identity.version).map(|(_, pid)| pid)
    }

    /// Whether the process answers.
    pub fn is_alive(&self) -> bool {
        self.ask::<_, ControlReply>(&Control::Hello, &[]).is_ok()
    }

    /// Ends the process. One that does not answer ends when its folder is removed.
    pub fn end(&self) {
        let _ = self.ask::<_, ControlReply>(&Control::End, &[]);
        *self.stream.lock() = None;
    }

    /// Sends a request and waits for the reply. After an error the process counts as dead.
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
            // A late answer would be mistaken for the answer to the next request.
            *connection = None;
        }
        answer
    }
}

/// Watches a helper as long as `owner` exists, and calls `restart` when it does not answer.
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
                tracing::warn!(helper, "a helper process does not answer; starting it again");
                restart(&owner);
            }
        }
    });
}
