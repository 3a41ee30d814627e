//! `gantry panel`'s way in.
//!
//! `POST /gantry/panel/link`: a link for one log-in as the client. `POST /gantry/panel/connect`: the connection becomes one to the panel.
//! `POST /gantry/panel/end`: ends a session that another manager has ended.

use crate::daemon::Shared;
use crate::http::routing::{Routes, post};
use crate::http::{ApiError, Call, Hijack, Reply, stream};
use crate::panel::{self, Way};
use crate::rights::Actor;
use crate::server::peer::Client;
use axum::Extension;
use gantry_rights::Identity;
use http::StatusCode;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/panel/link", post(link))
        .route("/gantry/panel/connect", post(connect))
        .route("/gantry/panel/end", post(end))
}

async fn link(daemon: Shared, actor: Actor, Extension(client): Extension<Client>) -> Reply {
    actor.visit.is_about("link", "panel", "");
    stream::json(&serde_json::json!({ "Token": daemon.panel.link(&actor, &client)? }))
}

/// The connection has no rights: each request on it needs a session. Its guesses count as the client's.
async fn connect(axum::extract::State(daemon): Shared, actor: Actor, hijack: Hijack) -> Reply {
    if matches!(actor.identity, Identity::Socket(_)) {
        return Err(panel::closed_to_sockets());
    }
    let router = panel::router(daemon, Way::Loopback).layer(Extension(actor.visit.source));
    hijack.upgrade("tcp", async move |client| panel::serve(router, client).await)
}

async fn end(daemon: Shared, call: Call) -> Reply {
    let until = call.query.text("until").and_then(|text| text.parse().ok());
    let (Some(id), Some(until)) = (call.query.text("id"), until) else {
        return Err(ApiError::bad_request("id and until are needed"));
    };
    daemon.panel.end(id, until);
    stream::empty(StatusCode::NO_CONTENT)
}
