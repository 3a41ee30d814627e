//! Clusters of several managers and workers: joining, forwarding, lost leaders, promotion, removal, recovery.
//! Each case runs on both stores.

use crate::lab::{Machine, Store, WAIT_TIMEOUT, leader_seen_by, service, set_role, three, until};
use futures_util::StreamExt;
use gantry_cluster::{
    AttachRequest, ErrorKind, InitRequest, LocalNodeState, LogMessages, LogOptions, RegistryAuthFrom,
    Rollback, Rotate, Timing,
};
use gantry_model::id::ReportedContainerId;
use gantry_model::network::NetworkSpec;
use gantry_model::node::{Availability, NodeRole, NodeState, Reachability};
use gantry_model::secret::DataSpec;
use gantry_model::task::TaskState;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

macro_rules! on_both_stores {
    ($($name:ident),* $(,)?) => {
        on_both_stores!(raft, Raft: $($name),*);
        on_both_stores!(etcd, Etcd: $($name),*);
    };
    ($module:ident, $store:ident: $($name:ident),*) => {
        mod $module {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    super::$name(super::Store::$store).await;
                }
            )*
        }
    };
}

on_both_stores!(
    only_the_right_token_lets_a_node_in,
    a_managers_record_is_complete_when_init_and_join_return,
    nodes_may_know_each_other_by_ipv6,
    any_manager_answers_and_tasks_spread_over_all_nodes,
    logs_go_on_when_a_daemon_restarts_and_when_the_leader_changes,
    a_node_between_two_sessions_is_waited_for,
    a_lost_leader_costs_less_than_five_seconds,
    a_manager_that_was_removed_meanwhile_is_told,
    a_removed_node_cannot_fetch_images,
    unreadable_settings_are_named_and_the_node_can_leave,
    a_node_that_is_back_within_its_grace_keeps_its_tasks,
    a_worker_goes_on_without_managers_even_through_a_restart,
    nodes_are_promoted_and_demoted_and_the_last_manager_stays,
    a_manager_leaves_only_when_forced_and_the_majority_stays,
    a_lost_majority_is_recovered_by_force_with_all_state,
    a_follower_forces_a_new_cluster_while_the_others_are_alive,
    a_read_at_any_manager_sees_what_was_acknowledged_at_another,
);

async fn only_the_right_token_lets_a_node_in(store: Store) {
    let one = Machine::init("one", store).await;
    let other = Machine::init("other", store).await;
    let tokens = one.cluster.swarm().await.expect("swarm").join_tokens;
    let stranger = Machine::new("stranger").await;

    let error = stranger.join(&one, "nonsense").await.expect_err("no token");
    assert_eq!((error.kind, error.message.as_str()), (ErrorKind::InvalidArgument, "invalid join token"));
    let foreign = other.cluster.swarm().await.expect("swarm").join_tokens.worker;
    let error = stranger.join(&one, &foreign).await.expect_err("another swarm's token");
    assert!(error.message.starts_with("remote CA does not match fingerprint. Expected:"), "{error}");
    let last = if tokens.worker.ends_with('0') { "1" } else { "0" };
    let wrong = format!("{}{last}", &tokens.worker[..tokens.worker.len() - 1]);
    let error = stranger.join(&one, &wrong).await.expect_err("wrong secret");
    assert_eq!(error.kind, ErrorKind::PermissionDenied, "{error}");
    assert!(error.message.contains("A valid join token is necessary to join this cluster"), "{error}");

    let swarm = one.cluster.swarm().await.expect("swarm").cluster;
    let rotate = Rotate { worker_token: true, ..Rotate::default() };
    one.cluster.update_swarm(swarm.version, swarm.spec, rotate).await.expect("rotate");
    let rotated = one.cluster.swarm().await.expect("swarm").join_tokens;
    assert_ne!(rotated.worker, tokens.worker);
    assert_eq!(rotated.manager, tokens.manager);
    stranger.join(&one, &tokens.worker).await.expect_err("an old token");
    stranger.join(&one, &rotated.worker).await.expect("the new token");
    let twice = stranger.join(&one, &rotated.worker).await.expect_err("twice");
    assert_eq!(twice.kind, ErrorKind::AlreadyInSwarm);
    let worker = stranger.cluster.nodes().await.expect_err("a worker is asked");
    assert_eq!(worker.kind, ErrorKind::NotManager);
    let nodes = one.cluster.nodes().await.expect("nodes");
    assert_eq!(nodes.len(), 2, "refused nodes leave nothing behind");
}

