//! Tests the store's public API: creating, tagging, saving, loading and removing images, root file systems
//! and crash recovery. Requires root for file ownership and whiteout device nodes.

use std::collections::HashMap;
use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use crate::support::{Archive, image, layer, reference, scratch, store, tree};
use gantry_images::images::PruneOptions;
use gantry_images::oci::{Manifest, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST, RunConfig};
use gantry_images::tarball::TarReader;
use gantry_images::{
    ChangeKind, ContainerUse, Error, ErrorKind, LayerSource, NewImage, NewLayer, Removed, Store,
};
use gantry_linux::root::{Links, Root};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::id::ContainerId;
use gantry_model::platform::Platform;
use rustix::fs::FileType;
use serde_json::json;

fn nobody(_: &ImageId) -> Vec<ContainerUse> {
    Vec::new()
}

fn container(byte: u8) -> ContainerId {
    ContainerId::from_random([byte; 32])
}

fn base() -> Vec<u8> {
    Archive::new().dir("etc").file("etc/passwd", b"root").file("etc/hosts", b"hosts").dir("var").done()
}

fn names(store: &Store) -> Vec<String> {
    store.list().into_iter().flat_map(|image| image.repo_tags).collect()
}

/// Unpacks an archive into memory.
fn files_of(archive: &[u8]) -> HashMap<String, Vec<u8>> {
    let mut reader = TarReader::new(Cursor::new(archive));
    let mut files = HashMap::new();
    while let Some(entry) = reader.next_entry().expect("entry") {
        let mut content = Vec::new();
        loop {
            let piece = reader.data().expect("data").to_vec();
            if piece.is_empty() {
                break;
            }
            reader.consume(piece.len());
            content.extend_from_slice(&piece);
        }
        files.insert(String::from_utf8(entry.path).expect("name"), content);
    }
    files
}

#[test]
fn images_are_found_by_name_digest_id_and_prefix() {
    let (_dir, store) = store();
    let id = image(&store, vec![base()], Some("app:1"));
    for name in ["app:1", "docker.io/library/app:1", &id.to_string(), &id.hex(), &id.short(), &id.hex()[..3]]
    {
        assert_eq!(store.resolve(name).expect(name), id, "{name}");
    }
    for name in ["app", "app:2", "zzz", "", "sha256:", "../x", "App:1", &"0".repeat(64)] {
        let error = store.resolve(name).expect_err(name);
        assert_eq!(error.kind(), ErrorKind::NotFound, "{name}");
        assert_eq!(error.to_string(), format!("No such image: {name}"));
    }
    store.tag("app:1", &reference("host:5000/other")).expect("tag");
    let found = store.get("host:5000/other:latest").expect("get");
    assert_eq!(found.repo_tags, ["app:1", "host:5000/other:latest"]);
    assert_eq!((found.config.os.as_str(), found.size), ("linux", 9));
    let pinned = reference("app").with_digest(Digest::from_content(b""));
    assert_eq!(store.tag("app:1", &pinned).expect_err("digest").kind(), ErrorKind::Invalid);
}

#[test]
fn the_same_files_make_the_same_layer() {
    let (_a, first) = store();
    let (_b, second) = store();
    let blob = |store: &Arc<Store>| {
        let id = image(store, vec![base()], None);
        store.image(&id).expect("image").record.layers[0].clone()
    };
    assert_eq!(blob(&first), blob(&second), "packing is deterministic");
}

#[test]
fn saved_images_load_as_they_were() {
    let (_a, from) = store();
    let one = image(&from, vec![base(), Archive::new().file("etc/.wh.hosts", b"").done()], Some("app:1"));
    let two = image(&from, vec![base()], Some("other/app:2"));
    from.tag("app:1", &reference("app:latest")).expect("tag");
    let mut archive = Vec::new();
    from.save(&["app".to_owned(), two.to_string()], &mut archive).expect("save");
    let files = files_of(&archive);
    assert!(
        files.contains_key("manifest.json")
            && files.contains_key("index.json")
            && files.contains_key("oci-layout")
    );
    let packed = zstd::encode_all(Cursor::new(&archive), 1).expect("zstd");
    for archive in [archive, packed] {
        let (_b, to) = store();
        let loaded = to.load(Cursor::new(archive), &[]).expect("load");
        assert_eq!(loaded.len(), 2);
        assert_eq!(names(&to).len(), 2);
        assert_eq!(to.resolve("app:1").expect("name"), one);
        let manifest = |store: &Store| store.image(&one).expect("image").record.manifest;
        assert_eq!(manifest(&to), manifest(&from), "the manifest's digest is kept");
        assert!(to.image(&two).expect("by id").repo_tags.is_empty());
        let top = &to.image(&one).expect("image").layer_dirs[0];
        assert_eq!(tree(top), [Path::new("etc"), Path::new("etc/hosts")]);
    }
}

