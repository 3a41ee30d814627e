//! Converts a service's `build` section to `gantry build` arguments.

use super::images;
use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::model::{Build, FileMount};
use std::io::Write;
use tempfile::NamedTempFile;

/// Returns the `gantry build` command-line arguments for a service. If the service uses `dockerfile_inline`,
/// also returns a temporary Dockerfile, which the caller must keep until the build starts.
pub fn words(project: &Project, key: &str, quiet: bool) -> Result<(Vec<String>, Option<NamedTempFile>)> {
    let service = project.services.get(key);
    let Some(build) = service.and_then(|service| service.build.as_ref()) else {
        return Err(Error::invalid(format!("services.{key}: no build section")));
    };
    let mut words = ArgList::default();
    words.add("--tag", images::name(project, key));
    build.tags.iter().for_each(|tag| words.add("--tag", tag));
    let recipe = recipe(build, &mut words)?;
    options(build, &mut words);
    for (name, value) in &build.additional_contexts {
        let value = match value.strip_prefix("service:") {
            Some(other) => format!("docker-image://{}", images::name(project, other)),
            None => value.clone(),
        };
        words.add("--build-context", format!("{name}={value}"));
    }
    for secret in &build.secrets {
        words.add("--secret", secret_word(project, key, secret)?);
    }
    let platforms = build.platforms.iter();
    let own = service
        .map(|service| &service.platform)
        .filter(|text| !text.is_empty() && build.platforms.is_empty());
    platforms.chain(own).for_each(|platform| words.add("--platform", platform));
    if quiet {
        words.0.push("--progress=quiet".to_owned());
    }
    words.0.push(build.context.clone());
    Ok((words.0, recipe))
}

#[derive(Default)]
struct ArgList(Vec<String>);

impl ArgList {
    /// Adds `flag=value` as a single argument so that the value may start with a dash.
    fn add(&mut self, flag: &str, value: impl AsRef<str>) {
        self.0.push(format!("{flag}={}", value.as_ref()));
    }

    fn add_if(&mut self, flag: &str, value: &str) {
        if !value.is_empty() {
            self.add(flag, value);
        }
    }

    fn switch(&mut self, flag: &str, is_on: bool) {
        if is_on {
            self.0.push(flag.to_owned());
        }
    }
}

fn recipe(build: &Build, words: &mut ArgList) -> Result<Option<NamedTempFile>> {
    if build.dockerfile_inline.is_empty() {
        let is_remote = build.context.contains("://") || build.context.starts_with("git@");
        let is_absolute = build.dockerfile.starts_with('/');
        if !build.dockerfile.is_empty() {
            let path = if is_remote || is_absolute {
                build.dockerfile.clone()
            } else {
                format!("{}/{}", build.context.trim_end_matches('/'), build.dockerfile)
            };
            words.add("--file", path);
        }
        return Ok(None);
    }
    let failed = |operation| Error::io(operation);
    let mut file = NamedTempFile::new().map_err(failed("create a temporary file for dockerfile_inline"))?;
    file.write_all(build.dockerfile_inline.as_bytes())
        .map_err(failed("write dockerfile_inline to a file"))?;
    words.add("--file", file.path().display().to_string());
    Ok(Some(file))
}

fn options(build: &Build, words: &mut ArgList) {
    for (name, value) in &build.args {
        match value {
            Some(value) => words.add("--build-arg", format!("{name}={value}")),
            None => words.add("--build-arg", name),
        }
    }
    build.labels.iter().for_each(|(name, value)| words.add("--label", format!("{name}={value}")));
    build.cache_from.iter().for_each(|cache| words.add("--cache-from", cache));
    build.cache_to.iter().for_each(|cache| words.add("--cache-to", cache));
    build.entitlements.iter().for_each(|right| words.add("--allow", right));
    for (name, addresses) in &build.extra_hosts.0 {
        addresses.iter().for_each(|address| words.add("--add-host", format!("{name}={address}")));
    }
    for (id, path) in &build.ssh.0 {
        let path = path.as_deref().filter(|path| !path.is_empty());
        words.add("--ssh", path.map_or_else(|| id.clone(), |path| format!("{id}={path}")));
    }
    for (name, limit) in &build.ulimits {
        words.add("--ulimit", format!("{name}={}:{}", limit.soft, limit.hard));
    }
    words.add_if("--network", &build.network);
    words.add_if("--target", &build.target);
    words.add_if("--provenance", &build.provenance);
    words.add_if("--sbom", &build.sbom);
    if build.shm_size.0 > 0 {
        words.add("--shm-size", build.shm_size.0.to_string());
    }
    words.switch("--allow=security.insecure", build.privileged);
    words.switch("--no-cache", build.no_cache);
    for stage in build.no_cache_filter.iter().filter(|_| !build.no_cache) {
        words.add("--no-cache-filter", stage);
    }
    words.switch("--pull", build.pull);
}

fn secret_word(project: &Project, key: &str, mount: &FileMount) -> Result<String> {
    let id = if mount.target.is_empty() { &mount.source } else { &mount.target };
    let secret = project.secrets.get(&mount.source);
    match secret.map(|secret| (secret.file.as_str(), secret.environment.as_str())) {
        Some(("", variable)) if !variable.is_empty() => Ok(format!("id={id},env={variable}")),
        Some((file, _)) if !file.is_empty() => Ok(format!("id={id},src={file}")),
        _ => {
            let reason = "build secrets must come from a file or an environment variable";
            Err(Error::invalid(format!("services.{key}.build.secrets: {}: {reason}", mount.source)))
        }
    }
}
