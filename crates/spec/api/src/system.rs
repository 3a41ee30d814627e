//! Response types for the version, info and disk usage endpoints.

use crate::container::ContainerSummary;
use crate::image::ImageSummary;
use crate::volume::VolumeInfo;
use gantry_model::nullable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Response of `GET /version`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VersionResponse {
    /// Product name.
    pub platform: PlatformName,
    /// Versions of the individual components.
    #[serde(deserialize_with = "nullable")]
    pub components: Vec<Component>,
    /// The compatible Docker release.
    pub version: String,
    /// Version of Gantry (Gantry extension).
    pub gantry_version: String,
    /// Highest supported API version.
    pub api_version: String,
    /// Lowest supported API version.
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    /// Git commit from which the daemon was built.
    pub git_commit: String,
    /// Compiler version. The field name is kept for Docker compatibility.
    pub go_version: String,
    /// Operating system: `linux`.
    pub os: String,
    /// CPU architecture, such as `amd64`.
    pub arch: String,
    /// Host kernel version.
    pub kernel_version: String,
    /// Whether experimental features are enabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub experimental: bool,
    /// Time at which the daemon was built.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub build_time: String,
}

/// Product name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlatformName {
    /// Display name of the product.
    pub name: String,
}

/// Version information for one component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Component {
    /// Component name.
    pub name: String,
    /// Component version.
    pub version: String,
    /// Additional key-value details.
    #[serde(deserialize_with = "nullable")]
    pub details: BTreeMap<String, String>,
}

