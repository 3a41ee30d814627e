//! The interface between the engine and volume drivers.

use crate::error::Result;
use gantry_plugin::HostPath;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Driver options as specified by the user.
pub type Options = BTreeMap<String, String>;

/// A volume that exists in a driver but has no engine record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredVolume {
    /// Volume name.
    pub name: String,
    /// Creation time, or the discovery time if unknown.
    pub created: Timestamp,
}

/// A storage backend for volumes. All methods may block. The engine serializes create and remove calls for
/// each volume.
///
/// Removal has two phases for crash safety: the driver sets the data aside, the engine deletes its record,
/// and the driver then discards the data. A driver that cannot do this deletes the data in the first phase.
pub trait VolumeDriver: Send + Sync + 'static {
    /// Validates volume options.
    ///
    /// # Errors
    ///
    /// Fails if an option is unknown, unsupported or has an invalid value.
    fn check(&self, options: &Options) -> Result<()>;

    /// Creates a volume, leaving an existing one unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be allocated or the options cannot be applied.
    fn create(&self, name: &str, options: &Options) -> Result<()>;

    /// Returns the path of the volume's data when mounted, or an empty path if it is not known in advance.
    fn path(&self, name: &str) -> PathBuf;

    /// Mounts the volume for `user`. Must be idempotent and safe to call concurrently for different users.
    ///
    /// # Errors
    ///
    /// Fails if the backing storage is unavailable or rejects the mount options.
    fn mount(&self, name: &str, options: &Options, user: &str) -> Result<HostPath>;

    /// Releases the mount held by `user`. May be called without a matching mount.
    ///
    /// # Errors
    ///
    /// Fails if the backing file system cannot be unmounted.
    fn unmount(&self, name: &str, options: &Options, user: &str) -> Result<()>;

    /// Begins a removal. Afterward, a new volume with the same name would be empty.
    ///
    /// # Errors
    ///
    /// Fails if the data cannot be unmounted or moved, or the backend rejects the removal.
    fn set_aside(&self, name: &str) -> Result<()>;

    /// Rolls back [`Self::set_aside`].
    ///
    /// # Errors
    ///
    /// Fails if the data cannot be moved back to its original location.
    fn put_back(&self, name: &str) -> Result<()>;

    /// Completes a volume's removal by deleting the data that was set aside.
    ///
    /// # Errors
    ///
    /// Fails if the data cannot be deleted.
    fn discard(&self, name: &str) -> Result<()>;

    /// Returns the path of the marker file that exists while the volume is being populated from an image.
    /// Returns `None` if volumes with these options are never populated.
    fn filling_mark(&self, name: &str, options: &Options) -> Option<PathBuf>;

    /// Lists the volumes that have no engine record, after completing or rolling back interrupted removals.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be listed or an interrupted removal cannot be completed.
    fn found(&self, _is_known: &dyn Fn(&str) -> bool) -> Result<Vec<DiscoveredVolume>> {
        Ok(Vec::new())
    }
}