async fn nodes_may_know_each_other_by_ipv6(store: Store) {
    let machine = async |name| {
        let free = std::net::TcpListener::bind("[::1]:0").and_then(|listener| listener.local_addr());
        Machine::at(name, Timing::fast(), free.expect("a free port").to_string()).await
    };
    let (one, two) = (machine("one").await, machine("two").await);
    one.bootstrap(store).await;
    let token = one.cluster.swarm().await.expect("swarm").join_tokens.manager;
    two.join(&one, &token).await.expect("join as manager");
    two.cluster.create_service(service("web", "image", 4)).await.expect("create");
    one.wait_running("web", 4).await;
    let nodes = one.cluster.nodes().await.expect("nodes");
    assert!(nodes.iter().all(|node| node.status.addr == "::1"), "{nodes:?}");
}

async fn any_manager_answers_and_tasks_spread_over_all_nodes(store: Store) {
    let (one, two, three) = three(store).await;
    let worker = Machine::worker("four", &two).await;
    three.cluster.create_service(service("web", "image", 8)).await.expect("create at a follower");
    // The manager that received the write sees its result immediately.
    three.cluster.service("web").await.expect("inspect");
    two.wait_running("web", 8).await;
    for machine in [&one, &two, &three, &worker] {
        assert_eq!(machine.containers.running().len(), 2, "{} has its share", machine.name);
    }
    let logs = two.cluster.service_logs("web", LogOptions::default()).await.expect("logs");
    let lines: Vec<_> = tokio::time::timeout(WAIT_TIMEOUT, logs.collect()).await.expect("logs end");
    assert_eq!(lines.iter().filter(|line| line.is_ok()).count(), 8);

    let network = NetworkSpec {
        name: "back".into(),
        driver: "overlay".into(),
        attachable: true,
        ..NetworkSpec::default()
    };
    two.cluster.create_network(network).await.expect("network");
    let request = AttachRequest {
        network: "back".into(),
        container_id: ReportedContainerId::parse("c").expect("an id"),
        names: vec!["n".into()],
        team: "default".into(),
        ..Default::default()
    };
    let place = worker.cluster.attach_network(request).await.expect("attach on a worker");
    assert!(place.addresses[0].ends_with("/24"), "{place:?}");

    let worker_id = worker.id();
    let node = three.cluster.node(worker_id.as_str()).await.expect("node");
    let mut spec = node.spec.clone();
    spec.availability = Availability::Drain;
    three.cluster.update_node(worker_id.as_str(), node.version, spec).await.expect("drain");
    until("the drained node is empty", WAIT_TIMEOUT, || async { worker.containers.running().is_empty() })
        .await;
    one.wait_running("web", 8).await;
}

/// Writes a line to each container's log and asserts that `logs` yields exactly those lines, once each.
async fn hears(logs: &mut LogMessages, machines: &[&Machine], word: &str) {
    let mut expected = BTreeSet::new();
    for machine in machines {
        for task in machine.containers.running() {
            machine.containers.say(&task, word);
            expected.insert(task);
        }
    }
    while !expected.is_empty() {
        let next = tokio::time::timeout(WAIT_TIMEOUT, logs.next()).await;
        let next = next.unwrap_or_else(|_| panic!("{word:?} of {expected:?} did not come"));
        let message = next.expect("the logs go on").expect("a message");
        assert_eq!(message.data, format!("{word}\n"), "a line came again");
        assert!(expected.remove(&message.task_id), "{word:?} came again");
    }
}

