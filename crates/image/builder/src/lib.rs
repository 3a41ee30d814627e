//! Executes the build plans produced by `gantry_dockerfile` and caches step results for later builds.
//!
//! [`Builder::prepare`] resolves the base images of a [`Request`] and returns a [`PreparedBuild`]. Running it
//! yields a [`BuiltImage`], the layers and configuration for one platform, which the caller then exports. The
//! caller supplies files, secrets and credentials through [`Inputs`], restricts the build with a
//! [`BuildPolicy`], and observes it through a [`ProgressWriter`].
//!
//! # Modules
//!
//! | Module | Purpose |
//! |---|---|
//! | [`request`], [`inputs`] | Build options and client-side inputs |
//! | `policy` | Access control and tenant isolation |
//! | `platforms` | Native and emulated platforms |
//! | `prepare` | Dockerfile evaluation |
//! | `base_images`, `sources` | Image resolution for `FROM` and `--from` |
//! | `stages`, `build_state` | Concurrent stage execution and shared state |
//! | `step` | Cache keys, cache lookup and step execution |
//! | `run`, `cache_mounts`, `bind_sources` | `RUN` and its mounts |
//! | [`files`] | Contexts, `COPY` and `ADD` |
//! | [`attest`], `material` | Provenance and SBOM attestations |
//! | `fetch` | URLs and Git repositories |
//! | [`remote_cache`] | Cache import and export |
//! | `definition`, `stages::skip` | Skipping stages with a remote cache |
//! | [`progress`] | Progress events |
//! | `usage` | Cache disk usage and pruning |
//!
//! # Invariants
//!
//! - Each step writes its layer directly to the image store, so an image is complete after its last step.
//! - An interrupted step leaves only a draft layer, which is removed on the next start.
//! - Dropping a build kills its processes.
//!
//! # Examples
//!
//! Builds require a container engine, but file trees and their digests work on their own:
//!
//! ```
//! use gantry_builder::files::{digest, tree::Tree};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let layer = tempfile::tempdir()?;
//! std::fs::write(layer.path().join("a.txt"), "hello")?;
//! std::fs::write(layer.path().join("b.txt"), "hello")?;
//!
//! let tree = Tree::of_layers(&[layer.path().to_owned()])?;
//! assert_eq!(tree.read("/a.txt", 1024)?, Some(b"hello".to_vec()));
//! assert_eq!(digest::of_path(&tree, "/a.txt")?, digest::of_path(&tree, "/b.txt")?);
//! # Ok(())
//! # }
//! ```

pub mod attest;
mod base_images;
mod bind_sources;
mod build_state;
mod cache_mounts;
mod config;
mod definition;
pub mod error;
mod fetch;
pub mod files;
pub mod inputs;
mod material;
mod platforms;
mod policy;
mod prepare;
pub mod progress;
mod relay;
pub mod remote_cache;
pub mod request;
mod run;
mod sources;
mod stages;
mod step;
mod usage;

pub use attest::{Attestations, ProvenanceMode};
pub use bind_sources::BindSource;
pub use config::BuiltImage;
pub use error::{Error, Result};
pub use inputs::Inputs;
pub use material::Material;
pub use platforms::platforms;
pub use policy::{BuildPolicy, Tenant};
pub use prepare::Analysis;
pub use progress::ProgressWriter;
pub use relay::Relay;
pub use remote_cache::{CacheLocation, CacheTarget};
pub use request::{CacheSource, NamedImage, NoCache, Request, RunOptions};
pub use run::{DebugProcess, DebugTarget, Debugger};
pub use stages::PreparedBuild;
pub use usage::{CacheRecord, CacheRecordKind, PruneRequest, StorageLimits};

use gantry_engine::Engine;
use gantry_images::catalog::LayerRef;
use gantry_images::{Locks, Registries, Store};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

/// Directory of the sockets that forward SSH agents to build steps.
const AGENTS_DIR: &str = "agents";

/// Configuration of a [`Builder`].
#[derive(Debug, Clone)]
pub struct BuilderConfig {
    /// The builder's state directory. Must be on the same file system as the image store, because the builder
    /// and the image store share files through hard links.
    pub dir: PathBuf,
    /// Registry connection settings.
    pub registries: Arc<Registries>,
}

/// A node's image builder. Clones share the same state.
#[derive(Clone)]
pub struct Builder {
    inner: Arc<Inner>,
}

struct Inner {
    config: BuilderConfig,
    engine: Engine,
    images: Arc<Store>,
    contexts: files::contexts::Contexts,
    caches: cache_mounts::Caches,
    /// One lock per cache key, so that concurrent builds run an identical step only once.
    steps: Locks<tokio::sync::Mutex<()>>,
    digest_cache: step::DigestCache,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("folder", &self.inner.config.dir).finish_non_exhaustive()
    }
}

impl Builder {
    /// Opens the state directory and cleans up after a previous process. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the state directories cannot be created or made private, or if leftover files or mount points
    /// cannot be removed.
    pub fn open(config: BuilderConfig, engine: Engine, images: Arc<Store>) -> Result<Builder> {
        let dir = |name: &str| config.dir.join(name);
        std::fs::create_dir_all(&config.dir).map_err(error::io("create directory", &config.dir))?;
        // Host users must not be able to read contexts and cache mounts or run their setuid executables.
        let private = std::fs::set_permissions(&config.dir, Permissions::from_mode(0o700));
        private.map_err(error::io("change the mode of", &config.dir))?;
        bind_sources::clear(&config.dir)?;
        // Remove stale sockets left by a previous process.
        let _ = std::fs::remove_dir_all(dir(AGENTS_DIR));
        std::fs::create_dir_all(dir(AGENTS_DIR)).map_err(error::io("create directory", dir(AGENTS_DIR)))?;
        let inner = Inner {
            contexts: files::contexts::Contexts::open(dir("contexts"))?,
            caches: cache_mounts::Caches::open(dir("caches"))?,
            steps: Locks::default(),
            digest_cache: step::DigestCache::default(),
            config,
            engine,
            images,
        };
        Ok(Builder { inner: Arc::new(inner) })
    }

    /// Returns the store of build contexts received from clients.
    pub fn contexts(&self) -> &files::contexts::Contexts {
        &self.inner.contexts
    }

    /// Mounts `layers` read-only at a new mount point until the result is dropped. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if a layer directory cannot be opened, the mount point cannot be created, or the kernel rejects
    /// the mount.
    pub fn show(&self, layers: &[LayerRef]) -> Result<BindSource> {
        let tree = files::tree::Tree::of_layers(&self.inner.images.dirs_of(layers))?;
        BindSource::new(self, &tree, "/", false, None)
    }
}
