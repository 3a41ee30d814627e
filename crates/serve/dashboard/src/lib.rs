//! The web dashboard: serves the frontend and proxies its requests to the API of any node.
//!
//! [`Dashboard`] holds the node's state, [`Access`] manages login links and sessions, and [`router`] builds
//! the routes below. The dashboard authenticates users, and the target node authorizes each proxied request.
//!
//! - `/`, `/*.js`, … (`assets`): the embedded frontend files.
//! - `POST /session`, `DELETE /session` (`session`): login by link, password or OIDC code, and logout.
//! - `/session/providers`, `/callback` (`session`): the OpenID Connect redirect flow.
//! - `GET /live` (`live`): the cluster state and its changes, over a WebSocket.
//! - `POST /deploy` (`deploy`): deploys, stops or removes an application.
//! - `GET /compose-schema` (`deploy`): the JSON Schema for the editor.
//! - `POST /webhooks/NAME`: webhooks of the repositories that `gantry_git` deploys.
//! - `/api/NODE/…` (`api`): a node's API, where `here` means the local node.
//! - `/follow/NODE/…` (`api`): streaming API responses over a WebSocket, because browsers limit the number of
//!   HTTP connections.
//!
//! Nothing is exposed by default. Connections arrive in four ways:
//!
//! - `gantry dashboard` listens on the user's machine, and tunnels them through the API.
//! - The reverse proxies pass on those to the dashboard's hostnames (`hostname`).
//! - `gantry setup` opens a temporary listener ([`setup`]).
//! - The daemon's settings can name a permanent one.
//!
//! # Examples
//!
//! ```
//! // The TCP listener is opt-in.
//! assert!(gantry_dashboard::DashboardSettings::default().listen.is_none());
//! ```

mod access;
mod api;
mod assets;
mod deploy;
mod hostname;
mod live;
mod session;
pub mod setup;
mod signed_token;

pub use access::Access;
pub use api::ask;

use access::Session;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, delete, get, post};
use axum::serve::Listener;
use axum::{Extension, Router};
use gantry_auth::{AuditEvent, Source, credentials};
use gantry_http_server::{ApiError, Reply};
use gantry_registry::tls::TlsError;
use gantry_registry::{Tls, Users};
use gantry_router::client_key;
use gantry_router::connection_limit::ConnectionLimiter;
use http::{HeaderValue, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The timeout for reading request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of concurrent TCP connections.
const MAX_CONNECTIONS: usize = 512;
/// The maximum number of concurrent connections from one IP address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 64;

/// How browsers connect to the dashboard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessMode {
    /// Plain HTTP to a loopback address on the browser's machine.
    Loopback,
    /// HTTPS, possibly from other machines.
    Address,
    /// HTTPS to one of the hostnames in the ingress configuration.
    Hostname,
}

/// The dashboard of one node.
pub struct Dashboard {
    /// The listener and login settings.
    pub settings: DashboardSettings,
    /// The node's name.
    pub name: String,
    /// The runtime directory, which holds temporary deployment files.
    pub run_root: PathBuf,
    /// The node's own API.
    pub api: gantry_worker::LocalApi,
    /// The handle for reading the cluster state and connecting to other nodes.
    pub cluster: gantry_cluster::Cluster,
    /// Authenticates users.
    pub authorizer: Arc<gantry_auth::Authorizer>,
    /// Login links and sessions.
    pub access: Access,
    /// The temporary listener.
    pub setup: setup::Setup,
}

/// The state shared by all route handlers: the dashboard, and how browsers connect to it.
#[derive(Clone)]
struct Site {
    dashboard: Arc<Dashboard>,
    way: AccessMode,
}

/// The dashboard's content security policy. The policy blocks all cross-origin traffic. It allows inline
/// styles, because the terminal library needs them.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
font-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Builds the dashboard's router. Requests must carry their [`Source`] as an extension.
pub fn router(dashboard: Arc<Dashboard>, way: AccessMode) -> Router {
    let site = Site { dashboard, way };
    let protected = Router::new()
        .route("/live", get(live::live))
        .route("/follow/{node}/{*path}", get(api::follow))
        .route("/compose-schema", get(deploy::schema))
        .route("/deploy", post(deploy::deploy))
        .route("/api/{node}/{*path}", any(api::pass))
        .route("/session", delete(session::leave))
        .route_layer(middleware::from_fn_with_state(site.clone(), guard));
    Router::new()
        .route("/session", post(session::enter))
        .route("/session/providers", get(session::list))
        .route("/session/providers/{name}", post(session::begin))
        .merge(protected)
        .route_layer(middleware::from_fn_with_state(site.clone(), audit_request))
        .fallback(page)
        .layer(middleware::from_fn_with_state(site.clone(), hostname::restrict))
        // Webhooks come from other sites, and carry a signature instead of a session.
        .route("/webhooks/{name}", post(webhook))
        .layer(middleware::from_fn(headers))
        .with_state(site)
}

