//! Docker API container configuration types and their conversions.
//!
//! [`spec`] converts them to the engine's internal spec, and [`shown`] converts that spec back for `inspect`.
//! Each submodule implements both directions for one part of the configuration.

mod endpoint;
mod host;
mod mounts;
mod ports;
mod program;
mod security;
mod service;

pub use endpoint::{EndpointIpam, EndpointSettings, endpoint, endpoint_settings};
pub use host::{restart_policy, shown, spec};
pub use mounts::mount;
pub use program::{health, program};
pub use security::security_options;
pub use service::host_options;

use gantry_model::container::{Empty, HealthConfig, Mount, Resources, one_or_many};
use gantry_model::{null_if_empty, nullable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A configuration error with a user-facing message.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0}")]
pub struct Invalid(pub String);

fn invalid(text: impl Into<String>) -> Invalid {
    Invalid(text.into())
}

/// The host-independent part of a container's configuration (Docker API: `ContainerConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerConfig {
    /// Container hostname; empty means the short container ID.
    #[serde(deserialize_with = "nullable")]
    pub hostname: String,
    /// NIS domain name.
    #[serde(deserialize_with = "nullable")]
    pub domainname: String,
    /// User as `user[:group]`, by name or ID.
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// Whether the creating client attaches to stdin.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdin: bool,
    /// Whether the creating client attaches to stdout.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdout: bool,
    /// Whether the creating client attaches to stderr.
    #[serde(deserialize_with = "nullable")]
    pub attach_stderr: bool,
    /// Exposed ports, such as `80/tcp`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub exposed_ports: BTreeMap<String, Empty>,
    /// Whether to allocate a pseudo-terminal.
    #[serde(deserialize_with = "nullable")]
    pub tty: bool,
    /// Whether to keep stdin open.
    #[serde(deserialize_with = "nullable")]
    pub open_stdin: bool,
    /// Whether to close stdin when the first attached client disconnects.
    #[serde(deserialize_with = "nullable")]
    pub stdin_once: bool,
    /// Environment variables as `KEY=value`. If a create request lists a `KEY` without `=`, the container
    /// does not inherit that variable from the image.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// Command and arguments; null inherits them from the image.
    #[serde(deserialize_with = "one_or_many")]
    pub cmd: Option<Vec<String>>,
    /// Health check; null inherits it from the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// Image name as given by the user.
    #[serde(deserialize_with = "nullable")]
    pub image: String,
    /// Mount points of anonymous volumes.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub volumes: BTreeMap<String, Empty>,
    /// Working directory.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// Executable and leading arguments; null inherits them from the image.
    #[serde(deserialize_with = "one_or_many")]
    pub entrypoint: Option<Vec<String>>,
    /// Whether networking is disabled (superseded by network mode `none`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_disabled: Option<bool>,
    /// MAC address of the first endpoint (API before 1.44).
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub mac_address: String,
    /// `ONBUILD` triggers for derived images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_build: Option<Vec<String>>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Stop signal; null means SIGTERM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL; null means 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// Shell used to run shell-form commands.
    #[serde(deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub shell: Option<Vec<String>>,
}

