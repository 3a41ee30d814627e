//! Tests of context transfer. They require root to set file owners.

use crate::harness;
use gantry_builder::files::contexts::{Context, Contexts};
use gantry_builder::files::digest::of_path;
use gantry_builder::files::tree::Tree;
use gantry_dockerfile::ignore::Patterns;
use gantry_model::build::{Entry, Kind};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

struct Sender {
    dir: tempfile::TempDir,
    contexts: Contexts,
}

impl Sender {
    fn new() -> Sender {
        let dir = tempfile::tempdir().unwrap();
        let sent = dir.path().join("sent");
        for name in ["a", "a/deep", "b"] {
            fs::create_dir_all(sent.join(name)).unwrap();
        }
        for name in ["a/1", "a/deep/2", "a.x", "b/3", "z"] {
            fs::write(sent.join(name), name).unwrap();
        }
        fs::set_permissions(sent.join("a/1"), fs::Permissions::from_mode(0o4711)).unwrap();
        fs::hard_link(sent.join("a/1"), sent.join("b/one")).unwrap();
        symlink("/etc", sent.join("link")).unwrap();
        for name in ["a/1", "a/deep/2", "a.x", "b/3", "z"] {
            // Backdate the file, because recently modified files are always resent.
            let long_ago = SystemTime::now() - Duration::from_secs(3600);
            File::open(sent.join(name)).unwrap().set_modified(long_ago).unwrap();
        }
        let contexts = Contexts::open(dir.path().join("contexts")).unwrap();
        Sender { dir, contexts }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("sent").join(name)
    }

    /// Sends the directory and returns the context and the names of the transferred files.
    fn send(&self) -> (Arc<Context>, Vec<String>) {
        let mut incoming = self.contexts.receive("../../a hostile key\0");
        let wanted = harness::send(&self.file(""), &mut incoming).unwrap();
        let wanted = wanted.iter().map(|path| path.display().to_string()).collect();
        (incoming.done().unwrap(), wanted)
    }

    /// Computes the digest directly from the client's files.
    fn digest(&self) -> gantry_model::digest::Digest {
        let dir = File::open(self.file("")).unwrap();
        of_path(&Tree::of_host(dir.into(), Patterns::default()), "/").unwrap()
    }

    fn dirs(&self) -> usize {
        let dirs = fs::read_dir(self.dir.path().join("contexts")).unwrap().flatten();
        dirs.filter(|entry| entry.file_name().to_string_lossy().contains('.')).count()
    }
}

/// Returns a context's digest, asserting that the index and a directory walk agree.
fn digest(context: &Context) -> gantry_model::digest::Digest {
    let by_index = of_path(&context.tree(), "/").unwrap();
    // An ignore pattern forces a directory walk instead of the index fast path.
    let listed = context.without(Patterns::new(["absent"]).unwrap());
    assert_eq!(of_path(&listed.tree(), "/").unwrap(), by_index);
    by_index
}

fn read(context: &Context, path: &str) -> String {
    String::from_utf8(context.tree().read(path, 100).unwrap().unwrap()).unwrap()
}

#[test]
fn only_changes_are_sent_and_an_older_context_stays_as_it_was() {
    let sender = Sender::new();
    let (first, wanted) = sender.send();
    assert_eq!(wanted, ["a/1", "a/deep/2", "a.x", "b/3", "z"]);
    assert_eq!(digest(&first), sender.digest());
    let (same, wanted) = sender.send();
    assert_eq!((wanted.len(), sender.dirs()), (0, 1));
    drop(same);
    fs::write(sender.file("b/3"), "longer").unwrap();
    fs::remove_file(sender.file("a.x")).unwrap();
    fs::write(sender.file("a/new"), "new").unwrap();
    let (second, wanted) = sender.send();
    assert_eq!(wanted, ["a/new", "b/3"]);
    assert_eq!(digest(&second), sender.digest());
    assert_eq!((read(&first, "b/3"), read(&second, "b/3")), ("b/3".to_owned(), "longer".to_owned()));
    assert_eq!(read(&first, "a.x"), "a.x");
    assert_eq!(sender.dirs(), 2);
    drop(first);
    assert_eq!(sender.dirs(), 1);
    assert_eq!(read(&second, "a/deep/2"), "a/deep/2");
}

