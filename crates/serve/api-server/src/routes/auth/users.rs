//! Users, their passwords, and their membership in groups.

use super::records::{audit_change, audit_result, current, edit, find};
use crate::daemon::Shared;
use gantry_auth::{AuditEvent, Principal, credentials, totp};
use gantry_endpoints::auth::{CreateUser, DisableTotp, EnableTotp, RemoveGroup, RemoveUser, SetPassword};
use gantry_http_server::ApiError;
use gantry_rbac::api::{Login, NewUser};
use gantry_rbac::edit::Step;
use gantry_rbac::record::{Group, Password, RecordType, Totp, User};
use gantry_rbac::{Kind, Operation, Verb};

pub async fn create(
    daemon: Shared,
    audit_event: AuditEvent,
    CreateUser { body: NewUser { user, password } }: CreateUser,
) -> Result<(), ApiError> {
    audit_result(&audit_event, Verb::Create, &user);
    let password = match password.is_empty() {
        true => None,
        false => Some(Step::Create(credentials::password(&user.name, password).await?.into())),
    };
    let steps = [Step::Create(User { origin: None, ..user }.into())].into_iter().chain(password);
    edit(&daemon, steps.collect()).await
}

/// Removes a user. Removing the last user requires `force`.
pub async fn remove(
    daemon: Shared,
    principal: Principal,
    RemoveUser { name, force }: RemoveUser,
) -> Result<(), ApiError> {
    audit_change::<User>(&principal.audit_event, Verb::Delete, &name);
    find::<User>(&*current(&daemon).await?, &name)?;
    let steps = [Step::Remove(User::key(&name))].into_iter().chain(force.then_some(Step::Reopen));
    edit(&daemon, steps.collect()).await
}

/// Removes a group and all its memberships.
pub async fn remove_group(
    daemon: Shared,
    audit_event: AuditEvent,
    RemoveGroup { name }: RemoveGroup,
) -> Result<(), ApiError> {
    audit_change::<Group>(&audit_event, Verb::Delete, &name);
    let policy = current(&daemon).await?;
    find::<Group>(&policy, &name)?;
    let left = policy.all::<User>().filter_map(|(entry, user)| {
        let mut user = user.clone();
        user.groups.remove(&name).then(|| Step::Replace(user.into(), entry.version))
    });
    edit(&daemon, left.chain([Step::Remove(Group::key(&name))]).collect()).await
}

/// Sets a user's password and revokes their sessions. Users may change their own password if they supply the
/// current one.
pub async fn set_password(
    daemon: Shared,
    principal: Principal,
    SetPassword { name, body: wanted }: SetPassword,
) -> Result<(), ApiError> {
    audit_change::<Password>(&principal.audit_event, Verb::Update, &name);
    let any = Operation::on_all(Verb::Update, Kind::Rights);
    let mut steps = Vec::new();
    if is_own(&principal, &name) && !principal.may(&any) {
        steps.push(
            credentials::check_password(&daemon.authorizer, &principal.audit_event, &name, &wanted.current)
                .await
                .map_err(keep_session)?,
        );
        // The second factor would go with it, without a code.
        if wanted.password.is_empty() && current(&daemon).await?.get::<Totp>(&name).is_some() {
            return Err(ApiError::bad_request(
                "turn off one-time codes first, with `gantry user totp disable`",
            ));
        }
    } else {
        principal.require(&any)?;
    }
    let policy = current(&daemon).await?;
    if let Some(origin) = &find::<User>(&policy, &name)?.1.origin {
        return Err(ApiError::bad_request(format!(
            "user {name} logs in through provider {} and has no local password",
            origin.provider
        )));
    }
    steps.push(match wanted.password.is_empty() {
        true => Step::Remove(Password::key(&name)),
        false => Step::Set(credentials::password(&name, wanted.password).await?.into()),
    });
    edit(&daemon, steps).await
}

fn is_own(principal: &Principal, user: &str) -> bool {
    principal.permissions.user.as_deref() == Some(user) && !principal.permissions.are_narrowed()
}

/// Turns 401 for a wrong password into 403, because clients take 401 for the end of their session.
fn keep_session(error: ApiError) -> ApiError {
    if error.status == http::StatusCode::UNAUTHORIZED { ApiError::forbidden(error.message) } else { error }
}

/// Turns on one-time codes for the caller.
pub async fn enable_totp(
    daemon: Shared,
    principal: Principal,
    EnableTotp { name, body }: EnableTotp,
) -> Result<Vec<String>, ApiError> {
    audit_change::<Totp>(&principal.audit_event, Verb::Create, &name);
    if !is_own(&principal, &name) {
        return Err(ApiError::denied(
            "users can turn on one-time codes only for themselves. Log in as that user",
        ));
    }
    if current(&daemon).await?.get::<Totp>(&name).is_some() {
        return Err(ApiError::conflict(format!("{name} has one-time codes already. Turn them off first")));
    }
    let checked =
        credentials::check_password(&daemon.authorizer, &principal.audit_event, &name, &body.password);
    let unchanged = checked.await.map_err(keep_session)?;
    let (totp, recovery_codes) = totp::enroll(&name, &body, daemon.cluster.now())?;
    edit(&daemon, vec![unchanged, Step::Create(totp.into())]).await.map(|()| recovery_codes)
}

/// Turns off one-time codes. Users may do that for themselves if they supply both factors.
pub async fn disable_totp(
    daemon: Shared,
    principal: Principal,
    DisableTotp { name, body }: DisableTotp,
) -> Result<(), ApiError> {
    audit_change::<Totp>(&principal.audit_event, Verb::Delete, &name);
    let (any, mut steps) = (Operation::on_all(Verb::Update, Kind::Rights), Vec::new());
    if is_own(&principal, &name) && !principal.may(&any) {
        let login = Login { user: name.clone(), password: body.password, code: body.code };
        steps = totp::check_login(&daemon.authorizer, &principal.audit_event, &login)
            .await
            .map_err(keep_session)?;
    } else {
        principal.require(&any)?;
    }
    if current(&daemon).await?.get::<Totp>(&name).is_none() {
        return Err(ApiError::not_found(format!("{name} has no one-time codes")));
    }
    steps.push(Step::Remove(Totp::key(&name)));
    edit(&daemon, steps).await
}
