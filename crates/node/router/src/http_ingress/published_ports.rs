//! Services that publish a port of the reverse proxy.
//!
//! An application may bring its own proxy, for which its routing labels are meant. The reverse proxy then
//! gives up the port, unless that would take the routes of other applications offline.

use super::{DesiredRouterState, HttpIngress};
use crate::protocol::EntryPoint;

/// A port that cannot be published because the reverse proxy needs it.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot publish port {port}: HTTP ingress listens on it for the routes of services outside this \
     application (see `gantry service hosts`). Publish another port, or start the daemons with {flag}=off"
)]
pub struct PortInUse {
    port: u16,
    flag: &'static str,
}

impl DesiredRouterState {
    /// Returns whether the reverse proxy leaves `port` to a service. The routing mesh would take the traffic
    /// even from a listening socket.
    pub(super) fn yields(&self, port: u16) -> bool {
        self.mesh_ports.contains(&port)
            || self
                .host_ports
                .iter()
                .any(|(taken, application)| *taken == port && self.routes_only(application))
    }

    fn routes_only(&self, application: &str) -> bool {
        self.services.values().all(|service| !service.has_routes() || service.belongs_to(application))
    }
}

impl HttpIngress {
    fn public_ports(&self) -> impl Iterator<Item = (EntryPoint, u16, &'static str)> {
        let all = [
            (EntryPoint::Plain, self.config.plain, "--http-ingress-listen"),
            (EntryPoint::Secure, self.config.secure, "--http-ingress-tls-listen"),
        ];
        all.into_iter().filter_map(|(entry_point, address, flag)| Some((entry_point, address?.port(), flag)))
    }

    /// Returns whether the reverse proxy listens on the TCP port `port`, and would release it to a service of
    /// `application`.
    ///
    /// # Errors
    ///
    /// Fails if the proxy listens on the port and would keep it.
    pub fn would_release(&self, port: u16, application: &str) -> Result<bool, PortInUse> {
        let held = self.public_ports().find(|(entry_point, own, _)| {
            *own == port && self.state.lock().sockets.contains_key(entry_point)
        });
        let Some((_, _, flag)) = held else { return Ok(false) };
        if self.wanted.lock().routes_only(application) { Ok(true) } else { Err(PortInUse { port, flag }) }
    }

    /// Returns whether a service publishes one of the reverse proxy's ports.
    pub fn yields_port(&self) -> bool {
        let wanted = self.wanted.lock();
        self.public_ports().any(|(_, port, _)| wanted.yields(port))
    }

    /// Returns a message for each port that a service has taken although no other proxy can serve the routes.
    pub(super) fn displaced(&self) -> Vec<String> {
        let wanted = self.wanted.lock();
        let mut keys = wanted.services.values().flat_map(|service| service.labels.keys());
        let has_native_routes = keys.any(|key| key.starts_with("gantry."));
        let taken = self.public_ports().filter(|(_, port, _)| has_native_routes && wanted.yields(*port));
        taken
            .map(|(_, port, _)| format!("a service publishes port {port} (see `gantry service ls`)"))
            .collect()
    }
}
