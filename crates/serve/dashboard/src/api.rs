//! Proxies browser requests to the API of any node.

use crate::Dashboard;
use crate::access::WEBSOCKET_PROTOCOL;
use crate::{Session, Site};
use axum::body::Body;
use axum::extract::{Path, Request, State};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future, stream};
use gantry_auth::{Principal, forwarded_identity};
use gantry_endpoints::Endpoint;
use gantry_http_server::websocket::{self, Handshake, Payload};
use gantry_http_server::{ApiError, Hijack, Reply};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio_tungstenite::tungstenite::protocol::Message;

/// The node name that refers to the local node.
const LOCAL_NODE: &str = "here";
/// API paths that are not proxied, because they expose cluster keys or create further dashboard logins.
const BLOCKED_PATHS: [&str; 3] = ["/swarm/unlockkey", "/gantry/store", "/gantry/dashboard"];

/// Proxies a request, including any connection upgrade.
pub async fn pass(
    State(site): State<Site>,
    Path((node, _)): Path<(String, String)>,
    axum::Extension(session): axum::Extension<Session>,
    mut request: Request,
) -> Reply {
    let browser = upgrade::on(&mut request);
    *request.uri_mut() = target(request.uri(), "/api/")?;
    let mut response = ask_as(&site.dashboard, &node, &session.principal, request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let node = upgrade::on(&mut response);
        gantry_task::spawn(carry(site.dashboard, session, browser, node));
        let protocol = HeaderValue::from_static(WEBSOCKET_PROTOCOL);
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        return Ok(response.map(Body::new));
    }
    Ok(response.map(|body| Body::from_stream(while_logged_in(site.dashboard, session, body))))
}

/// Streams a response body, cutting it off if the user's session expires or is revoked.
fn while_logged_in(
    dashboard: Arc<Dashboard>,
    session: Session,
    body: Incoming,
) -> impl Stream<Item = Result<Bytes, hyper::Error>> + Send {
    body.into_data_stream()
        .take_until(Box::pin(async move { dashboard.access.over(&dashboard, &session).await }))
}

/// Relays a streaming response as WebSocket messages. The first message is the content type.
pub async fn follow(
    State(site): State<Site>,
    Path((node, _)): Path<(String, String)>,
    axum::Extension(session): axum::Extension<Session>,
    headers: HeaderMap,
    uri: Uri,
    hijack: Hijack,
) -> Reply {
    let handshake = Handshake::read(&headers, Payload::Binary)?;
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = target(&uri, "/follow/")?;
    let answer = ask_as(&site.dashboard, &node, &session.principal, request).await?;
    if !answer.status().is_success() {
        return Ok(answer.map(Body::new));
    }
    let kind = answer.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let kind = stream::iter([Message::text(kind.unwrap_or_default())]);
    let pieces = while_logged_in(site.dashboard, session, answer.into_body());
    let pieces = pieces.scan((), |(), piece| future::ready(piece.ok().map(Message::binary)));
    let mut response = hijack.upgrade("websocket", async move |connection| {
        websocket::send_messages(connection, Box::pin(kind.chain(pieces))).await;
    })?;
    handshake.accept_as(WEBSOCKET_PROTOCOL, &mut response);
    Ok(response)
}

/// Sends a request to a node's API with the daemon's own permissions.
///
/// # Errors
///
/// Fails if the node is unknown or unreachable, or the connection breaks. An HTTP error status is returned as
/// `Ok`.
pub async fn ask(
    dashboard: &Dashboard,
    node: &str,
    request: Request,
) -> Result<http::Response<Incoming>, ApiError> {
    send(connect(dashboard, node).await?, node, request).await
}

/// Sends a request on behalf of `principal`. The target node authorizes and audits it.
async fn ask_as(
    dashboard: &Dashboard,
    node: &str,
    principal: &Principal,
    request: Request,
) -> Result<http::Response<Incoming>, ApiError> {
    principal.audit_event.keep_quiet();
    send(connect_as(dashboard, node, principal).await?, node, request).await
}

/// Opens a connection to a node's API that is authenticated as `principal`.
async fn connect_as(
    dashboard: &Dashboard,
    node: &str,
    principal: &Principal,
) -> Result<UnixStream, ApiError> {
    let mut stream = connect(dashboard, node).await?;
    forwarded_identity::forward_identity(&dashboard.authorizer, principal, &mut stream).await?;
    Ok(stream)
}

