//! Format versions of persisted files.
//!
//! A release reads only its own version of each format, and rejects any other before modifying anything. When
//! you change a file's layout, increment its version (docs/internals/formats.md).

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The error returned for data in a format that this release does not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("format {found} is {} than this release supports (format {known})", if .found < .known { "older" } else { "newer" })]
pub struct UnsupportedFormatError {
    /// Format version of the data.
    pub found: u32,
    /// Format version that this release supports.
    pub known: u32,
}

/// The error returned when a persisted file cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The file was written by another release.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFormatError),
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
    /// Fails if the version is not `known`.
    pub fn check(&self, known: u32) -> Result<(), UnsupportedFormatError> {
        if self.format == known { Ok(()) } else { Err(UnsupportedFormatError { found: self.format, known }) }
    }
}

/// Deserializes a versioned JSON file. The version is read first, because another format may have a different
/// structure.
///
/// # Errors
///
/// Returns [`FormatError::Unsupported`] if the version is not `known`, and [`FormatError::Damaged`] if the
/// JSON is invalid.
pub fn read<T: DeserializeOwned>(bytes: &[u8], known: u32) -> Result<T, FormatError> {
    serde_json::from_slice::<FormatHeader>(bytes)?.check(known)?;
    Ok(serde_json::from_slice(bytes)?)
}
