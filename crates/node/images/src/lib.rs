//! Images of this node: content, layers, pull, push, load and save, and the root file systems of containers.
//!
//! Map, from the bottom up: [`content`] keeps verified blobs. [`tarball`] reads archives, [`unpack`] turns
//! them into trees, and [`pack`] does the reverse. [`layer`] joins download, hashes and unpacking in one
//! pass. [`catalog`] records what exists. [`store`] ties them together and collects garbage. [`rootfs`] and
//! [`changes`] serve containers, and [`steps`] serves builds. [`images`] finds, tags and removes images, and [`client`] speaks to
//! registries. [`attestation`] keeps what is stated about images, and sends it along. [`signature`] says whether an image
//! may be pulled. [`eviction`] makes room on the disk.

pub mod artifact;
pub mod attestation;
pub mod cache;
pub mod catalog;
pub mod changes;
pub mod client;
pub mod content;
pub mod create;
pub mod error;
pub mod eviction;
pub mod hasher;
pub mod images;
mod inherit;
pub mod layer;
pub mod load;
pub mod oci;
pub mod pack;
mod plain_layers;
mod platforms;
pub mod progress;
pub mod pull;
pub mod push;
mod referrer;
pub mod rootfs;
pub mod save;
pub mod signature;
pub mod steps;
pub mod store;
mod tar_split;
pub mod tarball;
pub mod trash;
pub mod unpack;
mod upload;

pub use attestation::{Statement, Statements, package_url};
pub use cache::{BlobDir, PackedCache};
pub use changes::{ChangeKind, PathChange};
pub use client::{Mirror, Registries, RegistryAuth, login};
pub use create::{LayerSource, NewImage, NewLayer};
pub use error::{Error, ErrorKind};
pub use images::{ContainerUse, HistoryEntry, Image, PruneOptions, Pruned, Removed, Summary};
pub use load::LoadedImage;
pub use progress::{LayerStatus, Progress, ProgressSink};
pub use pull::{
    LayoutImage, PluginPackage, PullOptions, PullOutcome, RemoteCache, RemoteImage, RemotePlugin,
};
pub use push::PushOutcome;
pub use rootfs::{ContainerSize, Rootfs};
pub use steps::{BuildLease, Draft};
pub use store::{Locks, Store};