async fn send(
    stream: UnixStream,
    node: &str,
    mut request: Request,
) -> Result<http::Response<Incoming>, ApiError> {
    let failed = |error| ApiError::unavailable(format!("request to node {node} failed: {error}"));
    let headers = request.headers_mut();
    for own in [header::AUTHORIZATION, header::SEC_WEBSOCKET_PROTOCOL, header::COOKIE] {
        headers.remove(own);
    }
    headers.insert(header::HOST, HeaderValue::from_static("gantry"));
    gantry_http_client::send_over(stream, request).await.map_err(failed)
}

/// Sends a request without a body to the other managers, on a best-effort basis.
pub fn tell_other_managers<E: Endpoint + Clone>(dashboard: &Arc<Dashboard>, endpoint: &E) {
    let (own, request) = (dashboard.cluster.info().node_id, endpoint.clone().into_request());
    let nodes = dashboard.cluster.known_nodes().into_iter();
    for node in nodes.filter(|node| node.manager_status.is_some() && node.id != own) {
        let built = Request::builder().method(request.method).uri(request.target()).body(Body::empty());
        let (Ok(request), dashboard) = (built, Arc::clone(dashboard)) else { return };
        gantry_task::spawn(async move {
            if let Err(error) = ask(&dashboard, node.id.as_str(), request).await {
                tracing::debug!(node = %node.id, error = error.message, "{} failed", E::OPERATION.id);
            }
        });
    }
}

/// Converts a dashboard proxy URI to an API URI by stripping the route prefix and node name. Rejects the
/// paths in `BLOCKED_PATHS`.
fn target(uri: &Uri, beginning: &str) -> Result<Uri, ApiError> {
    let whole = uri.path_and_query().map_or("", |target| target.as_str());
    let rest = whole.strip_prefix(beginning).and_then(|rest| rest.find('/').map(|start| &rest[start..]));
    let rest = rest.unwrap_or("/");
    let path = rest.split('?').next().unwrap_or_default();
    let plain = percent_encoding::percent_decode_str(path).decode_utf8_lossy().to_ascii_lowercase();
    let words: Vec<&str> = plain.split('/').filter(|word| !word.is_empty()).collect();
    let is_closed = |closed: &&str| {
        let closed: Vec<&str> = closed.split('/').skip(1).collect();
        words.windows(closed.len()).any(|part| part == closed)
    };
    if BLOCKED_PATHS.iter().any(is_closed) {
        return Err(ApiError::forbidden(
            "this endpoint is not available in the dashboard: use the command line",
        ));
    }
    rest.parse().map_err(|error| ApiError::bad_request(format!("invalid request path: {error}")))
}

async fn connect(dashboard: &Dashboard, node: &str) -> Result<UnixStream, ApiError> {
    if node != LOCAL_NODE {
        return Ok(dashboard.cluster.connect(node).await?);
    }
    dashboard.api.connect().await
}

/// Relays an upgraded connection until it closes or the session ends.
async fn carry(
    dashboard: Arc<Dashboard>,
    session: Session,
    browser: upgrade::OnUpgrade,
    node: upgrade::OnUpgrade,
) {
    let (Ok(browser), Ok(node)) = tokio::join!(browser, node) else { return };
    let (mut browser, mut node) = (TokioIo::new(browser), TokioIo::new(node));
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut browser, &mut node) => {}
        () = dashboard.access.over(&dashboard, &session) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_goes_on_as_it_is_written() {
        let target = |text: &str| target(&text.parse().unwrap(), "/api/").map(|uri| uri.to_string());
        assert_eq!(target("/api/here/images/a%2Fb/json?x=1"), Ok("/images/a%2Fb/json?x=1".into()));
        let archive = "/containers/x/archive?path=/gantry/dashboard";
        assert_eq!(target(&format!("/api/here{archive}")).unwrap(), archive);
        for closed in [
            "swarm/unlockkey",
            "v1.44/swarm//unlockkey",
            "swarm/%75nlockkey?x",
            "gantry/dashboard/link",
            "gantry/store/key",
        ] {
            assert!(target(&format!("/api/here/{closed}")).is_err(), "{closed}");
        }
    }
}
