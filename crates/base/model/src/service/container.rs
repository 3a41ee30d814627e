//! The container specification of a service's task.

use super::{Hooks, HostOptions, PullPolicy};
use crate::container::{Empty, HealthConfig, Mount, Ulimit};
use crate::id::{ConfigId, SecretId};
use crate::nullable;
use crate::pull_auth::PullAuth;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The container of a task.
// Large parts that few services have are boxed: a manager may hold a hundred thousand of these.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSpec {
    /// Image reference, preferably with a digest.
    pub image: String,
    /// Labels of the container.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Entrypoint.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Arguments.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Host name, which may be a template.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Environment.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Working directory.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub dir: String,
    /// User.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Additional groups.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Security options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub privileges: Option<Box<Privileges>>,
    /// Whether it gets a pseudo-terminal.
    #[serde(rename = "TTY", deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Whether stdin stays open.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub open_stdin: bool,
    /// Whether the root file system is read-only.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Mounts.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Stop signal.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// Time between stop signal and SIGKILL in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_grace_period: Option<i64>,
    /// Health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// Lines for /etc/hosts, in the form `address name…`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// DNS settings.
    #[serde(rename = "DNSConfig", skip_serializing_if = "Option::is_none")]
    pub dns_config: Option<DnsConfig>,
    /// Secrets.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretReference>,
    /// Configs.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<ConfigReference>,
    /// Only `default`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub isolation: String,
    /// Whether to run an init process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// Kernel parameters.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Additional capabilities.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub capability_add: Vec<String>,
    /// Removed capabilities.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub capability_drop: Vec<String>,
    /// Ulimits of processes.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ulimits: Vec<Ulimit>,
    /// Adjustment for the OOM killer, -1000 to 1000.
    #[serde(deserialize_with = "nullable")]
    pub oom_score_adj: i32,
    /// Credentials for the pull: base64 of the `X-Registry-Auth` JSON. The API never shows them.
    #[serde(rename = "GantryPullAuth", skip_serializing_if = "Option::is_none")]
    pub pull_auth: Option<PullAuth>,
    /// When nodes pull the image (only in Gantry).
    #[serde(
        rename = "GantryPullPolicy",
        with = "crate::empty_as_none",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "crate::empty_as_none::OrEmpty<PullPolicy>")]
    pub pull_policy: Option<PullPolicy>,
    /// The id of the image. A name may lead to another image later, and an image that was built here is in no registry
    /// (only in Gantry).
    #[serde(
        rename = "GantryImageID",
        deserialize_with = "nullable",
        skip_serializing_if = "String::is_empty"
    )]
    pub image_id: String,
    /// The name of the container of the newest task on a node; empty means the task's name (only in Gantry).
    #[serde(
        rename = "GantryContainerName",
        deserialize_with = "nullable",
        skip_serializing_if = "String::is_empty"
    )]
    pub container_name: String,
    /// Without a health check, it counts as running when its program listens on these TCP ports, so that no
    /// request comes too early (only in Gantry).
    #[serde(
        rename = "GantryReadyPorts",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub ready_ports: Vec<u16>,
    /// What Docker's services can't do (only in Gantry).
    #[serde(rename = "GantryHostConfig", skip_serializing_if = "Option::is_none")]
    pub host: Option<Box<HostOptions>>,
    /// Programs that run in the container after its start and before its end (only in Gantry).
    #[serde(rename = "GantryHooks", skip_serializing_if = "Option::is_none")]
    pub hooks: Option<Hooks>,
}

impl ContainerSpec {
    /// The names or ids of the images that it mounts.
    pub fn mounted_images(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter(|mount| mount.r#type == "image").map(|mount| mount.source.as_str())
    }

    /// Whether a container of some slot gets this name.
    pub fn may_be_called(&self, name: &str) -> bool {
        let Some((before, after)) = self.container_name.split_once("{{.Task.Slot}}") else {
            return self.container_name == name;
        };
        let slot = name.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
        slot.is_some_and(|slot| slot.parse::<u64>().is_ok())
    }
}

/// Security options of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Privileges {
    /// Whether exec gives no process more privileges.
    #[serde(deserialize_with = "nullable")]
    pub no_new_privileges: bool,
    /// System call filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<SeccompFilter>,
    /// AppArmor: `default` or `disabled`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_armor: Option<AppArmor>,
    /// SELinux labels.
    #[serde(rename = "SELinuxContext", skip_serializing_if = "Option::is_none")]
    pub selinux_context: Option<SelinuxContext>,
    /// For Windows only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential_spec: Option<CredentialSpec>,
}

/// Whether AppArmor confines a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AppArmor {
    /// `default` or `disabled`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
}

/// The system call filter of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SeccompFilter {
    /// `default`, `unconfined`, `custom`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// The profile of the mode `custom`, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub profile: String,
}

/// SELinux labels of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SelinuxContext {
    /// Whether labels are turned off.
    pub disable: bool,
    /// User.
    pub user: String,
    /// Role.
    pub role: String,
    /// Type.
    pub r#type: String,
    /// Level.
    pub level: String,
}

/// The source of a container's account on Windows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CredentialSpec {
    /// Name of a config.
    pub config: String,
    /// Name of a file.
    pub file: String,
    /// Key in the Windows registry.
    pub registry: String,
}

/// DNS settings of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DnsConfig {
    /// Servers.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub nameservers: Vec<String>,
    /// Search domains.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
    /// Options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
}

/// The file for a secret or config in the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileTarget {
    /// Name or absolute path.
    pub name: String,
    /// User id.
    #[serde(rename = "UID", deserialize_with = "nullable")]
    pub uid: String,
    /// Group id.
    #[serde(rename = "GID", deserialize_with = "nullable")]
    pub gid: String,
    /// Permission bits.
    #[serde(deserialize_with = "nullable")]
    pub mode: u32,
}

/// A secret that a task gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretReference {
    /// The file in the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// Id.
    #[serde(rename = "SecretID")]
    pub secret_id: SecretId,
    /// Name.
    pub secret_name: String,
}

/// A config that a task gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigReference {
    /// The file in the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// Set if only the runtime uses it, without a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Empty>,
    /// Id.
    #[serde(rename = "ConfigID")]
    pub config_id: ConfigId,
    /// Name.
    pub config_name: String,
}
