//! The `/configs` endpoints.

use super::secrets::{FILTERS, matches};
use super::swarm::version;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::resource::Resource;
use gantry_auth::{PinnedId, Principal, admission};
use gantry_endpoints::docker;
use gantry_http_server::{Json, Reply, RequestContext, stream};
use gantry_model::secret::DataSpec;
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use serde_json::json;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListConfigs, _>(list)
        .raw_endpoint::<docker::CreateConfig, _>(create)
        .raw_endpoint::<docker::InspectConfig, _>(inspect)
        .raw_endpoint::<docker::RemoveConfig, _>(remove)
        .raw_endpoint::<docker::UpdateConfig, _>(update)
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let found = daemon.cluster.configs().await?;
    let wanted = found.iter().filter(|config| {
        matches(&filters, config.id.as_str(), &config.spec)
            && principal.may(&Resource::data(Kind::Config, "", &config.spec).operation(Verb::Read))
    });
    stream::json(&wanted.collect::<Vec<_>>())
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    stream::json(&daemon.cluster.config(&id).await?)
}

async fn create(daemon: Shared, principal: Principal, Json(mut spec): Json<DataSpec>) -> Reply {
    admission::data(&principal, Kind::Config, &mut spec, None)?;
    admission::check_name_is_free(&daemon.authorizer, &principal, Kind::Config, &spec.name, &spec.labels)?;
    let id = daemon.cluster.create_config(spec).await?;
    stream::with_status(StatusCode::CREATED, &json!({ "ID": id }))
}

async fn update(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
    Json(mut spec): Json<DataSpec>,
) -> Reply {
    let version = version(&call)?;
    admission::data(&principal, Kind::Config, &mut spec, Some(&daemon.cluster.config(&id).await?.spec))?;
    daemon.cluster.update_config(&id, version, spec).await?;
    stream::empty(StatusCode::OK)
}

async fn remove(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    daemon.cluster.remove_config(&id).await?;
    stream::empty(StatusCode::NO_CONTENT)
}
