//! Gantry's swarm control plane: the replicated store (embedded Raft or etcd), node identity, leader
//! controllers, dispatcher and agent.
//!
//! The crate does not run containers. The daemon supplies an [`Executor`], and the agent drives each task's
//! lifecycle through a [`TaskController`]. [`Cluster`] is the entry point for membership (`open`, `init`,
//! `join`, `leave`, `shutdown`), reads, writes, logs and network attachments.
//!
//! # Modules
//!
//! The main modules are layered. Each may only import from earlier layers:
//!
//! 1. [`config`], then [`request`]: settings and write requests.
//! 2. `backend`, then `raft` and `etcd`, then `store`: the replicated log and state.
//! 3. `manager`: the gRPC server and write handlers.
//! 4. `leader` and `agent`: the built-in controllers and the task runner.
//! 5. `node`, then [`cluster`]: role supervision and the public handle.
//!
//! # Background tasks
//!
//! | Task | Runs on | Triggered by |
//! |---|---|---|
//! | `node::supervisor` | all nodes | timer, role change (starts or stops the manager, renews certs) |
//! | `agent::session` | all nodes | leader messages, heartbeat timer |
//! | `agent::worker` | all nodes | new assignments |
//! | `agent::networks` | all nodes | the worker, on network changes |
//! | `agent::disk` | all nodes | task status changes |
//! | `agent::logs` | all nodes | timer (prunes run logs) |
//! | `agent::runner` (per task) | all nodes | desired state changes, container exit |
//! | `node::generation_watch` | managers | timer (detects newer store generations) |
//! | `raft` or `etcd`, on `store::threads` | managers | proposals, other managers or etcd |
//! | `manager::events` | managers | applied batches |
//! | `manager::reports` | leader | agent reports |
//! | `manager::dispatcher` (per node) | leader | `leader::notify`, for batches affecting the node |
//! | each [`controller::Controller`] | leader | applied batches, timers |
//!
//! # Invariants
//!
//! - Only the leader writes to the store, and each batch is applied atomically.
//! - A write is visible on the manager that received it by the time it returns.
//! - Agents persist their assignment, so tasks keep running without a manager. Singletons are the exception:
//!   they stop when the node's lease expires.
//!
//! # Examples
//!
//! A join token pins the cluster CA, which a joining node verifies before sending the secret:
//!
//! ```
//! use gantry_cluster::identity::{ca::Authority, token::JoinToken};
//! use std::time::SystemTime;
//!
//! let root = Authority::generate(SystemTime::now())?.root_der()?;
//! let token = JoinToken::generate(&root)?;
//! assert!(token.check_root(&root).is_ok());
//!
//! let other_root = Authority::generate(SystemTime::now())?.root_der()?;
//! assert!(token.check_root(&other_root).is_err());
//! # Ok::<(), gantry_cluster::identity::IdentityError>(())
//! ```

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
mod throttle;

pub use agent::VolumeLocations;
pub use backend::LogState;
pub use cluster::Cluster;
pub use cluster::read::public_task;
pub use config::{
    ClusterMode, InitRequest, JoinRequest, LocalInfo, LocalNodeState, RemoteManager, Rotate, SwarmInfo,
    Timing,
};
pub use error::{Error, ErrorKind, Result};
pub use executor::{
    Adopted, Executor, HttpIngressUpdate, LogChunk, LogMessage, LogMessages, LogOptions, LogSource,
    LogStream, MoveClient, NodeStream, TaskContext, TaskController, TaskError, TaskExit, TrackerClient,
    async_trait,
};
pub use gantry_model::store::{ManagerInfo, Recovery, RepairRequest, RestoreRequest, StoreInfo, StoreSpec};
pub use gantry_planner::usage::Scope as UsageScope;
pub use manager::events::ClusterEvent;
pub use node::ClusterConfig;
pub use node::address::outgoing as outgoing_address;
pub use request::{AttachRequest, Attachment, RegistryAuthFrom, Rollback};

/// Inter-node gRPC messages and services, generated from `proto/cluster.proto`.
#[allow(missing_docs, clippy::all)]
pub(crate) mod proto {
    tonic::include_proto!("gantry.cluster.v1");
}
