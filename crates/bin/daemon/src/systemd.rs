//! systemd integration: socket activation (sd_listen_fds(3)), and readiness and watchdog notifications
//! (sd_notify(3)). Without systemd, these are no-ops.

mod helpers;

pub use helpers::HelperCgroup;

use gantry_api_server::Daemon;
use std::io;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// The first activated file descriptor (`SD_LISTEN_FDS_START`).
const FIRST_SOCKET: i32 = 3;
/// Number of health checks per watchdog period. Checking several times per period prevents systemd from
/// killing the daemon after a single slow check.
const CHECKS_PER_WATCHDOG_PERIOD: u32 = 4;

/// Parses the number in the systemd environment variable `name`. systemd puts the PID of the intended
/// recipient in a second variable, such as `LISTEN_PID`. `addressee` is the name of that second variable.
/// Returns `None` if this process is not the recipient.
fn own_number(name: &str, addressee: &str) -> Option<u64> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    number(name).filter(|_| number(addressee) == Some(std::process::id().into()))
}

/// Takes ownership of the sockets passed by socket activation. Call it once, before opening any file.
///
/// # Errors
///
/// Fails if a file descriptor announced in `LISTEN_FDS` is not open or cannot be marked close-on-exec.
pub fn sockets() -> io::Result<Vec<OwnedFd>> {
    let count = own_number("LISTEN_FDS", "LISTEN_PID").unwrap_or(0);
    let take = |(number, _)| {
        let socket = gantry_linux::process::inherited_fd(number)?;
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        Ok(socket)
    };
    (FIRST_SOCKET..).zip(0..count).map(take).collect()
}

/// A handle for notifying the service manager, if any, that started the daemon.
#[derive(Debug, Clone)]
pub struct ServiceManager {
    address: Option<SocketAddr>,
    watchdog: Option<Duration>,
}

impl ServiceManager {
    /// Reads the notification socket and watchdog period from the environment.
    pub fn of_this_process() -> Self {
        let address = std::env::var("NOTIFY_SOCKET").ok().and_then(|name| match name.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name).ok(),
            None => SocketAddr::from_pathname(name).ok(),
        });
        Self { address, watchdog: own_number("WATCHDOG_USEC", "WATCHDOG_PID").map(Duration::from_micros) }
    }

    /// Sends an sd_notify(3) message such as `READY=1`. Failures are logged.
    pub fn notify(&self, message: &str) {
        let Some(address) = &self.address else { return };
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(Duration::from_secs(5)))?;
            socket.send_to_addr(message.as_bytes(), address)
        });
        if let Err(error) = sent {
            tracing::warn!(%error, told = message, "failed to notify systemd");
        }
    }

    /// Pings the watchdog after each successful health check, until `stop` is canceled.
    pub async fn run_watchdog(self, daemon: Arc<Daemon>, stop: CancellationToken) {
        stop.run_until_cancelled(self.feed_watchdog(|| health_check(Arc::clone(&daemon)))).await;
    }

    async fn feed_watchdog<F: Future<Output = io::Result<()>>>(&self, examine: impl Fn() -> F) {
        let Some(time) = self.watchdog else { return };
        loop {
            match examine().await {
                Ok(()) => self.notify("WATCHDOG=1"),
                Err(error) => tracing::warn!(%error, "watchdog health check failed"),
            }
            tokio::time::sleep(time / CHECKS_PER_WATCHDOG_PERIOD).await;
        }
    }
}

/// Checks that the API responds, a blocking thread is available, and the container, image and network stores
/// are not deadlocked. Cluster health is not checked, because restarting this daemon would not help if other
/// managers are down.
async fn health_check(daemon: Arc<Daemon>) -> io::Result<()> {
    let (mut client, served) = UnixStream::pair()?;
    daemon.dashboard.api.clients.send(served).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
    client.write_all(b"HEAD /_ping HTTP/1.1\r\nHost: gantry\r\nConnection: close\r\n\r\n").await?;
    let mut answer = String::new();
    client.read_to_string(&mut answer).await?;
    if !answer.starts_with("HTTP/1.1 200") {
        return Err(io::Error::other(format!(
            "unexpected ping response {:?}",
            answer.lines().next().unwrap_or_default()
        )));
    }
    let read_all =
        move || drop((daemon.engine.containers.each().count(), daemon.images.list(), daemon.networks.list()));
    Ok(gantry_task::spawn_blocking(read_all).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn the_watchdog_is_fed_only_after_a_good_examination() {
        let dir = tempfile::tempdir().unwrap();
        let systemd = UnixDatagram::bind(dir.path().join("notify")).unwrap();
        systemd.set_nonblocking(true).unwrap();
        let manager =
            ServiceManager { address: systemd.local_addr().ok(), watchdog: Some(Duration::from_millis(4)) };
        let (count, stop) = (Cell::new(0), CancellationToken::new());
        let examine = || async {
            match count.replace(count.get() + 1) {
                0 | 2 => Ok(()),
                1 => Err(io::ErrorKind::BrokenPipe.into()),
                _ => {
                    stop.cancel();
                    std::future::pending().await
                }
            }
        };
        stop.run_until_cancelled(manager.feed_watchdog(examine)).await;
        let mut message = [0; 10];
        assert_eq!(std::iter::from_fn(|| systemd.recv(&mut message).ok()).count(), 2);
        assert_eq!(&message, b"WATCHDOG=1");
    }
}
