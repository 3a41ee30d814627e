//! Tests build cache retention and crash recovery. Requires root to preserve file ownership in layers.

use crate::support::{Archive, image, reference, scratch, store};
use gantry_images::Store;
use gantry_images::oci::{ImageConfig, RootFs, RunConfig};
use gantry_model::digest::Digest;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Records a step that writes one file on top of the step `below`.
fn step(store: &Arc<Store>, name: &str, below: Option<&Digest>) -> Digest {
    let draft = store.draft().expect("a draft");
    std::fs::write(draft.upper().join(name), name).expect("a file");
    let layers = below.map_or_else(Vec::new, |key| store.step(key).expect("a step").layers);
    let key = Digest::from_content(name.as_bytes());
    store.keep_draft(draft, &layers, key, format!("RUN {name}")).expect("a layer");
    key
}

#[test]
fn a_layers_directory_has_nothing_that_its_tar_does_not_say() {
    let (_dir, store) = store();
    let keep = |name: &str, fill: &dyn Fn(&Path)| {
        let draft = store.draft().expect("a draft");
        fill(&draft.upper());
        store
            .keep_draft(draft, &[], Digest::from_content(name.as_bytes()), name.to_owned())
            .expect("a layer")
            .layers
    };
    let sh = |script: &'static str| {
        move |upper: &Path| {
            assert!(
                Command::new("sh").args(["-ec", script]).current_dir(upper).status().expect("sh").success()
            );
        }
    };
    keep("socket", &|upper| drop(std::os::unix::net::UnixListener::bind(upper.join("s")).expect("a socket")));
    let empty = keep("empty", &|_| ());
    assert_eq!(std::fs::read_dir(&store.dirs_of(&empty)[0]).expect("a folder").count(), 0);

    let file = keep("file", &sh("touch -d @0 .wh.x; chmod 600 .wh.x"));
    assert_ne!(file[0].diff_id, keep("whiteout", &sh("mknod x c 0 0"))[0].diff_id);
}

/// The kind of crash to simulate.
#[derive(PartialEq)]
enum Crash {
    Process,
    Machine,
}

/// Simulates a crash by opening a point-in-time copy of the store.
fn after(crash: Crash, dir: &Path) -> (tempfile::TempDir, Arc<Store>) {
    let records = || {
        let database = std::fs::metadata(dir.join("catalog.redb")).expect("the catalog");
        (
            database.modified().expect("its time"),
            std::fs::read(dir.join("catalog.journal")).expect("the journal"),
        )
    };
    let copy = loop {
        let (before, copy) = (records(), scratch());
        // Files in the trash may disappear during the copy.
        let copied = Command::new("cp").arg("-a").arg(dir.join(".")).arg(copy.path()).output();
        copied.expect("cp");
        // The copy is consistent only if no record was written in the meantime.
        if records() == before {
            break copy;
        }
    };
    let journal = copy.path().join("catalog.journal");
    if crash == Crash::Machine {
        let lines = std::fs::read_to_string(&journal).expect("the journal");
        std::fs::write(&journal, lines.replacen('-', "+", 1)).expect("that of an earlier start");
    }
    let store = Store::open(copy.path()).expect("store");
    (copy, store)
}

#[test]
fn steps_and_images_survive_the_process_at_once() {
    let (dir, store) = store();
    let first = step(&store, "first", None);
    assert!(after(Crash::Process, dir.path()).1.step(&first).is_some());
    let second = step(&store, "second", Some(&first));
    // An image becomes durable together with its layers.
    let layers = store.step(&second).expect("a step").layers;
    let diff_ids = layers.iter().map(|layer| layer.diff_id).collect();
    let config = ImageConfig {
        config: Some(RunConfig::default()),
        rootfs: RootFs { diff_ids, ..RootFs::default() },
        ..ImageConfig::default()
    };
    let id = store
        .put_built(&config, &layers, &[reference("app:1"), reference("app:2")], &Default::default())
        .expect("an image");
    let (_copy, other) = after(Crash::Process, dir.path());
    assert_eq!(other.resolve("app:2").expect("the image"), id);
    assert!(other.image(&id).expect("the image").layer_dirs[0].join("second").exists());
    // A removed name must not reappear, whether or not it had been flushed.
    store.remove("app:1", false, &|_| Vec::new()).expect("removed");
    let (_copy, other) = after(Crash::Process, dir.path());
    assert!(other.resolve("app:1").is_err() && other.resolve("app:2").is_ok());
    drop(store);
    assert!(Store::open(dir.path()).expect("store").step(&second).is_some());
}

