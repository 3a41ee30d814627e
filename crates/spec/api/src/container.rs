//! Request and response types for the container endpoints.

use crate::config::{ContainerConfig, EndpointSettings, HostConfig, NetworkingConfig, PortBinding};
pub use gantry_model::container::MountPoint;
use gantry_model::nullable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body of `POST /containers/create`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct CreateBody {
    /// Host-independent configuration, flattened into the body.
    #[serde(flatten, skip_deserializing)]
    pub config: ContainerConfig,
    /// Host-specific configuration.
    #[serde(rename = "HostConfig", deserialize_with = "nullable")]
    pub host_config: HostConfig,
    /// Networks to join.
    #[serde(rename = "NetworkingConfig", deserialize_with = "nullable")]
    pub networking_config: NetworkingConfig,
}

gantry_model::flatten_fields!(CreateBody: config);

/// Response of `POST /containers/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CreateResponse {
    /// Full container ID.
    pub id: String,
    /// Warnings about ignored or risky settings.
    #[serde(deserialize_with = "nullable")]
    pub warnings: Vec<String>,
}

/// A response that contains only an ID, such as that of `POST /commit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IdResponse {
    /// ID of the created object.
    pub id: String,
}

/// Response of `POST /containers/{id}/update`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WarningsResponse {
    /// Warnings about ignored or risky settings.
    #[serde(deserialize_with = "nullable")]
    pub warnings: Vec<String>,
}

/// An entry in the response of `GET /containers/json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSummary {
    /// Full container ID.
    pub id: String,
    /// Names with their leading `/`.
    #[serde(deserialize_with = "nullable")]
    pub names: Vec<String>,
    /// Image name as given by the user.
    pub image: String,
    /// Image ID.
    #[serde(rename = "ImageID")]
    pub image_id: String,
    /// Command line.
    pub command: String,
    /// Creation time as a Unix timestamp in seconds.
    pub created: i64,
    /// Exposed and published ports.
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<Port>,
    /// Size of the writable layer in bytes.
    #[serde(rename = "SizeRw", skip_serializing_if = "Option::is_none")]
    pub size_rw: Option<i64>,
    /// Size of the root file system in bytes, including the image.
    #[serde(rename = "SizeRootFs", skip_serializing_if = "Option::is_none")]
    pub size_root_fs: Option<i64>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Container state, such as `running`.
    pub state: String,
    /// Human-readable status, such as `Up 3 minutes (healthy)`.
    pub status: String,
    /// Health check status (API 1.52 and later).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthSummary>,
    /// Summary of the host configuration.
    #[serde(deserialize_with = "nullable")]
    pub host_config: SummaryHostConfig,
    /// Attached networks.
    #[serde(deserialize_with = "nullable")]
    pub network_settings: SummaryNetworks,
    /// The container's mounts.
    #[serde(deserialize_with = "nullable")]
    pub mounts: Vec<MountPoint>,
}

/// The health check status included in container lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthSummary {
    /// Health state: `none`, `starting`, `healthy` or `unhealthy`.
    pub status: String,
    /// Number of consecutive failed checks.
    pub failing_streak: i64,
}

/// The subset of the host configuration included in container lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SummaryHostConfig {
    /// Network mode.
    pub network_mode: String,
    /// Annotations for the runtime.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The network settings included in container lists.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SummaryNetworks {
    /// Endpoints, keyed by network name.
    #[serde(deserialize_with = "nullable")]
    pub networks: BTreeMap<String, EndpointSettings>,
}

/// A port mapping in a container list.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Port {
    /// Address on the host.
    #[serde(rename = "IP", skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// Container port.
    pub private_port: u16,
    /// Port on the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_port: Option<u16>,
    /// Protocol: `tcp`, `udp` or `sctp`.
    pub r#type: String,
}

