//! Add-ons: applications that were installed from a built-in template (docs/guides/addons.md).
//!
//! An add-on has no record of its own. Two labels on its main service have all that its template needs.

use gantry_model::backup::BackupCoverage;
use gantry_model::member::{MemberView, RecoverablePeriod};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label with the name of the template.
pub const LABEL_TEMPLATE: &str = "org.gantry.addon";
/// The label with the values of the parameters, as a JSON object.
pub const LABEL_PARAMETERS: &str = "org.gantry.addon.parameters";
/// The parameter that gives an add-on several members.
pub const HA: &str = "ha";
/// The parameter that turns backups on.
pub const BACKUP: &str = "backup";
/// The parameter with the size of each member's volume.
pub const SIZE: &str = "size";
/// The parameter with the database's own settings.
pub const SETTINGS: &str = "settings";
/// The parameter with the major version, on which the format of the data depends.
pub const VERSION: &str = "version";
/// The value among the parameters that names the previous version, until a change of the version is finished.
pub const PREVIOUS_VERSION: &str = "previous_version";

/// What a service can bind of an add-on. Each is a secret, and a key of the template's top-level `x-gantry`.
pub const PARTS: [&str; 3] = ["url", "user", "password"];

/// Returns the name of the secret with one of an add-on's [`PARTS`].
pub fn secret_name(addon: &str, part: &str) -> String {
    format!("{addon}_{part}")
}

/// An add-on, as returned by the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Addon {
    /// The name of the add-on and of its application.
    pub name: String,
    /// The name of the template.
    pub template: String,
    /// The team that owns it.
    pub team: String,
    /// The values of the template's parameters.
    pub parameters: BTreeMap<String, String>,
    /// The name of the main service.
    pub service: String,
    /// The image of the main service.
    pub image: String,
    /// The members of the main service.
    pub members: Vec<MemberView>,
    /// What the members report to be wrong.
    pub problems: Vec<String>,
    /// The services that bind the add-on.
    pub clients: Vec<AddonClient>,
    /// The state of the main service's backups.
    pub backup: Option<BackupCoverage>,
    /// The times to which the add-on can be restored, if it has an archive.
    pub recoverable: Option<RecoverablePeriod>,
}

impl Addon {
    /// Returns the value of a parameter. It is empty if the template has no such parameter.
    pub fn value(&self, parameter: &str) -> &str {
        self.parameters.get(parameter).map_or("", String::as_str)
    }

    /// Returns whether a boolean parameter is on.
    pub fn has(&self, parameter: &str) -> bool {
        self.value(parameter) == "true"
    }
}

/// A service that binds an add-on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct AddonClient {
    /// The name of the service. It is empty if the user may not read the service.
    pub service: String,
    /// Whether one of its containers has started before the add-on's URL last changed.
    pub is_outdated: bool,
}
