//! A request for a build.

use gantry_dockerfile::{Dockerfile, Options};
use gantry_model::container::{HostAddress, NetworkMode, Resources};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a client wants to have built.
#[derive(Debug, Clone)]
pub struct Request {
    /// The Dockerfile.
    pub file: Arc<Dockerfile>,
    /// Its name, for messages.
    pub name: String,
    /// Its text, for messages.
    pub text: String,
    /// What the language needs to know, such as the platform to build for.
    pub options: Options,
    /// The platform that the image is said to be for. None: that of its last stage.
    pub platform: Option<Platform>,
    /// Named contexts that are images.
    pub images: BTreeMap<String, NamedImage>,
    /// Which results of earlier builds must not be used.
    pub no_cache: NoCache,
    /// Caches outside this node that may have results of steps.
    pub cache_from: Vec<CacheSource>,
    /// Whether the image says which steps made its layers, so that it is a cache for others.
    pub has_cache: bool,
    /// Whether a cache gets the layers of all stages. Then the build needs them, even if the image does not.
    pub exports_all_stages: bool,
    /// Whether files that are newer than `SOURCE_DATE_EPOCH` get that time.
    pub rewrites_times: bool,
    /// Whether base images are looked up at their registries even if they are here.
    pub pull: bool,
    /// What the processes of the build have around them.
    pub run_options: RunOptions,
}

/// An image that a client gives in place of a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NamedImage {
    /// One of this node, or of a registry.
    Reference(Reference),
    /// One in a folder of the client.
    Layout {
        /// The client's name for the folder.
        dir: String,
        /// The digest of the image's manifest or index.
        digest: Digest,
    },
}

/// A cache that a build looks into.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheSource {
    /// In a registry: a cache, or an image that has its cache in it. This node may have that image.
    Registry(Reference),
    /// In a folder of the client.
    Dir {
        /// Its path there.
        path: String,
        /// The digest of the cache's manifest.
        manifest: Digest,
    },
}

/// Which steps run even if an earlier build has their results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NoCache {
    /// None.
    #[default]
    None,
    /// All.
    All,
    /// Those of these stages.
    Stages(BTreeSet<String>),
}

impl NoCache {
    /// Whether the steps of a stage must run.
    pub(crate) fn has(&self, stage: &str) -> bool {
        match self {
            NoCache::None => false,
            NoCache::All => true,
            NoCache::Stages(stages) => stages.contains(stage),
        }
    }
}

/// What the processes of a build have around them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RunOptions {
    /// Lines for /etc/hosts.
    pub hosts: Vec<(String, HostAddress)>,
    /// Their network, unless a `RUN` says otherwise.
    pub network: NetworkMode,
    /// Host name; empty: that of BuildKit.
    pub hostname: String,
    /// Size of /dev/shm in bytes.
    pub shm_size: Option<u64>,
    /// Limits of each step, and the control group above it. The builder itself decides on devices and the number of processes.
    pub resources: Resources,
    /// Whether `RUN --network=host` is allowed.
    pub allows_host_network: bool,
    /// Whether `RUN --security=insecure` is allowed.
    pub allows_insecure: bool,
    /// What follows each `--allow device`.
    pub allowed_devices: Vec<String>,
}
