//! Tracks the format version of the data directory. This version applies to every data file and runtime file
//! that does not carry its own version (docs/internals/formats.md).
//!
//! If the daemon cannot parse a file, it assumes that a write was interrupted and deletes the file. Files in
//! another format would be deleted by mistake, so the daemon checks the version before it touches any file.

use super::{StartError, file, replace};
use crate::lock::DataLock;
use gantry_model::format::{self, FormatError, FormatHeader};
use std::io;
use std::path::Path;

/// Current format version of the data directory. Increment the version whenever the layout of an unversioned
/// file changes.
const FORMAT: u32 = 2;
const FILE: &str = "format.json";
/// The files that hold a daemon's records. Other content does not make a directory old: purging the package
/// keeps volumes and pushed images, and a new daemon adopts them.
const RECORDS: [&str; 5] =
    ["daemon-id", "engine.redb", "images/catalog.redb", "network/networks.json", "cluster/node.json"];

/// Locks the data directory, and records the format version in a new one. A directory in another format is
/// refused first, because locking writes to it.
pub fn claim(dir: &Path) -> Result<DataLock, StartError> {
    let path = dir.join(FILE);
    let older = || StartError::OlderFormat { dir: dir.to_owned() };
    let is_new = match std::fs::read(&path) {
        Ok(bytes) => match format::read::<FormatHeader>(&bytes, FORMAT) {
            Ok(_) => false,
            Err(FormatError::Unsupported(format)) if format.found < FORMAT => return Err(older()),
            Err(source) => return Err(StartError::Format { path, source }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if RECORDS.iter().any(|name| dir.join(name).exists()) {
                return Err(older());
            }
            true
        }
        Err(error) => return Err(file("read", &path)(error)),
    };
    let lock = DataLock::claim(dir)?;
    if is_new {
        replace(&path, &serde_json::json!(FormatHeader { format: FORMAT }).to_string())?;
    }
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::error::chain;
    use std::fs;

    fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    /// Returns the error for a directory with `files`, after checking that it has not changed.
    fn refusal(files: &[(&str, &str)]) -> String {
        let dir = directory(files);
        let entries = || fs::read_dir(dir.path()).unwrap().count();
        let before = entries();
        let error = chain(&claim(dir.path()).unwrap_err());
        assert_eq!(entries(), before);
        for (name, text) in files {
            assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), *text);
        }
        error.replace(dir.path().to_str().unwrap(), "DIR")
    }

    #[test]
    fn a_directory_without_records_is_marked_and_accepted_again() {
        let dir = directory(&[("volumes/photos/_data/one", "cat"), ("registry/blobs/a", "")]);
        drop(claim(dir.path()).unwrap());
        assert_eq!(fs::read(dir.path().join(FILE)).unwrap(), br#"{"format":2}"#);
        fs::write(dir.path().join("engine.redb"), "records").unwrap();
        claim(dir.path()).unwrap();
        claim(&dir.path().join("missing")).unwrap();
    }

    #[test]
    fn a_directory_in_an_older_format_is_refused_and_left_untouched() {
        let marked = refusal(&[(FILE, r#"{"format":1}"#), ("daemon.lock", "7\n")]);
        assert!(marked.starts_with("the data directory DIR is in an older format"), "{marked}");
        assert!(marked.contains("--data-root"), "{marked}");
        for record in RECORDS {
            assert_eq!(refusal(&[(record, "data")]), marked, "{record}");
        }
    }

    #[test]
    fn a_directory_in_a_newer_format_is_refused_and_left_untouched() {
        assert_eq!(
            refusal(&[(FILE, r#"{"format":3,"more":true}"#)]),
            "failed to read DIR/format.json: format 3 is newer than this release supports (format 2)"
        );
    }
}
