//! The HTTP server of the daemon's API, without its handlers.
//!
//! [`serve`] accepts connections from a [`listen::Listener`] and passes each request to an axum router, with the
//! [`peer::Client`] as an extension. It adds what Docker's clients need beyond HTTP: the version prefix of paths, and
//! connections that are hijacked after `200 OK`. The other modules are for handlers: [`ApiError`], request bodies,
//! streamed responses and WebSockets.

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
pub use server::{Server, serve};
pub use service::VersionPrefix;
