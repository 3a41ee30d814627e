//! Settings for Kubernetes' Container Runtime Interface and for CNI.

use super::value::{self, Expected, one_of};
use gantry_cri::CgroupDriver;
use gantry_plugin::cni::Cni;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The daemon's CRI and CNI settings.
#[derive(Debug, Clone, clap::Args)]
pub struct CriSettings {
    /// Serve Kubernetes' Container Runtime Interface on this socket [default for `gantry cri`:
    /// /run/gantry-cri.sock]
    #[arg(long, value_name = "PATH", help_heading = "Kubernetes and CNI (docs/guides/kubernetes.md)")]
    pub cri_socket: Option<String>,
    /// Loopback address on which the kubelet gets exec, attach and port-forward streams
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0", value_parser = loopback)]
    pub cri_stream_address: SocketAddr,
    /// Give the kubelet's cAdvisor the names of containers, at /var/run/crio/crio.sock if that is free
    #[arg(long, default_value = "true")]
    cri_cadvisor: bool,
    /// Cgroup driver for the kubelet [default: systemd if that is the init process]
    #[arg(long, value_name = "DRIVER")]
    #[arg(value_parser = one_of([("cgroupfs", CgroupDriver::Cgroupfs), ("systemd", CgroupDriver::Systemd)]))]
    cri_cgroup_driver: Option<CgroupDriver>,
    /// Directory with CNI network configurations
    #[arg(long, value_name = "DIR", default_value_os_t = Cni::default().config_dir)]
    cni_conf_dir: PathBuf,
    /// Directory with CNI plugins
    #[arg(long = "cni-bin-dir", value_name = "DIR", default_values_os_t = Cni::default().plugin_dirs)]
    cni_bin_dirs: Vec<PathBuf>,
    /// Timeout in seconds for each call of a CNI plugin
    #[arg(long, value_name = "SECONDS", default_value = "120", value_parser = value::seconds)]
    cni_timeout: Duration,
}

impl CriSettings {
    /// Returns where CNI networks and plugins are found.
    pub fn cni(&self) -> Cni {
        let (config_dir, plugin_dirs) = (self.cni_conf_dir.clone(), self.cni_bin_dirs.clone());
        Cni { config_dir, plugin_dirs, timeout: self.cni_timeout }
    }

    /// Returns the configuration of the CRI.
    pub fn config(&self) -> gantry_cri::Config {
        let socket = self.cri_socket.as_deref().unwrap_or("/run/gantry-cri.sock");
        gantry_cri::Config {
            socket: socket.strip_prefix("unix://").unwrap_or(socket).into(),
            stream_address: self.cri_stream_address,
            cadvisor: self.cri_cadvisor,
            cgroup_driver: self.cri_cgroup_driver.unwrap_or_else(default_cgroup_driver),
            cni: self.cni(),
        }
    }
}

/// The streams are not encrypted, and the kubelet is their only client.
fn loopback(value: &str) -> Result<SocketAddr, Expected> {
    let address = value.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or(Expected("a loopback address and a port"))
}

/// Selects systemd if it has booted the host (sd_booted(3)) and shares this process's PID namespace, without
/// which it could not move containers into their scopes.
fn default_cgroup_driver() -> CgroupDriver {
    let is_init = std::fs::read_to_string("/proc/1/comm").is_ok_and(|name| name == "systemd\n");
    let is_booted = std::path::Path::new("/run/systemd/system").is_dir();
    if is_init && is_booted { CgroupDriver::Systemd } else { CgroupDriver::Cgroupfs }
}
