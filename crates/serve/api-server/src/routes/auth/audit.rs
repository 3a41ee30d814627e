//! `GET /gantry/audit?since=&until=&limit=&filters=`: the audit log. A manager merges the logs of all nodes
//! unless `local=1` is set.

use crate::daemon::Shared;
use gantry_api::time::parse_bound;
use gantry_endpoints::auth::ReadAuditLog;
use gantry_executor::faults::nodes::NodeRequest;
use gantry_http_server::ApiError;
use gantry_rbac::Kind;
use gantry_rbac::audit::{AuditEntry, AuditPage};
use http::{Method, Uri};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

const FILTERS: [&str; 6] = ["user", "verb", "kind", "name", "node", "outcome"];
const OUTCOMES: [&str; 4] = ["begun", "done", "failed", "refused"];
/// The default and maximum number of entries in a response.
const LINE_LIMITS: (usize, usize) = (100, 100_000);
/// The timeout for fetching another node's audit log.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn read(daemon: Shared, uri: Uri, request: ReadAuditLog) -> Result<AuditPage, ApiError> {
    let mut filters = request.filters.only(&FILTERS)?;
    if let Some(other) = filters.values("outcome").find(|word| !OUTCOMES.contains(word)) {
        return Err(ApiError::bad_request(format!(
            "invalid outcome {other:?}: expected one of {}",
            OUTCOMES.join(", ")
        )));
    }
    let bound = |text: Option<String>| parse_bound(&text.unwrap_or_default(), Timestamp::now());
    let (since, until) = (bound(request.since)?, bound(request.until)?);
    let most = request.limit.unwrap_or(LINE_LIMITS.0).min(LINE_LIMITS.1);
    // Audit entries carry the specific record type, whereas grants have one kind for all RBAC records.
    if filters.values("kind").any(|kind| kind == Kind::Rights.as_str()) {
        ["user", "password", "group", "role", "token", "provider"]
            .into_iter()
            .for_each(|sort| filters.add("kind", sort));
    }
    let wanted = move |line: &AuditEntry| {
        let fields = [&line.user, &line.verb, &line.kind, &line.name, &line.node, line.outcome.as_str()];
        until.is_none_or(|until| line.time <= until)
            && FILTERS.iter().zip(fields).all(|(key, value)| filters.exact(key, value))
    };
    let log = Arc::clone(&daemon.authorizer.audit);
    let lines = gantry_task::spawn_blocking(move || log.read(since, most, wanted))
        .await
        .map_err(std::io::Error::other)
        .flatten();
    let lines = lines.map_err(|error| {
        ApiError::internal(format!("failed to read the audit log of node {}: {error}", daemon.name))
    })?;
    let mut excerpt = AuditPage { lines, warnings: Vec::new() };
    if let Some(state) =
        daemon.cluster.known_state().filter(|state| state.nodes().len() > 1 && !request.local)
    {
        let target = format!("/gantry/audit?local=1&{}", uri.query().unwrap_or_default());
        let question = NodeRequest { method: Method::GET, target: &target, timeout: NODE_TIMEOUT };
        let (mut answers, silent) = question.ask_all::<AuditPage>(&daemon.cluster, &state).await;
        answers.remove(&daemon.cluster.info().node_id);
        excerpt.lines.extend(answers.into_values().flat_map(|other| other.lines));
        excerpt.lines.sort_by_key(|line| line.time);
        excerpt.lines.drain(..excerpt.lines.len().saturating_sub(most));
        excerpt.warnings = silent;
    }
    Ok(excerpt)
}
