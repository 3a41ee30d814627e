//! `gantry dashboard`'s way in.
//!
//! `POST /gantry/panel/link`: a link for one log-in as the client. `POST /gantry/panel/connect`: the connection becomes one to the panel.
//! `POST /gantry/panel/end`: ends a session that another manager has ended.

use crate::daemon::Shared;
use crate::routing::{Routes, post};
use axum::Extension;
use gantry_auth::Principal;
use gantry_dashboard::AccessMode;
use gantry_http_server::peer::Client;
use gantry_http_server::{ApiError, Hijack, Reply, RequestContext, stream};
use gantry_rbac::Identity;
use http::StatusCode;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/panel/link", post(link))
        .route("/gantry/panel/connect", post(connect))
        .route("/gantry/panel/end", post(end))
}

async fn link(daemon: Shared, principal: Principal, Extension(client): Extension<Client>) -> Reply {
    principal.audit_event.is_about("link", "panel", "");
    stream::json(&serde_json::json!({ "Token": daemon.dashboard.access.link(&principal, &client)? }))
}

/// The connection has no rights: each request on it needs a session. Its guesses count as the client's.
async fn connect(axum::extract::State(daemon): Shared, principal: Principal, hijack: Hijack) -> Reply {
    if matches!(principal.identity, Identity::Socket(_)) {
        return Err(gantry_dashboard::closed_to_sockets());
    }
    let router = gantry_dashboard::router(std::sync::Arc::clone(&daemon.dashboard), AccessMode::Loopback)
        .layer(Extension(principal.audit_event.source));
    hijack.upgrade("tcp", async move |client| gantry_dashboard::serve(router, client).await)
}

async fn end(daemon: Shared, call: RequestContext) -> Reply {
    let until = call.query.text("until").and_then(|text| text.parse().ok());
    let (Some(id), Some(until)) = (call.query.text("id"), until) else {
        return Err(ApiError::bad_request("id and until are needed"));
    };
    daemon.dashboard.access.end(id, until);
    stream::empty(StatusCode::NO_CONTENT)
}
