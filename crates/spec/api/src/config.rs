//! A container's configuration in Docker's API: its shapes, and what they mean.
//!
//! [`spec`] reads them into the one type that engines understand, and [`shown`] writes that type for
//! inspections. Each part is read and written in one file.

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

/// Why a configuration is invalid: a sentence for the user.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0}")]
pub struct Invalid(pub String);

fn invalid(text: impl Into<String>) -> Invalid {
    Invalid(text.into())
}

/// The portable part of a container's specification (Docker API: `ContainerConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerConfig {
    /// Host name inside; empty: the short id.
    #[serde(deserialize_with = "nullable")]
    pub hostname: String,
    /// NIS domain name.
    #[serde(deserialize_with = "nullable")]
    pub domainname: String,
    /// `user[:group]`, by name or number.
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// The creating client attaches to stdin.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdin: bool,
    /// The creating client attaches to stdout.
    #[serde(deserialize_with = "nullable")]
    pub attach_stdout: bool,
    /// The creating client attaches to stderr.
    #[serde(deserialize_with = "nullable")]
    pub attach_stderr: bool,
    /// Ports that the image documents, `80/tcp`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub exposed_ports: BTreeMap<String, Empty>,
    /// Give the process a pseudo-terminal.
    #[serde(deserialize_with = "nullable")]
    pub tty: bool,
    /// Keep stdin open.
    #[serde(deserialize_with = "nullable")]
    pub open_stdin: bool,
    /// Close stdin when the first client that attached to it disconnects.
    #[serde(deserialize_with = "nullable")]
    pub stdin_once: bool,
    /// `KEY=value`; in a create request `KEY` alone removes the image's.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// Arguments; null means the image's.
    #[serde(deserialize_with = "one_or_many")]
    pub cmd: Option<Vec<String>>,
    /// Health check; null means the image's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// The image as the user named it.
    #[serde(deserialize_with = "nullable")]
    pub image: String,
    /// Mount points of anonymous volumes.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub volumes: BTreeMap<String, Empty>,
    /// Working directory.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// Executable and first arguments; null means the image's.
    #[serde(deserialize_with = "one_or_many")]
    pub entrypoint: Option<Vec<String>>,
    /// No network at all (superseded by network mode `none`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_disabled: Option<bool>,
    /// MAC address of the first endpoint (API before 1.44).
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub mac_address: String,
    /// Triggers for derived images.
    pub on_build: Option<Vec<String>>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// Signal that asks the process to end; null means SIGTERM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL; null means 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// Shell for the shell form.
    #[serde(deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub shell: Option<Vec<String>>,
}

