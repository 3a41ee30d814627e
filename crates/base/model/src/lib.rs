//! Gantry's core data model: IDs, names, digests, references, specs and states, with their parsing,
//! validation and formatting.
//!
//! The main types are [`container::Spec`], [`service::Service`], [`task::Task`] and [`node::Node`]. Cluster
//! objects serialize in the Docker Engine API format. Clients, the Raft log and manager-to-node messages all
//! use that one representation, so no conversion is needed between them.
//!
//! The crate is pure: it performs no I/O, never reads the clock, and has no async code.
//!
//! # Modules
//!
//! - Identifiers: [`id`], [`names`], [`digest`], [`mod@reference`], [`platform`].
//! - Engine objects: [`container`], [`network`], [`host_networks`], [`endpoint`], [`cluster_volume`],
//!   [`build`].
//! - Cluster objects: [`swarm`], [`node`], [`service`], [`task`], [`secret`], [`overlay`], [`store`].
//! - Gantry extensions: [`job`], [`function`], [`handover`], [`http_ingress`], [`qos_class`], [`team`],
//!   [`fault`], [`member`], [`plan`], [`backup`], [`history`], [`service_log`], [`eviction`].
//! - Value formats: [`duration`], [`size`], [`rate`], [`time`], [`subnet`].
//! - Go compatibility: [`boolean`], [`json`], [`template`].
//!
//! # Examples
//!
//! ```
//! use gantry_model::reference::Reference;
//!
//! let image = Reference::parse("alpine")?.with_default_tag();
//! assert_eq!(image.to_string(), "docker.io/library/alpine:latest");
//! assert_eq!(gantry_model::size::parse("64m")?, 64 * 1024 * 1024);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod backoff;
pub mod backup;
pub mod boolean;
pub mod build;
pub mod cluster_volume;
pub mod container;
pub mod digest;
pub mod duration;
pub mod empty_as_none;
pub mod endpoint;
pub mod error;
pub mod eviction;
pub mod fault;
pub mod format;
pub mod function;
mod generic_resource;
pub mod handover;
pub mod history;
pub mod host_networks;
pub mod http_ingress;
pub mod id;
pub mod image_transfer;
pub mod ingress_config;
pub mod job;
pub mod json;
mod lifecycle;
pub mod list;
pub mod load;
pub mod member;
pub mod names;
pub mod network;
pub mod node;
pub mod offer;
pub mod operation_status;
pub mod overlay;
pub mod plan;
pub mod platform;
pub mod ports;
pub mod proxy_protocol;
pub mod pull_auth;
pub mod qos_class;
pub mod rate;
pub mod reference;
pub mod secret;
pub mod service;
pub mod service_log;
pub mod shared;
pub mod size;
mod stateful;
pub mod store;
pub mod string_enum;
pub mod subnet;
pub mod suggest;
pub mod swarm;
pub mod task;
pub mod task_template;
pub mod task_volume;
pub mod team;
pub mod template;
pub mod time;
pub mod update_strategy;
pub mod url;
pub mod volume_move;
pub mod volume_standby;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Deserializes `null` as the type's default value. Go clients send `null` for empty lists, maps and strings.
///
/// # Errors
///
/// Fails if the input is neither `null` nor a valid `T`.
pub fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(source: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(source)?.unwrap_or_default())
}

/// Serializes an empty list or map as `null`. Go serializes a nil list or map in the same way, and scripts
/// rely on that by testing for `null`.
///
/// # Errors
///
/// Propagates errors from the serializer.
pub fn null_if_empty<S: Serializer, T: Default + PartialEq + Serialize>(
    value: &T,
    target: S,
) -> Result<S::Ok, S::Error> {
    if *value == T::default() { target.serialize_none() } else { value.serialize(target) }
}

/// Returns whether `value` is its type's default. Docker omits such fields.
fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
