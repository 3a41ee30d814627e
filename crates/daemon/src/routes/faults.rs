//! The endpoints below `/gantry/faults`, and those below `/gantry/injections`, which managers call on each node.

use crate::daemon::Shared;
use crate::faults::control::{self, Namesake};
use crate::faults::injections;
use crate::http::routing::{Routes, get, post};
use crate::http::{ApiError, Call, Json, Reply, stream};
use crate::rights::Actor;
use axum::extract::Path;
use gantry_model::fault::{FaultSpec, Orders};
use gantry_model::id::ConfigId;
use gantry_rights::{Act, Kind, Verb};
use http::StatusCode;
use jiff::SignedDuration;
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
        .route("/gantry/injections", get(lasting).put(obey))
        .route("/gantry/injections/survey", get(survey))
        .route("/gantry/injections/stop", post(stop_here))
        .route("/gantry/injections/records/{id}", get(record).delete(forget))
}

async fn list(daemon: Shared, actor: Actor, call: Call) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let all = control::all(&daemon).await?.into_iter().map(|fault| fault.shown(daemon.cluster.now()));
    let wanted = all.filter(|fault| {
        filters.part("name", &fault.spec.name)
            && filters.exact("state", fault.state.as_str())
            && filters.labels(&fault.spec.labels)
            && actor.may(&Act::on_all(Verb::Read, Kind::Fault))
    });
    stream::json(&wanted.collect::<Vec<_>>())
}

/// With `check=1` nothing is created. With `replace=1` a fault of this name that is over goes.
async fn create(daemon: Shared, call: Call, Json(spec): Json<FaultSpec>) -> Reply {
    let namesake = if call.query.strict_flag("replace")? { Namesake::Goes } else { Namesake::Stays };
    if call.query.strict_flag("check")? {
        control::check(&daemon, &spec, namesake).await?;
        return stream::empty(StatusCode::NO_CONTENT);
    }
    let id = control::create(&daemon, &spec, namesake).await?;
    stream::with_status(StatusCode::CREATED, &json!({ "ID": id }))
}

async fn inspect(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&control::find(&daemon, &name).await?.1.shown(daemon.cluster.now()))
}

async fn remove(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&control::remove(&daemon, &name).await?)
}

async fn stop(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&control::stop(&daemon, Some(name.as_str()).filter(|name| *name != ALL)).await?)
}

async fn report(daemon: Shared, Path(name): Path<String>) -> Reply {
    stream::json(&control::report(&daemon, &name).await?)
}

async fn lasting(daemon: Shared) -> Reply {
    let (injections, warnings) = control::lasting(&daemon).await;
    stream::json(&json!({ "Injections": injections, "Warnings": warnings }))
}

async fn obey(daemon: Shared, Json(orders): Json<Orders>) -> Reply {
    // A leader that gives up waiting must not leave them half done.
    let obeyed = gantry_task::spawn(injections::obey(daemon.0, orders)).await;
    stream::json(
        &obeyed.map_err(|error| ApiError::internal(format!("carry out the orders of faults: {error}")))?,
    )
}

async fn survey(daemon: Shared, call: Call) -> Reply {
    let age = call.query.all("age").find_map(|millis| millis.parse().ok()).map(SignedDuration::from_millis);
    stream::json(
        &injections::survey(&daemon, &call.query.all("label").collect(), age.unwrap_or_default()).await,
    )
}

async fn stop_here(daemon: Shared, call: Call) -> Reply {
    let faults = call.query.all("fault").map(id).collect::<Result<_, _>>()?;
    daemon.injections.stop(&faults).await;
    stream::json(&())
}

async fn record(daemon: Shared, Path(fault): Path<String>) -> Reply {
    let record = daemon.injections.record(&id(&fault)?);
    stream::json(
        &record.map_err(|error| ApiError::internal(format!("read the record of fault {fault}: {error}")))?,
    )
}

async fn forget(daemon: Shared, Path(fault): Path<String>) -> Reply {
    let removed = daemon.injections.forget(&id(&fault)?).await;
    stream::json(
        &removed
            .map_err(|error| ApiError::internal(format!("remove the record of fault {fault}: {error}")))?,
    )
}

fn id(text: &str) -> Result<ConfigId, ApiError> {
    ConfigId::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}
