//! A BuildKit protocol server that connects `docker build`, buildx, Compose and Bake to any builder.
//!
//! Clients open two kinds of connections, which the daemon upgrades from HTTP/1.1 to HTTP/2:
//!
//! - On `/grpc`, the client calls the daemon. [`Server::serve`] dispatches these calls to a [`Backend`].
//! - On `/session`, the daemon calls the client. [`Sessions::serve`] registers a [`Session`], through which
//!   the backend obtains files, secrets and credentials and sends its output.
//!
//! Each [`Build`] runs in a task owned by the client's `Control/Solve` call, and reports to a [`Progress`]
//! that `Control/Status` streams.
//!
//! # Modules
//!
//! | Module | Purpose |
//! |---|---|
//! | `backend`, `build`, `process` | The interface to the builder |
//! | `server`, `registry` | gRPC services and the build lifecycle |
//! | [`session`] | Calls to the client |
//! | [`options`], `exporter`, `source` | Request parsing |
//! | `progress`, `status`, `failure` | Progress and error reporting |
//! | `history`, `usage` | Build history and cache records |
//!
//! # Invariants
//!
//! All client input is untrusted. Messages, queues and lists are bounded, and paths are validated before they
//! reach the backend.
//!
//! # Examples
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use gantry_buildkit::Options;
//!
//! let attributes = BTreeMap::from([
//!     ("target".to_owned(), "release".to_owned()),
//!     ("build-arg:VERSION".to_owned(), "1.2".to_owned()),
//! ]);
//! let options = Options::read(&attributes)?;
//! assert_eq!(options.target.as_deref(), Some("release"));
//! assert_eq!(options.build_args["VERSION"], "1.2");
//! # Ok::<(), gantry_buildkit::options::InvalidOption>(())
//! ```

mod backend;
mod build;
mod exporter;
mod failure;
mod history;
pub mod options;
mod process;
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
pub use process::{Process, ProcessInput};
pub use progress::{CANCELED, Progress, Watcher};
pub use registry::RegisterError;
pub use server::http_build::{HttpBuildEvent, HttpBuildRequest, Origin};
pub use server::{Namespace, Server};
pub use session::{Session, SessionError, SessionHandshake, Sessions};
pub use source::Source;
pub use usage::{Prune, Usage};

/// Messages and services generated from `proto/`.
#[allow(missing_docs, clippy::all)]
pub(crate) mod proto {
    include!(concat!(env!("OUT_DIR"), "/buildkit.rs"));
}

#[cfg(test)]
extern crate self as gantry_buildkit;

#[cfg(test)]
mod tests;
