//! Loads a Dockerfile and its `.dockerignore`, and combines them with client options into a build request.

use crate::failure::failure;
use crate::{attest, remote_cache};
use gantry_builder::error::Cause;
use gantry_builder::files::tree::Tree;
use gantry_builder::{Error, NamedImage, NoCache, Request, Result, RunOptions};
use gantry_buildkit::options::{CacheUse, Context, Network, Options, Subrequest};
use gantry_buildkit::{BuildRequest, Exporter, Failure, Target};
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Dockerfile, Scope};
use gantry_model::container::{HostAddress, NetworkMode, Resources, Ulimit};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::{InvalidReference, Reference};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Name of the default ignore file.
pub(crate) const DOCKERIGNORE: &str = ".dockerignore";
/// Maximum size in bytes of a Dockerfile or ignore file, as in BuildKit.
pub(crate) const MAX_FILE_SIZE: u64 = 16 << 20;

/// A parsed Dockerfile and its ignore patterns.
#[derive(Debug, Clone)]
pub(crate) struct DockerfileSource {
    /// File name as specified by the client.
    pub name: String,
    /// Source text for display, with credentials removed from URLs.
    pub text: String,
    /// Parsed instructions.
    pub file: Arc<Dockerfile>,
    /// Patterns excluded from the context.
    pub ignored: Patterns,
}

impl DockerfileSource {
    /// Parses a Dockerfile. `ignored` is the content of its ignore file, if any.
    pub fn read(name: &str, text: &[u8], ignored: Option<&[u8]>) -> Result<DockerfileSource> {
        let file = Arc::new(gantry_dockerfile::parse(text)?);
        let (name, text) = (name.to_owned(), shown(text));
        Ok(DockerfileSource { name, text, file, ignored: patterns(ignored, DOCKERIGNORE)? })
    }

    /// Converts a build error to a failure with an excerpt of this Dockerfile.
    pub fn failure(&self, error: &Error) -> Failure {
        failure(error, &self.name, &self.text)
    }

    /// Loads a Dockerfile from a build context that has been received in full. Returns `None` if the file
    /// does not exist.
    pub fn from_context(files: &Tree, name: &str) -> Result<Option<DockerfileSource>> {
        let Some(text) = text_of(files, name)? else { return Ok(None) };
        DockerfileSource::read(name, &text, ignored_of(files, name)?.as_deref()).map(Some)
    }

    /// Validates the options and creates the builder request for one platform.
    pub fn request(&self, options: &Options, order: &BuildRequest, platform: &Platform) -> Result<Request> {
        let language = gantry_dockerfile::Options {
            target: options.target.clone(),
            build_args: options.build_args.clone(),
            labels: options.labels.clone(),
            build_platform: Platform::host(),
            target_platform: platform.clone(),
            shows_platform: options.platforms.len() > 1,
            contexts: options.contexts.keys().cloned().collect(),
            // Without a target, lint all stages.
            scope: match (options.question, &options.target) {
                (Some(Subrequest::Lint), None) => Scope::All,
                _ => Scope::Target,
            },
            ignored: self.ignored.clone(),
        };
        // `BUILDKIT_SYNTAX` selects a frontend, like the `# syntax` directive.
        if let Some(front_end) = options.build_args.get("BUILDKIT_SYNTAX").filter(|name| !name.is_empty())
            && !gantry_dockerfile::is_built_in(front_end)
        {
            let text = format!(
                "the frontend {front_end:?} in BUILDKIT_SYNTAX is not supported. Gantry only supports the \
                 built-in docker/dockerfile frontend"
            );
            return Err(Cause::Unsupported(text).into());
        }
        // Report invalid export options before any step runs.
        attest::wanted(options)?;
        let caches = remote_cache::targets(&order.cache_to)?;
        for exporter in &order.exporters {
            if let Target::Images { names, push: true } = &exporter.target {
                names.iter().try_for_each(|name| remote_cache::check_no_overlap(&caches, name))?;
            }
        }
        Ok(Request {
            file: Arc::clone(&self.file),
            name: self.name.clone(),
            text: self.text.clone(),
            options: language,
            platform: (!options.platforms.is_empty()).then(|| platform.clone()),
            images: images(options)?,
            no_cache: match &options.cache {
                CacheUse::All => NoCache::None,
                CacheUse::None => NoCache::All,
                CacheUse::Except(stages) => NoCache::Stages(stages.iter().cloned().collect()),
            },
            cache_from: remote_cache::sources(options)?,
            has_cache: remote_cache::is_inline(options, &order.cache_to),
            exports_all_stages: caches.iter().any(|cache| cache.has_all_stages),
            rewrites_times: options.rewrites_times || rewrites_times(order),
            pull: options.pull,
            run_options: environment(options, order),
        })
    }
}

/// Removes URL credentials from Dockerfile text, because excerpts end up in CI logs and the build history.
pub(crate) fn shown(text: &[u8]) -> String {
    gantry_model::url::without_logins(&String::from_utf8_lossy(text))
}

