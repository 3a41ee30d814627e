//! Build requests and their options.

use gantry_dockerfile::{Dockerfile, Options};
use gantry_model::container::{HostAddress, NetworkMode, Resources};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A request to build an image for one platform.
#[derive(Debug, Clone)]
pub struct Request {
    /// The parsed Dockerfile.
    pub file: Arc<Dockerfile>,
    /// File name of the Dockerfile, for diagnostics.
    pub name: String,
    /// Source text of the Dockerfile, for diagnostics.
    pub text: String,
    /// Options for evaluating the Dockerfile, such as the target platform.
    pub options: Options,
    /// The platform to record in the image. If `None`, the target stage's platform is recorded.
    pub platform: Option<Platform>,
    /// Named build contexts that refer to images.
    pub images: BTreeMap<String, NamedImage>,
    /// Stages that bypass the build cache.
    pub no_cache: NoCache,
    /// Remote caches to import step results from.
    pub cache_from: Vec<CacheSource>,
    /// Whether to embed inline cache metadata in the image.
    pub has_cache: bool,
    /// Whether a cache export includes all stages (`mode=max`), in which case no stage can be skipped.
    pub exports_all_stages: bool,
    /// Whether to clamp file timestamps to `SOURCE_DATE_EPOCH`.
    pub rewrites_times: bool,
    /// Whether to pull base images even if they exist locally.
    pub pull: bool,
    /// Runtime settings for `RUN` steps.
    pub run_options: RunOptions,
}

/// An image used as a named context.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NamedImage {
    /// A local or registry image.
    Reference(Reference),
    /// An image in an OCI layout on the client.
    Layout {
        /// The client's identifier for the layout directory.
        dir: String,
        /// The digest of the image's manifest or index.
        digest: Digest,
    },
}

/// A cache import source (`--cache-from`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheSource {
    /// A registry cache, or an image with an inline cache. The image may also be local.
    Registry(Reference),
    /// A directory on the client.
    Dir {
        /// Path on the client.
        path: String,
        /// The digest of the cache's manifest.
        manifest: Digest,
    },
}

/// The steps that bypass the build cache.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NoCache {
    /// Use the cache for every step.
    #[default]
    None,
    /// Rerun every step (`--no-cache`).
    All,
    /// Rerun the steps of the named stages (`--no-cache-filter`).
    Stages(BTreeSet<String>),
}

impl NoCache {
    /// Returns whether `stage` bypasses the cache.
    pub(crate) fn has(&self, stage: &str) -> bool {
        match self {
            NoCache::None => false,
            NoCache::All => true,
            NoCache::Stages(stages) => stages.contains(stage),
        }
    }
}

/// Runtime settings for the `RUN` steps of a build.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RunOptions {
    /// Additional `/etc/hosts` entries.
    pub hosts: Vec<(String, HostAddress)>,
    /// Network mode, unless overridden by `RUN --network`.
    pub network: NetworkMode,
    /// Hostname. If empty, defaults to `buildkitsandbox` as in BuildKit.
    pub hostname: String,
    /// Size of /dev/shm in bytes.
    pub shm_size: Option<u64>,
    /// Per-step resource limits and parent cgroup. The builder overrides the device requests and the PID
    /// limit.
    pub resources: Resources,
    /// Whether `RUN --network=host` is allowed.
    pub allows_host_network: bool,
    /// Whether `RUN --security=insecure` is allowed.
    pub allows_insecure: bool,
    /// The devices that the user allowed, with one entry per `--allow device` flag. An entry is the text
    /// after the word `device`, either `=NAME` or `=NAME,alias=ALIAS`. An empty entry allows all devices.
    pub allowed_devices: Vec<String>,
}
