//! The HTTP server for the daemon's API, without its handlers.
//!
//! [`serve`] accepts connections from a [`listen::Listener`] and passes each request to an axum router, with
//! the [`peer::Client`] as an extension. It also implements Docker's additions to HTTP: the API version
//! prefix, and connection hijacking after `200 OK`. The API is never served over TCP without TLS.
//!
//! Handlers use [`ApiError`] for errors, [`body`] and [`RequestContext`] to read requests, [`stream`] and
//! [`progress`] to build responses, and [`hijack`] and [`websocket`] for interactive sessions.
//!
//! # Examples
//!
//! ```
//! use gantry_http_server::ApiError;
//!
//! let error = ApiError::denied("ada may not delete volume db");
//! assert_eq!(error.status.as_u16(), 403);
//! assert_eq!(error.message, "permission denied: ada may not delete volume db");
//! ```

pub mod abortable;
pub mod body;
mod error;
mod head;
pub mod hijack;
mod linger;
pub mod listen;
pub mod peer;
mod prefixed;
pub mod progress;
mod raw;
mod request_context;
mod server;
mod service;
pub mod stream;
pub mod websocket;

pub use body::{Json, JsonWithWarnings};
pub use error::{ApiError, Reply};
pub use hijack::{Hijack, InputEnd};
pub use request_context::RequestContext;
pub use server::{MAX_UNTRUSTED_CONNECTIONS, Server, serve};
pub use service::VersionPrefix;