#[test]
fn an_archive_may_omit_layers_that_the_store_has() {
    let (_a, from) = store();
    let (_b, to) = store();
    let top = Archive::new().file("app", b"version 2").done();
    let id = image(&from, vec![base(), top], Some("app:2"));
    image(&to, vec![base()], Some("app:1"));
    let (mut whole, mut part) = (Vec::new(), tar::Builder::new(Vec::new()));
    from.save(&["app:2".to_owned()], &mut whole).expect("save");
    let omitted = from.image(&id).expect("image").record.layers[0].blob.digest.hex();
    for entry in tar::Archive::new(whole.as_slice()).entries().expect("entries").flatten() {
        if !entry.path().expect("a path").ends_with(&omitted) {
            part.append(&entry.header().clone(), entry).expect("append");
        }
    }
    let part = part.into_inner().expect("an archive");
    assert_eq!(files_of(&whole).len(), files_of(&part).len() + 1);
    let (_c, empty) = store();
    let refused = empty.load(Cursor::new(&part), &[]).expect_err("a layer is missing");
    assert!(refused.to_string().contains("missing"), "{refused}");
    to.load(Cursor::new(&part), &[]).expect("load");
    assert_eq!(to.resolve("app:2").expect("name"), id);
    assert_eq!(to.image(&id).expect("image").layer_dirs.len(), 2);
    let mut again = Vec::new();
    to.save(&["app:2".to_owned()], &mut again).expect("save");
    empty.load(Cursor::new(again), &[]).expect("it is whole again");
}

/// Builds an archive in the format before Docker 25: one directory per layer, uncompressed tars and links
/// between duplicates.
fn legacy(tar: &[u8], diff_id: &Digest) -> Vec<u8> {
    let config = json!({"architecture": "amd64", "os": "linux", "config": {"Cmd": ["x"]},
        "rootfs": {"type": "layers", "diff_ids": [diff_id, diff_id]}});
    let config = config.to_string().into_bytes();
    let name = format!("{}.json", Digest::from_content(&config).hex());
    let list =
        json!([{"Config": name, "RepoTags": ["old:1", "old:2"], "Layers": ["aa/layer.tar", "bb/layer.tar"]}]);
    Archive::new()
        .symlink("bb/layer.tar", "../aa/layer.tar")
        .file("manifest.json", list.to_string().as_bytes())
        .file("aa/layer.tar", tar)
        .file("aa/VERSION", b"1.0")
        .file(&name, &config)
        .done()
}

#[test]
fn old_archives_load_too() {
    let (_dir, store) = store();
    let tar = base();
    let loaded = store.load(Cursor::new(legacy(&tar, &Digest::from_content(&tar))), &[]).expect("load");
    assert_eq!(loaded[0].names, ["old:1", "old:2"]);
    let image = store.get("old:2").expect("image");
    assert_eq!(image.record.layers.len(), 2);
    let manifest = store.content().read(&image.record.manifest.digest, 10_000).expect("manifest");
    let manifest: Manifest = serde_json::from_slice(&manifest).expect("manifest");
    assert!(manifest.layers[0].media_type.ends_with("tar+gzip"), "plain tars are packed");
    store.gc().expect("collect");
    assert!(!store.content().has(&Digest::from_content(&tar)), "the plain one is not kept");
}

