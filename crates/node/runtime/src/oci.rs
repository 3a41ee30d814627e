//! Types for the OCI runtime specification 1.2: `config.json`, the process file for `exec`, and the container
//! state.
//!
//! Unknown fields are ignored, missing fields take their default value, and empty fields are not serialized.

mod linux;
mod process;
mod resources;
mod seccomp;

pub mod defaults;
pub mod docker_seccomp;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use docker_seccomp::docker_seccomp;
pub use linux::*;
pub use process::*;
pub use resources::*;
pub use seccomp::*;

/// The version of the specification that this runtime follows.
pub const OCI_VERSION: &str = "1.2.0";

/// `config.json` of a bundle.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    /// Version of the specification that the bundle was written for.
    pub oci_version: String,
    /// The container's root file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<Root>,
    /// The container's process; may be absent until `start`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<Process>,
    /// Hostname in the UTS namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Domain name in the UTS namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domainname: Option<String>,
    /// Mounts, in the order they are applied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Lifecycle hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hooks: Option<Hooks>,
    /// Arbitrary key-value metadata.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Linux-specific configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux: Option<Linux>,
}

/// An `ociVersion` that this runtime does not accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The major version is not supported.
    #[error("{0} is not supported: this runtime implements {OCI_VERSION}")]
    Unsupported(String),
    /// The value is not a semantic version.
    #[error("invalid version {0:?}: expected a version such as {OCI_VERSION}")]
    Malformed(String),
}

/// An error loading an OCI JSON document.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The file cannot be read.
    #[error("failed to read {path}")]
    Read {
        /// Path of the document.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid JSON or does not match the schema.
    #[error("failed to parse {path}")]
    Parse {
        /// Path of the document.
        path: PathBuf,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
}

impl Spec {
    /// Reads `config.json` from a bundle.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing, unreadable or malformed.
    pub fn load(bundle: &Path) -> Result<Spec, DocumentError> {
        read_document(&bundle.join("config.json"))
    }

    /// Validates `ociVersion`. Like runc, accepts a missing version, which is common in hand-written specs.
    ///
    /// # Errors
    ///
    /// Fails if the version is not valid SemVer or its major version is not 1.
    pub fn check_version(&self) -> Result<(), VersionError> {
        let version = self.oci_version.as_str();
        if version.is_empty() {
            return Ok(());
        }
        // Pre-release and build metadata do not affect compatibility.
        let core = version.split(['-', '+']).next().unwrap_or_default();
        let numbers: Option<Vec<u32>> = core.split('.').map(|part| part.parse().ok()).collect();
        match numbers.as_deref() {
            Some([1, _, _]) => Ok(()),
            Some([_, _, _]) => Err(VersionError::Unsupported(version.to_owned())),
            _ => Err(VersionError::Malformed(version.to_owned())),
        }
    }
}

fn read_document<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, DocumentError> {
    let bytes = std::fs::read(path).map_err(|source| DocumentError::Read { path: path.into(), source })?;
    parse(&bytes).map_err(|source| DocumentError::Parse { path: path.into(), source })
}

/// Parses an OCI JSON document. A field set to `null` is treated as absent. Most engines and runtimes use
/// Go's `encoding/json`, which behaves the same way.
///
/// # Errors
///
/// Fails if `bytes` is not valid JSON or does not match `T`.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    // Nulls are rare, so strip them only if the first pass fails.
    match serde_json::from_slice(bytes) {
        Err(first) if first.is_data() && bytes.windows(4).any(|window| window == b"null") => {
            let mut value: serde_json::Value = serde_json::from_slice(bytes)?;
            if !drop_nulls(&mut value) {
                return Err(first);
            }
            serde_json::from_value(value)
        }
        other => other,
    }
}

/// Recursively removes `null` object members. Returns whether any were removed.
fn drop_nulls(value: &mut serde_json::Value) -> bool {
    match value {
        serde_json::Value::Object(members) => {
            let before = members.len();
            members.retain(|_, value| !value.is_null());
            let mut dropped = members.len() < before;
            for value in members.values_mut() {
                dropped |= drop_nulls(value);
            }
            dropped
        }
        serde_json::Value::Array(elements) => {
            let mut dropped = false;
            for element in elements {
                dropped |= drop_nulls(element);
            }
            dropped
        }
        _ => false,
    }
}

/// The root file system.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Root {
    /// Path of the rootfs directory, absolute or relative to the bundle.
    pub path: PathBuf,
    /// Whether the rootfs is mounted read-only.
    #[serde(skip_serializing_if = "is_false")]
    pub readonly: bool,
}

/// A file system to mount in the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mount {
    /// Absolute path of the mount point in the container.
    pub destination: String,
    /// File system type. `bind` or absent for a bind mount.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Source device or path. For a bind mount, a relative path is resolved against the bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Mount options in fstab(5) syntax.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// UID mappings for an ID-mapped mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uid_mappings: Vec<IdMapping>,
    /// GID mappings for an ID-mapped mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gid_mappings: Vec<IdMapping>,
}

