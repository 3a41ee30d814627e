//! Providers of OpenID Connect, and logging in at them.

use super::records::{ApiRecord, audit_change, current, edit, find};
use crate::daemon::Shared;
use axum::Extension;
use axum::extract::Path;
use gantry_auth::AuditEvent;
use gantry_auth::providers::{self, LoginCallback};
use gantry_http_server::body::SmallJson;
use gantry_http_server::peer::Client;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_rbac::Verb;
use gantry_rbac::edit::Step;
use gantry_rbac::record::Provider;
use http::StatusCode;
use serde::Deserialize;

pub async fn create(daemon: Shared, audit_event: AuditEvent, Json(mut provider): Json<Provider>) -> Reply {
    audit_change::<Provider>(&audit_event, Verb::Create, &provider.name);
    providers::settle(&daemon.authorizer, &mut provider).await?;
    edit(&daemon, vec![Step::Create(provider.into())], StatusCode::CREATED).await
}

/// The issuer stays. At another one, the same subjects would be other people.
pub async fn update(
    daemon: Shared,
    audit_event: AuditEvent,
    Path(name): Path<String>,
    call: RequestContext,
    Json(mut provider): Json<Provider>,
) -> Reply {
    audit_change::<Provider>(&audit_event, Verb::Update, &name);
    let policy = current(&daemon).await?;
    let (entry, old) = find::<Provider>(&policy, &name)?;
    if (&provider.name, &provider.issuer) != (&old.name, &old.issuer) {
        return Err(ApiError::bad_request(format!(
            "the provider {name} keeps its name and its issuer, because its users depend on them: create another one"
        )));
    }
    provider.keep(old);
    providers::settle(&daemon.authorizer, &mut provider).await?;
    let version = call.query.number("version")?.unwrap_or(entry.version);
    edit(&daemon, vec![Step::Replace(provider.into(), version)], StatusCode::NO_CONTENT).await
}

/// Body of `POST /gantry/login/begin`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BeginLoginBody {
    provider: String,
    #[serde(rename = "RedirectURI")]
    redirect: String,
}

pub async fn begin(
    daemon: Shared,
    Extension(client): Extension<Client>,
    SmallJson(wish): SmallJson<BeginLoginBody>,
) -> Reply {
    client.may_log_in()?;
    if !providers::is_own_machine(&wish.redirect) {
        return Err(ApiError::bad_request("invalid RedirectURI: expected http://127.0.0.1:PORT/…"));
    }
    stream::json(&providers::begin(&daemon.authorizer, &wish.provider, &wish.redirect).await?)
}

pub async fn finish(
    daemon: Shared,
    audit_event: AuditEvent,
    Extension(client): Extension<Client>,
    SmallJson(back): SmallJson<LoginCallback>,
) -> Reply {
    audit_event.is_about("login", "", "");
    client.may_log_in()?;
    stream::json(&providers::finish(&daemon.authorizer, &audit_event, &back).await?)
}
