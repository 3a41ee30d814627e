//! Resources: the cluster objects that Gantry adds to Docker's, such as quotas and applications.
//!
//! As in Kubernetes, a resource has [`Metadata`], a spec written by users, and a status written by a
//! controller. The store and the API handle all kinds as [`RawResource`], so values that this release cannot
//! parse are preserved. Typed access goes through the [`Resource`] trait.
//!
//! Kinds are registered in `gantry_planner::kinds`. This crate defines the kinds that clients also need:
//! [`application`], [`backup_config`], [`release`], [`certificate`], [`reservation`], [`silence`],
//! [`volume`] and [`volume_move`]. The [`constraint`] module evaluates placement constraints, and
//! [`footprint`] says whether a service's tasks may overlap or move.
//!
//! # Examples
//!
//! ```
//! use gantry_resources::certificate::Certificate;
//! use gantry_resources::{RawResource, Resource};
//!
//! let spec = Certificate { server: "https://acme.example.com/directory".into(), has_dns_provider: false };
//! let raw = RawResource::new(Certificate::KIND, "shop.example.com", &spec);
//!
//! let parsed = Certificate::parse(&raw.metadata, &raw.spec)?;
//! assert_eq!(parsed.server, spec.server);
//! # Ok::<(), gantry_resources::FieldError>(())
//! ```

pub mod addon;
pub mod application;
pub mod backup_config;
pub mod backup_history;
pub mod catalog;
pub mod certificate;
pub mod channel;
mod cluster_volume;
pub mod constraint;
pub mod footprint;
pub mod git_repository;
pub mod history;
pub mod image_update;
pub mod ingress_config;
pub mod node_pool;
pub mod node_rollout;
mod raw;
pub mod rebalance;
pub mod recovery;
pub mod release;
mod release_files;
pub mod removal;
pub mod reservation;
mod resource;
pub mod silence;
pub mod snapshot;
pub mod volume;
pub mod volume_move;
pub mod volume_standby;

pub use raw::{Finalizers, KindInfo, Metadata, RawResource, ResourceKey, WatchEvent};
pub use resource::{FieldError, KindSchema, Resource, Settings, from_value};
