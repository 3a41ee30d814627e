//! The files that are stored with a release.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a release was made from. The client supplies it, and the cluster only stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReleaseFiles {
    /// A Compose file that reproduces the release, if the project can be written as a single file.
    pub compose: Option<ComposeFile>,
    /// The end of the output of the release's image builds; empty if nothing was built.
    pub build_log: String,
}

impl ReleaseFiles {
    /// Returns whether there is neither a Compose file nor a build log.
    pub fn is_empty(&self) -> bool {
        self.compose.is_none() && self.build_log.is_empty()
    }
}

/// A Compose file that needs no other file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ComposeFile {
    /// The YAML text.
    pub text: String,
    /// The variables for interpolation. A stored file omits those that only provide the value of a secret.
    pub variables: BTreeMap<String, String>,
    /// The names of the deployed secrets, by key. A secret whose variable is unset keeps this object.
    pub secrets: BTreeMap<String, String>,
}
