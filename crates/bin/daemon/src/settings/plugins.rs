//! Settings for plugin discovery, timeouts and authorization plugins.

use super::{SettingsError, number};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// The daemon's plugin settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PluginSettings {
    /// Authorization plugins, consulted in order for every request.
    pub authorization: Vec<String>,
    /// Directories searched for plugin sockets and spec files. If empty, the defaults are used.
    pub dirs: Vec<PathBuf>,
    /// Timeout for a plugin call, or `None` for the default.
    pub timeout: Option<Duration>,
}

impl PluginSettings {
    /// Applies one setting. Returns `false` if `name` is not a plugin setting.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "authorization-plugins" => self.authorization.push(value.to_owned()),
            "plugin-dirs" => self.dirs.push(value.into()),
            "plugin-timeout" => {
                let seconds: NonZeroU32 = number(name, value, "a positive whole number of seconds")?;
                self.timeout = Some(Duration::from_secs(seconds.get().into()));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
