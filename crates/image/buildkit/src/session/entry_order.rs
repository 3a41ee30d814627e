//! Validates that entries are sorted bytewise, with each directory before its contents.
//!
//! A valid sequence has no duplicates and no paths that escape the root or traverse a symlink.

use gantry_model::build::{Entry, Kind};
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Linux's `PATH_MAX`.
const MAX_PATH_LEN: usize = 4096;
/// Linux's `NAME_MAX`.
const MAX_NAME_LEN: usize = 255;

/// An invalid or misplaced entry in a directory transfer.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum OrderError {
    /// The path is empty, absolute or too long, or has `.`, `..` or empty components.
    #[error("entry {0:?}: not a valid path within the directory that is being transferred")]
    Path(PathBuf),
    /// The entry is out of order or a duplicate.
    #[error(
        "entry {0:?} is out of order: the entry was received after {1:?} but does not sort after that path"
    )]
    Late(PathBuf, PathBuf),
    /// The entry's parent was not sent as a directory.
    #[error("entry {0:?}: the client did not send the parent directory before this entry")]
    NoDir(PathBuf),
    /// A hard link's target is not an earlier regular file.
    #[error("entry {0:?} is a hard link to {1:?}, but the client has not sent a regular file with that path")]
    NoFile(PathBuf, PathBuf),
    /// A symlink's target is empty or invalid.
    #[error("entry {0:?}: invalid symlink target")]
    NoTarget(PathBuf),
}

/// Validates a sequence of entries.
#[derive(Default)]
pub(super) struct OrderValidator {
    last: PathBuf,
    /// The directories that contain the most recent entry. If that entry is a directory, the list also
    /// includes the entry.
    dirs: Vec<PathBuf>,
    /// The paths that a hard link is allowed to point to. To save memory, only a hash of each path is stored.
    /// The hash function uses a random key.
    files: HashSet<u64>,
    hasher: RandomState,
}

impl OrderValidator {
    /// Validates the next entry.
    pub(super) fn check(&mut self, entry: &Entry) -> Result<(), OrderError> {
        let path = &entry.path;
        if !is_inside(path) {
            return Err(OrderError::Path(excerpt(path)));
        }
        if parts(&self.last).cmp(parts(path)).is_ge() && !self.last.as_os_str().is_empty() {
            return Err(OrderError::Late(path.clone(), self.last.clone()));
        }
        let dir = path.parent().unwrap_or(Path::new(""));
        while self.dirs.last().is_some_and(|last| last != dir) {
            self.dirs.pop();
        }
        if self.dirs.is_empty() && !dir.as_os_str().is_empty() {
            return Err(OrderError::NoDir(path.clone()));
        }
        match &entry.kind {
            Kind::Directory => self.dirs.push(path.clone()),
            Kind::HardLink(first) if !self.files.contains(&self.hasher.hash_one(first.as_os_str())) => {
                return Err(OrderError::NoFile(path.clone(), excerpt(first)));
            }
            Kind::Symlink(target) if !is_target(target) => return Err(OrderError::NoTarget(path.clone())),
            Kind::File(_) => drop(self.files.insert(self.hasher.hash_one(path.as_os_str()))),
            _ => {}
        }
        self.last.clone_from(path);
        Ok(())
    }
}

fn parts(path: &Path) -> impl Iterator<Item = &[u8]> {
    path.as_os_str().as_bytes().split(|byte| *byte == b'/')
}

fn is_inside(path: &Path) -> bool {
    let good =
        |part: &[u8]| !matches!(part, b"" | b"." | b"..") && part.len() <= MAX_NAME_LEN && !part.contains(&0);
    path.as_os_str().len() <= MAX_PATH_LEN && parts(path).all(good)
}

fn is_target(path: &Path) -> bool {
    let bytes = path.as_os_str().as_bytes();
    !bytes.is_empty() && bytes.len() <= MAX_PATH_LEN && !bytes.contains(&0)
}

fn excerpt(path: &Path) -> PathBuf {
    PathBuf::from(path.to_string_lossy().chars().take(200).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    fn entry(path: &str, kind: Kind) -> Entry {
        let modified = Timestamp::UNIX_EPOCH;
        Entry { path: path.into(), kind, mode: 0o644, uid: 0, gid: 0, modified, xattrs: Default::default() }
    }

    fn check(entries: &[(&str, Kind)]) -> Result<(), OrderError> {
        let mut order = OrderValidator::default();
        entries.iter().try_for_each(|(path, kind)| order.check(&entry(path, kind.clone())))
    }

    const FILE: Kind = Kind::File(1);

    #[test]
    fn a_walk_in_order_is_taken() {
        let link = Kind::HardLink("a/b/c".into());
        let walk = [("a", Kind::Directory), ("a/b", Kind::Directory), ("a/b/c", FILE), ("a/b.x", FILE)];
        assert_eq!(check(&walk), Ok(()));
        assert_eq!(check(&[walk.as_slice(), &[("a.b", link), ("b", FILE)]].concat()), Ok(()));
    }

    #[test]
    fn no_path_leads_outside() {
        for path in ["", "/a", "..", "a/../b", "./a", "a//b", "a/", "a\0b", &"a".repeat(256)] {
            assert!(matches!(check(&[(path, FILE)]), Err(OrderError::Path(_))), "{path:?}");
        }
    }

    #[test]
    fn a_directory_is_needed_and_a_link_is_none() {
        let link = Kind::Symlink("/etc".into());
        assert!(matches!(check(&[("a/b", FILE)]), Err(OrderError::NoDir(_))));
        assert!(matches!(check(&[("a", link), ("a/passwd", FILE)]), Err(OrderError::NoDir(_))));
        assert!(matches!(check(&[("a", FILE), ("a/b", FILE)]), Err(OrderError::NoDir(_))));
    }

    #[test]
    fn nothing_comes_twice_or_late() {
        assert!(matches!(check(&[("a", FILE), ("a", Kind::Directory)]), Err(OrderError::Late(..))));
        assert!(matches!(check(&[("b", FILE), ("a", FILE)]), Err(OrderError::Late(..))));
        let gone_back = [("a", Kind::Directory), ("b", FILE), ("a/c", FILE)];
        assert!(matches!(check(&gone_back), Err(OrderError::Late(..))));
    }

    #[test]
    fn a_hard_link_needs_a_file_before_it() {
        for first in ["c", "/etc/passwd", "a"] {
            let links = [("a", Kind::Symlink("x".into())), ("b", Kind::HardLink(first.into())), ("c", FILE)];
            assert!(matches!(check(&links), Err(OrderError::NoFile(..))), "{first}");
        }
    }
}
