//! Fault injection on one node (docs/guides/fault-injection.md). The leader decides; this module runs the
//! injector processes.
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

use gantry_cluster::Cluster;
use gantry_engine::Engine;
use gantry_model::id::ResourceId;
use gantry_planner::fault::{FaultPolicy, FaultStatus};
use gantry_router::HttpIngress;
use injections::Injections;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Injects faults on this node.
pub struct FaultAgent {
    /// The node's name.
    pub name: String,
    /// The engine that runs the target containers.
    pub engine: Engine,
    /// Cluster handle, used to read the cluster time.
    pub cluster: Cluster,
    /// HTTP ingress, which provides request metrics during a fault.
    pub http_ingress: Arc<HttpIngress>,
    /// The injections on this node.
    pub injections: Injections,
}

/// Cleans up injections left by a previous daemon. Then waits until `stop` is canceled and stops all
/// injections.
pub async fn run(agent: Arc<FaultAgent>, stop: CancellationToken) {
    injections::recover(&agent).await;
    stop.cancelled().await;
    agent.injections.end_where(|_| true, "the daemon shut down").await;
}

/// Marks the fault with this name and ID as stopped in the store.
///
/// # Errors
///
/// Fails if the fault does not exist or there is no leader.
pub async fn mark_stopped(cluster: &Cluster, name: &str, id: &ResourceId) -> gantry_cluster::Result<()> {
    let stop = |stored: &ResourceId, status: &mut FaultStatus| {
        stored == id && status.stopped_at.replace(cluster.now()).is_none()
    };
    cluster.update_status::<FaultPolicy>(name, stop).await.map(drop)
}
