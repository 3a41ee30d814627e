//! `/session`: logging in and out.

use crate::access::Session;
use crate::{AccessMode, Site, api};
use axum::Extension;
use axum::extract::{Path, State};
use gantry_auth::AuditEvent;
use gantry_auth::providers::{self, LoginCallback};
use gantry_http_server::body::SmallJson;
use gantry_http_server::{Reply, stream};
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
    State(site): State<Site>,
    audit_event: AuditEvent,
    SmallJson(key): SmallJson<LoginRequest>,
) -> Reply {
    let (dashboard, access) = (&site.dashboard, &site.dashboard.access);
    audit_event.is_about("login", "panel", "");
    let session = match (&key.r#return, key.token.as_str()) {
        (Some(back), _) => providers::finish(&dashboard.authorizer, &audit_event, back).await?.token,
        (None, "") => access.enter_with_password(dashboard, &audit_event, &key.user, &key.password).await?,
        (None, token) => access.enter_with_link(dashboard, &audit_event, token).await?,
    };
    stream::json(&serde_json::json!({ "Session": session }))
}

/// `GET /session/providers`: the names for the buttons of the log-in page.
pub async fn list(State(site): State<Site>) -> Reply {
    stream::json(&providers::names(&*gantry_auth::policy(&site.dashboard.authorizer)?))
}

/// `POST /session/providers/NAME`: begins a log-in, from which the browser comes back to the address at which it is now.
pub async fn begin(State(site): State<Site>, Path(name): Path<String>, headers: HeaderMap) -> Reply {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let scheme = if site.way == AccessMode::Address { "https" } else { "http" };
    stream::json(
        &providers::begin(&site.dashboard.authorizer, &name, &format!("{scheme}://{host}/{CALLBACK}"))
            .await?,
    )
}

/// Ends the session of the request.
pub async fn leave(State(site): State<Site>, Extension(session): Extension<Session>) -> Reply {
    let dashboard = &site.dashboard;
    session.principal.audit_event.is_about("logout", "panel", "");
    if gantry_auth::has_users(&dashboard.authorizer) {
        // A full disk must not keep a session open.
        drop(session.principal.audit_event.begin());
    }
    match (session.signed, &session.principal.identity) {
        (Some(signed), _) => {
            dashboard.access.end(&signed.id, signed.until);
            // Its key is good at the other managers, too.
            let own = dashboard.cluster.info().node_id;
            let nodes = dashboard.cluster.known_nodes().into_iter();
            for node in nodes.filter(|node| node.manager_status.is_some() && node.id != own) {
                gantry_task::spawn(api::end_at(Arc::clone(dashboard), node.id.to_string(), signed.clone()));
            }
        }
        (None, Identity::Token(id)) => {
            dashboard.cluster.edit_rbac(vec![Step::Remove(Token::key(id))]).await?
        }
        (None, _) => {}
    }
    stream::empty(StatusCode::NO_CONTENT)
}