#[test]
fn a_removal_behind_an_unsynced_image_is_durable_when_it_returns() {
    let (dir, store) = store();
    // The image keeps another name, because garbage collection would flush too.
    image(&store, vec![Archive::new().file("f", b"f").done()], Some("kept:1"));
    store.tag("kept:1", &reference("old:1")).expect("tagged");
    step(&store, "unsynced", None);
    store.remove("old:1", false, &|_| Vec::new()).expect("removed");
    assert_eq!(std::fs::metadata(dir.path().join("catalog.journal")).expect("the journal").len(), 0);
    assert!(after(Crash::Machine, dir.path()).1.resolve("old:1").is_err());
}

#[test]
fn a_crash_of_the_machine_leaves_whole_images_or_none() {
    let (dir, store) = store();
    let settled = image(&store, vec![Archive::new().file("f", b"f").done()], Some("settled:1"));
    store.flush().expect("settled");
    let new = image(&store, vec![Archive::new().file("g", b"g").done()], Some("new:1"));
    let (copy, other) = after(Crash::Machine, dir.path());
    assert!(other.image(&settled).is_ok());
    // A background flush may have run, in which case both the image and its layer exist.
    let is_there = other.image(&new).is_ok();
    assert_eq!(other.resolve("new:1").is_ok(), is_there);
    assert_eq!(
        std::fs::read_dir(copy.path().join("layers")).expect("layers").count(),
        1 + usize::from(is_there)
    );
    // Records become durable without an explicit flush.
    let begun = Instant::now();
    while std::fs::metadata(dir.path().join("catalog.journal")).expect("the journal").len() > 0 {
        assert!(begun.elapsed() < Duration::from_secs(30), "the disk has not got everything");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(after(Crash::Machine, dir.path()).1.image(&new).is_ok());
    // Creating a container makes its image and layers durable.
    let new = image(&store, vec![Archive::new().file("g", b"h").done()], None);
    store.prepare_rootfs(&"c".repeat(64), &new).expect("a root");
    let (_copy, other) = after(Crash::Machine, dir.path());
    assert!(other.rootfs(&"c".repeat(64)).expect("its root").lower[0].join("g").exists());
}

#[test]
fn after_a_crash_of_the_machine_nothing_is_missing_that_something_newer_replaced() {
    let (dir, store) = store();
    image(&store, vec![Archive::new().file("f", b"f").done()], Some("old:0"));
    store.flush().expect("settled");
    for round in 0..10 {
        let (old, new) = (format!("old:{round}"), format!("old:{}", round + 1));
        // Keep the flusher busy with another image.
        image(&store, vec![Archive::new().file("g", &[round]).done()], None);
        store.tag(&old, &reference(&new)).expect("a second name");
        store.remove(&old, false, &|_| Vec::new()).expect("the first one removed");
        let (_copy, other) = after(Crash::Machine, dir.path());
        assert!(other.resolve(&old).is_ok() || other.resolve(&new).is_ok(), "round {round}");
    }
}

#[test]
fn a_forgotten_step_takes_its_layer_with_it_unless_an_image_has_it() {
    let (dir, store) = store();
    let layers = || std::fs::read_dir(dir.path().join("layers")).expect("layers").count();
    let image = image(&store, vec![Archive::new().file("f", b"f").done()], None);
    let hold = store.hold();
    let (first, second) = (step(&store, "first", None), step(&store, "second", None));
    assert_eq!(layers(), 3);
    store.forget_steps(&[first]).expect("forgotten");
    assert_eq!(layers(), 3, "nothing goes during a build");
    drop(hold);
    store.forget_steps(&[second]).expect("forgotten");
    assert_eq!((layers(), store.steps().len()), (1, 0));
    assert!(store.image(&image).is_ok());
    // Repeating a step produces the same layer, regardless of earlier state.
    assert_eq!(step(&store, "first", None), first);
    drop(store.draft().expect("a draft"));
    assert_eq!(std::fs::read_dir(dir.path().join("tmp")).expect("tmp").count(), 0);
}
