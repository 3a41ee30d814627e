//! `/session`: logging in and out.

use super::access::Session;
use super::{Panel, Way, api};
use crate::http::body::Small;
use crate::http::{Reply, stream};
use crate::rights::providers::{self, Return};
use crate::rights::{self, Visit};
use axum::Extension;
use axum::extract::{Path, State};
use gantry_rights::Identity;
use gantry_rights::edit::Step;
use gantry_rights::record::{Sort, Token};
use http::StatusCode;
use http::{HeaderMap, header};
use serde::Deserialize;
use std::sync::Arc;

/// The page to which providers send browsers back.
pub const CALLBACK: &str = "callback";

/// Body of `POST /session`: a link's token, a user with a password, or the return from a provider.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Key {
    token: String,
    user: String,
    password: String,
    r#return: Option<Return>,
}

/// Gives a session for a key.
pub async fn enter(State(panel): State<Panel>, visit: Visit, Small(key): Small<Key>) -> Reply {
    let (daemon, access) = (&panel.daemon, &panel.daemon.panel);
    visit.is_about("login", "panel", "");
    let session = match (&key.r#return, key.token.as_str()) {
        (Some(back), _) => providers::finish(daemon, &visit, back).await?.token,
        (None, "") => access.enter_with_password(daemon, &visit, &key.user, &key.password).await?,
        (None, token) => access.enter_with_link(daemon, &visit, token).await?,
    };
    stream::json(&serde_json::json!({ "Session": session }))
}

/// `GET /session/providers`: the names for the buttons of the log-in page.
pub async fn list(State(panel): State<Panel>) -> Reply {
    stream::json(&providers::names(&*rights::policy(&panel.daemon)?))
}

/// `POST /session/providers/NAME`: begins a log-in, from which the browser comes back to the address at which it is now.
pub async fn begin(State(panel): State<Panel>, Path(name): Path<String>, headers: HeaderMap) -> Reply {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let scheme = if panel.way == Way::Address { "https" } else { "http" };
    stream::json(&providers::begin(&panel.daemon, &name, &format!("{scheme}://{host}/{CALLBACK}")).await?)
}

/// Ends the session of the request.
pub async fn leave(State(panel): State<Panel>, Extension(session): Extension<Session>) -> Reply {
    let daemon = &panel.daemon;
    session.actor.visit.is_about("logout", "panel", "");
    if rights::has_users(daemon) {
        // A full disk must not keep a session open.
        drop(session.actor.visit.begin());
    }
    match (session.signed, &session.actor.identity) {
        (Some(signed), _) => {
            daemon.panel.end(&signed.id, signed.until);
            // Its key is good at the other managers, too.
            let own = daemon.cluster.info().node_id;
            let nodes = daemon.cluster.known_nodes().into_iter();
            for node in nodes.filter(|node| node.manager_status.is_some() && node.id != own) {
                gantry_task::spawn(api::end_at(Arc::clone(daemon), node.id.to_string(), signed.clone()));
            }
        }
        (None, Identity::Token(id)) => daemon.cluster.edit_rights(vec![Step::Remove(Token::key(id))]).await?,
        (None, _) => {}
    }
    stream::empty(StatusCode::NO_CONTENT)
}
