//! Single-use tokens with which a person creates their own user.

use crate::credentials::{self, digest};
use crate::{AuditEvent, Authorizer};
use gantry_http_server::ApiError;
use gantry_rbac::api::{AcceptedInvitation, IssuedInvitation, IssuedToken, NewInvitation};
use gantry_rbac::edit::Step;
use gantry_rbac::record::{Invitation, Record, RecordType, User};
use gantry_rbac::{Policy, Verb};
use std::time::Duration;

const DEFAULT_LIFETIME: Duration = Duration::from_hours(7 * 24);
const MAX_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// Creates an invitation. `inviter` is empty for root.
///
/// # Errors
///
/// Returns 400 if the lifetime is too long, a grant is invalid, or the cluster has no users.
pub async fn create(
    authorizer: &Authorizer,
    inviter: &str,
    new: NewInvitation,
) -> Result<IssuedInvitation, ApiError> {
    let NewInvitation { grants, lifetime, description } = new;
    let lifetime = if lifetime == 0 { DEFAULT_LIFETIME } else { Duration::from_secs(lifetime) };
    if lifetime > MAX_LIFETIME {
        return Err(ApiError::bad_request(
            "invalid lifetime: an invitation can be valid for at most 30 days",
        ));
    }
    // Accepting it would turn on access control at a time that nobody has chosen.
    if !crate::has_users(authorizer) {
        return Err(ApiError::bad_request(gantry_rbac::edit::InvalidEdit::NoAdministrator.to_string()));
    }
    let (name, token) = credentials::id_and_secret()?;
    let expires_at = authorizer.node.cluster.now().saturating_add(lifetime).unwrap_or_default();
    let record = Invitation {
        name,
        inviter: inviter.to_owned(),
        hash: String::new(),
        expires_at,
        description,
        grants,
    };
    let stored = Invitation { hash: digest(&token), ..record.clone() };
    authorizer.node.cluster.edit_rbac(vec![Step::Create(stored.into())]).await?;
    Ok(IssuedInvitation { record, token })
}

/// Creates the invited user, removes the invitation and opens a session, all in one edit.
///
/// # Errors
///
/// Returns 403 if the invitation is not valid, and 503 on a worker. After an invalid or taken name or an
/// invalid password, the invitation stays valid.
pub async fn accept(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    AcceptedInvitation { token, user, password }: AcceptedInvitation,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_of("", "invitation");
    authorizer.node.cluster.state().await?;
    let (policy, now) = (crate::policy(authorizer)?, authorizer.node.cluster.now());
    let found = policy.get::<Invitation>(token.split('_').next().unwrap_or_default());
    let is_valid = |it: &&Invitation| it.hash == digest(&token) && it.expires_at > now;
    let Some(invitation) = found.filter(is_valid) else {
        credentials::count_unauthenticated(authorizer, audit_event);
        return Err(ApiError::forbidden(
            "this invitation was already used, has expired or was revoked. Ask for a new one",
        ));
    };
    audit_event.is_of("", &format!("invitation {}", invitation.name));
    let user = User { name: user, grants: invitation.grants.clone(), ..User::default() };
    let steps = vec![Step::Remove(Invitation::key(&invitation.name))];
    create_user(authorizer, audit_event, user, password, steps).await
}

/// Creates the first user, as an administrator, and opens a session. The caller has checked the token.
///
/// # Errors
///
/// Returns 403 if the cluster has users. Also fails for an invalid or taken name or an invalid password.
pub async fn accept_first(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    AcceptedInvitation { user, password, .. }: AcceptedInvitation,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_of("", "setup link");
    authorizer.node.cluster.state().await?;
    let too_late = || {
        crate::has_users(authorizer)
            .then(|| ApiError::forbidden("the cluster has an administrator by now. Log in instead"))
    };
    too_late().map_or(Ok(()), Err)?;
    let grant = "administrator".parse().map_err(|error| ApiError::internal(format!("{error}")))?;
    let user = User { name: user, grants: vec![grant], ..User::default() };
    // The link of another manager may be in use at the same time.
    create_user(authorizer, audit_event, user, password, vec![Step::NoUsers])
        .await
        .map_err(|error| too_late().unwrap_or(error))
}

async fn create_user(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: User,
    password: String,
    mut steps: Vec<Step>,
) -> Result<IssuedToken, ApiError> {
    let (name, record) = (user.name.clone(), Record::from(user));
    gantry_rbac::edit::check(&record).map_err(|error| ApiError::bad_request(error.to_string()))?;
    check_name_is_free(&*crate::policy(authorizer)?, &name)?;
    audit_event.is_about(Verb::Create.as_str(), User::NOUN, &name);
    audit_event.has_result(&record.summary());
    steps.extend([Step::Create(record), Step::Create(credentials::password(&name, password).await?.into())]);
    audit_event.begin()?;
    credentials::open_session(authorizer, audit_event, &name, steps).await
}

/// Refuses a name that looks like another user's, or that would give the grants to an account of this node.
fn check_name_is_free(policy: &Policy, name: &str) -> Result<(), ApiError> {
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let accounts = accounts.lines().filter_map(|line| line.split(':').next());
    let mut taken = policy.all::<User>().map(|(_, user)| user.name.as_str()).chain(accounts);
    match name.starts_with("uid-") || taken.any(|it| it.eq_ignore_ascii_case(name)) {
        true => Err(ApiError::conflict(format!("the name {name} is taken. Choose another one"))),
        false => Ok(()),
    }
}