#[test]
fn archives_from_before_images_had_a_list_load_as_well() {
    let (_dir, store) = store();
    let top = Archive::new().file("etc/new", b"x").done();
    let archive = |repositories: &str| {
        Archive::new()
            .file("repositories", repositories.as_bytes())
            .file("bb/json", br#"{"id":"bb","parent":"aa","created":"2014-06-05T00:00:00Z","os":"linux","architecture":"amd64",
                "config":{"Cmd":["/bin/x"]},"container_config":{"Cmd":["/bin/sh","-c","make x"]},"Size":1}"#)
            .file("bb/layer.tar", &top)
            .file("aa/json", br#"{"id":"aa","created":"2014-06-04T00:00:00Z","container_config":null}"#)
            .file("aa/layer.tar", &base())
            .done()
    };
    let loaded =
        store.load(Cursor::new(archive(r#"{"oldest":{"1":"bb","latest":"bb"}}"#)), &[]).expect("load");
    assert_eq!(
        (loaded.len(), loaded[0].names.as_slice()),
        (1, ["oldest:1".to_owned(), "oldest:latest".to_owned()].as_slice())
    );
    let image = store.get("oldest:1").expect("image");
    assert_eq!(image.record.layers.len(), 2);
    assert_eq!(image.config.config.as_ref().expect("config").cmd, Some(vec!["/bin/x".to_owned()]));
    assert_eq!(store.history("oldest").expect("history")[0].created_by, "/bin/sh -c make x");
    let unnamed = store.load(Cursor::new(archive("{}")), &[]).expect("load by id");
    assert_eq!((unnamed[0].image, unnamed[0].names.len()), (loaded[0].image, 0));
    let lost = Archive::new().file("repositories", br#"{"a":{"1":"cc"}}"#).done();
    assert!(store.load(Cursor::new(lost), &[]).expect_err("no layer").to_string().contains("cc/json"));
}

/// Builds an OCI layout with one image per architecture, whose layer names that architecture. `bend` may
/// modify the index.
fn layout(architectures: &[&str], bend: impl FnOnce(&mut serde_json::Value)) -> Vec<u8> {
    let mut archive = Archive::new();
    let mut entries = Vec::new();
    for architecture in architectures {
        let tar = Archive::new().file("architecture", architecture.as_bytes()).done();
        let config = json!({"architecture": architecture, "os": "linux", "config": {},
            "rootfs": {"type": "layers", "diff_ids": [Digest::from_content(&tar)]}});
        let config = config.to_string().into_bytes();
        let manifest = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST,
            "config": {"mediaType": OCI_CONFIG, "digest": Digest::from_content(&config), "size": config.len()},
            "layers": [{"mediaType": OCI_LAYER, "digest": Digest::from_content(&tar), "size": tar.len()}]});
        let manifest = manifest.to_string().into_bytes();
        entries
            .push(json!({"mediaType": OCI_MANIFEST, "digest": Digest::from_content(&manifest), "size": manifest.len(),
            "annotations": {"io.containerd.image.name": format!("docker.io/library/made:{architecture}")}}));
        for blob in [&tar, &config, &manifest] {
            archive = archive.file(&format!("blobs/sha256/{}", Digest::from_content(blob).hex()), blob);
        }
    }
    let mut index = json!({"schemaVersion": 2, "manifests": entries});
    bend(&mut index);
    archive.file("index.json", index.to_string().as_bytes()).file("oci-layout", b"{}").done()
}

#[test]
fn a_layout_gives_the_images_of_the_platform() {
    let loads = |architectures: &[&str], platform: Option<&str>| {
        let (_dir, store) = store();
        let platform = platform.map(|text| Platform::parse(text).expect("platform"));
        let loaded = store.load(Cursor::new(layout(architectures, |_| {})), platform.as_slice());
        loaded.map(|loaded| loaded.into_iter().flat_map(|image| image.names).collect::<Vec<_>>())
    };
    let host = Platform::host().architecture;
    assert_eq!(
        loads(&["s390x", &host], None).expect("load"),
        ["made:s390x".to_owned(), format!("made:{host}")]
    );
    assert_eq!(loads(&["s390x", &host], Some("linux/s390x")).expect("load"), ["made:s390x"]);
    let error = loads(&["s390x", "mips64le"], Some("linux/arm64")).expect_err("none fits").to_string();
    assert!(error.contains("linux/arm64") && error.contains("linux/s390x"), "{error}");
}

#[test]
fn dockers_list_is_loaded_for_the_platform_that_is_wanted() {
    let (_dir, store) = store();
    let tar = base();
    let archive = legacy(&tar, &Digest::from_content(&tar));
    let platform = |text: &str| Platform::parse(text).expect("platform");
    let error = store.load(Cursor::new(&archive), &[platform("linux/s390x")]).expect_err("none").to_string();
    assert!(error.contains("linux/s390x") && error.contains("linux/amd64"), "{error}");
    store.load(Cursor::new(&archive), &[platform("linux/amd64")]).expect("load");
    store.for_platform("old:1", &platform("linux/amd64")).expect("it is");
    let error = store.for_platform("old:1", &platform("linux/s390x")).expect_err("it is not");
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[test]
fn archives_that_lie_about_sizes_and_digests_are_refused() {
    let (_dir, store) = store();
    let host = Platform::host().architecture;
    let lying = layout(&[&host], |index| index["manifests"][0]["size"] = json!(1));
    let error = store.load(Cursor::new(lying), &[]).expect_err("size").to_string();
    assert!(error.contains("instead of 1"), "{error}");
    let list =
        json!([{"Config": "c", "RepoTags": [format!("app@{}", Digest::from_content(b"x"))], "Layers": []}]);
    let archive = Archive::new()
        .file("manifest.json", list.to_string().as_bytes())
        .file("c", br#"{"os":"linux","architecture":"amd64"}"#);
    let error = store.load(Cursor::new(archive.done()), &[]).expect_err("digest").to_string();
    assert!(error.contains("app@sha256:"), "{error}");
    assert!(store.list().is_empty());
}

#[test]
fn a_prune_takes_interrupted_downloads_along() {
    let (dir, store) = store();
    std::fs::write(dir.path().join("partial/half"), [0; 1000]).expect("partial");
    let options = PruneOptions { dangling_only: true, until: None, filter: &|_| true };
    assert_eq!(store.prune(options, &nobody).expect("prune").reclaimed, 1000);
    assert!(!dir.path().join("partial/half").exists());
}

#[test]
fn bad_archives_are_refused_and_leave_nothing() {
    let (dir, store) = store();
    let tar = base();
    let lying = legacy(&tar, &Digest::from_content(b"other"));
    let error = store.load(Cursor::new(lying), &[]).expect_err("diff id");
    assert!(gantry_model::error::chain(&error).contains("diff id"));
    let cases = [
        (Archive::new().file("x", b"y").done(), "no manifest.json or index.json"),
        (Archive::new().file("manifest.json", b"{").done(), "manifest.json is not valid"),
        (legacy(&tar, &Digest::from_content(&tar))[..2000].to_vec(), "truncated"),
        (
            Archive::new()
                .file("manifest.json", br#"[{"Config":"../../etc/passwd","RepoTags":null,"Layers":[]}]"#)
                .done(),
            "is missing",
        ),
        (vec![0x1f, 0x8b, 8, 0, 1, 2, 3], "the archive is unreadable"),
    ];
    for (archive, expected) in cases {
        let text = gantry_model::error::chain(&store.load(Cursor::new(archive), &[]).expect_err(expected));
        assert!(text.contains(expected), "{text}");
    }
    assert!(store.list().is_empty());
    store.gc().expect("collect");
    assert!(store.content().list().expect("blobs").is_empty());
    assert_eq!(std::fs::read_dir(dir.path().join("layers")).expect("layers").count(), 0);
    assert_eq!(std::fs::read_dir(dir.path().join("tmp")).expect("tmp").count(), 0);
}

#[test]
fn removal_follows_dockers_rules() {
    let (dir, store) = store();
    let id = image(&store, vec![base(), Archive::new().file("top", b"x").done()], Some("app:1"));
    let shared = image(&store, vec![base()], Some("base:1"));
    store.tag("app:1", &reference("app:2")).expect("tag");
    let untagged = store.remove("app:2", false, &nobody).expect("one of two names");
    assert_eq!(untagged, [Removed::Untagged("app:2".to_owned())]);
    store.tag("app:1", &reference("team/app:1")).expect("tag");
    let refused = store.remove(&id.hex(), false, &nobody).expect_err("two repositories");
    let text = format!(
        "conflict: unable to delete {} (must be forced) - image is referenced in multiple repositories",
        id.short()
    );
    assert_eq!((refused.to_string(), refused.kind()), (text, ErrorKind::Conflict));
    store.remove("team/app:1", false, &nobody).expect("untag");
    let running = |_: &ImageId| vec![ContainerUse { id: container(7), running: true }];
    let stopped = |_: &ImageId| vec![ContainerUse { id: container(7), running: false }];
    let refused = store.remove("app:1", false, &stopped).expect_err("in use").to_string();
    assert!(
        refused.contains("(must force) - container 070707070707 is using its referenced image"),
        "{refused}"
    );
    let refused = store.remove(&id.to_string(), true, &running).expect_err("running").to_string();
    assert!(refused.contains("(cannot be forced) - image is being used by running container"), "{refused}");
    let kept = store.remove("app:1", true, &running).expect("only the name goes");
    assert_eq!(kept, [Removed::Untagged("app:1".to_owned())]);
    assert!(store.image(&id).expect("still here").is_dangling());
    let removed = store.remove(&id.short(), false, &nobody).expect("remove");
    assert_eq!(removed.len(), 2, "the image and its own layer, not the shared one: {removed:?}");
    assert_eq!(store.resolve(&id.hex()).expect_err("gone").kind(), ErrorKind::NotFound);
    assert!(store.image(&shared).expect("shared").layer_dirs[0].join("etc/passwd").exists());
    assert_eq!(std::fs::read_dir(dir.path().join("layers")).expect("layers").count(), 1);
}

#[test]
fn a_container_that_is_made_during_a_removal_keeps_its_image() {
    let (_dir, store) = store();
    let id = image(&store, vec![base()], Some("app:1"));
    let one = container(1);
    // The container's root file system is created after the in-use check.
    let meanwhile = |image: &ImageId| {
        store.prepare_rootfs(one.as_str(), image).expect("rootfs");
        Vec::new()
    };
    let refused = store.remove("app:1", false, &meanwhile).expect_err("in use");
    assert_eq!(refused.kind(), ErrorKind::Conflict);
    assert!(refused.to_string().contains("container 010101010101 is using"), "{refused}");
    assert!(store.image(&id).is_ok());
    store.remove_rootfs(one.as_str()).expect("remove");
    store.remove("app:1", false, &nobody).expect("unused");
    assert_eq!(store.prepare_rootfs(one.as_str(), &id).expect_err("gone").kind(), ErrorKind::NotFound);
}

#[test]
fn prune_takes_what_nobody_uses() {
    let (_dir, store) = store();
    let dangling = image(&store, vec![Archive::new().file("a", b"12345").done()], None);
    let used = image(&store, vec![Archive::new().file("b", b"1").done()], None);
    let named = image(&store, vec![Archive::new().file("c", b"1").done()], Some("named"));
    let in_use = |id: &ImageId| match *id == used {
        true => vec![ContainerUse { id: container(1), running: false }],
        false => Vec::new(),
    };
    let all = |_: &gantry_images::Image| true;
    let past = jiff::Timestamp::from_second(1).expect("time");
    let none = PruneOptions { dangling_only: true, until: Some(past), filter: &all };
    assert!(store.prune(none, &in_use).expect("prune").removed.is_empty());
    let options = PruneOptions { dangling_only: true, until: None, filter: &all };
    let pruned = store.prune(options, &in_use).expect("prune");
    assert_eq!(pruned.reclaimed, 5);
    assert!(pruned.removed.contains(&Removed::Deleted(dangling.to_string())));
    assert_eq!(store.list().len(), 2);
    let options = PruneOptions { dangling_only: false, until: None, filter: &all };
    let pruned = store.prune(options, &in_use).expect("prune");
    assert!(pruned.removed.contains(&Removed::Untagged("named:latest".to_owned())));
    assert!(store.image(&named).is_err() && store.image(&used).is_ok());
}

#[test]
fn a_containers_layers_outlive_their_image() {
    let (dir, store) = store();
    let id = image(&store, vec![base()], Some("app:1"));
    let one = container(1);
    let rootfs = store.prepare_rootfs(one.as_str(), &id).expect("rootfs");
    assert!(rootfs.upper.is_dir() && rootfs.work.is_dir() && rootfs.lower[0].join("etc/passwd").exists());
    assert_eq!(store.rootfs(one.as_str()).expect("again"), rootfs);
    assert!(matches!(store.prepare_rootfs(one.as_str(), &id), Err(Error::RootfsExists(_))));
    assert!(matches!(store.prepare_rootfs("../../etc", &id), Err(Error::ContainerId(_))));
    store.remove("app:1", true, &nobody).expect("remove by force");
    assert!(store.list().is_empty() && rootfs.lower[0].join("etc/passwd").exists());
    drop(store);
    let store = Store::open(dir.path()).expect("reopen");
    assert_eq!(store.rootfs_containers(), [one.as_str()]);
    assert!(rootfs.lower[0].join("etc/passwd").exists(), "also after a restart");
    store.remove_rootfs(one.as_str()).expect("remove");
    store.remove_rootfs(one.as_str()).expect("nothing there is fine");
    assert!(!rootfs.lower[0].exists() && !rootfs.upper.exists());
    assert!(store.content().list().expect("blobs").is_empty());
}

/// Modifies an upper directory as overlayfs would.
fn change(upper: &Path) {
    let root = Root::open(upper).expect("root");
    root.mkdir("etc", 0o755).expect("etc");
    let time = gantry_linux::root::FileTime { seconds: 1_600_000_000, nanoseconds: 0 };
    root.mknod("etc/hosts", FileType::CharacterDevice, 0, 0).expect("whiteout");
    std::fs::write(upper.join("etc/passwd"), "changed").expect("write");
    root.mkdir("var", 0o755).expect("var");
    root.set_xattr("var", Links::Keep, "trusted.overlay.opaque".as_ref(), b"y").expect("opaque");
    std::fs::write(upper.join("var/new"), "12345678").expect("write");
    root.hardlink("var/new", "var/second").expect("link");
    root.symlink("/etc/passwd", "new-link").expect("link");
    for dir in ["etc", "var"] {
        root.set_times(dir, Links::Keep, (time, time)).expect("times");
    }
}

#[test]
fn changes_are_listed_and_committed() {
    let (_dir, store) = store();
    let id = image(&store, vec![base()], Some("app:1"));
    let one = container(2);
    let rootfs = store.prepare_rootfs(one.as_str(), &id).expect("rootfs");
    assert!(store.changes(one.as_str()).expect("changes").is_empty());
    change(&rootfs.upper);
    let changes = store.changes(one.as_str()).expect("changes");
    let shown: Vec<String> = changes
        .iter()
        .map(|change| {
            let kind = match change.kind {
                ChangeKind::Modified => 'C',
                ChangeKind::Added => 'A',
                ChangeKind::Deleted => 'D',
            };
            format!("{kind} {}", change.path.display())
        })
        .collect();
    let expected =
        ["C /etc", "D /etc/hosts", "C /etc/passwd", "A /new-link", "C /var", "A /var/new", "A /var/second"];
    assert_eq!(shown, expected);
    let size = store.container_size(one.as_str()).expect("size");
    assert_eq!((size.writable, size.total), (15, 24), "a file with two names counts once");
    let source = LayerSource::Container(one.to_string());
    let commit = NewImage {
        base: Some(id),
        layers: vec![NewLayer { source, created_by: "/bin/sh".to_owned(), comment: "why".to_owned() }],
        config: RunConfig { cmd: Some(vec!["x".to_owned()]), ..RunConfig::default() },
        platform: None,
        author: "me".to_owned(),
        comment: "why".to_owned(),
        created: jiff::Timestamp::now(),
        name: Some(reference("app:2")),
    };
    let committed = store.create(commit).expect("commit");
    let image = store.image(&committed).expect("image");
    assert_eq!(image.record.parent, Some(id));
    let top = Root::open(&image.layer_dirs[0]).expect("root");
    let whiteout = top.stat("etc/hosts", Links::Keep).expect("whiteout");
    assert!(gantry_images::unpack::is_overlay_whiteout(&whiteout));
    let opaque = top.get_xattr("var", Links::Keep, "trusted.overlay.opaque".as_ref()).expect("xattr");
    assert_eq!(opaque.as_deref(), Some(&b"y"[..]));
    assert_eq!(top.stat("var/new", Links::Keep).expect("stat").st_nlink, 2);
    let history = store.history("app:2").expect("history");
    assert_eq!(
        (history[0].id.clone(), history[0].comment.as_str(), history[0].size),
        (committed.to_string(), "why", 15)
    );
    assert_eq!((history.len(), history[1].id.as_str()), (2, "<missing>"));
}

#[test]
fn import_stores_the_configuration_and_takes_any_packing() {
    let (_dir, store) = store();
    let packed = zstd::encode_all(Cursor::new(base()), 1).expect("zstd");
    let config = RunConfig { env: Some(vec!["A=b".to_owned()]), ..RunConfig::default() };
    let id = store
        .import(Box::new(Cursor::new(packed)), config, "Imported", None, Some(reference("imported")))
        .expect("import");
    let image = store.get("imported").expect("image");
    assert_eq!((image.id, image.config.comment.as_deref()), (id, Some("Imported")));
    assert_eq!(image.config.config.expect("config").env, Some(vec!["A=b".to_owned()]));
}

#[test]
fn a_directory_of_the_host_becomes_an_image() {
    let (_dir, store) = store();
    let dir = scratch();
    std::fs::create_dir(dir.path().join("bin")).expect("bin");
    std::fs::copy("/bin/busybox", dir.path().join("bin/busybox")).expect("busybox-static is installed");
    let source = LayerSource::Dir(dir.path().to_path_buf());
    let id = store
        .create(NewImage::single_layer(source, RunConfig::default(), jiff::Timestamp::now()))
        .expect("image");
    let found = store.image(&id).expect("image").layer_dirs[0].join("bin/busybox");
    assert_eq!(std::fs::read(found).expect("read"), std::fs::read("/bin/busybox").expect("read"));
}

#[test]
fn what_a_killed_process_left_is_swept_and_lost_layers_come_back() {
    let (dir, store) = store();
    // Use a compressed layer so that its blob is stored.
    let packed = zstd::encode_all(Cursor::new(base()), 1).expect("zstd");
    let id = image(&store, vec![packed], Some("app:1"));
    let chain = store.image(&id).expect("image").record.chain()[0];
    assert!(matches!(Store::open(dir.path()), Err(Error::Locked(_))));
    drop(store);
    let at = |name: &str| dir.path().join(name);
    // The process was killed while unpacking, between rename and record, while deleting, and while preparing
    // a container.
    std::fs::create_dir_all(at("tmp/half/diff/etc")).expect("half");
    std::fs::write(at("tmp/blob"), "half").expect("half");
    let orphan = format!("layers/{}/diff", Digest::from_content(b"orphan").hex());
    std::fs::create_dir_all(at(&orphan)).expect("orphan");
    std::fs::create_dir_all(at("trash/old/deep")).expect("trash");
    std::fs::create_dir_all(at(&format!("containers/{}/upper", container(9)))).expect("container");
    // Also remove a layer's directory, but keep its blob.
    std::fs::remove_dir_all(at(&format!("layers/{}", chain.hex()))).expect("lose");
    let store = Store::open(dir.path()).expect("reopen");
    assert!(!at("tmp/half").exists() && !at("tmp/blob").exists() && !at(&orphan).exists());
    assert_eq!(std::fs::read_dir(at("containers")).expect("containers").count(), 0);
    let rootfs = store.prepare_rootfs(container(3).as_str(), &id).expect("unpacked again");
    assert!(rootfs.lower[0].join("etc/passwd").exists());
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
    while std::fs::read_dir(at("trash")).expect("trash").count() > 0 {
        assert!(std::time::Instant::now() < deadline, "the trash is emptied");
        std::thread::yield_now();
    }
    drop(store);
    // With a truncated config, the store still opens and drops the image.
    std::fs::write(dir.path().join("blobs/sha256").join(id.hex()), "{").expect("damage");
    let store = Store::open(dir.path()).expect("reopen");
    assert!(store.list().is_empty());
    assert!(store.rootfs(container(3).as_str()).is_ok(), "its containers stay");
    drop(store);
    std::fs::remove_dir_all(&rootfs.upper).expect("lose");
    drop(Store::open(dir.path()).expect("reopen"));
    assert!(rootfs.upper.is_dir(), "a container's lost folder is made anew");
}

#[test]
fn an_image_without_layers_has_a_root() {
    let (_dir, store) = store();
    let mut empty = NewImage::single_layer(layer(Vec::new()), RunConfig::default(), jiff::Timestamp::now());
    empty.layers.clear();
    let id = store.create(empty).expect("image");
    let rootfs = store.prepare_rootfs(container(4).as_str(), &id).expect("rootfs");
    assert_eq!(rootfs.lower.len(), 1);
    assert!(tree(&rootfs.lower[0]).is_empty());
}
