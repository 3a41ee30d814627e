//! The nouns of Gantry: ids, names, digests, references, specifications and states, with parsing, validation
//! and printing.
//!
//! Pure: no clock, no I/O, no async. The objects serialise in the form of the Docker Engine API. Clients send
//! this form, the Raft log keeps it, and managers send it to nodes. So nothing has to be converted between
//! three forms.

pub mod build;
pub mod container;
pub mod digest;
pub mod duration;
pub mod empty_as_none;
pub mod endpoint;
pub mod error;
pub mod fault;
pub mod format;
pub mod function;
mod generic_resource;
pub mod handover;
pub mod http_ingress;
pub mod id;
pub mod job;
pub mod json;
mod lifecycle;
pub mod list;
pub mod load;
pub mod names;
pub mod network;
pub mod node;
pub mod offer;
pub mod one_or_many;
pub mod overlay;
pub mod platform;
pub mod proxy_protocol;
pub mod pull_auth;
pub mod qos_class;
pub mod rate;
pub mod reference;
pub mod secret;
pub mod service;
pub mod shared;
pub mod size;
pub mod store;
pub mod string_enum;
pub mod subnet;
pub mod swarm;
pub mod task;
pub mod task_template;
pub mod task_volume;
pub mod team;
pub mod template;
pub mod time;
pub mod url;
pub mod volume;
pub mod volume_move;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Reads `null` as the type's empty value, because Go clients send null for empty lists, maps and strings.
pub fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(source: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(source)?.unwrap_or_default())
}

/// Writes an empty list or map as `null`, like a Go value that was never set. Scripts check for null.
pub fn null_if_empty<S: Serializer, T: Default + PartialEq + Serialize>(
    value: &T,
    target: S,
) -> Result<S::Ok, S::Error> {
    if *value == T::default() { target.serialize_none() } else { value.serialize(target) }
}

/// Whether a number is zero. Docker leaves such fields out.
fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
