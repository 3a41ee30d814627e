//! Tests for concurrent and interrupted create, rename and connect requests. Requires root.

use crate::harness::{Node, command, no_network, on_node, sh};
use gantry_api::config::HostConfig;
use gantry_engine::*;
use gantry_model::endpoint::EndpointSpec;
use gantry_model::id::SandboxId;
use gantry_model::network::NetworkSpec;
use gantry_network::Attachment;

#[test]
fn a_container_that_is_renamed_while_it_is_removed_leaves_no_name_behind() {
    on_node(|node| async move {
        for _ in 0..20 {
            let id = node.create("leaving", sh("true"), no_network()).await;
            let containers = &node.engine.containers;
            let rename = async {
                while containers.get(&id).is_ok_and(|view| view.state.status.as_str() != "removing") {
                    tokio::task::yield_now().await;
                }
                containers.rename(&id, "wanted").await
            };
            let (removed, renamed) = tokio::join!(containers.remove(&id, RemoveOptions::default()), rename);
            removed.unwrap();
            assert_eq!(renamed.unwrap_err().kind(), ErrorKind::NotFound);
            let next = node.create("wanted", sh("true"), no_network()).await;
            containers.remove(&next, RemoveOptions::default()).await.unwrap();
        }
        node
    });
}

#[test]
fn a_rename_that_is_given_up_frees_the_old_name_all_the_same() {
    on_node(|node| async move {
        let id = node.create("old", sh("true"), no_network()).await;
        let containers = &node.engine.containers;
        // Poll the rename once, then cancel it.
        let _unfinished = futures_util::FutureExt::now_or_never(containers.rename(&id, "new"));
        while containers.get(&id).unwrap().name != "new" {
            tokio::task::yield_now().await;
        }
        containers.remove(&id, RemoveOptions::default()).await.unwrap();
        node.create("old", sh("true"), no_network()).await;
        node
    });
}

#[test]
fn a_volume_is_not_removed_from_under_a_container_that_is_being_made() {
    on_node(|node| async move {
        for round in 0..25 {
            let host = HostConfig { binds: vec!["shared:/data".into()], ..no_network() };
            let engine = node.engine.clone();
            let remover = tokio::spawn(async move {
                let mut refusals = Vec::new();
                for _ in 0..200 {
                    match engine.volumes.remove("shared", true).await {
                        Ok(()) => tokio::task::yield_now().await,
                        Err(error) => {
                            refusals.push(error);
                            break;
                        }
                    }
                }
                refusals
            });
            let id = node.create(&format!("user{round}"), sh("cat /data/from-image"), host).await;
            let refusals = remover.await.unwrap();
            let volume = node.engine.volumes.get("shared").expect("the container's volume is there");
            assert!(volume.mountpoint.join("from-image").exists(), "and filled, in round {round}");
            for error in refusals {
                assert_eq!(error.kind(), ErrorKind::Conflict, "{}", error.full_message());
                assert!(error.to_string().contains("volume is in use"), "{error}");
            }
            node.engine.containers.remove(&id, RemoveOptions::default()).await.unwrap();
            node.engine.volumes.remove("shared", false).await.expect("nobody uses it any more");
        }
        node
    });
}

async fn two_in_front(node: &Node) -> (String, String) {
    node.networks.create(NetworkSpec { name: "front".into(), ..NetworkSpec::default() }).unwrap();
    let front = || HostConfig { network_mode: "front".into(), ..HostConfig::default() };
    let one = node.run("one", command(&["sleep", "1000"]), front()).await;
    let two = node.run("two", command(&["sleep", "1000"]), front()).await;
    (one, two)
}

fn member_names(node: &Node) -> Vec<String> {
    let id = node.networks.inspect("front").unwrap().id;
    node.networks.members(&id).into_iter().flat_map(|member| member.endpoint.names).collect()
}

#[test]
fn a_renamed_container_has_its_new_name_in_its_networks_at_once() {
    on_node(|node| async move {
        let (one, _) = two_in_front(&node).await;
        node.engine.containers.rename(&one, "uno").await.unwrap();
        let names = member_names(&node);
        assert!(names.contains(&"uno".to_owned()) && !names.contains(&"one".to_owned()), "{names:?}");
        let shown = node.engine.containers.get("uno").unwrap().network.networks["front"]
            .endpoint
            .clone()
            .unwrap()
            .names;
        assert!(shown.contains(&"uno".to_owned()) && !shown.contains(&"one".to_owned()), "{shown:?}");
        // Simulate a crash after writing the record but before updating the networks.
        node.networks.rename(&SandboxId::parse(&one).unwrap(), "one").unwrap();
        let node = node.reopen().await;
        let names = member_names(&node);
        assert!(names.contains(&"uno".to_owned()) && !names.contains(&"one".to_owned()), "{names:?}");
        node
    });
}

#[test]
fn halves_of_connects_and_disconnects_are_put_in_order_by_the_next_engine() {
    on_node(|node| async move {
        let (one, two) = two_in_front(&node).await;
        for name in ["half", "whole"] {
            node.networks.create(NetworkSpec { name: name.into(), ..NetworkSpec::default() }).unwrap();
        }
        node.engine.containers.connect("whole", &one, EndpointSpec::default()).await.unwrap();
        let attachment = |name: &str| Attachment { network: name.into(), ..Attachment::default() };
        // Simulate an unacknowledged connect and an unrecorded disconnect.
        node.networks.connect(&SandboxId::parse(&one).unwrap(), &attachment("half")).unwrap();
        let front = node.networks.inspect("front").unwrap().id;
        node.networks.disconnect(&SandboxId::parse(&two).unwrap(), front.as_str()).unwrap();
        let node = node.reopen().await;
        let networks = |id: &str| -> Vec<String> {
            node.engine.containers.get(id).unwrap().network.networks.into_keys().collect()
        };
        let wired = |id: &str| -> Vec<String> {
            let endpoints = node.networks.sandbox(&SandboxId::parse(id).unwrap()).unwrap().endpoints;
            endpoints.into_iter().map(|endpoint| endpoint.network_name).collect()
        };
        assert_eq!(
            (networks(&one), wired(&one)),
            (vec!["front".into(), "whole".into()], vec!["front".into(), "whole".into()])
        );
        assert_eq!((networks(&two), wired(&two)), (vec![], vec![]));
        node.networks.remove("half").expect("nobody is in it");
        node.engine.containers.connect("front", &two, EndpointSpec::default()).await.unwrap();
        assert_eq!(networks(&two), ["front"]);
        node
    });
}
