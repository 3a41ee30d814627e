//! Search in the logs of services.
//!
//! A manager first asks the nodes which logs they have ([`list`]), and chooses those that are selected and
//! that the client may read. Each node then searches its logs and merges them in time order
//! ([`search_node`]), and the manager merges the nodes' results ([`search_cluster`]). Every stage is a
//! bounded channel, so a slow client slows the search down, and a client that leaves ends it.

mod merge;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use gantry_cluster::Cluster;
use gantry_endpoints::Endpoint;
use gantry_endpoints::internal::{ListNodeLogs, SearchNodeLogs};
use gantry_endpoints::logs::{LogBatch, LogLine, LogSource, ServiceLog};
use gantry_engine::{Engine, FoundLine, LogPattern, LogSearch, StdStream};
use gantry_executor::faults::nodes::{NodeRequest, query};
use gantry_http_client::send_over;
use gantry_model::error::chain;
use gantry_model::id::{ContainerId, NodeId};
use gantry_planner::State;
use gantry_planner::logs::LogSelector;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use jiff::Timestamp;
use merge::Input;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// How long a node may be silent.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of the empty batches that show that a search is running.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a search for a pattern may occupy the threads of one node, in total.
const MAX_COST: Duration = Duration::from_secs(60);
/// The limit of a batch from a node, in bytes.
const MAX_BATCH_SIZE: usize = 16 << 20;

/// The lines to find in each log. The fields have the meaning of the parameters of `GET /gantry/logs`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)]
pub struct LineFilter {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub tail: Option<usize>,
    pub pattern: Option<String>,
    pub fixed: bool,
    pub ignore_case: bool,
    pub context: usize,
}

impl LineFilter {
    /// Compiles the pattern.
    ///
    /// # Errors
    ///
    /// Fails if it is invalid or too expensive.
    pub fn compile(&self) -> gantry_engine::Result<LogSearch> {
        let pattern = self.pattern.as_ref().map(|it| LogPattern::new(it, self.fixed, self.ignore_case));
        let Self { since, until, tail, context, .. } = *self;
        Ok(LogSearch { since, until, tail, pattern: pattern.transpose()?, context })
    }

    /// Returns whether a log's container existed during the period.
    pub fn overlaps(&self, log: &ServiceLog) -> bool {
        self.until.is_none_or(|until| log.created <= until)
            && self.since.zip(log.removed).is_none_or(|(since, removed)| since <= removed)
    }
}

/// The body of [`SearchNodeLogs`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSearch {
    /// The logs, by the index that their lines get.
    logs: BTreeMap<usize, ServiceLog>,
    filter: LineFilter,
}

/// Lists the logs on `nodes` that have the selector's names. Also returns a warning for each node that did
/// not answer.
pub async fn list(
    cluster: &Cluster,
    state: &State,
    selector: &LogSelector,
    nodes: BTreeSet<&NodeId>,
) -> (Vec<LogSource>, Vec<String>) {
    let names = match &selector.application {
        Some(name) => query("application", [name.as_str()]),
        None => query("service", selector.services.iter().map(String::as_str)),
    };
    let target = format!("{}?{names}", ListNodeLogs::OPERATION.path);
    let request = NodeRequest { method: Method::GET, target: &target, timeout: NODE_TIMEOUT };
    let (answers, failures) = request.ask_each::<Vec<ServiceLog>>(cluster, state, nodes).await;
    let mut sources = Vec::new();
    for (node, logs) in answers {
        // A log with another node ID is from a cluster that the machine has left.
        let own = logs.into_iter().filter(|log| log.node_id == node);
        sources.extend(own.map(|log| LogSource { log, hostname: state.hostname(&node).to_owned() }));
    }
    (sources, failures.into_iter().map(|failure| format!("{failure}, so its logs are missing")).collect())
}

