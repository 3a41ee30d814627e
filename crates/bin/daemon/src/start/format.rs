//! The format of all files in the data folder and the run folder that have no number of their own (docs/formats.md).
//!
//! Their readers take what they can't read for the rest of a killed writer, and remove it. So a daemon must not come that far with
//! the files of a newer one.

use super::{StartError, file, replace};
use gantry_model::error::chain;
use gantry_model::format::{self, FormatHeader};
use std::io;
use std::path::Path;

/// Raise it when an older daemon would misread one of these files.
const FORMAT: u32 = 1;
const FILE: &str = "format.json";

/// Refuses the data folder of a newer program, and marks any other as this program's. The caller has the folder's lock.
pub fn claim(dir: &Path) -> Result<(), StartError> {
    let path = dir.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => match format::read::<FormatHeader>(&bytes, FORMAT) {
            Ok(FormatHeader { format: FORMAT }) => Ok(()),
            Ok(_) => write(&path),
            Err(source) => Err(StartError::Format { path, source }),
        },
        // A folder without the file has format 1. So the daemon starts on a full disk, too.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if let Err(error) = write(&path) {
                tracing::warn!(error = chain(&error), "note the format of the data folder");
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
            format!("read {}: format 2 is newer than this program, which reads up to 1", path.display())
        );
    }
}
