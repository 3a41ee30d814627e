//! Format versions of persisted files.
//!
//! Each release reads every format version up to its own, and rejects newer versions before modifying
//! anything. When you change a file's layout, increment its version, keep a reader for the older versions,
//! and leave the previous release's fixture (`tests/release`) unchanged.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The error returned for a file written by a newer release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("format {found} is newer than this release supports (up to {known})")]
pub struct NewerFormatError {
    /// Format version of the file.
    pub found: u32,
    /// Highest format version that this release supports.
    pub known: u32,
}

/// The error returned when a persisted file cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The file was written by a newer release.
    #[error(transparent)]
    Newer(#[from] NewerFormatError),
    /// The file is corrupt.
    #[error(transparent)]
    Damaged(#[from] serde_json::Error),
}

/// The header common to all format versions.
#[derive(Debug, Serialize, Deserialize)]
pub struct FormatHeader {
    /// Format version.
    pub format: u32,
}

impl FormatHeader {
    /// Checks that the format version is supported.
    ///
    /// # Errors
    ///
    /// Fails if the version is greater than `known`.
    pub fn check(&self, known: u32) -> Result<(), NewerFormatError> {
        if self.format > known { Err(NewerFormatError { found: self.format, known }) } else { Ok(()) }
    }
}

/// Deserializes a versioned JSON file. The version is read first, because a newer format may have a different
/// structure.
///
/// # Errors
///
/// Returns [`FormatError::Newer`] if the version is greater than `known`, and [`FormatError::Damaged`] if the
/// JSON is invalid.
pub fn read<T: DeserializeOwned>(bytes: &[u8], known: u32) -> Result<T, FormatError> {
    serde_json::from_slice::<FormatHeader>(bytes)?.check(known)?;
    Ok(serde_json::from_slice(bytes)?)
}
