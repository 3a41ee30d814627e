//! The `/gantry/faults` endpoints, and the `/gantry/injections` endpoints that managers call on each node.

mod operations;

use crate::daemon::Shared;
use crate::routing::{Input, Params, Routes};
use axum::extract::Path;
use gantry_auth::Principal;
use gantry_endpoints::faults::{
    ALL, ActiveInjections, CreateFault, CreatedFault, GetFaultReport, InspectFault, ListFaults,
    ListInjections, RemoveFault, StopFault,
};
use gantry_endpoints::internal::{
    GetInjectionRecord, RemoveInjectionRecord, SetInjections, StopInjections, SurveyInjections,
};
use gantry_executor::faults::injections;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::fault::{Fault, InjectionRequest, Outcome, Report};
use gantry_model::id::ResourceId;
use gantry_rbac::{Kind, Operation, Verb};
use http::StatusCode;
use jiff::SignedDuration;
use operations::OnNameConflict;

/// The filters that the fault list accepts.
const FILTERS: [&str; 3] = ["label", "name", "state"];

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(list)
        .raw_endpoint::<CreateFault, _>(create)
        .endpoint(inspect)
        .endpoint(remove)
        .endpoint(stop)
        .endpoint(report)
        .endpoint(active_injections)
        .raw_endpoint::<SetInjections, _>(reconcile)
        .raw_endpoint::<SurveyInjections, _>(inventory)
        .endpoint(stop_here)
        .raw_endpoint::<GetInjectionRecord, _>(record)
        .endpoint(forget)
}

async fn list(
    daemon: Shared,
    principal: Principal,
    ListFaults { filters }: ListFaults,
) -> Result<Vec<Fault>, ApiError> {
    let filters = filters.only(&FILTERS)?;
    let all = operations::all(&daemon).await?.into_iter().map(|fault| fault.view(daemon.cluster.now()));
    let wanted = all.filter(|fault| {
        filters.part("name", &fault.spec.name)
            && filters.exact("state", fault.state.as_str())
            && filters.labels(&fault.spec.labels)
            && principal.may(&Operation::on_all(Verb::Read, Kind::Fault))
    });
    Ok(wanted.collect())
}

async fn create(
    daemon: Shared,
    Input(CreateFault { check, replace, body: spec }): Input<CreateFault>,
) -> Reply {
    let namesake = if replace { OnNameConflict::Goes } else { OnNameConflict::Stays };
    if check {
        operations::check(&daemon, &spec, namesake).await?;
        return stream::empty(StatusCode::NO_CONTENT);
    }
    let id = operations::create(&daemon, &spec, namesake).await?;
    stream::with_status(StatusCode::CREATED, &CreatedFault { id })
}

async fn inspect(daemon: Shared, InspectFault { name }: InspectFault) -> Result<Fault, ApiError> {
    Ok(operations::find(&daemon, &name).await?.1.view(daemon.cluster.now()))
}

async fn remove(daemon: Shared, RemoveFault { name }: RemoveFault) -> Result<Outcome, ApiError> {
    operations::remove(&daemon, &name).await
}

async fn stop(daemon: Shared, StopFault { name }: StopFault) -> Result<Outcome, ApiError> {
    operations::stop(&daemon, Some(name.as_str()).filter(|name| *name != ALL)).await
}

async fn report(daemon: Shared, GetFaultReport { name }: GetFaultReport) -> Result<Report, ApiError> {
    operations::report(&daemon, &name).await
}

async fn active_injections(daemon: Shared, _: ListInjections) -> Result<ActiveInjections, ApiError> {
    let (injections, warnings) = operations::active_injections(&daemon).await;
    Ok(ActiveInjections { injections, warnings })
}

async fn reconcile(daemon: Shared, Json(orders): Json<InjectionRequest>) -> Reply {
    // Spawn a task, so that a leader that disconnects cannot leave the injections half applied.
    let obeyed =
        gantry_task::spawn(injections::reconcile(std::sync::Arc::clone(&daemon.faults), orders)).await;
    stream::json(
        &obeyed
            .map_err(|error| ApiError::internal(format!("failed to apply the fault injections: {error}")))?,
    )
}

async fn inventory(
    daemon: Shared,
    Params(SurveyInjections { label, age }): Params<SurveyInjections>,
) -> Reply {
    let (keys, age) =
        (label.iter().map(String::as_str).collect(), SignedDuration::from_millis(age.unwrap_or(0)));
    stream::json(&injections::inventory(&daemon.faults, &keys, age).await)
}

async fn stop_here(daemon: Shared, StopInjections { fault }: StopInjections) -> Result<(), ApiError> {
    let faults = fault.iter().map(|fault| id(fault)).collect::<Result<_, _>>()?;
    daemon.faults.injections.stop(&faults).await;
    Ok(())
}

async fn record(daemon: Shared, Path(fault): Path<String>) -> Reply {
    let record = daemon.faults.injections.record(&id(&fault)?);
    stream::json(&record.map_err(|error| {
        ApiError::internal(format!("failed to read the record of fault {fault}: {error}"))
    })?)
}

async fn forget(
    daemon: Shared,
    RemoveInjectionRecord { id: fault }: RemoveInjectionRecord,
) -> Result<(), ApiError> {
    let removed = daemon.faults.injections.forget(&id(&fault)?).await;
    removed
        .map_err(|error| ApiError::internal(format!("failed to remove the record of fault {fault}: {error}")))
}

fn id(text: &str) -> Result<ResourceId, ApiError> {
    ResourceId::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}
