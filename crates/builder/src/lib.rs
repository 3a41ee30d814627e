//! Builds images: carries out what `gantry_dockerfile` plans, and keeps the results of steps for later builds.
//!
//! ```text
//! Request ── Builder::prepare ──► Prepared: base images are known, the image's configuration is decided
//!                                    └── run ──► Built: layers and configuration for one platform ──► an exporter
//! ```
//!
//! | module | what it has |
//! |---|---|
//! | [`request`], [`inputs`] | what a client asks for, and what only the client has: files, secrets, credentials |
//! | `permit` | what a build may have of the node, and whose its kept results are |
//! | `platforms` | whose programs run on this host |
//! | `prepare` | the plan of a build, and what it needs for that |
//! | `bases`, `sources` | images that stages begin with or copy from |
//! | `stages`, `work` | stages side by side, each when what it needs exists, and what they share |
//! | `step` | one step: its key, its result from an earlier build, or its work |
//! | `run`, `caches`, `shown` | `RUN`: a process of the engine, folders that outlive a build, files of other stages |
//! | [`files`] | contexts, `COPY` and `ADD` |
//! | [`attest`] | statements about a built image |
//! | `fetch` | URLs and git repositories |
//! | [`exchange`] | caches outside this node |
//! | `definition`, `saving` | how such a cache saves a stage whose layers it lacks |
//! | [`journal`] | what clients are told meanwhile |
//! | `usage` | what is kept for later builds, and how it is removed |
//!
//! The result of a step is a layer of the image store, so an image is finished when its last step is. A step that dies
//! leaves a draft, which the next start removes. Builds that are dropped end their processes.

pub mod attest;
mod bases;
mod caches;
mod config;
mod definition;
pub mod error;
pub mod exchange;
mod fetch;
pub mod files;
pub mod inputs;
pub mod journal;
mod permit;
mod platforms;
mod prepare;
mod relay;
pub mod request;
mod run;
mod saving;
mod shown;
mod sources;
mod stages;
mod step;
mod usage;
mod work;

pub use attest::{Attestations, Detail, Material};
pub use config::Built;
pub use error::{Error, Result};
pub use exchange::{CachePlace, CacheSource, CacheTarget};
pub use inputs::Inputs;
pub use journal::Journal;
pub use permit::{Permit, Tenant};
pub use platforms::platforms;
pub use prepare::Examined;
pub use relay::Relay;
pub use request::{Fresh, NamedImage, Request, Surroundings};
pub use shown::Shown;
pub use stages::Prepared;
pub use usage::{Kept, KeptKind, Removal, Room};

use gantry_engine::Engine;
use gantry_images::catalog::LayerRef;
use gantry_images::{Locks, Registries, Store};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

/// Folder of the sockets through which steps reach SSH agents.
const AGENTS: &str = "agents";

/// Where a builder keeps its own files, and what it works with.
#[derive(Debug, Clone)]
pub struct BuilderConfig {
    /// Its folder. It must be on the file system of the image store, because files are shared by hard links.
    pub folder: PathBuf,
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
    caches: caches::Caches,
    /// By key: of two builds that want the same step, one runs it and the other waits.
    steps: Locks<tokio::sync::Mutex<()>>,
    known: step::Known,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("folder", &self.inner.config.folder).finish_non_exhaustive()
    }
}

impl Builder {
    /// Opens the builder's folder, and removes what an earlier process left unfinished. Blocks.
    pub fn open(config: BuilderConfig, engine: Engine, images: Arc<Store>) -> Result<Builder> {
        let folder = |name: &str| config.folder.join(name);
        std::fs::create_dir_all(&config.folder).map_err(error::io("create folder", &config.folder))?;
        // A user of the host must not run the set-user-id programs of contexts and caches, or read their files.
        let private = std::fs::set_permissions(&config.folder, Permissions::from_mode(0o700));
        private.map_err(error::io("change the mode of", &config.folder))?;
        shown::clear(&config.folder)?;
        // Sockets of an earlier process may be there.
        let _ = std::fs::remove_dir_all(folder(AGENTS));
        std::fs::create_dir_all(folder(AGENTS)).map_err(error::io("create folder", folder(AGENTS)))?;
        let inner = Inner {
            contexts: files::contexts::Contexts::open(folder("contexts"))?,
            caches: caches::Caches::open(folder("caches"))?,
            steps: Locks::default(),
            known: step::Known::default(),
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
    pub fn show(&self, layers: &[LayerRef]) -> Result<Shown> {
        let tree = files::tree::Tree::of_layers(&self.inner.images.folders_of(layers))?;
        Shown::new(self, &tree, "/", false, None)
    }
}
