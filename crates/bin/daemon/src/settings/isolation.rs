//! Settings for reservable node resources, container isolation and rootless mode.

use super::{CGROUP_PARENT, Settings, SettingsError, bad, flag};
use crate::rootless;
use gantry_model::service::GenericResource;
use gantry_network::LinkRate;
use std::path::PathBuf;

/// Resource reservation and container isolation settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Isolation {
    /// Generic resources that this node advertises.
    pub resources: Vec<GenericResource>,
    /// The network link and bandwidth available for reservation by tasks.
    pub link_rate: Option<LinkRate>,
    /// The account whose subordinate IDs are used for user namespace remapping. The value is `default`, a
    /// user name, or `user:group`.
    pub remap: Option<String>,
    /// Whether to apply SELinux labels to containers, if the host supports SELinux.
    pub selinux: bool,
    /// Whether the daemon runs as a non-root user.
    pub is_rootless: bool,
}

/// Returns the directory in an XDG environment variable. Relative paths are ignored, as the XDG Base
/// Directory Specification requires.
pub(super) fn dir(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute())
}

fn runtime_dir() -> PathBuf {
    dir("XDG_RUNTIME_DIR")
        .unwrap_or_else(|| format!("/run/user/{}", rustix::process::geteuid().as_raw()).into())
}

impl Settings {
    /// Returns the default settings for the current user.
    pub(super) fn of_this_user() -> Self {
        let mut settings = Self::default();
        if !rustix::process::geteuid().is_root() {
            let home = || std::env::home_dir().unwrap_or_default().join(".local/share");
            settings.data_root = dir("XDG_DATA_HOME").unwrap_or_else(home).join("gantry");
            settings.run_root = runtime_dir().join("gantry");
            settings.isolation.is_rootless = true;
            if let Some(delegated) = rootless::delegated_cgroup() {
                settings.cgroup_parent = format!("{delegated}/{CGROUP_PARENT}");
            }
        }
        settings
    }

    /// Returns the default API socket path.
    pub(super) fn usual_socket(&self) -> PathBuf {
        if self.isolation.is_rootless { runtime_dir() } else { "/run".into() }.join("gantry.sock")
    }

    /// Returns the pause process's directory if the daemon is rootless.
    pub fn rootless(&self) -> Option<rootless::PauseDir> {
        self.isolation.is_rootless.then(|| rootless::PauseDir::new(&self.run_root))
    }

    /// Returns whether the daemon creates cgroups for containers. A rootless daemon cannot write to the
    /// default parent cgroup, so a rootless daemon creates cgroups only if it has a different parent cgroup.
    pub fn has_cgroups(&self) -> bool {
        !self.isolation.is_rootless || self.cgroup_parent != CGROUP_PARENT
    }
}

impl Isolation {
    /// Applies one setting. Returns `false` if `name` is not a resource reservation or isolation setting.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "node-generic-resources" => value.split(',').try_for_each(|one| self.offer(name, one))?,
            "network-rate" => {
                let (link, rate) =
                    value.split_once('=').map_or((None, value), |(link, rate)| (Some(link.to_owned()), rate));
                let rate = gantry_model::rate::parse(rate).ok().filter(|rate| *rate >= 1_000_000);
                self.link_rate = Some(LinkRate {
                    link,
                    rate: rate
                        .ok_or_else(|| bad(name, value, "[LINK=]RATE of at least 1mbit, such as 950mbit"))?,
                });
            }
            "selinux-enabled" => self.selinux = flag(name, value)?,
            "rootless" if self.is_rootless => {}
            "userns-remap" if self.is_rootless && !value.is_empty() => {
                return Err(bad(
                    name,
                    value,
                    "an empty value, because user namespace remapping is not supported in rootless mode",
                ));
            }
            "userns-remap" => self.remap = (!value.is_empty()).then(|| value.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn offer(&mut self, name: &str, text: &str) -> Result<(), SettingsError> {
        let new = GenericResource::parse(text).ok_or_else(|| bad(name, text, "kind=number or kind=name"))?;
        let clashes = |old: &GenericResource| {
            old.kind() == new.kind() && (*old == new || old.name().is_none() || new.name().is_none())
        };
        if self.resources.iter().any(clashes) {
            return Err(bad(
                name,
                text,
                "each resource kind to have either a single count (such as gpu=2) or distinct names (such \
                 as gpu=a and gpu=b)",
            ));
        }
        self.resources.push(new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_one_number_or_different_names() {
        let offer = |text| Isolation::default().apply("node-generic-resources", text);
        assert!(offer("gpu=a,gpu=b,seat=2").unwrap());
        for bad in ["gpu", "=1", "gpu=-1", "gpu=a,gpu=a", "gpu=a,gpu=1", "seat=1,seat=2"] {
            assert!(offer(bad).is_err(), "{bad}");
        }
    }
}