/// The host-specific part of a container's configuration (Docker API: `HostConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
pub struct HostConfig {
    /// Bind mounts and volumes as `source:target[:options]`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub binds: Vec<String>,
    /// File to which the client writes the container ID. Not used by the daemon.
    #[serde(rename = "ContainerIDFile", deserialize_with = "nullable")]
    pub container_id_file: String,
    /// Log driver.
    #[serde(deserialize_with = "nullable")]
    pub log_config: LogConfig,
    /// Network mode: `default`, `bridge`, `host`, `none`, `container:ID` or a network name.
    #[serde(deserialize_with = "nullable")]
    pub network_mode: String,
    /// Published ports.
    #[serde(deserialize_with = "nullable")]
    pub port_bindings: PortMap,
    /// Policy for restarting the container after it exits.
    #[serde(deserialize_with = "nullable")]
    pub restart_policy: RestartPolicy,
    /// Whether to remove the container when it exits.
    #[serde(deserialize_with = "nullable")]
    pub auto_remove: bool,
    /// Driver of anonymous volumes.
    #[serde(deserialize_with = "nullable")]
    pub volume_driver: String,
    /// Containers whose volumes are inherited, as `ID[:ro]`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub volumes_from: Vec<String>,
    /// Initial terminal size as rows and columns.
    #[serde(deserialize_with = "nullable")]
    pub console_size: [u16; 2],
    /// Annotations for the runtime.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Capabilities to add to the default set.
    #[serde(deserialize_with = "one_or_many", serialize_with = "null_if_empty")]
    pub cap_add: Vec<String>,
    /// Capabilities to drop from the default set.
    #[serde(deserialize_with = "one_or_many", serialize_with = "null_if_empty")]
    pub cap_drop: Vec<String>,
    /// Cgroup namespace mode: `private`, `host` or empty.
    #[serde(deserialize_with = "nullable")]
    pub cgroupns_mode: String,
    /// DNS servers.
    #[serde(deserialize_with = "nullable")]
    pub dns: Vec<String>,
    /// DNS options.
    #[serde(deserialize_with = "nullable")]
    pub dns_options: Vec<String>,
    /// DNS search domains.
    #[serde(deserialize_with = "nullable")]
    pub dns_search: Vec<String>,
    /// Extra `/etc/hosts` entries as `name:address`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub extra_hosts: Vec<String>,
    /// Additional groups.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub group_add: Vec<String>,
    /// IPC namespace mode: `private`, `shareable`, `host`, `container:ID` or `none`.
    #[serde(deserialize_with = "nullable")]
    pub ipc_mode: String,
    /// Cgroup to run in (unused).
    #[serde(deserialize_with = "nullable")]
    pub cgroup: String,
    /// Legacy links.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub links: Vec<String>,
    /// OOM score adjustment, -1000 to 1000.
    #[serde(deserialize_with = "nullable")]
    pub oom_score_adj: i32,
    /// PID namespace mode: `host`, `container:ID` or empty.
    #[serde(deserialize_with = "nullable")]
    pub pid_mode: String,
    /// Whether the container runs unconfined, with all capabilities and devices.
    #[serde(deserialize_with = "nullable")]
    pub privileged: bool,
    /// Whether to publish all exposed ports.
    #[serde(deserialize_with = "nullable")]
    pub publish_all_ports: bool,
    /// Whether the root file system is read-only.
    #[serde(deserialize_with = "nullable")]
    pub readonly_rootfs: bool,
    /// Security options: `no-new-privileges`, `seccomp=…`, `apparmor=…` or `label=…`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub security_opt: Vec<String>,
    /// Storage driver options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Tmpfs mounts, as a map from container path to mount options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// UTS namespace mode: `host` or empty.
    #[serde(rename = "UTSMode", deserialize_with = "nullable")]
    pub uts_mode: String,
    /// User namespace mode: `host`, `private` (or `auto`), or empty for the default.
    #[serde(deserialize_with = "nullable")]
    pub userns_mode: String,
    /// Size of `/dev/shm` in bytes; 0 means 64 MiB.
    #[serde(deserialize_with = "nullable")]
    pub shm_size: i64,
    /// Kernel parameters.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Name of a configured OCI runtime; empty means the default.
    #[serde(deserialize_with = "nullable")]
    pub runtime: String,
    /// Isolation technology (Windows only).
    #[serde(deserialize_with = "nullable")]
    pub isolation: String,
    /// Resource limits and devices.
    #[serde(flatten, skip_deserializing)]
    pub resources: Resources,
    /// Mounts specified with `--mount`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Paths to mask in the container; null means the default set.
    pub masked_paths: Option<Vec<String>>,
    /// Paths to make read-only in the container; null means the default set.
    pub readonly_paths: Option<Vec<String>>,
    /// Whether to run an init process that reaps zombie processes. If the value is null, the daemon's default
    /// applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
}

