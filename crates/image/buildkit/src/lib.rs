//! The protocol of BuildKit's clients (`docker build`, buildx, compose, bake) over any builder.
//!
//! Two kinds of connections come from a client, both upgraded from HTTP/1.1 to HTTP/2 by the daemon:
//! - on `/grpc` the client calls: [`Server::serve`]. What builds stands behind [`Backend`].
//! - on `/session` it is called: [`Sessions::serve`]. A builder gets files, secrets and logins there, and sends results back
//!   ([`Session`]).
//!
//! Each build has a task, which the client's `Control/Solve` owns, and a [`Progress`] that the client's `Control/Status` reads. Whatever
//! a client sends may be hostile: messages, queues and lists are bounded, and paths are checked before a builder sees them.

mod backend;
mod build;
mod exporter;
mod failure;
mod history;
pub mod options;
mod progress;
mod registry;
mod server;
pub mod session;
mod source;
mod status;
mod usage;

pub use backend::{Backend, Exported, Image, Request, SolveOutput, SolveTarget, Worker};
pub use build::{Archive, Build, BuildRequest};
pub use exporter::{Exporter, InvalidExporter, Layout, Target};
pub use failure::{Excerpt, Failure};
pub use history::{Change, Query, Record, StepCounts};
pub use options::Options;
pub use progress::{CANCELED, Progress, Watcher};
pub use registry::RegisterError;
pub use server::http_build::{HttpBuildEvent, HttpBuildRequest, Origin};
pub use server::{Namespace, Server};
pub use session::{Session, SessionError, SessionHandshake, Sessions};
pub use source::Source;
pub use usage::{Prune, Usage};

/// Messages and services, made from `proto/`.
#[allow(missing_docs, clippy::all)]
pub(crate) mod proto {
    include!(concat!(env!("OUT_DIR"), "/buildkit.rs"));
}

#[cfg(test)]
extern crate self as gantry_buildkit;

#[cfg(test)]
mod tests;
