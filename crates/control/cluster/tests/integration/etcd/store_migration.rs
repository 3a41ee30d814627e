//! Tests of completed and interrupted store moves.

use super::{all_have, three_on, undisturbed, write, written};
use crate::lab::{Machine, WAIT_TIMEOUT, new_etcd, set_role, spec_of, until, wait_for};
use gantry_cluster::StoreSpec;
use gantry_model::node::NodeRole;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Writes continuously through `machine` while `work` runs, and returns the names of the acknowledged writes.
async fn while_writing(machine: &Machine, work: impl Future<Output = ()>) -> Vec<String> {
    let (is_done, mut names) = (AtomicBool::new(false), Vec::new());
    let writing = async {
        while !is_done.load(Ordering::Relaxed) {
            names.extend(write(machine).await);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::join!(writing, async {
        work.await;
        is_done.store(true, Ordering::Relaxed);
    });
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_moves_there_and_back_while_it_is_written() {
    let etcd = new_etcd(&[]);
    let machines = three_on(StoreSpec::default()).await;
    let web = machines[0].cluster.service("web").await.expect("inspect");
    let elsewhere = StoreSpec { url: format!("{}/elsewhere", etcd.url()), ..spec_of(&etcd) };
    machines[1].cluster.move_store(spec_of(&etcd), true).await.expect("a check");
    assert_eq!(wait_for(|| etcd.keys()), [""; 0]);
    let mut names = Vec::new();
    for (asker, to) in machines.iter().zip([spec_of(&etcd), elsewhere, StoreSpec::default()]) {
        let moving = async {
            let store = asker.cluster.move_store(to.clone(), false).await.expect("move");
            assert_eq!((store.url == "embedded", store.managers.len()), (to.is_embedded(), 3));
            // Only the keys of the new generation are left.
            let keys = wait_for(|| etcd.keys());
            assert_eq!(keys.is_empty(), to.is_embedded());
            assert!(keys.iter().all(|key| key.contains(&store.generation.to_string())), "{keys:?}");
        };
        names.extend(while_writing(&machines[1], moving).await);
    }
    drop(etcd);
    all_have(&machines, names).await;
    undisturbed(&machines);
    assert_eq!(machines[2].cluster.service("web").await.expect("inspect").version, web.version);
    assert!(machines.iter().all(|machine| machine.stores().len() == 2), "{:?}", machines[0].stores());
    // The new Raft store tolerates a member failure and accepts a new member.
    machines[0].stop().await;
    let name = written(&machines[1]).await;
    all_have(&[Machine::manager("four", &machines[1]).await], [name]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_can_not_be_made_leaves_the_old_store() {
    let etcd = new_etcd(&[]);
    let mut machines = three_on(StoreSpec::default()).await;
    let error = machines[1].cluster.move_store(StoreSpec::default(), false).await.expect_err("no move");
    assert!(error.message.contains("already in the embedded store"), "{error}");
    // Prevent one manager from writing its store files.
    let obstacle = machines[2].dir.path().join("raft.gone");
    std::fs::write(&obstacle, "").expect("a file in the place of a folder");
    let error = machines[1].cluster.move_store(spec_of(&etcd), false).await.expect_err("no move");
    assert!(error.message.contains("remains in the current store: manager three"), "{error}");
    assert_eq!(wait_for(|| etcd.keys()), [""; 0]);
    std::fs::remove_file(obstacle).expect("remove");

    machines[2].stop().await;
    let error = machines[1].cluster.move_store(spec_of(&etcd), false).await.expect_err("no move");
    assert!(error.message.contains("permanently lost, demote that manager"), "{error}");
    assert_eq!(machines[0].cluster.store().await.expect("inspect").generation, 0);
    set_role(&machines[0], &machines[2], NodeRole::Worker).await.expect("demote");
    until("the move is made without it", WAIT_TIMEOUT, || async {
        machines[1].cluster.move_store(spec_of(&etcd), false).await.is_ok()
    })
    .await;
    // The node returns with the log of a superseded store.
    set_role(&machines[0], &machines[2], NodeRole::Manager).await.expect("promote");
    machines[2].start().await;
    all_have(&machines, []).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_at_any_moment_of_a_move_loses_nothing() {
    let etcd = new_etcd(&[]);
    let mut machines = three_on(StoreSpec::default()).await;
    let mut names = Vec::new();
    // Detect each phase from the leader's files: the new store directory, its description, and the switch.
    for files in [1, 2, 3, 1, 2, 3] {
        until("all managers work", WAIT_TIMEOUT, || async {
            let store = machines[0].cluster.store().await.expect("inspect");
            store.works() && store.managers.iter().all(|manager| manager.error.is_empty())
        })
        .await;
        let store = machines[0].cluster.store().await.expect("inspect");
        let to = if store.url == "embedded" { spec_of(&etcd) } else { StoreSpec::default() };
        let leader = store.managers.iter().find(|manager| manager.leader).map(|manager| &manager.node_id);
        let at = machines.iter().position(|machine| Some(&machine.id()) == leader).unwrap_or_default();
        let (leader, other) = (&machines[at], &machines[(at + 1) % 3]);
        let (known, present) = (leader.stores(), std::fs::read(leader.dir.path().join("store.json")).ok());
        let progress = || {
            let new =
                leader.stores().into_iter().find(|name| name.starts_with("store-") && !known.contains(name));
            let is_prepared = new.iter().any(|name| leader.dir.path().join(name).join("store.json").exists());
            let has_switched = std::fs::read(leader.dir.path().join("store.json")).ok() != present;
            usize::from(new.is_some()) + usize::from(is_prepared) + usize::from(has_switched)
        };
        let moment = async {
            while progress() < files {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let interrupted = async {
            tokio::select! {
                _ = other.cluster.move_store(to, false) => {}
                () = moment => {}
            }
            leader.stop().await;
        };
        names.extend(while_writing(other, interrupted).await);
        names.push(written(other).await);
        machines[at].start().await;
        all_have(&machines, names.clone()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_moves_at_once_each_tells_the_truth() {
    let etcd = new_etcd(&[]);
    let machines = three_on(StoreSpec::default()).await;
    let moving = async |at: usize| {
        let to = StoreSpec { url: format!("{}/{at}", etcd.url()), ..spec_of(&etcd) };
        let moved = machines[at].cluster.move_store(to.clone(), false).await;
        moved.inspect(|store| assert_eq!(store.url, to.url)).is_ok()
    };
    let (first, second) = tokio::join!(moving(1), moving(2));
    assert!(first || second);
    all_have(&machines, []).await;
}
