//! Discovery of the block devices that I/O limits can apply to.

use std::{fs, io};

/// Returns the major and minor numbers of all whole disks with a nonzero size.
///
/// # Errors
///
/// Fails if `/sys/block` cannot be listed.
pub fn disks() -> io::Result<Vec<(i64, i64)>> {
    let number = |disk: fs::DirEntry| {
        let read = |name: &str| fs::read_to_string(disk.path().join(name)).ok();
        read("size").filter(|size| size.trim() != "0")?;
        let text = read("dev")?;
        let (major, minor) = text.trim().split_once(':')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    Ok(fs::read_dir("/sys/block")?.flatten().filter_map(number).collect())
}