async fn logs_go_on_when_a_daemon_restarts_and_when_the_leader_changes(store: Store) {
    let (one, two, three) = three(store).await;
    let mut worker = Machine::worker("four", &two).await;
    one.cluster.create_service(service("web", "image", 8)).await.expect("create");
    two.wait_running("web", 8).await;
    for machine in [&one, &two, &three, &worker] {
        machine.containers.running().iter().for_each(|task| machine.containers.say(task, "first"));
    }
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut logs = two.cluster.service_logs("web", follow).await.expect("logs");
    for _ in 0..8 {
        let first = tokio::time::timeout(WAIT_TIMEOUT, logs.next()).await.expect("in time").expect("a line");
        assert_eq!(first.expect("a message").data, "first\n");
    }
    hears(&mut logs, &[&one, &two, &three, &worker], "all").await;

    worker.stop().await;
    worker.containers.running().iter().for_each(|task| worker.containers.say(task, "alone"));
    worker.start().await;
    for _ in 0..2 {
        let line =
            tokio::time::timeout(WAIT_TIMEOUT, logs.next()).await.expect("in time").expect("the logs go on");
        assert_eq!(line.expect("a message").data, "alone\n");
    }
    hears(&mut logs, &[&one, &two, &three, &worker], "back").await;

    one.stop().await;
    hears(&mut logs, &[&two, &three, &worker], "new leader").await;
}

async fn a_node_between_two_sessions_is_waited_for(store: Store) {
    let mut one =
        Machine::with("one", Timing { agent_heartbeat: Some(Duration::from_secs(5)), ..Timing::fast() })
            .await;
    one.bootstrap(store).await;
    let worker = Machine::worker("two", &one).await;
    one.cluster.create_service(service("web", "image", 2)).await.expect("create");
    one.wait_running("web", 2).await;
    // The worker reconnects within half a second, and these requests arrive before it does.
    one.stop().await;
    one.start().await;
    let logs = async {
        let logs = one.cluster.service_logs("web", LogOptions::default()).await.expect("logs");
        logs.count().await
    };
    let id = worker.id();
    let (lines, connected) = tokio::join!(logs, one.cluster.connect(id.as_str()));
    assert_eq!((lines, connected.map(drop).map_err(|error| error.message)), (2, Ok(())));
}

async fn a_lost_leader_costs_less_than_five_seconds(store: Store) {
    let (one, two, three) = three(store).await;
    one.cluster.create_service(service("web", "image", 6)).await.expect("create");
    two.wait_running("web", 6).await;
    let lost = Instant::now();
    one.stop().await;
    until("writes go on", Duration::from_secs(5), || async {
        two.cluster.create_service(service("after", "image", 1)).await.is_ok()
    })
    .await;
    assert!(lost.elapsed() < Duration::from_secs(5), "{:?}", lost.elapsed());
    until("the lost node is down", WAIT_TIMEOUT, || async {
        three.cluster.node(one.id().as_str()).await.expect("node").status.state == NodeState::Down
    })
    .await;
    until("its tasks run elsewhere", WAIT_TIMEOUT, || async {
        two.containers.running().len() + three.containers.running().len() == 7
    })
    .await;
    until("the lost manager shows as unreachable", WAIT_TIMEOUT, || async {
        let node = three.cluster.node(one.id().as_str()).await.expect("node");
        node.manager_status
            .is_some_and(|status| status.reachability == Some(Reachability::Unreachable) && !status.leader)
    })
    .await;
}

async fn a_manager_that_was_removed_meanwhile_is_told(store: Store) {
    let (one, _two, mut three) = three(store).await;
    let id = three.id();
    three.stop().await;
    until("it is down", WAIT_TIMEOUT, || async {
        one.cluster.node(id.as_str()).await.is_ok_and(|node| node.status.state == NodeState::Down)
    })
    .await;
    set_role(&one, &three, NodeRole::Worker).await.expect("demote");
    until("it is out of Raft and removed", WAIT_TIMEOUT, || async {
        one.cluster.remove_node(id.as_str(), true).await.is_ok()
    })
    .await;
    three.start().await;
    until("it says that it is not let in", WAIT_TIMEOUT, || async {
        let info = three.cluster.info();
        info.local_node_state == LocalNodeState::Error && info.error.contains("Permission denied")
    })
    .await;
    one.cluster.create_service(service("later", "image", 0)).await.expect("create");
    until("it learns nothing more", WAIT_TIMEOUT, || async { three.cluster.service("later").await.is_err() })
        .await;
}

