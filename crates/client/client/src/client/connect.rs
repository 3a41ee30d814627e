//! Daemon transports: Unix socket, TCP, TLS and SSH.

use crate::error::{Error, Result};
use crate::host::{Host, Ssh, Tls, reuse_arguments};
use gantry_http_client::tls::{Trust, TrustError};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;

/// The sessions on a shared SSH connection. sshd allows ten by default, and `ssh` complains about each
/// further one.
static SHARED_SESSIONS: Semaphore = Semaphore::const_new(8);

/// The exit status of `ssh` for its own errors (ssh(1)).
const SSH_ERROR: i32 = 255;

/// A bidirectional byte stream over any transport.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Connects to a daemon.
pub async fn connect(host: &Host) -> Result<Box<dyn Stream>> {
    let fail = |source| Error::Connect { host: host.to_string(), source };
    match host {
        Host::Unix(path) => Ok(Box::new(UnixStream::connect(path).await.map_err(fail)?)),
        Host::Ssh(ssh) => through_ssh(ssh).map_err(fail),
        Host::Tcp { name, port, tls } => {
            let stream = TcpStream::connect((name.as_str(), *port)).await.map_err(fail)?;
            stream.set_nodelay(true).map_err(fail)?;
            let Some(tls) = tls else {
                return Ok(Box::new(stream));
            };
            let server = ServerName::try_from(name.clone())
                .map_err(|_| Error::invalid(format!("{name:?} is not a valid TLS server name")))?;
            let connector = tokio_rustls::TlsConnector::from(config(tls)?);
            Ok(Box::new(connector.connect(server, stream).await.map_err(fail)?))
        }
    }
}

/// Spawns `ssh` and uses its stdin and stdout as the connection. `ssh` prints its own error messages, and
/// exits when the connection is closed.
fn through_ssh(ssh: &Ssh) -> io::Result<Box<dyn Stream>> {
    // Use sockets rather than pipes because they support half-close.
    let pair = || {
        let (near, far) = std::os::unix::net::UnixStream::pair()?;
        near.set_nonblocking(true)?;
        io::Result::Ok((UnixStream::from_std(near)?, OwnedFd::from(far)))
    };
    let ((writer, input), (reader, output)) = (pair()?, pair()?);
    let mut command = tokio::process::Command::new("/bin/sh");
    // Ctrl-C is meant for the container, so ssh ignores SIGINT. A separate process group would prevent it
    // from prompting for a password.
    command.args(["-c", "trap '' INT; exec ssh \"$@\"", "ssh"]);
    let permit = SHARED_SESSIONS.try_acquire().ok();
    command
        .args(permit.iter().flat_map(|_| reuse_arguments()))
        .args(ssh.arguments(crate::name::get().word()));
    let mut child = command.stdin(input).stdout(output).spawn()?;
    let (sender, exited) = tokio::sync::oneshot::channel();
    gantry_task::spawn(async move { drop((sender.send(child.wait().await), permit)) });
    // An attached stream has no end marker, so only the exit status of ssh shows that it was cut.
    let end = futures_util::stream::once(async {
        match exited.await.map_err(io::Error::other)??.code() {
            Some(SSH_ERROR) | None => Err(io::Error::other("the SSH connection was lost")),
            Some(_) => Ok(bytes::Bytes::new()),
        }
    });
    Ok(Box::new(tokio::io::join(reader.chain(tokio_util::io::StreamReader::new(Box::pin(end))), writer)))
}

fn config(tls: &Tls) -> std::result::Result<Arc<ClientConfig>, TrustError> {
    let trust = Trust::from_files(tls.ca.as_deref().filter(|_| tls.verify), tls.identity.clone())?;
    // `--tls` without `--tlsverify` encrypts the connection but accepts any daemon, as in Docker.
    if tls.verify { trust.verified(true) } else { trust.unverified(true) }
}
