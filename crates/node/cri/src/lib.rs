//! Kubernetes' Container Runtime Interface (CRI, v1) over the engine and the image store.
//!
//! A pod is a set of namespaces that are kept alive by bind mounts, and needs no process of its own. Its
//! containers are containers of the engine, which Docker's API does not see. [`Server`] is the entry point.
//!
//! # Invariants
//!
//! - No request is answered before all pods and containers are loaded. A kubelet that misses one starts a
//!   second copy.
//! - A pod or container with the same name and attempt as an existing one is refused.
//! - A pod's record is written before anything is created for the pod, and removed last, so stopping a pod
//!   cleans up after a crash at any point.
//! - Operations that change a pod hold only that pod's lock, and finish even if the client disconnects.
//!
//! # Modules
//!
//! - `server`, `service`, `cadvisor`: the sockets, the gRPC methods, and the endpoint for cAdvisor
//! - `runtime`: the lifecycle of pods and containers
//! - `images`: the image service, and which images the kubelet may remove
//! - `pod`, `container`: one pod with its namespaces, files and CNI attachment, and one container
//! - `host_ports`: keeps a pod's host ports and published ports apart
//! - `spec`, `stats`, `metrics`: conversions from and to the engine's types
//! - [`streaming`]: exec, attach and port-forward

mod cadvisor;
mod container;
mod error;
mod host_ports;
mod images;
mod metrics;
mod pod;
mod runtime;
mod server;
mod service;
mod spec;
mod stats;
pub mod streaming;

#[allow(missing_docs, clippy::all)]
mod api {
    tonic::include_proto!("runtime.v1");
}

pub use api::CgroupDriver;
pub use images::NeededImages;
pub use server::{Config, Node, OpenError, Server, stop_pods};
