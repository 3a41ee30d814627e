//! Records that bind service volumes to nodes.

use crate::application::{LABEL_DIR, LABEL_SERVICE, LABEL_STACK, NO_APPLICATION};
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::container::{Mount, check_volume_name, clean_path};
use gantry_model::id::NodeId;
use gantry_model::service::TaskSpec;
use gantry_model::task_volume::{is_application_path, is_below, is_data_path};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A binding of a local volume to a node. Tasks that mount the volume run only on that node. The record
/// outlives tasks and services, and is removed with the volume.
///
/// The record name has one of these forms:
///
/// - `VOLUME`: the usual case.
/// - `VOLUME@SLOT`: the separate volume of each slot after the first, if a service's replicas cannot share a
///   node.
/// - `APPLICATION/SERVICE:PATH`: a bind mount source, which pins the service to its node.
/// - `_/SERVICE:PATH`: the same for a service that `gantry up` has not deployed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Volume {
    /// ID of the node that holds the data.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The volume's ID. The node stores a copy of the ID alongside the volume's data. If the node's copy
    /// differs from this field, tasks that mount the volume do not start.
    ///
    /// If this field is empty, the next task uses the node's existing volume of the same name. If the node
    /// has no such volume, the task creates a new volume.
    #[serde(rename = "ID", default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Whether the binding is tentative. The scheduler may choose a different node until a task has created
    /// the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
}

/// A bind mount source that pins an application's service to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPath<'r> {
    /// The name of the application.
    pub application: &'r str,
    /// The path on the node.
    pub path: String,
}

/// Escape sequence for `@` in paths, because `@` is the slot separator in record names.
const ESCAPED_AT: &str = "%40";

/// Returns the host path behind `mount` in two cases:
///
/// - The mount is a bind mount whose source is created automatically if missing.
/// - The mount is a local volume with the option `o=bind`.
fn local_source(mount: &Mount) -> Option<&String> {
    if mount.r#type == "bind" {
        return mount.bind_options.as_ref()?.create_mountpoint.then_some(&mount.source);
    }
    let driver = mount.volume_options.as_ref()?.driver_config.as_ref()?;
    let is_bind = driver.options.get("o")?.split(',').any(|option| matches!(option, "bind" | "rbind"));
    driver.options.get("device").filter(|_| is_bind && matches!(driver.name.as_str(), "" | "local"))
}

impl Volume {
    /// Returns the names of the records that pin a replica to the node that holds the replica's bind mount
    /// sources. `labels` are the service's labels.
    ///
    /// A source gets a record only if `gantry up` deployed the service and the source is created
    /// automatically when missing. On another node, the container would silently get an empty directory for
    /// such a source.
    ///
    /// All other sources are expected to exist on every node. They need no record, because a missing source
    /// makes the container fail to start.
    pub fn host_path_records(labels: &BTreeMap<String, String>, template: &TaskSpec) -> Vec<String> {
        let Some(dir) = labels.get(LABEL_DIR) else { return Vec::new() };
        // Reject separators in labels, which would let one application write another's records.
        let part = |label: &str| {
            labels.get(label).filter(|it| !it.contains(['/', ':', '@']) && *it != NO_APPLICATION)
        };
        let (Some(application), Some(service)) = (part(LABEL_STACK), part(LABEL_SERVICE)) else {
            return Vec::new();
        };
        let data_path = |mount: &Mount| {
            let path = clean_path(local_source(mount)?).to_string_lossy().into_owned();
            (is_application_path(&path, dir) || !mount.read_only && is_data_path(&path)).then_some(path)
        };
        template
            .mounts()
            .iter()
            .filter_map(data_path)
            .map(|path| format!("{application}/{service}:{}", path.replace('@', ESCAPED_AT)))
            .collect()
    }

    /// Returns whether a mount is a bind mount of files in the project directory that only this node has.
    /// `labels` are the service's labels.
    pub fn is_project_path(labels: &BTreeMap<String, String>, mount: &Mount) -> bool {
        let is_inside = |(path, dir): (&String, &String)| {
            let path = clean_path(path).to_string_lossy().into_owned();
            is_below(&path, dir) && is_application_path(&path, dir)
        };
        mount.r#type == "bind" && local_source(mount).zip(labels.get(LABEL_DIR)).is_some_and(is_inside)
    }

