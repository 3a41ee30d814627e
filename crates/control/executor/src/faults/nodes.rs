//! Fan-out of API requests from a manager to the nodes.

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use gantry_api::error::ErrorBody;
use gantry_cluster::Cluster;
use gantry_http_client::{CallError, call_over};
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use gantry_planner::State;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of concurrent node requests.
const CONCURRENCY: usize = 64;
/// Maximum response size in bytes.
const MAX_RESPONSE_SIZE: usize = 64 << 20;

/// An error from a request to a node.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("timed out")]
    Timeout,
    #[error(transparent)]
    Connect(#[from] gantry_cluster::Error),
    #[error("{}", chain(.0))]
    Call(#[from] CallError),
    #[error("{}", .0.message)]
    Refused(ErrorBody),
    #[error("{0}")]
    Status(StatusCode),
    #[error(transparent)]
    Parse(serde_json::Error),
}

/// An API request to send to several nodes.
pub struct NodeRequest<'q> {
    /// HTTP method.
    pub method: Method,
    /// Path and query.
    pub target: &'q str,
    /// Per-node timeout.
    pub timeout: Duration,
}

/// Responses by node, and an error message for each node that failed.
pub type NodeResponses<T> = (BTreeMap<NodeId, T>, Vec<String>);

impl NodeRequest<'_> {
    /// Sends the request to all nodes that are not marked as down.
    pub async fn ask_all<T: DeserializeOwned>(&self, cluster: &Cluster, state: &State) -> NodeResponses<T> {
        self.ask_each(cluster, state, state.nodes().iter().map(|node| &node.id).collect()).await
    }

    /// Sends the request to those of `nodes` that are not marked as down.
    pub async fn ask_each<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        state: &State,
        nodes: BTreeSet<&NodeId>,
    ) -> NodeResponses<T> {
        let (down, up): (Vec<_>, Vec<_>) = nodes
            .into_iter()
            .filter_map(|id| state.node(id))
            .partition(|node| node.status.state == NodeState::Down);
        let bodies = up.into_iter().map(|node| (node.id.clone(), Vec::new())).collect();
        let (answers, mut silent) = self.ask(cluster, state, bodies).await;
        silent.extend(down.into_iter().map(|node| format!("node {} is down", node.description.hostname)));
        (answers, silent)
    }

    /// Sends the request to each node in `bodies`, with that node's body.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        state: &State,
        bodies: Vec<(NodeId, Vec<u8>)>,
    ) -> NodeResponses<T> {
        let asked = stream::iter(bodies).map(|(node, body)| async move {
            let answer = tokio::time::timeout(self.timeout, self.send(cluster, &node, body)).await;
            (node, answer.unwrap_or(Err(NodeError::Timeout)))
        });
        let (mut answers, mut silent) = (BTreeMap::new(), Vec::new());
        for (node, answer) in asked.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await {
            match answer.and_then(|bytes| serde_json::from_slice(&bytes).map_err(NodeError::Parse)) {
                Ok(answer) => drop(answers.insert(node, answer)),
                Err(reason) => {
                    let name = state.node(&node).map_or(node.as_str(), |node| &node.description.hostname);
                    silent.push(format!("request to node {name} failed ({reason})"));
                }
            }
        }
        (answers, silent)
    }

    async fn send(&self, cluster: &Cluster, node: &NodeId, body: Vec<u8>) -> Result<Bytes, NodeError> {
        let stream = cluster.connect(node.as_str()).boxed().await?;
        let (status, bytes) =
            call_over(stream, self.method.clone(), self.target, body, MAX_RESPONSE_SIZE).await?;
        match status.is_success() {
            true => Ok(bytes),
            false => {
                Err(serde_json::from_slice(&bytes).map_or(NodeError::Status(status), NodeError::Refused))
            }
        }
    }
}

/// Builds a query string that repeats `key` for each value.
pub fn query<'v>(key: &str, values: impl IntoIterator<Item = &'v str>) -> String {
    let pair = |value| {
        format!("{key}={}", percent_encoding::utf8_percent_encode(value, percent_encoding::NON_ALPHANUMERIC))
    };
    values.into_iter().map(pair).collect::<Vec<_>>().join("&")
}