async fn webhook(State(site): State<Site>, Path(name): Path<String>, request: Request) -> Reply {
    let (parts, body) = request.into_parts();
    gantry_git::receive_webhook(&site.dashboard.authorizer, name, parts.headers, body).await
}

/// Attaches an audit event to the request and logs the outcome. Proxied requests are audited by the target
/// node.
async fn audit_request(
    State(site): State<Site>,
    Extension(source): Extension<Source>,
    mut request: Request,
    next: Next,
) -> Reply {
    access::same_site(site.way, request.headers())?;
    let line = format!("{} {}", request.method(), request.uri().path());
    let audit_event = AuditEvent::new(&site.dashboard.authorizer.audit, source, &line);
    request.extensions_mut().insert(audit_event.clone());
    let response = next.run(request).await;
    if gantry_auth::has_users(&site.dashboard.authorizer) {
        audit_event.end(response.status());
    }
    Ok(response)
}

/// Requires a valid session, and attaches it to the request.
async fn guard(State(site): State<Site>, audit_event: AuditEvent, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    match site.dashboard.access.allow(&site.dashboard, audit_event.clone(), site.way, &head).await {
        Ok(session) => {
            setup::close_on_arrival(&site.dashboard, &session).await;
            head.extensions.insert(session);
            next.run(Request::from_parts(head, body)).await
        }
        Err(error) => {
            credentials::count_unauthenticated(&site.dashboard.authorizer, &audit_event);
            error.into_response()
        }
    }
}

/// Returns the error for a dashboard request made through a scoped socket. Such requests are rejected for two
/// reasons. A login link would make the socket's permissions usable outside the container that mounts the
/// socket. The login page would let that container guess passwords.
pub fn closed_to_sockets() -> ApiError {
    ApiError::forbidden(
        "the dashboard is not available through a scoped socket. Connect directly to the daemon's API \
         address instead",
    )
}

async fn headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CSP));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn page(request: Request) -> Reply {
    let name = request.uri().path().trim_start_matches('/');
    let name = if name.is_empty() || name == session::CALLBACK { "index.html" } else { name };
    let file = assets::file(name).ok_or_else(|| ApiError::not_found("page not found"))?;
    let mut response = Response::new(Body::from(file.bytes));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(file.kind));
    // Always revalidate, so that files from different builds are never mixed.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if file.is_compressed {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

/// Serves one connection.
pub async fn serve<C>(router: Router, connection: C)
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let served = hyper::server::conn::http1::Builder::new()
        .half_close(false)
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .serve_connection(TokioIo::new(connection), TowerToHyperService::new(router))
        .with_upgrades();
    if let Err(error) = served.await {
        tracing::debug!(%error, "dashboard connection failed");
    }
}

async fn serve_tls<C>(router: Router, tls: &Tls, connection: C)
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    match tls.accept(connection).await {
        Ok(connection) => serve(router, connection).await,
        Err(error) => tracing::debug!(%error, "TLS handshake with the dashboard failed"),
    }
}

/// Returns limits that keep one peer from starving other peers or the API.
fn limiter() -> Arc<ConnectionLimiter> {
    ConnectionLimiter::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS)
}

/// Accepts and serves connections until `stop` is canceled, which also closes them.
async fn accept(mut listener: TcpListener, tls: Option<Tls>, router: Router, stop: CancellationToken) {
    // WebSockets outlive their HTTP connection, so they watch the token themselves.
    let (limiter, router) = (limiter(), router.layer(Extension(stop.clone())));
    while let Some((connection, address)) = stop.run_until_cancelled(Listener::accept(&mut listener)).await {
        let peer = address.ip().to_canonical();
        let Some(permit) = limiter.try_acquire(Some(client_key(peer))) else {
            tracing::debug!(%peer, "too many dashboard connections");
            continue;
        };
        let router = router.clone().layer(Extension(Source::Address(peer)));
        let tls = tls.clone();
        gantry_task::spawn(stop.clone().run_until_cancelled_owned(async move {
            // This fails only if the connection has closed, which the next step notices too.
            drop(connection.set_nodelay(true));
            match tls {
                Some(tls) => serve_tls(router, &tls, connection).await,
                None => serve(router, connection).await,
            }
            drop(permit);
        }));
    }
}

