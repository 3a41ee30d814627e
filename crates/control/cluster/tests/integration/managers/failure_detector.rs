//! Failure detector tests: a dead node's tasks are rescheduled immediately if other nodes agree, but one
//! report is not enough.

use crate::lab::{Machine, Store, service, until};
use gantry_model::node::NodeState;
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_replaced_when_the_others_agree_and_not_on_the_word_of_one() {
    let one = Machine::init("one", Store::Raft).await;
    let mut two = Machine::worker("two", &one).await;
    let three = Machine::worker("three", &one).await;
    one.cluster.create_service(service("web", "image", 3)).await.expect("create");
    one.wait_running("web", 3).await;
    let says = |machine: &Machine, silent: Vec<_>| *machine.containers.silent.lock().unwrap() = silent;

    // A worker in contact with the leader is alive regardless of other reports, and the leader's report alone
    // is not enough.
    says(&one, vec![two.id(), three.id()]);
    says(&three, vec![two.id()]);
    let begun = Instant::now();
    until("some looks", WAIT_TIMEOUT, || async { begun.elapsed() > Duration::from_secs(2) }).await;
    for machine in [&two, &three] {
        let status = one.cluster.node(machine.id().as_str()).await.expect("node").status;
        assert_eq!((status.state, status.gone), (NodeState::Ready, false));
    }

    says(&one, vec![]);
    two.stop().await;
    let begun = Instant::now();
    says(&one, vec![two.id()]);
    until("the tasks run elsewhere", WAIT_TIMEOUT, || async {
        let tasks = one.cluster.tasks().await.expect("tasks");
        let alive = |task: &&gantry_model::task::Task| {
            task.status.state == gantry_model::task::TaskState::Running && task.node_id != two.id()
        };
        tasks.iter().filter(alive).count() == 3
    })
    .await;
    // With heartbeats alone it would take longer: three missed ones, a second each, and then a grace period
    // of five seconds.
    assert!(begun.elapsed() < Duration::from_secs(7), "{:?}", begun.elapsed());
    let status = one.cluster.node(two.id().as_str()).await.expect("node").status;
    assert_eq!((status.state, status.gone), (NodeState::Down, true));
    assert!(status.message.contains("unreachable from most other nodes"), "{}", status.message);

    says(&one, vec![]);
    says(&three, vec![]);
    two.start().await;
    until("it is back", WAIT_TIMEOUT, || async {
        let status = one.cluster.node(two.id().as_str()).await.expect("node").status;
        (status.state, status.gone) == (NodeState::Ready, false)
    })
    .await;
}

/// Stalls the only thread serving both nodes to simulate a paused virtual machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_that_was_deaf_itself_blames_no_node() {
    let one = Machine::init("one", Store::Raft).await;
    let two = Machine::worker("two", &one).await;
    one.cluster.create_service(service("web", "image", 2)).await.expect("create");
    one.wait_running("web", 2).await;
    let status = async || one.cluster.node(two.id().as_str()).await.expect("node").status;
    let before = status().await;
    assert_eq!(before.state, NodeState::Ready);

    tokio::spawn(async { std::thread::sleep(Duration::from_secs(4)) }).await.expect("the pause");
    one.cluster.create_service(service("next", "image", 2)).await.expect("create");
    one.wait_running("next", 2).await;
    assert_eq!(status().await, before, "it was never down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn managers_whose_other_work_is_stuck_keep_their_leader() {
    let (one, _two, _three) = crate::lab::three(Store::Raft).await;
    let log = || one.cluster.log_state().map(|log| (log.leads, log.term));
    let (before, pause) = (log(), gantry_cluster::Timing::fast().election * 5);
    assert!(before.is_some_and(|(leads, _)| leads));
    // All three machines share this runtime's only thread.
    let stuck = tokio::spawn(async move { std::thread::sleep(pause) });
    while !stuck.is_finished() {
        assert_eq!(log(), before);
        std::thread::sleep(Duration::from_millis(20));
    }
}
