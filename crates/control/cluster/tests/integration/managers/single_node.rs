//! A cluster of one node: services, logs, networks, restart, renewal.

use crate::lab::{Machine, Store, service, until};
use futures_util::StreamExt;
use gantry_cluster::{
    AttachRequest, ClusterMode, ErrorKind, InitRequest, LocalNodeState, LogOptions, RegistryAuthFrom,
    Rollback, Timing,
};
use gantry_model::id::ReportedContainerId;
use gantry_model::network::NetworkSpec;
use gantry_model::secret::DataSpec;
use gantry_model::service::{FileTarget, SecretReference, TaskRestartPolicy};
use gantry_model::task::TaskState;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outside_a_swarm_every_question_has_dockers_answer() {
    let machine = Machine::new("one").await;
    assert_eq!(machine.cluster.info().local_node_state, LocalNodeState::Inactive);
    let error = machine.cluster.services().await.expect_err("outside");
    assert_eq!(error.kind, ErrorKind::NotInSwarm);
    assert!(
        error.message.starts_with("This node is not a swarm manager. Use \"docker swarm init\""),
        "{error}"
    );
    let error = machine.cluster.leave(false).await.expect_err("outside");
    assert_eq!(error.message, "This node is not part of a swarm");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_and_join_return_after_the_first_volume_inventory_is_stored() {
    let manager = Machine::new("one").await;
    let worker = Machine::new("two").await;
    let has_inventory = async |machine: &Machine| {
        manager.cluster.state().await.unwrap().node(&machine.id()).unwrap().volumes.is_some()
    };
    manager.bootstrap(Store::Raft).await;
    assert!(has_inventory(&manager).await);
    worker.join(&manager, &manager.cluster.swarm().await.unwrap().join_tokens.worker).await.unwrap();
    assert!(has_inventory(&worker).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_in_single_node_mode_returns_after_the_new_address_is_stored() {
    let machine = Machine::new("one").await;
    let request = InitRequest { reach: ClusterMode::SingleNode, ..InitRequest::default() };
    machine.cluster.init(request).await.unwrap();
    machine.bootstrap(Store::Raft).await;
    let state = machine.cluster.state().await.unwrap();
    assert_eq!(state.node(&machine.id()).unwrap().manager_status.as_ref().unwrap().addr, machine.addr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_runs_is_scaled_logs_and_is_removed() {
    let machine = Machine::init("one", Store::Raft).await;
    let again = machine.cluster.init(InitRequest::default()).await.expect_err("twice");
    assert_eq!(again.kind, ErrorKind::AlreadyInSwarm);
    let info = machine.cluster.info();
    assert!(info.control_available && info.nodes == 1 && info.managers == 1, "{info:?}");

    machine.cluster.create_service(service("web", "image", 2)).await.expect("create");
    let duplicate = machine.cluster.create_service(service("web", "image", 2)).await.expect_err("duplicate");
    assert_eq!(
        duplicate.message,
        "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service web already exists"
    );
    assert_eq!(duplicate.kind, ErrorKind::AlreadyExists);
    let tasks = machine.wait_running("web", 2).await;
    assert!(
        tasks.iter().all(|task| task.status.container_status.as_ref().is_some_and(|c| c.pid == 1)),
        "{tasks:?}"
    );

    let logs = machine.cluster.service_logs("web", LogOptions::default()).await.expect("logs");
    let lines: Vec<_> = tokio::time::timeout(WAIT_TIMEOUT, logs.collect()).await.expect("logs end");
    assert_eq!(lines.len(), 2, "{lines:?}");

    let current = machine.cluster.service("web").await.expect("inspect");
    let stale = gantry_model::service::Version { index: current.spec_since.index - 1 };
    let refused = machine
        .cluster
        .update_service("web", stale, current.spec.clone(), RegistryAuthFrom::Spec, Rollback::No)
        .await;
    assert_eq!(refused.expect_err("stale").kind, ErrorKind::OutOfSequence);
    let spec = service("web", "image", 4);
    machine
        .cluster
        .update_service("web", current.version, spec, RegistryAuthFrom::Spec, Rollback::No)
        .await
        .expect("scale");
    machine.wait_running("web", 4).await;

    machine.cluster.remove_service("web").await.expect("remove");
    until("all containers are gone", WAIT_TIMEOUT, || async {
        machine.containers.all.lock().unwrap().is_empty()
    })
    .await;
    until("all tasks are gone", WAIT_TIMEOUT, || async {
        machine.cluster.tasks().await.expect("tasks").is_empty()
    })
    .await;
    let missing = machine.cluster.service("web").await.expect_err("gone");
    assert_eq!((missing.kind, missing.message.as_str()), (ErrorKind::NotFound, "service web not found"));
    machine.cluster.leave(true).await.expect("leave");
    assert_eq!(machine.cluster.info().local_node_state, LocalNodeState::Inactive);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_cannot_start_or_fails_says_why_and_is_replaced() {
    let machine = Machine::init("one", Store::Raft).await;
    let mut spec = service("bad", "reject-me", 1);
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(0), max_attempts: Some(1), ..TaskRestartPolicy::default() });
    machine.cluster.create_service(spec).await.expect("create");
    until("a task is rejected", WAIT_TIMEOUT, || async {
        !machine.tasks("bad", TaskState::Rejected).await.is_empty()
    })
    .await;
    let rejected = machine.tasks("bad", TaskState::Rejected).await;
    assert_eq!(rejected[0].status.err, "No such image: reject-me");

    let mut spec = service("job", "exit:3", 1);
    spec.task_template.restart_policy =
        Some(TaskRestartPolicy { delay: Some(0), ..TaskRestartPolicy::default() });
    machine.cluster.create_service(spec).await.expect("create");
    until("tasks fail and are replaced", WAIT_TIMEOUT, || async {
        machine.tasks("job", TaskState::Failed).await.len() > 1
    })
    .await;
    let failed = machine.tasks("job", TaskState::Failed).await;
    assert_eq!(failed[0].status.err, "task: non-zero exit (3)");
    assert_eq!(failed[0].status.container_status.as_ref().map(|c| c.exit_code), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_daemon_finds_its_cluster_and_its_containers() {
    let mut machine = Machine::init("one", Store::Raft).await;
    machine.cluster.create_service(service("web", "image", 3)).await.expect("create");
    let before = machine.wait_running("web", 3).await;
    let id = machine.id();
    machine.stop().await;
    assert_eq!(machine.containers.running().len(), 3, "containers live on");
    let ended = machine.containers.running()[0].clone();
    machine.containers.exit(&ended, 7);

    machine.start().await;
    assert_eq!(machine.id(), id);
    until("the end while nobody looked is known", WAIT_TIMEOUT, || async {
        machine.tasks("web", TaskState::Failed).await.iter().any(|task| task.id == ended)
    })
    .await;
    let after = machine.wait_running("web", 3).await;
    let kept = after.iter().filter(|task| before.iter().any(|old| old.id == task.id)).count();
    assert_eq!(kept, 2, "healthy tasks are not replaced");
    assert_eq!(machine.containers.starts(), 4, "no container was started twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_joins_and_leaves_a_cluster_network() {
    let mut machine = Machine::init("one", Store::Raft).await;
    let spec = NetworkSpec {
        name: "back".into(),
        driver: "overlay".into(),
        attachable: true,
        ..NetworkSpec::default()
    };
    let network = machine.cluster.create_network(spec).await.expect("create");
    let shown = machine.cluster.network("back").await.expect("inspect");
    assert!(!shown.spec.ipam.config[0].subnet.is_empty(), "{shown:?}");
    let request = AttachRequest {
        network: "back".into(),
        container_id: ReportedContainerId::parse("c1").expect("an id"),
        names: vec!["alpha".into()],
        team: "default".into(),
        ..AttachRequest::default()
    };
    let place = machine.cluster.attach_network(request.clone()).await.expect("attach");
    assert_eq!(place.network_id, network);
    assert_eq!(place.addresses.len(), 1);
    let overlay = machine.containers.overlays.lock().unwrap().last().cloned().expect("overlay");
    assert!(overlay.networks.iter().any(|known| known.id == network), "{overlay:?}");
    let again = machine.cluster.attach_network(request.clone()).await.expect("again");
    assert_eq!(again.task, place.task);
    assert_eq!(machine.cluster.attachments().expect("list"), vec![place.clone()]);
    let renamed = AttachRequest { names: vec!["beta".into(), "c1".into()], ..request };
    let moved = machine.cluster.attach_network(renamed.clone()).await.expect("renamed");
    assert_eq!((&moved.task, &moved.addresses), (&place.task, &place.addresses));
    let has_names = |expected: [&str; 2]| {
        let overlay = machine.containers.overlays.lock().unwrap().last().cloned().expect("overlay");
        overlay.networks.iter().flat_map(|known| &known.endpoints).flat_map(|it| &it.names).eq(expected)
    };
    until("all nodes find it by its new names", WAIT_TIMEOUT, || async { has_names(["beta", "c1"]) }).await;
    machine.cluster.attach_network(AttachRequest { team: "shop".into(), ..renamed.clone() }).await.unwrap();
    let qualified = ["beta.shop.internal", "c1.shop.internal"];
    until("its names have the suffix of its new team", WAIT_TIMEOUT, || async { has_names(qualified) }).await;
    let place = machine.cluster.attachments().expect("list").remove(0);
    assert_eq!(place.names, renamed.names);
    machine.stop().await;
    machine.start().await;
    assert_eq!(machine.cluster.attachments().expect("after a restart"), vec![place.clone()]);
    until("the node leads again", WAIT_TIMEOUT, || async { machine.cluster.network("back").await.is_ok() })
        .await;

    let used = machine.cluster.remove_network("back").await.expect_err("in use");
    assert_eq!(used.kind, ErrorKind::FailedPrecondition, "{used}");
    machine.cluster.detach_network(&place.task).await.expect("detach");
    until("the network is free", WAIT_TIMEOUT, || async {
        machine.cluster.remove_network("back").await.is_ok()
    })
    .await;
    let missing = machine.cluster.attach_network(AttachRequest { network: "none".into(), ..renamed }).await;
    assert_eq!(missing.expect_err("missing").kind, ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_kept_in_use_and_never_shown() {
    let machine = Machine::init("one", Store::Raft).await;
    let data = DataSpec { name: "key".into(), data: "c2VjcmV0".into(), ..DataSpec::default() };
    let id = machine.cluster.create_secret(data).await.expect("create");
    let shown = machine.cluster.secret("key").await.expect("inspect");
    assert_eq!((shown.id.clone(), shown.spec.data.as_str()), (id.clone(), ""));
    let mut spec = service("web", "image", 1);
    if let Some(container) = &mut spec.task_template.container_spec {
        container.secrets = vec![SecretReference {
            secret_id: id.clone(),
            secret_name: "key".into(),
            file: Some(FileTarget { name: "key".into(), ..FileTarget::default() }),
        }];
    }
    machine.cluster.create_service(spec).await.expect("create");
    machine.wait_running("web", 1).await;
    machine.cluster.remove_secret("key").await.expect_err("in use");
    machine.cluster.remove_service("web").await.expect("remove");
    machine.cluster.remove_secret("key").await.expect("free");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_large_specifications_is_made_small_long_before_it_has_many_entries() {
    let timing = Timing { snapshot_bytes: 256 << 10, ..Timing::fast() };
    let mut machine = Machine::with("one", timing).await;
    machine.bootstrap(Store::Raft).await;
    let mut spec = service("large", "image", 1);
    spec.labels.insert("text".into(), "x".repeat(100 << 10));
    machine.cluster.create_service(spec.clone()).await.expect("create");
    let snapshot = machine.dir.path().join("raft/snapshot.json.zst");
    for round in 0..4 {
        let current = machine.cluster.service("large").await.expect("inspect");
        spec.labels.insert("round".into(), round.to_string());
        let (from, rollback) = (RegistryAuthFrom::Spec, Rollback::No);
        machine
            .cluster
            .update_service("large", current.version, spec.clone(), from, rollback)
            .await
            .expect("update");
    }
    until("there is a snapshot", WAIT_TIMEOUT, || async { snapshot.exists() }).await;
    machine.stop().await;
    machine.start().await;
    let service = machine.cluster.service("large").await.expect("inspect");
    assert_eq!(service.spec.labels.get("round").map(String::as_str), Some("3"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_renew_themselves() {
    let timing = Timing { certificate_validity: Some(Duration::from_secs(6)), ..Timing::fast() };
    let machine = Machine::with("one", timing).await;
    machine.bootstrap(Store::Raft).await;
    let path = machine.dir.path().join("certificates/swarm-node.pem");
    let first = std::fs::read(&path).expect("certificate");
    until("the certificate is another one", WAIT_TIMEOUT, || async {
        std::fs::read(&path).expect("certificate") != first
    })
    .await;
    let worker = Machine::worker("two", &machine).await;
    let path = worker.dir.path().join("certificates/swarm-node.pem");
    let first = std::fs::read(&path).expect("certificate");
    until("the worker's certificate is another one", WAIT_TIMEOUT, || async {
        std::fs::read(&path).expect("certificate") != first
    })
    .await;
    machine.cluster.create_service(service("web", "image", 2)).await.expect("create");
    machine.wait_running("web", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_speaks_to_itself_directly_whatever_address_others_are_told() {
    let machine = Machine::new("one").await;
    let request = InitRequest {
        listen_addr: machine.addr.clone(),
        // Reserved for documentation (RFC 5737), so it is unreachable.
        advertise_addr: "203.0.113.7".into(),
        ..InitRequest::default()
    };
    tokio::time::timeout(Duration::from_secs(5), machine.cluster.init(request))
        .await
        .expect("in time")
        .expect("init");
    machine.cluster.create_service(service("web", "image", 1)).await.expect("create");
    machine.wait_running("web", 1).await;
    assert_eq!(machine.cluster.info().node_addr, "203.0.113.7");
}