/// Response of `GET /info`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InfoResponse {
    /// Unique ID of this daemon.
    #[serde(rename = "ID")]
    pub id: String,
    /// Total number of containers.
    pub containers: u64,
    /// Number of running containers.
    pub containers_running: u64,
    /// Number of paused containers.
    pub containers_paused: u64,
    /// Number of stopped containers.
    pub containers_stopped: u64,
    /// Number of images.
    pub images: u64,
    /// Storage driver.
    pub driver: String,
    /// Storage driver details as key-value pairs.
    #[serde(deserialize_with = "nullable")]
    pub driver_status: Vec<[String; 2]>,
    /// Legacy field, always null.
    pub system_status: Option<Vec<[String; 2]>>,
    /// Available plugins.
    #[serde(deserialize_with = "nullable")]
    pub plugins: PluginsInfo,
    /// Whether memory limits are supported.
    pub memory_limit: bool,
    /// Whether swap limits are supported.
    pub swap_limit: bool,
    /// Whether the CFS period can be set.
    #[serde(rename = "CpuCfsPeriod")]
    pub cpu_cfs_period: bool,
    /// Whether CFS quotas are supported.
    #[serde(rename = "CpuCfsQuota")]
    pub cpu_cfs_quota: bool,
    /// Whether CPU shares are supported.
    #[serde(rename = "CPUShares")]
    pub cpu_shares: bool,
    /// Whether cpusets are supported.
    #[serde(rename = "CPUSet")]
    pub cpu_set: bool,
    /// Whether PID limits are supported.
    pub pids_limit: bool,
    /// Whether IPv4 forwarding is enabled.
    #[serde(rename = "IPv4Forwarding")]
    pub ipv4_forwarding: bool,
    /// Whether debug logging is enabled.
    pub debug: bool,
    /// Number of file descriptors that the daemon has open.
    #[serde(rename = "NFd")]
    pub nfd: i64,
    /// Whether the OOM killer can be disabled.
    pub oom_kill_disable: bool,
    /// Number of daemon threads. The field name is kept for Docker compatibility.
    pub n_goroutines: i64,
    /// Current system time (RFC 3339).
    pub system_time: String,
    /// Default log driver.
    pub logging_driver: String,
    /// Cgroup driver, such as `cgroupfs`.
    pub cgroup_driver: String,
    /// Cgroup version: `1` or `2`.
    pub cgroup_version: String,
    /// Number of event listeners.
    pub n_events_listener: i64,
    /// Host kernel version.
    pub kernel_version: String,
    /// Name of the distribution.
    pub operating_system: String,
    /// Version of the distribution.
    #[serde(rename = "OSVersion")]
    pub os_version: String,
    /// Operating system type: `linux`.
    #[serde(rename = "OSType")]
    pub os_type: String,
    /// CPU architecture, such as `x86_64`.
    pub architecture: String,
    /// Docker Hub's address.
    pub index_server_address: String,
    /// Registry mirrors and insecure registries.
    pub registry_config: Option<RegistryConfig>,
    /// Number of CPUs.
    #[serde(rename = "NCPU")]
    pub ncpu: i64,
    /// Total memory in bytes.
    pub mem_total: i64,
    /// The generic resources that the node offers.
    pub generic_resources: Option<Vec<gantry_model::service::GenericResource>>,
    /// Data root directory.
    pub docker_root_dir: String,
    /// Proxy for HTTP requests.
    pub http_proxy: String,
    /// Proxy for HTTPS requests.
    pub https_proxy: String,
    /// Hosts that bypass the proxy.
    pub no_proxy: String,
    /// Hostname of the daemon's host.
    pub name: String,
    /// Labels of the daemon.
    #[serde(deserialize_with = "nullable")]
    pub labels: Vec<String>,
    /// Whether experimental features are enabled.
    pub experimental_build: bool,
    /// The compatible Docker release.
    pub server_version: String,
    /// Version of Gantry (Gantry extension).
    pub gantry_version: String,
    /// OCI runtimes.
    #[serde(deserialize_with = "nullable")]
    pub runtimes: BTreeMap<String, RuntimeInfo>,
    /// Name of the default OCI runtime.
    pub default_runtime: String,
    /// Cluster status (Docker API: `swarm.Info`, from `gantry_model`).
    pub swarm: crate::swarm::SwarmInfo,
    /// Always true, because containers keep running while the daemon is stopped.
    pub live_restore_enabled: bool,
    /// Default isolation technology. Always empty.
    pub isolation: String,
    /// Executable for `--init`.
    pub init_binary: String,
    /// Version reported for the containerd component.
    pub containerd_commit: Commit,
    /// Version reported for the OCI runtime.
    pub runc_commit: Commit,
    /// Version reported for the init executable.
    pub init_commit: Commit,
    /// Enabled security features, such as `name=seccomp,profile=builtin`.
    #[serde(deserialize_with = "nullable")]
    pub security_options: Vec<String>,
    /// Default address pools.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub default_address_pools: Vec<AddressPool>,
    /// Firewall backend (API 1.49 and later).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firewall_backend: Option<FirewallInfo>,
    /// Directories searched for CDI specs.
    #[serde(rename = "CDISpecDirs", deserialize_with = "nullable")]
    pub cdi_spec_dirs: Vec<String>,
    /// Devices defined by the CDI specs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub discovered_devices: Vec<DeviceInfo>,
    /// Whether bridged packets pass through iptables. Gantry does not depend on this, but clients before API
    /// 1.50 warn if the field is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bridge_nf_iptables: Option<bool>,
    /// Whether bridged IPv6 packets pass through ip6tables.
    #[serde(rename = "BridgeNfIp6tables", skip_serializing_if = "Option::is_none")]
    pub bridge_nf_ip6tables: Option<bool>,
    /// Warnings about problems and missing features on this host.
    #[serde(deserialize_with = "nullable")]
    pub warnings: Vec<String>,
    /// The kind of each entry of `warnings`, in the same order.
    #[serde(rename = "GantryWarningKinds", skip_serializing_if = "Vec::is_empty")]
    pub warning_kinds: Vec<WarningKind>,
}

/// The category of an `/info` warning, which `gantry doctor` uses to choose its advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarningKind {
    /// A daemon setting has no effect.
    IgnoredSetting,
    /// The disk that holds the data root is low on space.
    DiskSpace,
    /// The daemon is rootless and cannot use cgroups.
    NoCgroups,
    /// The signature policy cannot be read.
    SignaturePolicy,
    /// A CDI spec is invalid.
    DeviceSpec,
    /// A log receiver has stopped accepting messages.
    StalledLogs,
    /// Any other warning, including unrecognized kinds sent by a newer daemon.
    #[serde(other)]
    Other,
}

