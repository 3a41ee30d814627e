//! Tracks the format version of the data directory. This version applies to every data file and runtime file
//! that does not carry its own version (docs/internals/formats.md).
//!
//! If the daemon cannot parse a file, it assumes that a write was interrupted and deletes the file. Files in
//! a newer format would be deleted by mistake, so the daemon checks the version before reading any other
//! file.

use super::{StartError, file, replace};
use gantry_model::error::chain;
use gantry_model::format::{self, FormatHeader};
use std::io;
use std::path::Path;

/// Current format version of the data directory. Increment the version whenever a change would cause an older
/// daemon to misread an unversioned file.
const FORMAT: u32 = 1;
const FILE: &str = "format.json";

/// Records the current format version in the data directory. Fails if the directory already has a newer
/// format. The caller must hold the directory lock.
pub fn claim(dir: &Path) -> Result<(), StartError> {
    let path = dir.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => match format::read::<FormatHeader>(&bytes, FORMAT) {
            Ok(FormatHeader { format: FORMAT }) => Ok(()),
            Ok(_) => write(&path),
            Err(source) => Err(StartError::Format { path, source }),
        },
        // A missing file implies format 1, so a write failure is not fatal and the daemon can start on a full
        // disk.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if let Err(error) = write(&path) {
                tracing::warn!(error = chain(&error), "failed to record the data directory format");
            }
            Ok(())
        }
        Err(error) => Err(file("read", &path)(error)),
    }
}

fn write(path: &Path) -> Result<(), StartError> {
    replace(path, &serde_json::json!(FormatHeader { format: FORMAT }).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_marked_and_that_of_a_newer_program_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        for _ in 0..2 {
            claim(dir.path()).unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), br#"{"format":1}"#);
            std::fs::write(&path, r#"{"format":0}"#).unwrap();
        }
        std::fs::write(&path, r#"{"format":2,"more":true}"#).unwrap();
        assert_eq!(
            chain(&claim(dir.path()).unwrap_err()),
            format!(
                "failed to read {}: format 2 is newer than this release supports (up to 1)",
                path.display()
            )
        );
    }
}
