//! Converts directory entries to and from the fsutil wire format.

use crate::proto::moby::filesync::v1::Stat;
use gantry_model::build::{Entry, Kind};
use jiff::Timestamp;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

// The upper mode bits follow Go's os.FileMode, not Unix.
const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const FIFO: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHARACTER: u32 = 1 << 21;
/// The setuid, setgid and sticky bits as (Go, Unix) pairs.
const SPECIAL: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

/// Decodes an entry. Paths are validated separately by [`super::entry_order`].
pub(super) fn read(stat: Stat) -> Option<Entry> {
    let path = |bytes: Vec<u8>| PathBuf::from(OsString::from_vec(bytes));
    let device = (u32::try_from(stat.major), u32::try_from(stat.minor));
    let kind = match stat.mode {
        mode if mode & DIRECTORY != 0 => Kind::Directory,
        mode if mode & SYMLINK != 0 => Kind::Symlink(path(stat.link)),
        mode if mode & FIFO != 0 => Kind::Fifo,
        mode if mode & SOCKET != 0 => Kind::Socket,
        mode if mode & DEVICE != 0 => {
            let (major, minor) = (device.0.ok()?, device.1.ok()?);
            if mode & CHARACTER != 0 {
                Kind::CharacterDevice(major, minor)
            } else {
                Kind::BlockDevice(major, minor)
            }
        }
        _ if !stat.link.is_empty() => Kind::HardLink(path(stat.link)),
        _ => Kind::File(u64::try_from(stat.size).ok()?),
    };
    let special = SPECIAL.iter().filter(|(go, _)| stat.mode & go != 0).map(|(_, unix)| unix).sum::<u32>();
    Some(Entry {
        path: path(stat.path),
        kind,
        mode: stat.mode & 0o777 | special,
        uid: stat.uid,
        gid: stat.gid,
        modified: Timestamp::from_nanosecond(stat.modified.into()).unwrap_or(Timestamp::UNIX_EPOCH),
        xattrs: stat.xattrs,
    })
}

/// Encodes an entry.
pub(super) fn write(entry: Entry) -> Stat {
    let mut stat = Stat {
        path: entry.path.into_os_string().into_vec(),
        mode: entry.mode & 0o777,
        uid: entry.uid,
        gid: entry.gid,
        modified: i64::try_from(entry.modified.as_nanosecond()).unwrap_or_default(),
        xattrs: entry.xattrs,
        ..Stat::default()
    };
    stat.mode |= SPECIAL.iter().filter(|(_, unix)| entry.mode & unix != 0).map(|(go, _)| go).sum::<u32>();
    match entry.kind {
        Kind::File(size) => stat.size = i64::try_from(size).unwrap_or(i64::MAX),
        Kind::Directory => stat.mode |= DIRECTORY,
        Kind::Symlink(target) => {
            stat.mode |= SYMLINK;
            stat.size = i64::try_from(target.as_os_str().len()).unwrap_or_default();
            stat.link = target.as_os_str().as_bytes().to_vec();
        }
        Kind::HardLink(first) => stat.link = first.into_os_string().into_vec(),
        Kind::BlockDevice(major, minor) => stat.device(DEVICE, major, minor),
        Kind::CharacterDevice(major, minor) => stat.device(DEVICE | CHARACTER, major, minor),
        Kind::Fifo => stat.mode |= FIFO,
        Kind::Socket => stat.mode |= SOCKET,
    }
    stat
}

impl Stat {
    fn device(&mut self, mode: u32, major: u32, minor: u32) {
        self.mode |= mode;
        (self.major, self.minor) = (major.into(), minor.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn entries_come_back_as_they_were_written() {
        let kinds = [
            Kind::File(7),
            Kind::Directory,
            Kind::Symlink("/etc".into()),
            Kind::HardLink("a".into()),
            Kind::BlockDevice(8, 1),
            Kind::CharacterDevice(1, 3),
            Kind::Fifo,
            Kind::Socket,
        ];
        for kind in kinds {
            let path = PathBuf::from(OsString::from_vec(b"caf\xe9".to_vec()));
            let modified = Timestamp::from_nanosecond(1_500_000_000_000_000_001).unwrap();
            let xattrs = BTreeMap::from([("user.a".to_owned(), vec![1])]);
            let entry = Entry { path, kind, mode: 0o6755, uid: 1, gid: 2, modified, xattrs };
            assert_eq!(read(write(entry.clone())), Some(entry));
        }
    }
}
