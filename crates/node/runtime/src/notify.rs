//! Forwards the readiness protocol of systemd (sd_notify(3)). The container gets a socket of its own. The
//! process that started the runtime with NOTIFY_SOCKET learns when the container is ready, and which process
//! it is.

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

/// Folder beside the state of a container, which the container sees as [`CONTAINER_DIR`].
const DIR: &str = "notify";

/// Name of the socket in it.
const SOCKET: &str = "notify.sock";

/// Where the container sees the folder, as with runc.
const CONTAINER_DIR: &str = "/run/notify";

/// Longest message that is read. Everything after READY=1 is ignored.
const MAX_MESSAGE_LEN: usize = 4096;

/// NOTIFY_SOCKET of this process.
pub fn of_caller() -> Option<String> {
    std::env::var("NOTIFY_SOCKET").ok().filter(|path| !path.is_empty())
}

/// Makes the folder of a new container, and shows it to the container.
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

/// The socket of a container that is about to start.
#[derive(Debug)]
pub struct Notify {
    socket: UnixDatagram,
    path: PathBuf,
    caller: String,
}

impl Notify {
    /// Listens for a prepared container; none if it was not prepared, or if nobody waits for its message.
    pub fn listen(dir: &Path) -> Result<Option<Notify>> {
        let path = dir.join(DIR).join(SOCKET);
        let Some(caller) = of_caller() else { return Ok(None) };
        if !dir.join(DIR).is_dir() {
            return Ok(None);
        }
        let words = || format!("listen at {}", path.display());
        // Only the container and the host's root can reach the folder.
        let bind = crate::start_socket::bind_datagram(&dir.join(DIR), SOCKET);
        let socket = UnixDatagram::from(bind.context(words)?);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).context(words)?;
        Ok(Some(Notify { socket, path, caller }))
    }

    /// Waits until the container is ready, or is gone. Then it forwards the message with the id of the
    /// container's process. The service manager must watch that process after this command has ended.
    pub fn await_ready(self, pid: i32, pidfd: impl AsFd) -> Result<()> {
        let words = || format!("pass the readiness of process {pid} on to {}", self.caller);
        if self.wait(pidfd.as_fd()).context(words)? {
            self.send(&format!("READY=1\nMAINPID={pid}\n")).context(words)?;
        }
        Ok(())
    }

    /// Reads the container's messages, and forwards readiness; true when that is done.
    pub fn forward(&self) -> io::Result<bool> {
        let ready = self.is_ready()?;
        if ready {
            self.send("READY=1\n")?;
        }
        Ok(ready)
    }

    /// Reads one message. Only this part of a container's messages goes to the host's service manager.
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
        // A name that begins with @ is in the abstract name space (sd_notify(3)).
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
        // The folder goes with the container.
        let _ = fs::remove_file(&self.path);
    }
}