    /// Returns the name of the record that pins a service which `gantry up` has not deployed to `path`.
    pub fn service_path_record(service: &str, path: &str) -> String {
        let path = clean_path(path).to_string_lossy().replace('@', ESCAPED_AT);
        format!("{NO_APPLICATION}/{service}:{path}")
    }

    /// Returns the service that `record` pins to a host path, or `None` if the record describes a volume.
    pub fn path_service(record: &str) -> Option<&str> {
        Some(record.split_once(':')?.0.split_once('/')?.1)
    }

    /// Returns the host path pinned by `record`, or `None` if the record describes a volume.
    pub fn host_path(record: &str) -> Option<HostPath<'_>> {
        let (owner, path) = Self::name_of(record).split_once(':')?;
        Some(HostPath { application: owner.split_once('/')?.0, path: path.replace(ESCAPED_AT, "@") })
    }

    pub(crate) fn check_name(record: &str) -> Result<(), FieldError> {
        if Self::host_path(record).is_some() {
            return Ok(());
        }
        check_volume_name(Self::name_of(record)).map_err(|error| FieldError::new("name", error))
    }

    /// Describes a record's data for messages: `volume NAME` or `host path PATH`.
    pub fn describe(record: &str) -> String {
        Self::host_path(record)
            .map_or_else(|| format!("volume {record}"), |it| format!("host path {}", it.path))
    }

    /// Returns the record name for a per-slot volume: `VOLUME@SLOT`.
    pub fn slot_record(volume: &str, slot: u64) -> String {
        format!("{volume}@{slot}")
    }

    /// Returns the slot of a [`Self::slot_record`].
    pub fn slot_of(record: &str) -> Option<u64> {
        record.split_once('@')?.1.parse().ok()
    }

    /// Extracts the volume name from a record name.
    pub fn name_of(record: &str) -> &str {
        record.split_once('@').map_or(record, |(volume, _)| volume)
    }
}

impl Resource for Volume {
    const KIND: &'static str = "volume";
    const DESCRIPTION: &'static str = "Bindings of service volumes to nodes";
    // Resource names reveal the volume names of all teams.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::System;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        Self::check_name(&metadata.name)?;
        from_value(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn records(dir: &str, source: &str, create: bool) -> Vec<String> {
        let labels = [(LABEL_DIR, dir), (LABEL_STACK, "shop"), (LABEL_SERVICE, "db")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mount = json!({"Type": "bind", "Source": source, "BindOptions": {"CreateMountpoint": create}});
        let template = serde_json::from_value(json!({"ContainerSpec": {"Mounts": [mount]}})).unwrap();
        Volume::host_path_records(&labels, &template)
    }

    #[test]
    fn sockets_system_paths_and_paths_of_all_nodes_have_no_record() {
        assert_eq!(records("/shop", "/shop/../srv/data/", true), ["shop/db:/srv/data"]);
        assert_eq!(records("/usr/src/shop", "/usr/src/shop/data", true), ["shop/db:/usr/src/shop/data"]);
        assert_eq!(records("/shop", "/usr/local/pgsql", true), ["shop/db:/usr/local/pgsql"]);
        for (dir, source, create) in [
            ("/shop", "/shop/app.sock", true),
            ("/shop", "/etc/localtime", true),
            ("/", "/var/log", true),
            ("/shop", "/srv/data", false),
        ] {
            assert_eq!(records(dir, source, create), [""; 0], "{source}");
        }
    }

    #[test]
    fn a_path_is_read_back_from_the_record_of_any_replica() {
        let record = records("/shop", "/home/ann@corp/a:b", true).remove(0);
        for name in [Volume::slot_record(&record, 2), record] {
            assert_eq!(Volume::describe(&name), "host path /home/ann@corp/a:b");
        }
        assert_eq!(Volume::describe("data@2"), "volume data@2");
    }

    #[test]
    fn a_volume_that_binds_a_directory_is_a_host_path() {
        for (options, path) in [("rw,bind", Some("/srv/db")), ("addr=10.0.0.1", None)] {
            let driver = json!({"Options": {"o": options, "device": "/srv/db"}});
            let mount = serde_json::from_value(json!({"VolumeOptions": {"DriverConfig": driver}})).unwrap();
            assert_eq!(local_source(&mount).map(String::as_str), path);
        }
    }
}
