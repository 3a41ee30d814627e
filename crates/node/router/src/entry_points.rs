//! The cluster-wide defaults of the HTTP and HTTPS entry points, as they apply to connections and requests.

use crate::client::Client;
use crate::labels::NamedMiddlewares;
use crate::middleware::Middleware;
use crate::protocol::EntryPoint;
use crate::rate::client_key;
use gantry_model::ingress_config::{DashboardConfig, EntryPointConfig, HttpsRedirect};
use gantry_model::subnet::Subnet;
use std::net::IpAddr;
use std::sync::Arc;

/// The settings of both entry points, with their middlewares resolved.
#[derive(Debug, Default)]
pub struct Defaults {
    /// Whether every HTTP request is redirected.
    pub https_redirect: HttpsRedirect,
    /// The hostnames that belong to the dashboard, whatever the routes say.
    pub dashboard: DashboardConfig,
    http: EntryPointConfig,
    https: EntryPointConfig,
    http_middlewares: Vec<Arc<Middleware>>,
    https_middlewares: Vec<Arc<Middleware>>,
    all_middlewares: Vec<Arc<Middleware>>,
}

impl Defaults {
    /// Resolves the defaults. If a middleware is invalid, [`crate::labels::read`] disables all routes.
    pub fn new(named: &NamedMiddlewares) -> Self {
        let config = named.config();
        let [http_middlewares, https_middlewares] = named.defaults().unwrap_or_default();
        let is_new = |new: &&Arc<Middleware>| !http_middlewares.iter().any(|old| Arc::ptr_eq(old, new));
        let all_middlewares =
            http_middlewares.iter().chain(https_middlewares.iter().filter(is_new)).cloned().collect();
        Self {
            https_redirect: config.https_redirect,
            dashboard: config.dashboard.clone(),
            http: config.http.clone(),
            https: config.https.clone(),
            http_middlewares,
            https_middlewares,
            all_middlewares,
        }
    }

    /// Returns the default middlewares for a request that arrived on `listener`. If a trusted proxy has
    /// terminated TLS, it can reach the routes of both entry points, so the middlewares of both apply.
    pub fn middlewares(&self, listener: EntryPoint, client: Client) -> &[Arc<Middleware>] {
        match (listener, client.entry_point) {
            (EntryPoint::Plain, EntryPoint::Plain) => &self.http_middlewares,
            (EntryPoint::Secure, _) => &self.https_middlewares,
            _ => &self.all_middlewares,
        }
    }

    /// Returns whether the `X-Forwarded-*` headers from `address` are trusted.
    pub fn trusts(&self, listener: EntryPoint, address: IpAddr) -> bool {
        self.config(listener).is_some_and(|config| contains(&config.trusted_proxies, address))
    }

    /// Returns whether `peer` may send a PROXY protocol header.
    pub fn accepts_proxy_header(&self, peer: Client) -> bool {
        self.config(peer.entry_point)
            .is_some_and(|config| contains(&config.proxy_protocol, peer.address.ip()))
    }

    /// Returns the key for the per-client connection limit, or `None` for a proxy, which has many clients.
    pub fn limit_key(&self, peer: Client) -> Option<IpAddr> {
        let is_proxy = self.accepts_proxy_header(peer) || self.trusts(peer.entry_point, peer.address.ip());
        (!is_proxy).then(|| client_key(peer.address.ip()))
    }

    fn config(&self, listener: EntryPoint) -> Option<&EntryPointConfig> {
        match listener {
            EntryPoint::Plain => Some(&self.http),
            EntryPoint::Secure => Some(&self.https),
            EntryPoint::Relay | EntryPoint::Wake => None,
        }
    }
}

fn contains(networks: &[Subnet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(address))
}
