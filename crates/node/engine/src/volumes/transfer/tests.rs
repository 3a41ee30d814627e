//! Transfer tests between two directories over a socket pair.

use super::tree::{self, Attributes, Inode, Kind, Tree};
use super::wire::{BLOCK_SIZE, DATA, END, ENTRY, Hasher, Segment, Wire};
use super::{Mirror, Pass, Result, TransferError, TransferProgress, send};
use gantry_linux::root::{FileTime, Root};
use rustix::fs::{CWD, FallocateFlags, FileType, Mode, XattrFlags};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Cursor, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const KEY: [u8; 16] = [7; 16];
const BLOCK: usize = BLOCK_SIZE as usize;
/// A pass that treats every file as recently changed.
const LIVE: Pass = Pass { is_final: false, settled_before: i64::MIN };
const FINAL: Pass = Pass { is_final: true, ..LIVE };

/// A stream that counts the bytes read and reports EOF after `limit`.
struct Metered<R, W> {
    input: io::Take<R>,
    output: W,
}

impl<R: Read, W> Read for Metered<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

impl<R, W: Write> Write for Metered<R, W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.output.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    mirror: Mirror,
    progress: TransferProgress,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [_, copy, parked, _] = ["source", "copy", "parked", "outside"].map(|name| {
            fs::create_dir(dir.path().join(name)).unwrap();
            Root::open(dir.path().join(name)).unwrap()
        });
        Self { dir, mirror: Mirror::new(copy, parked, KEY), progress: TransferProgress::default() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("source").join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> File {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
        File::options().write(true).open(self.path(name)).unwrap()
    }

    /// Runs a pass that is cut off after `limit` bytes and returns the bytes transferred. `meanwhile` runs
    /// after the listing.
    fn try_pass(&mut self, pass: Pass, limit: u64, meanwhile: impl FnOnce()) -> Result<u64> {
        let (root, (near, far)) = (Root::open(self.path("")).unwrap(), UnixStream::pair().unwrap());
        let sender = std::thread::spawn(move || send(&root, b"header", pass, far).is_ok());
        let mut stream = Metered { input: near.try_clone().unwrap().take(limit), output: near };
        let received = self.mirror.receive(&mut stream, pass.is_final, &self.progress, |header| {
            assert_eq!(header, b"header");
            meanwhile();
            Ok(None)
        });
        let bytes = limit - stream.input.limit();
        drop(stream);
        assert!(sender.join().unwrap() || received.is_err());
        received.map(|()| bytes)
    }

    /// Runs a pass, asserts that the trees match, and returns the bytes transferred.
    fn pass(&mut self, pass: Pass) -> u64 {
        let bytes = self.try_pass(pass, u64::MAX, || ()).unwrap();
        assert_eq!(describe(&self.dir.path().join("copy")), describe(&self.path("")));
        assert_eq!(fs::read_dir(self.dir.path().join("parked")).unwrap().count(), 0);
        bytes
    }

    /// Feeds the receiver a stream crafted by a malicious sender.
    fn receive(
        &mut self,
        entries: &[(&str, Kind, u64)],
        rest: impl FnOnce(&mut Wire<&mut Cursor<Vec<u8>>>),
    ) -> Result<()> {
        let own = fs::metadata(self.dir.path()).unwrap();
        let inode = |(number, (path, kind, size)): (u64, &(&str, Kind, u64))| {
            let modified = FileTime::default();
            let attributes =
                Attributes { mode: 0o755, uid: own.uid(), gid: own.gid(), modified, xattrs: BTreeMap::new() };
            let (id, kind, size) = ((1, number), kind.clone(), *size);
            let inode =
                Inode { id, kind, attributes, size, allocated: size, changed: modified, is_settled: false };
            (path.as_bytes().to_vec(), Arc::new(inode))
        };
        let listing: Tree = (0..).zip([("", Kind::Directory, 0)].iter().chain(entries)).map(inode).collect();
        let mut script = Cursor::new(Vec::new());
        let mut wire = Wire::new(&mut script);
        wire.put(ENTRY);
        wire.put_bytes(b"");
        wire.put_tree(&listing).unwrap();
        rest(&mut wire);
        wire.flush().unwrap();
        drop(wire);
        let stream = Metered { input: Cursor::new(script.into_inner()).take(u64::MAX), output: io::sink() };
        self.mirror.receive(stream, false, &self.progress, |_| Ok(None))
    }
}

