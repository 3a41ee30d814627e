//! Converts Compose secrets and configs to cluster objects.
//!
//! A cluster's secrets and configs are immutable, so each object's name includes a hash of its content. New
//! content produces a new name, which changes the spec of every service that uses the object. These services
//! then get a rolling update that can be rolled back, just as for a new image.

use super::{DIGEST_SUFFIX_LEN, Diagnostics, Facts, LABEL_STACK, MAX_DATA_NAME_LEN, ServiceContext};
use crate::model::{Config, FileMount, Project, Secret};
use gantry_model::digest::Digest;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ConfigReference, FileTarget, LogDriver, SecretReference};
use std::collections::BTreeMap;

/// Label that holds the Compose key of a secret or config.
pub const LABEL_KEY: &str = "com.docker.compose.key";

/// Label that holds a file's relative path when a secret or config is sourced from a directory.
pub const LABEL_PATH: &str = "gantry.path";

/// Fields common to secret and config definitions.
struct Source<'a> {
    kind: &'a str,
    key: &'a str,
    name: &'a str,
    file: &'a str,
    /// Inline content, if the source is not a file.
    content: Option<&'a [u8]>,
    variable: &'a str,
    labels: &'a BTreeMap<String, String>,
    template_driver: &'a str,
}

/// Builds the specs of the project's non-external secrets.
pub fn secrets(project: &Project, facts: &Facts, notes: &mut Diagnostics) -> Vec<DataSpec> {
    let source = |(key, secret): (&'_ String, &'_ Secret)| -> Vec<DataSpec> {
        if secret.external {
            return Vec::new();
        }
        if !secret.driver.is_empty() {
            notes.refuse(format!("secrets.{key}.driver"), "secret drivers are not supported");
            return Vec::new();
        }
        let value = secret.value.0.as_ref().map(String::as_bytes);
        let source = Source {
            kind: "secrets",
            key,
            name: &secret.name,
            file: &secret.file,
            content: value,
            variable: &secret.environment,
            labels: &secret.labels,
            template_driver: &secret.template_driver,
        };
        source.into_specs(project, facts, notes)
    };
    // A secret that only builds use goes to the builder, and must not be stored in the cluster.
    let has = |mounts: &[FileMount], key: &String| mounts.iter().any(|mount| mount.source == *key);
    let is_for_builds = |key: &String| {
        let mut builds = project.services.values().filter_map(|service| service.build.as_ref());
        builds.any(|it| has(&it.secrets, key)) && !project.services.values().any(|it| has(&it.secrets, key))
    };
    project.secrets.iter().filter(|(key, _)| !is_for_builds(key)).flat_map(source).collect()
}

/// Builds the specs of the project's non-external configs.
pub fn configs(project: &Project, facts: &Facts, notes: &mut Diagnostics) -> Vec<DataSpec> {
    let source = |(key, config): (&'_ String, &'_ Config)| -> Vec<DataSpec> {
        if config.external {
            return Vec::new();
        }
        let source = Source {
            kind: "configs",
            key,
            name: &config.name,
            file: &config.file,
            content: config.file.is_empty().then_some(config.content.as_bytes()),
            variable: &config.environment,
            labels: &config.labels,
            template_driver: &config.template_driver,
        };
        source.into_specs(project, facts, notes)
    };
    project.configs.iter().flat_map(source).collect()
}

impl Source<'_> {
    /// Builds the spec of this secret or config. If the source is a directory, builds one spec per file.
    fn into_specs(self, project: &Project, facts: &Facts, notes: &mut Diagnostics) -> Vec<DataSpec> {
        let path = format!("{}.{}", self.kind, self.key);
        let files: Vec<(&str, &[u8])> = match (self.file, self.content) {
            ("", Some(content)) => vec![("", content)],
            ("", None) => {
                notes.refuse(path, format!("the variable {} is not set", self.variable));
                return Vec::new();
            }
            (file, _) => facts.files_at(file).map(|(below, file)| (below, file.content.as_slice())).collect(),
        };
        if files.is_empty() {
            notes.refuse(path.clone(), format!("{} cannot be read", self.file));
        }
        let longest = if self.kind == "secrets" { MAX_SECRET_SIZE } else { MAX_CONFIG_SIZE };
        let mut made = Vec::new();
        for (below, content) in files {
            if content.len() > longest {
                let (size, file) = (content.len(), if below.is_empty() { "it" } else { below });
                notes.refuse(
                    path.clone(),
                    format!("{file} is {size} bytes, which exceeds the limit of {longest} bytes"),
                );
                continue;
            }
            made.push(self.spec(below, content, project, facts));
        }
        made
    }

    fn spec(&self, below: &str, content: &[u8], project: &Project, facts: &Facts) -> DataSpec {
        // Managers reject empty data, so use a template that renders to an empty file.
        let (content, driver) =
            if content.is_empty() { (EMPTY, "golang") } else { (content, self.template_driver) };
        // Hash all immutable fields.
        let mut parts = vec![facts.key.as_bytes(), self.key.as_bytes(), driver.as_bytes(), content];
        parts.extend(Some(below.as_bytes()).filter(|below| !below.is_empty()));
        let hash: String =
            Digest::from_content(&parts.join(&0)).hex().chars().take(DIGEST_SUFFIX_LEN).collect();
        let mut labels = self.labels.clone();
        labels.insert(LABEL_STACK.to_owned(), project.name.clone());
        labels.insert(LABEL_KEY.to_owned(), self.key.to_owned());
        if !below.is_empty() {
            labels.insert(LABEL_PATH.to_owned(), below.to_owned());
        }
        let templating =
            (!driver.is_empty()).then(|| LogDriver { name: driver.to_owned(), ..LogDriver::default() });
        let name: String = self.name.chars().take(MAX_DATA_NAME_LEN - 1 - DIGEST_SUFFIX_LEN).collect();
        DataSpec {
            name: format!("{name}-{hash}"),
            labels,
            data: DataSpec::encoded(content),
            driver: None,
            templating,
        }
    }
}

