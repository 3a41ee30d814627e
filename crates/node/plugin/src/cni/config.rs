//! Network configuration files, and the requests derived from them (sections 1 and 3 of the specification).

use super::Outcome;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The supported versions of the specification, in ascending order.
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];

/// A network: a name and a chain of plugins with their settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkList {
    name: String,
    #[serde(rename = "cniVersion")]
    version: String,
    plugins: Vec<PluginConfig>,
}

/// One plugin's entry in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PluginConfig {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(flatten)]
    settings: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConfigFile {
    name: String,
    cni_version: String,
    cni_versions: Vec<String>,
    load_only_inlined_plugins: bool,
    plugins: Vec<PluginConfig>,
}

/// The reason why a configuration file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidConfig {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file is not the expected JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The network name or a plugin type is not a plain file name.
    #[error(
        "name {0:?} must start with a letter or digit and contain only letters, digits, '_', '.' and '-'"
    )]
    Name(String),
    /// None of the file's versions is supported.
    #[error("cniVersion {0:?} is not supported. Use a version from 0.3.0 to 1.1.0")]
    Version(String),
    /// The list is empty.
    #[error("the network has no plugins")]
    NoPlugins,
}

impl NetworkList {
    /// Returns the network's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether any plugin declares `capability`, such as `portMappings`.
    pub fn has_capability(&self, capability: &str) -> bool {
        self.plugins.iter().any(|plugin| plugin.has_capability(capability))
    }

    pub(super) fn plugins(&self) -> &[PluginConfig] {
        &self.plugins
    }

    /// `prevResult` on `DEL` was introduced in version 0.4.0.
    pub(super) fn passes_result_to_del(&self) -> bool {
        !self.version.starts_with("0.3.")
    }

    pub(super) fn load(path: &Path) -> Result<Self, InvalidConfig> {
        let ConfigFile { name, cni_version, cni_versions, load_only_inlined_plugins, mut plugins } =
            read(path)?;
        check_name(&name)?;
        let is_offered =
            |version: &&str| cni_version == *version || cni_versions.iter().any(|it| it == version);
        let version = VERSIONS.into_iter().rfind(is_offered);
        let version = version.ok_or(InvalidConfig::Version(cni_version))?.to_owned();
        if path.extension().is_some_and(|extension| extension == "conflist") {
            let dir = path.with_file_name(&name);
            if !load_only_inlined_plugins && dir.is_dir() {
                for file in files(&dir, &["conf"])? {
                    plugins.push(read(&file)?);
                }
            }
        } else {
            plugins = vec![read(path)?];
        }
        if plugins.is_empty() {
            return Err(InvalidConfig::NoPlugins);
        }
        plugins.iter().flat_map(PluginConfig::executables).try_for_each(check_name)?;
        Ok(Self { name, version, plugins })
    }

    /// Returns the JSON that `plugin` reads from its standard input.
    pub(super) fn request(
        &self,
        plugin: &PluginConfig,
        capabilities: &Map<String, Value>,
        previous: Option<&Outcome>,
    ) -> Value {
        let mut settings = plugin.settings.clone();
        settings.remove("capabilities");
        let mut request = Value::Object(settings);
        request["type"] = json!(plugin.kind);
        request["name"] = json!(self.name);
        request["cniVersion"] = json!(self.version);
        let mut declared = capabilities.clone();
        declared.retain(|name, _| plugin.has_capability(name));
        if !declared.is_empty() {
            request["runtimeConfig"] = Value::Object(declared);
        }
        if let Some(previous) = previous {
            request["prevResult"] = json!(previous);
        }
        request
    }
}

impl PluginConfig {
    /// Returns the names of the plugin and of the IPAM plugin that it delegates to.
    pub fn executables(&self) -> impl Iterator<Item = &str> {
        let ipam = self.settings.get("ipam").and_then(|ipam| ipam["type"].as_str());
        std::iter::once(self.kind.as_str()).chain(ipam.filter(|name| !name.is_empty()))
    }

    fn has_capability(&self, capability: &str) -> bool {
        self.settings.get("capabilities").is_some_and(|declared| declared[capability] == true)
    }
}

/// Lists the files in `dir` that have one of `extensions`, in lexical order. A missing directory is empty.
pub(super) fn files(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut paths = entries.map(|entry| entry.map(|it| it.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| {
        path.extension().is_some_and(|own| extensions.iter().any(|wanted| own == *wanted)) && path.is_file()
    });
    paths.sort();
    Ok(paths)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, InvalidConfig> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn check_name(name: &str) -> Result<(), InvalidConfig> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if is_valid { Ok(()) } else { Err(InvalidConfig::Name(name.to_owned())) }
}
