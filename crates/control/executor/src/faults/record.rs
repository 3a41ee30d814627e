//! Records of the faults on this node. Each fault has one JSON Lines file. If a record cannot be written, the
//! injection still proceeds.

use gantry_model::fault::Entry;
use gantry_model::id::ResourceId;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

/// Size in bytes at which a record stops accepting entries.
const MAX_FILE_SIZE: u64 = 16 << 20;
/// Age after which leftover record files are pruned.
const RETENTION: Duration = Duration::from_secs(90 * 24 * 3600);
/// Extension of the file that marks a fault as stopped on this node.
const STOPPED_EXTENSION: &str = "stopped";
const RECORD_EXTENSION: &str = "jsonl";

/// The directory containing the fault records.
#[derive(Debug)]
pub struct Records(pub PathBuf);

impl Records {
    /// Returns the path of a fault's file, validating the untrusted ID first.
    fn path(&self, fault: &ResourceId, ending: &str) -> io::Result<PathBuf> {
        ResourceId::parse(fault.as_str()).map_err(io::Error::other)?;
        Ok(self.0.join(format!("{fault}.{ending}")))
    }

    fn append(&self, fault: &ResourceId, ending: &str, bytes: &[u8]) {
        let write = || {
            fs::create_dir_all(&self.0)?;
            let mut file = File::options().append(true).create(true).open(self.path(fault, ending)?)?;
            if file.metadata()?.len() < MAX_FILE_SIZE { file.write_all(bytes) } else { Ok(()) }
        };
        if let Err(error) = write() {
            tracing::warn!(%fault, dir = %self.0.display(), %error, "failed to write a fault record");
        }
    }

    /// Appends an entry. Each entry starts with a newline, so an entry truncated by a full disk cannot
    /// corrupt the entry after it.
    pub fn add(&self, fault: &ResourceId, entry: &Entry) {
        self.append(
            fault,
            RECORD_EXTENSION,
            format!("\n{}", serde_json::to_string(entry).unwrap_or_default()).as_bytes(),
        );
    }

    /// Returns a fault's entries and whether the file reached its size limit.
    pub fn read(&self, fault: &ResourceId) -> io::Result<(Vec<Entry>, bool)> {
        let bytes = match fs::read(self.path(fault, RECORD_EXTENSION)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => other?,
        };
        let entries = bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        Ok((entries.collect(), bytes.len() as u64 >= MAX_FILE_SIZE))
    }

    /// Marks a fault as stopped on this node. The marker survives daemon restarts.
    pub fn mark_stopped(&self, fault: &ResourceId) {
        self.append(fault, STOPPED_EXTENSION, b"");
    }

    /// Returns whether a fault is marked as stopped on this node.
    pub fn was_stopped(&self, fault: &ResourceId) -> bool {
        self.path(fault, STOPPED_EXTENSION).is_ok_and(|path| path.exists())
    }

    /// Removes the files of a fault.
    pub fn remove(&self, fault: &ResourceId) -> io::Result<()> {
        [RECORD_EXTENSION, STOPPED_EXTENSION].into_iter().try_for_each(|ending| {
            match fs::remove_file(self.path(fault, ending)?) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            }
        })
    }

    /// Removes fault records that are older than the retention period. Such records remain if, for example, a
    /// fault was deleted while this node was offline.
    pub fn prune(&self) {
        let age = |file: &fs::DirEntry| file.metadata().ok()?.modified().ok()?.elapsed().ok();
        for file in
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter(|file| age(file) > Some(RETENTION))
        {
            // On failure, the removal is retried at the next startup.
            let _ = fs::remove_file(file.path());
        }
    }
}
