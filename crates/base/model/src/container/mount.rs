//! A mount of a container: its source, its destination, and its options.

use crate::digest::ImageId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};

/// One mount of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    /// Absolute, normalised path inside the container.
    pub destination: String,
    /// The source of its content.
    pub source: MountSource,
    /// Whether it is writable.
    pub rw: bool,
    /// Options in the user's form, for inspections.
    pub mode: String,
    /// How later mounts propagate.
    pub propagation: Propagation,
    /// Whether it comes from `--tmpfs`. Inspect does not list those among the mounts.
    #[serde(default)]
    pub hidden: bool,
}

/// The source of a mount's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A path of the host.
    Bind {
        /// The path.
        path: String,
        /// Whether to create a folder if the path does not exist.
        create: bool,
        /// Whether to bind only the mount itself, without those below it.
        non_recursive: bool,
        /// How far down it is read-only, if it is.
        #[serde(default)]
        read_only: ReadOnlyDepth,
    },
    /// A volume.
    Volume {
        /// Its name; empty until the volume of an anonymous mount is created.
        name: String,
        /// Its driver; empty means `local`.
        driver: String,
        /// Options for creating it.
        options: BTreeMap<String, String>,
        /// Labels for creating it.
        labels: BTreeMap<String, String>,
        /// Whether an empty volume stays empty, instead of getting the image's files.
        no_copy: bool,
        /// The folder in the volume to mount.
        subpath: String,
        /// Whether it was created for this container.
        anonymous: bool,
    },
    /// The files of an image.
    Image {
        /// Name of the image in the request.
        name: String,
        /// Its id; `None` until the container is created.
        #[serde(with = "crate::empty_as_none")]
        id: Option<ImageId>,
        /// The part of the image to mount.
        subpath: String,
    },
    /// A tmpfs.
    Tmpfs {
        /// Options for mount(8).
        options: Vec<String>,
    },
}

impl ContainerMount {
    /// An anonymous volume for this container.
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

/// Which mounts `ro` applies to in a bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOnlyDepth {
    /// The mount and every mount below it.
    #[default]
    All,
    /// Only the mount itself. Those below it stay as on the host.
    Top,
    /// As [`ReadOnlyDepth::All`]. In addition, later mounts of the host do not propagate to it.
    Sealed,
}

/// How later mounts propagate between host and container (mount_namespaces(7)). The `r` variants include the
/// mounts below.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Propagation {
    /// The engine decides; usually `rprivate`.
    #[default]
    #[serde(rename = "")]
    Unsaid,
    /// In neither direction.
    Private,
    /// In neither direction.
    Rprivate,
    /// From the host to the container.
    Slave,
    /// From the host to the container.
    Rslave,
    /// In both directions.
    Shared,
    /// In both directions.
    Rshared,
}

impl Propagation {
    const ALL: [Self; 7] =
        [Self::Unsaid, Self::Private, Self::Rprivate, Self::Slave, Self::Rslave, Self::Shared, Self::Rshared];

    /// Parses a word of mount(8). The empty text means that nothing is specified.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }

    /// The word of mount(8).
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

    /// Whether nothing propagates.
    pub fn is_private(self) -> bool {
        matches!(self, Self::Unsaid | Self::Private | Self::Rprivate)
    }
}

impl fmt::Display for Propagation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a text is not a valid volume name. The message starts like Docker's, with the failed action.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum InvalidVolumeName {
    /// The name has only one character.
    #[error("create {0}: volume name is too short, names should be at least two alphanumeric characters")]
    Short(String),
    /// The name contains an invalid character.
    #[error(
        "create {0}: \"{0}\" includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path"
    )]
    Letters(String),
}

/// Checks a volume's name.
pub fn check_volume_name(name: &str) -> Result<(), InvalidVolumeName> {
    match super::check_name(name) {
        Ok(bare) if bare == name => Ok(()),
        _ if name.len() == 1 => Err(InvalidVolumeName::Short(name.to_owned())),
        _ => Err(InvalidVolumeName::Letters(name.to_owned())),
    }
}

/// Normalises an absolute path, without `.` and `..`.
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
