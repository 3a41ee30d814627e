//! A `COPY` takes spares of unchanged folders, and its layer is the same as without them. These tests need root.

use crate::harness::engine::until;
use crate::harness::{Client, Lab, on_lab};
use gantry_builder::files::contexts::Contexts;
use gantry_builder::{Built, Fresh};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The first files of a step are copied, so `a` has enough of them. The spare of `z` is made last.
const FILES: &str = "mkdir -p tree/a tree/b/deep tree/b/void tree/c tree/fifo tree/name tree/spool z; cd tree
    for n in $(seq 100 399); do echo $n >a/$n; done
    echo x >b/deep/x; chmod 4711 b/deep/x; chmod 750 b/deep; : >b/empty; seq 5000 >b/large; ln -s deep b/link
    echo c >c/f; mkfifo fifo/f; ln a/100 name/copied; echo s >spool/f; echo z >../z/f";
const FOLDERS: [&str; 7] = ["a", "b", "b/deep", "c", "fifo", "name", "spool"];

/// Changes the client's files. Those that have just been written would be sent each time, so they get an old time.
fn change(client: &Client, script: &str) {
    let script = format!("set -e; ({script}); find . -mmin -60 -exec touch -h -d @1000 {{}} +");
    assert!(Command::new("sh").args(["-c", &script]).current_dir(&client.folder).status().unwrap().success());
}

fn rooms(lab: &Lab) -> Vec<PathBuf> {
    let all = fs::read_dir(lab.node.path().join("build/contexts")).unwrap().flatten();
    all.filter(|entry| entry.file_name().to_string_lossy().starts_with("spares.")).map(|e| e.path()).collect()
}

/// A client whose context has spares, and the inodes of those.
async fn prepared(lab: &Lab, name: &str) -> (Client, BTreeMap<u64, &'static str>) {
    until("earlier spares are gone", || rooms(lab).is_empty()).await;
    let client = lab.client(name);
    change(&client, FILES);
    let text = format!("FROM BASE\nCOPY tree /first-{name}\n");
    lab.build(&client, &text).await.built();
    assert_eq!(rooms(lab), Vec::<PathBuf>::new(), "one build alone makes none");
    lab.build(&client, &text).await.built();
    let is_done = |room: &PathBuf| room.join("files/z").metadata().is_ok_and(|z| z.mtime() == 1000);
    until("the spares are made", || rooms(lab).iter().any(is_done)).await;
    let spares = rooms(lab)[0].join("files/tree");
    (client, FOLDERS.map(|folder| (spares.join(folder).metadata().unwrap().ino(), folder)).into())
}

fn top(lab: &Lab, built: &Built) -> PathBuf {
    lab.node.images.folders_of(&built.layers).remove(0)
}

