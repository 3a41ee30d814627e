//! Tests that volume move steps survive engine restarts. One engine acts as both source and target, using two
//! volume names.

use crate::harness::{Node, no_network, on_node, refused, sh};
use gantry_api::config::HostConfig;
use gantry_engine::{Staging, TransferProgress, VolumeRequest};
use gantry_model::volume_move::MovedVolume;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::net::UnixStream;

fn mounting(volume: &str) -> HostConfig {
    HostConfig { binds: vec![format!("{volume}:/mnt")], ..no_network() }
}

fn named(name: &str) -> VolumeRequest {
    VolumeRequest { name: Some(name.to_owned()), ..VolumeRequest::default() }
}

async fn final_pass(node: &Node, original: &MovedVolume, staging: &mut Staging) {
    let export = node.engine.volumes.export(original, true).await.expect("an export");
    let (near, far) = UnixStream::pair().expect("sockets");
    let sender = std::thread::spawn(move || export.send(far).expect("sent"));
    staging.receive(near, true, &TransferProgress::default()).expect("received");
    sender.join().expect("the sender");
}

#[test]
fn a_fence_and_a_complete_copy_outlive_the_engine() {
    on_node(|node| async move {
        let labels = BTreeMap::from([("team".to_owned(), "shop".to_owned())]);
        node.engine.volumes.create(VolumeRequest { labels: labels.clone(), ..named("old") }).await.unwrap();
        node.output(sh("echo row > /mnt/rows"), mounting("old")).await;
        let writer = node.run("writer", sh("sleep 1000"), mounting("old")).await;
        let original = MovedVolume { name: "old".into(), ..MovedVolume::default() };
        let copy = MovedVolume {
            name: "new".into(),
            target_id: "0123456789abcdef".into(),
            ..MovedVolume::default()
        };
        let mut staging = node.engine.volumes.stage(&copy).await.unwrap();
        assert!(refused(node.engine.volumes.publish(&copy).await).1.contains("no longer exists"));
        node.engine.volumes.remove_original(&original).await.unwrap();
        assert!(node.engine.volumes.get("old").is_ok(), "it is not fenced");

        node.engine.volumes.fence(&original).await.unwrap();
        assert!(refused(node.engine.volumes.export(&original, true).await).1.contains("still in use"));
        node.engine.containers.kill(&writer, None).await.unwrap();
        node.ended(&writer).await;
        final_pass(&node, &original, &mut staging).await;

        let node = node.reopen().await;
        let volumes = node.engine.volumes.clone();
        assert!(refused(node.engine.containers.start(&writer).await).1.contains("is moving"));
        assert!(refused(volumes.create(named("new")).await).1.contains("is moving"));
        assert!(volumes.stage(&copy).await.unwrap().is_complete());
        for _ in 0..2 {
            volumes.publish(&copy).await.unwrap();
            volumes.remove_original(&original).await.unwrap();
        }
        assert!(volumes.get("old").is_err());
        assert_eq!(
            (volumes.get("new").unwrap().labels, volumes.id("new").await),
            (labels, Some(copy.target_id))
        );
        assert_eq!(node.output(sh("cat /mnt/rows"), mounting("new")).await.1, "row\n");
        node
    });
}

#[test]
fn an_abandoned_move_leaves_nothing_and_replaces_no_data() {
    on_node(|node| async move {
        let volumes = node.engine.volumes.clone();
        node.output(sh("echo row > /mnt/rows"), mounting("data")).await;
        let moved = |name: &str| MovedVolume {
            name: name.into(),
            target_id: "0".repeat(16),
            ..MovedVolume::default()
        };
        assert!(volumes.stage(&moved("data")).await.is_err());
        volumes.stage(&moved("other")).await.unwrap();
        volumes.fence(&moved("data")).await.unwrap();
        volumes.retain_moves(BTreeSet::new(), BTreeSet::new()).await.unwrap();
        volumes.create(named("other")).await.unwrap();
        assert_eq!(node.output(sh("cat /mnt/rows"), mounting("data")).await.1, "row\n");
        node
    });
}
