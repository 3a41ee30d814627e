//! dockerd's switches (`--feature`, `features` in daemon.json) for what Gantry has, too.

use super::{SettingsError, flag};

/// All are on by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Features {
    /// Containers can get the devices that vendors describe.
    pub cdi: bool,
    /// Clients are advised to build with BuildKit's protocol.
    pub buildkit: bool,
}

impl Default for Features {
    fn default() -> Self {
        Self { cdi: true, buildkit: true }
    }
}

impl Features {
    /// Stores `NAME` or `NAME=BOOL`. Returns false if the name is unknown here.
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
