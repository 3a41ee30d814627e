//! Settings for Kubernetes' Container Runtime Interface and for CNI.

use super::flags::{option, switch};
use super::{SettingsError, flag, number};
use clap::Arg;
use gantry_cri::CgroupDriver;
use gantry_plugin::cni::Cni;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// The socket of `gantry cri` if none is set.
const DEFAULT_SOCKET: &str = "/run/gantry-cri.sock";

/// The daemon's CRI and CNI settings. `None` and empty lists select the defaults.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CriSettings {
    /// Path of the CRI's socket. Without it, `gantry daemon` does not serve the CRI.
    pub socket: Option<PathBuf>,
    pub(crate) stream_address: Option<SocketAddr>,
    cadvisor: Option<bool>,
    cgroup_driver: Option<CgroupDriver>,
    config_dir: Option<PathBuf>,
    plugin_dirs: Vec<PathBuf>,
    timeout: Option<Duration>,
}

pub(super) fn flags() -> Vec<Arg> {
    vec![
        option(
            "cri-socket",
            "PATH",
            "Serve Kubernetes' Container Runtime Interface on this socket [default for `gantry cri`: /run/gantry-cri.sock]",
        ),
        option(
            "cri-stream-address",
            "IP:PORT",
            "Loopback address on which the kubelet gets exec, attach and port-forward streams [default: 127.0.0.1:0]",
        ),
        switch(
            "cri-cadvisor",
            "Give the kubelet's cAdvisor the names of containers, at /var/run/crio/crio.sock if that is free [default: true]",
        ),
        option(
            "cri-cgroup-driver",
            "DRIVER",
            "Cgroup driver for the kubelet: cgroupfs or systemd [default: systemd if that is the init process]",
        ),
        option("cni-conf-dir", "DIR", "Directory with CNI network configurations [default: /etc/cni/net.d]"),
        option(
            "cni-bin-dir",
            "DIR",
            "Directory with CNI plugins, repeatable [default: /opt/cni/bin, /usr/lib/cni]",
        )
        .id("cni-bin-dirs"),
        option("cni-timeout", "SECONDS", "Timeout in seconds for each call of a CNI plugin [default: 120]"),
    ]
}

impl CriSettings {
    /// Applies one setting. Returns `false` if `name` is not a CRI or CNI setting.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "cri-socket" => self.socket = Some(value.strip_prefix("unix://").unwrap_or(value).into()),
            "cri-stream-address" => {
                // The streams are not encrypted, and the kubelet is their only client.
                let address = value.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
                self.stream_address =
                    Some(address.ok_or_else(|| super::bad(name, value, "a loopback address and a port"))?);
            }
            "cri-cadvisor" => self.cadvisor = Some(flag(name, value)?),
            "cri-cgroup-driver" => {
                self.cgroup_driver = Some(match value {
                    "cgroupfs" => CgroupDriver::Cgroupfs,
                    "systemd" => CgroupDriver::Systemd,
                    _ => return Err(super::bad(name, value, "cgroupfs or systemd")),
                });
            }
            "cni-conf-dir" => self.config_dir = Some(value.into()),
            "cni-bin-dirs" => self.plugin_dirs.push(value.into()),
            "cni-timeout" => {
                let seconds: NonZeroU32 = number(name, value, "a positive whole number of seconds")?;
                self.timeout = Some(Duration::from_secs(seconds.get().into()));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns where CNI networks and plugins are found.
    pub fn cni(&self) -> Cni {
        let default = Cni::default();
        Cni {
            config_dir: self.config_dir.clone().unwrap_or(default.config_dir),
            plugin_dirs: if self.plugin_dirs.is_empty() {
                default.plugin_dirs
            } else {
                self.plugin_dirs.clone()
            },
            timeout: self.timeout.unwrap_or(default.timeout),
        }
    }

    /// Returns the configuration of the CRI.
    pub fn config(&self) -> gantry_cri::Config {
        gantry_cri::Config {
            socket: self.socket.clone().unwrap_or_else(|| DEFAULT_SOCKET.into()),
            stream_address: self.stream_address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into()),
            cadvisor: self.cadvisor.unwrap_or(true),
            cgroup_driver: self.cgroup_driver.unwrap_or_else(default_cgroup_driver),
            cni: self.cni(),
        }
    }
}

/// Selects systemd if it has booted the host (sd_booted(3)) and shares this process's PID namespace, without
/// which it could not move containers into their scopes.
fn default_cgroup_driver() -> CgroupDriver {
    let is_init = std::fs::read_to_string("/proc/1/comm").is_ok_and(|name| name == "systemd\n");
    let is_booted = std::path::Path::new("/run/systemd/system").is_dir();
    if is_init && is_booted { CgroupDriver::Systemd } else { CgroupDriver::Cgroupfs }
}