/// Searches logs on this node.
///
/// # Errors
///
/// Fails if the pattern is invalid.
pub fn search_node(
    engine: &Engine,
    request: NodeSearch,
) -> gantry_engine::Result<impl Stream<Item = LogBatch> + use<>> {
    let (search, cost) = (request.filter.compile()?, Arc::default());
    let input = |(index, log): (usize, ServiceLog)| {
        let (engine, search, cost) = (engine.clone(), search.clone(), Arc::clone(&cost));
        Input::new(log.created, move |sender| async move {
            if let Err(error) = search_log(&engine, (index, &log), search, &cost, &sender).await {
                let (name, error) = (&log.service_name, error.full_message());
                warn(&sender, format!("failed to read the log of {name}.{}: {error}", log.slot)).await;
            }
        })
    };
    Ok(with_keepalive(merge::merge(request.logs.into_iter().map(input).collect())))
}

/// Sends the lines of one log. All logs of a search add to the same `cost`.
async fn search_log(
    engine: &Engine,
    (source, log): (usize, &ServiceLog),
    search: LogSearch,
    cost: &Mutex<Duration>,
    sender: &mpsc::Sender<LogBatch>,
) -> gantry_engine::Result<()> {
    let limit = if search.pattern.is_some() { MAX_COST } else { Duration::MAX };
    let Ok(id) = ContainerId::parse(log.container_id.as_str()) else { return Ok(()) };
    let mut steps = engine.processes.search_log(&id, search).await?;
    let line = |FoundLine { line, is_context }| LogLine {
        source,
        time: line.time,
        text: String::from_utf8_lossy(&line.bytes).into_owned(),
        is_stderr: line.stream == StdStream::Stderr,
        is_context,
    };
    while *cost.lock() < limit {
        let Some(step) = steps.next().await.filter(|_| !sender.is_closed()).transpose()? else {
            return Ok(());
        };
        *cost.lock() += step.cost;
        if !step.lines.is_empty() {
            let lines = step.lines.into_iter().map(line).collect();
            drop(sender.send(LogBatch { lines, ..LogBatch::default() }).await);
        }
    }
    let seconds = MAX_COST.as_secs();
    warn(sender, format!("the search was cut after {seconds} s. Use a shorter period or a simpler pattern"))
        .await;
    Ok(())
}

async fn warn(sender: &mpsc::Sender<LogBatch>, warning: String) {
    drop(sender.send(LogBatch { warnings: vec![warning], ..LogBatch::default() }).await);
}

/// Adds an empty batch whenever there was none for a while, and the last batch.
fn with_keepalive(batches: mpsc::Receiver<LogBatch>) -> impl Stream<Item = LogBatch> {
    stream::unfold(Some(batches), |batches| async move {
        let mut batches = batches?;
        match timeout(KEEPALIVE_INTERVAL, batches.recv()).await {
            Ok(None) => Some((LogBatch { is_last: true, ..LogBatch::default() }, None)),
            next => Some((next.ok().flatten().unwrap_or_default(), Some(batches))),
        }
    })
}

/// Searches the sources of the batch `first` on their nodes. The result begins with that batch, and ends
/// after at most `limit` lines.
pub fn search_cluster(
    cluster: &Cluster,
    first: LogBatch,
    filter: &LineFilter,
    limit: usize,
) -> impl Stream<Item = LogBatch> + use<> {
    let mut nodes: BTreeMap<(NodeId, String), BTreeMap<usize, ServiceLog>> = BTreeMap::new();
    for (index, LogSource { log, hostname }) in first.sources.iter().cloned().enumerate() {
        nodes.entry((log.node_id.clone(), hostname)).or_default().insert(index, log);
    }
    let input = |((node, hostname), logs): ((NodeId, String), BTreeMap<usize, ServiceLog>)| {
        let start = logs.values().map(|log| log.created).min().unwrap_or_default();
        let (cluster, request) = (cluster.clone(), NodeSearch { logs, filter: filter.clone() });
        Input::new(start, move |sender| async move {
            if let Err(error) = read_node(&cluster, (&node, &hostname), request, &sender).await {
                let error = chain(&error);
                warn(
                    &sender,
                    format!("the search on node {hostname} failed ({error}), so lines are missing"),
                )
                .await;
            }
        })
    };
    let batches = with_keepalive(merge::merge(nodes.into_iter().map(input).collect()));
    stream::iter([first]).chain(limited(batches, limit))
}

