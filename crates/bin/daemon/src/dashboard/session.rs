//! `/session`: logging in and out.

use super::access::Session;
use super::{AccessMode, Dashboard, api};
use crate::auth::providers::{self, LoginCallback};
use crate::auth::{self, AuditEvent};
use crate::http::body::SmallJson;
use crate::http::{Reply, stream};
use axum::Extension;
use axum::extract::{Path, State};
use gantry_rbac::Identity;
use gantry_rbac::edit::Step;
use gantry_rbac::record::{RecordType, Token};
use http::StatusCode;
use http::{HeaderMap, header};
use serde::Deserialize;
use std::sync::Arc;

/// The page to which providers send browsers back.
pub const CALLBACK: &str = "callback";

/// Body of `POST /session`: a link's token, a user with a password, or the return from a provider.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoginRequest {
    token: String,
    user: String,
    password: String,
    r#return: Option<LoginCallback>,
}

/// Gives a session for a key.
pub async fn enter(
    State(dashboard): State<Dashboard>,
    audit_event: AuditEvent,
    SmallJson(key): SmallJson<LoginRequest>,
) -> Reply {
    let (daemon, access) = (&dashboard.daemon, &dashboard.daemon.dashboard);
    audit_event.is_about("login", "panel", "");
    let session = match (&key.r#return, key.token.as_str()) {
        (Some(back), _) => providers::finish(daemon, &audit_event, back).await?.token,
        (None, "") => access.enter_with_password(daemon, &audit_event, &key.user, &key.password).await?,
        (None, token) => access.enter_with_link(daemon, &audit_event, token).await?,
    };
    stream::json(&serde_json::json!({ "Session": session }))
}

/// `GET /session/providers`: the names for the buttons of the log-in page.
pub async fn list(State(dashboard): State<Dashboard>) -> Reply {
    stream::json(&providers::names(&*auth::policy(&dashboard.daemon)?))
}

/// `POST /session/providers/NAME`: begins a log-in, from which the browser comes back to the address at which it is now.
pub async fn begin(
    State(dashboard): State<Dashboard>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Reply {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let scheme = if dashboard.way == AccessMode::Address { "https" } else { "http" };
    stream::json(&providers::begin(&dashboard.daemon, &name, &format!("{scheme}://{host}/{CALLBACK}")).await?)
}

/// Ends the session of the request.
pub async fn leave(State(dashboard): State<Dashboard>, Extension(session): Extension<Session>) -> Reply {
    let daemon = &dashboard.daemon;
    session.principal.audit_event.is_about("logout", "panel", "");
    if auth::has_users(daemon) {
        // A full disk must not keep a session open.
        drop(session.principal.audit_event.begin());
    }
    match (session.signed, &session.principal.identity) {
        (Some(signed), _) => {
            daemon.dashboard.end(&signed.id, signed.until);
            // Its key is good at the other managers, too.
            let own = daemon.cluster.info().node_id;
            let nodes = daemon.cluster.known_nodes().into_iter();
            for node in nodes.filter(|node| node.manager_status.is_some() && node.id != own) {
                gantry_task::spawn(api::end_at(Arc::clone(daemon), node.id.to_string(), signed.clone()));
            }
        }
        (None, Identity::Token(id)) => daemon.cluster.edit_rbac(vec![Step::Remove(Token::key(id))]).await?,
        (None, _) => {}
    }
    stream::empty(StatusCode::NO_CONTENT)
}
