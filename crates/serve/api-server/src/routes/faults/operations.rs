//! User-facing fault injection operations.

use crate::daemon::Daemon;
use gantry_cluster::ErrorKind;
use gantry_executor::faults::injections::append_record;
use gantry_executor::faults::mark_stopped;
use gantry_executor::faults::nodes::{NodeRequest, query};
use gantry_http_server::ApiError;
use gantry_model::fault::{Entry, FaultEvent, FaultSpec, Injection, Outcome, Report, SchedulePhase};
use gantry_model::id::ResourceId;
use gantry_planner::State;
use gantry_planner::fault::{self, StoredFault};
use gantry_planner::kinds::PutMode;
use http::Method;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for requests to other nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns all stored faults.
pub async fn all(daemon: &Daemon) -> Result<Vec<StoredFault>, ApiError> {
    if daemon.cluster.is_inactive() {
        return Ok(Vec::new());
    }
    Ok(fault::all(&*daemon.cluster.state().await?))
}

/// Looks up a fault by name or ID.
pub async fn find(daemon: &Daemon, name: &str) -> Result<(Arc<State>, StoredFault), ApiError> {
    let found =
        all(daemon).await?.into_iter().find(|fault| fault.spec.name == name || fault.id.as_str() == name);
    let found = found.ok_or_else(|| no_such(name))?;
    Ok((daemon.cluster.known_state().unwrap_or_default(), found))
}

fn no_such(name: &str) -> ApiError {
    ApiError::not_found(format!("no such fault: {name}"))
}

/// How to handle an existing fault with the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnNameConflict {
    /// Keep the existing fault and reject the new one.
    Stays,
    /// If the existing fault with the same name has finished, replaces that fault and deletes its history.
    Goes,
}

/// Validates a new fault, and returns the existing fault that it would replace.
pub async fn check(
    daemon: &Daemon,
    spec: &FaultSpec,
    namesake: OnNameConflict,
) -> Result<Option<StoredFault>, ApiError> {
    let refused = |error| ApiError::bad_request(format!("invalid fault {}: {error}", spec.name));
    let policy = spec.policy().map_err(refused)?;
    let state = daemon.cluster.state().await?;
    fault::check(&state, &policy).map_err(refused)?;
    match fault::all(&state).into_iter().find(|old| old.spec.name == spec.name) {
        Some(old) if old.at(daemon.cluster.now()).0 != SchedulePhase::Over => Err(ApiError::conflict(
            format!("a fault named {} is running: stop it, or choose another name", spec.name),
        )),
        Some(_) if namesake == OnNameConflict::Stays => Err(ApiError::conflict(format!(
            "a fault named {} already exists and holds the results of an earlier run. Either remove the \
             existing fault or use --replace",
            spec.name
        ))),
        old => Ok(old),
    }
}

/// Creates a fault and starts its schedule immediately.
pub async fn create(
    daemon: &Daemon,
    spec: &FaultSpec,
    namesake: OnNameConflict,
) -> Result<ResourceId, ApiError> {
    if let Some(old) = check(daemon, spec, namesake).await? {
        remove(daemon, old.id.as_str()).await?;
    }
    daemon.cluster.put_resource(fault::resource(spec), PutMode::Create).await?;
    Ok(find(daemon, &spec.name).await?.1.id)
}

/// Stops the named fault, or all faults if `name` is `None`. Can be called on any node. The node first stops
/// its own injections and then tries to stop the injections on the other nodes.
pub async fn stop(daemon: &Daemon, name: Option<&str>) -> Result<Outcome, ApiError> {
    let (known, now) = (daemon.cluster.known_state(), daemon.cluster.now());
    let stored = known.as_deref().map(fault::all).unwrap_or_default();
    let mut faults = daemon.faults.injections.names();
    faults.extend(stored.iter().map(|fault| (fault.id.clone(), fault.spec.name.clone())));
    faults.retain(|id, own| name.is_none_or(|name| name == own || name == id.as_str()));
    if let Some(name) = name.filter(|_| faults.is_empty()) {
        return Err(no_such(name));
    }
    let lasting = daemon.faults.injections.active();
    // A node that was partitioned during an earlier stop may still be injecting the fault, so a named fault
    // is always stopped again.
    let is_over = |id: &ResourceId| {
        stored.iter().any(|fault| fault.id == *id && fault.at(now).0 == SchedulePhase::Over)
    };
    faults.retain(|id, _| {
        name.is_some() || !is_over(id) || lasting.iter().any(|injection| injection.fault == *id)
    });
    let running: Vec<&ResourceId> = faults.keys().filter(|id| !is_over(id)).collect();
    running.iter().for_each(|id| append_record(&daemon.faults, id, FaultEvent::Stopped));
    daemon.faults.injections.stop(&faults.keys().cloned().collect()).await;
    let warnings = match known {
        _ if faults.is_empty() => Vec::new(),
        Some(state) => stop_elsewhere(daemon, &state, &faults, &running).await,
        None => vec![format!("{} is not a manager. {OTHER_NODES_NOTICE}", daemon.name)],
    };
    Ok(Outcome { faults: faults.into_values().collect(), warnings })
}

