//! The port forwarder, a process that relays the connections to published ports that nftables cannot
//! redirect. It is started when first needed, and keeps running while the daemon is down.
//!
//! NAT cannot translate between IP families, so the forwarder serves IPv6 clients of containers that have
//! only an IPv4 address. If the node's networks are in an isolated namespace, it serves all clients: the
//! daemon binds each port on the host and passes the socket to the forwarder, which runs inside the
//! namespace. The `pasta` tool cannot do that, because it cannot add ports after startup.

mod relay;

use crate::config::NetworkConfig;
use crate::error::{NetworkError, Result};
use crate::host::Host;
use gantry_helper::{Identity, Supervisor};
use gantry_model::overlay::Transport;
use parking_lot::Mutex;
pub use relay::main;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};

const IDENTITY: Identity = Identity { name: "forwarder", version: "2" };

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
    /// Asks for the ports that the forwarder serves.
    List,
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
    process: Supervisor,
    /// Whether the process is running. The lock also prevents updates from being reordered.
    is_running: Mutex<bool>,
    /// The ports whose sockets the process holds.
    ports: Mutex<BTreeSet<(Transport, SocketAddr)>>,
}

fn failed(operation: &'static str) -> impl FnOnce(io::Error) -> NetworkError {
    move |source| NetworkError::Forwarder { operation, source }
}

impl Forwarder {
    /// Connects to the process that an earlier daemon started, if any. Returns `None` if no forwarder is
    /// configured.
    pub fn open(config: &NetworkConfig, host: &Host) -> Result<Option<Self>> {
        let Some(command) = config.forwarder.clone() else { return Ok(None) };
        let process = Supervisor::new(IDENTITY, command, &config.run_dir);
        let is_running = process.find().is_some();
        let forwarder = Self { process, is_running: Mutex::new(is_running), ports: Mutex::default() };
        if is_running {
            forwarder.start(host)?;
            forwarder.remember(&forwarder.ask(&Request::List, &[]).map_err(failed("list the ports"))?);
        }
        Ok(Some(forwarder))
    }

    /// Starts the process in the node's namespace, unless the right version is running.
    fn start(&self, host: &Host) -> Result<()> {
        let started = self.process.start(|command| host.run(|| command.spawn()).map_err(io::Error::other)?);
        started.map_err(|error| failed(error.operation)(error.source))
    }

    fn remember(&self, forwards: &[Forward]) {
        *self.ports.lock() = forwards.iter().map(|forward| (forward.protocol, forward.from)).collect();
    }

    /// Returns the ports whose sockets the process holds.
    pub fn ports(&self) -> BTreeSet<(Transport, SocketAddr)> {
        self.ports.lock().clone()
    }

    /// Returns whether the process should be serving ports, but is not responding.
    pub fn has_failed(&self) -> bool {
        let mut is_running = self.is_running.lock();
        let is_needed = !self.ports.lock().is_empty();
        *is_running = *is_running && (!is_needed || self.process.is_alive());
        is_needed && !*is_running
    }

    /// Makes the forwarder serve exactly the ports that `wanted` returns. `socket_for` supplies the socket
    /// for each new port. Both closures are called with the `is_running` lock held.
    pub fn sync(
        &self,
        host: &Host,
        wanted: impl FnOnce() -> Vec<Forward>,
        socket_for: impl Fn(&Forward) -> io::Result<OwnedFd>,
    ) -> Result<()> {
        let mut is_running = self.is_running.lock();
        let wanted = wanted();
        let update = || {
            for forward in self.ask(&Request::Keep(wanted.clone()), &[])? {
                match socket_for(&forward) {
                    Ok(socket) => drop(self.ask(&Request::Add(forward), &[socket.as_fd()])?),
                    // The routing mesh publishes the port on another node's address.
                    Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
                    // A port that is in use must not prevent the others from being forwarded.
                    Err(error) => {
                        tracing::warn!(port = %forward.from, %error, "failed to forward a published port")
                    }
                }
            }
            Ok(())
        };
        *is_running = *is_running && update().is_ok();
        self.remember(&wanted);
        if !*is_running && !wanted.is_empty() {
            self.start(host)?;
            update().map_err(failed("update the published ports"))?;
            *is_running = true;
        }
        Ok(())
    }

    fn ask(&self, request: &Request, fds: &[std::os::fd::BorrowedFd<'_>]) -> io::Result<Vec<Forward>> {
        self.process.ask::<_, Reply>(request, fds)?.map_err(io::Error::other)
    }

    /// Stops the process.
    pub fn end(&self) {
        self.remember(&[]);
        self.process.end();
    }
}
