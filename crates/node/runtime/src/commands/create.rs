//! `create`: creates a container that waits for `start`.

use std::{
    fs,
    io::Write,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
};

use gantry_linux::process::Child;
use lexopt::prelude::*;

use super::{Global, next, number, path, required};
use crate::{
    channel,
    error::{Context, Error, Result},
    inherited_fds::InheritedFds,
    launch::{self, CreatedContainer},
    notify, null,
    oci::Spec,
    plan::{Keyring, LaunchOptions, StartTrigger, Stdio},
    start_socket,
    state::{Owner, absolute},
};

/// The subcommand whose options are being parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// `create`, which always detaches.
    Create,
    /// `run`, which accepts additional options.
    Run,
}

/// Options of `create`, shared with `run`.
#[derive(Debug)]
pub struct Options {
    /// Absolute path of the bundle directory.
    pub bundle: PathBuf,
    /// File to write the init process's PID to.
    pub pid_file: Option<PathBuf>,
    /// Unix socket that receives the PTY master.
    pub console_socket: Option<PathBuf>,
    /// Unix socket that receives the init process's pidfd.
    pub pidfd_socket: Option<PathBuf>,
    /// Do not use pivot_root.
    pub no_pivot: bool,
    /// Number of file descriptors to pass to the container in addition to stdio.
    pub preserve_fds: u16,
    /// Whether to create a new session keyring.
    pub keyring: Keyring,
    /// Whether to return without waiting for the container to exit.
    pub detach: bool,
    /// Whether to keep the container after it exits.
    pub keep: bool,
    /// Container ID.
    pub id: String,
}

impl Options {
    /// Parses the arguments of `command`.
    pub fn parse(command: Command, mut parser: lexopt::Parser) -> Result<Options> {
        let mut options = Options {
            bundle: PathBuf::from("."),
            pid_file: None,
            console_socket: None,
            pidfd_socket: None,
            no_pivot: false,
            preserve_fds: 0,
            keyring: Keyring::New,
            // `create` never waits for the container.
            detach: command == Command::Create,
            keep: false,
            id: String::new(),
        };
        let mut id = None;
        while let Some(argument) = next(&mut parser)? {
            match argument {
                Short('b') | Long("bundle") => options.bundle = path(&mut parser)?,
                Long("pid-file") => options.pid_file = Some(path(&mut parser)?),
                Long("console-socket") => options.console_socket = Some(path(&mut parser)?),
                Long("no-pivot") => options.no_pivot = true,
                Long("no-new-keyring") => options.keyring = Keyring::Inherited,
                // A foreground run reaps only its direct child and leaves orphans to the host's init.
                Long("no-subreaper") if command == Command::Run => {}
                Long("pidfd-socket") => options.pidfd_socket = Some(path(&mut parser)?),
                Long("preserve-fds") => options.preserve_fds = number(&mut parser)?,
                Short('d') | Long("detach") if command == Command::Run => options.detach = true,
                Long("keep") if command == Command::Run => options.keep = true,
                Value(value) if id.is_none() => id = Some(value.to_string_lossy().into_owned()),
                other => return Err(Error::Usage(other.unexpected().to_string())),
            }
        }
        options.id = required(id, "ID")?;
        options.bundle = absolute(&options.bundle)?;
        Ok(options)
    }

    /// Selects the container's stdio mode and checks that it is consistent with `--console-socket`.
    pub fn stdio(&self, spec: &Spec) -> Result<Stdio> {
        let terminal = spec.process.as_ref().is_some_and(|process| process.terminal);
        if terminal && (self.detach && self.console_socket.is_none()) {
            return Err(Error::Usage(
                "a detached container with a terminal requires --console-socket".into(),
            ));
        }
        if !terminal && self.console_socket.is_some() {
            return Err(Error::Usage("--console-socket requires a container with a terminal".into()));
        }
        if terminal {
            return Ok(Stdio::Terminal);
        }
        null::shield_stdio()?;
        Ok(Stdio::Inherit)
    }

