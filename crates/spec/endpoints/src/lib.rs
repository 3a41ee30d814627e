//! Gantry's own HTTP API: the endpoints below `/gantry`.
//!
//! Each endpoint is a struct that implements [`Endpoint`]. Its fields are the parameters and the body of a request. The
//! CLI sends the struct, a handler receives it, and [`openapi`] describes it, so the three cannot disagree. These
//! endpoints have no API version. Docker's are in `gantry_api`.
//!
//! ```
//! use gantry_endpoints::Endpoint;
//! use gantry_endpoints::jobs::RemoveJob;
//!
//! let request = RemoveJob { id: "backup".into(), force: true }.into_request();
//! assert_eq!((request.method, request.path.as_str()), ("DELETE", "/gantry/jobs/backup"));
//! ```
//!
//! Pure: no I/O.

#[macro_use]
mod endpoint;

pub mod applications;
pub mod auth;
pub mod cluster;
pub mod content;
pub mod faults;
pub mod images;
pub mod internal;
pub mod jobs;
pub mod monitoring;
pub mod node;
pub mod openapi;
mod parameter;
pub mod resources;
pub mod schedulers;

pub use endpoint::{Endpoint, Operation, Output, Request, SEGMENT};
