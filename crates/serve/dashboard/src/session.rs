//! `/session`: logging in and out.

use crate::access::Session;
use crate::{AccessMode, Site, api, setup};
use axum::Extension;
use axum::extract::{Path, State};
use gantry_auth::AuditEvent;
use gantry_auth::providers::{self, LoginCallback};
use gantry_endpoints::internal::EndDashboardSession;
use gantry_http_server::body::SmallJson;
use gantry_http_server::{Reply, stream};
use gantry_rbac::Identity;
use gantry_rbac::api::{AcceptedInvitation, Login};
use gantry_rbac::edit::Step;
use gantry_rbac::record::{RecordType, Token};
use http::StatusCode;
use http::{HeaderMap, header};
use serde::Deserialize;

/// The path of the OIDC redirect URI.
pub const CALLBACK: &str = "callback";

/// The body of `POST /session`: a link token, a user and password, an invitation with those of a new user, or
/// an OIDC callback.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoginRequest {
    token: String,
    invitation: Option<String>,
    #[serde(flatten)]
    login: Login,
    r#return: Option<LoginCallback>,
}

/// Exchanges credentials for a session.
pub async fn enter(
    State(site): State<Site>,
    audit_event: AuditEvent,
    SmallJson(key): SmallJson<LoginRequest>,
) -> Reply {
    let (dashboard, access) = (&site.dashboard, &site.dashboard.access);
    audit_event.is_about("login", "dashboard", "");
    let session = match key {
        LoginRequest { r#return: Some(back), .. } => {
            providers::finish(&dashboard.authorizer, &audit_event, &back).await?.token
        }
        LoginRequest { invitation: Some(token), login: Login { user, password, .. }, .. } => {
            let accepted = AcceptedInvitation { token, user, password };
            setup::accept_invitation(dashboard, &audit_event, accepted).await?.token
        }
        LoginRequest { token, login, .. } if token.is_empty() => {
            access.enter_with_password(dashboard, &audit_event, &login).await?
        }
        LoginRequest { token, .. } => access.enter_with_link(dashboard, &audit_event, &token).await?,
    };
    stream::json(&serde_json::json!({ "Session": session }))
}

/// Handles `GET /session/providers`, which lists the providers for the login page.
pub async fn list(State(site): State<Site>) -> Reply {
    stream::json(&providers::names(&*gantry_auth::policy(&site.dashboard.authorizer)?))
}

/// Handles `POST /session/providers/NAME`, which starts an OIDC login that redirects back to the browser's
/// current host.
pub async fn begin(State(site): State<Site>, Path(name): Path<String>, headers: HeaderMap) -> Reply {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let scheme = if site.way == AccessMode::Loopback { "http" } else { "https" };
    stream::json(
        &providers::begin(&site.dashboard.authorizer, &name, &format!("{scheme}://{host}/{CALLBACK}"))
            .await?,
    )
}

/// Logs out by revoking the request's session.
pub async fn leave(State(site): State<Site>, Extension(session): Extension<Session>) -> Reply {
    let dashboard = &site.dashboard;
    session.principal.audit_event.is_about("logout", "dashboard", "");
    if gantry_auth::has_users(&dashboard.authorizer) {
        // Ignore audit failures, so that a full disk cannot prevent a logout.
        drop(session.principal.audit_event.begin());
    }
    match (session.signed, &session.principal.identity) {
        (Some(signed), _) => {
            dashboard.access.end(&signed.id, signed.until);
            // The token is also valid on the other managers.
            api::tell_other_managers(
                dashboard,
                &EndDashboardSession { id: signed.id, until: Some(signed.until) },
            );
        }
        (None, Identity::Token(id)) => {
            dashboard.cluster.edit_rbac(vec![Step::Remove(Token::key(id))]).await?
        }
        (None, _) => {}
    }
    stream::empty(StatusCode::NO_CONTENT)
}
