//! The dashboard at the hostnames of the ingress configuration.
//!
//! A node's reverse proxy recognizes the TLS server name, and passes the connection to the daemon's socket
//! without decrypting it. A manager ends TLS. A worker has no key, and relays the connection to a manager.

use crate::{AccessMode, Dashboard, DashboardError, Site};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::{Extension, Router};
use gantry_auth::Source;
use gantry_http_server::{ApiError, Reply};
use gantry_model::http_ingress::{ACME_LABEL, CERTIFICATE_LABEL};
use gantry_model::proxy_protocol::{self, ParsedHeader};
use gantry_model::secret::Secret;
use gantry_registry::Tls;
use gantry_router::connection_limit::ConnectionLimiter;
use gantry_router::protocol::DASHBOARD_STREAM;
use gantry_router::{Certificates, client_key};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

struct Server {
    dashboard: Arc<Dashboard>,
    router: Router,
    limiter: Arc<ConnectionLimiter>,
    /// For clients that may only send webhooks, so that they cannot crowd out the others.
    webhook_limiter: Arc<ConnectionLimiter>,
    relay_limiter: Arc<ConnectionLimiter>,
    tls: Tls,
    /// Has no fallback, so that nobody gets used to typing a password after a browser's warning.
    certificates: Arc<Certificates>,
    /// The secrets that `certificates` were read from.
    secrets: Mutex<Vec<Arc<Secret>>>,
}

/// Starts serving the socket at `path` until `stop` is canceled.
pub fn listen(
    dashboard: &Arc<Dashboard>,
    path: PathBuf,
    stop: CancellationToken,
) -> Result<(), DashboardError> {
    // The last daemon's socket is in the way. If it cannot be removed, binding says why.
    drop(std::fs::remove_file(&path));
    let bound = UnixListener::bind(&path).and_then(|listener| {
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).map(|()| listener)
    });
    let mut listener =
        bound.map_err(|source| DashboardError::File { operation: "failed to listen on", path, source })?;
    let certificates = Arc::<Certificates>::default();
    let server = Arc::new(Server {
        dashboard: Arc::clone(dashboard),
        router: crate::router(Arc::clone(dashboard), AccessMode::Hostname),
        limiter: crate::limiter(),
        webhook_limiter: crate::limiter(),
        relay_limiter: ConnectionLimiter::new(4 * crate::MAX_CONNECTIONS, crate::MAX_CONNECTIONS_PER_ADDRESS),
        tls: Tls::new(Arc::clone(&certificates) as _)?,
        certificates,
        secrets: Mutex::default(),
    });
    gantry_task::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let ((stream, _), server) =
                (axum::serve::Listener::accept(&mut listener).await, Arc::clone(&server));
            gantry_task::spawn(async move {
                if let Err(error) = server.serve(stream).await {
                    tracing::debug!(%error, "dashboard connection failed");
                }
            });
        }
    }));
    Ok(())
}

impl Server {
    async fn serve(&self, mut stream: UnixStream) -> io::Result<()> {
        let (header, client) =
            tokio::time::timeout(crate::HEADER_READ_TIMEOUT, read_header(&mut stream)).await??;
        let state = self.dashboard.cluster.known_state();
        let limiter = match &state {
            Some(state) if allows(state, client) => &self.limiter,
            Some(_) => &self.webhook_limiter,
            // A worker does not know the allowed networks, and takes more than a manager would.
            None => &self.relay_limiter,
        };
        let _permit = limiter.try_acquire(Some(client_key(client))).ok_or(io::ErrorKind::QuotaExceeded)?;
        let Some(state) = state else {
            let opened = self.dashboard.cluster.open_stream_to_manager(DASHBOARD_STREAM).await;
            let mut manager = opened.map_err(io::Error::other)?;
            manager.write_all(&header).await?;
            return tokio::io::copy_bidirectional(&mut stream, &mut manager).await.map(drop);
        };
        self.load_certificates(&state);
        drop(state);
        let router = self.router.clone().layer(Extension(Source::Address(client)));
        crate::serve_tls(router, &self.tls, stream).await;
        Ok(())
    }

    /// Parses the certificates that may cover a hostname, if they have changed.
    fn load_certificates(&self, state: &gantry_planner::State) {
        let config = state.ingress_config().unwrap_or_default();
        let may_cover = |secret: &&Arc<Secret>| {
            let labels = &secret.spec.labels;
            labels.get(CERTIFICATE_LABEL).is_some_and(|host| {
                config.dashboard.has(host) || host.starts_with('*') || !labels.contains_key(ACME_LABEL)
            })
        };
        let new = Vec::from_iter(state.secrets().iter().filter(may_cover).cloned());
        let mut old = self.secrets.lock();
        if *old != new {
            let pems = new.iter().filter_map(|secret| String::from_utf8(secret.spec.content()?).ok());
            self.certificates.follow(&Vec::from_iter(pems));
            *old = new;
        }
    }
}

/// Reads the PROXY protocol header and nothing after it. Returns it with the client's address.
async fn read_header(stream: &mut UnixStream) -> io::Result<(Vec<u8>, IpAddr)> {
    let mut header = Vec::new();
    loop {
        match proxy_protocol::read(&header) {
            ParsedHeader::Client(client, _) => return Ok((header, client)),
            ParsedHeader::Unknown => header.push(stream.read_u8().await?),
            ParsedHeader::Other => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Returns whether a client may open the dashboard at its hostnames.
fn allows(state: &gantry_planner::State, client: IpAddr) -> bool {
    state.ingress_config().is_some_and(|it| it.dashboard.allows(client))
}

/// Like [`allows`], with this node's state.
pub fn is_allowed(dashboard: &Dashboard, source: Source) -> bool {
    matches!(source, Source::Address(ip) if dashboard.cluster.known_state().is_some_and(|it| allows(&it, ip)))
}

/// Refuses requests to a hostname from outside the allowed networks. This checks each request, so that a
/// change also applies to open connections.
pub async fn restrict(
    State(site): State<Site>,
    Extension(source): Extension<Source>,
    request: Request,
    next: Next,
) -> Reply {
    if site.way == AccessMode::Hostname && !is_allowed(&site.dashboard, source) {
        return Err(ApiError::forbidden(format!("the dashboard is not available from {source}")));
    }
    Ok(next.run(request).await)
}
