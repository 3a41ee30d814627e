//! Backups, restores and repairs, with both stores.

use super::{all_have, configs, refuses, three_on, undisturbed, write, written};
use crate::lab::etcd::MEMBERS;
use crate::lab::{Machine, Store, WAIT_TIMEOUT, new_etcd, service, spec_of, until};
use gantry_cluster::{LocalNodeState, Recovery, RepairRequest, RestoreRequest, StoreSpec};
use gantry_model::node::Reachability;

fn says(recovery: &Recovery, words: &str) {
    assert!(
        recovery.notes.iter().any(|note| note.contains(words)),
        "{words:?} is not in {:#?}",
        recovery.notes
    );
}

/// Creates a replacement machine at the address of `lost`, along with its restore request.
async fn successor(lost: &Machine, key: &str) -> (Machine, RestoreRequest) {
    let machine = Machine::at("new", lost.timing.clone(), lost.addr.clone()).await;
    let (listen_addr, advertise_addr) = (lost.addr.clone(), lost.addr.clone());
    (machine, RestoreRequest { key: key.into(), listen_addr, advertise_addr, ..RestoreRequest::default() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_majority_is_repaired_and_follows_when_it_comes_back() {
    let mut machines = three_on(StoreSpec::default()).await;
    let error = machines[1].cluster.repair(RepairRequest::default()).await.expect_err("nothing is wrong");
    assert!(error.message.contains("needs no repair, because manager one"), "{error}");
    let before = written(&machines[2]).await;
    machines[0].stop().await;
    machines[1].stop().await;
    until("the leader is missed", WAIT_TIMEOUT, || async { write(&machines[2]).await.is_err() }).await;
    let plan =
        machines[2].cluster.repair(RepairRequest { dry_run: true, store: None }).await.expect("a plan");
    assert!(plan.may_lose);
    says(
        &plan,
        &format!(
            "3 nodes, 1 service, 1 network, 0 secrets, 1 config; the last change was to config {before}"
        ),
    );
    says(&plan, &format!("Manager two ({}) is unreachable", machines[1].addr));
    write(&machines[2]).await.expect_err("a plan changes nothing");
    assert_eq!(machines[2].cluster.repair(RepairRequest::default()).await, Ok(plan));
    let after = write(&machines[2]).await.expect("the next write");
    until("the absent managers are shown as such", WAIT_TIMEOUT, || async {
        let statuses = machines[2].cluster.known_nodes().into_iter().filter_map(|node| node.manager_status);
        statuses.filter(|status| status.reachability == Some(Reachability::Unreachable)).count() == 2
    })
    .await;
    assert_eq!(machines[2].cluster.store().await.expect("inspect").managers.len(), 3);
    // These two form a quorum in the old store.
    machines[0].start().await;
    machines[1].start().await;
    until("they are members again", WAIT_TIMEOUT, || async {
        machines[2].cluster.info().remote_managers.len() == 3
    })
    .await;
    all_have(&machines, [before, after]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_etcd_is_replaced_by_the_embedded_store() {
    let etcd = new_etcd(&[]);
    let machines = three_on(spec_of(&etcd)).await;
    let before = written(&machines[0]).await;
    (0..MEMBERS).for_each(|member| etcd.kill(member));
    refuses(&machines[0], "waiting for etcd").await;
    let error = machines[0].cluster.repair(RepairRequest::default()).await.expect_err("no etcd");
    assert!(error.message.contains("set --store"), "{error}");
    let store = machines[0].cluster.store().await.expect("inspect");
    let best = store.managers.iter().max_by_key(|manager| manager.index).expect("a manager");
    let best = machines.iter().find(|machine| machine.id() == best.node_id).expect("its machine");
    let request = RepairRequest { store: Some(StoreSpec::default()), dry_run: false };
    let repair = best.cluster.repair(request).await.expect("repair");
    assert_eq!((repair.url.as_str(), repair.may_lose), ("embedded", false));
    all_have(&machines, [before]).await;
    undisturbed(&machines);
}

async fn goes_back_to_a_backup(store: StoreSpec) {
    let machines = three_on(store).await;
    let kept = written(&machines[0]).await;
    let backup = machines[1].cluster.backup().await.expect("backup");
    let late = Machine::worker("late", &machines[0]).await;
    let lost = written(&machines[0]).await;
    machines[0].cluster.remove_service("web").await.expect("a mistake");
    machines[0].cluster.create_service(service("new", "image", 4)).await.expect("create");
    machines[0].wait_running("new", 4).await;
    let restored = machines[2].cluster.restore(RestoreRequest::default(), backup).await.expect("restore");
    says(&restored, "Services that are removed: new.");
    says(&restored, "Services that are recreated: web.");
    says(&restored, &format!("Configs that are removed: {lost}."));
    // The old leader may still be running, but any write that it acknowledged now would be lost.
    let next = write(&machines[0]).await;
    until("all are members", WAIT_TIMEOUT, || async {
        machines[2].cluster.info().remote_managers.len() == 3
    })
    .await;
    all_have(&machines, next.into_iter().chain([kept])).await;
    assert!(!configs(&machines[0]).await.contains(&lost));
    until("the three tasks of web run, and no other", WAIT_TIMEOUT * 2, || async {
        let tasks = machines[0].cluster.tasks().await.unwrap_or_default();
        let running: Vec<_> = machines.iter().chain([&late]).flat_map(|it| it.containers.running()).collect();
        running.len() == 3 && running.iter().all(|id| tasks.iter().any(|task| task.id == *id))
    })
    .await;
    machines[0].cluster.node(late.id().as_str()).await.expect("a node that joined later stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_embedded_store_goes_back_to_a_backup() {
    goes_back_to_a_backup(StoreSpec::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_goes_back_to_a_backup() {
    let etcd = new_etcd(&[]);
    goes_back_to_a_backup(spec_of(&etcd)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_machine_goes_on_from_a_backup_and_the_workers_find_it() {
    let (one, other) = (Machine::new("one").await, Machine::new("other").await);
    for machine in [&one, &other] {
        machine.bootstrap_on(StoreSpec::default()).await.expect("init");
    }
    let worker = Machine::worker("worker", &one).await;
    one.cluster.create_service(service("web", "image", 2)).await.expect("create");
    one.wait_running("web", 2).await;
    let (backup, key) = (one.cluster.backup().await.expect("backup"), one.cluster.store_key().expect("key"));
    let before = worker.containers.running();
    one.stop().await;
    let (new, request) = successor(&one, &key).await;
    let with_key = |key: String| RestoreRequest { key, ..request.clone() };
    for (machine, request, backup, words) in [
        (&new, with_key(String::new()), &backup[..], "requires the key"),
        (&new, with_key("SWMKEY-1-x".into()), &backup[..], "invalid store key"),
        (
            &new,
            with_key(other.cluster.store_key().expect("key")),
            &backup[..],
            "backup: the store key belongs to a different swarm",
        ),
        (&new, request.clone(), &backup[..backup.len() - 1], "the data is corrupt"),
        (&new, request.clone(), &backup[..22], "was not created by"),
        (&other, request.clone(), &backup[..], "different swarm. To restore this node's swarm"),
    ] {
        let error = machine.cluster.restore(request, backup.to_vec()).await.expect_err(words);
        assert!(error.message.contains(words), "{words}: {error}");
        assert_eq!(new.cluster.info().local_node_state, LocalNodeState::Inactive);
    }
    says(&new.cluster.restore(request, backup).await.expect("restore"), "replaces manager one");
    new.cluster.create_service(service("more", "image", 2)).await.expect("create");
    until("the worker gets new tasks", WAIT_TIMEOUT, || async { worker.containers.running().len() > 1 })
        .await;
    assert!(worker.containers.running().contains(&before[0]), "and keeps its old one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_and_the_key_are_enough_when_all_managers_are_lost() {
    let one = Machine::init("one", Store::Etcd).await;
    let from = one.etcd.get().map(|etcd| spec_of(etcd));
    let name = written(&one).await;
    let (new, request) = successor(&one, &one.cluster.store_key().expect("key")).await;
    let request = RestoreRequest { from, ..request };
    let error = new.cluster.restore(request.clone(), Vec::new()).await.expect_err("a manager runs");
    assert!(error.message.contains("is still using"), "{error}");
    let trial = RestoreRequest { from: None, store: request.from.clone(), ..request.clone() };
    let error =
        new.cluster.restore(trial, one.cluster.backup().await.expect("backup")).await.expect_err("the same");
    assert!(error.message.contains("is still using"), "{error}");
    one.stop().await;
    until("it is restored", WAIT_TIMEOUT, || async {
        let restored = new.cluster.restore(request.clone(), Vec::new()).await;
        restored.is_ok_and(|restored| !restored.may_lose && restored.url.starts_with("etcd://"))
    })
    .await;
    all_have(&[new], [name]).await;
}

async fn two_restores_end_in_one_swarm(store: StoreSpec) {
    let machines = three_on(store).await;
    for round in 0..3 {
        let kept = written(&machines[0]).await;
        let backup = machines[0].cluster.backup().await.expect("backup");
        let restore = |at: usize| machines[at % 3].cluster.restore(RestoreRequest::default(), backup.clone());
        let (first, second) = tokio::join!(restore(round), restore(round + 1));
        assert!(first.is_ok() || second.is_ok(), "{first:?} {second:?}");
        for machine in &machines {
            until(
                &format!("{} is one of three in round {round}", machine.name),
                WAIT_TIMEOUT * 2,
                || async {
                    let store = machine.cluster.store().await.unwrap_or_default();
                    let is_whole = store.works() && store.managers.iter().all(|it| it.error.is_empty());
                    is_whole && machine.cluster.info().remote_managers.len() == 3
                },
            )
            .await;
        }
        all_have(&machines, [kept]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_restores_of_the_embedded_store_end_in_one_swarm() {
    two_restores_end_in_one_swarm(StoreSpec::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_restores_of_etcd_end_in_one_swarm() {
    let etcd = new_etcd(&[]);
    two_restores_end_in_one_swarm(spec_of(&etcd)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_managers_that_were_each_repaired_alone_unite() {
    let mut machines = three_on(StoreSpec::default()).await;
    machines[0].stop().await;
    machines[1].stop().await;
    let mut last = String::new();
    for at in [2, 1] {
        until("it is repaired", WAIT_TIMEOUT, || async {
            machines[at].cluster.repair(RepairRequest::default()).await.is_ok()
        })
        .await;
        last = written(&machines[at]).await;
        machines[at].stop().await;
        machines[3 - at].start().await;
    }
    machines[1].start().await;
    until("both are members", WAIT_TIMEOUT * 2, || async {
        machines[1].cluster.info().remote_managers.len() == 2
    })
    .await;
    all_have(&machines[1..], [last]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_that_the_swarm_has_left_is_known_to_be_outdated() {
    let (etcd, one) = (new_etcd(&[]), Machine::new("one").await);
    one.bootstrap_on(spec_of(&etcd)).await.expect("init");
    let elsewhere = RestoreRequest { store: Some(StoreSpec::default()), ..RestoreRequest::default() };
    one.cluster.restore(elsewhere, one.cluster.backup().await.expect("backup")).await.expect("restore");
    let (key, new) = (one.cluster.store_key().expect("key"), Machine::new("new").await);
    let (from, advertise_addr) = (Some(spec_of(&etcd)), new.addr.clone());
    let request = RestoreRequest { key, from, advertise_addr, dry_run: true, ..RestoreRequest::default() };
    let plan = || new.cluster.restore(request.clone(), Vec::new());
    until("the old lease has ended", WAIT_TIMEOUT, || async { plan().await.is_ok() }).await;
    let plan = plan().await.expect("a plan");
    assert!(plan.may_lose);
    says(&plan, "has since moved to another store");
    says(&plan, "If any of those managers is still running, there will be two swarms");
}