/// Response of `GET /containers/{id}/json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerInspect {
    /// Full container ID.
    pub id: String,
    /// Creation time (RFC 3339).
    pub created: String,
    /// Executable of the main process.
    pub path: String,
    /// Arguments of the main process.
    #[serde(deserialize_with = "nullable")]
    pub args: Vec<String>,
    /// Runtime state.
    #[serde(deserialize_with = "nullable")]
    pub state: ContainerState,
    /// Image ID.
    pub image: String,
    /// File mounted at /etc/resolv.conf.
    pub resolv_conf_path: String,
    /// File mounted at /etc/hostname.
    pub hostname_path: String,
    /// File mounted at /etc/hosts.
    pub hosts_path: String,
    /// Path of the log file on the host.
    pub log_path: String,
    /// Name with its leading `/`.
    pub name: String,
    /// Number of times that the restart policy has restarted the container.
    pub restart_count: i64,
    /// Storage driver.
    pub driver: String,
    /// Operating system: `linux`.
    pub platform: String,
    /// SELinux label of mounts.
    pub mount_label: String,
    /// SELinux label of the process.
    pub process_label: String,
    /// AppArmor profile.
    pub app_armor_profile: String,
    /// IDs of running exec instances.
    #[serde(rename = "ExecIDs")]
    pub exec_ids: Option<Vec<String>>,
    /// Host-specific configuration.
    #[serde(deserialize_with = "nullable")]
    pub host_config: HostConfig,
    /// Storage driver details for the root file system.
    #[serde(deserialize_with = "nullable")]
    pub graph_driver: GraphDriver,
    /// Size of the writable layer in bytes, if requested.
    #[serde(rename = "SizeRw", skip_serializing_if = "Option::is_none")]
    pub size_rw: Option<i64>,
    /// If the client requested sizes, the total size of the root file system in bytes. The total includes the
    /// image's layers.
    #[serde(rename = "SizeRootFs", skip_serializing_if = "Option::is_none")]
    pub size_root_fs: Option<i64>,
    /// The container's mounts.
    #[serde(deserialize_with = "nullable")]
    pub mounts: Vec<MountPoint>,
    /// Host-independent configuration.
    #[serde(deserialize_with = "nullable")]
    pub config: ContainerConfig,
    /// Attached networks and published ports.
    #[serde(deserialize_with = "nullable")]
    pub network_settings: NetworkSettings,
}

/// A container's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerState {
    /// State name, such as `running`.
    pub status: String,
    /// Whether the container is running. Also true while it is paused or restarting.
    pub running: bool,
    /// Whether the container is paused.
    pub paused: bool,
    /// Whether the container has exited and is waiting to be restarted.
    pub restarting: bool,
    /// Whether a process was killed because memory ran out.
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    /// Whether an attempt to remove the container failed.
    pub dead: bool,
    /// Host PID of the main process; 0 if it is not running.
    pub pid: i64,
    /// Last exit code.
    pub exit_code: i64,
    /// Error message, if the container failed to start.
    pub error: String,
    /// Time of the last start (RFC 3339).
    pub started_at: String,
    /// Time of the last exit (RFC 3339).
    pub finished_at: String,
    /// Health status, if the container has a health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
}

/// Health of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Health {
    /// Health state: `starting`, `healthy` or `unhealthy`.
    pub status: String,
    /// Number of consecutive failed checks.
    pub failing_streak: i64,
    /// Results of the last five checks.
    #[serde(deserialize_with = "nullable")]
    pub log: Vec<HealthResult>,
}

/// The result of one health check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthResult {
    /// Start time (RFC 3339).
    pub start: String,
    /// End time (RFC 3339).
    pub end: String,
    /// Exit code: 0 if healthy, 1 if unhealthy, -1 if the check could not run.
    pub exit_code: i64,
    /// Output of the check, possibly truncated.
    pub output: String,
}

/// Storage driver details for a root file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GraphDriver {
    /// Driver-specific paths, such as `LowerDir`.
    pub data: Option<BTreeMap<String, String>>,
    /// Storage driver.
    pub name: String,
}

/// A container's network settings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSettings {
    /// Network sandbox ID.
    #[serde(rename = "SandboxID")]
    pub sandbox_id: String,
    /// Path of the network namespace.
    pub sandbox_key: String,
    /// Active host bindings, keyed by container port.
    #[serde(deserialize_with = "nullable")]
    pub ports: BTreeMap<String, Option<Vec<PortBinding>>>,
    /// Fields that are present only before API 1.52.
    #[serde(flatten, skip_deserializing)]
    pub legacy: Option<LegacyNetworkSettings>,
    /// Endpoints, keyed by network name.
    #[serde(deserialize_with = "nullable")]
    pub networks: BTreeMap<String, EndpointSettings>,
}

