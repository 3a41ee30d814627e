//! Volume drivers, which store the content of volumes. A driver is chosen by its name.

use crate::error::Result;
use gantry_plugin::HostPath;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Options of a volume in the user's form.
pub type Options = BTreeMap<String, String>;

/// A volume that a driver has but the engine does not know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredVolume {
    /// Its name.
    pub name: String,
    /// When it was created, if that is known.
    pub created: Timestamp,
}

/// Stores the content of volumes. All methods may block. A volume is created and removed by one call at a time.
///
/// A removal has two steps, so that nothing is lost if the engine dies in between. The content is set aside,
/// the engine removes its record, and then the content is discarded. A driver that cannot do this removes the
/// content in the first step.
pub trait VolumeDriver: Send + Sync + 'static {
    /// Refuses options that have no effect.
    fn check(&self, options: &Options) -> Result<()>;

    /// Creates a volume. An existing one is not changed.
    fn create(&self, name: &str, options: &Options) -> Result<()>;

    /// The path of the content while the volume is mounted; empty if that is not known in advance.
    fn path(&self, name: &str) -> PathBuf;

    /// Makes the content available for one user, who may have it already. Several users may ask at the same time.
    fn mount(&self, name: &str, options: &Options, user: &str) -> Result<HostPath>;

    /// Ends one use, which may never have begun.
    fn unmount(&self, name: &str, options: &Options, user: &str) -> Result<()>;

    /// Starts a removal. After this, a new volume with the same name would be empty.
    fn set_aside(&self, name: &str) -> Result<()>;

    /// Undoes the start of a removal.
    fn put_back(&self, name: &str) -> Result<()>;

    /// Completes a removal.
    fn discard(&self, name: &str) -> Result<()>;

    /// The path of a file which marks that an empty volume is being filled from an image; `None`: volumes
    /// with these options are never filled.
    fn filling_mark(&self, name: &str, options: &Options) -> Option<PathBuf>;

    /// Volumes of the driver that the engine does not know. Removals that a dead engine had started are first
    /// completed or undone.
    fn found(&self, _is_known: &dyn Fn(&str) -> bool) -> Result<Vec<DiscoveredVolume>> {
        Ok(Vec::new())
    }
}