/// Template that renders to an empty string.
const EMPTY: &[u8] = b"{{\"\"}}";
/// Size limits that managers enforce, in bytes.
const MAX_SECRET_SIZE: usize = 500 * 1024;
const MAX_CONFIG_SIZE: usize = 1000 * 1024;

/// Returns one entry for each source file of a secret or config mount. An entry contains the name of the
/// cluster object that holds the file, and the file's target in the container.
fn files(
    subject: &ServiceContext<'_>,
    mount: &FileMount,
    made: &[DataSpec],
    (name, path): (&str, &str),
    usual: String,
) -> Vec<(String, FileTarget)> {
    let target = if mount.target.is_empty() { usual } else { mount.target.clone() };
    let is = |spec: &&DataSpec| spec.labels.get(LABEL_KEY).is_some_and(|key| *key == mount.source);
    let file = |spec: &DataSpec| {
        let below = spec.labels.get(LABEL_PATH).map(|below| format!("/{below}")).unwrap_or_default();
        (
            spec.name.clone(),
            file_target(subject, mount, &format!("{path}{below}"), format!("{target}{below}")),
        )
    };
    let files: Vec<_> = made.iter().filter(is).map(file).collect();
    if !files.is_empty() {
        return files;
    }
    // External objects have no generated spec.
    vec![(name.to_owned(), file_target(subject, mount, "", target))]
}

/// Builds the path, owner and mode of a secret or config file in the container. If the mount does not set an
/// owner or mode, the source file's values are used, as with a bind mount. A private key therefore stays
/// private, and a script stays executable.
fn file_target(subject: &ServiceContext<'_>, mount: &FileMount, path: &str, target: String) -> FileTarget {
    let found = subject.facts.files.get(path);
    let or = |given: &String, found: Option<u32>| {
        if given.is_empty() { found.unwrap_or_default().to_string() } else { given.clone() }
    };
    FileTarget {
        name: target,
        uid: or(&mount.uid, found.map(|file| file.uid)),
        gid: or(&mount.gid, found.map(|file| file.gid)),
        mode: mount.mode.map(|mode| mode.0).or(found.map(|file| file.mode)).unwrap_or(0o444),
    }
}

/// Returns references to the secrets that a service mounts.
pub fn secret_references(subject: &ServiceContext<'_>, made: &[DataSpec]) -> Vec<SecretReference> {
    let references = |mount: &FileMount| {
        let secret = subject.project.secrets.get(&mount.source);
        let known =
            secret.map_or((mount.source.as_str(), ""), |secret| (secret.name.as_str(), secret.file.as_str()));
        let files = files(subject, mount, made, known, mount.source.clone());
        files.into_iter().map(|(secret_name, file)| SecretReference {
            file: Some(file),
            secret_name,
            ..SecretReference::default()
        })
    };
    subject.service.secrets.iter().flat_map(references).collect()
}

/// Returns references to the configs that a service mounts.
pub fn config_references(subject: &ServiceContext<'_>, made: &[DataSpec]) -> Vec<ConfigReference> {
    let references = |mount: &FileMount| {
        let config = subject.project.configs.get(&mount.source);
        let known =
            config.map_or((mount.source.as_str(), ""), |config| (config.name.as_str(), config.file.as_str()));
        let files = files(subject, mount, made, known, format!("/{}", mount.source));
        files.into_iter().map(|(config_name, file)| ConfigReference {
            file: Some(file),
            config_name,
            ..ConfigReference::default()
        })
    };
    subject.service.configs.iter().flat_map(references).collect()
}
