//! The options of a build, and their conversion to Dockerfile frontend options with BuildKit's names.

use super::secret::Environment;
use crate::error::{Error, Result};
use gantry_api::build::SecretValue;
use gantry_model::container::Ulimit;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The options of a build. A field without a description has the meaning and syntax of the flag of
/// `gantry build` with its name, which the `build` section of a Compose file shares.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs)]
pub struct Options {
    /// The names of the stored image.
    pub names: Vec<String>,
    /// The names to push, fully qualified.
    pub pushed: Vec<String>,
    /// The secrets, by ID.
    pub secrets: BTreeMap<String, SecretValue>,
    /// The frontend subrequest to answer instead of building, such as `frontend.lint`.
    pub subrequest: Option<&'static str>,
    /// Whether file timestamps are clamped to `SOURCE_DATE_EPOCH`.
    pub rewrites_times: bool,
    pub add_host: Vec<String>,
    pub allow: Vec<String>,
    pub attest: Vec<String>,
    pub build_arg: Vec<String>,
    pub build_context: Vec<String>,
    pub cache_from: Vec<String>,
    pub cache_to: Vec<String>,
    pub cgroup_parent: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub memory: Option<u64>,
    pub network: String,
    pub no_cache: bool,
    pub no_cache_filter: Vec<String>,
    pub platform: Vec<String>,
    pub provenance: Option<String>,
    pub pull: bool,
    pub sbom: Option<String>,
    pub shm_size: Option<u64>,
    pub ssh: Vec<String>,
    pub target: Option<String>,
    pub ulimits: Vec<Ulimit>,
}

/// The special `--add-host` value that resolves to the host's address.
pub const GATEWAY: &str = "host-gateway";

/// Returns the frontend options. `proxies` holds the proxy variables from the client configuration.
pub fn frontend(
    flags: &Options,
    environment: Environment<'_>,
    proxies: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>> {
    let mut options = BTreeMap::new();
    let mut put = |name: &str, value: String| drop(options.insert(name.to_owned(), value));
    for (name, value) in build_arguments(&flags.build_arg, environment, proxies) {
        put(&format!("build-arg:{name}"), value);
    }
    flags.labels.iter().for_each(|(name, value)| put(&format!("label:{name}"), value.clone()));
    flags.subrequest.into_iter().for_each(|id| put("requestid", id.to_owned()));
    if flags.rewrites_times {
        put("rewrite-timestamp", "true".to_owned());
    }
    if let Some(target) = flags.target.as_ref().filter(|target| !target.is_empty()) {
        put("target", target.clone());
    }
    match (flags.no_cache, flags.no_cache_filter.is_empty()) {
        (true, false) => {
            return Err(Error::invalid("--no-cache and --no-cache-filter cannot be used together"));
        }
        (true, true) => put("no-cache", String::new()),
        (false, false) => put("no-cache", flags.no_cache_filter.join(",")),
        (false, true) => {}
    }
    for (kind, wanted) in attestations(flags)? {
        put(&format!("attest:{kind}"), wanted);
    }
    put("image-resolve-mode", if flags.pull { "pull" } else { "local" }.to_owned());
    let platforms = platforms(&flags.platform, environment)?;
    if !platforms.is_empty() {
        put("platform", platforms.join(","));
    }
    if !flags.add_host.is_empty() {
        put(
            "add-hosts",
            flags.add_host.iter().map(|host| extra_host(host)).collect::<Result<Vec<_>>>()?.join(","),
        );
    }
    match flags.network.as_str() {
        "" | "default" => {}
        "host" | "none" => put("force-network-mode", flags.network.clone()),
        other => {
            return Err(Error::invalid(format!(
                "unsupported build network {other:?}: expected default, host or none"
            )));
        }
    }
    flags.memory.into_iter().for_each(|bytes| put("memory", bytes.to_string()));
    if let Some(size) = &flags.shm_size {
        put("shm-size", size.to_string());
    }
    if !flags.ulimits.is_empty() {
        let limits = flags.ulimits.iter().map(|it| format!("{}={}:{}", it.name, it.soft, it.hard));
        put("ulimit", Vec::from_iter(limits).join(","));
    }
    if let Some(parent) = &flags.cgroup_parent {
        put("cgroup-parent", parent.clone());
    }
    Ok(options)
}

/// Adds `SOURCE_DATE_EPOCH` and the `--build-arg` values to `arguments`. If a `--build-arg` has a name but no
/// value, the value comes from the environment variable with that name. If the variable is unset, the
/// argument is skipped.
fn build_arguments(
    given: &[String],
    environment: Environment<'_>,
    mut arguments: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    const EPOCH: &str = "SOURCE_DATE_EPOCH";
    if let Some(time) = environment(EPOCH).filter(|time| !time.is_empty()) {
        arguments.insert(EPOCH.to_owned(), time);
    }
    for argument in given {
        let (name, value) = match argument.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (argument.as_str(), environment(argument)),
        };
        if let Some(value) = value {
            arguments.insert(name.to_owned(), value);
        }
    }
    arguments
}

