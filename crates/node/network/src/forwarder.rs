//! The port forwarder, a process that relays published ports into a node's isolated network namespace. The
//! forwarder keeps running while the daemon is down.
//!
//! Packets sent to the host never reach the nftables rules in the isolated namespace. The daemon therefore
//! binds each port on the host and passes the socket to the forwarder, which runs inside the namespace. The
//! `pasta` tool cannot replace the forwarder, because `pasta` cannot add ports after startup.

mod relay;

use crate::config::NetworkConfig;
use crate::error::{NetworkError, Result};
use crate::host::Host;
use gantry_helper::{Identity, Supervisor};
use gantry_model::overlay::Transport;
use parking_lot::Mutex;
pub use relay::main;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

const IDENTITY: Identity = Identity { name: "forwarder", version: "1" };

/// A mapping from a host address to a container address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Forward {
    pub protocol: Transport,
    pub from: SocketAddr,
    pub to: SocketAddr,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Tells the forwarder which ports should be open. The forwarder closes all other ports and replies with
    /// the ports for which it still needs a socket.
    Keep(Vec<Forward>),
    /// Serve a port on the socket attached to the request.
    Add(Forward),
}

type Reply = std::result::Result<Vec<Forward>, RemoteError>;

/// An error from the forwarder process. It is sent as a plain string because the process may be from a
/// different release.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{message}")]
struct RemoteError {
    message: String,
}

/// The daemon's client for the forwarder process.
#[derive(Debug)]
pub(crate) struct Forwarder {
    process: Arc<Supervisor>,
    /// Whether the daemon has connected to the process. The lock also prevents updates from being reordered.
    is_ready: Mutex<bool>,
}

impl Forwarder {
    pub fn new(config: &NetworkConfig) -> Option<Self> {
        let command = config.isolated_netns.as_ref()?.forwarder.clone();
        let process = Arc::new(Supervisor::new(IDENTITY, command, &config.run_dir));
        Some(Self { process, is_ready: Mutex::new(false) })
    }

    pub fn supervisor(&self) -> Arc<Supervisor> {
        Arc::clone(&self.process)
    }

    /// Starts the process in the node's namespace, or reconnects to it.
    pub fn start(&self, host: &Host) -> Result<()> {
        let mut is_ready = self.is_ready.lock();
        let started = self.process.start(|command| host.run(|| command.spawn()).map_err(io::Error::other)?);
        started
            .map_err(|error| NetworkError::Forwarder { operation: error.operation, source: error.source })?;
        *is_ready = true;
        Ok(())
    }

    /// Makes the forwarder serve exactly the ports that `wanted` returns. `socket_for` supplies the socket
    /// for each new port. Both closures are called with the `is_ready` lock held.
    pub fn sync(
        &self,
        wanted: impl FnOnce() -> Vec<Forward>,
        socket_for: impl Fn(&Forward) -> io::Result<OwnedFd>,
    ) -> Result<()> {
        let is_ready = self.is_ready.lock();
        if !*is_ready {
            return Ok(());
        }
        let failed = |source| NetworkError::Forwarder { operation: "update the published ports", source };
        for forward in self.ask(&Request::Keep(wanted()), &[]).map_err(failed)? {
            match socket_for(&forward) {
                Ok(socket) => drop(self.ask(&Request::Add(forward), &[socket.as_fd()]).map_err(failed)?),
                // A port that is in use must not prevent the others from being forwarded.
                Err(error) => {
                    tracing::warn!(port = %forward.from, %error, "failed to forward a published port")
                }
            }
        }
        Ok(())
    }

    fn ask(&self, request: &Request, fds: &[std::os::fd::BorrowedFd<'_>]) -> io::Result<Vec<Forward>> {
        self.process.ask::<_, Reply>(request, fds)?.map_err(io::Error::other)
    }

    pub fn end(&self) {
        self.process.end();
    }
}
