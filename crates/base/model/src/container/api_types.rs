//! Docker API types shared by containers, services and images, such as health checks and mounts.

use crate::{is_zero, nullable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An empty JSON object. Docker encodes a set as a map in which every value is an empty object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}

/// A health check. Durations are in nanoseconds. If a field is 0, the inherited value applies, or the default
/// if there is no value to inherit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthConfig {
    /// The check to run: `[]` inherits the check, `["NONE"]` disables it, `["CMD", …]` executes a command
    /// directly, and `["CMD-SHELL", line]` runs a command line in a shell.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub test: Vec<String>,
    /// Interval between checks; default 30 s.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub interval: i64,
    /// Timeout for a single check; default 30 s.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub timeout: i64,
    /// Grace period after startup during which failures are not counted.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub start_period: i64,
    /// Interval between checks in the start period; default 5 s.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub start_interval: i64,
    /// Number of consecutive failures after which the container is unhealthy; default 3.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub retries: i64,
}

/// A mount, as specified with `--mount`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mount {
    /// Mount type: `bind`, `volume`, `tmpfs`, `image`, or in a service `cluster`.
    pub r#type: String,
    /// Host path, volume name or image name. Empty for tmpfs mounts and anonymous volumes.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Absolute path inside the container.
    pub target: String,
    /// Whether the mount is read-only.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Consistency requirement. Ignored on Linux.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub consistency: String,
    /// Options for bind mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_options: Option<BindOptions>,
    /// Options for volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_options: Option<VolumeOptions>,
    /// Options for tmpfs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tmpfs_options: Option<TmpfsOptions>,
    /// Options for images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_options: Option<ImageOptions>,
}

/// Options for an image mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageOptions {
    /// Path within the image to mount.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub subpath: String,
}

/// Options for a bind mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BindOptions {
    /// Mount propagation mode, such as `rprivate`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub propagation: String,
    /// Whether to exclude submounts.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub non_recursive: bool,
    /// Whether to create the source if it does not exist.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub create_mountpoint: bool,
    /// Whether submounts of a read-only mount stay writable.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub read_only_non_recursive: bool,
    /// Whether to fail if submounts cannot be made read-only.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub read_only_force_recursive: bool,
}

/// Options for a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeOptions {
    /// Whether to skip populating an empty volume with the image's files.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
    /// Labels to set if the volume has to be created.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Subdirectory of the volume to mount.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub subpath: String,
    /// Driver to use if the volume has to be created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver_config: Option<DriverConfig>,
}

/// A driver's name and options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DriverConfig {
    /// Driver name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
}

/// Options for a tmpfs mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct TmpfsOptions {
    /// Size in bytes; 0 means no limit.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub size_bytes: i64,
    /// Permission bits; 0 inherits the mode of the mount point.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_zero")]
    pub mode: u32,
    /// Mount options. Each is either a flag, such as `exec` or `noexec`, or a key-value pair.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<Vec<String>>,
}

/// Deserializes a string or a list of strings. Docker accepts both `"cmd"` and `["cmd"]` for commands and
/// capabilities.
///
/// # Errors
///
/// Fails if the input is not a string, a list of strings or `null`.
pub fn one_or_many<'de, D, T>(source: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + From<Vec<String>>,
{
    struct OneOrManyVisitor<T>(std::marker::PhantomData<T>);

    impl<'de, T: Default + From<Vec<String>>> serde::de::Visitor<'de> for OneOrManyVisitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a string or a list of strings")
        }

        fn visit_unit<E>(self) -> Result<T, E> {
            Ok(T::default())
        }

        fn visit_str<E>(self, word: &str) -> Result<T, E> {
            Ok(vec![word.to_owned()].into())
        }

        fn visit_seq<A: serde::de::SeqAccess<'de>>(self, words: A) -> Result<T, A::Error> {
            Vec::deserialize(serde::de::value::SeqAccessDeserializer::new(words)).map(T::from)
        }
    }

    source.deserialize_any(OneOrManyVisitor(std::marker::PhantomData))
}

/// One mount of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MountPoint {
    /// Mount type: `bind`, `volume`, `image` or `tmpfs`.
    pub r#type: String,
    /// Volume name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Path on the host.
    pub source: String,
    /// Path inside the container.
    pub destination: String,
    /// Volume driver.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub driver: String,
    /// Mount options as specified by the user.
    pub mode: String,
    /// Whether the mount is writable.
    #[serde(rename = "RW")]
    pub rw: bool,
    /// Propagation mode, such as `rprivate`.
    pub propagation: String,
}