gantry_model::flatten_fields!(HostConfig: resources);

/// Network attachments for a new container (Docker API: `NetworkingConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkingConfig {
    /// Endpoint settings, keyed by network name or ID.
    #[serde(deserialize_with = "nullable")]
    pub endpoints_config: BTreeMap<String, Option<EndpointSettings>>,
}

/// The policy for restarting a container after it exits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestartPolicy {
    /// Policy name: `no` (or empty), `always`, `unless-stopped` or `on-failure`.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Maximum number of restarts for `on-failure`; 0 means unlimited.
    #[serde(deserialize_with = "nullable")]
    pub maximum_retry_count: i64,
}

/// A host binding for a container port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Hash, PartialOrd, Ord)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortBinding {
    /// Host address; empty means all addresses.
    #[serde(deserialize_with = "nullable")]
    pub host_ip: String,
    /// Host port or `from-to` range; empty or 0 means any free port.
    #[serde(deserialize_with = "nullable")]
    pub host_port: String,
}

/// A map from container ports, such as `80/tcp`, to their host bindings.
pub type PortMap = BTreeMap<String, Option<Vec<PortBinding>>>;

/// The log driver and its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogConfig {
    /// Driver name, such as `json-file`, `local` or `none`; empty means the daemon's default.
    #[serde(deserialize_with = "nullable")]
    pub r#type: String,
    /// Driver options, such as `max-size` and `max-file`.
    #[serde(deserialize_with = "nullable")]
    pub config: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::json::{from_slice, from_slice_with_rest};

    #[test]
    fn nulls_of_go_clients_read_as_empty() {
        let config: ContainerConfig = serde_json::from_str(
            r#"{"Hostname":null,"Env":null,"Cmd":"ls","Volumes":null,"Labels":null,"New":1}"#,
        )
        .unwrap();
        assert_eq!(config.cmd, Some(vec!["ls".to_owned()]));
        let host: HostConfig = serde_json::from_str(
            r#"{"Binds":null,"Memory":42,"PidsLimit":null,"RestartPolicy":{"Name":"always"},"LogConfig":null,"ConsoleSize":[24,80]}"#,
        )
        .unwrap();
        assert_eq!(host.resources.memory, 42);
        assert_eq!(host.console_size, [24, 80]);
        assert_eq!(serde_json::to_value(&host).unwrap()["Memory"], 42);
    }

    #[test]
    fn fields_beside_those_of_another_struct_are_read_the_same_way() {
        let host: HostConfig = from_slice(
            br#"{"binds":["/a:/b"],"memory":7,"CPUShares":2,"ulimits":[{"name":"nofile","soft":1,"hard":2}]}"#,
        )
        .unwrap();
        assert_eq!((host.binds.len(), host.resources.memory, host.resources.cpu_shares), (1, 7, 2));
        assert_eq!(host.resources.ulimits[0].hard, 2);
        let written = serde_json::to_string(&host).unwrap();
        assert!(written.contains(r#""Memory":7"#) && !written.contains("resources"), "{written}");
        assert_eq!(serde_json::from_str::<HostConfig>(&written).unwrap(), host);
    }

    #[test]
    fn what_is_passed_over_is_told_if_it_says_something() {
        let text = br#"{"binds":["/a:/b"],"CpuPercent":5,"IOMaximumIOps":0,"Odd":{"a":[]},"Memory":7,
            "Mounts":[{"Type":"bind","Colour":"red","BindOptions":{"Propagation":"shared"}}],"Sysctls":{"a":"b"}}"#;
        let (_, rest) = from_slice_with_rest::<HostConfig>(text).unwrap();
        assert_eq!(rest, ["CpuPercent", "Mounts.Colour"]);
    }
}
