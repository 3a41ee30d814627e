//! Resources: the cluster objects that Gantry adds to Docker's, such as quotas and applications.
//!
//! As in Kubernetes, a resource has [`Metadata`], a spec that users write, and a status that a controller writes.
//! The store and the API handle all kinds as [`RawResource`]. Code that knows a kind reads it through the
//! [`Resource`] trait. The kinds are registered in `gantry_planner::kinds`; those that clients also need are defined
//! here.

pub mod application;
pub mod certificate;
pub mod constraint;
mod raw;
pub mod release;
mod resource;
pub mod silence;
pub mod volume;
pub mod volume_move;

pub use raw::{KindInfo, Metadata, RawResource, ResourceKey, WatchEvent};
pub use resource::{FieldError, KindSchema, Resource, Settings, from_value};