async fn unreadable_settings_are_named_and_the_node_can_leave(store: Store) {
    let mut one = Machine::init("one", store).await;
    one.stop().await;
    let settings = one.dir.path().join("node.json");
    let good = std::fs::read(&settings).expect("settings");
    std::fs::write(&settings, b"{").expect("damage");
    one.start().await;
    let info = one.cluster.info();
    assert_eq!(info.local_node_state, LocalNodeState::Error);
    for word in ["node.json", "EOF", "docker swarm leave --force"] {
        assert!(info.error.contains(word), "{word} is not in {:?}", info.error);
    }
    // With the old settings back, the node recovers by itself.
    std::fs::write(&settings, good).expect("restore");
    until("the node is back", WAIT_TIMEOUT, || async { one.cluster.nodes().await.is_ok() }).await;
    one.stop().await;
    std::fs::write(&settings, b"{").expect("damage");
    one.start().await;
    one.cluster.leave(true).await.expect("leave");
    assert_eq!(one.cluster.info().local_node_state, LocalNodeState::Inactive);
}

async fn a_managers_record_is_complete_when_init_and_join_return(store: Store) {
    let assert_complete = async |machine: &Machine| {
        let node = machine.cluster.node(machine.id().as_str()).await.expect("inspect");
        assert!(node.index != 0 && node.manager_status.is_some(), "{node:?}");
    };
    let one = Machine::init("one", store).await;
    assert_complete(&one).await;
    assert_complete(&Machine::manager("two", &one).await).await;
}

async fn a_node_that_is_back_within_its_grace_keeps_its_tasks(store: Store) {
    let one = Machine::init("one", store).await;
    let mut worker = Machine::worker("two", &one).await;
    one.cluster.create_service(service("web", "image", 4)).await.expect("create");
    let before = one.wait_running("web", 4).await;
    worker.stop().await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    worker.start().await;
    until("the worker is heard", WAIT_TIMEOUT, || async { worker.cluster.info().error.is_empty() }).await;
    let after = one.wait_running("web", 4).await;
    let kept = after.iter().filter(|task| before.iter().any(|old| old.id == task.id)).count();
    assert_eq!(kept, 4);
    assert_eq!(worker.containers.starts(), 2);
}

async fn a_worker_goes_on_without_managers_even_through_a_restart(store: Store) {
    let mut one = Machine::init("one", store).await;
    let mut worker = Machine::worker("two", &one).await;
    one.cluster.create_service(service("web", "image", 4)).await.expect("create");
    one.wait_running("web", 4).await;
    one.stop().await;
    worker.stop().await;
    worker.start().await;
    assert_eq!(worker.containers.running().len(), 2);
    let ended = worker.containers.running()[0].clone();
    worker.containers.exit(&ended, 1);
    one.start().await;
    until("what happened meanwhile is known", WAIT_TIMEOUT, || async {
        one.tasks("web", TaskState::Failed).await.iter().any(|task| task.id == ended)
    })
    .await;
    one.wait_running("web", 4).await;
}

