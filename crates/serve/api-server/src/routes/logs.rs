//! Search in the logs of services.

use crate::daemon::Shared;
use crate::routing::{Input, Params, Routes};
use gantry_api::time::parse_bound;
use gantry_auth::Principal;
use gantry_auth::resource::Resource;
use gantry_endpoints::internal::{ListNodeLogs, SearchNodeLogs};
use gantry_endpoints::logs::{LogBatch, LogSource, SearchLogs, ServiceLog};
use gantry_http_server::{ApiError, Reply, stream};
use gantry_model::team::team_of;
use gantry_monitoring::log_search::{self, LineFilter};
use gantry_planner::logs::{self, LogOwner, LogSelection, LogSelector};
use gantry_rbac::{Kind, Operation, Verb};
use std::collections::BTreeMap;

const MAX_CONTEXT: usize = 100;
/// The number of lines that a search for a pattern returns, unless the client asks for another.
const DEFAULT_LIMIT: usize = 10_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<SearchLogs, _>(search)
        .endpoint(list_node)
        .raw_endpoint::<SearchNodeLogs, _>(search_node)
}

async fn search(daemon: Shared, principal: Principal, Params(request): Params<SearchLogs>) -> Reply {
    let filter = filter(&request, &daemon)?;
    let limit = request.limit.or(filter.pattern.as_ref().map(|_| DEFAULT_LIMIT)).filter(|limit| *limit > 0);
    let SearchLogs { service: services, application, all, release, slot, .. } = request;
    let (noun, name) = match (services.first(), &application) {
        (Some(name), _) => ("service", name.clone()),
        (None, Some(name)) => ("application", name.clone()),
        (None, None) => {
            return Err(ApiError::bad_request("failed to search logs: name a service or an application"));
        }
    };
    principal.audit_event.is_about(Verb::Logs.as_str(), Kind::Service.as_str(), &name);
    let (selector, state) =
        (LogSelector { services, application, all, release, slot }, daemon.cluster.state().await?);
    let selection = LogSelection::new(&state, &selector);
    let existing = Vec::from_iter(selection.services.iter().map(|service| Resource::service(service)));
    let refusal = match existing.iter().any(|it| principal.may(&it.operation(Verb::Logs))) {
        true => None,
        false => Some(existing.first().map_or_else(
            || ApiError::not_found(format!("no such {noun}: {name}, and no logs of it were found")),
            |service| principal.refuse(&service.operation(Verb::Logs)),
        )),
    };
    let (selection, refusal) = match (selection.with_release(), refusal) {
        (Some(selection), refusal) => (selection, refusal),
        (None, Some(refusal)) if !existing.is_empty() => return Err(refusal),
        (None, _) => {
            return Err(ApiError::not_found(format!(
                "{noun} {name} has no release {}. Old releases are pruned, and all are removed with their \
                 application, but their logs are kept. Select those with --since or --all",
                release.unwrap_or_default()
            )));
        }
    };
    // Any service can label its containers as a part of this application.
    let team = existing
        .first()
        .filter(|_| refusal.is_none() && selector.application.is_some())
        .map(|it| team_of(&it.labels));
    let (mut sources, warnings) =
        log_search::list(&daemon.cluster, &state, &selector, selection.nodes()).await;
    // The logs of one service have the same answer.
    let mut allowed = BTreeMap::new();
    sources.retain(|LogSource { log, .. }| {
        selection.covers(log)
            && team.is_none_or(|team| team == selection.team(log))
            && selection.owner(log).is_some_and(|owner| {
                let key = (log.service_id.clone(), selection.team(log).to_owned(), log.application.clone());
                *allowed.entry(key).or_insert_with(|| may_read(&principal, log, &owner))
            })
    });
    // A node that did not answer may have logs of a removed service.
    if let Some(refusal) =
        refusal.filter(|_| sources.is_empty() && (warnings.is_empty() || !existing.is_empty()))
    {
        return Err(refusal);
    }
    sources.retain(|source| filter.overlaps(&source.log));
    let first = LogBatch { sources, warnings, ..LogBatch::default() };
    Ok(stream::json_lines(log_search::search_cluster(
        &daemon.cluster,
        first,
        &filter,
        limit.unwrap_or(usize::MAX),
    )))
}

fn filter(request: &SearchLogs, daemon: &Shared) -> Result<LineFilter, ApiError> {
    let bound =
        |text: &Option<String>| parse_bound(text.as_deref().unwrap_or_default(), daemon.cluster.now());
    let filter = LineFilter {
        since: bound(&request.since)?,
        until: bound(&request.until)?,
        tail: request.tail,
        pattern: request.pattern.clone(),
        fixed: request.fixed,
        ignore_case: request.ignore_case,
        context: request.context.unwrap_or(0),
    };
    if filter.context > MAX_CONTEXT {
        return Err(ApiError::bad_request(format!("invalid context: expected at most {MAX_CONTEXT} lines")));
    }
    filter.compile()?;
    Ok(filter)
}

/// Returns whether the principal may read a log. If so, the response is aborted when that changes.
fn may_read(principal: &Principal, log: &ServiceLog, owner: &LogOwner<'_>) -> bool {
    let allows = |operation: &Operation<'_>| principal.may(operation) && principal.require(operation).is_ok();
    match owner {
        LogOwner::Service(service) => allows(&Resource::service(service).operation(Verb::Logs)),
        LogOwner::Labels(labels) => {
            allows(&Operation::new(Verb::Logs, Kind::Service, &log.service_name, labels))
        }
    }
}

async fn list_node(daemon: Shared, request: ListNodeLogs) -> Result<Vec<ServiceLog>, ApiError> {
    let is_named = |log: &&ServiceLog| {
        request.application.contains(&log.application)
            || request.service.iter().any(|name| logs::is_named(log, name))
    };
    Ok(daemon
        .engine
        .processes
        .service_logs()
        .await?
        .iter()
        .map(AsRef::as_ref)
        .filter(is_named)
        .cloned()
        .collect())
}

async fn search_node(daemon: Shared, Input(request): Input<SearchNodeLogs>) -> Reply {
    let search = serde_json::from_value(request.body)
        .map_err(|error| ApiError::bad_request(format!("invalid log search: {error}")))?;
    Ok(stream::json_lines(log_search::search_node(&daemon.engine, search)?))
}
