//! Settings for self-forming clusters, node pools, and cluster-wide upgrades and reboots.

use super::flags::{option, switch};
use super::{SettingsError, bad, flag};
use clap::Arg;
use gantry_executor::host_actions::HostCommands;
use gantry_model::duration;
use std::path::PathBuf;
use std::time::Duration;

/// Whoever records the traffic between nodes can test guesses of the secret offline.
const MIN_SECRET_LEN: usize = 32;

/// The settings with which nodes manage their own cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FleetSettings {
    /// The file with the secret of a self-forming cluster.
    pub secret_file: Option<PathBuf>,
    /// The addresses or DNS names of the machines that form the cluster.
    pub peers: Vec<String>,
    /// The number of managers with which the cluster forms.
    pub managers: Option<usize>,
    /// How long a manager may be down before an eligible worker replaces it.
    pub manager_replacement_delay: Duration,
    /// The directory with the operator's node pool providers.
    pub provider_dir: PathBuf,
    /// The commands for `gantry cluster upgrade` and `gantry cluster reboot`.
    pub commands: HostCommands,
    allow_cloud_metadata: Option<bool>,
}

impl Default for FleetSettings {
    fn default() -> Self {
        Self {
            secret_file: None,
            peers: Vec::new(),
            managers: None,
            manager_replacement_delay: Duration::from_mins(5),
            provider_dir: "/etc/gantry/providers".into(),
            commands: HostCommands::default(),
            allow_cloud_metadata: None,
        }
    }
}

pub(super) fn flags() -> Vec<Arg> {
    vec![
        option(
            "cluster-secret-file",
            "PATH",
            "Form or join a cluster with the machines that have this secret",
        ),
        option(
            "cluster-peer",
            "HOST",
            "IP address or DNS name of machines that form the cluster, repeatable",
        )
        .id("cluster-peers"),
        option("cluster-managers", "NUMBER", "Number of managers with which the cluster forms: 1, 3, 5 or 7"),
        switch(
            "allow-cloud-metadata",
            "Allow containers to reach the cloud's metadata service, which serves the user data [default: \
             true, or false with --cluster-secret-file]",
        ),
        option(
            "manager-replacement-delay",
            "DURATION",
            "How long a manager may be down before a worker with the label gantry.manager-eligible replaces \
             it [default: 5m]",
        ),
        option(
            "provider-dir",
            "DIR",
            "Directory with node pool providers (docs/guides/node-pools.md) [default: /etc/gantry/providers]",
        ),
        option(
            "upgrade-command",
            "COMMAND",
            "Shell command with which `gantry cluster upgrade` installs $GANTRY_PACKAGE and restarts the \
             daemon [default: apt-get or tar]",
        ),
        option(
            "reboot-command",
            "COMMAND",
            "Shell command for `gantry cluster reboot` [default: systemctl reboot]",
        ),
    ]
}

impl FleetSettings {
    /// Applies one setting. Returns `false` if `name` is not one of these settings.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        let expected = |what| bad(name, value, what);
        match name {
            "cluster-secret-file" => self.secret_file = Some(value.into()),
            "cluster-peers" if value.contains(':') && value.parse::<std::net::IpAddr>().is_err() => {
                return Err(expected("an IP address or a DNS name, without a port"));
            }
            "cluster-peers" => self.peers.push(value.to_owned()),
            "cluster-managers" => {
                let count = value.parse().ok().filter(|count| [1, 3, 5, 7].contains(count));
                self.managers = Some(count.ok_or_else(|| expected("1, 3, 5 or 7"))?);
            }
            "allow-cloud-metadata" => self.allow_cloud_metadata = Some(flag(name, value)?),
            "manager-replacement-delay" => {
                let delay =
                    duration::parse(value).ok().filter(|delay| *delay <= Duration::from_hours(24 * 366));
                self.manager_replacement_delay = delay.ok_or_else(|| expected("a duration such as 5m"))?;
            }
            "provider-dir" => self.provider_dir = value.into(),
            "upgrade-command" => self.commands.upgrade = Some(value.to_owned()),
            "reboot-command" => self.commands.reboot = Some(value.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns whether containers may reach the cloud's metadata service.
    pub fn allows_cloud_metadata(&self) -> bool {
        self.allow_cloud_metadata.unwrap_or(self.secret_file.is_none())
    }

    /// Reads the secret of a self-forming cluster. Returns `None` if none is configured.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, the secret is too short, or the other settings are missing.
    pub fn secret(&self) -> Result<Option<String>, SettingsError> {
        let path = match (&self.secret_file, &self.peers[..], self.managers) {
            (None, [], None) => return Ok(None),
            (Some(path), [_, ..], Some(_)) => path,
            _ => {
                return Err(SettingsError::Fleet(
                    "set cluster-secret-file, cluster-peers and cluster-managers together",
                ));
            }
        };
        if self.has_fixed_peers() && self.managers > Some(self.peers.len()) {
            return Err(SettingsError::Fleet(
                "cluster-peers must have at least as many addresses as cluster-managers",
            ));
        }
        let secret = std::fs::read_to_string(path).map_err(|source| SettingsError::ReadFile {
            what: "cluster secret",
            path: path.clone(),
            source,
        })?;
        if secret.trim().len() < MIN_SECRET_LEN {
            return Err(SettingsError::Fleet(
                "the cluster secret must have at least 32 characters. Generate one with `openssl rand -hex 32`",
            ));
        }
        Ok(Some(secret.trim().to_owned()))
    }

    /// Returns whether all machines have the same list of peers, because it has no DNS names.
    pub fn has_fixed_peers(&self) -> bool {
        self.peers.iter().all(|peer| peer.parse::<std::net::IpAddr>().is_ok())
    }
}
