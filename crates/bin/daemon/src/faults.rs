//! Faults on purpose (docs/game-day.md). `planner::fault` decides, and injectors act.
//!
//! | module | where | what it does |
//! |---|---|---|
//! | `operations` | any manager | creates, stops and removes faults, and gathers their records |
//! | `controller` | the leader | surveys the nodes each second while a fault runs, and sends them their orders |
//! | `observer` | the leader | asks a fault's probes, and counts its requests |
//! | `nodes` | managers | requests to the other nodes |
//! | `injections` | each node | what is injected here; the stop button |
//! | `injector` | each node | the life of one injector, and what it may have left |
//! | `record` | each node | what this node has noted about each fault |

mod controller;
pub(crate) mod injections;
mod injector;
pub(crate) mod nodes;
mod observer;
pub(crate) mod operations;
mod record;

pub use injections::Injections;

use crate::daemon::Daemon;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Removes what an earlier daemon has left, and conducts faults whenever this node leads. Ends all injections at `stop`.
pub async fn run(daemon: Arc<Daemon>, stop: CancellationToken) {
    injections::recover(&daemon).await;
    stop.run_until_cancelled(controller::run(&daemon)).await;
    daemon.injections.end_where(|_| true, "the daemon has ended").await;
}
