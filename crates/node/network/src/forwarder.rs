//! The forwarder: the process that brings published ports into a node that is apart, also while the daemon is not running.
//!
//! No rule of the node's namespace sees a packet for the host. So the daemon binds each port on the host, and gives the socket
//! to the forwarder, which is inside. pasta can't do this, because it takes its ports only at its start.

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

/// One published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Forward {
    pub protocol: Transport,
    pub from: SocketAddr,
    pub to: SocketAddr,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Close all others. The reply has those that it lacks.
    Keep(Vec<Forward>),
    /// Serve the socket that comes with this.
    Add(Forward),
}

type Reply = std::result::Result<Vec<Forward>, RemoteError>;

/// An error of the forwarder process. It is sent as a plain string, because the process may be of another release.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{message}")]
struct RemoteError {
    message: String,
}

/// The daemon's side.
#[derive(Debug)]
pub(crate) struct Forwarder {
    process: Arc<Supervisor>,
    /// Whether the process was reached. The lock keeps an older list from following a newer one.
    is_ready: Mutex<bool>,
}

impl Forwarder {
    pub fn new(config: &NetworkConfig) -> Option<Self> {
        let command = config.isolated_netns.as_ref()?.forwarder.clone();
        let process = Arc::new(Supervisor::new(IDENTITY, command, &config.run_dir));
        Some(Self { process, is_ready: Mutex::new(false) })
    }

    /// The supervisor of the process.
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

    /// Makes the process serve exactly the `wanted` ports. Both closures are called with the lock held.
    pub fn sync(
        &self,
        wanted: impl FnOnce() -> Vec<Forward>,
        socket_for: impl Fn(&Forward) -> io::Result<OwnedFd>,
    ) -> Result<()> {
        let is_ready = self.is_ready.lock();
        if !*is_ready {
            return Ok(());
        }
        let failed = |source| NetworkError::Forwarder { operation: "give it the ports", source };
        for forward in self.ask(&Request::Keep(wanted()), &[]).map_err(failed)? {
            match socket_for(&forward) {
                Ok(socket) => drop(self.ask(&Request::Add(forward), &[socket.as_fd()]).map_err(failed)?),
                // One port that somebody else has must not stop the others.
                Err(error) => tracing::warn!(port = %forward.from, %error, "a published port leads nowhere"),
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
