//! A node's image store: pull, push, load and save, the build cache, and container root file systems.
//!
//! [`Store`] is the entry point. It owns one directory and returns [`Image`] metadata and the overlayfs
//! directories of each container ([`Rootfs`]). [`Registries`] configures registry connections.
//!
//! # Modules
//!
//! - Storage: [`content`] holds verified blobs, [`catalog`] holds the records, and [`store`] combines them
//!   and collects garbage. [`eviction`] frees disk space.
//! - Archives: [`tarball`] parses tars, [`unpack`] extracts them, and [`pack`] writes them. [`layer`]
//!   verifies and unpacks a layer in one pass.
//! - Images: [`images`] finds, tags and removes images, and [`oci`] defines their documents.
//! - Registries: [`client`] implements the protocol, [`signature`] enforces the signature policy, and
//!   [`attestation`] stores and exports provenance and SBOMs.
//! - Clusters: [`p2p`] pulls images from other nodes, and serves them.
//! - Consumers: [`rootfs`] and [`changes`] serve containers, and [`steps`] serves builds.
//!
//! # Invariants
//!
//! - Files are created before their records and deleted after them, so a crash leaves only garbage.
//! - Archives and registry responses are untrusted: digests are verified, and extraction cannot write outside
//!   its root.
//! - Pushes and archives pass through `convert`, which makes any mix of layers readable by other tools.
//! - Only one process can open a store at a time.
//!
//! # Examples
//!
//! Unpacking layers needs privileges to set file owners, but the blob store does not:
//!
//! ```
//! use gantry_images::content::ContentStore;
//!
//! let dir = tempfile::tempdir()?;
//! let blobs = ContentStore::open(dir.path())?;
//! let digest = blobs.put(b"hello")?;
//! assert_eq!(blobs.read(&digest, 1024)?, b"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod artifact;
pub mod attestation;
pub mod cache;
pub mod catalog;
pub mod changes;
pub mod client;
pub mod content;
mod convert;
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

pub use attestation::{Attestation, Statement, Statements, package_url};
pub use cache::{BlobDir, PackedCache};
pub use changes::{ChangeKind, PathChange};
pub use client::{Mirror, Registries, RegistryAuth, login};
pub use convert::LayerFormat;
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
pub use store::p2p;
pub use store::{Locks, Store};
