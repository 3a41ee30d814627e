//! CDI container edits: the changes to the OCI spec that a device requires.

use crate::devices;
use gantry_runtime::oci;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::Path;

/// An error from applying a device's container edits.
#[derive(Debug, thiserror::Error)]
pub(super) enum EditError {
    #[error("{0} is not a device node")]
    NotADevice(String),
    #[error("unknown hook {0:?}")]
    UnknownHook(String),
}

/// A set of changes to a container's OCI spec.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Edits {
    env: Vec<String>,
    device_nodes: Vec<Node>,
    net_devices: Vec<Interface>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
    intel_rdt: Option<oci::IntelRdt>,
}

/// A device node. Omitted fields default to the values of the host's device node.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Node {
    path: String,
    host_path: String,
    r#type: String,
    major: i64,
    minor: i64,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Interface {
    host_interface_name: String,
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Mount {
    host_path: String,
    container_path: String,
    #[serde(default)]
    r#type: String,
    #[serde(default)]
    options: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Hook {
    hook_name: String,
    #[serde(flatten)]
    program: oci::Hook,
}

impl Edits {
    /// Returns the host paths of the device nodes. Resolves symlinks, since two spec files may refer to the
    /// same node by different paths.
    pub fn nodes(&self) -> BTreeSet<String> {
        let real =
            |node: &Node| std::fs::canonicalize(node.source()).unwrap_or_else(|_| node.source().into());
        self.device_nodes.iter().map(|node| real(node).to_string_lossy().into_owned()).collect()
    }

    /// Returns the first device node that is missing on the host.
    pub fn missing(&self) -> Option<&str> {
        self.device_nodes.iter().find(|node| !node.is_there()).map(Node::source)
    }

    /// Applies the edits to `spec`. Fails on an invalid device node or hook.
    pub fn apply(&self, spec: &mut oci::Spec) -> Result<(), EditError> {
        let process = spec.process.get_or_insert_default();
        for variable in &self.env {
            let name = variable.split('=').next();
            process.env.retain(|other| other.split('=').next() != name);
            process.env.push(variable.clone());
        }
        let groups = &mut process.user.additional_gids;
        let new = self.additional_gids.iter().filter(|gid| **gid != 0 && !groups.contains(gid));
        let new: Vec<u32> = new.copied().collect();
        groups.extend(new);
        let user = process.user.clone();
        let linux = spec.linux.get_or_insert_default();
        for node in &self.device_nodes {
            let device = node.device(&user)?;
            linux.resources.get_or_insert_default().devices.extend(node.rule(&device));
            linux.devices.retain(|other| other.path != device.path);
            linux.devices.push(device);
        }
        for interface in &self.net_devices {
            let device = oci::NetDevice { name: interface.name.clone() };
            linux.net_devices.insert(interface.host_interface_name.clone(), device);
        }
        if let Some(class) = &self.intel_rdt {
            linux.intel_rdt = Some(class.clone());
        }
        for mount in &self.mounts {
            spec.mounts.retain(|other| other.destination != mount.container_path);
            spec.mounts.push(oci::Mount {
                destination: mount.container_path.clone(),
                kind: Some(if mount.r#type.is_empty() { "bind" } else { &mount.r#type }.to_owned()),
                source: Some(mount.host_path.clone()),
                options: mount.options.clone(),
                ..oci::Mount::default()
            });
        }
        if !self.mounts.is_empty() {
            // Mount parents first so that they do not shadow nested mounts.
            spec.mounts.sort_by_key(|mount| Path::new(&mount.destination).components().count());
        }
        for hook in &self.hooks {
            hook.add(spec.hooks.get_or_insert_default())?;
        }
        Ok(())
    }
}

impl Node {
    fn source(&self) -> &str {
        if self.host_path.is_empty() { &self.path } else { &self.host_path }
    }

    /// Returns whether the device exists on the host. The device exists if its device node exists. If the CDI
    /// spec gives major and minor numbers, the device also counts as existing when the kernel lists those
    /// numbers in /sys/dev.
    fn is_there(&self) -> bool {
        let class = if self.r#type == "b" { "block" } else { "char" };
        let is_known = || Path::new(&format!("/sys/dev/{class}/{}:{}", self.major, self.minor)).exists();
        Path::new(self.source()).exists() || (!self.r#type.is_empty() && self.major != 0 && is_known())
    }

    fn rule(&self, device: &oci::Device) -> Option<oci::DeviceRule> {
        let access = match self.permissions.as_str() {
            "none" => return None,
            "" => "rwm",
            given => given,
        };
        let (kind, access) = (Some(device.kind.clone()), Some(access.to_owned()));
        Some(oci::DeviceRule { allow: true, kind, major: device.major, minor: device.minor, access })
    }

    /// Builds the OCI device for a container that runs as `user`.
    fn device(&self, user: &oci::User) -> Result<oci::Device, EditError> {
        let source = self.source();
        let mut device = if self.r#type.is_empty() || self.major == 0 {
            devices::device(Path::new(source), &self.path)
                .ok_or_else(|| EditError::NotADevice(source.to_owned()))?
        } else {
            oci::Device {
                kind: self.r#type.clone(),
                path: self.path.clone(),
                major: Some(self.major),
                minor: Some(self.minor),
                ..oci::Device::default()
            }
        };
        let own = |id: u32| Some(id).filter(|id| *id > 0);
        device.file_mode = self.file_mode.or(device.file_mode);
        device.uid = self.uid.or(own(user.uid)).or(device.uid);
        device.gid = self.gid.or(own(user.gid)).or(device.gid);
        Ok(device)
    }
}

impl Hook {
    fn add(&self, hooks: &mut oci::Hooks) -> Result<(), EditError> {
        let list = match self.hook_name.as_str() {
            "prestart" => &mut hooks.prestart,
            "createRuntime" => &mut hooks.create_runtime,
            "createContainer" => &mut hooks.create_container,
            "startContainer" => &mut hooks.start_container,
            "poststart" => &mut hooks.poststart,
            "poststop" => &mut hooks.poststop,
            other => return Err(EditError::UnknownHook(other.to_owned())),
        };
        list.push(self.program.clone());
        Ok(())
    }
}