    /// Builds the launch options from the command-line options.
    pub fn launch_options(&self, global: &Global, spec: &Spec, gate: StartTrigger) -> Result<LaunchOptions> {
        Ok(LaunchOptions {
            overlay: None,
            stdio: self.stdio(spec)?,
            gate,
            console_size: None,
            inherited: InheritedFds::take(self.preserve_fds)?,
            keyring: self.keyring,
            no_pivot: self.no_pivot,
            outer_pid_namespace: None,
            manager: global.manager,
        })
    }

    /// Writes the PID file, sends the pidfd to `--pidfd-socket`, and sends the PTY master to
    /// `--console-socket`. Each step runs only if its option was given. If there is no console socket,
    /// returns the PTY master to the caller.
    pub fn publish(&self, child: &Child, terminal: Option<OwnedFd>) -> Result<Option<OwnedFd>> {
        if let Some(socket) = &self.pidfd_socket {
            send_pidfd(socket, child)?;
        }
        if let Some(file) = &self.pid_file {
            write_pid(file, child.pid)?;
        }
        match (&self.console_socket, terminal) {
            (Some(socket), Some(master)) => {
                send_console(socket, master)?;
                Ok(None)
            }
            (_, terminal) => Ok(terminal),
        }
    }
}

/// Loads the bundle's spec and sets up readiness forwarding if the caller has set `NOTIFY_SOCKET`.
pub fn configuration(global: &Global, options: &Options) -> Result<Spec> {
    let mut spec = Spec::load(&options.bundle)?;
    if notify::of_caller().is_some() {
        notify::prepare(&global.store.dir(&options.id), &mut spec)?;
    }
    Ok(spec)
}

/// Sends the child's pidfd over the Unix socket at `socket`.
pub fn send_pidfd(socket: &Path, child: &Child) -> Result<()> {
    let words = || format!("send the pidfd to socket {}", socket.display());
    let connection = start_socket::connect_path(socket).context(words)?;
    channel::send(connection.as_fd(), b"pidfd", Some(child.pidfd.as_fd())).context(words)
}

/// Writes a PID file atomically. The directory may be world-writable, like /tmp, so another user could have
/// placed a symlink there. The PID is therefore written to a newly created temporary file, which is then
/// renamed.
pub fn write_pid(file: &Path, pid: i32) -> Result<()> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let temporary = file.with_file_name(format!(".{name}.{}", std::process::id()));
    // Remove a stale file left by a killed process with the same PID.
    let _ = fs::remove_file(&temporary);
    let written = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(&temporary)
        .and_then(|mut file| file.write_all(pid.to_string().as_bytes()))
        .and_then(|()| fs::rename(&temporary, file));
    if written.is_err() {
        // Ignore cleanup errors so that the original error is reported.
        let _ = fs::remove_file(&temporary);
    }
    written.context(|| format!("write pid file {}", file.display()))
}

/// Sends a PTY master over the console socket.
pub fn send_console(socket: &Path, master: OwnedFd) -> Result<()> {
    let words = || format!("send the terminal to console socket {}", socket.display());
    let connection = start_socket::connect_path(socket).context(words)?;
    channel::send(connection.as_fd(), b"/dev/ptmx", Some(master.as_fd())).context(words)
}

/// Runs the `create` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let options = Options::parse(Command::Create, parser)?;
    global.store.reserve(&options.id)?;
    let dir = global.store.dir(&options.id);
    let prepared = configuration(global, &options).and_then(|spec| {
        let listener =
            start_socket::listen(&dir).context(|| format!("create the start socket of {}", options.id))?;
        let choices = options.launch_options(global, &spec, StartTrigger::Socket(listener))?;
        Ok((spec, choices))
    });
    let (spec, choices) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = global.store.remove(&options.id);
            return Err(error);
        }
    };
    let request = launch::Request {
        store: &global.store,
        id: &options.id,
        bundle: &options.bundle,
        spec,
        owner: Owner::Caller,
        choices,
    };
    let mut created: CreatedContainer = launch::create(request)?;
    match options.publish(&created.child, created.terminal.take()) {
        Ok(_) => Ok(0),
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = created.undo(&global.store);
            Err(error)
        }
    }
}