#[test]
fn unchanged_directories_move_over_when_nobody_uses_the_older_context() {
    let sender = Sender::new();
    let inode = |dir: &str| {
        let contexts = fs::read_dir(sender.dir.path().join("contexts")).unwrap().flatten();
        contexts
            .filter_map(|entry| entry.path().join("files").join(dir).metadata().ok())
            .map(|found| found.ino())
            .last()
    };
    let send = || {
        let (context, _) = sender.send();
        assert_eq!(digest(&context), sender.digest());
        assert_eq!(read(&context, "a/1"), read(&context, "b/one"));
        context.tree()
    };
    send();
    let deep = inode("a/deep");
    fs::write(sender.file("a/1"), "changed").unwrap();
    let used = send();
    assert_eq!((inode("a/deep"), sender.dirs()), (deep, 1));
    fs::remove_file(sender.file("z")).unwrap();
    send();
    assert_eq!(used.read("a/deep/2", 100).unwrap().unwrap(), b"a/deep/2", "a tree alone is a use, too");
    drop(used);
    // Rename a file while preserving the directory's mtime and entry count.
    let time = sender.file("a/deep").metadata().unwrap().modified().unwrap();
    fs::rename(sender.file("a/deep/2"), sender.file("a/deep/3")).unwrap();
    File::open(sender.file("a/deep")).unwrap().set_modified(time).unwrap();
    send();
    fs::remove_file(sender.file("a/deep/3")).unwrap();
    File::open(sender.file("a/deep")).unwrap().set_modified(time).unwrap();
    send();
}

#[test]
fn a_client_that_goes_away_leaves_the_kept_context_whole() {
    let sender = Sender::new();
    sender.send();
    fs::write(sender.file("z"), "changed").unwrap();
    let mut incoming = sender.contexts.receive("../../a hostile key\0");
    harness::send(&sender.file(""), &mut incoming).unwrap();
    drop(incoming);
    let (context, wanted) = sender.send();
    assert_eq!(wanted, ["z"]);
    assert_eq!(digest(&context), sender.digest());
}

#[test]
fn files_of_another_directory_are_noticed_though_they_look_the_same() {
    let sender = Sender::new();
    sender.send();
    let time = sender.file("b/3").metadata().unwrap().modified().unwrap();
    fs::write(sender.file("b/3"), "B/3").unwrap();
    File::open(sender.file("b/3")).unwrap().set_modified(time).unwrap();
    let mut incoming = sender.contexts.receive("../../a hostile key\0");
    harness::send(&sender.file(""), &mut incoming).unwrap();
    assert!(incoming.is_misled() && incoming.done().is_err());
    let (context, wanted) = sender.send();
    assert_eq!((wanted.len(), read(&context, "b/3")), (5, "B/3".to_owned()));
}

#[test]
fn other_names_of_a_file_change_with_it() {
    let sender = Sender::new();
    let (_, _) = sender.send();
    fs::write(sender.file("b/one"), "both").unwrap();
    let (context, wanted) = sender.send();
    assert_eq!(wanted, ["a/1"]);
    assert_eq!((read(&context, "a/1"), read(&context, "b/one")), ("both".to_owned(), "both".to_owned()));
    assert_eq!(digest(&context), sender.digest());
}

#[test]
fn contexts_are_found_again_after_a_restart_but_not_after_one_of_the_machine() {
    let mut sender = Sender::new();
    sender.send();
    let half = sender.dir.path().join("contexts/half.77");
    fs::create_dir_all(half.join("files")).unwrap();
    let open = |sender: &Sender| Contexts::open(sender.dir.path().join("contexts")).unwrap();
    sender.contexts = open(&sender);
    assert!(!half.exists());
    assert_eq!(sender.send().1.len(), 0);
    fs::write(sender.dir.path().join("contexts/boot"), "another").unwrap();
    sender.contexts = open(&sender);
    assert_eq!((sender.dirs(), sender.send().1.len()), (0, 5));
}

#[test]
fn a_listed_context_can_be_removed_while_a_build_uses_it() {
    let sender = Sender::new();
    let (context, _) = sender.send();
    let listed = sender.contexts.list();
    assert_eq!((listed.len(), listed[0].size, listed[0].is_busy), (1, 18, true));
    sender.contexts.remove(&[listed[0].id.clone()]);
    assert!(sender.contexts.list().is_empty());
    assert_eq!(read(&context, "z"), "z");
    drop(context);
    assert_eq!(sender.dirs(), 0);
    assert_eq!(sender.send().1.len(), 5);
}

