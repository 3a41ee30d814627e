//! Typed definitions of the daemon's HTTP API.
//!
//! Each endpoint is a struct that implements [`Endpoint`], with the request's parameters and body as its
//! fields, and declares the [`permission`] that it requires. For Gantry's own endpoints under `/gantry`, the
//! CLI sends the struct, a handler receives it, and [`openapi`] documents it, so the three always agree. They
//! are unversioned. This crate performs no I/O.
//!
//! # Modules
//!
//! - The Docker Engine API: [`docker`]. Its bodies are in `gantry_api`.
//! - Workloads: [`applications`], [`addons`], [`jobs`], [`plans`], [`schedulers`], [`images`].
//! - Administration: [`auth`], [`cluster`], [`node`], [`resources`], [`monitoring`], [`logs`], [`faults`].
//! - Unstable endpoints for Gantry's own components: [`internal`].
//! - Body formats and the API document: [`content`], [`openapi`].
//!
//! # Examples
//!
//! ```
//! use gantry_endpoints::Endpoint;
//! use gantry_endpoints::jobs::RemoveJob;
//!
//! let request = RemoveJob { id: "backup".into(), force: true }.into_request();
//! assert_eq!((request.method, request.path.as_str()), ("DELETE", "/gantry/jobs/backup"));
//! ```

#[macro_use]
mod endpoint;

pub mod addons;
pub mod applications;
pub mod auth;
pub mod cluster;
pub mod content;
pub mod docker;
pub mod faults;
pub mod images;
pub mod internal;
pub mod jobs;
pub mod logs;
pub mod monitoring;
pub mod node;
pub mod openapi;
mod parameter;
pub mod permission;
pub mod plans;
pub mod resources;
pub mod schedulers;
pub mod worker;

pub use endpoint::{Endpoint, Operation, Output, Request, SEGMENT};

/// Returns all endpoints.
pub fn operations() -> impl Iterator<Item = &'static Operation> {
    [
        addons::OPERATIONS,
        applications::OPERATIONS,
        auth::OPERATIONS,
        cluster::OPERATIONS,
        docker::OPERATIONS,
        faults::OPERATIONS,
        images::OPERATIONS,
        internal::OPERATIONS,
        jobs::OPERATIONS,
        logs::OPERATIONS,
        monitoring::OPERATIONS,
        node::OPERATIONS,
        openapi::OPERATIONS,
        plans::OPERATIONS,
        resources::OPERATIONS,
        schedulers::OPERATIONS,
    ]
    .into_iter()
    .flatten()
    .copied()
}
