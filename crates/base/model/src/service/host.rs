//! Extensions for container features that Docker services lack: devices, host namespaces and hooks.

use crate::container::Resources;
use crate::nullable;
use crate::string_enum::string_enum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Container options that are not available in Docker's service spec.
///
/// The fields have the same names and formats as in Docker's `HostConfig`. The exception is the domain name,
/// which comes from `ContainerConfig`. If the service spec already has a field for an option, use that field.
/// Setting such an option in this object is an error.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
#[schemars(!remote)]
pub struct HostOptions {
    /// Whether the container runs unconfined, with all capabilities and devices.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Security options: `no-new-privileges`, `seccomp=…`, `apparmor=…` or `label=…`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub security_opt: Vec<String>,
    /// The container whose network namespace the task joins, given as `service:NAME` or `container:ID`. That
    /// container must be on the same node as the task. The task then has no network attachments of its own.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub network_mode: String,
    /// Links to external containers on the primary network, as `NAME[:ALIAS]`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// Container paths at which to mount the node's API socket.
    #[serde(rename = "APISockets", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub api_sockets: Vec<String>,
    /// Containers from which to inherit mounts, as `service:NAME[:ro]` or `container:ID[:ro]`. They must be
    /// on the same node as the task.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub volumes_from: Vec<String>,
    /// IPC namespace mode: `private`, `shareable`, `host`, `service:NAME`, `container:ID` or `none`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub ipc_mode: String,
    /// PID namespace mode: `host`, `service:NAME`, `container:ID` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub pid_mode: String,
    /// UTS namespace mode: `host` or empty.
    #[serde(rename = "UTSMode", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub uts_mode: String,
    /// User namespace mode: `host` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub userns_mode: String,
    /// Cgroup namespace mode: `private`, `host` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub cgroupns_mode: String,
    /// Size of `/dev/shm` in bytes; 0 means the engine's default.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "crate::is_zero")]
    pub shm_size: i64,
    /// Tmpfs mounts, as a map from container path to mount options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// Storage options. `size` limits the writable layer.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Name of the OCI runtime; empty means the engine's default.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub runtime: String,
    /// Annotations for the runtime.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// NIS domain name.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub domainname: String,
    /// Devices and resource limits that have no equivalent service field.
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub resources: Resources,
}

crate::flatten_fields!(HostOptions: resources);

/// Prefix of references to another service's container.
const SERVICE_PREFIX: &str = "service:";

impl HostOptions {
    /// Returns the service name from each `service:NAME` reference in these options. Each referenced service
    /// must have a running container on the task's node.
    pub fn companions(&self) -> impl Iterator<Item = &str> {
        self.shared_with(SERVICE_PREFIX)
    }

    /// Returns the container name or ID from each `container:ID` reference in these options. Each referenced
    /// container must be on the task's node.
    pub fn containers(&self) -> impl Iterator<Item = &str> {
        self.shared_with("container:")
    }

    fn shared_with(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        let modes = [&self.network_mode, &self.ipc_mode, &self.pid_mode];
        let mounts =
            self.volumes_from.iter().map(|text| text.trim_end_matches(":ro").trim_end_matches(":rw"));
        modes.into_iter().map(String::as_str).chain(mounts).filter_map(move |text| text.strip_prefix(kind))
    }

    /// Returns a copy with each `service:NAME` reference replaced by `container:ID`. The `container` callback
    /// maps a service name to a container ID.
    ///
    /// # Errors
    ///
    /// Returns the first error from `container`.
    pub fn with_containers<E>(&self, container: impl Fn(&str) -> Result<String, E>) -> Result<Self, E> {
        let replaced = |text: &String| match text.strip_prefix(SERVICE_PREFIX) {
            Some(rest) => {
                let (name, access) = rest
                    .split_once(':')
                    .map_or((rest, String::new()), |(name, access)| (name, format!(":{access}")));
                Ok(format!("container:{}{access}", container(name)?))
            }
            None => Ok(text.clone()),
        };
        Ok(Self {
            network_mode: replaced(&self.network_mode)?,
            ipc_mode: replaced(&self.ipc_mode)?,
            pid_mode: replaced(&self.pid_mode)?,
            volumes_from: self.volumes_from.iter().map(replaced).collect::<Result<_, E>>()?,
            ..self.clone()
        })
    }
}

/// A container's lifecycle hooks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Hooks {
    /// Containers to run to completion, in order, before the container starts. If one fails, the task fails.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub pre_start: Vec<InitContainer>,
    /// Commands to run after the container starts. If one fails, the task fails.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<Hook>,
    /// Commands to run before the stop signal is sent.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<Hook>,
}

/// A command that runs in the container as a lifecycle hook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Hook {
    /// Executable and arguments.
    #[serde(deserialize_with = "nullable")]
    pub command: Vec<String>,
    /// User to run as; empty means the container's user.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Whether to run with all capabilities.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Working directory of the hook. If empty, the container's working directory is used.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Additional environment variables.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
}

/// A container that runs before a task's container, with the task's volumes, networks and environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct InitContainer {
    /// Image name or ID; empty means the task's image.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Arguments for the image's entrypoint; empty means the image's command.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// User to run as; empty means the image's user.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Whether the container runs unconfined, with all capabilities and devices.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Working directory; empty means the image's working directory.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Additional environment variables.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Whether every task runs the container. If false, only the first task of the service does, and the
    /// other tasks wait until that task is running.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub per_replica: bool,
}

string_enum! {
    /// The policy for pulling a task's image.
    #[derive(Default)]
    PullPolicy, "pull policy":
    /// If the registry is reachable, pull the image every time a task starts. Docker services behave this
    /// way.
    #[default]
    Always = "always",
    /// Pull only if the node does not have the image.
    Missing = "missing",
    /// Never pull.
    Never = "never",
}
