//! The endpoints through which `gantry dashboard` reaches the dashboard.

use crate::daemon::Shared;
use crate::routing::Routes;
use axum::Extension;
use gantry_auth::Principal;
use gantry_dashboard::AccessMode;
use gantry_endpoints::internal::{
    ConnectToDashboard, CreateDashboardLink, DashboardLink, EndDashboardSession,
};
use gantry_http_server::peer::Client;
use gantry_http_server::{ApiError, Hijack, Reply};
use gantry_rbac::Identity;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(link).raw_endpoint::<ConnectToDashboard, _>(connect).endpoint(end)
}

async fn link(
    daemon: Shared,
    principal: Principal,
    Extension(client): Extension<Client>,
    _: CreateDashboardLink,
) -> Result<DashboardLink, ApiError> {
    principal.audit_event.is_about("link", "dashboard", "");
    Ok(DashboardLink { token: daemon.dashboard.access.link(&principal, &client)? })
}

/// Serves the dashboard over a hijacked API connection. Dashboard requests do not inherit the permissions of
/// the API client that opened the connection, so each request needs a login session. Failed logins count
/// against that API client's rate limit.
async fn connect(axum::extract::State(daemon): Shared, principal: Principal, hijack: Hijack) -> Reply {
    if matches!(principal.identity, Identity::Socket(_)) {
        return Err(gantry_dashboard::closed_to_sockets());
    }
    let router = gantry_dashboard::router(std::sync::Arc::clone(&daemon.dashboard), AccessMode::Loopback)
        .layer(Extension(principal.audit_event.source));
    hijack.upgrade("tcp", async move |client| gantry_dashboard::serve(router, client).await)
}

async fn end(daemon: Shared, EndDashboardSession { id, until }: EndDashboardSession) -> Result<(), ApiError> {
    let until = until.ok_or_else(|| ApiError::bad_request("parameter until is missing"))?;
    daemon.dashboard.access.end(&id, until);
    Ok(())
}
