//! The endpoints through which `gantry dashboard` and `gantry setup` reach the dashboard.

use crate::daemon::Shared;
use crate::routing::Routes;
use axum::Extension;
use gantry_auth::Principal;
use gantry_dashboard::AccessMode;
use gantry_endpoints::internal::{
    CloseSetup, ConnectToDashboard, CreateDashboardLink, DashboardLink, EndDashboardSession, OpenSetup,
    SetupListener,
};
use gantry_http_server::peer::Client;
use gantry_http_server::{ApiError, Hijack, Reply};
use gantry_rbac::Identity;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(link)
        .raw_endpoint::<ConnectToDashboard, _>(connect)
        .endpoint(end)
        .endpoint(open_setup)
        .endpoint(close_setup)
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

async fn open_setup(
    daemon: Shared,
    principal: Principal,
    OpenSetup { address, port }: OpenSetup,
) -> Result<SetupListener, ApiError> {
    if matches!(principal.identity, Identity::Socket(_)) {
        return Err(gantry_dashboard::closed_to_sockets());
    }
    let ip = address.map(|it| it.parse()).transpose();
    let ip = ip.map_err(|_| ApiError::bad_request("invalid address: expected an IP address"))?;
    let port = port.map_or(Ok(gantry_model::ports::SETUP), u16::try_from);
    let port = port.map_err(|_| ApiError::bad_request("invalid port: expected a number up to 65535"))?;
    // The settings and the first user need a manager.
    daemon.cluster.state().await?;
    gantry_dashboard::setup::open(&daemon.dashboard, ip, port).await
}

async fn close_setup(daemon: Shared, _: CloseSetup) -> Result<(), ApiError> {
    daemon.dashboard.setup.close().await;
    Ok(())
}
