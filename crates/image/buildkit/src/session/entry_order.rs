//! The order of entries: each folder comes before its content, and names rise byte by byte. Whoever checks it knows that no path
//! leads outside or through a link, and that none comes twice.

use gantry_model::build::{Entry, Kind};
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// PATH_MAX of Linux.
const MAX_PATH_LEN: usize = 4096;
/// NAME_MAX of Linux.
const MAX_NAME_LEN: usize = 255;

/// Why an entry can't stand where it does.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum OrderError {
    /// The path is empty, absolute, too long or has `.`, `..` or empty parts.
    #[error("entry {0:?}: its path does not lead into the directory")]
    Path(PathBuf),
    /// It comes after one that it should come before, or twice.
    #[error("entry {0:?} comes after {1:?}")]
    Late(PathBuf, PathBuf),
    /// Its folder was not announced as one.
    #[error("entry {0:?}: its folder did not come before")]
    NoDir(PathBuf),
    /// It is said to be another name of a file that did not come.
    #[error("entry {0:?}: a link to {1:?}, which is no file before it")]
    NoFile(PathBuf, PathBuf),
    /// It is a symbolic link without a target.
    #[error("entry {0:?}: a symbolic link that leads nowhere")]
    NoTarget(PathBuf),
}

/// Checks entries one after the other.
#[derive(Default)]
pub(super) struct OrderValidator {
    last: PathBuf,
    /// The folders that lead to the last entry, and itself if it is one.
    dirs: Vec<PathBuf>,
    /// Files so far, as hashes that nobody outside can foresee: links need them, and paths would take much memory.
    files: HashSet<u64>,
    hasher: RandomState,
}

impl OrderValidator {
    /// Takes the next entry.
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