/// The dashboard's listener and login settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DashboardSettings {
    /// The TCP listen address, or `None` to disable the listener.
    pub listen: Option<std::net::SocketAddr>,
    /// The path of the TLS certificate chain.
    pub tls_cert: Option<PathBuf>,
    /// The path of the TLS private key.
    pub tls_key: Option<PathBuf>,
    /// The path of an htpasswd file with bcrypt password hashes.
    pub htpasswd: Option<PathBuf>,
}

/// An error that prevents the dashboard from starting.
#[derive(Debug, thiserror::Error)]
pub enum DashboardError {
    /// The TLS certificate or key could not be loaded.
    #[error("failed to load the dashboard's certificate")]
    Tls(#[from] TlsError),
    /// The htpasswd file could not be read.
    #[error("failed to read the dashboard's users")]
    Users(#[from] gantry_registry::access::HtpasswdError),
    /// The node's signing key or the socket could not be read or created.
    #[error("{operation} {}", path.display())]
    File {
        /// The start of the error message, which names the failed operation.
        operation: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The listen address could not be bound.
    #[error("failed to serve the dashboard on {address}")]
    Address {
        /// The configured listen address.
        address: std::net::SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// Starts serving the reverse proxy's `socket` and the configured address, if any, until `stop` is canceled.
///
/// # Errors
///
/// Fails if either cannot be bound or the TLS certificate cannot be loaded.
pub async fn listen(
    dashboard: &Arc<Dashboard>,
    socket: PathBuf,
    stop: CancellationToken,
) -> Result<(), DashboardError> {
    hostname::listen(dashboard, socket, stop.clone())?;
    let settings = &dashboard.settings;
    let Some(address) = settings.listen else { return Ok(()) };
    let listener =
        TcpListener::bind(address).await.map_err(|source| DashboardError::Address { address, source })?;
    let files = settings.tls_cert.as_ref().zip(settings.tls_key.as_ref());
    let tls = files.map(|(certificate, key)| Tls::open(certificate, key)).transpose()?;
    // Configuration validation allows plain HTTP only on loopback addresses.
    let way = if tls.is_some() { AccessMode::Address } else { AccessMode::Loopback };
    gantry_task::spawn(accept(listener, tls, router(Arc::clone(dashboard), way), stop));
    tracing::info!(%address, "dashboard is ready");
    Ok(())
}

/// Loads the htpasswd file, if one is configured.
fn users(settings: &DashboardSettings) -> Result<Option<Users>, DashboardError> {
    Ok(settings.htpasswd.as_ref().map(Users::open).transpose()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpSocket, TcpStream};

    async fn connect(from: &str, to: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(from.parse().unwrap()).unwrap();
        socket.connect(to).await.unwrap()
    }

    /// Sends a request and returns the start of the response, or an empty string if the server closes the
    /// connection.
    async fn ask(connection: &mut TcpStream) -> String {
        let mut answer = vec![0; 12];
        let _closed = connection.write_all(b"GET / HTTP/1.1\r\nHost: dashboard\r\n\r\n").await;
        let length = connection.read(&mut answer).await.unwrap_or_default();
        String::from_utf8_lossy(&answer[..length]).into_owned()
    }

    #[tokio::test]
    async fn one_address_cannot_take_all_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().route("/", get(async || "here"));
        let stop = CancellationToken::new();
        let _end = stop.clone().drop_guard();
        tokio::spawn(accept(listener, None, router, stop));
        let mut greedy = Vec::new();
        for _ in 0..MAX_CONNECTIONS_PER_ADDRESS {
            let mut connection = connect("127.0.0.2:0", address).await;
            assert_eq!(ask(&mut connection).await, "HTTP/1.1 200");
            greedy.push(connection);
        }
        assert_eq!(ask(&mut connect("127.0.0.2:0", address).await).await, "");
        assert_eq!(ask(&mut connect("127.0.0.3:0", address).await).await, "HTTP/1.1 200");
        greedy.clear();
        // Connection permits are released asynchronously.
        while ask(&mut connect("127.0.0.2:0", address).await).await.is_empty() {
            tokio::task::yield_now().await;
        }
    }
}
