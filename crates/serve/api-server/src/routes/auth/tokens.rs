//! Endpoints for tokens and sessions. Users can manage their own tokens and sessions. To manage the tokens or
//! sessions of other users, the caller needs permissions on the RBAC resource kind `rights`.

use super::records::{audit_change, current, edit, find, shown};
use crate::daemon::Shared;
use axum::Extension;
use gantry_auth::{AuditEvent, Principal, credentials, totp};
use gantry_endpoints::auth::{CreateToken, ListTokens, PasswordLogin, RemoveToken};
use gantry_http_server::ApiError;
use gantry_http_server::peer::Client;
use gantry_rbac::api::{IssuedToken, RecordView};
use gantry_rbac::edit::Step;
use gantry_rbac::record::{Record, RecordType, Token, User};
use gantry_rbac::{Identity, Kind, Operation, Verb};
use std::time::Duration;

const SECS_PER_DAY: u64 = 24 * 60 * 60;
/// The default and maximum token lifetime in seconds.
const TTL_LIMITS: (u64, u64) = (30 * SECS_PER_DAY, 5 * 366 * SECS_PER_DAY);

fn is_own(principal: &Principal, token: &Token) -> bool {
    principal.identity == Identity::Token(token.name.clone())
        || principal.permissions.user.as_deref() == Some(&token.user) && !principal.permissions.are_narrowed()
}

pub async fn list(
    daemon: Shared,
    principal: Principal,
    ListTokens { user }: ListTokens,
) -> Result<Vec<RecordView<Token>>, ApiError> {
    let (policy, now) = (current(&daemon).await?, daemon.cluster.now());
    let sees_all = principal.may(&Operation::on_all(Verb::Read, Kind::Rights));
    let wanted = policy.all::<Token>().filter(|(_, token)| {
        token.expires_at > now
            && (sees_all || is_own(&principal, token))
            && user.as_deref().is_none_or(|user| user == token.user)
    });
    Ok(wanted.map(|found| shown(&daemon, &policy, found)).collect())
}

pub async fn create(
    daemon: Shared,
    principal: Principal,
    CreateToken { body: wanted }: CreateToken,
) -> Result<IssuedToken, ApiError> {
    let own = principal.permissions.user.as_deref().unwrap_or_default();
    let user = if wanted.user.is_empty() { own } else { &wanted.user };
    audit_change::<Token>(&principal.audit_event, Verb::Create, user);
    if user.is_empty() {
        return Err(ApiError::bad_request(format!(
            "a token must belong to a user, but you are authenticated as {}, which is not a user. Specify \
             the token's owner with --user",
            principal.name()
        )));
    }
    let any = Operation::on_all(Verb::Create, Kind::Rights);
    if user != own {
        principal.require(&any)?;
    } else if !principal.is_interactive() && !principal.may(&any) {
        return Err(ApiError::denied(
            "cannot create a token while authenticated with a token or through a socket. To create a \
             token, log in first with `gantry login --cluster`",
        ));
    }
    // Providers do not notify us when they disable a user, so their users get a shorter maximum lifetime.
    let is_guest = find::<User>(&*current(&daemon).await?, user)?.1.origin.is_some();
    let most = if is_guest { TTL_LIMITS.0 } else { TTL_LIMITS.1 };
    let lifetime = if wanted.lifetime == 0 { TTL_LIMITS.0 } else { wanted.lifetime };
    if lifetime > most {
        return Err(ApiError::bad_request(format!(
            "invalid lifetime: a token for user {user} can be valid for at most {} days",
            most / SECS_PER_DAY
        )));
    }
    let token = Token {
        user: user.to_owned(),
        description: wanted.description,
        only: wanted.only,
        ..Token::default()
    };
    let issued =
        credentials::issue(&daemon.authorizer, token, Duration::from_secs(lifetime), Vec::new()).await?;
    audit_change::<Token>(&principal.audit_event, Verb::Create, &format!("{} of {user}", issued.record.name));
    principal.audit_event.has_result(&Record::from(issued.record.clone()).summary());
    Ok(issued)
}

pub async fn remove(
    daemon: Shared,
    principal: Principal,
    RemoveToken { name: id }: RemoveToken,
) -> Result<(), ApiError> {
    audit_change::<Token>(&principal.audit_event, Verb::Delete, &id);
    if !is_own(&principal, find::<Token>(&*current(&daemon).await?, &id)?.1) {
        principal.require(&Operation::on_all(Verb::Delete, Kind::Rights))?;
    }
    edit(&daemon, vec![Step::Remove(Token::key(&id))]).await
}

/// Verifies a password and opens a session.
pub async fn login(
    daemon: Shared,
    audit_event: AuditEvent,
    Extension(client): Extension<Client>,
    PasswordLogin { body: login }: PasswordLogin,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_about("login", "", "");
    client.may_log_in()?;
    let steps = totp::check_login(&daemon.authorizer, &audit_event, &login).await?;
    credentials::open_session(&daemon.authorizer, &audit_event, &login.user, steps).await
}
