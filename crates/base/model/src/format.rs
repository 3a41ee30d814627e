//! The format of a saved file: a number in the file that says how to read the rest.
//!
//! A program reads all formats up to its own. It refuses newer ones with a clear error, before it changes
//! anything. If you change a file's layout, raise its number, keep a reader for the older ones, and leave the
//! fixture of the previous release (`tests/release`) as it is.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A file was written by a newer program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("format {found} is newer than this program, which reads up to {known}")]
pub struct NewerFormatError {
    /// The format of the file.
    pub found: u32,
    /// The newest format that this program knows.
    pub known: u32,
}

/// Why a saved file can't be read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A newer program wrote it.
    #[error(transparent)]
    Newer(#[from] NewerFormatError),
    /// It is damaged.
    #[error(transparent)]
    Damaged(#[from] serde_json::Error),
}

/// The beginning of every format.
#[derive(Debug, Serialize, Deserialize)]
pub struct FormatHeader {
    /// The format.
    pub format: u32,
}

impl FormatHeader {
    /// Refuses a format that is newer than `known`.
    pub fn check(&self, known: u32) -> Result<(), NewerFormatError> {
        if self.format > known { Err(NewerFormatError { found: self.format, known }) } else { Ok(()) }
    }
}

/// Reads JSON with a format up to `known`. The number is read on its own first, because the rest of a newer
/// format may look different.
pub fn read<T: DeserializeOwned>(bytes: &[u8], known: u32) -> Result<T, FormatError> {
    serde_json::from_slice::<FormatHeader>(bytes)?.check(known)?;
    Ok(serde_json::from_slice(bytes)?)
}
