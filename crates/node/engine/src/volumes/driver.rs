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

/// A storage backend for volumes. All methods may block. The engine never runs create or remove calls for the
/// same volume concurrently.
///
/// To be safe against crashes, a volume is removed in three steps:
///
/// 1. The driver sets the volume's data aside.
/// 2. The engine deletes the volume's record.
/// 3. The driver discards the data.
///
/// If a driver cannot set data aside, the driver deletes the data in step 1.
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

    /// Returns the path at which the volume's data is available while the volume is mounted. If the driver
    /// does not know the path before mounting, returns an empty path.
    fn path(&self, name: &str) -> PathBuf;

    /// Mounts the volume on behalf of `user`, the ID of the container or operation that needs it. Must be
    /// idempotent and safe to call concurrently with different IDs.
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

    /// Begins removing a volume by setting its data aside. A volume created with the same name afterward
    /// starts out empty.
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

    /// Completes or rolls back any interrupted volume removals. Then lists the volumes that exist in the
    /// storage but have no record in the engine.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be listed or an interrupted removal cannot be completed.
    fn found(&self, _is_known: &dyn Fn(&str) -> bool) -> Result<Vec<DiscoveredVolume>> {
        Ok(Vec::new())
    }
}
