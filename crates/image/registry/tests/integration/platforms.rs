//! Tests multi-platform images in the store, in registries and in archives. Requires root to preserve file
//! ownership in layers.

use std::io::Cursor;
use std::sync::Arc;

use crate::support::{self, Server, add, push, read_in, store};
use gantry_images::oci::RunConfig;
use gantry_images::{ContainerUse, LayerSource, NewImage, PruneOptions, PullOptions, Store};
use gantry_model::digest::ImageId;
use gantry_model::id::ContainerId;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;

fn foreign() -> Platform {
    Platform::parse("linux/s390x").expect("platform")
}

/// Creates an untagged image whose only file contains the platform name.
fn made(store: &Arc<Store>, platform: &Platform) -> ImageId {
    let mut tar = tar::Builder::new(Vec::new());
    add(&mut tar, "platform", platform.to_string().as_bytes(), 0o644);
    let tar = Cursor::new(tar.into_inner().expect("tar"));
    let mut image = NewImage::single_layer(
        LayerSource::Tar(Box::new(tar)),
        RunConfig::default(),
        jiff::Timestamp::UNIX_EPOCH,
    );
    image.platform = Some(platform.clone());
    store.create(image).expect("image")
}

/// Creates a multi-platform image for the host and one other platform.
async fn both(store: &Arc<Store>, name: &Reference) -> (ImageId, ImageId) {
    let (store, name) = (Arc::clone(store), name.clone());
    let both = move || {
        let (other, own) = (made(&store, &foreign()), made(&store, &Platform::host()));
        assert_eq!(store.unite(&[other, own], &[name]).expect("one image"), own);
        (own, other)
    };
    tokio::task::spawn_blocking(both).await.expect("images")
}

async fn pull(store: &Arc<Store>, name: &Reference, platform: Platform) -> ImageId {
    let options = PullOptions { platform: Some(platform), ..PullOptions::default() };
    store.pull(name, &options, Arc::new(())).await.expect("pull").image
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_gets_all_platforms_and_gives_the_wanted_ones() {
    let server = Server::start().await;
    let name = server.reference("app:1");
    let text = name.to_string();
    let (_a, from) = store();
    let (own, other) = both(&from, &name).await;
    let pushed = push(&from, &name).await;
    for order in [[Platform::host(), foreign()], [foreign(), Platform::host()]] {
        let (_b, to) = store();
        let first = pull(&to, &name, order[0].clone()).await;
        assert_eq!(to.resolve(&text).expect("the only one"), first);
        pull(&to, &name, order[1].clone()).await;
        assert_eq!(to.resolve(&text).expect("that for this host"), own);
        assert_eq!(to.resolve(&name.with_digest(pushed.digest).to_string()).expect("by digest"), own);
        assert_eq!(to.for_platform(&text, &foreign()).expect("the other"), other);
        assert_eq!(read_in(&to, &other, "platform"), b"linux/s390x");
        let again = to.pull(&name, &PullOptions::default(), Arc::new(())).await.expect("pull");
        assert!(again.up_to_date && to.for_platform(&text, &foreign()).is_ok());
        assert_eq!(push(&to, &name).await.digest, pushed.digest, "the index is the same again");
    }
    let one =
        from.push(&name, Some(&foreign()), None, &Default::default(), Arc::new(())).await.expect("push");
    assert_ne!(one.digest, pushed.digest);
    let (_c, to) = store();
    assert!(
        to.pull(&name, &PullOptions { platform: Some(Platform::host()), ..Default::default() }, Arc::new(()))
            .await
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_does_not_get_the_platforms_of_another_one() {
    let server = Server::start().await;
    let (old, new) = (server.reference("app:1"), server.reference("app:2"));
    let (_dir, store) = store();
    let (own, other) = both(&store, &old).await;
    let arm = Platform::parse("linux/arm64").expect("platform");
    let (work, second, machine) = (Arc::clone(&store), new.clone(), arm.clone());
    // The next build has the same image for the host but a different one for the other platform.
    let unite = move || {
        let neighbour = made(&work, &machine);
        work.unite(&[own, neighbour], &[second]).expect("one image");
        neighbour
    };
    let neighbour = tokio::task::spawn_blocking(unite).await.expect("images");
    for (name, platform, expected) in [(&old, foreign(), other), (&new, arm, neighbour)] {
        let pushed = name.with_digest(push(&store, name).await.digest).to_string();
        assert_eq!(store.resolve(&pushed).expect("the image"), own);
        assert_eq!(store.for_platform(&pushed, &platform).expect("the other"), expected);
    }
    let work = move || {
        let used = |id: &ImageId| match *id == other {
            true => vec![ContainerUse { id: ContainerId::from_random([1; 32]), running: false }],
            false => Vec::new(),
        };
        // All platforms of an image are kept while a container uses one of them.
        let all = PruneOptions { dangling_only: false, until: None, filter: &|_| true };
        store.prune(all, &used).expect("prune");
        let left: Vec<ImageId> = store.list().iter().map(|image| image.id).collect();
        assert!(left.contains(&own) && left.contains(&other), "{left:?}");
        assert!(store.remove_platform(&old.to_string(), &foreign(), false, &used).is_err());
        assert_eq!(store.for_platform(&old.to_string(), &foreign()).expect("still there"), other);
    };
    tokio::task::spawn_blocking(work).await.expect("work");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_happens_to_the_name_happens_to_all_platforms() {
    let (_dir, store) = store();
    let name = Reference::parse("app:1").expect("name");
    let (own, other) = both(&store, &name).await;
    let work = move || {
        store.tag("app:1", &Reference::parse("copy:1").expect("name")).expect("tag");
        assert_eq!(store.for_platform("copy:1", &foreign()).expect("the other"), other);
        let mut saved = Vec::new();
        store.save(&["copy:1".to_owned()], &mut saved).expect("save");
        let (_to, to) = support::store();
        to.load(Cursor::new(&saved), &[]).expect("load");
        assert_eq!(to.for_platform("copy:1", &foreign()).expect("the other"), other);
        assert_eq!(to.resolve("copy:1").expect("that for this host"), own);
        let options = PruneOptions { dangling_only: true, until: None, filter: &|_| true };
        assert!(store.prune(options, &|_| Vec::new()).expect("prune").removed.is_empty());
        let listed = store.list();
        assert_eq!(
            listed.iter().filter(|image| image.is_other).map(|image| image.id).collect::<Vec<_>>(),
            [other]
        );
        store.remove("app:1", false, &|_| Vec::new()).expect("rmi");
        assert_eq!(store.list().len(), 2);
        let host = Platform::host();
        store.remove_platform("copy:1", &host, false, &|_| Vec::new()).expect("rmi --platform");
        assert_eq!(store.resolve("copy:1").expect("the other"), other);
        to.remove("copy:1", false, &|_| Vec::new()).expect("rmi");
        assert!(to.list().is_empty());
    };
    tokio::task::spawn_blocking(work).await.expect("work");
}
