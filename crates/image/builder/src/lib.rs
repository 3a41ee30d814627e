//! Builds images: carries out what `gantry_dockerfile` plans, and keeps the results of steps for later builds.
//!
//! ```text
//! Request ── Builder::prepare ──► Prepared: base images are known, the image's configuration is decided
//!                                    └── run ──► BuiltImage: layers and configuration for one platform ──► an exporter
//! ```
//!
//! | module | what it has |
//! |---|---|
//! | [`request`], [`inputs`] | what a client asks for, and what only the client has: files, secrets, credentials |
//! | `policy` | what a build may have of the node, and whose its kept results are |
//! | `platforms` | whose programs run on this host |
//! | `prepare` | the plan of a build, and what it needs for that |
//! | `base_images`, `sources` | images that stages begin with or copy from |
//! | `stages`, `build_state` | stages side by side, each when what it needs exists, and what they share |
//! | `step` | one step: its key, its result from an earlier build, or its work |
//! | `run`, `cache_mounts`, `bind_sources` | `RUN`: a process of the engine, folders that outlive a build, files of other stages |
//! | [`files`] | contexts, `COPY` and `ADD` |
//! | [`attest`], `material` | statements about a built image, and the external inputs that they list |
//! | `fetch` | URLs and git repositories |
//! | [`remote_cache`] | caches outside this node |
//! | `definition`, `stages::skip` | how such a cache saves a stage whose layers it lacks |
//! | [`progress`] | what clients are told meanwhile |
//! | `usage` | what is kept for later builds, and how it is removed |
//!
//! The result of a step is a layer of the image store, so an image is finished when its last step is. A step that dies
//! leaves a draft, which the next start removes. Builds that are dropped end their processes.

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
pub use stages::PreparedBuild;
pub use usage::{CacheRecord, CacheRecordKind, PruneRequest, StorageLimits};

use gantry_engine::Engine;
use gantry_images::catalog::LayerRef;
use gantry_images::{Locks, Registries, Store};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

/// Folder of the sockets through which steps reach SSH agents.
const AGENTS_DIR: &str = "agents";

/// Where a builder keeps its own files, and what it works with.
#[derive(Debug, Clone)]
pub struct BuilderConfig {
    /// Its folder. It must be on the file system of the image store, because files are shared by hard links.
    pub dir: PathBuf,
    /// How registries are reached.
    pub registries: Arc<Registries>,
}

/// The builder of a node. Clones are handles to the same one.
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
    /// By key: of two builds that want the same step, one runs it and the other waits.
    steps: Locks<tokio::sync::Mutex<()>>,
    digest_cache: step::DigestCache,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("folder", &self.inner.config.dir).finish_non_exhaustive()
    }
}

impl Builder {
    /// Opens the builder's folder, and removes what an earlier process left unfinished. Blocks.
    pub fn open(config: BuilderConfig, engine: Engine, images: Arc<Store>) -> Result<Builder> {
        let dir = |name: &str| config.dir.join(name);
        std::fs::create_dir_all(&config.dir).map_err(error::io("create folder", &config.dir))?;
        // A user of the host must not run the set-user-id programs of contexts and caches, or read their files.
        let private = std::fs::set_permissions(&config.dir, Permissions::from_mode(0o700));
        private.map_err(error::io("change the mode of", &config.dir))?;
        bind_sources::clear(&config.dir)?;
        // Sockets of an earlier process may be there.
        let _ = std::fs::remove_dir_all(dir(AGENTS_DIR));
        std::fs::create_dir_all(dir(AGENTS_DIR)).map_err(error::io("create folder", dir(AGENTS_DIR)))?;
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

    /// The contexts that clients have sent.
    pub fn contexts(&self) -> &files::contexts::Contexts {
        &self.inner.contexts
    }

    /// Mounts the files of an image at a place of its own, read-only, as long as the result lives. Blocks.
    pub fn show(&self, layers: &[LayerRef]) -> Result<BindSource> {
        let tree = files::tree::Tree::of_layers(&self.inner.images.dirs_of(layers))?;
        BindSource::new(self, &tree, "/", false, None)
    }
}
