//! The store (Raft or etcd), identity, leader loops, dispatcher and agent. This crate knows nothing about containers: an
//! [`Executor`] runs them.
//!
//! Public interface, for `daemon`:
//! - [`Executor`] and [`TaskController`]: what the node implements. The agent here drives each task's life cycle.
//! - [`Cluster`]: `open`, `init`, `join`, `leave`, `info`, reads, writes, logs, attachments, `shutdown`.
//!
//! The main modules, each of which may only import those before it: `config`, `request`, `backend`, `raft` and `etcd`,
//! `store`, `manager`, `leader` and `agent`, `node`, `cluster`.
//!
//! | task | runs on | what wakes it |
//! |---|---|---|
//! | `node::supervisor` | every node | time, and a new role: it starts and ends the manager, and renews certificates |
//! | `agent::session` | every node | the leader's messages, and the time for a heartbeat |
//! | `agent::worker` | every node | a new assignment |
//! | `agent::networks` | every node | the worker, when the cluster's networks have changed |
//! | `agent::disk` | every node | new statuses of tasks |
//! | `agent::logs` | every node | time: it removes kept logs |
//! | `node::generation_watch` | managers | time: it looks for a newer generation of the store |
//! | `agent::runner`, one for each task | every node | a new desired state, and the container's end |
//! | `raft` or `etcd`, on `store::threads` | managers | proposals, and the other managers or etcd |
//! | `manager::events` | managers | each applied batch |
//! | `manager::reports` | the leader | the agents' reports |
//! | `manager::dispatcher`, one for each node | the leader | `leader::notify`, if a batch concerns the node |
//! | each [`controller::Controller`] | the leader | applied batches, or time |

pub(crate) mod agent;
pub(crate) mod assignment;
pub(crate) mod backend;
pub(crate) mod clocks;
pub mod cluster;
pub mod config;
pub mod controller;
pub mod error;
pub(crate) mod etcd;
pub mod executor;
pub mod identity;
pub(crate) mod json;
mod leader;
pub(crate) mod manager;
pub(crate) mod node;
pub(crate) mod raft;
pub mod request;
pub(crate) mod rpc;
pub(crate) mod store;

pub use backend::LogState;
pub use cluster::Cluster;
pub use cluster::read::public_task;
pub use config::{
    ClusterMode, InitRequest, JoinRequest, LocalInfo, LocalNodeState, RemoteManager, Rotate, SwarmInfo,
    Timing,
};
pub use error::{Error, ErrorKind, Result};
pub use executor::{
    Adopted, Executor, HttpIngressUpdate, ImageSource, LogChunk, LogMessage, LogMessages, LogOptions,
    LogSource, LogStream, MoveClient, NodeStream, TaskContext, TaskController, TaskError, TaskExit,
    async_trait,
};
pub use gantry_model::store::{ManagerInfo, Recovery, RepairRequest, RestoreRequest, StoreInfo, StoreSpec};
pub use gantry_planner::usage::Scope as UsageScope;
pub use manager::events::ClusterEvent;
pub use node::ClusterConfig;
pub use request::{AttachRequest, Attachment, RegistryAuthFrom, Rollback};

/// Messages between nodes, generated from `proto/cluster.proto`.
#[allow(missing_docs, clippy::all)]
pub(crate) mod proto {
    tonic::include_proto!("gantry.cluster.v1");
}
