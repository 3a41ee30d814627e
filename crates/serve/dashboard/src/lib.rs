//! The panel: pages for a browser, and the way from there to the API of every node.
//!
//! | path | answer |
//! |---|---|
//! | `/`, `/*.js`, … | the files of the crate `dashboard` |
//! | `POST /session`, `DELETE /session` | log in with a link, a password or the code of a provider, log out |
//! | `/session/providers`, `/callback` | the way to a provider of OpenID Connect, and back |
//! | `GET /live` | what the managers know, and every change of it (WebSocket) |
//! | `POST /deploy` | runs, stops or removes an application |
//! | `/api/NODE/…` | the API of a node; `local` is the one that answers |
//! | `/follow/NODE/…` | the same for answers that don't end, over a WebSocket: browsers open few other connections |
//!
//! It listens on an address only if the settings name one. Otherwise `gantry dashboard` listens on the user's own machine, and
//! its connections come through the API's socket.

mod access;
mod api;
mod assets;
mod deploy;
mod live;
mod session;
mod signed_token;

pub use access::Access;
pub use api::ask;
pub use deploy::confine;

use gantry_auth::{AuditEvent, Source, credentials};

use access::Session;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, delete, get, post};
use axum::{Extension, Router};
use gantry_http_server::{ApiError, Reply};
use gantry_registry::tls::TlsError;
use gantry_registry::{Tls, Users};
use http::{HeaderValue, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// How long a client may take for the head of a request.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Most connections from other machines at the same time.
const MAX_CONNECTIONS: usize = 512;
/// Most of them from one address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 64;

/// How a browser reaches the panel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessMode {
    /// From its own machine only.
    Loopback,
    /// From elsewhere, by TLS.
    Address,
}

/// The dashboard of one node.
pub struct Dashboard {
    /// Where it listens.
    pub settings: DashboardSettings,
    /// The node's name.
    pub name: String,
    /// The directory for the files of deployments.
    pub run_root: PathBuf,
    /// The Unix socket of the node's API, if it has one.
    pub api_socket: Option<PathBuf>,
    /// Takes connections to the node's API.
    pub clients: tokio::sync::mpsc::Sender<tokio::net::UnixStream>,
    /// The cluster.
    pub cluster: gantry_cluster::Cluster,
    /// Authenticates users.
    pub authorizer: Arc<gantry_auth::Authorizer>,
    /// Login links and sessions.
    pub access: Access,
}

/// The panel of one node, for one way to it.
#[derive(Clone)]
struct Site {
    dashboard: Arc<Dashboard>,
    way: AccessMode,
}

/// What browsers may do with the pages: nothing comes from or goes to another site. The terminal's library sets styles.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
font-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// All pages and ways. Requests need their [`Source`] as an extension.
pub fn router(dashboard: Arc<Dashboard>, way: AccessMode) -> Router {
    let site = Site { dashboard, way };
    let protected = Router::new()
        .route("/live", get(live::live))
        .route("/follow/{node}/{*path}", get(api::follow))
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
        .layer(middleware::from_fn(headers))
        .with_state(site)
}

/// Gives a request its visit, and writes its end into the audit log. What is passed on to a node is in that node's log.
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

/// Every page and stream asks here.
async fn guard(
    State(site): State<Site>,
    audit_event: AuditEvent,
    mut request: Request,
    next: Next,
) -> Response {
    match site.dashboard.access.allow(&site.dashboard, audit_event.clone(), request.headers()).await {
        Ok(session) => {
            request.extensions_mut().insert(session);
            next.run(request).await
        }
        Err(error) => {
            credentials::count_unauthenticated(&site.dashboard.authorizer, &audit_event);
            error.into_response()
        }
    }
}

/// A link would carry a socket's rights out of its container, and a container has no use for a place to guess passwords.
pub fn closed_to_sockets() -> ApiError {
    ApiError::forbidden("the panel is not reached through a scoped socket: use the API's own address")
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
    // The files of one build fit together, so each is asked for again.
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
        tracing::debug!(%error, "a connection of the panel ended");
    }
}

