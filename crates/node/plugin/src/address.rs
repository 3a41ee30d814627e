//! Plugin addresses and connections.

use gantry_linux::root::{Links, Root};
use rustix::fs::{FileType, Mode, OFlags};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// The address that a plugin listens on.
#[derive(Debug, Clone)]
pub(crate) enum Address {
    /// A Unix socket on the host.
    Unix(PathBuf),
    /// A managed plugin's Unix socket, located beneath `dir`. The plugin runs as `user` and can write to
    /// `dir`.
    Beneath { dir: PathBuf, socket: PathBuf, user: u32 },
    /// `HOST:PORT`, with or without TLS.
    Tcp { authority: String, tls: Option<Arc<rustls::ClientConfig>> },
}

/// A Unix, TCP or TLS stream.
pub(crate) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<C: AsyncRead + AsyncWrite + Send + Unpin> Connection for C {}

impl Address {
    pub async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        match self {
            Address::Unix(path) => {
                let socket = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
                connect_checked(socket, None).await
            }
            Address::Beneath { dir, socket, user } => {
                let opened = Root::open(dir).and_then(|root| root.open_path(socket, Links::Follow));
                let opened = opened.map_err(|error| io::Error::from(error.kind()))?;
                connect_checked(opened, Some(*user)).await
            }
            Address::Tcp { authority, tls } => {
                let stream = TcpStream::connect(authority).await?;
                stream.set_nodelay(true)?;
                let Some(tls) = tls else { return Ok(Box::new(stream)) };
                let host = authority.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
                let name = host.to_owned().try_into().map_err(io::Error::other)?;
                Ok(Box::new(tokio_rustls::TlsConnector::from(Arc::clone(tls)).connect(name, stream).await?))
            }
        }
    }
}

/// Checks the owner of a socket file, then connects to the socket. The connection goes through the already
/// open file descriptor, so the file cannot be swapped after the check. Using the descriptor also avoids the
/// length limit on socket paths.
async fn connect_checked(socket: OwnedFd, user: Option<u32>) -> io::Result<Box<dyn Connection>> {
    let stat = rustix::fs::fstat(&socket)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Socket {
        return Err(io::Error::other("not a socket"));
    }
    if user != Some(stat.st_uid) {
        check_owner(stat.st_uid)?;
    }
    Ok(Box::new(UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await?))
}

/// Checks that `owner` is root or the daemon's user. Plugins control containers' access to the host, so only
/// users who are already privileged may provide a plugin.
pub(crate) fn check_owner(owner: u32) -> io::Result<()> {
    if owner == 0 || owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let reason = format!("owned by user {owner}, who is neither root nor the daemon's user");
    Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Unix(path) => path.display().fmt(f),
            Address::Beneath { dir, socket, .. } => dir.join(socket).display().fmt(f),
            Address::Tcp { authority, .. } => authority.fmt(f),
        }
    }
}
