//! Wire formats of the Docker Engine API: bodies, errors, versions, queries and streams.
//!
//! Types serialize exactly as Docker 28 does (key names, explicit nulls, empty lists and zero values) and
//! deserialize leniently, so the daemon and the CLI can share them. The specs of containers, networks and
//! services are defined in `gantry_model`. This crate adds the requests and responses around them, and
//! performs no I/O.
//!
//! | Module | Contents |
//! |---|---|
//! | [`version`] | API versions, negotiation and the `/v1.NN` prefix |
//! | [`query`], [`filters`], [`time`] | Query strings, the `filters` parameter and time formats |
//! | [`error`], [`auth`] | Error bodies and registry credentials |
//! | [`progress`], [`stdcopy`] | JSON progress messages and multiplexed output streams |
//! | [`config`] | Container configuration and its conversion to and from specs |
//! | [`container`], [`exec`], [`stats`] | Containers, exec instances and statistics |
//! | [`image`], [`network`], [`volume`] | Images, networks and volumes |
//! | [`task`] | Service tasks |
//! | [`system`], [`event`] | Version, info, disk usage and events |
//! | [`artifact`], [`build`], [`migration`], [`signature`] | Gantry extensions |
//!
//! # Examples
//!
//! ```
//! use gantry_api::query::Query;
//! use gantry_api::version::{ApiVersion, split_path};
//!
//! let (version, path) = split_path("/v1.47/containers/json");
//! assert_eq!(version, Some(ApiVersion::v1(47)));
//! assert_eq!(path, "/containers/json");
//! assert!(Query::parse("all=1&limit=5").flag("all"));
//! ```

pub mod artifact;
pub mod auth;
pub mod build;
pub mod config;
pub mod container;
pub mod error;
pub mod event;
pub mod exec;
pub mod filters;
pub mod image;
pub mod migration;
pub mod network;
pub mod plugin;
pub mod progress;
pub mod query;
pub mod signature;
pub mod stats;
pub mod stdcopy;
pub mod swarm;
pub mod system;
pub mod task;
pub mod time;
pub mod version;
pub mod volume;
