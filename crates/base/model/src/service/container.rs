//! Container specs for service tasks.

use super::{Hooks, HostOptions, PullPolicy};
use crate::container::{Empty, HealthConfig, Mount, Ulimit};
use crate::id::{ConfigId, SecretId};
use crate::nullable;
use crate::pull_auth::PullAuth;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The spec of a task's container.
// Large, rarely used fields are boxed because a manager may hold 100,000 of these specs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSpec {
    /// Image reference, preferably with a digest.
    pub image: String,
    /// Labels of the container.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Entrypoint to use instead of the image's entrypoint.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Arguments to the entrypoint.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Hostname, which may be a template.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Environment variables as `KEY=value`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Working directory.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub dir: String,
    /// User to run as.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Supplementary groups.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Security options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub privileges: Option<Box<Privileges>>,
    /// Whether to allocate a pseudo-terminal.
    #[serde(rename = "TTY", deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Whether stdin stays open.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub open_stdin: bool,
    /// Whether the root file system is read-only.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// File systems to mount in the container.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Stop signal.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// Time to wait after the stop signal before sending SIGKILL, in nanoseconds.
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
    /// Secrets to expose to the container.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretReference>,
    /// Configs to expose to the container.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<ConfigReference>,
    /// Isolation technology. Only `default` is supported.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub isolation: String,
    /// Whether to run an init process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// Kernel parameters.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities to add to the default set.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub capability_add: Vec<String>,
    /// Capabilities to drop from the default set.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub capability_drop: Vec<String>,
    /// Per-process resource limits.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ulimits: Vec<Ulimit>,
    /// Adjustment for the OOM killer, -1000 to 1000.
    #[serde(deserialize_with = "nullable")]
    pub oom_score_adj: i32,
    /// Registry credentials as base64-encoded `X-Registry-Auth` JSON. Never returned by the API.
    #[serde(rename = "GantryPullAuth", skip_serializing_if = "Option::is_none")]
    pub pull_auth: Option<PullAuth>,
    /// Image pull policy (Gantry extension).
    #[serde(
        rename = "GantryPullPolicy",
        with = "crate::empty_as_none",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "crate::empty_as_none::OrEmpty<PullPolicy>")]
    pub pull_policy: Option<PullPolicy>,
    /// ID of the exact image to run (Gantry extension). The image name is not sufficient, for two reasons.
    /// The name may later refer to a different image. Also, the name of a locally built image cannot be
    /// looked up in a registry.
    #[serde(
        rename = "GantryImageID",
        deserialize_with = "nullable",
        skip_serializing_if = "String::is_empty"
    )]
    pub image_id: String,
    /// Custom container name (Gantry extension). On each node, only the service's newest task gets this name.
    /// If empty, the container is named after its task.
    #[serde(
        rename = "GantryContainerName",
        deserialize_with = "nullable",
        skip_serializing_if = "String::is_empty"
    )]
    pub container_name: String,
    /// TCP ports that the container must listen on to count as ready (Gantry extension). The ports are
    /// checked only if the container has no health check. Until the container is ready, the task does not
    /// count as running and receives no requests.
    #[serde(
        rename = "GantryReadyPorts",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub ready_ports: Vec<u16>,
    /// Additional container options that Docker supports only for standalone containers (Gantry extension).
    #[serde(rename = "GantryHostConfig", skip_serializing_if = "Option::is_none")]
    pub host: Option<Box<HostOptions>>,
    /// Init containers, and post-start and pre-stop hooks (Gantry extension).
    #[serde(rename = "GantryHooks", skip_serializing_if = "Option::is_none")]
    pub hooks: Option<Hooks>,
}

impl ContainerSpec {
    /// Returns the names or IDs of the images used in image mounts.
    pub fn mounted_images(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter(|mount| mount.r#type == "image").map(|mount| mount.source.as_str())
    }

    /// Returns the names or IDs of all images that the container needs, the main image first.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        // An image ID takes precedence, since the name may now refer to a newer image.
        let main = if self.image_id.is_empty() { &self.image } else { &self.image_id };
        [main.as_str()].into_iter().chain(self.mounted_images()).chain(self.init_images().map(String::as_str))
    }

    /// Returns the init containers, in the order in which they run.
    pub fn init_containers(&self) -> &[super::InitContainer] {
        self.hooks.as_ref().map_or(&[], |hooks| &hooks.pre_start)
    }

    /// Returns the names or IDs of the images that init containers use instead of the main image.
    pub fn init_images(&self) -> impl Iterator<Item = &String> {
        self.init_containers().iter().map(|init| &init.image).filter(|image| !image.is_empty())
    }

    /// Returns whether `name` matches the custom container name. A `{{.Task.Slot}}` placeholder in the custom
    /// name matches any slot number.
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
    /// Whether to prevent processes from gaining privileges through `execve`.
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
    /// Credential spec (Windows only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential_spec: Option<CredentialSpec>,
}

/// A task's AppArmor settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AppArmor {
    /// Confinement mode: `default` or `disabled`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
}

/// The system call filter of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SeccompFilter {
    /// Filter mode: `default`, `unconfined` or `custom`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Base64-encoded profile for the `custom` mode.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub profile: String,
}

/// SELinux labels of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SelinuxContext {
    /// Whether labeling is disabled.
    pub disable: bool,
    /// SELinux user.
    pub user: String,
    /// SELinux role.
    pub role: String,
    /// SELinux type.
    pub r#type: String,
    /// SELinux level.
    pub level: String,
}

/// The location of a Windows container's credential spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CredentialSpec {
    /// Name of the config that holds the credential spec.
    pub config: String,
    /// Name of the file that holds the credential spec.
    pub file: String,
    /// Key in the Windows registry.
    pub registry: String,
}

/// DNS settings of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DnsConfig {
    /// Nameserver addresses.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub nameservers: Vec<String>,
    /// Search domains.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
    /// Resolver options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
}

/// The file through which a secret or config is exposed in the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileTarget {
    /// File name or absolute path.
    pub name: String,
    /// Owner's user ID.
    #[serde(rename = "UID", deserialize_with = "nullable")]
    pub uid: String,
    /// Owner's group ID.
    #[serde(rename = "GID", deserialize_with = "nullable")]
    pub gid: String,
    /// Permission bits.
    #[serde(deserialize_with = "nullable")]
    pub mode: u32,
}

/// A reference to a secret used by a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretReference {
    /// Path, owner and mode of the file that holds the secret in the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// Secret ID.
    #[serde(rename = "SecretID")]
    pub secret_id: SecretId,
    /// Secret name.
    pub secret_name: String,
}

/// A reference to a config used by a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigReference {
    /// Path, owner and mode of the file that holds the config in the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// Set if the config is used only by the runtime and is not mounted as a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Empty>,
    /// Config ID.
    #[serde(rename = "ConfigID")]
    pub config_id: ConfigId,
    /// Config name.
    pub config_name: String,
}
