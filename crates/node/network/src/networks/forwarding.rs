//! Keeps the [forwarder](crate::forwarder) in sync with the published ports.

use super::Networks;
use crate::error::Result;
use crate::firewall::FORWARDER_TARGET;
use crate::forwarder::Forward;
use gantry_model::overlay::Transport;
use std::net::SocketAddr;

impl Networks {
    /// Syncs the forwarder with the current set of published ports.
    pub(crate) fn forward_ports(&self) -> Result<()> {
        let Some(forwarder) = &self.forwarder else { return Ok(()) };
        let socket = |forward: &Forward| {
            let ports = &self.lock().ports;
            self.outside(|| ports.socket(forward.protocol, forward.from)).map_err(std::io::Error::other)?
        };
        forwarder.sync(&self.host, || self.forwards(), socket)
    }

    fn forwards(&self) -> Vec<Forward> {
        let inner = self.lock();
        let own = inner.sandboxes.values().flat_map(|record| &record.ports).map(|port| Forward {
            protocol: port.bound.protocol,
            from: SocketAddr::new(port.bound.host_ip, port.bound.host_port),
            to: SocketAddr::new(port.target, port.bound.container_port),
        });
        // The node's nftables rules select a task.
        let meshed = inner.ports.meshed().map(|(protocol, from)| Forward {
            protocol,
            from,
            to: (FORWARDER_TARGET, from.port()).into(),
        });
        let is_isolated = self.config.isolated_netns.is_some();
        let is_relayed = |it: &Forward| it.protocol != Transport::Sctp && (is_isolated || it.from.is_ipv6());
        own.chain(meshed).filter(is_relayed).collect()
    }
}
