//! Smaller parts of a service: dependencies, logging, mounted files, connections.

use crate::error::Fault;
use crate::model::field::{Field, get, record, wrong};
use crate::model::text::{Mode, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

string_enum! {
    /// Whose control groups a container sees.
    Cgroup {
        /// Only its own.
        Private = "private",
        /// Those of the host.
        Host = "host",
    }
}

string_enum! {
    /// What a service waits for before it starts.
    Condition {
        /// The other's containers run.
        Started = "service_started",
        /// They are healthy.
        Healthy = "service_healthy",
        /// They have ended without an error.
        Completed = "service_completed_successfully",
    }
}

/// Whether a project works without something.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Requirement {
    /// It does not.
    #[default]
    Required,
    /// It does.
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
    /// How a service depends on another.
    Dependency {
        /// What it waits for.
        condition: Condition = "condition",
        /// Whether it is restarted after the other is.
        restart: bool = "restart",
        /// Whether the other must exist.
        required: Requirement = "required",
    }
}

/// A file with variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// The file's path.
    pub path: String,
    /// Whether it must exist.
    pub required: Requirement,
    /// `raw`, or nothing for quotes and variables.
    pub format: String,
}

impl Field for EnvFile {
    fn read(node: &Node) -> Result<Self, Fault> {
        let map = node.map().ok_or_else(|| wrong(node, "a map"))?;
        Ok(EnvFile { path: get(map, "path")?, required: get(map, "required")?, format: get(map, "format")? })
    }

    /// Only a file that may be missing needs the long form.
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
    /// Where the output of a service goes.
    Logging {
        /// The driver, or nothing for the engine's.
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
        /// The file in the container.
        target: String = "target",
        /// Its owner.
        uid: String = "uid",
        /// Its group.
        gid: String = "gid",
        /// Its permissions.
        mode: Option<Mode> = "mode",
    }
}

record! {
    /// A program that provides a service, such as a database in a cloud.
    Provider {
        /// The program, or a plug-in of the command line.
        kind: String = "type",
        /// Its options. Each may be given several times.
        options: BTreeMap<String, Vec<String>> = "options",
    }
}

record! {
    /// The account of a Windows container.
    CredentialSpec {
        /// A config that holds it.
        config: String = "config",
        /// A file on the host.
        file: String = "file",
        /// A value in the host's registry.
        registry: String = "registry",
    }
}

record! {
    /// How a service gets to know a model.
    ModelBinding {
        /// The variable that holds the model's address.
        endpoint_var: String = "endpoint_var",
        /// The variable that holds the model's name.
        model_var: String = "model_var",
    }
}

record! {
    /// The connection of a service to a network.
    Attachment {
        /// More names for the service in this network.
        aliases: Vec<String> = "aliases",
        /// Options for the network's driver.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// The network with the highest number gives the default route.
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
        /// The network with the highest number is connected first.
        priority: i64 = "priority",
    }
}
