//! Secrets and configs. They can't be changed in a cluster, so each content gets a name of its own. A service with a
//! new content is updated like one with a new image, and can return to the old one.

use super::{DIGEST_SUFFIX_LEN, Diagnostics, Facts, LABEL_STACK, MAX_DATA_NAME_LEN, ServiceContext};
use crate::model::{Config, FileMount, Project, Secret};
use gantry_model::digest::Digest;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ConfigReference, FileTarget, LogDriver, SecretReference};
use std::collections::BTreeMap;

/// The label with the key of a secret or config in its file.
const LABEL_KEY: &str = "com.docker.compose.key";

/// The label with the path of a file below the folder that is mounted.
pub const LABEL_PATH: &str = "gantry.path";

/// Where a content comes from.
struct Source<'a> {
    kind: &'a str,
    key: &'a str,
    name: &'a str,
    file: &'a str,
    /// The content itself, if it is not in a file.
    content: Option<&'a [u8]>,
    variable: &'a str,
    labels: &'a BTreeMap<String, String>,
    template_driver: &'a str,
}

/// The project's secrets.
pub fn secrets(project: &Project, facts: &Facts, notes: &mut Diagnostics) -> Vec<DataSpec> {
    let source = |(key, secret): (&'_ String, &'_ Secret)| -> Vec<DataSpec> {
        if secret.external {
            return Vec::new();
        }
        if !secret.driver.is_empty() {
            notes.refuse(format!("secrets.{key}.driver"), "there are no drivers for secrets");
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
    project.secrets.iter().flat_map(source).collect()
}

/// The project's configs.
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
    /// What the managers keep of it: one content, or one for each file of a folder.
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
            notes.refuse(path.clone(), format!("{} can't be read", self.file));
        }
        let longest = if self.kind == "secrets" { MAX_SECRET_SIZE } else { MAX_CONFIG_SIZE };
        let mut made = Vec::new();
        for (below, content) in files {
            if content.len() > longest {
                let (size, file) = (content.len(), if below.is_empty() { "it" } else { below });
                notes.refuse(path.clone(), format!("{file} has {size} bytes: up to {longest} are possible"));
                continue;
            }
            made.push(self.spec(below, content, project, facts));
        }
        made
    }

    fn spec(&self, below: &str, content: &[u8], project: &Project, facts: &Facts) -> DataSpec {
        // Managers keep nothing that is empty. This template becomes an empty file.
        let (content, driver) =
            if content.is_empty() { (EMPTY, "golang") } else { (content, self.template_driver) };
        // Everything that can't be changed later.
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

/// A template of nothing.
const EMPTY: &[u8] = b"{{\"\"}}";
/// The managers take no larger ones.
const MAX_SECRET_SIZE: usize = 500 * 1024;
const MAX_CONFIG_SIZE: usize = 1000 * 1024;

/// What a service gets of something that it mounts: names in the cluster, each with its place. A folder has several.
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
    // It is external.
    vec![(name.to_owned(), file_target(subject, mount, "", target))]
}

/// A file of the machine keeps its owner and permissions, as with a mount. Keys must not be readable by all, and scripts
/// are executable.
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

/// The secrets that a service mounts.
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

/// The configs that a service mounts.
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
