//! Nested service settings: dependencies, logging, secret and config mounts, and network attachments.

use crate::error::Fault;
use crate::model::field::{Field, get, record, wrong};
use crate::model::text::{Mode, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

string_enum! {
    /// cgroup namespace mode.
    Cgroup {
        /// A private cgroup namespace.
        Private = "private",
        /// The host's cgroup namespace.
        Host = "host",
    }
}

string_enum! {
    /// Condition that a dependency must meet before the dependent service starts.
    Condition {
        /// The dependency is running.
        Started = "service_started",
        /// The dependency is healthy.
        Healthy = "service_healthy",
        /// The dependency has exited successfully.
        Completed = "service_completed_successfully",
    }
}

/// The `required` flag of a dependency or environment file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Requirement {
    /// The dependency or environment file must exist.
    #[default]
    Required,
    /// The dependency or environment file may be missing.
    Optional,
}

impl Field for Requirement {
    fn read(node: &Node) -> Result<Self, Fault> {
        Ok(if bool::read(node)? { Requirement::Required } else { Requirement::Optional })
    }

    fn show(&self, _: Format) -> Output {
        Output::Bool(*self == Requirement::Required)
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}

record! {
    /// An entry in `depends_on`.
    Dependency {
        /// Condition to wait for.
        condition: Condition = "condition",
        /// Whether to restart this service when the dependency is restarted.
        restart: bool = "restart",
        /// Whether the dependency must exist.
        required: Requirement = "required",
    }
}

/// An entry in `env_file`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// The file's path.
    pub path: String,
    /// Whether the file must exist.
    pub required: Requirement,
    /// Format of the file: `raw`, or empty for dotenv syntax.
    pub format: String,
}

impl Field for EnvFile {
    fn read(node: &Node) -> Result<Self, Fault> {
        let map = node.map().ok_or_else(|| wrong(node, "a map"))?;
        Ok(EnvFile { path: get(map, "path")?, required: get(map, "required")?, format: get(map, "format")? })
    }

    /// Serializes the `env_file` entry. A required file is written as a plain path. An optional file is
    /// written in long syntax, with `required: false`.
    fn show(&self, format: Format) -> Output {
        let path = Output::text(self.path.as_str());
        if self.required == Requirement::Required {
            return path;
        }
        let mut entries = vec![("path".to_owned(), path), ("required".to_owned(), Output::Bool(false))];
        if format == Format::Json && !self.format.is_empty() {
            entries.push(("format".to_owned(), Output::text(self.format.as_str())));
        }
        Output::Map(entries)
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}

record! {
    /// Logging settings of a service.
    Logging {
        /// Log driver. Empty selects the engine's default.
        driver: String = "driver",
        /// The driver's options.
        options: BTreeMap<String, String> = "options",
    }
}

record! {
    /// A secret or a config that is mounted into a container.
    FileMount {
        /// The key of the secret or config in the project.
        source: String = "source",
        /// File path in the container.
        target: String = "target",
        /// User ID of the file's owner.
        uid: String = "uid",
        /// Group ID of the file's owner.
        gid: String = "gid",
        /// Permission bits of the file.
        mode: Option<Mode> = "mode",
    }
}

record! {
    /// An external executable that provisions a service, such as a cloud database.
    Provider {
        /// Name of the executable or CLI plugin.
        kind: String = "type",
        /// Provider options, each of which can have multiple values.
        options: BTreeMap<String, Vec<String>> = "options",
    }
}

record! {
    /// Location of the credential spec for a Windows managed service account.
    CredentialSpec {
        /// Config that contains the credential spec.
        config: String = "config",
        /// File on the host that contains the credential spec.
        file: String = "file",
        /// Windows registry value on the host that contains the credential spec.
        registry: String = "registry",
    }
}

record! {
    /// Environment variables through which a service discovers a model.
    ModelBinding {
        /// Variable that receives the model's endpoint URL.
        endpoint_var: String = "endpoint_var",
        /// The variable that holds the model's name.
        model_var: String = "model_var",
    }
}

record! {
    /// Settings for attaching a service to a network.
    Attachment {
        /// Additional DNS names for the service on this network.
        aliases: Vec<String> = "aliases",
        /// Options for the network's driver.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// Gateway priority. The network with the highest value provides the default route.
        gw_priority: i64 = "gw_priority",
        /// The name of the interface in the container.
        interface_name: String = "interface_name",
        /// A fixed IPv4 address.
        ipv4_address: String = "ipv4_address",
        /// A fixed IPv6 address.
        ipv6_address: String = "ipv6_address",
        /// Link-local addresses.
        link_local_ips: Vec<String> = "link_local_ips",
        /// The interface's MAC address.
        mac_address: String = "mac_address",
        /// Connection priority. The network with the highest value is connected first.
        priority: i64 = "priority",
    }
}
