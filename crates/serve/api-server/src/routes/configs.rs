//! The `/configs` endpoints.

use super::swarm::version;
use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use gantry_api::filters::Filters;
use gantry_auth::resource::Resource;
use gantry_auth::{PinnedId, Principal, admission};
use gantry_http_server::{Json, Reply, RequestContext, stream};
use gantry_model::secret::{Config, DataSpec};
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use serde_json::json;

pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/configs", get(list))
        .route("/configs/create", post(create))
        .route("/configs/{id}", get(inspect).delete(remove))
        .route("/configs/{id}/update", post(update))
}

/// The filters that `GET /configs` accepts.
const FILTERS: [&str; 4] = ["id", "label", "name", "names"];

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let found = daemon.cluster.configs().await?;
    let wanted = found.iter().filter(|config| {
        matches(&filters, config)
            && principal.may(&Resource::data(Kind::Config, "", &config.spec).operation(Verb::Read))
    });
    stream::json(&wanted.collect::<Vec<_>>())
}

fn matches(filters: &Filters, config: &Config) -> bool {
    filters.prefix("id", config.id.as_str())
        && filters.prefix("name", &config.spec.name)
        && filters.exact("names", &config.spec.name)
        && filters.labels(&config.spec.labels)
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
