//! Handlers for the Docker Engine API and for Gantry's own API under `/gantry`.
//!
//! A handler translates a request into calls to lower crates, and their result into a response. [`Daemon`]
//! holds the components that handlers use. [`router`] puts every handler behind authentication and
//! authorization, and [`openapi`] describes the `/gantry` endpoints.
//!
//! | Module | Purpose |
//! |---|---|
//! | `routes` | The handlers, with one submodule per resource |
//! | `routing` | Type-erased routing and typed endpoints |
//! | `watch` | `?watch=1` on any `GET` request |
//! | `cluster` | Cluster data for `/info` and the network handlers |
//! | `live_migration` | Coordination of live migrations on a manager |
//! | `relays`, `subscriptions` | State for attached clients and external schedulers |
//!
//! A route without an entry in `gantry_auth::endpoints` is restricted to administrators.
//!
//! # Examples
//!
//! ```
//! let document = gantry_api_server::openapi();
//! assert!(document["paths"]["/gantry/alerts"]["get"].is_object());
//! ```

mod cluster;
mod daemon;
mod live_migration;
mod relays;
mod routes;
mod routing;
mod subscriptions;
mod watch;

pub use daemon::{ApiSettings, Daemon, HandlerState};
pub use routes::{ImageUpdateController, openapi, router};