/// Reads `<name>.dockerignore` from a build context that has been received in full, falling back to
/// `.dockerignore`.
pub(crate) fn ignored_of(files: &Tree, name: &str) -> Result<Option<Vec<u8>>> {
    match files.read(&format!("{name}.dockerignore"), MAX_FILE_SIZE)? {
        Some(text) => Ok(Some(text)),
        None => Ok(files.read(DOCKERIGNORE, MAX_FILE_SIZE)?),
    }
}

/// Parses the `.dockerignore` of a named context.
pub(crate) fn ignored_by(files: &Tree, context: &str) -> Result<Patterns> {
    let text = files.read(DOCKERIGNORE, MAX_FILE_SIZE)?;
    patterns(text.as_deref(), &format!("{DOCKERIGNORE} of build context {context:?}"))
}

fn patterns(text: Option<&[u8]>, file: &str) -> Result<Patterns> {
    let failed = |error| {
        Cause::Client(format!("failed to read {file}: {}", gantry_model::error::chain(&error))).into()
    };
    Patterns::read(text.unwrap_or_default()).map_err(failed)
}

/// Returns whether any `--output` sets `rewrite-timestamp=true`.
fn rewrites_times(order: &BuildRequest) -> bool {
    let says =
        |exporter: &Exporter| exporter.attributes.get("rewrite-timestamp").is_some_and(|v| v == "true");
    order.exporters.iter().any(says)
}

/// Reads a Dockerfile, returning `None` if it does not exist.
pub(crate) fn text_of(files: &Tree, name: &str) -> Result<Option<Vec<u8>>> {
    match files.read(name, MAX_FILE_SIZE)? {
        Some(text) => Ok(Some(text)),
        // Projects from case-insensitive file systems may use a lowercase name.
        None => Ok(files.read(&name.to_lowercase(), MAX_FILE_SIZE)?),
    }
}

/// Returns whether a Git context keeps its `.git` directory.
pub(crate) fn keeps_git(options: &Options) -> bool {
    crate::build_args::is_set(options, "BUILDKIT_CONTEXT_KEEP_GIT_DIR")
}

/// Returns the requested platforms, defaulting to the host's.
pub(crate) fn platforms(options: &Options) -> Vec<Platform> {
    if options.platforms.is_empty() { vec![Platform::host()] } else { options.platforms.clone() }
}

/// An invalid image reference in a named context.
#[derive(Debug, thiserror::Error)]
enum ContextError {
    #[error(transparent)]
    Reference(InvalidReference),
    #[error("expected oci-layout://NAME@DIGEST")]
    Layout,
}

/// Parses the named contexts that refer to images.
fn images(options: &Options) -> Result<BTreeMap<String, NamedImage>> {
    let read = |(name, context): (&String, &Context)| {
        let image = match context {
            Context::Image(text) => Reference::parse(text)
                .map(|reference| NamedImage::Reference(reference.with_default_tag()))
                .map_err(ContextError::Reference),
            Context::Layout(text) => layout(text).ok_or(ContextError::Layout),
            _ => return None,
        };
        let image = image.map_err(|reason| Cause::Client(format!("build context {name}: {reason}")).into());
        Some(image.map(|image| (name.clone(), image)))
    };
    options.contexts.iter().filter_map(read).collect()
}

/// Parses `NAME[:TAG]@DIGEST`, ignoring the tag because the client has already resolved it.
fn layout(text: &str) -> Option<NamedImage> {
    let (name, digest) = text.split_once('@')?;
    let dir = name.split(':').next()?.to_owned();
    Some(NamedImage::Layout { dir, digest: Digest::parse(digest).ok()? })
}

fn environment(options: &Options, order: &BuildRequest) -> RunOptions {
    let hosts = options.hosts.iter().map(|(name, address)| (name.clone(), HostAddress::Address(*address)));
    RunOptions {
        hosts: hosts.collect(),
        network: match options.network {
            Network::Default => NetworkMode::default(),
            Network::Host => NetworkMode::Host,
            Network::None => NetworkMode::None,
        },
        hostname: options
            .build_args
            .get("BUILDKIT_SANDBOX_HOSTNAME")
            .or(options.hostname.as_ref())
            .cloned()
            .unwrap_or_default(),
        shm_size: options.shm_size,
        resources: resources(options),
        allows_host_network: options.network == Network::Host || order.entitlements.contains("network.host"),
        allows_insecure: order.entitlements.contains("security.insecure"),
        allowed_devices: order
            .entitlements
            .iter()
            .filter_map(|one| Some(one.strip_prefix("device")?.to_owned()))
            .collect(),
    }
}

fn resources(options: &Options) -> Resources {
    let ulimits = options.ulimits.iter().map(|(name, soft, hard)| Ulimit {
        name: name.clone(),
        soft: *soft,
        hard: *hard,
    });
    Resources {
        ulimits: ulimits.collect(),
        cgroup_parent: options.cgroup_parent.clone().unwrap_or_default(),
        ..options.limits.clone()
    }
}
