//! The endpoints below `/gantry/faults`, and those below `/gantry/injections`, which managers call on each node.

mod operations;

use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use axum::extract::Path;
use gantry_auth::Principal;
use gantry_executor::faults::injections;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::fault::{FaultSpec, InjectionRequest};
use gantry_model::id::ResourceId;
use gantry_rbac::{Kind, Operation, Verb};
use http::StatusCode;
use jiff::SignedDuration;
use operations::OnNameConflict;
use serde_json::json;

/// The filters for lists of faults.
const FILTERS: [&str; 3] = ["label", "name", "state"];
/// In place of a name, which never begins like this.
const ALL: &str = "_all";

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/faults", get(list).post(create))
        .route("/gantry/faults/{name}", get(inspect).delete(remove))
        .route("/gantry/faults/{name}/stop", post(stop))
        .route("/gantry/faults/{name}/report", get(report))
        .route("/gantry/injections", get(active_injections).put(reconcile))
        .route("/gantry/injections/survey", get(inventory))
        .route("/gantry/injections/stop", post(stop_here))
        .route("/gantry/injections/records/{id}", get(record).delete(forget))
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let all = operations::all(&daemon).await?.into_iter().map(|fault| fault.view(daemon.cluster.now()));
    let wanted = all.filter(|fault| {
        filters.part("name", &fault.spec.name)
            && filters.exact("state", fault.state.as_str())
            && filters.labels(&fault.spec.labels)
            && principal.may(&Operation::on_all(Verb::Read, Kind::Fault))
    });
    stream::json(&wanted.collect::<Vec<_>>())
}

/// With `check=1` nothing is created. With `replace=1` a fault of this name that is over goes.
async fn create(daemon: Shared, call: RequestContext, Json(spec): Json<FaultSpec>) -> Reply {
    let namesake =
        if call.query.strict_flag("replace")? { OnNameConflict::Goes } else { OnNameConflict::Stays };
    if call.query.strict_flag("check")? {
        operations::check(&daemon, &spec, namesake).await?;
        return stream::empty(StatusCode::NO_CONTENT);
    }
    let id = operations::create(&daemon, &spec, namesake).await?;
    stream::with_status(StatusCode::CREATED, &json!({ "ID": id }))
}

async fn inspect(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&operations::find(&daemon, &name).await?.1.view(daemon.cluster.now()))
}

async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&operations::remove(&daemon, &name).await?)
}

async fn stop(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&operations::stop(&daemon, Some(name.as_str()).filter(|name| *name != ALL)).await?)
}

async fn report(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&operations::report(&daemon, &name).await?)
}

async fn active_injections(daemon: Shared) -> Reply {
    let (injections, warnings) = operations::active_injections(&daemon).await;
    stream::json(&json!({ "Injections": injections, "Warnings": warnings }))
}

async fn reconcile(daemon: Shared, Json(orders): Json<InjectionRequest>) -> Reply {
    // A leader that gives up waiting must not leave them half done.
    let obeyed =
        gantry_task::spawn(injections::reconcile(std::sync::Arc::clone(&daemon.faults), orders)).await;
    stream::json(
        &obeyed.map_err(|error| ApiError::internal(format!("carry out the orders of faults: {error}")))?,
    )
}

async fn inventory(daemon: Shared, call: RequestContext) -> Reply {
    let age = call.query.all("age").find_map(|millis| millis.parse().ok()).map(SignedDuration::from_millis);
    stream::json(
        &injections::inventory(&daemon.faults, &call.query.all("label").collect(), age.unwrap_or_default())
            .await,
    )
}

async fn stop_here(daemon: Shared, call: RequestContext) -> Reply {
    let faults = call.query.all("fault").map(id).collect::<Result<_, _>>()?;
    daemon.faults.injections.stop(&faults).await;
    stream::json(&())
}

async fn record(daemon: Shared, Path(fault): Path<String>) -> Reply {
    let record = daemon.faults.injections.record(&id(&fault)?);
    stream::json(
        &record.map_err(|error| ApiError::internal(format!("read the record of fault {fault}: {error}")))?,
    )
}

async fn forget(daemon: Shared, Path(fault): Path<String>) -> Reply {
    let removed = daemon.faults.injections.forget(&id(&fault)?).await;
    stream::json(
        &removed
            .map_err(|error| ApiError::internal(format!("remove the record of fault {fault}: {error}")))?,
    )
}

fn id(text: &str) -> Result<ResourceId, ApiError> {
    ResourceId::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}
