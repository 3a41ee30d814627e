//! Options are what `docker build` was told about one Dockerfile. Clients send them as text under names of BuildKit.

pub(crate) mod context;
mod read;

pub use context::Context;
pub use read::InvalidOption;

use gantry_model::container::Resources;
use gantry_model::platform::Platform;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Options of one build. Few are printed, since people put passwords into build arguments.
#[derive(Clone, PartialEq)]
pub struct Options {
    /// Where the files of COPY come from.
    pub context: Context,
    /// A folder within the context that counts as its root.
    pub context_dir: Option<String>,
    /// Contexts with a name (`--build-context`), which replace stages and images of that name. A name may end in `::PLATFORM`.
    pub contexts: BTreeMap<String, Context>,
    /// The directory of the session that has the Dockerfile.
    pub dockerfile_directory: String,
    /// Whether the Dockerfile comes from there although the context is no directory: `docker build -f - URL`.
    pub has_own_dockerfile: bool,
    /// The Dockerfile's path there.
    pub dockerfile: String,
    /// `--target`.
    pub target: Option<String>,
    /// `--platform`; none: the builder's own.
    pub platforms: Vec<Platform>,
    /// Whether the result must be an index even for one platform.
    pub always_index: bool,
    /// `--build-arg`, and what the client adds from its own configuration.
    pub build_args: BTreeMap<String, String>,
    /// `--label`.
    pub labels: BTreeMap<String, String>,
    /// `--pull`: ask registries even if an image is here.
    pub pull: bool,
    /// `--no-cache` and `--no-cache-filter`.
    pub cache: CacheUse,
    /// `--cache-from`.
    pub cache_from: Vec<Cache>,
    /// `--add-host`.
    pub hosts: Vec<(String, IpAddr)>,
    /// `--network`.
    pub network: Network,
    /// Host name in steps; the builder has a default.
    pub hostname: Option<String>,
    /// `--shm-size` in bytes.
    pub shm_size: Option<u64>,
    /// `--ulimit`: name, soft and hard limit.
    pub ulimits: Vec<(String, i64, i64)>,
    /// `--cgroup-parent`.
    pub cgroup_parent: Option<String>,
    /// `--memory`, `--cpu-quota` and the like.
    pub limits: Resources,
    /// What `--check` or `--call` wants to know in place of a build.
    pub question: Option<Subrequest>,
    /// Whether files that are newer than `SOURCE_DATE_EPOCH` get that time. Stock clients say it with an exporter.
    pub rewrites_times: bool,
    /// Statements about the image that are wanted, by kind: `provenance`, `sbom`. The values are those of `--attest`.
    pub attestations: BTreeMap<String, String>,
    /// Directories that another session than the build's has, with its id.
    pub sessions: BTreeMap<String, String>,
}

impl Options {
    /// Says where an input of the build is. The input `context` is the main context.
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

/// Which steps may take their result from the cache.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum CacheUse {
    /// All.
    #[default]
    All,
    /// None.
    None,
    /// All but those of these stages.
    Except(Vec<String>),
}

/// A cache outside the builder, to take results from or to bring them to. Its details may have keys to a cloud and are not printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Cache {
    /// `registry`, `local`, `inline` …
    pub kind: String,
    /// Details, in the words of `--cache-from` and `--cache-to`.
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

/// The network of steps that don't choose one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Network {
    /// One of the builder's.
    #[default]
    Default,
    /// The host's.
    Host,
    /// None.
    None,
}

/// A question about a Dockerfile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subrequest {
    /// What is weak in it: `--check`, `--call=lint`.
    Lint,
    /// Arguments, secrets and mounts of a target: `--call=outline`.
    Outline,
    /// Its targets: `--call=targets`.
    Targets,
    /// Which questions there are: `--call=subrequests.describe`.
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
