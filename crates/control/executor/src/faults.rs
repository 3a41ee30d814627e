//! Fault injection on one node (docs/game-day.md). The leader decides; this module runs the injector processes.
//!
//! | module | what it does |
//! |---|---|
//! | [`injections`] | reconciles this node's injections with the leader's list |
//! | `injector` | runs one injector, and cleans up after it |
//! | [`nodes`] | sends requests from a manager to the API of all nodes |
//! | `record` | stores what happened on this node during each fault |

pub mod injections;
mod injector;
pub mod nodes;
mod record;

use gantry_cluster::{Cluster, ErrorKind};
use gantry_engine::Engine;
use gantry_model::fault::STOPPED_LABEL;
use gantry_model::id::ConfigId;
use gantry_router::HttpIngress;
use injections::Injections;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Injects faults on this node.
pub struct FaultAgent {
    /// The node's name.
    pub name: String,
    /// The containers that faults target.
    pub engine: Engine,
    /// The cluster, for its time.
    pub cluster: Cluster,
    /// Counts the requests during a fault.
    pub http_ingress: Arc<HttpIngress>,
    /// The injections on this node.
    pub injections: Injections,
}

/// Removes what an earlier daemon has left, and ends all injections at `stop`.
pub async fn run(agent: Arc<FaultAgent>, stop: CancellationToken) {
    injections::recover(&agent).await;
    stop.cancelled().await;
    agent.injections.end_where(|_| true, "the daemon has ended").await;
}

/// Gives a fault's config a label, if its present value allows that. Returns whether it did.
pub async fn label(
    cluster: &Cluster,
    id: &ConfigId,
    key: &str,
    value: String,
    allows: impl Fn(Option<&String>) -> bool,
) -> gantry_cluster::Result<bool> {
    let mut tries = 0..3;
    loop {
        let mut config = cluster.config(id.as_str()).await?;
        if !allows(config.spec.labels.insert(key.to_owned(), value.clone()).as_ref()) {
            return Ok(false);
        }
        match cluster.update_config(id.as_str(), config.version, config.spec).await {
            Err(error) if error.kind == ErrorKind::OutOfSequence && tries.next().is_some() => {}
            other => return other.map(|()| true),
        }
    }
}

/// Stores that a fault is stopped.
pub async fn mark_stopped(cluster: &Cluster, id: &ConfigId) -> gantry_cluster::Result<()> {
    label(cluster, id, STOPPED_LABEL, cluster.now().to_string(), |old| old.is_none()).await.map(drop)
}
