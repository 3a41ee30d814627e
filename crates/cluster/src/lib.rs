//! The store (Raft or etcd), identity, leader loops, dispatcher and agent. This crate knows nothing about containers: an
//! [`Executor`] runs them.
//!
//! Public interface, for `daemon`:
//! - [`Executor`] and [`TaskController`]: what the node implements. The agent here drives each task's life cycle.
//! - [`Cluster`]: `open`, `init`, `join`, `leave`, `info`, reads, writes, logs, attachments, `shutdown`.

pub(crate) mod agent;
pub(crate) mod clocks;
pub mod cluster;
pub mod config;
pub mod control;
pub mod error;
pub(crate) mod etcd;
pub mod executor;
pub(crate) mod format;
pub mod identity;
pub(crate) mod leader;
pub(crate) mod manager;
pub mod needs;
pub(crate) mod node;
pub(crate) mod orders;
pub(crate) mod raft;
pub(crate) mod rpc;
pub(crate) mod store;

pub use cluster::Cluster;
pub use cluster::read::public_task;
pub use cluster::recovery::{Recovery, RepairRequest, RestoreRequest};
pub use cluster::stores::{ManagerInfo, StoreInfo};
pub use config::{
    ClusterConfig, InitRequest, JoinRequest, LocalInfo, LocalNodeState, Reach, RemoteManager, Rotate,
    SwarmInfo, Timing,
};
pub use control::request::{AttachRequest, Attachment, RegistryAuthFrom, Rollback};
pub use error::{Error, ErrorKind, Result};
pub use executor::{
    Adopted, Executor, FrontDoor, ImageSource, LogChunk, LogMessage, LogMessages, LogOptions, LogSource,
    LogStream, TaskContext, TaskController, TaskError, TaskExit, async_trait,
};
pub use manager::events::ClusterEvent;
pub use store::LogState;
pub use store::spec::StoreSpec;

/// Messages between nodes, generated from `proto/cluster.proto`.
#[allow(missing_docs, clippy::all)]
pub(crate) mod proto {
    tonic::include_proto!("gantry.cluster.v1");
}