/// Describes everything that must survive a copy.
fn describe(top: &Path) -> Vec<String> {
    let (listed, mut first_names) = (tree::scan(&Root::open(top).unwrap(), 0).unwrap(), BTreeMap::new());
    let line = |(name, inode): (&Vec<u8>, &Arc<Inode>)| {
        let path = top.join(OsStr::from_bytes(name));
        let meta = fs::symlink_metadata(&path).unwrap();
        let content = if meta.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        let checksum = Hasher::new(&[0; 16]).segment(0, &content);
        let first = first_names.entry(meta.ino()).or_insert_with(|| name.clone());
        let stat = (meta.mode(), meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec(), meta.rdev());
        let (name, first) = (name.escape_ascii(), first.escape_ascii());
        format!("{name} = {first}: {stat:?} {:?} {:?} {checksum:?}", inode.kind, inode.attributes.xattrs)
    };
    listed.iter().map(line).collect()
}

fn pattern(len: usize) -> Vec<u8> {
    let period: Vec<u8> = (1..=251).collect();
    let mut bytes = period.repeat(len / period.len() + 1);
    bytes.truncate(len);
    bytes
}

fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    match rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()) {
        // The temporary directory's file system may not support xattrs.
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
        Err(errno) => panic!("set {name}: {errno}"),
    }
}

/// Returns an ACL that grants read access to UID 1234.
fn acl() -> Vec<u8> {
    let entries =
        [(1_u16, 7_u16, u32::MAX), (2, 4, 1234), (4, 5, u32::MAX), (0x10, 5, u32::MAX), (0x20, 0, u32::MAX)];
    let entry = |(tag, rights, id): (u16, u16, u32)| {
        [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
    };
    2_u32.to_le_bytes().into_iter().chain(entries.into_iter().flat_map(entry)).collect()
}

#[test]
fn all_kinds_of_files_and_attributes_survive() {
    let mut it = Fixture::new();
    it.write("dir/file", pattern(BLOCK + 5));
    it.write("empty", "");
    it.write("shared/without-acl", "x");
    fs::write(it.path("dir").join(OsStr::from_bytes(b"\xff\n")), "not UTF-8").unwrap();
    fs::hard_link(it.path("dir/file"), it.path("link")).unwrap();
    symlink("../outside", it.path("symlink")).unwrap();
    fs::hard_link(it.path("symlink"), it.path("dir/symlink")).unwrap();
    let node = |name: &str, kind: FileType, device: u64| {
        rustix::fs::mknodat(CWD, it.path(name), kind, Mode::RWXU, device).unwrap()
    };
    node("fifo", FileType::Fifo, 0);
    node("socket", FileType::Socket, 0);
    let sparse = it.write("sparse", "");
    sparse.write_all_at(b"middle", 4 << 20).unwrap();
    sparse.set_len(8 << 20).unwrap();
    set_xattr(&it.path("link"), "user.note", b"\0binary");
    set_xattr(&it.path("empty"), "system.posix_acl_access", &acl());
    set_xattr(&it.path("shared"), "system.posix_acl_default", &acl());
    if rustix::process::geteuid().is_root() {
        node("null", FileType::CharacterDevice, rustix::fs::makedev(1, 3));
        for name in ["", "link", "symlink"] {
            std::os::unix::fs::lchown(it.path(name), Some(999), Some(998)).unwrap();
        }
        let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
        set_xattr(&it.path("link"), "security.capability", &capability);
    }
    fs::set_permissions(it.path("link"), Permissions::from_mode(0o4751)).unwrap();
    it.pass(LIVE);
    assert!(fs::metadata(it.dir.path().join("copy/sparse")).unwrap().blocks() < 2048);

    // The copy of this file inherits an ACL that the original does not have.
    it.write("new", "x");
    fs::rename(it.path("new"), it.path("shared/new")).unwrap();
    it.pass(FINAL);
}

#[test]
fn a_later_pass_follows_every_change_and_sends_only_new_blocks() {
    let mut it = Fixture::new();
    let large = it.write("old/large", pattern(16 * BLOCK));
    for name in ["removed", "to-dir", "to-file/inner", "a", "b", "split", "shrunk", "grown"] {
        it.write(name, name.repeat(1000));
    }
    fs::hard_link(it.path("split"), it.path("twin")).unwrap();
    symlink("a", it.path("symlink")).unwrap();
    assert!(it.pass(LIVE) > 16 * BLOCK_SIZE);

    large.write_all_at(b"changed", 3 * BLOCK_SIZE).unwrap();
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&large, hole, 5 * BLOCK_SIZE, BLOCK_SIZE + 8192).unwrap();
    for (from, to) in [("old", "new"), ("a", "swap"), ("b", "a"), ("swap", "b")] {
        fs::rename(it.path(from), it.path(to)).unwrap();
    }
    for name in ["removed", "to-dir", "twin", "symlink"] {
        fs::remove_file(it.path(name)).unwrap();
    }
    fs::remove_dir_all(it.path("to-file")).unwrap();
    for name in ["to-dir/inner", "to-file", "twin", "shrunk"] {
        it.write(name, "new");
    }
    it.write("grown", pattern(10_000)).set_len(1 << 20).unwrap();
    fs::hard_link(it.path("a"), it.path("linked")).unwrap();
    symlink("b", it.path("symlink")).unwrap();
    assert!(it.pass(FINAL) < 3 * BLOCK_SIZE);
}

