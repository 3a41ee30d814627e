//! The `/secrets` endpoints.

use super::swarm::version;
use super::volumes::shown_user;
use crate::daemon::Shared;
use crate::routing::Routes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_api::filters::Filters;
use gantry_auth::resource::Resource;
use gantry_auth::{PinnedId, Principal, admission};
use gantry_endpoints::docker;
use gantry_executor::certificates::{TlsHosts, certificates};
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::http_ingress::CERTIFICATE_LABEL;
use gantry_model::secret::{DataSpec, Secret};
use gantry_model::service::ServiceSpec;
use gantry_planner::{State, find, usage};
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::json;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListSecrets, _>(list)
        .raw_endpoint::<docker::CreateSecret, _>(create)
        .raw_endpoint::<docker::InspectSecret, _>(inspect)
        .raw_endpoint::<docker::RemoveSecret, _>(remove)
        .raw_endpoint::<docker::UpdateSecret, _>(update)
}

/// The filters that `GET /secrets` and `GET /configs` accept.
pub(super) const FILTERS: [&str; 4] = ["id", "label", "name", "names"];

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let found = daemon.cluster.secrets().await?;
    let wanted = found.iter().filter(|secret| {
        matches(&filters, secret.id.as_str(), &secret.spec)
            && principal.may(&Resource::data(Kind::Secret, "", &secret.spec).operation(Verb::Read))
    });
    stream::json(&wanted.map(public).collect::<Vec<_>>())
}

pub(super) fn matches(filters: &Filters, id: &str, spec: &DataSpec) -> bool {
    filters.prefix("id", id)
        && filters.prefix("name", &spec.name)
        && filters.exact("names", &spec.name)
        && filters.labels(&spec.labels)
}

/// Returns a copy of the secret without its data, which the API never exposes.
fn public(secret: &Secret) -> Secret {
    let mut secret = secret.clone();
    secret.spec.data.clear();
    secret
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    stream::json(&public(&daemon.cluster.secret(&id).await?))
}

async fn create(daemon: Shared, principal: Principal, Json(mut spec): Json<DataSpec>) -> Reply {
    admission::data(&principal, Kind::Secret, &mut spec, None)?;
    admission::check_name_is_free(&daemon.authorizer, &principal, Kind::Secret, &spec.name, &spec.labels)?;
    check_certificate(&spec)?;
    let id = daemon.cluster.create_secret(spec).await?;
    stream::with_status(StatusCode::CREATED, &json!({ "ID": id }))
}

/// Rejects a secret that is labeled as a certificate but does not contain a valid certificate.
pub(super) fn check_certificate(spec: &DataSpec) -> Result<(), ApiError> {
    if spec.labels.contains_key(CERTIFICATE_LABEL) {
        let pem = STANDARD.decode(&spec.data).unwrap_or_default();
        gantry_router::check_certificate(&pem).map_err(|error| {
            let reason = gantry_model::error::chain(&error);
            ApiError::bad_request(format!(
                "secret {} is not a valid HTTP ingress certificate: {reason}",
                spec.name
            ))
        })?;
    }
    Ok(())
}

async fn update(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
    Json(mut spec): Json<DataSpec>,
) -> Reply {
    let version = version(&call)?;
    admission::data(&principal, Kind::Secret, &mut spec, Some(&daemon.cluster.secret(&id).await?.spec))?;
    daemon.cluster.update_secret(&id, version, spec).await?;
    stream::empty(StatusCode::OK)
}

async fn remove(daemon: Shared, principal: Principal, PinnedId(id): PinnedId) -> Reply {
    let state = daemon.cluster.state().await?;
    if let Ok(secret) = find::secret(&state, &id)
        && let Some((user, host)) = certificate_user(&state, &secret, daemon.cluster.now())
    {
        return Err(ApiError::bad_request(format!(
            "secret '{}' is in use by {} and is the only certificate for {host}. First add another \
             certificate for that host, or remove the route",
            secret.spec.name,
            shown_user(&principal, user.to_string())
        )));
    }
    daemon.cluster.remove_secret(&id).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

/// Returns a service and hostname that have no other certificate than `secret`. The leader checks all other
/// references to a secret, but its planner cannot parse certificates or routes.
pub(super) fn certificate_user(
    state: &State,
    secret: &Secret,
    now: Timestamp,
) -> Option<(usage::User, String)> {
    secret.spec.labels.get(CERTIFICATE_LABEL)?;
    let mut tls_hosts = TlsHosts::default();
    let hosts = tls_hosts.by_service(state);
    let of_service = |spec: &ServiceSpec| hosts.get(&spec.name).cloned().unwrap_or_default();
    usage::certificate(state, &secret.spec.name, &certificates(state), of_service, now)
}
