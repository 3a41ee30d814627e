//! The forwarder: the process that brings published ports into a node that is apart, also while the daemon is not running.
//!
//! No rule of the node's namespace sees a packet for the host. So the daemon binds each port on the host, and gives the socket
//! to the forwarder, which is inside. pasta can't do this, because it takes its ports only at its start.

mod relay;

use crate::config::NetworkConfig;
use crate::error::{NetworkError, Result};
use crate::networks::Networks;
use gantry_helper::{Identity, Supervisor};
use gantry_model::overlay::Transport;
use parking_lot::Mutex;
pub use relay::main;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;

const IDENTITY: Identity = Identity { name: "forwarder", version: "1" };

/// One published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Forward {
    protocol: Transport,
    from: SocketAddr,
    to: SocketAddr,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Close all others. The reply has those that it lacks.
    Keep(Vec<Forward>),
    /// Serve the socket that comes with this.
    Add(Forward),
}

type Reply = std::result::Result<Vec<Forward>, String>;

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

    fn ask(&self, request: &Request, fds: &[std::os::fd::BorrowedFd<'_>]) -> io::Result<Vec<Forward>> {
        self.process.ask::<_, Reply>(request, fds)?.map_err(io::Error::other)
    }

    pub fn end(&self) {
        self.process.end();
    }
}

impl Networks {
    /// Starts the forwarder or finds it again, and watches it.
    pub(crate) fn begin_forwarding(self: &Arc<Self>) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        self.start_forwarder()?;
        gantry_helper::watch(Arc::downgrade(self), Arc::clone(&forwarder.process), |networks: &Networks| {
            if let Err(error) = networks.start_forwarder() {
                tracing::error!(cause = crate::chain(&error), "published ports lead nowhere");
            }
        });
        Ok(())
    }

    fn start_forwarder(&self) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        let mut is_ready = forwarder.is_ready.lock();
        let started =
            forwarder.process.start(|command| self.host.run(|| command.spawn()).map_err(io::Error::other)?);
        started
            .map_err(|error| NetworkError::Forwarder { operation: error.operation, source: error.source })?;
        *is_ready = true;
        drop(is_ready);
        self.forward_ports()
    }

    /// Lets the forwarder serve exactly the published ports.
    pub(crate) fn forward_ports(&self) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        let is_ready = forwarder.is_ready.lock();
        if !*is_ready {
            return Ok(());
        }
        let failed = |source| NetworkError::Forwarder { operation: "give it the ports", source };
        for forward in forwarder.ask(&Request::Keep(self.forwards()), &[]).map_err(failed)? {
            let socket = self.lock().ports.socket(forward.protocol, forward.from);
            match socket {
                Ok(socket) => drop(forwarder.ask(&Request::Add(forward), &[socket.as_fd()]).map_err(failed)?),
                // One port that somebody else has must not stop the others.
                Err(error) => tracing::warn!(port = %forward.from, %error, "a published port leads nowhere"),
            }
        }
        Ok(())
    }

    fn forwards(&self) -> Vec<Forward> {
        let inner = self.lock();
        let own = inner.sandboxes.values().flat_map(|record| &record.ports).map(|port| Forward {
            protocol: port.bound.protocol,
            from: SocketAddr::new(port.bound.host_ip, port.bound.host_port),
            to: SocketAddr::new(port.target, port.bound.container_port),
        });
        // The node's rules find a task. Of the host's addresses, it has only those of the loopback link.
        let meshed = inner.ports.meshed().filter_map(|(protocol, from)| {
            let to =
                if from.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, from.port()).into() } else { from };
            to.ip().is_loopback().then_some(Forward { protocol, from, to })
        });
        own.chain(meshed).collect()
    }
}
