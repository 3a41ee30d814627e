//! Converts build flags to Dockerfile frontend options, using BuildKit's option names.

use super::Arguments;
use super::secret::Environment;
use crate::error::{Error, Result};
use crate::syntax::device;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Frontend options, keyed by name.
pub type Options = BTreeMap<String, String>;

/// The special `--add-host` value that resolves to the host's address.
pub const GATEWAY: &str = "host-gateway";

/// Converts the flags to frontend options. `proxies` holds the proxy variables from the client configuration.
pub fn options(
    flags: &Arguments,
    environment: Environment<'_>,
    proxies: BTreeMap<String, String>,
) -> Result<Options> {
    let mut options = Options::new();
    let mut put = |name: &str, value: String| drop(options.insert(name.to_owned(), value));
    for (name, value) in build_arguments(&flags.build_arg, environment, proxies) {
        put(&format!("build-arg:{name}"), value);
    }
    for label in &flags.label {
        let (name, value) = label.split_once('=').unwrap_or((label, ""));
        put(&format!("label:{name}"), value.to_owned());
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
    if let Some(size) = &flags.shm_size {
        put("shm-size", gantry_model::size::parse(size)?.to_string());
    }
    if !flags.ulimit.is_empty() {
        let limit = |text: &String| device::ulimit(text).map(|l| format!("{}={}:{}", l.name, l.soft, l.hard));
        put("ulimit", flags.ulimit.iter().map(limit).collect::<Result<Vec<_>>>()?.join(","));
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
fn attestations(flags: &Arguments) -> Result<BTreeMap<String, String>> {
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
    use crate::command::build::tests::arguments;

    fn read(words: &[&str]) -> Result<String> {
        let environment = |name: &str| match name {
            "SOURCE_DATE_EPOCH" => Some("1".to_owned()),
            "FROM_OUTSIDE" => Some("yes".to_owned()),
            _ => None,
        };
        let proxies = BTreeMap::from([("HTTP_PROXY".to_owned(), "p".to_owned())]);
        let options = options(&arguments(words), &environment, proxies)?;
        Ok(options.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
    }

    #[test]
    fn flags_become_options_of_buildkit() {
        let usual = "attest:provenance=mode=min,inline-only=true\nbuild-arg:HTTP_PROXY=p\n\
            build-arg:SOURCE_DATE_EPOCH=1\nimage-resolve-mode=local\n";
        assert_eq!(read(&[]).unwrap(), usual);
        let words = "--build-arg A=1=2 --build-arg FROM_OUTSIDE --build-arg NOWHERE --build-arg HTTP_PROXY= --label l --label m=1 \
            --target t --pull --platform linux/x86_64,arm64 --add-host db:10.0.0.1 --add-host v6=[::1] --network none \
            --shm-size 1m --ulimit nofile=5 --cgroup-parent /c --no-cache-filter a --no-cache-filter b \
            --provenance=false --sbom=true";
        let expected = "\
add-hosts=db=10.0.0.1,v6=::1
attest:sbom=
build-arg:A=1=2
build-arg:FROM_OUTSIDE=yes
build-arg:HTTP_PROXY=
build-arg:SOURCE_DATE_EPOCH=1
cgroup-parent=/c
force-network-mode=none
image-resolve-mode=pull
label:l=
label:m=1
no-cache=a,b
platform=linux/amd64,linux/arm64
shm-size=1048576
target=t
ulimit=nofile=5:5
";
        assert_eq!(read(&words.split_whitespace().collect::<Vec<_>>()).unwrap(), expected);
    }

    #[test]
    fn impossible_flags_are_refused_by_name() {
        for (words, told) in [
            (&["--no-cache", "--no-cache-filter", "a"][..], "cannot be used together"),
            (&["--network", "mine"], "network \"mine\""),
            (&["--add-host", "x"], "--add-host \"x\""),
            (&["--shm-size", "x"], "invalid size"),
            (&["--platform", "a/b/c/d"], "a/b/c/d"),
        ] {
            let sentence = read(words).unwrap_err().sentence();
            assert!(sentence.contains(told), "{sentence}");
        }
    }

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
