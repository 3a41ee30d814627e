//! Endpoints for scoped sockets, which are API sockets with limited permissions. A socket never has more
//! permissions than the user who created it.

use super::records::{self, audit_change, audit_result, current, edit, find, shown};
use crate::daemon::Shared;
use gantry_auth::Principal;
use gantry_endpoints::auth::{CreateSocket, InspectSocket, ListSockets, RemoveSocket, UpdateSocket};
use gantry_http_server::ApiError;
use gantry_rbac::api::RecordView;
use gantry_rbac::edit::Step;
use gantry_rbac::record::{RecordType, Socket};
use gantry_rbac::{Identity, Kind, Operation, Verb};
use std::time::Duration;

/// How long a create request waits for this node to open the socket.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

fn is_own(principal: &Principal, socket: &Socket) -> bool {
    principal.permissions.user.as_deref() == Some(&socket.user) && !principal.permissions.are_narrowed()
}

fn is_seen(principal: &Principal, socket: &Socket) -> bool {
    is_own(principal, socket)
        || principal.identity == Identity::Socket(socket.name.clone())
        || principal.may(&Operation::named(Verb::Read, Kind::Socket, &socket.name))
}

pub async fn list(
    daemon: Shared,
    principal: Principal,
    _: ListSockets,
) -> Result<Vec<RecordView<Socket>>, ApiError> {
    let policy = current(&daemon).await?;
    let seen = policy.all::<Socket>().filter(|(_, socket)| is_seen(&principal, socket));
    Ok(seen.map(|found| shown(&daemon, &policy, found)).collect())
}

pub async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectSocket { name }: InspectSocket,
) -> Result<RecordView<Socket>, ApiError> {
    let policy = current(&daemon).await?;
    let found = find::<Socket>(&policy, &name)?;
    if !is_seen(&principal, found.1) {
        return Err(principal.refuse(&Operation::named(Verb::Read, Kind::Socket, &name)));
    }
    Ok(shown(&daemon, &policy, found))
}

/// Rejects the request if the caller has restricted permissions and authenticated with an API token or a
/// scoped socket. A new socket gets its user's permissions and never expires. By creating a socket, the
/// caller could therefore bypass the limits of its current credentials.
fn refuse_tokens(principal: &Principal) -> Result<(), ApiError> {
    if !principal.is_interactive() && !principal.is_unlimited() {
        let name = principal.name();
        return Err(ApiError::denied(format!(
            "{name} may not create or update a socket while authenticated with a token or through a \
             socket. To manage sockets, log in first"
        )));
    }
    Ok(())
}

pub async fn create(
    daemon: Shared,
    principal: Principal,
    CreateSocket { body: mut socket }: CreateSocket,
) -> Result<RecordView<Socket>, ApiError> {
    if socket.name.is_empty() {
        socket.name = crate::routes::services::made_up_name(1)?;
    }
    let name = socket.name.clone();
    audit_result(&principal.audit_event, Verb::Create, &socket);
    refuse_tokens(&principal)?;
    principal.require(&Operation::named(Verb::Create, Kind::Socket, &name))?;
    // An administrator's sockets have no owner, so that they survive the removal of that user.
    let user = principal
        .permissions
        .user
        .as_deref()
        .filter(|_| !principal.is_unlimited())
        .unwrap_or_default()
        .to_owned();
    daemon.cluster.edit_rbac(vec![Step::Create(Socket { user, ..socket }.into())]).await?;
    let opened = tokio::time::timeout(OPEN_TIMEOUT, daemon.authorizer.sockets.opened(&name)).await;
    if let Ok(Err(reason)) = opened {
        return Err(ApiError::internal(format!(
            "socket {name} was saved, but this node failed to {reason}; the node will retry"
        )));
    }
    let policy = current(&daemon).await?;
    Ok(shown(&daemon, &policy, find::<Socket>(&policy, &name)?))
}

pub async fn update(
    daemon: Shared,
    principal: Principal,
    UpdateSocket { name, version, body }: UpdateSocket,
) -> Result<(), ApiError> {
    audit_change::<Socket>(&principal.audit_event, Verb::Update, &name);
    refuse_tokens(&principal)?;
    principal.require(&Operation::named(Verb::Update, Kind::Socket, &name))?;
    // Widening another user's socket can grant permissions that the caller does not have.
    if !is_own(&principal, find::<Socket>(&*current(&daemon).await?, &name)?.1) {
        principal.require(&Operation::on_all(Verb::Update, Kind::Rights))?;
    }
    records::update(daemon, principal.audit_event, name, version, body).await
}

pub async fn remove(
    daemon: Shared,
    principal: Principal,
    RemoveSocket { name }: RemoveSocket,
) -> Result<(), ApiError> {
    audit_change::<Socket>(&principal.audit_event, Verb::Delete, &name);
    if !is_own(&principal, find::<Socket>(&*current(&daemon).await?, &name)?.1) {
        principal.require(&Operation::named(Verb::Delete, Kind::Socket, &name))?;
    }
    edit(&daemon, vec![Step::Remove(Socket::key(&name))]).await
}
