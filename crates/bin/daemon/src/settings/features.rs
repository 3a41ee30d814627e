//! The dockerd feature toggles (`--feature`, or `features` in `daemon.json`) that Gantry supports.

use super::{SettingsError, flag};

/// Feature toggles, all enabled by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Features {
    /// Whether containers can request Container Device Interface (CDI) devices.
    pub cdi: bool,
    /// Whether the daemon advertises BuildKit as the recommended builder.
    pub buildkit: bool,
}

impl Default for Features {
    fn default() -> Self {
        Self { cdi: true, buildkit: true }
    }
}

impl Features {
    /// Applies `NAME` or `NAME=BOOL`. Returns `false` if the feature is unknown.
    pub(super) fn apply(&mut self, feature: &str) -> Result<bool, SettingsError> {
        let (name, value) = feature.split_once('=').unwrap_or((feature, "true"));
        let switch = match name {
            "cdi" => &mut self.cdi,
            "buildkit" => &mut self.buildkit,
            _ => return Ok(false),
        };
        *switch = flag("features", value)?;
        Ok(true)
    }
}