async fn nodes_are_promoted_and_demoted_and_the_last_manager_stays(store: Store) {
    let one = Machine::init("one", store).await;
    let last = set_role(&one, &one, NodeRole::Worker).await.expect_err("the last manager");
    assert!(last.message.ends_with("attempting to demote the last manager of the swarm"), "{}", last.message);
    let two = Machine::worker("two", &one).await;
    set_role(&one, &two, NodeRole::Manager).await.expect("promote");
    until("the promoted node answers", WAIT_TIMEOUT, || async {
        two.cluster.nodes().await.is_ok_and(|nodes| nodes.len() == 2)
    })
    .await;
    until("it is reachable", WAIT_TIMEOUT, || async {
        let node = one.cluster.node(two.id().as_str()).await.expect("node");
        node.manager_status.is_some_and(|status| status.reachability == Some(Reachability::Reachable))
    })
    .await;
    two.cluster.create_service(service("web", "image", 2)).await.expect("create at the new manager");
    one.wait_running("web", 2).await;

    // Demoting the leader makes it transfer leadership first.
    set_role(&two, &one, NodeRole::Worker).await.expect("demote the leader");
    until("the other leads alone", WAIT_TIMEOUT, || async {
        leader_seen_by(&two).await == Some(two.id()) && two.cluster.info().remote_managers.len() == 1
    })
    .await;
    until("the demoted node is a worker", WAIT_TIMEOUT, || async {
        one.cluster.nodes().await.is_err_and(|error| error.kind == ErrorKind::NotManager)
    })
    .await;
    until("a worker keeps no store", WAIT_TIMEOUT, || async { one.stores().is_empty() }).await;
    let web = two.cluster.service("web").await.expect("inspect");
    let scaled = two.cluster.update_service(
        "web",
        web.version,
        service("web", "image", 4),
        RegistryAuthFrom::Spec,
        Rollback::No,
    );
    scaled.await.expect("scale");
    two.wait_running("web", 4).await;
    assert_eq!(one.containers.running().len(), 2, "tasks of the demoted node run on");

    // The same node becomes a manager for the second time. In Raft it is a new member.
    set_role(&two, &one, NodeRole::Manager).await.expect("promote again");
    until("it answers again", WAIT_TIMEOUT, || async {
        one.cluster.nodes().await.is_ok_and(|nodes| nodes.len() == 2)
    })
    .await;
    until("both are members", WAIT_TIMEOUT, || async { one.cluster.info().remote_managers.len() == 2 }).await;
    until("demoted again", WAIT_TIMEOUT, || async { set_role(&two, &one, NodeRole::Worker).await.is_ok() })
        .await;
    until("the demoted node is a worker again", WAIT_TIMEOUT, || async {
        one.cluster.nodes().await.is_err_and(|error| error.kind == ErrorKind::NotManager)
    })
    .await;

    let member = two.cluster.remove_node(two.id().as_str(), true).await.expect_err("a manager");
    assert_eq!(member.kind, ErrorKind::FailedPrecondition);
    let busy = two.cluster.remove_node(one.id().as_str(), false).await.expect_err("not down");
    assert!(busy.message.contains("is not down and can't be removed"), "{busy}");
    let id = one.id();
    one.cluster.leave(false).await.expect("a worker leaves");
    until("it is down", WAIT_TIMEOUT, || async {
        two.cluster.node(id.as_str()).await.is_ok_and(|node| node.status.state == NodeState::Down)
    })
    .await;
    two.cluster.remove_node(id.as_str(), false).await.expect("remove");
    two.wait_running("web", 4).await;
    assert!(one.containers.all.lock().unwrap().is_empty(), "a node that left keeps no tasks");
}

async fn a_manager_leaves_only_when_forced_and_the_majority_stays(store: Store) {
    let (one, two, three) = three(store).await;
    let refused = one.cluster.leave(false).await.expect_err("a manager");
    assert!(
        refused.message.starts_with(
            "You are attempting to leave the swarm on a node that is participating as a manager."
        )
    );
    one.cluster.leave(true).await.expect("forced");
    until("two managers remain", WAIT_TIMEOUT, || async { two.cluster.info().remote_managers.len() == 2 })
        .await;
    two.cluster.create_service(service("web", "image", 2)).await.expect("create");
    three.wait_running("web", 2).await;
    // The node is outside the cluster now, and can join again as another node.
    let token = three.cluster.swarm().await.expect("swarm").join_tokens.manager;
    one.join(&three, &token).await.expect("join again");
    assert_eq!(one.cluster.nodes().await.expect("nodes").len(), 4);
}

