//! Crashes of the endpoint, and faulty CNI plugins.

use acceptance::kubernetes::{
    Node, Runtime, TIMEOUT, container, container_status, is_ready, sharing_container,
};
use acceptance::random::Random;
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("killing_the_endpoint_during_churn_restarts_and_leaks_nothing", |()| kills_during_churn()),
    full("a_faulty_cni_plugin_affects_only_its_pod", |()| faulty_plugin()),
];

const ROUNDS: u64 = 16;
/// The number of rounds for which a server pod exists.
const LIFETIME: u64 = 4;

fn kills_during_churn() {
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    eprintln!("seed: {seed}");
    let mut random = Random::new(seed);
    let node = Node::first(Runtime::Cri);
    node.start_standalone();
    for round in 0..ROUNDS {
        if let Some(old) = round.checked_sub(LIFETIME) {
            node.static_pod_when(&format!("server{old}"), "is ready", is_ready);
            node.remove_static_pod(&format!("server{old}"));
        }
        let port = json!({"ports": [{"containerPort": 80, "hostPort": 8000 + round}]});
        let server = sharing_container("main", "echo started >> /shared/$(hostname); exec sleep 1000", &port);
        node.add_static_pod(
            &format!("server{round}"),
            &json!({"restartPolicy": "Always", "containers": [server]}),
        );
        let job =
            format!("echo started >> /shared/$(hostname); sleep 0.{}; exit {}", random.below(10), round + 1);
        node.add_static_pod(
            &format!("job{round}"),
            &json!({"containers": [sharing_container("main", &job, &json!({}))]}),
        );
        // The kubelet creates this directory just before it calls RunPodSandbox.
        wait::until("the kubelet starts the pod", TIMEOUT, || {
            let answer = node.try_sh(&format!("ls -d /var/log/pods/default_server{round}-*"));
            wait::that(answer.code == 0, answer.err)
        });
        // The duration of a start depends on the load, so the delays cover several orders of magnitude.
        let longest = 50 << random.below(6);
        std::thread::sleep(Duration::from_millis(random.below(longest)));
        node.kill("runtime");
        node.start_runtime();
    }

    let log = node.read("kubelet.log");
    let interrupted = ["RunPodSandbox", "CreateContainer", "StartContainer"]
        .map(|call| log.lines().filter(|line| line.contains("log.go") && line.contains(call)).count());
    eprintln!("failed calls to run a pod, create a container and start it: {interrupted:?}");
    assert_ne!(interrupted, [0; 3], "no kill has interrupted the start of a pod");
    for round in 0..ROUNDS {
        let status =
            node.static_pod_when(&format!("job{round}"), "has failed", |status| status["phase"] == "Failed");
        assert_eq!(
            container_status(&status, "main")["state"]["terminated"]["exitCode"],
            round + 1,
            "{status}"
        );
    }
    let servers: Vec<String> = (ROUNDS - LIFETIME..ROUNDS).map(|round| format!("server{round}")).collect();
    only_these_pods_remain(&node, &servers);
    for name in (0..ROUNDS).flat_map(|round| [format!("server{round}"), format!("job{round}")]) {
        assert_eq!(node.read(&format!("shared/{name}-{}", node.name)), "started\n", "{name}");
    }
    servers.iter().for_each(|name| node.remove_static_pod(name));
    (0..ROUNDS).for_each(|round| node.remove_static_pod(&format!("job{round}")));
    only_these_pods_remain(&node, &[]);
    wait::until("no host port or cgroup of a pod remains", TIMEOUT, || {
        let left =
            node.sh("iptables-save | grep -e --to-destination || true; find /sys/fs/cgroup -name 'crio-*'");
        wait::that(left.is_empty(), left)
    });
}

/// Waits until these pods are ready, and until no other pod has an address, an interface or a process.
fn only_these_pods_remain(node: &Node, pods: &[String]) {
    let address = |status: Value| status["podIP"].as_str().unwrap_or_default().to_owned();
    let addresses =
        pods.iter().map(|name| address(node.static_pod_when(name, "is ready", is_ready))).collect();
    wait::until("nothing remains of other pods", TIMEOUT, || {
        let (reserved, links) = (node.reserved_addresses(), node.sh("ip -oneline link show master cni0"));
        wait::that(reserved == addresses, format!("{reserved:?} are reserved for {addresses:?}"))?;
        wait::that(links.lines().count() == pods.len(), links)?;
        let processes = node.count_processes("^sleep 1000");
        wait::that(processes == pods.len(), format!("{processes} containers run"))
    });
}

fn faulty_plugin() {
    let mut node = Node::first(Runtime::Cri);
    node.flags = "--cni-timeout 60".to_owned();
    node.write("faulty", include_str!("faulty.py"));
    node.sh("install faulty /opt/cni/bin; touch /run/faults");
    node.configure_cni(&[json!({"type": "faulty"})]);
    node.start_standalone();
    let spec = json!({"containers": [container("main", "exec sleep 1000", &json!({}))]});
    node.add_static_pod("hangs", &spec);
    node.add_static_pod("fails", &spec);
    let plugin = wait::until("the plugin hangs", TIMEOUT, || {
        let answer = node.try_sh("pgrep --full '^sleep 2000'");
        if answer.code == 0 { Ok(answer.out) } else { Err(answer.err) }
    });
    let plugin_runs = || node.try_sh(&format!("kill -0 {plugin}")).code == 0;

    node.add_static_pod("healthy", &spec);
    let status = node.static_pod_when("healthy", "is ready", is_ready);
    node.remove_static_pod("healthy");
    wait::until("the healthy pod's address is free", TIMEOUT, || {
        wait::that(
            !node.reserved_addresses().iter().any(|address| status["podIP"] == *address),
            "it is reserved",
        )
    });
    assert!(plugin_runs(), "the healthy pod had to wait for the plugin's timeout");
    assert_eq!(node.count_processes("^sleep 1000"), 0);
    wait::until("the kubelet logs the plugin's message", TIMEOUT, || {
        wait::that(node.read("kubelet.log").contains("no free switch port"), "it is missing")
    });

    node.sh("rm /run/faults");
    wait::until("the plugin is killed", TIMEOUT, || wait::that(!plugin_runs(), "it runs"));
    only_these_pods_remain(&node, &["hangs".to_owned(), "fails".to_owned()]);
}