/// Returns the requested attestations, keyed by type. Minimal provenance is enabled by default.
fn attestations(flags: &Options) -> Result<BTreeMap<String, String>> {
    let mut wanted = BTreeMap::from([("provenance".to_owned(), "mode=min,inline-only=true".to_owned())]);
    for text in &flags.attest {
        let bad =
            || Error::invalid(format!("invalid --attest {text:?}: expected type=provenance or type=sbom"));
        let (kind, rest) =
            text.strip_prefix("type=").map(|t| t.split_once(',').unwrap_or((t, ""))).ok_or_else(bad)?;
        if !["provenance", "sbom"].contains(&kind) {
            return Err(bad());
        }
        wanted.insert(kind.to_owned(), rest.to_owned());
    }
    for (kind, value) in [("provenance", &flags.provenance), ("sbom", &flags.sbom)] {
        match value.as_deref() {
            None => {}
            Some("false") => drop(wanted.remove(kind)),
            Some("true") => drop(wanted.insert(kind.to_owned(), String::new())),
            Some(detail) => drop(wanted.insert(kind.to_owned(), detail.to_owned())),
        }
    }
    Ok(wanted)
}

/// Returns the normalized target platforms. An empty list means the daemon's platform.
pub fn platforms(given: &[String], environment: Environment<'_>) -> Result<Vec<String>> {
    let usual = environment("DOCKER_DEFAULT_PLATFORM").filter(|_| given.is_empty());
    let names =
        given.iter().chain(&usual).flat_map(|text| text.split(',')).map(str::trim).filter(|n| !n.is_empty());
    let platform = |name: &str| match name {
        "local" => Ok(Platform::host().to_string()),
        name => Platform::parse(name).map(|p| p.to_string()).map_err(|e| Error::invalid(e.to_string())),
    };
    names.map(platform).collect()
}

/// Normalizes an `--add-host` value to `NAME=ADDRESS`. The input may also be `NAME:ADDRESS`.
fn extra_host(text: &str) -> Result<String> {
    let bad = || Error::invalid(format!("invalid --add-host {text:?}: expected NAME:ADDRESS"));
    let (name, address) = text.split_once('=').or_else(|| text.split_once(':')).ok_or_else(bad)?;
    let address = address.trim_start_matches('[').trim_end_matches(']');
    if name.is_empty() || (address != GATEWAY && address.parse::<std::net::IpAddr>().is_err()) {
        return Err(bad());
    }
    Ok(format!("{name}={address}"))
}

/// The source of a named build context (`--build-context`).
#[derive(Debug, PartialEq)]
pub enum NamedContext {
    /// A local directory.
    Dir(PathBuf),
    /// An image reference or URL, resolved by the daemon.
    Elsewhere(String),
    /// An image in a local OCI layout.
    Layout {
        /// Path of the layout directory.
        dir: PathBuf,
        /// Digest of the image manifest or index.
        digest: String,
    },
}

/// Parses `NAME=DIR`, `NAME=docker-image://IMAGE`, `NAME=oci-layout://DIR` or `NAME=URL`.
pub fn named_context(text: &str) -> Result<(String, NamedContext)> {
    const REMOTE_PREFIXES: [&str; 5] = ["docker-image://", "https://", "http://", "git://", "ssh://"];
    let bad = |reason: &str| Error::invalid(format!("invalid --build-context {text:?}: {reason}"));
    let (name, value) = text.split_once('=').ok_or_else(|| bad("expected NAME=VALUE"))?;
    // A context can override an image, so normalize the name as an image reference.
    let reference = Reference::parse(&name.to_lowercase()).map_err(|e| bad(&e.to_string()))?;
    let familiar = reference.familiar();
    let name = familiar.strip_suffix(":latest").unwrap_or(&familiar).to_owned();
    if REMOTE_PREFIXES.iter().any(|scheme| value.starts_with(scheme)) {
        return Ok((name, NamedContext::Elsewhere(value.to_owned())));
    }
    if let Some(place) = value.strip_prefix("oci-layout://") {
        let (dir, digest) = super::layout::find(place)?;
        return Ok((name, NamedContext::Layout { dir, digest }));
    }
    Ok((name, NamedContext::Dir(value.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_contexts_are_directories_or_known_to_the_daemon() {
        let read = |text: &str| named_context(text).unwrap();
        assert_eq!(read("Docs=../docs"), ("docs".to_owned(), NamedContext::Dir("../docs".into())));
        let image = "docker-image://alpine:3";
        assert_eq!(
            read(&format!("alpine:latest={image}")),
            ("alpine".to_owned(), NamedContext::Elsewhere(image.to_owned()))
        );
        assert!(named_context("x").is_err() && named_context("x=oci-layout://y").is_err());
    }
}
