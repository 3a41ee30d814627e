//! `docker build` options, which clients send as BuildKit frontend attributes.

pub(crate) mod context;
mod read;

pub use context::Context;
pub use read::InvalidOption;

use gantry_model::container::Resources;
use gantry_model::platform::Platform;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// The frontend options of a build. `Debug` omits most fields, because build arguments may contain passwords.
#[derive(Clone, PartialEq)]
pub struct Options {
    /// The main build context.
    pub context: Context,
    /// Subdirectory to use as the context root.
    pub context_dir: Option<String>,
    /// Named contexts (`--build-context`), which override stages and images of the same name. A name may end
    /// in `::PLATFORM`.
    pub contexts: BTreeMap<String, Context>,
    /// Name of the session directory that contains the Dockerfile.
    pub dockerfile_directory: String,
    /// Whether to read the Dockerfile from `dockerfile_directory` even if the context is not a directory, as
    /// in `docker build -f - URL`.
    pub has_own_dockerfile: bool,
    /// Path of the Dockerfile within its directory.
    pub dockerfile: String,
    /// Stage to build (`--target`), or `None` for the last stage.
    pub target: Option<String>,
    /// Target platforms (`--platform`). Empty selects the builder's native platform.
    pub platforms: Vec<Platform>,
    /// Whether to produce an OCI image index even for a single-platform build.
    pub always_index: bool,
    /// Build arguments from `--build-arg` and the client's configuration.
    pub build_args: BTreeMap<String, String>,
    /// Image labels (`--label`).
    pub labels: BTreeMap<String, String>,
    /// Whether to pull base images even if they exist locally (`--pull`).
    pub pull: bool,
    /// Cache behavior (`--no-cache` and `--no-cache-filter`).
    pub cache: CacheUse,
    /// Caches to import (`--cache-from`).
    pub cache_from: Vec<Cache>,
    /// Additional `/etc/hosts` entries (`--add-host`).
    pub hosts: Vec<(String, IpAddr)>,
    /// Default network of `RUN` steps (`--network`).
    pub network: Network,
    /// Hostname of `RUN` steps, or `None` for the builder's default.
    pub hostname: Option<String>,
    /// Size of `/dev/shm` in bytes (`--shm-size`).
    pub shm_size: Option<u64>,
    /// Name, soft limit and hard limit of each `--ulimit`.
    pub ulimits: Vec<(String, i64, i64)>,
    /// Parent cgroup of `RUN` steps (`--cgroup-parent`).
    pub cgroup_parent: Option<String>,
    /// Resource limits such as `--memory` and `--cpu-quota`.
    pub limits: Resources,
    /// Subrequest to run instead of a build (`--check` or `--call`).
    pub question: Option<Subrequest>,
    /// Whether to clamp file timestamps to `SOURCE_DATE_EPOCH`. Stock clients set this as an exporter
    /// attribute instead.
    pub rewrites_times: bool,
    /// Requested attestations: `--attest` parameters keyed by type (`provenance` or `sbom`).
    pub attestations: BTreeMap<String, String>,
    /// Maps a directory name to the ID of the session that provides the directory. A directory that is not
    /// listed is provided by the build's own session.
    pub sessions: BTreeMap<String, String>,
}

impl Options {
    /// Replaces every context that refers to the frontend input `name` with `place`. The name `context`
    /// stands for the main build context.
    pub(crate) fn set_input(&mut self, name: &str, place: &Context) {
        if name == "context" {
            self.context = place.clone();
        }
        for context in self.contexts.values_mut() {
            if matches!(context, Context::Input(input) if input == name) {
                *context = place.clone();
            }
        }
    }
}

/// The steps that may use the build cache.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum CacheUse {
    /// Use the cache for every step.
    #[default]
    All,
    /// Rerun every step.
    None,
    /// Use the cache except in the named stages.
    Except(Vec<String>),
}

/// A remote cache to import or export. `Debug` omits the attributes, which may contain cloud credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Cache {
    /// Cache type, such as `registry`, `local` or `inline`.
    pub kind: String,
    /// Raw `--cache-from` or `--cache-to` attributes.
    pub attributes: BTreeMap<String, String>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("context", &self.context)
            .field("dockerfile", &self.dockerfile)
            .field("target", &self.target)
            .field("platforms", &self.platforms)
            .field("question", &self.question)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// The network of steps that do not specify `RUN --network`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Network {
    /// The builder's default network.
    #[default]
    Default,
    /// The host's network namespace.
    Host,
    /// No network access.
    None,
}

/// A request to analyze a Dockerfile instead of building it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subrequest {
    /// Run the lint checks (`--check` or `--call=lint`).
    Lint,
    /// List a target's arguments, secrets and mounts (`--call=outline`).
    Outline,
    /// List the build targets (`--call=targets`).
    Targets,
    /// List the supported subrequests (`--call=subrequests.describe`).
    Describe,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            context: Context::Directory("context".to_owned()),
            context_dir: None,
            contexts: BTreeMap::new(),
            has_own_dockerfile: false,
            dockerfile_directory: "dockerfile".to_owned(),
            dockerfile: "Dockerfile".to_owned(),
            target: None,
            platforms: Vec::new(),
            always_index: false,
            build_args: BTreeMap::new(),
            labels: BTreeMap::new(),
            pull: false,
            cache: CacheUse::All,
            cache_from: Vec::new(),
            hosts: Vec::new(),
            network: Network::Default,
            hostname: None,
            shm_size: None,
            ulimits: Vec::new(),
            cgroup_parent: None,
            limits: Resources::default(),
            question: None,
            rewrites_times: false,
            attestations: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }
}
