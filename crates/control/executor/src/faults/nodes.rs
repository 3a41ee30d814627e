//! Requests of a manager to the API of all nodes.

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use gantry_api::error::ErrorBody;
use gantry_cluster::Cluster;
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::node::NodeState;
use gantry_planner::State;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// So many nodes are asked at the same time.
const CONCURRENCY: usize = 64;
/// The longest answer.
const MAX_RESPONSE_SIZE: usize = 64 << 20;

/// Why a node gave no usable answer.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("the time is over")]
    Timeout,
    #[error(transparent)]
    Connect(#[from] gantry_cluster::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("{}", chain(.0))]
    Http(#[from] hyper::Error),
    /// [`Limited`] boxes its errors.
    #[error("{}", chain(&**.0))]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("{}", .0.message)]
    Refused(ErrorBody),
    #[error("{0}")]
    Status(StatusCode),
    #[error(transparent)]
    Parse(serde_json::Error),
}

/// One request for several nodes.
pub struct NodeRequest<'q> {
    /// Its method.
    pub method: Method,
    /// Path and query.
    pub target: &'q str,
    /// How long a node may take.
    pub timeout: Duration,
}

/// The answers, and a sentence for each node that gave none.
pub type NodeResponses<T> = (BTreeMap<NodeId, T>, Vec<String>);

impl NodeRequest<'_> {
    /// Asks all nodes that are not known to be down.
    pub async fn ask_all<T: DeserializeOwned>(&self, cluster: &Cluster, state: &State) -> NodeResponses<T> {
        let (down, up): (Vec<_>, Vec<_>) =
            state.nodes().iter().partition(|node| node.status.state == NodeState::Down);
        let bodies = up.into_iter().map(|node| (node.id.clone(), Vec::new())).collect();
        let (answers, mut silent) = self.ask(cluster, state, bodies).await;
        silent.extend(down.into_iter().map(|node| format!("node {} is down", node.description.hostname)));
        (answers, silent)
    }

    /// Sends each node its body.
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
                    silent.push(format!("node {name} does not answer ({reason})"));
                }
            }
        }
        (answers, silent)
    }

    async fn send(&self, cluster: &Cluster, node: &NodeId, body: Vec<u8>) -> Result<Bytes, NodeError> {
        let stream = cluster.connect(node.as_str()).boxed().await?;
        let request = Request::builder().method(&self.method).uri(self.target).header(header::HOST, "gantry");
        let request =
            request.header(header::CONTENT_TYPE, "application/json").body(Full::new(Bytes::from(body)));
        let answer = gantry_http_client::send_over(stream, request?).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), MAX_RESPONSE_SIZE).collect().await;
        let bytes = body.map_err(NodeError::Body)?.to_bytes();
        match status.is_success() {
            true => Ok(bytes),
            false => {
                Err(serde_json::from_slice(&bytes).map_or(NodeError::Status(status), NodeError::Refused))
            }
        }
    }
}

/// A query with one key and several values.
pub fn query<'v>(key: &str, values: impl IntoIterator<Item = &'v str>) -> String {
    let pair = |value| {
        format!("{key}={}", percent_encoding::utf8_percent_encode(value, percent_encoding::NON_ALPHANUMERIC))
    };
    values.into_iter().map(pair).collect::<Vec<_>>().join("&")
}
