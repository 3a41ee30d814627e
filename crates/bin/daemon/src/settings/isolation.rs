//! What tasks can reserve on this node, and what keeps containers apart.

use super::{CGROUP_PARENT, Settings, SettingsError, bad, flag};
use crate::rootless;
use gantry_model::service::GenericResource;
use gantry_network::LinkRate;
use std::path::PathBuf;

/// These settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Isolation {
    /// Generic resources of this node.
    pub resources: Vec<GenericResource>,
    /// The link of which tasks can reserve parts.
    pub link_rate: Option<LinkRate>,
    /// Whose subordinate ids containers get: `default`, `user` or `user:group`.
    pub remap: Option<String>,
    /// Whether containers get labels, if the host has SELinux.
    pub selinux: bool,
    /// Whether an ordinary user runs the daemon.
    pub is_rootless: bool,
}

/// A folder by the XDG Base Directory Specification, which ignores relative paths.
pub(super) fn dir(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute())
}

fn runtime_dir() -> PathBuf {
    dir("XDG_RUNTIME_DIR")
        .unwrap_or_else(|| format!("/run/user/{}", rustix::process::geteuid().as_raw()).into())
}

impl Settings {
    /// The defaults for the user of this process.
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

    /// Where the API is served if no setting says it.
    pub(super) fn usual_socket(&self) -> PathBuf {
        if self.isolation.is_rootless { runtime_dir() } else { "/run".into() }.join("gantry.sock")
    }

    /// The folder of the keeper, if the daemon needs one.
    pub fn rootless(&self) -> Option<rootless::PauseDir> {
        self.isolation.is_rootless.then(|| rootless::PauseDir::new(&self.run_root))
    }

    /// Whether containers get cgroups. Root's usual place is closed to others.
    pub fn has_cgroups(&self) -> bool {
        !self.isolation.is_rootless || self.cgroup_parent != CGROUP_PARENT
    }
}

impl Isolation {
    /// Stores one setting. Returns false if the name is unknown here.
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
                        .ok_or_else(|| bad(name, value, "[LINK=]RATE from 1mbit on, such as 950mbit"))?,
                });
            }
            "selinux-enabled" => self.selinux = flag(name, value)?,
            "rootless" if self.is_rootless => {}
            "userns-remap" if self.is_rootless && !value.is_empty() => {
                return Err(bad(name, value, "nothing, because this daemon has no root"));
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
            return Err(bad(name, text, "one number or different names for each kind"));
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