/// Serves the connections of a listener. Nobody gets so many that others, or the API, have none.
async fn accept<L>(mut listener: L, router: Router, stop: CancellationToken)
where
    L: axum::serve::Listener<Addr = SocketAddr>,
{
    let all = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut peers: HashMap<IpAddr, Arc<Semaphore>> = HashMap::new();
    while let Some((connection, address)) = stop.run_until_cancelled(listener.accept()).await {
        let peer = address.ip();
        peers.retain(|_, own| own.available_permits() < MAX_CONNECTIONS_PER_ADDRESS);
        let own = peers.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(MAX_CONNECTIONS_PER_ADDRESS)));
        let places = (Arc::clone(own).try_acquire_owned(), Arc::clone(&all).try_acquire_owned());
        let (Ok(own), Ok(place)) = places else {
            tracing::debug!(%peer, "the panel has too many connections");
            continue;
        };
        let router = router.clone().layer(Extension(Source::Address(peer)));
        gantry_task::spawn(async move {
            serve(router, connection).await;
            drop((own, place));
        });
    }
}

/// Where the panel listens, and who may log in there.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DashboardSettings {
    /// The address; `None`: it listens nowhere.
    pub listen: Option<std::net::SocketAddr>,
    /// Its certificate, with the intermediate certificates.
    pub tls_cert: Option<PathBuf>,
    /// The certificate's key.
    pub tls_key: Option<PathBuf>,
    /// File with users and bcrypt hashes of their passwords.
    pub htpasswd: Option<PathBuf>,
}

/// Why the panel can't be served.
#[derive(Debug, thiserror::Error)]
pub enum DashboardError {
    /// Its certificate can't be used.
    #[error("use the panel's certificate")]
    Tls(#[from] TlsError),
    /// Its users can't be read.
    #[error("read the panel's users")]
    Users(#[from] gantry_registry::access::HtpasswdError),
    /// Its own key can't be read or written.
    #[error("{operation} {}", path.display())]
    Key {
        /// The failed action.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The address can't be used.
    #[error("serve the panel on {address}")]
    Address {
        /// The address.
        address: std::net::SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// Opens the address of the settings.
pub async fn listen(dashboard: &Arc<Dashboard>, stop: CancellationToken) -> Result<(), DashboardError> {
    let settings = &dashboard.settings;
    let Some(address) = settings.listen else { return Ok(()) };
    let failed = |source| DashboardError::Address { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    match (&settings.tls_cert, &settings.tls_key) {
        (Some(certificate), Some(key)) => {
            let listener = Tls::open(certificate, key)?.listen(listener).map_err(failed)?;
            gantry_task::spawn(accept(listener, router(Arc::clone(dashboard), AccessMode::Address), stop));
        }
        // The settings allow this on loopback addresses only.
        _ => drop(gantry_task::spawn(accept(
            listener,
            router(Arc::clone(dashboard), AccessMode::Loopback),
            stop,
        ))),
    }
    tracing::info!(%address, "panel is ready");
    Ok(())
}

/// Who may log in with a password.
fn users(settings: &DashboardSettings) -> Result<Option<Users>, DashboardError> {
    Ok(settings.htpasswd.as_ref().map(Users::open).transpose()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpSocket, TcpStream};

    async fn connect(from: &str, to: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(from.parse().unwrap()).unwrap();
        socket.connect(to).await.unwrap()
    }

    /// What the other side answers; nothing if it closes the connection.
    async fn ask(connection: &mut TcpStream) -> String {
        let mut answer = vec![0; 12];
        let _closed = connection.write_all(b"GET / HTTP/1.1\r\nHost: panel\r\n\r\n").await;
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
        tokio::spawn(accept(listener, router, stop));
        let mut greedy = Vec::new();
        for _ in 0..MAX_CONNECTIONS_PER_ADDRESS {
            let mut connection = connect("127.0.0.2:0", address).await;
            assert_eq!(ask(&mut connection).await, "HTTP/1.1 200");
            greedy.push(connection);
        }
        assert_eq!(ask(&mut connect("127.0.0.2:0", address).await).await, "");
        assert_eq!(ask(&mut connect("127.0.0.3:0", address).await).await, "HTTP/1.1 200");
        greedy.clear();
        // The places come back a moment later.
        while ask(&mut connect("127.0.0.2:0", address).await).await.is_empty() {
            tokio::task::yield_now().await;
        }
    }
}
