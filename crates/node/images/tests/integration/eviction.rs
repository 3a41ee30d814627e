//! Tests eviction during concurrent operations. Requires root to preserve file ownership in layers.

use crate::support::{Archive, image, store};
use gantry_images::Store;
use gantry_images::eviction::Victim;
use gantry_model::id::ContainerId;
use jiff::Timestamp;

fn tar(name: &str) -> Vec<u8> {
    Archive::new().file(name, name.as_bytes()).done()
}

/// Returns every current image as an eviction victim.
fn victims(store: &Store) -> Vec<Victim> {
    store.inventory().images.iter().map(|one| Victim { key: one.image.id.digest(), used: one.used }).collect()
}

#[test]
fn what_is_used_after_the_decision_stays() {
    let (_dir, store) = store();
    let [noted, built_on, run, unused] = ["noted", "built-on", "run", "unused"]
        .map(|name| image(&store, vec![tar("base"), tar(name)], Some(name)));
    let chosen = victims(&store);
    let _build = store.hold();
    let dirs = store.image(&unused).expect("an image").layer_dirs;
    store.record_image_use(&noted, Timestamp::now());
    store.layers_of(&built_on).expect("layers");
    store.prepare_rootfs(ContainerId::from_random([1; 32]).as_str(), &run).expect("a root");
    assert_eq!(store.evict(&chosen).expect("evicted"), [unused.digest()]);
    assert_eq!(dirs.iter().map(|dir| dir.exists()).collect::<Vec<_>>(), [false, true]);
    assert!(!store.content().has(&unused.digest()));
}

#[test]
fn a_build_keeps_its_base_until_it_ends() {
    let (_dir, store) = store();
    let base = image(&store, vec![tar("base")], Some("base"));
    let build = store.hold();
    let dirs = store.dirs_of(&store.layers_of(&base).expect("layers"));
    assert!(store.evict(&victims(&store)).expect("nothing").is_empty());
    drop(build);
    assert_eq!(store.evict(&victims(&store)).expect("evicted"), [base.digest()]);
    assert!(!dirs[0].exists());
}
