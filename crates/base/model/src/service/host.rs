//! What containers can do in Docker's API, and its services can't: devices, namespaces of the host, hooks.

use crate::container::Resources;
use crate::nullable;
use crate::string_enum::string_enum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The options of a container that Docker's services lack. Names and forms are those of `HostConfig`, and of
/// `ContainerConfig` for the domain name. An option that services have is refused here.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
#[schemars(!remote)]
pub struct HostOptions {
    /// Whether it gets all capabilities and devices, and no confinement.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// `no-new-privileges`, `seccomp=…`, `apparmor=…`, `label=…`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub security_opt: Vec<String>,
    /// `service:NAME` or `container:ID` of this node: the container without networks of its own shares theirs.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub network_mode: String,
    /// `NAME[:ALIAS]`: names for containers outside, which share the first network.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// Where the container gets the socket of the API of its node.
    #[serde(rename = "APISockets", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub api_sockets: Vec<String>,
    /// `service:NAME[:ro]` or `container:ID[:ro]` of this node, whose mounts it also gets.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub volumes_from: Vec<String>,
    /// `private`, `shareable`, `host`, `service:NAME`, `container:ID`, `none`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub ipc_mode: String,
    /// `host`, `service:NAME`, `container:ID` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub pid_mode: String,
    /// `host` or empty.
    #[serde(rename = "UTSMode", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub uts_mode: String,
    /// `host` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub userns_mode: String,
    /// `private`, `host` or empty.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub cgroupns_mode: String,
    /// Bytes of /dev/shm; 0 means the engine's default.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "crate::is_zero")]
    pub shm_size: i64,
    /// Path of a file system in memory → its mount options.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// `size` → how much it may write above its image.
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
    /// Devices, and limits for which services have no field.
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub resources: Resources,
}

crate::flatten_fields!(HostOptions: resources);

/// What a word begins with that means a container of another service.
const SERVICE_PREFIX: &str = "service:";

impl HostOptions {
    /// The names of services of which a container must run on the same node.
    pub fn companions(&self) -> impl Iterator<Item = &str> {
        self.shared_with(SERVICE_PREFIX)
    }

    /// The names or ids of containers that must be on the same node.
    pub fn containers(&self) -> impl Iterator<Item = &str> {
        self.shared_with("container:")
    }

    fn shared_with(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        let modes = [&self.network_mode, &self.ipc_mode, &self.pid_mode];
        let mounts =
            self.volumes_from.iter().map(|text| text.trim_end_matches(":ro").trim_end_matches(":rw"));
        modes.into_iter().map(String::as_str).chain(mounts).filter_map(move |text| text.strip_prefix(kind))
    }

    /// The same options with containers in place of services. `container` knows the one of a service.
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

/// Programs that run in a container at certain moments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Hooks {
    /// After its start. If one fails, the task fails.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<Hook>,
    /// Before it is told to stop.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<Hook>,
}

/// One program that runs in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Hook {
    /// The program and its arguments.
    #[serde(deserialize_with = "nullable")]
    pub command: Vec<String>,
    /// Its user; empty means the container's.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Whether it gets all capabilities.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Its working directory; empty means the container's.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Additional environment.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
}

string_enum! {
    /// When a node pulls the image of a task.
    #[derive(Default)]
    PullPolicy, "pull policy":
    /// Each time, if the registry answers. This is what Docker's services do.
    #[default]
    Always = "always",
    /// Only if it does not have the image.
    Missing = "missing",
    /// Never.
    Never = "never",
}
