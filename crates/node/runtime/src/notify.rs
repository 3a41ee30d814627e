//! Proxies systemd readiness notifications (sd_notify(3)). The runtime gives the container a separate
//! notification socket. When the container reports that it is ready, the runtime forwards the notification
//! and the container's PID to the original `NOTIFY_SOCKET`.

use std::{
    fs, io,
    os::{
        fd::AsFd,
        linux::net::SocketAddrExt,
        unix::{
            fs::{DirBuilderExt, PermissionsExt},
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::{Path, PathBuf},
};

use rustix::event::{PollFd, PollFlags, poll};

use crate::{
    error::{Context, Result},
    oci::{Mount, Spec},
};

/// Subdirectory of the state directory that is mounted at [`CONTAINER_DIR`].
const DIR: &str = "notify";

/// Name of the socket in [`DIR`].
const SOCKET: &str = "notify.sock";

/// Mount point in the container, the same as in runc.
const CONTAINER_DIR: &str = "/run/notify";

/// Maximum notification size in bytes.
const MAX_MESSAGE_LEN: usize = 4096;

/// Returns this process's `NOTIFY_SOCKET`, if it is set and not empty.
pub fn of_caller() -> Option<String> {
    std::env::var("NOTIFY_SOCKET").ok().filter(|path| !path.is_empty())
}

/// Creates a directory under `dir` for the notification socket. Updates `spec` to mount that directory in the
/// container and to set the `NOTIFY_SOCKET` environment variable.
///
/// # Errors
///
/// Fails if the directory already exists or cannot be created.
pub fn prepare(dir: &Path, spec: &mut Spec) -> Result<()> {
    let outside = dir.join(DIR);
    fs::DirBuilder::new().mode(0o755).create(&outside).context(|| format!("create {}", outside.display()))?;
    spec.mounts.push(Mount {
        destination: CONTAINER_DIR.to_owned(),
        kind: Some("bind".to_owned()),
        source: Some(outside.to_string_lossy().into_owned()),
        options: ["bind", "nosuid", "noexec", "nodev", "ro"].map(str::to_owned).to_vec(),
        ..Mount::default()
    });
    if let Some(process) = &mut spec.process {
        process.env.push(format!("NOTIFY_SOCKET={CONTAINER_DIR}/{SOCKET}"));
    }
    Ok(())
}

/// The socket that receives a container's readiness notification.
#[derive(Debug)]
pub struct Notify {
    socket: UnixDatagram,
    path: PathBuf,
    caller: String,
}

impl Notify {
    /// Binds the container's notify socket. Returns `None` if [`prepare`] was not called or `NOTIFY_SOCKET`
    /// is not set.
    ///
    /// # Errors
    ///
    /// Fails if the socket cannot be bound or its permissions cannot be set.
    pub fn listen(dir: &Path) -> Result<Option<Notify>> {
        let path = dir.join(DIR).join(SOCKET);
        let Some(caller) = of_caller() else { return Ok(None) };
        if !dir.join(DIR).is_dir() {
            return Ok(None);
        }
        let words = || format!("listen on {}", path.display());
        // Mode 0777 is safe because only the container and host root can access the directory.
        let bind = crate::start_socket::bind_datagram(&dir.join(DIR), SOCKET);
        let socket = UnixDatagram::from(bind.context(words)?);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).context(words)?;
        Ok(Some(Notify { socket, path, caller }))
    }

    /// Waits until the container reports that it is ready or exits. If the container is ready, notifies the
    /// service manager. The notification sets `MAINPID` to the container's PID, so that the service manager
    /// tracks the container after the runtime exits.
    ///
    /// # Errors
    ///
    /// Fails if the notification cannot be received or the caller's socket is unreachable.
    pub fn await_ready(self, pid: i32, pidfd: impl AsFd) -> Result<()> {
        let words = || format!("forward the readiness notification from process {pid} to {}", self.caller);
        if self.wait(pidfd.as_fd()).context(words)? {
            self.send(&format!("READY=1\nMAINPID={pid}\n")).context(words)?;
        }
        Ok(())
    }

    /// Reads one notification and forwards it if it contains `READY=1`. Returns whether the notification was
    /// forwarded.
    ///
    /// # Errors
    ///
    /// Fails if the notification cannot be received or the caller's socket is unreachable.
    pub fn forward(&self) -> io::Result<bool> {
        let ready = self.is_ready()?;
        if ready {
            self.send("READY=1\n")?;
        }
        Ok(ready)
    }

    /// Reads one notification and returns whether it contains `READY=1`. All other sd_notify(3) fields are
    /// discarded.
    fn is_ready(&self) -> io::Result<bool> {
        let mut buffer = [0_u8; MAX_MESSAGE_LEN];
        let length = self.socket.recv(&mut buffer)?;
        Ok(buffer[..length].split(|byte| *byte == b'\n').any(|line| line == b"READY=1"))
    }

    fn wait(&self, pidfd: std::os::fd::BorrowedFd<'_>) -> io::Result<bool> {
        loop {
            let mut fds =
                [PollFd::new(&self.socket, PollFlags::IN), PollFd::from_borrowed_fd(pidfd, PollFlags::IN)];
            match poll(&mut fds, None) {
                Err(rustix::io::Errno::INTR) => continue,
                other => other?,
            };
            let (said, ended) = (!fds[0].revents().is_empty(), !fds[1].revents().is_empty());
            if said {
                if self.is_ready()? {
                    return Ok(true);
                }
            } else if ended {
                return Ok(false);
            }
        }
    }

    fn send(&self, message: &str) -> io::Result<()> {
        let socket = UnixDatagram::unbound()?;
        // A leading @ denotes an abstract socket (sd_notify(3)).
        let address = match self.caller.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&self.caller)?,
        };
        socket.send_to_addr(message.as_bytes(), &address).map(drop)
    }
}

impl AsFd for Notify {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for Notify {
    fn drop(&mut self) {
        // The directory is removed with the container's state.
        let _ = fs::remove_file(&self.path);
    }
}
