//! The temporary listener of `gantry setup`, through which a browser reaches a server that has no hostname.
//!
//! It exists only in memory. It closes after an hour, when an administrator opens the dashboard at one of its
//! hostnames, and when the daemon stops.

use crate::{AccessMode, Dashboard, Session, api};
use gantry_auth::{AuditEvent, credentials, invitations};
use gantry_endpoints::internal::{CloseSetup, SetupListener};
use gantry_http_server::ApiError;
use gantry_rbac::api::{AcceptedInvitation, IssuedToken};
use gantry_rbac::{Identity, Kind, Operation, Verb};
use gantry_registry::Tls;
use gantry_router::Certificates;
use ring::digest::{SHA256, digest};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const LIFETIME: Duration = Duration::from_hours(1);
const MAX_ARRIVALS: usize = 100;

/// The listener, while it is open.
#[derive(Default)]
pub struct Setup {
    listener: Mutex<Option<Listener>>,
    /// The administrators' sessions that have used a hostname. Only their first request closes the listeners.
    arrivals: parking_lot::Mutex<VecDeque<(Identity, Option<String>)>>,
}

struct Listener {
    /// The digest of the token that creates the first administrator, until it is used.
    token: Option<String>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Listener {
    async fn close(self) {
        self.stop.cancel();
        drop(self.task.await);
    }
}

impl Setup {
    /// Closes the listener and its connections, and voids its token.
    pub async fn close(&self) {
        let listener = self.listener.lock().await.take();
        if let Some(listener) = listener {
            listener.close().await;
        }
    }
}

/// Closes the listeners of all managers if `session` proves that a hostname works for an administrator.
pub(crate) async fn close_on_arrival(
    dashboard: &Arc<Dashboard>,
    Session { way, principal, signed, .. }: &Session,
) {
    if *way != AccessMode::Hostname || !principal.may(&Operation::on_all(Verb::Update, Kind::Setting)) {
        return;
    }
    {
        let session = (principal.identity.clone(), signed.as_ref().map(|it| it.id.clone()));
        let mut arrivals = dashboard.setup.arrivals.lock();
        if arrivals.contains(&session) {
            return;
        }
        arrivals.truncate(MAX_ARRIVALS);
        arrivals.push_front(session);
    }
    dashboard.setup.close().await;
    api::tell_other_managers(dashboard, &CloseSetup {});
}

/// Opens the listener in place of an earlier one. Without `ip`, it listens on all addresses.
///
/// # Errors
///
/// Returns 409 if the address cannot be bound.
pub async fn open(
    dashboard: &Arc<Dashboard>,
    ip: Option<IpAddr>,
    port: u16,
) -> Result<SetupListener, ApiError> {
    let failed = |error: &dyn std::error::Error| {
        ApiError::internal(format!(
            "failed to open the setup listener: {}",
            gantry_model::error::chain(error)
        ))
    };
    let mut current = dashboard.setup.listener.lock().await;
    if let Some(earlier) = current.take() {
        earlier.close().await;
    }
    let socket = bind(ip, port).await.map_err(|error| {
        ApiError::conflict(format!(
            "failed to listen on port {port}: {error}. Choose another --port or --address"
        ))
    })?;
    let bound = socket.local_addr().map_err(|error| failed(&error))?;
    let certificates = Certificates::new();
    let certificate =
        certificates.fallback().ok_or_else(|| ApiError::internal("failed to create a certificate"))?;
    let bytes =
        Vec::from_iter(digest(&SHA256, certificate).as_ref().iter().map(|byte| format!("{byte:02X}")));
    let tls = Tls::new(Arc::new(certificates)).map_err(|error| failed(&error))?;
    let token = (!gantry_auth::has_users(&dashboard.authorizer)).then_some(credentials::id_and_secret()?.1);

    let (router, stop) =
        (crate::router(Arc::clone(dashboard), AccessMode::Address), CancellationToken::new());
    let task = gantry_task::spawn(serve(socket, Some(tls), router, LIFETIME, stop.clone()));
    *current = Some(Listener { token: token.as_deref().map(credentials::digest), stop, task });
    dashboard.setup.arrivals.lock().clear();
    tracing::info!(address = %bound, "opened the setup listener");
    let own = ip.filter(|ip| !ip.is_unspecified()).or_else(|| gantry_cluster::outgoing_address(None));
    let address = SocketAddr::new(own.unwrap_or(Ipv4Addr::LOCALHOST.into()), bound.port());
    Ok(SetupListener { address: address.to_string(), fingerprint: bytes.join(":"), token })
}

async fn bind(ip: Option<IpAddr>, port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind((ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), port)).await {
        // The kernel may have no IPv6.
        Err(error) if ip.is_none() && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        bound => bound,
    }
}

async fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    router: axum::Router,
    lifetime: Duration,
    stop: CancellationToken,
) {
    drop(tokio::time::timeout(lifetime, crate::accept(listener, tls, router, stop.clone())).await);
    stop.cancel();
    tracing::info!("closed the setup listener");
}

/// Accepts the listener's token, or else an invitation. After an error, the token stays valid.
pub(crate) async fn accept_invitation(
    dashboard: &Dashboard,
    audit_event: &AuditEvent,
    accepted: AcceptedInvitation,
) -> Result<IssuedToken, ApiError> {
    let (mut current, token) =
        (dashboard.setup.listener.lock().await, Some(credentials::digest(&accepted.token)));
    let Some(listener) = current.as_mut().filter(|it| !it.stop.is_cancelled() && it.token == token) else {
        drop(current);
        return invitations::accept(&dashboard.authorizer, audit_event, accepted).await;
    };
    let session = invitations::accept_first(&dashboard.authorizer, audit_event, accepted).await?;
    listener.token = None;
    Ok(session)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_listener_and_its_connections_end_with_its_lifetime() {
        use tokio::io::AsyncReadExt;
        let (listener, stop) =
            (bind(Some(Ipv4Addr::LOCALHOST.into()), 0).await.unwrap(), CancellationToken::new());
        let address = listener.local_addr().unwrap();
        let mut connection = tokio::net::TcpStream::connect(address).await.unwrap();
        serve(listener, None, axum::Router::new(), Duration::from_millis(50), stop.clone()).await;
        assert!(stop.is_cancelled() && std::net::TcpStream::connect(address).is_err());
        assert!(tokio::time::timeout(Duration::from_secs(10), connection.read_u8()).await.unwrap().is_err());
    }
}
