//! The handlers of the Docker Engine API, and of Gantry's own API under `/gantry`.
//!
//! A handler translates a request into calls to lower crates, and their result into a response. `routes` has one
//! module per resource. [`router`] puts them behind authentication and authorization.

mod cluster;
mod daemon;
mod live_migration;
mod relays;
mod routes;
mod routing;
mod subscriptions;

pub use daemon::{ApiSettings, Daemon, HandlerState};
pub use routes::{openapi, router};
