//! Invitations, with which people create their own users.

use super::records::{self, audit_change, audit_result};
use crate::daemon::Shared;
use axum::Extension;
use gantry_auth::{AuditEvent, Principal, invitations};
use gantry_endpoints::auth::{AcceptInvitation, CreateInvitation, ListInvitations};
use gantry_http_server::ApiError;
use gantry_http_server::peer::Client;
use gantry_rbac::Verb;
use gantry_rbac::api::{IssuedInvitation, IssuedToken, RecordView};
use gantry_rbac::record::Invitation;

pub async fn list(daemon: Shared, _: ListInvitations) -> Result<Vec<RecordView<Invitation>>, ApiError> {
    let now = daemon.cluster.now();
    Ok(records::list::<Invitation>(daemon)
        .await?
        .into_iter()
        .filter(|it| it.record.expires_at > now)
        .collect())
}

pub async fn create(
    daemon: Shared,
    principal: Principal,
    CreateInvitation { body }: CreateInvitation,
) -> Result<IssuedInvitation, ApiError> {
    audit_change::<Invitation>(&principal.audit_event, Verb::Create, "");
    // The invitation would outlive a token or a socket that was revoked.
    if !principal.is_interactive() {
        return Err(ApiError::denied(
            "cannot create an invitation with a token or through a socket. Log in first with `gantry login --cluster`",
        ));
    }
    let inviter = principal.permissions.user.as_deref().unwrap_or_default();
    let issued = invitations::create(&daemon.authorizer, inviter, body).await?;
    audit_result(&principal.audit_event, Verb::Create, &issued.record);
    Ok(issued)
}

pub async fn accept(
    daemon: Shared,
    audit_event: AuditEvent,
    Extension(client): Extension<Client>,
    AcceptInvitation { body }: AcceptInvitation,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_about("login", "", "");
    client.may_log_in()?;
    invitations::accept(&daemon.authorizer, &audit_event, body).await
}
