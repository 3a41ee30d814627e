//! Managed plugins, as far as clients read them.

use gantry_model::nullable;
use serde::{Deserialize, Serialize};

/// An installed plugin.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginSummary {
    /// Its ID.
    pub id: String,
    /// Its local name.
    pub name: String,
    /// Whether it runs.
    pub enabled: bool,
    /// Where it was pulled from.
    pub plugin_reference: String,
    /// Its `config.json`.
    pub config: PluginConfig,
}

/// The `config.json` of a plugin.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginConfig {
    /// Untrusted text.
    pub description: String,
}

/// A host privilege that a plugin asks for.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Privilege {
    /// The type, such as `network` or `mount`.
    pub name: String,
    /// An explanation.
    pub description: String,
    /// The resources, such as paths.
    #[serde(deserialize_with = "nullable")]
    pub value: Vec<String>,
}