async fn a_lost_majority_is_recovered_by_force_with_all_state(store: Store) {
    let (one, two, three) = three(store).await;
    three.cluster.create_service(service("web", "image", 3)).await.expect("create");
    one.wait_running("web", 3).await;
    two.stop().await;
    three.stop().await;
    let id = one.id();
    let request = InitRequest { force_new_cluster: true, ..InitRequest::default() };
    assert_eq!(one.cluster.init(request).await.expect("recover"), id);
    assert_eq!(one.cluster.service("web").await.expect("kept").spec.name, "web");
    one.cluster.create_service(service("more", "image", 1)).await.expect("write");
    one.wait_running("more", 1).await;
    one.wait_running("web", 3).await;
    let next = Machine::manager("next", &one).await;
    assert_eq!(next.cluster.service("web").await.expect("there too").spec.name, "web");
}

async fn a_follower_forces_a_new_cluster_while_the_others_are_alive(store: Store) {
    let (one, two, three) = three(store).await;
    one.cluster.create_service(service("web", "image", 3)).await.expect("create");
    let nodes = two.cluster.nodes().await.expect("nodes");
    let leader = nodes.iter().find(|it| it.manager_status.as_ref().is_some_and(|status| status.leader));
    let follower = if leader.expect("a leader").id == two.id() { &three } else { &two };
    follower.wait_running("web", 3).await;
    let request = InitRequest { force_new_cluster: true, ..InitRequest::default() };
    assert_eq!(follower.cluster.init(request).await.expect("recover"), follower.id());
    follower.cluster.create_service(service("more", "image", 1)).await.expect("write");
    follower.wait_running("more", 1).await;
    until("the others are workers", WAIT_TIMEOUT, || async {
        [&one, &two, &three].iter().filter(|it| it.cluster.info().control_available).count() == 1
    })
    .await;
    follower.wait_running("web", 3).await;
}

async fn a_read_at_any_manager_sees_what_was_acknowledged_at_another(store: Store) {
    let (one, two, mut three) = three(store).await;
    let config = |name: &str| DataSpec { name: name.into(), data: "eA==".into(), ..DataSpec::default() };
    {
        let machines = [&one, &two, &three];
        for round in 0..90 {
            let (writer, reader) = (machines[round % 3], machines[(round + 1 + round / 3 % 2) % 3]);
            let name = format!("config{round}");
            writer.cluster.create_config(config(&name)).await.expect("create");
            reader.cluster.config(&name).await.expect("seen at once");
            writer.cluster.remove_config(&name).await.expect("remove");
            reader.cluster.config(&name).await.expect_err("gone at once");
        }
    }
    three.stop().await;
    one.cluster.create_config(config("while-it-was-away")).await.expect("create");
    three.start().await;
    three.cluster.config("while-it-was-away").await.expect("a manager that is back gives no old answers");
}

async fn a_removed_node_cannot_fetch_images(store: Store) {
    let manager = Machine::init("manager", store).await;
    let worker = Machine::worker("worker", &manager).await;
    let (own, other) = (
        worker.cluster.image_tracker().expect("a client"),
        manager.cluster.image_tracker().expect("a client"),
    );
    assert_eq!(own.locate("sha256:missing", &[]).await.expect("locate"), None);
    assert!(!other.authorize(&worker.id(), "sha256:missing").await.expect("authorize"));
    assert!(own.authorize(&manager.id(), "sha256:missing").await.expect("authorize"));
    let refused = worker
        .cluster
        .grant_images(worker.id(), Default::default())
        .await
        .expect_err("a worker grants nothing");
    assert!(refused.message.contains("is not a manager"), "{refused}");
    manager.cluster.remove_node(worker.id().as_str(), true).await.expect("remove");
    let error = own.locate("sha256:missing", &[]).await.expect_err("the node is removed").message;
    assert!(error.contains("is not in this swarm"), "{error}");
}