#[test]
fn no_entry_leads_out_of_the_context() {
    let sender = Sender::new();
    let outside = sender.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    let entry = |path: &str, kind: Kind| Entry {
        path: path.into(),
        kind,
        mode: 0o755,
        uid: 0,
        gid: 0,
        modified: Timestamp::UNIX_EPOCH,
        xattrs: BTreeMap::from([("trusted.overlay.opaque".to_owned(), b"y".to_vec())]),
    };
    let mut incoming = sender.contexts.receive("hostile");
    incoming.entry(entry("folder", Kind::Directory)).unwrap();
    incoming.entry(entry("link", Kind::Symlink(outside.clone()))).unwrap();
    for path in ["link/new", "../../../outside/new", "/outside/new"] {
        let taken =
            incoming.entry(entry(path, Kind::File(1))).and_then(|file| incoming.finish(file.unwrap()));
        assert!(taken.is_err() || fs::read_dir(&outside).unwrap().next().is_none(), "{path}");
    }
    let context = incoming.done().unwrap();
    let dir = context.tree().find("/folder").unwrap();
    assert_eq!(dir.dir().own_xattrs().unwrap(), []);
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    let mut incoming = sender.contexts.receive("hostile link");
    incoming.entry(entry("x", Kind::HardLink("../../../../sent/z".into()))).unwrap();
    assert!(incoming.done().is_err());
    assert_eq!(sender.file("z").metadata().unwrap().nlink(), 1);
}

#[test]
fn an_archive_is_a_context_until_it_is_dropped() {
    let sender = Sender::new();
    for option in ["-c", "-cz", "-cJ"] {
        let tar =
            std::process::Command::new("tar").arg("-C").arg(sender.file("")).args([option, "."]).output();
        let context = sender.contexts.unpack(tar.unwrap().stdout.as_slice()).unwrap();
        assert_eq!(digest(&context), sender.digest());
    }
    assert_eq!(sender.dirs(), 0);
    let garbage: &[u8] = b"this is no archive, but it is long enough to be taken for one".repeat(20).leak();
    assert!(sender.contexts.unpack(garbage).is_err());
    assert_eq!(sender.dirs(), 0);
}

#[test]
fn no_name_in_an_archive_leads_out_of_the_context() {
    let sender = Sender::new();
    let mut tar = std::process::Command::new("tar");
    tar.arg("-C").arg(sender.file("")).args(["-cP", "--transform=s,^,../../../,", "z"]);
    let refusal = sender.contexts.unpack(tar.output().unwrap().stdout.as_slice()).unwrap_err().whole();
    assert!(refusal.contains("../../../z"), "{refusal}");
    assert!(!sender.dir.path().join("z").exists());
    assert_eq!(sender.dirs(), 0);
}

#[test]
fn a_change_that_is_taken_back_leaves_a_trail() {
    let sender = Sender::new();
    let tree = Tree::of_host(File::open(sender.file("")).unwrap().into(), Patterns::default());
    let look = |path: &str| {
        let watched = tree.watched();
        (of_path(&watched, path).unwrap(), watched.trail().unwrap())
    };
    let (changed, other) = (look("/a"), look("/z"));
    assert_eq!(look("/a"), changed);
    // Copying while the old file exists guarantees a new inode.
    fs::copy(sender.file("a/deep/2"), sender.file("copy")).unwrap();
    fs::rename(sender.file("copy"), sender.file("a/deep/2")).unwrap();
    let now = look("/a");
    assert!(now.0 == changed.0 && now.1 != changed.1);
    assert_eq!(look("/z"), other);
}

#[test]
fn an_access_list_counts() {
    let sender = Sender::new();
    // An acl(5) in the kernel's encoding: owner, one named user, group, mask, others. The mode is 664 for any
    // user.
    let allow = |user: u32| {
        let entry = |(tag, rights, id): (u16, u16, u32)| {
            [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        let entries = [(1, 6, 0), (2, 6, user), (4, 4, 0), (16, 6, 0), (32, 4, 0)].map(entry);
        let list = [2u32.to_le_bytes().to_vec(), entries.concat()].concat();
        rustix::fs::setxattr(
            sender.file("z"),
            "system.posix_acl_access",
            &list,
            rustix::fs::XattrFlags::empty(),
        )
        .unwrap();
        sender.digest()
    };
    assert_ne!(allow(1234), allow(1235));
}

#[test]
fn directories_in_directories_have_a_limit() {
    let sender = Sender::new();
    fs::create_dir_all(sender.file(&"d/".repeat(300))).unwrap();
    let refusal = of_path(&sender.send().0.tree(), "/").unwrap_err().to_string();
    assert!(refusal.ends_with("too many nested directories"), "{refusal}");
}
