//! Tests of etcd failures and connection problems.

use super::{all_have, config, configs, refuses, three_on, undisturbed, write, written};
use crate::lab::etcd::MEMBERS;
use crate::lab::{Machine, Store, WAIT_TIMEOUT, new_etcd, service, spec_of, until, wait_for};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_cluster::{LocalNodeState, RepairRequest, StoreSpec, Timing};
use gantry_model::secret::DataSpec;

/// Builds a large, incompressible config.
fn large(name: &str) -> DataSpec {
    let mut bytes = vec![0; 480_000];
    getrandom::fill(&mut bytes).expect("random bytes");
    DataSpec { data: STANDARD.encode(bytes), ..config(name) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_one_member_may_die_or_hang() {
    let etcd = new_etcd(&[]);
    let machines = three_on(spec_of(&etcd)).await;
    let mut names = Vec::new();
    // The managers start on the first member and fail over to the next.
    etcd.kill(0);
    names.push(written(&machines[1]).await);
    wait_for(|| etcd.revive());
    etcd.signal(1, "STOP");
    names.push(written(&machines[2]).await);
    all_have(&machines, names).await;
    undisturbed(&machines);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_of_etcd_reads_and_containers_go_on() {
    let etcd = new_etcd(&[]);
    let mut machines = three_on(spec_of(&etcd)).await;
    let before = written(&machines[2]).await;
    (0..2).for_each(|member| etcd.kill(member));
    for machine in &machines[..2] {
        refuses(machine, &format!("{}: no quorum", etcd.address(2))).await;
        refuses(machine, &format!("waiting for etcd ({}: Connection refused", etcd.address(0))).await;
    }
    machines[2].stop().await;
    machines[2].start().await;
    assert!(configs(&machines[2]).await.contains(&before), "a manager that starts now answers from its copy");
    wait_for(|| etcd.revive());
    all_have(&machines, [before]).await;
    until("no manager complains", WAIT_TIMEOUT, || async {
        machines.iter().all(|it| it.cluster.info().error.is_empty())
    })
    .await;
    undisturbed(&machines);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_manager_is_enough_and_needs_no_disk() {
    let etcd = new_etcd(&[]);
    let [one, two, mut three] = three_on(spec_of(&etcd)).await;
    let before = written(&one).await;
    for machine in [&one, &two, &three] {
        machine.stop().await;
    }
    for name in three.stores().into_iter().filter(|name| name != "store.json") {
        std::fs::remove_dir_all(three.dir.path().join(name)).expect("remove its copy");
    }
    three.start().await;
    all_have(&[three], [before]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_quota_is_told_and_passes() {
    let etcd = new_etcd(&["--quota-backend-bytes=3000000"]);
    let machines = three_on(spec_of(&etcd)).await;
    let mut names = Vec::new();
    let error = loop {
        // The quota is used up by revision history, not by live state.
        wait_for(|| etcd.fill());
        match write(&machines[1]).await {
            Ok(name) => names.push(name),
            Err(error) if error.message.contains("quota") => break error,
            Err(_) => {}
        }
    };
    assert!(error.message.contains("etcdctl alarm disarm"), "{error}");
    refuses(&machines[0], "etcd has exceeded its space quota").await;
    assert_eq!(machines[2].cluster.services().await.expect("reads go on").len(), 1);
    wait_for(|| {
        etcd.compact();
        etcd.ctl(&["defrag"]);
        etcd.ctl(&["alarm", "disarm"]);
    });
    until("the complaint ends without a write", WAIT_TIMEOUT, || async {
        machines[0].cluster.info().error.is_empty()
    })
    .await;
    all_have(&machines, names).await;
    undisturbed(&machines);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_short_and_a_compacted_history_is_no_loss() {
    let mut one =
        Machine::with("one", Timing { snapshot_every: 10, snapshot_bytes: 1 << 20, ..Timing::fast() }).await;
    one.bootstrap(Store::Etcd).await;
    let etcd = one.etcd.get().expect("its etcd").clone();
    let mut two = Machine::manager("two", &one).await;
    two.stop().await;
    // Both this spec and the state as a whole are too large for one etcd request.
    let mut wide = service("wide", "image", 1);
    wide.labels.extend(["a", "b"].map(|name| (name.to_owned(), large(name).data[..400_000].to_owned())));
    one.cluster.create_service(wide.clone()).await.expect("create");
    let mut names = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        one.cluster.create_config(large(name)).await.expect("create");
        names.push(name.to_owned());
    }
    let first = wait_for(|| etcd.keys()).into_iter().rfind(|key| key.contains("/log/")).unwrap_or_default();
    until("a snapshot replaces the log", WAIT_TIMEOUT * 3, || async {
        let name = written(&one).await;
        one.cluster.create_config(large(&format!("{name}-large"))).await.ok();
        one.cluster.remove_config(&format!("{name}-large")).await.ok();
        wait_for(|| !etcd.keys().contains(&first))
    })
    .await;
    wait_for(|| etcd.compact());
    two.start().await;
    one.stop().await;
    one.start().await;
    let machines = [one, two];
    all_have(&machines, names).await;
    assert_eq!(machines[1].cluster.service("wide").await.expect("inspect").spec.labels, wide.labels);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_from_yesterday_is_not_believed() {
    let etcd = new_etcd(&[]);
    let mut machines = three_on(spec_of(&etcd)).await;
    // This manager's state is no newer than the backup, and it must not become leader with it.
    machines[2].stop().await;
    written(&machines[0]).await;
    wait_for(|| etcd.save());
    let today = written(&machines[1]).await;
    machines[1].cluster.create_service(service("new", "image", 0)).await.expect("create");
    for machine in &machines[..2] {
        machine.stop().await;
    }
    wait_for(|| etcd.restore());
    // Large states are copied rarely, so the rollback must be detected without the copy.
    for name in machines[0].stores() {
        drop(std::fs::remove_file(machines[0].dir.path().join(name).join("copy")));
    }
    machines[0].start().await;
    refuses(&machines[0], "etcd was restored from a backup").await;
    until("it halts the others", WAIT_TIMEOUT, || async {
        wait_for(|| etcd.keys()).iter().any(|key| key.ends_with("/halt"))
    })
    .await;
    machines[1].start().await;
    machines[2].start().await;
    refuses(&machines[2], "etcd has lost changes, but manager").await;
    let error = machines[2].cluster.repair(RepairRequest::default()).await.expect_err("it knows less");
    assert!(error.message.contains("has newer state than this manager"), "{error}");
    machines[1].cluster.repair(RepairRequest::default()).await.expect("repair");
    all_have(&machines, [today]).await;
    machines[2].cluster.service("new").await.expect("today's service");
    assert!(machines[..2].iter().all(|machine| !machine.containers.running().is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_holds_nothing_readable_and_what_is_changed_there_is_noticed() {
    let etcd = new_etcd(&[]);
    let mut one = Machine::new("one").await;
    one.bootstrap_on(spec_of(&etcd)).await.expect("init");
    let data = STANDARD.encode("a secret that is long enough");
    one.cluster
        .create_secret(DataSpec { data: data.clone(), ..config("the-password") })
        .await
        .expect("create");
    one.stop().await;
    let mut seen = wait_for(|| etcd.ctl(&["get", "--prefix", ""]));
    for name in one.stores() {
        let path = one.dir.path().join(name);
        seen.extend(std::fs::read(path.join("copy")).or_else(|_| std::fs::read(&path)).expect("a file"));
        drop(std::fs::remove_dir_all(path));
    }
    let seen = String::from_utf8_lossy(&seen);
    assert!(seen.contains("/live/log/"));
    for word in [data.as_str(), "the-password", "PRIVATE KEY", "SWMTKN"] {
        assert!(!seen.contains(word), "{word} can be read");
    }
    let last = wait_for(|| etcd.keys()).into_iter().rfind(|key| key.contains("/log/")).expect("a record");
    wait_for(|| etcd.ctl(&["put", &last, "\u{2}forged, and long enough for a nonce and a tag"]));
    one.start().await;
    refuses(&one, "the data is corrupt").await;
    wait_for(|| etcd.ctl(&["del", "--prefix", ""]));
    refuses(&one, "etcd has lost the swarm").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_can_not_be_used_makes_no_swarm() {
    let (etcd, other) = (new_etcd(&["--bcrypt-cost=4"]), spec_of(&new_etcd(&[])));
    let good = spec_of(&etcd);
    wait_for(|| {
        etcd.ctl(&["user", "add", "root:top"]);
        etcd.ctl(&["user", "grant-role", "root", "root"]);
        etcd.ctl(&["user", "add", "swarm:hush"]);
        etcd.ctl(&["role", "add", "swarms"]);
        etcd.ctl(&["role", "grant-permission", "swarms", "--prefix", "readwrite", "/gantry/"]);
        etcd.ctl(&["user", "grant-role", "swarm", "swarms"]);
        etcd.ctl(&["auth", "enable"]);
    });
    let user = |password: &str| StoreSpec { user: "swarm".into(), password: password.into(), ..good.clone() };
    let refused = async |(store, words): (StoreSpec, &str)| {
        let machine = Machine::new("one").await;
        let error = machine.bootstrap_on(store).await.expect_err(words);
        assert!(error.message.contains(words) && !error.message.contains("hush"), "{words}: {error}");
        assert_eq!(machine.cluster.info().local_node_state, LocalNodeState::Inactive);
    };
    let cases = [
        (StoreSpec { url: good.url.clone(), ..StoreSpec::default() }, "if etcd requires TLS"),
        (StoreSpec { ca_cert: other.ca_cert, ..good.clone() }, "invalid peer certificate"),
        (StoreSpec { key: other.key, ..good.clone() }, "--store-cert and --store-key pair"),
        (StoreSpec { url: other.url, ..good.clone() }, "Connection refused"),
        (StoreSpec { url: format!("{}/else", good.url), ..user("hush") }, "permission denied"),
        (user("hush!"), "invalid user ID or password"),
    ];
    futures_util::future::join_all(cases.map(refused)).await;
    assert_eq!(wait_for(|| etcd.keys()), [""; 0]);
    // Auth tokens become invalid when the member that issued them restarts.
    let machines = three_on(user("hush")).await;
    (0..MEMBERS).for_each(|member| etcd.kill(member));
    wait_for(|| etcd.revive());
    all_have(&machines, []).await;
}
