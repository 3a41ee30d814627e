//! File system types, as statfs(2) reports them.

use rustix::fs::StatFs;
use std::io;
use std::path::Path;

/// The type of a file system. The numbers are those of linux/magic.h, and of OpenZFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSystem {
    /// A disk that only one machine can mount, with the type's name.
    Local(&'static str),
    /// tmpfs.
    Tmpfs,
    /// overlayfs.
    Overlay,
    /// NFS.
    Nfs,
    /// The file system of namespace files.
    Nsfs,
    /// Any other type.
    Other,
}

impl FileSystem {
    /// Returns the type of the file system that `path` is on.
    ///
    /// # Errors
    ///
    /// Fails if `path` does not exist or is not accessible.
    pub fn from_path(path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(rustix::fs::statfs(path.as_ref())?.into())
    }

    /// Returns the type's usual name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Local(name) => name,
            Self::Tmpfs => "tmpfs",
            Self::Overlay => "overlayfs",
            Self::Nfs => "NFS",
            Self::Nsfs => "nsfs",
            Self::Other => "another file system",
        }
    }

    /// Returns whether overlayfs refuses this type as an upper layer, so that no container can start on it.
    pub fn refuses_upper_layer(self) -> bool {
        matches!(self, Self::Overlay | Self::Nfs)
    }
}

impl From<StatFs> for FileSystem {
    fn from(stat: StatFs) -> Self {
        match stat.f_type {
            0xef53 => Self::Local("ext4"),
            0x5846_5342 => Self::Local("xfs"),
            0x9123_683e => Self::Local("btrfs"),
            0x2fc1_2fc1 => Self::Local("zfs"),
            0xf2f5_2010 => Self::Local("f2fs"),
            0xca45_1a4e => Self::Local("bcachefs"),
            0x0102_1994 => Self::Tmpfs,
            0x794c_7630 => Self::Overlay,
            0x6969 => Self::Nfs,
            0x6e73_6673 => Self::Nsfs,
            _ => Self::Other,
        }
    }
}
