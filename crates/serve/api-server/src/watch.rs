//! `?watch=1`: turns any `GET` request for a JSON document into a stream of that document's versions.
//!
//! The request is repeated through all middleware when the cluster state changes, so every version is
//! authorized like a request of its own. The stream ends at the first error, which the client gets when it
//! reconnects.

use crate::daemon::Daemon;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use gantry_http_server::{ApiError, RequestContext};
use http::request::Parts;
use http::{Method, StatusCode, header};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The least time between two requests. It is a tenth of the watch's age, within these limits, so that a
/// short operation is reported at once and a long one costs little.
const MIN_INTERVALS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(100)];
/// The most time between two requests. Some documents depend on the clock or on what nodes report.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// A watch rests this many times as long as its last request took.
const REST_FACTOR: u32 = 4;
/// An unchanged document is sent again after this time, so that the client can tell that the daemon is alive.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Middleware that serves `?watch=1` on a manager. Any other node answers once. Streams end with `stop`.
pub async fn serve(
    State((daemon, stop)): State<(Arc<Daemon>, CancellationToken)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let Some(index) = watched_index(&daemon, &mut parts).await else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    let started_at = Instant::now();
    let mut watch =
        Watch { daemon, parts, next, index, started_at, requested_at: started_at, last: Bytes::new() };
    watch.last = match document(watch.request().await).await {
        Ok(document) => document,
        Err(response) => return response,
    };
    let first = stream::iter([watch.last.clone()]);
    let later = stream::unfold(watch, async |mut watch| Some((watch.next_version().await?, watch)));
    let lines = first
        .chain(later)
        .take_until(stop.cancelled_owned())
        .map(|it| Ok([it.trim_ascii_end(), b"\n"].concat().into()));
    gantry_http_server::stream::chunks("application/json", lines)
}

/// Returns the index of this manager's state, if the request is to be watched.
async fn watched_index(daemon: &Daemon, parts: &mut Parts) -> Option<u64> {
    if parts.method != Method::GET || !parts.uri.query()?.contains("watch") {
        return None;
    }
    let Ok(context) = RequestContext::from_request_parts(parts, &()).await;
    // A client without credentials must not be able to hold a connection.
    let is_watch = context.query.flag("watch") && !gantry_auth::endpoints::is_public(parts.uri.path());
    is_watch.then(|| daemon.cluster.known_state())?.map(|state| state.index())
}

fn is_document(response: &Response) -> bool {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
    response.status() == StatusCode::OK && is_json && response.body().size_hint().exact().is_some()
}

/// Returns the body of a response that is one JSON document, and otherwise the response.
async fn document(response: Response) -> Result<Bytes, Response> {
    if !is_document(&response) {
        return Err(response);
    }
    let (parts, body) = response.into_parts();
    axum::body::to_bytes(body, usize::MAX).await.map_err(|_| Response::from_parts(parts, Body::empty()))
}

struct Watch {
    daemon: Arc<Daemon>,
    parts: Parts,
    next: Next,
    /// The index of a state that was applied before the last request began.
    index: u64,
    started_at: Instant,
    requested_at: Instant,
    last: Bytes,
}

impl Watch {
    async fn request(&mut self) -> Response {
        self.requested_at = Instant::now();
        let response = self.next.clone().run(Request::from_parts(self.parts.clone(), Body::empty())).await;
        // A plain read may be stale, but a client that waits for a change must learn that none can arrive.
        if is_document(&response) && !self.daemon.cluster.has_leader() {
            return ApiError::from(gantry_cluster::Error::no_leader()).into_response();
        }
        response
    }

    async fn next_version(&mut self) -> Option<Bytes> {
        let sent_at = Instant::now();
        loop {
            let rest = (self.started_at.elapsed() / 10).clamp(MIN_INTERVALS[0], MIN_INTERVALS[1]);
            let rest = rest.max(self.requested_at.elapsed() * REST_FACTOR).min(MAX_INTERVAL);
            let changed = async {
                tokio::time::sleep(rest).await;
                self.daemon.cluster.state_after(self.index).await
            };
            if let Ok(state) = tokio::time::timeout(MAX_INTERVAL, changed).await {
                self.index = state.ok()?.index();
            }
            let document = document(self.request().await).await.ok()?;
            if document != self.last || sent_at.elapsed() >= REPEAT_INTERVAL {
                self.last = document.clone();
                return Some(document);
            }
        }
    }
}