/// Available plugins, by type.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginsInfo {
    /// Volume drivers.
    #[serde(deserialize_with = "nullable")]
    pub volume: Vec<String>,
    /// Network drivers.
    #[serde(deserialize_with = "nullable")]
    pub network: Vec<String>,
    /// Authorization plugins.
    pub authorization: Option<Vec<String>>,
    /// Log drivers.
    #[serde(deserialize_with = "nullable")]
    pub log: Vec<String>,
}

/// The daemon's registry settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegistryConfig {
    /// Address ranges in which registries may use plain HTTP.
    #[serde(rename = "InsecureRegistryCIDRs", deserialize_with = "nullable")]
    pub insecure_registry_cidrs: Vec<String>,
    /// Per-registry settings, keyed by host.
    #[serde(deserialize_with = "nullable")]
    pub index_configs: BTreeMap<String, IndexInfo>,
    /// Mirrors of Docker Hub.
    pub mirrors: Option<Vec<String>>,
}

/// Settings for one registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IndexInfo {
    /// Registry host.
    pub name: String,
    /// Mirror URLs.
    #[serde(deserialize_with = "nullable")]
    pub mirrors: Vec<String>,
    /// Whether HTTPS is required.
    pub secure: bool,
    /// Whether this is Docker Hub.
    pub official: bool,
}

/// An OCI runtime.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuntimeInfo {
    /// Name or path of the runtime executable.
    pub path: String,
}

/// The version of a component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Commit {
    /// Commit or version.
    #[serde(rename = "ID")]
    pub id: String,
    /// Copy of `id` for API versions before 1.49.
    #[serde(rename = "Expected", skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
}

/// The daemon's firewall backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FirewallInfo {
    /// Backend name.
    pub driver: String,
}

/// An address pool that provides the subnets for new networks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AddressPool {
    /// Address range in CIDR notation.
    pub base: String,
    /// Prefix length of the allocated subnets.
    pub size: u8,
}

/// Response of `GET /system/df`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiskUsage {
    /// Total size of all image layers, in bytes.
    pub layers_size: i64,
    /// Disk usage per image.
    pub images: Option<Vec<ImageSummary>>,
    /// Disk usage per container.
    pub containers: Option<Vec<ContainerSummary>>,
    /// Disk usage per volume.
    pub volumes: Option<Vec<VolumeInfo>>,
    /// Build cache records.
    pub build_cache: Option<Vec<BuildCacheRecord>>,
}

/// A device available to containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceInfo {
    /// Discovery mechanism: `cdi`.
    pub source: String,
    /// Fully qualified device name, such as `nvidia.com/gpu=0`.
    #[serde(rename = "ID")]
    pub id: String,
}

/// A part of the build cache.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BuildCacheRecord {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// BuildKit's record type.
    pub r#type: String,
    /// The step that made it.
    pub description: String,
    /// Whether a build is using it.
    pub in_use: bool,
    /// Whether an image has its data too.
    pub shared: bool,
    /// In bytes.
    pub size: i64,
    /// In RFC 3339 format.
    pub created_at: String,
    /// In RFC 3339 format.
    pub last_used_at: String,
    /// How often it was used.
    pub usage_count: u64,
    /// The IDs of the records that it builds on.
    pub parents: Option<Vec<String>>,
}

/// The response of `POST /build/prune`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CachesPruned {
    /// The IDs of the removed records.
    pub caches_deleted: Option<Vec<String>>,
    /// In bytes.
    pub space_reclaimed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_has_dockers_keys() {
        let value = serde_json::to_value(InfoResponse::default()).unwrap();
        for key in [
            "ID",
            "NCPU",
            "NFd",
            "NGoroutines",
            "NEventsListener",
            "CPUShares",
            "CpuCfsQuota",
            "IPv4Forwarding",
            "OSType",
            "CgroupVersion",
            "CDISpecDirs",
            "DockerRootDir",
            "HttpProxy",
            "LiveRestoreEnabled",
            "RuncCommit",
        ] {
            assert!(value.get(key).is_some(), "{key}");
        }
        assert_eq!(value["Warnings"], serde_json::json!([]));
        assert!(value["Plugins"]["Authorization"].is_null());
    }
}
