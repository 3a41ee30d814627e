//! Container mounts and their options.

use crate::digest::ImageId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};

/// A mount in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    /// Absolute, normalized path inside the container.
    pub destination: String,
    /// Mount type and source.
    pub source: MountSource,
    /// Whether the mount is writable.
    pub rw: bool,
    /// Mount options as the user wrote them, kept for `inspect`.
    pub mode: String,
    /// Mount propagation mode.
    pub propagation: Propagation,
    /// Whether `inspect` omits this mount from its list of mounts. Set for mounts that were requested with
    /// `--tmpfs`.
    #[serde(default)]
    pub hidden: bool,
}

/// The source of a mount's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A bind mount of a host path.
    Bind {
        /// Path on the host.
        path: String,
        /// Whether to create a directory if the path does not exist.
        create: bool,
        /// Whether to exclude submounts.
        non_recursive: bool,
        /// Whether a read-only mount also makes its submounts read-only.
        #[serde(default)]
        read_only: ReadOnlyDepth,
    },
    /// A volume.
    Volume {
        /// Volume name. Empty for an anonymous volume that has not been created yet.
        name: String,
        /// Volume driver; empty means `local`.
        driver: String,
        /// Driver options to use if the volume has to be created.
        options: BTreeMap<String, String>,
        /// Labels to set if the volume has to be created.
        labels: BTreeMap<String, String>,
        /// Whether to skip populating an empty volume with the image's files.
        no_copy: bool,
        /// Subdirectory of the volume to mount.
        subpath: String,
        /// Whether this is an anonymous volume created for this container.
        anonymous: bool,
    },
    /// An image's file system.
    Image {
        /// Image name as given in the request.
        name: String,
        /// Image ID; `None` until the container is created.
        #[serde(with = "crate::empty_as_none")]
        id: Option<ImageId>,
        /// Path within the image to mount.
        subpath: String,
    },
    /// A tmpfs.
    Tmpfs {
        /// Options for mount(8).
        options: Vec<String>,
    },
}

impl ContainerMount {
    /// Creates a writable mount of an anonymous volume at `destination`.
    pub fn anonymous_volume(destination: String, driver: String) -> Self {
        let source = MountSource::Volume {
            name: String::new(),
            driver,
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
            no_copy: false,
            subpath: String::new(),
            anonymous: true,
        };
        Self {
            destination,
            source,
            rw: true,
            mode: String::new(),
            propagation: Propagation::Unsaid,
            hidden: false,
        }
    }
}

/// The scope of the `ro` option on a bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOnlyDepth {
    /// The mount and all its submounts are read-only.
    #[default]
    All,
    /// Only the top-level mount is read-only. Submounts that are writable on the host stay writable.
    Top,
    /// Like [`ReadOnlyDepth::All`]. In addition, mounts created later on the host do not propagate into the
    /// container.
    Sealed,
}

/// Mount propagation between host and container (mount_namespaces(7)). The modes whose names start with `r`
/// are recursive, so they also apply to submounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Propagation {
    /// Unspecified. The engine usually chooses `rprivate`.
    #[default]
    #[serde(rename = "")]
    Unsaid,
    /// No propagation.
    Private,
    /// No propagation, recursively.
    Rprivate,
    /// Propagation from the host to the container.
    Slave,
    /// Recursive propagation from the host to the container.
    Rslave,
    /// Propagation in both directions.
    Shared,
    /// Recursive propagation in both directions.
    Rshared,
}

impl Propagation {
    const ALL: [Self; 7] =
        [Self::Unsaid, Self::Private, Self::Rprivate, Self::Slave, Self::Rslave, Self::Shared, Self::Rshared];

    /// Parses a mount(8) propagation option. An empty string means unspecified.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }

    /// Returns the mount(8) option name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unsaid => "",
            Self::Private => "private",
            Self::Rprivate => "rprivate",
            Self::Slave => "slave",
            Self::Rslave => "rslave",
            Self::Shared => "shared",
            Self::Rshared => "rshared",
        }
    }

    /// Returns whether propagation is disabled.
    pub fn is_private(self) -> bool {
        matches!(self, Self::Unsaid | Self::Private | Self::Rprivate)
    }
}

impl fmt::Display for Propagation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error returned for an invalid volume name. As in Docker, the message starts with the failed operation.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum InvalidVolumeName {
    /// The name has only one character.
    #[error("create {0}: volume name is too short, names should be at least two alphanumeric characters")]
    Short(String),
    /// The name contains an invalid character.
    #[error(
        "create {0}: \"{0}\" includes invalid characters for a local volume name, only \
         \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute \
         path"
    )]
    Letters(String),
}

/// Validates a volume name.
///
/// # Errors
///
/// Fails unless the name is 2 to 255 bytes long and matches `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
pub fn check_volume_name(name: &str) -> Result<(), InvalidVolumeName> {
    match super::check_name(name) {
        Ok(bare) if bare == name => Ok(()),
        _ if name.len() == 1 => Err(InvalidVolumeName::Short(name.to_owned())),
        _ => Err(InvalidVolumeName::Letters(name.to_owned())),
    }
}

/// Normalizes an absolute path by lexically resolving `.` and `..`.
pub fn clean_path(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => {
                clean.pop();
            }
            _ => {}
        }
    }
    clean
}
