//! Tests compatibility with images and tarballs from other tools. Requires root to preserve file ownership in
//! layers.

use crate::support;
use std::io::{Cursor, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use crate::support::{Archive, image, reference, store, tree};
use gantry_images::Store;
use gantry_images::oci::{DOCKER_LAYER_GZIP, OCI_CONFIG, OCI_MANIFEST};
use gantry_images::tarball::TarReader;
use gantry_images::unpack::Whiteouts;
use gantry_linux::root::{Links, Root};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::id::ContainerId;
use serde_json::json;

fn import(store: &Arc<Store>, tarball: Vec<u8>) -> ImageId {
    store.import(Box::new(Cursor::new(tarball)), Default::default(), "", None, None).expect("import")
}

/// Returns the mode, UID and GID of a file in an image's top layer.
fn face(store: &Store, image: &ImageId, path: &str) -> (u32, u32, u32) {
    let meta = std::fs::symlink_metadata(store.image(image).expect("image").layer_dirs[0].join(path));
    let meta = meta.expect(path);
    (meta.mode() & 0o7777, meta.uid(), meta.gid())
}

#[test]
fn the_root_is_open_to_all_whatever_directory_was_packed() {
    let (_dir, store) = store();
    let private = Archive::new().dir_with("./", |header| {
        header.set_mode(0o700);
        header.set_uid(1000);
    });
    let id = import(&store, private.file("./x", b"x").done());
    assert_eq!(face(&store, &id, ""), (0o755, 0, 0));
    let container = ContainerId::from_random([1; 32]);
    let rootfs = store.prepare_rootfs(container.as_str(), &id).expect("rootfs");
    let upper = std::fs::metadata(&rootfs.upper).expect("upper");
    assert_eq!((upper.mode() & 0o7777, upper.uid()), (0o755, 0));
}

#[test]
fn a_directory_without_an_entry_is_that_of_the_layers_below() {
    let (_dir, store) = store();
    let sticky = |header: &mut tar::Header| {
        header.set_mode(0o1777);
        header.set_uid(5);
    };
    let base = || {
        Archive::new()
            .pax(&[("SCHILY.xattr.user.kept", b"1")])
            .dir_with("tmp", sticky)
            .dir_with("gone", sticky)
            .dir_with("own", sticky)
            .file("file", b"x")
            .done()
    };
    let upper = Archive::new()
        .file("tmp/new/x", b"x")
        .file("gone/x", b"x")
        .file(".wh.gone", b"")
        .file("own/x", b"x")
        .dir("own")
        .file("fresh/x", b"x")
        .done();
    let id = image(&store, vec![base(), upper, Archive::new().file("tmp/y", b"y").done()], None);
    // The third layer inherits what the second one inherited.
    assert_eq!(face(&store, &id, "tmp"), (0o1777, 5, 0));
    let layers = store.image(&id).expect("image").layer_dirs;
    let second = Root::open(&layers[1]).expect("layer");
    let mode = |path: &str| second.stat(path, Links::Keep).expect(path).st_mode & 0o7777;
    assert_eq!(
        (mode("tmp"), mode("tmp/new"), mode("gone"), mode("own"), mode("fresh")),
        (0o1777, 0o755, 0o755, 0o755, 0o755)
    );
    let kept = second.get_xattr("tmp", Links::Keep, "user.kept".as_ref()).expect("attribute");
    assert_eq!(kept.as_deref(), Some(&b"1"[..]));
    assert!(!layers[1].parent().expect("layer").join("implied").exists());
}

#[test]
fn tarballs_come_in_every_packing() {
    let plain = || Archive::new().dir("etc").file("etc/x", &[b'x'; 3000]).done();
    let gzip = {
        let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        out.write_all(&plain()).expect("gzip");
        out.finish().expect("gzip")
    };
    let xz = {
        let mut out =
            lzma_rust2::XzWriter::new(Vec::new(), lzma_rust2::XzOptions::with_preset(1)).expect("xz");
        out.write_all(&plain()).expect("xz");
        out.finish().expect("xz")
    };
    let bzip2 = {
        let mut out = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        out.write_all(&plain()).expect("bzip2");
        out.finish().expect("bzip2")
    };
    let zstd = zstd::encode_all(Cursor::new(plain()), 1).expect("zstd");
    let (_dir, store) = store();
    let mut saved = Vec::new();
    let ids = [plain(), gzip, xz, bzip2, zstd].map(|tarball| import(&store, tarball));
    for id in ids {
        let found = store.image(&id).expect("image");
        assert_eq!(tree(&found.layer_dirs[0]), [Path::new("etc"), Path::new("etc/x")]);
        let layer = &found.record.layers[0];
        assert_eq!(layer.diff_id, Digest::from_content(&plain()));
        // Layers are compressed only on demand.
        let is_packed = ["+gzip", "+zstd"].iter().any(|end| layer.blob.media_type.ends_with(end));
        assert_eq!(is_packed, store.content().has(&layer.blob.digest), "{layer:?}");
    }
    store.save(&[ids[2].to_string()], &mut saved).expect("save");
    for packed in [
        {
            let mut out = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
            out.write_all(&saved).expect("bzip2");
            out.finish().expect("bzip2")
        },
        saved,
    ] {
        let (_other, to) = support::store();
        assert_eq!(to.load(Cursor::new(packed), &[]).expect("load")[0].image, ids[2]);
    }
}

#[test]
fn a_plain_tar_comes_back_byte_for_byte() {
    let large = vec![7u8; 3_000_001];
    let mut tarball = Archive::new()
        .dir_with("./", |header| header.set_mode(0o700))
        .file("./a/large", &large)
        .file("a/empty", b"")
        .hardlink("a/again", "a/large")
        .file("a/.wh.gone", b"a whiteout with content")
        .pax(&[("path", "deep/".repeat(40).as_bytes())])
        .file("name", b"x")
        .done();
    // GNU tar pads its last record with zeros; other writers use arbitrary lengths.
    tarball.resize(tarball.len().next_multiple_of(10240) + 10240 + 100, 0);
    let (_dir, store) = store();
    let first = import(&store, tarball.clone());
    // The second import reuses the first one's layer.
    let second = import(&store, tarball.clone());
    for id in [first, second] {
        let image = store.image(&id).expect("image");
        assert_eq!(image.record.layers[0].diff_id, Digest::from_content(&tarball));
        assert!(!store.content().has(&Digest::from_content(&tarball)), "no second copy");
        let mut saved = Vec::new();
        store.save(&[id.to_string()], &mut saved).expect("save");
        assert!(saved.windows(tarball.len()).any(|part| part == tarball), "the archive has the same tar");
        let (_other, to) = support::store();
        assert_eq!(to.load(Cursor::new(saved), &[]).expect("load")[0].image, id);
    }
}

#[test]
fn what_other_engines_can_not_read_is_packed_anew() {
    let sparse: [(&str, &[u8]); 3] =
        [("GNU.sparse.map", b"0,2,5000,3"), ("GNU.sparse.size", b"9000"), ("GNU.sparse.name", b"holes")];
    let tarball = Archive::new()
        .dir("a")
        .file("a/x", b"old")
        .dir("./a")
        .file("a/x", b"new")
        .pax(&sparse)
        .file("p", b"abcde")
        .hardlink("early", "late")
        .hardlink("earlier", "early")
        .file("late", b"target")
        .done();
    let (_dir, store) = store();
    let id = import(&store, tarball.clone());
    let layer = store.image(&id).expect("image").record.layers[0].clone();
    assert_ne!(layer.diff_id, Digest::from_content(&tarball));
    let root = Root::open(&store.image(&id).expect("image").layer_dirs[0]).expect("layer");
    let mut packed = Vec::new();
    gantry_images::pack::pack(&root, &mut packed, Whiteouts::Overlay).expect("packed");
    assert_eq!(layer.diff_id, Digest::from_content(&packed));
    let (mut reader, mut paths) = (TarReader::new(Cursor::new(packed)), Vec::new());
    while let Some(entry) = reader.next_entry().expect("entry") {
        assert!(entry.sparse.is_none());
        paths.push(String::from_utf8(entry.path).expect("name"));
    }
    assert_eq!(paths, ["a/", "a/x", "earlier", "early", "holes", "late"]);
    let dir = &store.image(&id).expect("image").layer_dirs[0];
    assert_eq!(std::fs::read(dir.join("a/x")).expect("x"), b"new");
    assert_eq!(std::fs::read(dir.join("earlier")).expect("link"), b"target");
    assert_eq!(std::fs::metadata(dir.join("holes")).expect("holes").len(), 9000);
    // An ordinary tarball must keep its digest.
    let plain = Archive::new().dir("a").file("a/x", b"x").done();
    let id = import(&store, plain.clone());
    assert_eq!(store.image(&id).expect("image").record.layers[0].diff_id, Digest::from_content(&plain));
}

#[test]
fn a_small_archive_of_endless_holes_is_a_bomb() {
    let size = (4u64 << 40).to_string();
    let sparse: [(&str, &[u8]); 3] =
        [("GNU.sparse.map", b"0,2"), ("GNU.sparse.size", size.as_bytes()), ("GNU.sparse.name", b"holes")];
    let (_dir, store) = store();
    let tarball = Archive::new().pax(&sparse).file("p", b"ab").done();
    let error = gantry_model::error::chain(
        &store
            .import(Box::new(Cursor::new(tarball)), Default::default(), "", None, None)
            .expect_err("a bomb"),
    );
    assert!(error.contains("times its compressed size"), "{error}");
}

/// Loads an OCI layout with missing fields, nulls, differently cased keys, a nested index, an attestation, an
/// artifact, a repeated layer and an empty layer.
#[test]
fn odd_documents_of_a_layout_are_understood() {
    let tar = Archive::new().file("x", b"x").done();
    let mut archive = Archive::new();
    let mut add = |blob: &[u8]| {
        let digest = Digest::from_content(blob);
        archive = std::mem::replace(&mut archive, Archive::new())
            .file(&format!("blobs/sha256/{}", digest.hex()), blob);
        digest
    };
    let layer = add(&tar);
    let nothing = add(b"");
    let config = json!({"architecture": "amd64", "os": "linux", "history": [null], "created": null,
        "config": {"ExposedPorts": {"80/tcp": null}, "Labels": {"a": null}, "env": ["A=b"], "Cmd": "run"},
        "rootfs": {"diff_ids": [Digest::from_content(&tar), Digest::from_content(&tar), Digest::from_content(b"")]}});
    let config = add(config.to_string().as_bytes());
    let manifest = json!({"schemaVersion": 2, "annotations": null, "subject": null,
        "config": {"mediaType": OCI_CONFIG, "digest": config},
        "layers": [{"mediaType": DOCKER_LAYER_GZIP, "digest": layer, "size": tar.len()}, {"digest": layer}, {"digest": nothing, "size": 0}]});
    let manifest = add(manifest.to_string().as_bytes());
    let unknown =
        add(br#"{"architecture":"unknown","os":"unknown","rootfs":{"type":"layers","diff_ids":[]}}"#);
    let attestation = json!({"schemaVersion": 2, "config": {"mediaType": OCI_CONFIG, "digest": unknown},
        "layers": [{"mediaType": "application/vnd.in-toto+json", "digest": nothing, "size": 0}]});
    let attestation = add(attestation.to_string().as_bytes());
    let artifact = json!({"schemaVersion": 2, "artifactType": "application/x",
        "config": {"mediaType": "application/vnd.oci.empty.v1+json", "digest": nothing}, "layers": null});
    let artifact = add(artifact.to_string().as_bytes());
    let inner = json!({"schemaVersion": 2, "manifests": [
        {"mediaType": OCI_MANIFEST, "digest": manifest, "platform": null},
        {"digest": attestation, "size": null, "platform": {"os": "unknown", "architecture": "unknown"}},
        {"digest": artifact}]});
    let inner = add(inner.to_string().as_bytes());
    let index = json!({"manifests": [{"digest": inner, "annotations": {"org.opencontainers.image.ref.name": "made:1"}}]});
    let archive = archive.file("index.json", index.to_string().as_bytes()).file("oci-layout", b"{}").done();
    let (_dir, store) = store();
    let loaded = store.load(Cursor::new(archive), &[]).expect("load");
    assert_eq!(loaded[0].names, ["made:1"]);
    let found = store.get("made:1").expect("image");
    assert_eq!((found.record.layers.len(), found.id), (3, ImageId::new(config)));
    let run = found.config.config.expect("configuration");
    assert_eq!((run.env, run.cmd), (Some(vec!["A=b".to_owned()]), Some(vec!["run".to_owned()])));
    assert!(store.history("made:1").expect("history").len() == 1);
}

#[test]
fn the_layers_of_a_mounted_image_stay_as_long_as_the_container() {
    let (_dir, store) = store();
    let own = import(&store, Archive::new().file("own", b"x").done());
    let other = image(&store, vec![Archive::new().file("other", b"x").done()], Some("other:1"));
    let container = ContainerId::from_random([2; 32]);
    store.prepare_rootfs(container.as_str(), &own).expect("rootfs");
    store.hold_image(container.as_str(), &other).expect("hold");
    store.remove("other:1", false, &|_| Vec::new()).expect_err("in use");
    store.remove("other:1", true, &|_| Vec::new()).expect("by force");
    let dirs = store.held_image(container.as_str(), &other).expect("folders");
    assert!(tree(&dirs[0]).is_empty() && dirs[1].join("other").exists());
    store.remove_rootfs(container.as_str()).expect("remove");
    assert!(!dirs[1].exists());
    assert!(store.get(&reference("other:1").familiar()).is_err());
}
