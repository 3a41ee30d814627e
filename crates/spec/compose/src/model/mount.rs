//! Volume, bind, tmpfs and image mounts.

use crate::error::Fault;
use crate::model::field::Field;
use crate::model::field::record;
use crate::model::text::{Mode, Size, string_enum};
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

string_enum! {
    /// Type of a mount.
    MountKind {
        /// A named volume, or an anonymous one if there is no source.
        Volume = "volume",
        /// A file or directory on the host.
        Bind = "bind",
        /// An in-memory file system.
        Tmpfs = "tmpfs",
        /// A cluster volume.
        Cluster = "cluster",
        /// A Windows named pipe.
        Pipe = "npipe",
        /// An image's files.
        Image = "image",
    }
}

string_enum! {
    /// Mount propagation mode of a bind mount.
    Propagation {
        /// No propagation, applied recursively.
        RecursivePrivate = "rprivate",
        /// No propagation.
        Private = "private",
        /// Bidirectional propagation, applied recursively.
        RecursiveShared = "rshared",
        /// Bidirectional propagation.
        Shared = "shared",
        /// Host-to-container propagation, applied recursively.
        RecursiveSlave = "rslave",
        /// Host-to-container propagation.
        Slave = "slave",
    }
}

string_enum! {
    /// Handling of submounts in a bind mount.
    Recursive {
        /// The bind mount includes submounts. If the bind mount is read-only and the kernel supports
        /// recursive read-only mounts, the submounts are also read-only.
        Enabled = "enabled",
        /// Submounts are excluded.
        Disabled = "disabled",
        /// Submounts remain writable in a read-only mount.
        Writable = "writable",
        /// Submounts are made read-only. The mount fails if the kernel does not support this.
        ReadOnly = "readonly",
    }
}

string_enum! {
    /// SELinux relabeling mode of a bind mount.
    SeLinux {
        /// The content is shared between containers.
        Shared = "z",
        /// The content is private to this container.
        Private = "Z",
    }
}

record! {
    /// An entry in a service's `volumes`, in long syntax.
    Mount {
        /// Mount type.
        kind: MountKind = "type",
        /// The mount source. For a volume, this is a key of the top-level `volumes` section. For a bind
        /// mount, this is a host path. For an image mount, this is an image reference.
        source: String = "source",
        /// The path in the container.
        target: String = "target",
        /// Whether the mount is read-only.
        read_only: bool = "read_only",
        /// Cache consistency hint for Docker Desktop.
        consistency: String = "consistency",
        /// Options for a bind mount.
        bind: Option<Bind> = "bind",
        /// Options for a volume mount.
        volume: Option<VolumeOptions> = "volume",
        /// Options for a tmpfs mount.
        tmpfs: Option<Memory> = "tmpfs",
        /// Options for an image mount.
        image: Option<ImageOptions> = "image",
    }
}

/// A boolean that defaults to `true`. `docker compose config` prints it only if it is explicitly enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DefaultTrue(Option<bool>);

impl DefaultTrue {
    /// Returns the effective value.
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
    /// Bind mount options.
    Bind {
        /// SELinux relabeling mode.
        selinux: Option<SeLinux> = "selinux",
        /// Mount propagation mode.
        propagation: Option<Propagation> = "propagation",
        /// Whether to create the source directory if it is missing.
        create_host_path: DefaultTrue = "create_host_path",
        /// Handling of submounts.
        recursive: Option<Recursive> = "recursive",
    }
}

record! {
    /// Volume mount options.
    VolumeOptions {
        /// Labels to apply if this mount creates the volume.
        labels: BTreeMap<String, String> = "labels",
        /// Whether to skip populating an empty volume from the image.
        nocopy: bool = "nocopy",
        /// Subdirectory of the volume to mount.
        subpath: String = "subpath",
    }
}

record! {
    /// tmpfs mount options.
    Memory {
        /// Size limit in bytes.
        size: Size = "size",
        /// Permission bits of the root directory.
        mode: Option<RootMode> = "mode",
    }
}

record! {
    /// Options of a mounted image.
    ImageOptions {
        /// Subdirectory of the image to mount.
        subpath: String = "subpath",
    }
}

/// Permission bits of a tmpfs root, printed as an integer rather than an octal string.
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