#[test]
fn a_file_is_read_again_until_its_ctime_has_settled() {
    let mut it = Fixture::new();
    it.write("file", "first");
    let root = Root::open(it.path("")).unwrap();
    it.pass(Pass::new(&root, false));
    let settled = Pass { settled_before: i64::MAX, ..LIVE };
    it.pass(settled);
    assert_eq!(
        it.progress.get().0,
        5,
        "a write right after the first read could have left the ctime as it was"
    );
    it.pass(Pass { is_final: true, ..settled });
    assert_eq!(it.progress.get(), (0, 0));
}

#[test]
fn a_pass_that_is_cut_off_anywhere_fails_and_can_be_repeated() {
    let mut it = Fixture::new();
    let file = it.write("file", "");
    for limit in (0..600).step_by(23).chain((1..8).map(|half| half * BLOCK_SIZE / 2)) {
        it.write("file", pattern(4 * BLOCK));
        assert!(matches!(it.try_pass(LIVE, limit, || ()), Err(TransferError::Stream(_))), "{limit} bytes");
        // Data from the interrupted pass must not appear in this hole.
        file.set_len(0).unwrap();
        file.write_all_at(b"end", 4 * BLOCK_SIZE).unwrap();
        it.pass(LIVE);
    }
}

#[test]
fn a_file_that_is_replaced_by_a_link_is_not_followed() {
    let mut it = Fixture::new();
    it.write("dir/secret", "public");
    let (dir, outside) = (it.path("dir"), it.dir.path().join("outside"));
    fs::write(outside.join("secret"), "secret").unwrap();
    let replace = || fs::remove_dir_all(&dir).and_then(|()| symlink(&outside, &dir)).unwrap();
    it.try_pass(LIVE, u64::MAX, replace).unwrap();
    assert_eq!(fs::read(it.dir.path().join("copy/dir/secret")).unwrap(), [0; 6]);
    it.pass(FINAL);
}

#[test]
fn the_final_pass_fails_if_something_still_writes() {
    let mut it = Fixture::new();
    let file = it.write("file", "x");
    let error = it.try_pass(FINAL, u64::MAX, || file.write_all_at(b"more", 1).unwrap()).unwrap_err();
    assert!(matches!(&error, TransferError::Peer(reason) if reason.contains("\"/file\" changed")), "{error}");
}

#[test]
fn a_hostile_sender_cannot_leave_the_copy() {
    let escape = || Kind::Symlink(b"../outside".to_vec());
    for entries in [
        vec![("..", Kind::Directory, 0), ("../escaped", Kind::File, 0)],
        vec![("/escaped", Kind::File, 0)],
        vec![("a", Kind::Directory, 0), ("a/", Kind::Directory, 0)],
        vec![("a\0b", Kind::File, 0)],
        vec![("link", escape(), 0), ("link/escaped", Kind::File, 0)],
        vec![("device", Kind::Special(FileType::BlockDevice, 0x800), 512)],
    ] {
        let refused = Fixture::new().receive(&entries, |_| ());
        assert!(matches!(refused, Err(TransferError::Protocol(_))), "{entries:?}");
    }

    // A symlink from one pass must not be followed when the next pass lists it as a directory.
    let mut it = Fixture::new();
    it.receive(&[("link", escape(), 0)], |wire| wire.put(END)).unwrap();
    it.receive(&[("link", Kind::Directory, 0), ("link/escaped", Kind::Directory, 0)], |wire| wire.put(END))
        .unwrap();
    assert_eq!(fs::read_dir(it.dir.path().join("outside")).unwrap().count(), 0);
}

#[test]
fn data_must_fit_its_file_its_checksum_and_the_disk() {
    let receive = |segment: Segment| {
        Fixture::new().receive(&[("file", Kind::File, 4)], |wire| {
            wire.put(DATA);
            wire.put_segment(&segment);
            wire.put_raw(b"data");
            wire.put(END);
            wire.put(END);
        })
    };
    let sound = Hasher::new(&KEY).segment(0, b"data");
    receive(sound).unwrap();
    for wrong in [
        Segment { checksum: [0; 16], ..sound },
        Segment { offset: 512, ..sound },
        Segment { len: u64::MAX, ..sound },
    ] {
        assert!(matches!(receive(wrong), Err(TransferError::Protocol(_))), "{wrong:?}");
    }
    let refused = Fixture::new().receive(&[("huge", Kind::File, 1 << 60)], |_| ());
    assert!(matches!(refused, Err(TransferError::Full { .. })));
}
