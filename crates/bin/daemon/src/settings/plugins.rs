//! Where plug-ins are found, how long they may take, and which of them decide about requests.

use super::{SettingsError, number};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// These settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PluginSettings {
    /// The plug-ins that decide about each request, in this order.
    pub authorization: Vec<String>,
    /// Folders with sockets and specification files of plug-ins; empty: the default ones.
    pub dirs: Vec<PathBuf>,
    /// The time limit of a call to a plug-in.
    pub timeout: Option<Duration>,
}

impl PluginSettings {
    /// Stores one setting. Returns false if it is none of these.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "authorization-plugins" => self.authorization.push(value.to_owned()),
            "plugin-dirs" => self.dirs.push(value.into()),
            "plugin-timeout" => {
                let seconds: NonZeroU32 = number(name, value, "a whole number of seconds from 1")?;
                self.timeout = Some(Duration::from_secs(seconds.get().into()));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