/// The part of a container's specification that concerns this host (Docker API: `HostConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
pub struct HostConfig {
    /// `source:target[:options]`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub binds: Vec<String>,
    /// File to write the id into (only the client uses it).
    #[serde(rename = "ContainerIDFile", deserialize_with = "nullable")]
    pub container_id_file: String,
    /// Log driver.
    #[serde(deserialize_with = "nullable")]
    pub log_config: LogConfig,
    /// `default`, `bridge`, `host`, `none`, `container:ID`, or a network.
    #[serde(deserialize_with = "nullable")]
    pub network_mode: String,
    /// Published ports.
    #[serde(deserialize_with = "nullable")]
    pub port_bindings: PortMap,
    /// When it is started again.
    #[serde(deserialize_with = "nullable")]
    pub restart_policy: RestartPolicy,
    /// Remove it when it ends.
    #[serde(deserialize_with = "nullable")]
    pub auto_remove: bool,
    /// Driver of anonymous volumes.
    #[serde(deserialize_with = "nullable")]
    pub volume_driver: String,
    /// Containers whose volumes it takes, `ID[:ro]`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub volumes_from: Vec<String>,
    /// Rows and columns of the first terminal.
    #[serde(deserialize_with = "nullable")]
    pub console_size: [u16; 2],
    /// Annotations for the runtime.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Capabilities added.
    #[serde(deserialize_with = "one_or_many", serialize_with = "null_if_empty")]
    pub cap_add: Vec<String>,
    /// Capabilities dropped.
    #[serde(deserialize_with = "one_or_many", serialize_with = "null_if_empty")]
    pub cap_drop: Vec<String>,
    /// `private`, `host`, or empty.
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
    /// `name:address` for /etc/hosts.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub extra_hosts: Vec<String>,
    /// Additional groups.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub group_add: Vec<String>,
    /// `private`, `shareable`, `host`, `container:ID`, `none`.
    #[serde(deserialize_with = "nullable")]
    pub ipc_mode: String,
    /// Cgroup to run in (unused).
    #[serde(deserialize_with = "nullable")]
    pub cgroup: String,
    /// Legacy links.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub links: Vec<String>,
    /// -1000 to 1000.
    #[serde(deserialize_with = "nullable")]
    pub oom_score_adj: i32,
    /// `host`, `container:ID` or empty.
    #[serde(deserialize_with = "nullable")]
    pub pid_mode: String,
    /// All capabilities, all devices, no confinement.
    #[serde(deserialize_with = "nullable")]
    pub privileged: bool,
    /// Publish all exposed ports.
    #[serde(deserialize_with = "nullable")]
    pub publish_all_ports: bool,
    /// Root file system read-only.
    #[serde(deserialize_with = "nullable")]
    pub readonly_rootfs: bool,
    /// `no-new-privileges`, `seccomp=…`, `apparmor=…`, `label=…`.
    #[serde(deserialize_with = "nullable", serialize_with = "null_if_empty")]
    pub security_opt: Vec<String>,
    /// Storage driver options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Path → mount options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// `host` or empty.
    #[serde(rename = "UTSMode", deserialize_with = "nullable")]
    pub uts_mode: String,
    /// `host` or empty.
    #[serde(deserialize_with = "nullable")]
    pub userns_mode: String,
    /// Bytes of /dev/shm; 0: 64 MiB.
    #[serde(deserialize_with = "nullable")]
    pub shm_size: i64,
    /// Kernel parameters.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// OCI runtime by its configured name; empty: the default.
    #[serde(deserialize_with = "nullable")]
    pub runtime: String,
    /// Windows only.
    #[serde(deserialize_with = "nullable")]
    pub isolation: String,
    /// Limits of resources.
    #[serde(flatten, skip_deserializing)]
    pub resources: Resources,
    /// Mounts.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Paths hidden inside; null: the default list.
    pub masked_paths: Option<Vec<String>>,
    /// Paths read-only inside; null: the default list.
    pub readonly_paths: Option<Vec<String>>,
    /// Run an init that reaps zombies; null: the daemon's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
}

gantry_model::flatten_fields!(HostConfig: resources);

/// How a new container joins networks (Docker API: `NetworkingConfig`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkingConfig {
    /// Network name or id → settings.
    #[serde(deserialize_with = "nullable")]
    pub endpoints_config: BTreeMap<String, Option<EndpointSettings>>,
}

/// When a container is started again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestartPolicy {
    /// `""`/`no`, `always`, `unless-stopped`, `on-failure`.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// For `on-failure`; 0 means no limit.
    #[serde(deserialize_with = "nullable")]
    pub maximum_retry_count: i64,
}

/// One address on the host for a port of the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Hash, PartialOrd, Ord)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortBinding {
    /// Address on the host; empty: all.
    #[serde(deserialize_with = "nullable")]
    pub host_ip: String,
    /// Port or `from-to` range on the host; empty or 0: any free one.
    #[serde(deserialize_with = "nullable")]
    pub host_port: String,
}

/// Container port (`80/tcp`) → where it is published.
pub type PortMap = BTreeMap<String, Option<Vec<PortBinding>>>;

/// The log driver and its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogConfig {
    /// `json-file`, `local`, `none`; empty: the daemon's default.
    #[serde(deserialize_with = "nullable")]
    pub r#type: String,
    /// `max-size`, `max-file`, …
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