/// The network settings that API 1.52 removed. Most of them repeat the endpoint on the default bridge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LegacyNetworkSettings {
    /// Legacy field, always empty.
    pub bridge: String,
    /// Legacy field, always false.
    pub hairpin_mode: bool,
    /// Legacy field, always empty.
    #[serde(rename = "LinkLocalIPv6Address")]
    pub link_local_ipv6_address: String,
    /// Legacy field, always 0.
    #[serde(rename = "LinkLocalIPv6PrefixLen")]
    pub link_local_ipv6_prefix_len: u8,
    /// Legacy field, always null.
    #[serde(rename = "SecondaryIPAddresses")]
    pub secondary_ip_addresses: Option<Vec<String>>,
    /// Legacy field, always null.
    #[serde(rename = "SecondaryIPv6Addresses")]
    pub secondary_ipv6_addresses: Option<Vec<String>>,
    /// Endpoint ID on the default bridge.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// IPv4 gateway on the default bridge.
    pub gateway: String,
    /// IPv6 address on the default bridge.
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
    /// IPv6 prefix length on the default bridge.
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub global_ipv6_prefix_len: u8,
    /// IPv4 address on the default bridge.
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    /// IPv4 prefix length on the default bridge.
    #[serde(rename = "IPPrefixLen")]
    pub ip_prefix_len: u8,
    /// IPv6 gateway on the default bridge.
    #[serde(rename = "IPv6Gateway")]
    pub ipv6_gateway: String,
    /// MAC address on the default bridge.
    pub mac_address: String,
}

/// Response of `POST /containers/{id}/wait`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WaitResponse {
    /// Exit code.
    pub status_code: i64,
    /// Error details, if the wait failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<WaitError>,
}

/// An error that occurred while waiting for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WaitError {
    /// Error message.
    pub message: String,
}

/// Response of `GET /containers/{id}/top`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TopResponse {
    /// One row per process, with values in the order of `titles`.
    #[serde(deserialize_with = "nullable")]
    pub processes: Vec<Vec<String>>,
    /// Column headers.
    #[serde(deserialize_with = "nullable")]
    pub titles: Vec<String>,
}

/// One entry of `GET /containers/{id}/changes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FilesystemChange {
    /// Change type: 0 for modified, 1 for added, 2 for deleted.
    pub kind: u8,
    /// Absolute path inside the container.
    pub path: String,
}

/// The decoded `X-Docker-Container-Path-Stat` header of the archive endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PathStat {
    /// Base name of the path.
    pub name: String,
    /// Size in bytes.
    pub size: i64,
    /// File mode as Go `os.FileMode` bits, which differ from `st_mode`.
    pub mode: u32,
    /// Modification time (RFC 3339).
    pub mtime: String,
    /// Target of a symbolic link.
    #[serde(rename = "linkTarget")]
    pub link_target: String,
}

/// Response of `POST /containers/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainersPruned {
    /// IDs of the removed containers; null if there were none.
    pub containers_deleted: Option<Vec<String>>,
    /// Disk space reclaimed, in bytes.
    pub space_reclaimed: u64,
}

/// Body of `POST /networks/{id}/connect` and `/disconnect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConnectBody {
    /// Container name or ID.
    pub container: String,
    /// Endpoint settings (connect only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_config: Option<EndpointSettings>,
    /// Whether to disconnect even if the container no longer exists.
    #[serde(deserialize_with = "nullable")]
    pub force: bool,
}

/// The body of a container update. A limit of zero is left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct UpdateBody {
    /// The limits.
    #[serde(flatten, skip_deserializing)]
    pub resources: gantry_model::container::Resources,
    /// The new restart policy.
    #[serde(rename = "RestartPolicy")]
    pub restart_policy: Option<crate::config::RestartPolicy>,
    /// The stop timeout in seconds. A negative value means that the container is never killed.
    #[serde(rename = "GantryStopTimeout")]
    pub stop_timeout: Option<i64>,
}

gantry_model::flatten_fields!(UpdateBody: resources);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_create_body_keeps_its_three_parts() {
        let body: CreateBody = serde_json::from_str(
            r#"{"Image":"busybox","Cmd":["sh"],"Env":null,"HostConfig":{"Memory":7,"Binds":null},"NetworkingConfig":{"EndpointsConfig":{"n":null}},"Future":{"x":1}}"#,
        )
        .unwrap();
        assert_eq!(body.config.image, "busybox");
        assert_eq!(body.host_config.resources.memory, 7);
        assert!(body.networking_config.endpoints_config.contains_key("n"));
    }

    #[test]
    fn an_inspection_has_dockers_keys() {
        let value = serde_json::to_value(ContainerInspect::default()).unwrap();
        for key in [
            "Id",
            "Created",
            "Path",
            "Args",
            "State",
            "Image",
            "ExecIDs",
            "AppArmorProfile",
            "GraphDriver",
            "Mounts",
        ] {
            assert!(value.get(key).is_some(), "{key}");
        }
        assert!(value["ExecIDs"].is_null());
        assert_eq!(value["State"]["OOMKilled"], false);
        assert!(value["State"].get("Health").is_none());
        assert!(value["NetworkSettings"]["SecondaryIPAddresses"].is_null());
        assert_eq!(value["GraphDriver"], serde_json::json!({"Data": null, "Name": ""}));
    }
}
