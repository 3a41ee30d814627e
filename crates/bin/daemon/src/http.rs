//! Code that all handlers share: errors in Docker's words, request parsing with Docker's rules, streamed
//! answers, hijacking.

pub mod body;
pub mod error;
pub mod hijack;
pub mod progress;
pub mod request_context;
pub mod routing;
pub mod stream;
pub mod websocket;

pub use body::{Json, JsonWithWarnings};
pub use error::{ApiError, Reply};
pub use hijack::{Hijack, InputEnd};
pub use request_context::RequestContext;