/// Ends the result after `limit` lines, with a warning if there are more.
fn limited(batches: impl Stream<Item = LogBatch>, limit: usize) -> impl Stream<Item = LogBatch> {
    stream::unfold(Some((Box::pin(batches), limit)), move |state| async move {
        let (mut batches, left) = state?;
        let mut batch = batches.next().await?;
        let Some(next) = batch.lines.get(left).map(|line| line.time) else {
            let left = left - batch.lines.len();
            return Some((batch, Some((batches, left))));
        };
        batch.lines.truncate(left);
        batch.warnings.push(format!("the result was cut after {limit} lines. The next line is from {next}"));
        Some((LogBatch { is_last: true, ..batch }, None))
    })
}

/// Why the result of a node is incomplete.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("it did not answer")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Connect(#[from] gantry_cluster::Error),
    #[error("the connection was lost")]
    Broken,
    #[error("it answered {0}")]
    Status(StatusCode),
    #[error("its answer is invalid")]
    Invalid,
}

async fn read_node(
    cluster: &Cluster,
    (node, hostname): (&NodeId, &str),
    search: NodeSearch,
    sender: &mpsc::Sender<LogBatch>,
) -> Result<(), NodeError> {
    let json = serde_json::to_vec(&search).map_err(|_| NodeError::Invalid)?;
    let request = Request::post(SearchNodeLogs::OPERATION.path).header(header::HOST, "gantry");
    let request =
        request.header(header::CONTENT_TYPE, "application/json").body(Full::<bytes::Bytes>::from(json));
    let connection = timeout(NODE_TIMEOUT, cluster.connect(node.as_str()).boxed()).await??;
    let response =
        timeout(NODE_TIMEOUT, send_over(connection, request.map_err(|_| NodeError::Invalid)?)).await?;
    let (head, body) = response.map_err(|_| NodeError::Broken)?.into_parts();
    if !head.status.is_success() {
        return Err(NodeError::Status(head.status));
    }
    let (mut body, mut buffer) = (body.into_data_stream(), Vec::new());
    while buffer.len() < MAX_BATCH_SIZE {
        let data = timeout(NODE_TIMEOUT, body.next()).await?.and_then(Result::ok).ok_or(NodeError::Broken)?;
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            buffer.extend_from_slice(piece);
            if !piece.ends_with(b"\n") {
                continue;
            }
            let mut batch: LogBatch =
                serde_json::from_slice(&std::mem::take(&mut buffer)).map_err(|_| NodeError::Invalid)?;
            // A node must not add lines to the logs of another one.
            if !batch.lines.iter().all(|line| search.logs.contains_key(&line.source)) {
                return Err(NodeError::Invalid);
            }
            batch.warnings.iter_mut().for_each(|warning| *warning = format!("node {hostname}: {warning}"));
            let is_last = batch.is_last;
            if sender.send(batch).await.is_err() || is_last {
                return Ok(());
            }
        }
    }
    Err(NodeError::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_result_says_that_it_was_cut_only_if_lines_are_left_out() {
        let batch = || LogBatch { lines: vec![LogLine::default(); 2], ..LogBatch::default() };
        for (limit, lines, warnings) in [(3, 3, 1), (2, 2, 1), (4, 4, 0)] {
            let all: Vec<LogBatch> = limited(stream::iter([batch(), batch()]), limit).collect().await;
            assert_eq!(all.iter().map(|it| it.lines.len()).sum::<usize>(), lines);
            assert_eq!(
                all.iter().filter(|it| it.is_last).map(|it| it.warnings.len()).sum::<usize>(),
                warnings
            );
        }
    }
}
