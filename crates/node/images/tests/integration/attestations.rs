//! Tests the retention and export of attestations. Requires root to preserve file ownership in layers.

use crate::support;
use std::io::{Cursor, Read};
use std::sync::Arc;

use crate::support::{Archive, image, reference, store};
use gantry_images::{Statement, Statements, Store};
use gantry_model::digest::{Digest, ImageId};
use serde_json::{Value, json};

const PROVENANCE: &str = "https://slsa.dev/provenance/v1";

/// Returns the provenance of a build that finished at `second`.
fn said(text: &str, second: u32, are_asked: bool) -> Statements {
    let predicate = json!({"buildDefinition": text, "runDetails": {"metadata": {"finishedOn": second}}});
    Statements { all: vec![Statement { kind: PROVENANCE.to_owned(), predicate }], are_asked }
}

/// Creates an image without attestations, and returns a closure that records it again with some.
fn built(store: &Arc<Store>) -> (ImageId, impl Fn(&Arc<Store>, &Statements) + use<>) {
    let id = image(store, vec![Archive::new().file("f", b"1").done()], Some("app:1"));
    let image = store.image(&id).expect("the image");
    let put = move |store: &Arc<Store>, statements: &Statements| {
        let put = store.put_built(&image.config, &image.record.layers, &[reference("app:1")], statements);
        assert_eq!(put.expect("recorded"), id);
    };
    (id, put)
}

/// Saves an image and returns the attestations in the archive and the image's manifest digest.
fn archived(store: &Arc<Store>, name: &str) -> (Vec<Value>, String) {
    let mut archive = Vec::new();
    store.save(&[name.to_owned()], &mut archive).expect("saved");
    let read = |path: &str| -> Value {
        let mut archive = tar::Archive::new(Cursor::new(&archive));
        let entries = archive.entries().expect("entries").map(|entry| entry.expect("an entry"));
        let mut found = entries.into_iter().find(|entry| entry.path().is_ok_and(|at| at.as_os_str() == path));
        let mut text = String::new();
        found.as_mut().unwrap_or_else(|| panic!("{path}")).read_to_string(&mut text).expect("text");
        serde_json::from_str(&text).expect("JSON")
    };
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap_or_default();
        read(&format!("blobs/{}", digest.replace(':', "/")))
    };
    let top = read("index.json")["manifests"].clone();
    assert_eq!(top.as_array().map(Vec::len), Some(1), "readers that want one image find one entry");
    if !top[0]["mediaType"].as_str().is_some_and(|kind| kind.contains("index")) {
        return (Vec::new(), top[0]["digest"].as_str().unwrap_or_default().to_owned());
    }
    let entries = blob(&top[0])["manifests"].clone();
    let (image, about) = (&entries[0], &entries[1]);
    assert_eq!(about["platform"], json!({"architecture": "unknown", "os": "unknown"}));
    let annotations = json!({
        "vnd.docker.reference.type": "attestation-manifest",
        "vnd.docker.reference.digest": image["digest"],
    });
    assert_eq!(about["annotations"], annotations);
    let statements = blob(about)["layers"].as_array().expect("layers").iter().map(blob).collect();
    (statements, image["digest"].as_str().unwrap_or_default().to_owned())
}

#[test]
fn an_archive_has_statements_where_buildkit_puts_them() {
    let (_dir, store) = store();
    let (id, put) = built(&store);
    assert!(archived(&store, "app:1").0.is_empty());
    put(&store, &said("made so", 1, true));
    let (statements, manifest) = archived(&store, "app:1");
    assert_eq!(statements.len(), 1);
    assert_eq!(statements[0]["predicateType"], PROVENANCE);
    assert_eq!(statements[0]["predicate"]["buildDefinition"], "made so");
    let subject = &statements[0]["subject"][0];
    assert!(subject["name"].as_str().is_some_and(|name| name.starts_with("pkg:docker/app?")), "{subject}");
    assert_eq!(format!("sha256:{}", subject["digest"]["sha256"].as_str().unwrap_or_default()), manifest);
    assert_eq!(archived(&store, &id.to_string()).0[0]["subject"][0]["name"], "_");
    let mut archive = Vec::new();
    store.save(&["app:1".to_owned()], &mut archive).expect("saved");
    let (_other, to) = support::store();
    assert_eq!(to.load(Cursor::new(archive), &[]).expect("loaded").len(), 1);
    assert_eq!(to.resolve("app:1").expect("the image"), id);
}

#[test]
fn statements_live_as_long_as_their_image() {
    let (dir, first) = store();
    let (_, put) = built(&first);
    put(&first, &said("made so", 1, false));
    drop(first);
    let store = Store::open(dir.path()).expect("opened again");
    store.gc().expect("collected");
    assert_eq!(archived(&store, "app:1").0[0]["predicate"]["buildDefinition"], "made so");
    store.tag("app:1", &reference("other:2")).expect("tagged");
    assert_eq!(archived(&store, "other:2").0.len(), 1);
    store.remove("other:2", false, &|_| Vec::new()).expect("removed");
    store.remove("app:1", false, &|_| Vec::new()).expect("removed");
    assert_eq!(store.content().list().expect("blobs"), Vec::<Digest>::new());
}

#[test]
fn the_last_wish_of_a_user_decides_what_is_stated() {
    let (_dir, store) = store();
    let (_, put) = built(&store);
    let predicate = || archived(&store, "app:1").0.first().map(|statement| statement["predicate"].clone());
    let expect = |text: &str, second: u32| Some(said(text, second, true).all.remove(0).predicate);
    put(&store, &said("by itself", 1, false));
    assert_eq!(predicate(), expect("by itself", 1));
    put(&store, &said("by itself again", 2, false));
    assert_eq!(predicate(), expect("by itself", 1));
    put(&store, &said("asked", 3, true));
    assert_eq!(predicate(), expect("asked", 3));
    put(&store, &said("asked", 4, true));
    assert_eq!(predicate(), expect("asked", 3), "the image was made then");
    put(&store, &Statements::default());
    assert_eq!(predicate(), expect("asked", 3));
    put(&store, &Statements { all: Vec::new(), are_asked: true });
    assert_eq!(predicate(), None);
}