/// Hooks for each stage of the container lifecycle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Hooks {
    /// Deprecated equivalent of `create_runtime`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prestart: Vec<Hook>,
    /// Hooks that run in the runtime's namespaces, after the container's namespaces are created and before
    /// pivot_root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub create_runtime: Vec<Hook>,
    /// Hooks that run in the container's namespaces before pivot_root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub create_container: Vec<Hook>,
    /// Hooks that run in the container's namespaces just before the container's command is executed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub start_container: Vec<Hook>,
    /// Hooks that run in the runtime's namespaces after the container's command has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub poststart: Vec<Hook>,
    /// Hooks that run in the runtime's namespaces after the container is deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub poststop: Vec<Hook>,
}

/// A command to run as a lifecycle hook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    /// Absolute path of the executable.
    pub path: PathBuf,
    /// Arguments, including `argv[0]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Environment variables as `NAME=value`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Seconds after which the hook is killed and treated as failed. `None` means no timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
}

/// A container's lifecycle status, as printed by the `state` subcommand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The container is being created.
    Creating,
    /// The container has been created, but its command has not started.
    Created,
    /// The container's command is running.
    Running,
    /// The container's processes are frozen.
    Paused,
    /// The container's init process has exited.
    Stopped,
}

/// OCI container state, printed by `state` and passed to hooks on stdin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    /// Version of the specification.
    pub oci_version: String,
    /// Container ID.
    pub id: String,
    /// Current lifecycle status.
    pub status: Status,
    /// PID of the init process in the runtime's PID namespace. Absent when stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i32>,
    /// Absolute path of the bundle directory.
    pub bundle: PathBuf,
    /// Annotations copied from the spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_false(value: &bool) -> bool {
    !*value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_another_major_and_those_that_are_none_are_refused() {
        let check = |version: &str| Spec { oci_version: version.into(), ..Spec::default() }.check_version();
        for version in ["", "1.0.0", "1.0.2-dev", "1.3.1+build.7", "1.99.0-rc.1"] {
            assert_eq!(check(version), Ok(()), "{version}");
        }
        assert!(check("2.0.0").unwrap_err().to_string().contains("not supported"));
        for version in ["1", "1.0", "newest", "1.x.0", "1.0.0.0", "-1.0.0"] {
            assert!(check(version).unwrap_err().to_string().contains("invalid version"), "{version}");
        }
    }

    #[test]
    fn a_config_keeps_its_fields_through_json_and_ignores_unknown_ones() {
        let text = r#"{"ociVersion":"1.0.2","root":{"path":"rootfs","readonly":true},"zzz":1,
            "process":{"args":["sh"],"cwd":"/","user":{"uid":1,"gid":2,"additionalGids":[3]},
                "rlimits":[{"type":"RLIMIT_NOFILE","soft":1,"hard":2}],"noNewPrivileges":true},
            "linux":{"namespaces":[{"type":"pid"},{"type":"network","path":"/x"}],
                "resources":{"memory":{"limit":4096},"devices":[{"allow":false,"access":"rwm"}]},
                "seccomp":{"defaultAction":"SCMP_ACT_ERRNO","defaultErrnoRet":1,
                    "syscalls":[{"names":["read"],"action":"SCMP_ACT_ALLOW",
                        "args":[{"index":0,"value":1,"op":"SCMP_CMP_EQ"}]}]}}}"#;
        let spec: Spec = serde_json::from_str(text).unwrap();
        let linux = spec.linux.as_ref().unwrap();
        assert_eq!(linux.namespaces[1].kind, NamespaceKind::Network);
        assert_eq!(linux.resources.as_ref().unwrap().memory.as_ref().unwrap().limit, Some(4096));
        let again: Spec = serde_json::from_str(&serde_json::to_string(&spec).unwrap()).unwrap();
        assert_eq!(spec, again);
    }

    #[test]
    fn a_null_is_as_good_as_absent() {
        let text = br#"{"mounts":null,"process":{"args":["a"],"env":null,"user":{"additionalGids":null},"capabilities":{"ambient":null}},
            "hooks":{"prestart":null},"annotations":null,"linux":{"sysctl":null,"namespaces":[{"type":"pid","path":null}]}}"#;
        let spec: Spec = parse(text).unwrap();
        assert_eq!(spec.process.unwrap().args, ["a"]);
        assert_eq!(spec.linux.unwrap().namespaces.len(), 1);
        // Errors unrelated to nulls keep their line and column.
        let error = parse::<Spec>(br#"{"hostname":"null","mounts":7}"#).unwrap_err();
        assert!(error.to_string().contains("line 1 column"), "{error}");
    }
}
