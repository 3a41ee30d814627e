//! Keeps the [forwarder](crate::forwarder) running and in sync with the published ports.

use super::Networks;
use crate::error::Result;
use crate::forwarder::Forward;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

impl Networks {
    /// Starts the forwarder or reconnects to it, then supervises it.
    pub(super) fn begin_forwarding(self: &Arc<Self>) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        self.start_forwarder()?;
        gantry_helper::watch(Arc::downgrade(self), forwarder.supervisor(), |networks: &Networks| {
            if let Err(error) = networks.start_forwarder() {
                tracing::error!(
                    cause = crate::chain(&error),
                    "failed to start the port forwarder; published ports are unreachable"
                );
            }
        });
        Ok(())
    }

    fn start_forwarder(&self) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        forwarder.start(&self.host)?;
        self.forward_ports()
    }

    /// Syncs the forwarder with the current set of published ports.
    pub(crate) fn forward_ports(&self) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        forwarder.sync(|| self.forwards(), |forward| self.lock().ports.socket(forward.protocol, forward.from))
    }

    fn forwards(&self) -> Vec<Forward> {
        let inner = self.lock();
        let own = inner.sandboxes.values().flat_map(|record| &record.ports).map(|port| Forward {
            protocol: port.bound.protocol,
            from: SocketAddr::new(port.bound.host_ip, port.bound.host_port),
            to: SocketAddr::new(port.target, port.bound.container_port),
        });
        // The node's nftables rules select a task. Loopback addresses are the only host addresses that also
        // exist in the node's namespace.
        let meshed = inner.ports.meshed().filter_map(|(protocol, from)| {
            let to =
                if from.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, from.port()).into() } else { from };
            to.ip().is_loopback().then_some(Forward { protocol, from, to })
        });
        own.chain(meshed).collect()
    }
}
