//! OpenID Connect providers and the login flow.

use super::records::{ApiRecord, audit_change, current, edit, find};
use crate::daemon::Shared;
use axum::Extension;
use gantry_auth::{AuditEvent, providers};
use gantry_endpoints::auth::{BeginLogin, CreateProvider, FinishLogin, PendingLogin, UpdateProvider};
use gantry_http_server::ApiError;
use gantry_http_server::peer::Client;
use gantry_rbac::Verb;
use gantry_rbac::api::IssuedToken;
use gantry_rbac::edit::Step;
use gantry_rbac::record::Provider;

pub async fn create(
    daemon: Shared,
    audit_event: AuditEvent,
    CreateProvider { body: mut provider }: CreateProvider,
) -> Result<(), ApiError> {
    audit_change::<Provider>(&audit_event, Verb::Create, &provider.name);
    providers::settle(&daemon.authorizer, &mut provider).await?;
    edit(&daemon, vec![Step::Create(provider.into())]).await
}

/// Updates a provider. The issuer is immutable, because the same subject ID could identify a different user
/// at another issuer.
pub async fn update(
    daemon: Shared,
    audit_event: AuditEvent,
    UpdateProvider { name, version, body: mut provider }: UpdateProvider,
) -> Result<(), ApiError> {
    audit_change::<Provider>(&audit_event, Verb::Update, &name);
    let policy = current(&daemon).await?;
    let (entry, old) = find::<Provider>(&policy, &name)?;
    if (&provider.name, &provider.issuer) != (&old.name, &old.issuer) {
        return Err(ApiError::bad_request(format!(
            "cannot change the name or issuer of provider {name}, because the name and issuer identify the \
             provider's users. Create a new provider instead"
        )));
    }
    provider.keep(old);
    providers::settle(&daemon.authorizer, &mut provider).await?;
    let version = version.unwrap_or(entry.version);
    edit(&daemon, vec![Step::Replace(provider.into(), version)]).await
}

pub async fn begin(
    daemon: Shared,
    Extension(client): Extension<Client>,
    BeginLogin { body: wish }: BeginLogin,
) -> Result<PendingLogin, ApiError> {
    client.may_log_in()?;
    if !providers::is_own_machine(&wish.redirect) {
        return Err(ApiError::bad_request("invalid RedirectURI: expected http://127.0.0.1:PORT/…"));
    }
    providers::begin(&daemon.authorizer, &wish.provider, &wish.redirect).await
}

pub async fn finish(
    daemon: Shared,
    audit_event: AuditEvent,
    Extension(client): Extension<Client>,
    FinishLogin { body: back }: FinishLogin,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_about("login", "", "");
    client.may_log_in()?;
    providers::finish(&daemon.authorizer, &audit_event, &back).await
}