/// The spares that are somewhere in a folder.
fn moved(folder: &Path, spares: &BTreeMap<u64, &'static str>) -> Vec<&'static str> {
    let folders = fs::read_dir(folder).unwrap().flatten().filter(|entry| entry.file_type().unwrap().is_dir());
    let found = |entry: fs::DirEntry| {
        let own = spares.get(&entry.metadata().unwrap().ino()).copied();
        own.into_iter().chain(moved(&entry.path(), spares))
    };
    let mut all: Vec<_> = folders.flat_map(found).collect();
    all.sort_unstable();
    all
}

fn prune(lab: &Lab) {
    let contexts = lab.builder.contexts();
    contexts.remove(&contexts.list().into_iter().map(|kept| kept.id).collect::<Vec<_>>());
}

/// A change of the files, the instructions, and the spares that their last layer gets.
const CASES: &[(&str, &str, &[&str])] = &[
    ("echo other >tree/c/f", "COPY tree /t", &["b", "b/deep", "spool"]),
    ("rm tree/b/large", "COPY tree /t", &["b/deep", "c", "spool"]),
    ("mv tree/b/deep/x tree/b/deep/y", "COPY tree /t", &["c", "spool"]),
    ("chmod 700 tree/b/deep", "COPY tree /t", &["c", "spool"]),
    ("ln tree/c/f tree/spool/again", "COPY tree /t", &["b", "b/deep", "c"]),
    (":", "COPY tree/a tree/b tree /t/", &["b/deep", "c", "name", "spool"]),
    (":", "COPY tree /var", &["b", "b/deep", "c"]),
    (":", "COPY tree /etc", &[]),
    (":", "RUN mkdir -p /t/b && echo >/t/b/old\nCOPY tree /t", &["b/deep", "c", "spool"]),
    (":", "COPY --chown=7 tree /t", &[]),
    (":", "COPY --exclude=b/large tree /t", &[]),
    (":", "COPY tree /t\nCOPY tree /u", &[]),
];

#[test]
fn a_layer_with_spares_is_the_same_as_one_without() {
    on_lab(async |lab| {
        for (number, (script, instructions, expected)) in CASES.iter().enumerate() {
            let (mut client, spares) = prepared(&lab, &number.to_string()).await;
            // Inodes are used again when they are free, so the spares stay open.
            let room = rooms(&lab)[0].join("files/tree");
            let _open = FOLDERS.map(|folder| fs::File::open(room.join(folder)).unwrap());
            change(&client, script);
            client.fresh = Fresh::All;
            let text = format!("FROM BASE\nCOPY z /case-{number}\n{instructions}\n");
            let with = lab.build(&client, &text).await.built().clone();
            assert_eq!(moved(&top(&lab, &with), &spares), *expected, "{script}; {instructions}");
            prune(&lab);
            let without = lab.build(&client, &text).await.built().clone();
            assert_eq!(with.layers.last(), without.layers.last(), "{script}; {instructions}");
            compare_with_digests(&lab, &with);
        }
    });
}

/// An archive is read from the files, and compared with the digests.
fn compare_with_digests(lab: &Lab, built: &Built) {
    let images = &lab.node.images;
    let image = images.put_built(&built.config, &built.layers, &[], &Default::default()).unwrap();
    images.save(&[image.to_string()], &mut std::io::sink()).unwrap();
}

#[test]
fn the_note_of_a_file_does_not_count_after_a_later_source() {
    on_lab(async |lab| {
        let (client, spares) = prepared(&lab, "c").await;
        // To the layer, this is a new file that has got the inode of a replaced one.
        fs::write(rooms(&lab)[0].join("files/tree/c/f"), "other\n").unwrap();
        let built = lab.build(&client, "FROM BASE\nCOPY tree z /t/\n").await;
        assert!(moved(&top(&lab, built.built()), &spares).contains(&"c"));
        compare_with_digests(&lab, built.built());
    });
}

#[test]
fn spares_wait_for_their_copy_through_builds_that_do_not_need_them() {
    on_lab(async |lab| {
        let (client, spares) = prepared(&lab, "c").await;
        // The new name moves all numbers of the index.
        symlink("z", client.folder.join("first")).unwrap();
        assert!(lab.build(&client, "FROM BASE\nCOPY tree /first-c\n").await.ran().is_empty());
        change(&client, "echo other >tree/c/f");
        let built = lab.build(&client, "FROM BASE\nCOPY tree /t\n").await;
        assert_eq!(moved(&top(&lab, built.built()), &spares), ["b", "b/deep", "spool"]);
        assert_eq!(lab.read(built.built(), "/t/c/f").unwrap(), "other\n");
    });
}

#[test]
fn spares_go_with_a_prune_with_a_restart_and_with_lost_files() {
    on_lab(async |lab| {
        prepared(&lab, "pruned").await;
        // The files have some 25 000 bytes, and each small one has a note of more than 30.
        until("the spares count", || lab.builder.contexts().list()[0].size > 34_000).await;
        prune(&lab);
        until("the spares are gone", || rooms(&lab).is_empty()).await;

        // The first file alone is too small to end the spares.
        let many = "head -c 63M /dev/zero >z/lost; touch $(seq -f z/lost%g 300)";
        for (name, made) in [("large", "head -c 65M /dev/zero >z/lost"), ("many", many)] {
            let (client, _) = prepared(&lab, name).await;
            for (script, rooms_left) in [(made, 1), ("rm z/lost*", 0)] {
                change(&client, script);
                lab.build(&client, &format!("FROM BASE\nCOPY tree /first-{name}\n")).await.built();
                assert_eq!(rooms(&lab).len(), rooms_left, "{script}");
            }
        }

        prepared(&lab, "restarted").await;
        Contexts::open(lab.node.path().join("build/contexts")).unwrap();
        assert!(rooms(&lab).is_empty());
    });
}