const OTHER_NODES_NOTICE: &str = "Faults on other nodes stop as soon as the leader is notified. If the cluster has no leader, container faults stop within 15 seconds, but node faults continue until their current round ends. To stop a node fault sooner, run `gantry fault stop --all` on the affected node.";

async fn stop_elsewhere(
    daemon: &Daemon,
    state: &State,
    faults: &BTreeMap<ResourceId, String>,
    running: &[&ResourceId],
) -> Vec<String> {
    let stored = async {
        for id in running {
            match mark_stopped(&daemon.cluster, &faults[*id], id).await {
                Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    };
    let target = format!("/gantry/injections/stop?{}", query("fault", faults.keys().map(ResourceId::as_str)));
    let question = NodeRequest { method: Method::POST, target: &target, timeout: NODE_TIMEOUT };
    match tokio::join!(stored, question.ask_all::<()>(&daemon.cluster, state)) {
        (Err(error), _) => {
            vec![format!("the managers failed to record the stop request: {error}. {OTHER_NODES_NOTICE}")]
        }
        (Ok(()), (_, silent)) => {
            let advice = "If a fault has isolated the node, the node recovers when the fault's current round ends. To recover sooner, run `gantry fault stop --all` on that node.";
            silent.into_iter().map(|reason| format!("{reason}. {advice}")).collect()
        }
    }
}

/// Removes a fault, along with its injections and history.
pub async fn remove(daemon: &Daemon, name: &str) -> Result<Outcome, ApiError> {
    let (state, fault) = find(daemon, name).await?;
    daemon.cluster.remove_resource(fault::resource(&fault.spec).key()).await?;
    let target = format!("/gantry/injections/records/{}", fault.id);
    let question = NodeRequest { method: Method::DELETE, target: &target, timeout: NODE_TIMEOUT };
    let (_, warnings) = question.ask_all::<()>(&daemon.cluster, &state).await;
    Ok(Outcome { faults: vec![fault.spec.name], warnings })
}

/// Builds a fault's report by collecting its history from all nodes.
pub async fn report(daemon: &Daemon, name: &str) -> Result<Report, ApiError> {
    let (state, fault) = find(daemon, name).await?;
    let target = format!("/gantry/injections/records/{}", fault.id);
    let question = NodeRequest { method: Method::GET, target: &target, timeout: NODE_TIMEOUT };
    let (parts, silent) = question.ask_all::<(Vec<Entry>, bool)>(&daemon.cluster, &state).await;
    let mut warnings: Vec<String> = silent
        .into_iter()
        .map(|reason| format!("{reason}. As a result, that node's events are missing from the report"))
        .collect();
    if parts.values().any(|(_, is_cut_off)| *is_cut_off) {
        warnings.push("the fault's event record reached its maximum size and was truncated".to_owned());
    }
    let entries = parts.into_values().flat_map(|(entries, _)| entries).collect();
    Ok(Report { warnings, ..fault::report(&fault, entries, daemon.cluster.now()) })
}

/// Returns the active injections, and a warning for each unreachable node. A manager queries all nodes. A
/// worker returns only its local injections.
pub async fn active_injections(daemon: &Daemon) -> (Vec<Injection>, Vec<String>) {
    let Some(state) = daemon.cluster.known_state() else {
        let warning =
            format!("{} is not a manager, so only faults injected on that node are listed", daemon.name);
        return (
            daemon.faults.injections.active(),
            Vec::from_iter((!daemon.cluster.is_inactive()).then_some(warning)),
        );
    };
    let question =
        NodeRequest { method: Method::GET, target: "/gantry/injections/survey", timeout: NODE_TIMEOUT / 2 };
    let (mut surveys, warnings) =
        question.ask_all::<gantry_model::fault::NodeInventory>(&daemon.cluster, &state).await;
    // Read this node's injections directly, which also works without a leader.
    surveys.remove(&daemon.cluster.info().node_id);
    (
        surveys
            .into_values()
            .flat_map(|survey| survey.injections)
            .chain(daemon.faults.injections.active())
            .collect(),
        warnings,
    )
}
