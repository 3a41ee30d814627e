//! Clusters with the embedded store: Raft's quorum and its log.

mod autolock;
mod controllers;
mod failure_detector;
mod single_node;
mod slow_manager;

use crate::lab::{Machine, Store, WAIT_TIMEOUT, leader_seen_by, service, three, until};
use gantry_cluster::{ErrorKind, Timing};
use gantry_model::node::Reachability;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_reads_go_on_and_writes_fail_at_once() {
    let (one, mut two, mut three) = three(Store::Raft).await;
    one.cluster.create_service(service("web", "image", 3)).await.expect("create");
    one.wait_running("web", 3).await;
    two.stop().await;
    three.stop().await;
    until("the majority is missed", WAIT_TIMEOUT, || async { leader_seen_by(&one).await.is_none() }).await;
    let asked = Instant::now();
    let error = one.cluster.create_service(service("more", "image", 1)).await.expect_err("no majority");
    assert!(asked.elapsed() < Duration::from_secs(5), "{:?}", asked.elapsed());
    assert_eq!(error.kind, ErrorKind::Unavailable);
    // By now an election can be ruled out, so writes fail fast.
    let asked = Instant::now();
    one.cluster.create_service(service("more", "image", 1)).await.expect_err("no majority");
    assert!(asked.elapsed() < Duration::from_millis(500), "{:?}", asked.elapsed());
    assert!(error.message.contains("The swarm does not have a leader."), "{error}");
    assert_eq!(one.cluster.services().await.expect("reads").len(), 1);
    assert_eq!(one.cluster.nodes().await.expect("reads").len(), 3);
    assert!(!one.containers.running().is_empty());

    two.start().await;
    three.start().await;
    until("writes go on", WAIT_TIMEOUT, || async {
        one.cluster.create_service(service("more", "image", 1)).await.is_ok()
    })
    .await;
    three.wait_running("more", 1).await;
    one.wait_running("web", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_for_the_election_and_a_follower_forgets_a_leader_that_is_gone() {
    let (one, two, three) = three(Store::Raft).await;
    one.stop().await;
    two.cluster.create_service(service("web", "image", 1)).await.expect("written by the next leader");
    let leader = leader_seen_by(&two).await.expect("a leader");
    let (leader, follower) = if leader == two.id() { (&two, &three) } else { (&three, &two) };
    leader.stop().await;
    until("the last one sees no leader", Duration::from_secs(5), || async {
        leader_seen_by(follower).await.is_none()
    })
    .await;
    let lost = Instant::now();
    follower.cluster.create_service(service("more", "image", 1)).await.expect_err("no majority");
    assert!(lost.elapsed() < Duration::from_secs(5), "{:?}", lost.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_whose_log_is_empty_begins_anew() {
    let (one, two, mut three) = three(Store::Raft).await;
    one.cluster.create_service(service("web", "image", 3)).await.expect("create");
    one.wait_running("web", 3).await;
    let id = three.id();
    three.stop().await;
    let log = three.dir.path().join("raft/log.redb");
    // This creates a new file, because the thread that wrote the old one may still hold it open.
    std::fs::remove_file(&log).and_then(|()| std::fs::write(&log, b"")).expect("empty the log");
    three.start().await;
    until("it knows the service again", WAIT_TIMEOUT, || async {
        three.cluster.service("web").await.is_ok()
    })
    .await;
    assert_eq!(three.id(), id);
    // Once it reports itself as reachable, it can vote again, so the cluster can lose one manager.
    for manager in [&three, &two] {
        until("all managers are reachable", WAIT_TIMEOUT, || async {
            let nodes = manager.cluster.nodes().await.unwrap_or_default();
            let statuses = nodes.iter().filter_map(|node| node.manager_status.as_ref());
            statuses.filter(|status| status.reachability == Some(Reachability::Reachable)).count() == 3
        })
        .await;
    }
    one.stop().await;
    until("writes go on", Duration::from_secs(10), || async {
        let created = three.cluster.create_service(service("after", "image", 1)).await;
        created.inspect_err(|error| eprintln!("write failed: {error}")).is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_manager_catches_up_from_a_snapshot() {
    let timing = Timing { snapshot_every: 20, ..Timing::fast() };
    let mut one = Machine::with("one", timing).await;
    one.bootstrap(Store::Raft).await;
    for number in 0..30 {
        one.cluster.create_service(service(&format!("s{number}"), "image", 1)).await.expect("create");
    }
    one.wait_running("s29", 1).await;
    until("a snapshot is made", WAIT_TIMEOUT, || async {
        one.dir.path().join("raft/snapshot.json.zst").exists()
    })
    .await;
    let two = Machine::manager("two", &one).await;
    assert_eq!(two.cluster.services().await.expect("services").len(), 30);
    one.stop().await;
    one.start().await;
    until("the restarted manager has all", WAIT_TIMEOUT, || async {
        one.cluster.services().await.is_ok_and(|services| services.len() == 30)
    })
    .await;
    one.wait_running("s0", 1).await;
}
