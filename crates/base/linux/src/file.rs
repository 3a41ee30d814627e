//! Replaces files atomically.

use std::io;
use std::path::Path;

/// Writes beside the file, and renames: a full disk costs nothing that was there.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, bytes).and_then(|()| std::fs::rename(&fresh, path)).inspect_err(|_| {
        // It may not even exist.
        let _ = std::fs::remove_file(&fresh);
    })
}
