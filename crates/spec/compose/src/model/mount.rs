//! A mount: a volume, a folder of the host, memory or an image in the file system of a container.

use crate::error::Fault;
use crate::model::field::Field;
use crate::model::field::record;
use crate::model::text::{Mode, Size, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

string_enum! {
    /// What is mounted.
    MountKind {
        /// A volume; without a source, a new one.
        Volume = "volume",
        /// A file or folder of the host.
        Bind = "bind",
        /// Memory.
        Tmpfs = "tmpfs",
        /// A volume of the cluster.
        Cluster = "cluster",
        /// A named pipe of Windows.
        Pipe = "npipe",
        /// An image's files.
        Image = "image",
    }
}

string_enum! {
    /// Whether mounts that appear later on one side appear on the other.
    Propagation {
        /// On neither side, for all mounts below.
        RecursivePrivate = "rprivate",
        /// On neither side.
        Private = "private",
        /// On both sides, for all mounts below.
        RecursiveShared = "rshared",
        /// On both sides.
        Shared = "shared",
        /// Only in the container, for all mounts below.
        RecursiveSlave = "rslave",
        /// Only in the container.
        Slave = "slave",
    }
}

string_enum! {
    /// What happens to mounts below a folder of the host.
    Recursive {
        /// They are mounted, too; read-only as far as the kernel can.
        Enabled = "enabled",
        /// They are not.
        Disabled = "disabled",
        /// They stay writable.
        Writable = "writable",
        /// They are read-only, or the mount fails.
        ReadOnly = "readonly",
    }
}

string_enum! {
    /// Who may use a folder under SELinux.
    SeLinux {
        /// All containers.
        Shared = "z",
        /// Only this one.
        Private = "Z",
    }
}

record! {
    /// A mount.
    Mount {
        /// What is mounted.
        kind: MountKind = "type",
        /// The volume's key, the path on the host, or the image.
        source: String = "source",
        /// The path in the container.
        target: String = "target",
        /// Whether it cannot be written.
        read_only: bool = "read_only",
        /// Docker Desktop's hint about caches.
        consistency: String = "consistency",
        /// Options of a folder of the host.
        bind: Option<Bind> = "bind",
        /// Options of a volume.
        volume: Option<VolumeOptions> = "volume",
        /// Options of memory.
        tmpfs: Option<Memory> = "tmpfs",
        /// Options of an image.
        image: Option<ImageOptions> = "image",
    }
}

/// A switch that is on unless the file turns it off. `docker compose config` shows it only if the file turns it on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DefaultTrue(Option<bool>);

impl DefaultTrue {
    /// Whether it is on.
    pub fn is_on(self) -> bool {
        self.0.unwrap_or(true)
    }
}

impl Field for DefaultTrue {
    fn read(node: &Node) -> Result<Self, Fault> {
        bool::read(node).map(|value| Self(Some(value)))
    }

    fn show(&self, _: Format) -> Output {
        Output::Bool(self.is_on())
    }

    fn omits(&self, _: Format) -> bool {
        self.0 != Some(true)
    }
}

record! {
    /// Options of a folder of the host.
    Bind {
        /// Its label under SELinux.
        selinux: Option<SeLinux> = "selinux",
        /// How mounts propagate.
        propagation: Option<Propagation> = "propagation",
        /// Whether a missing folder is made.
        create_host_path: DefaultTrue = "create_host_path",
        /// What happens to mounts below it.
        recursive: Option<Recursive> = "recursive",
    }
}

record! {
    /// Options of a volume.
    VolumeOptions {
        /// Labels of a volume that is made for this mount.
        labels: BTreeMap<String, String> = "labels",
        /// Whether an empty volume stays empty, instead of getting the image's files.
        nocopy: bool = "nocopy",
        /// The folder of the volume that is mounted.
        subpath: String = "subpath",
    }
}

record! {
    /// Options of a file system in memory.
    Memory {
        /// Its size.
        size: Size = "size",
        /// The permissions of its root.
        mode: Option<RootMode> = "mode",
    }
}

record! {
    /// Options of a mounted image.
    ImageOptions {
        /// The folder of the image that is mounted.
        subpath: String = "subpath",
    }
}

/// The permissions of a folder, which are printed as a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RootMode(pub u32);

impl Field for RootMode {
    fn read(node: &Node) -> Result<Self, Fault> {
        Mode::read(node).map(|Mode(mode)| RootMode(mode))
    }

    fn show(&self, _: Format) -> Output {
        Output::Int(self.0.into())
    }

    fn omits(&self, _: Format) -> bool {
        self.0 == 0
    }
}
