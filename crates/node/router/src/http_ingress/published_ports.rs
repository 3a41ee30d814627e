//! Services that publish a port of the reverse proxy.
//!
//! An application may bring its own proxy, for which its routing labels are meant. The reverse proxy then
//! gives up the port. The leader refuses a port that the routes of other applications need.

use super::{DesiredRouterState, HttpIngress};
use crate::protocol::EntryPoint;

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
        !self.config.dashboard.has_names()
            && self.services.values().all(|service| !service.has_routes() || service.belongs_to(application))
    }
}

impl HttpIngress {
    /// Returns whether the reverse proxy currently listens on the TCP port `port`.
    pub fn listens_on(&self, port: u16) -> bool {
        let all = [(EntryPoint::Plain, self.config.plain), (EntryPoint::Secure, self.config.secure)];
        all.iter().any(|(entry_point, address)| {
            address.is_some_and(|address| address.port() == port)
                && self.state.lock().sockets.contains_key(entry_point)
        })
    }

    /// Returns whether a service publishes one of the reverse proxy's ports.
    pub fn yields_port(&self) -> bool {
        let wanted = self.wanted.lock();
        self.addresses().any(|address| wanted.yields(address.port()))
    }

    /// Returns a message for each port that a service has taken although no other proxy can serve the routes.
    pub(super) fn displaced(&self) -> Vec<String> {
        let wanted = self.wanted.lock();
        let mut keys = wanted.services.values().flat_map(|service| service.labels.keys());
        let has_native_routes =
            wanted.config.dashboard.has_names() || keys.any(|key| key.starts_with("gantry."));
        let taken =
            self.addresses().map(|it| it.port()).filter(|port| has_native_routes && wanted.yields(*port));
        taken.map(|port| format!("a service publishes port {port} (see `gantry service ls`)")).collect()
    }
}
