//! A kubelet without an API server, on `gantry cri`.

use acceptance::kubernetes::{
    IMAGE, Node, Runtime, TIMEOUT, container_status, is_ready, items, parse, sharing_container,
};
use acceptance::suite::{Case, case};
use acceptance::wait;
use serde_json::{Value, json};

/// The tests in this module.
pub const CASES: &[Case<()>] = &[case("a_kubelet_runs_static_pods", |()| a_kubelet_runs_static_pods())];

const IDENTITY: &str = "echo $(hostname) $(readlink /proc/self/ns/ipc) $(readlink /proc/self/ns/net)";

fn a_kubelet_runs_static_pods() {
    let node = Node::first(Runtime::Cri);
    add_pods(&node);
    node.start_standalone();

    containers_share_their_pod(&node);
    let web = readiness_follows_the_probe(&node);
    let address = web["podIP"].as_str().expect("the pod has an address");
    for url in [format!("http://{address}/page"), format!("http://{}:8080/page", node.address)] {
        assert_eq!(node.curl(&[&url]).as_deref(), Ok("from init\n"), "{url}");
    }

    let crash = node.static_pod_when("crash", "is restarted", |status| {
        is_ready(status) && container_status(status, "main")["restartCount"] == 1
    });
    let last = &container_status(&crash, "main")["lastState"]["terminated"];
    assert_eq!((&last["exitCode"], &last["reason"]), (&json!(7), &json!("Error")), "{crash}");

    statistics_name_containers_and_pods(&node);
    pods_outlive_the_endpoint(&node, &web);

    // The rules also have counters, in which the number alone may appear.
    let rules = || node.sh("iptables-save; nft list ruleset");
    let has_port = |rules: &str| rules.contains("dport 8080");
    assert!(node.reserved_addresses().contains(address) && has_port(&rules()), "{}", rules());
    node.remove_static_pod("web");
    wait::until("the pod's address and host port are free", TIMEOUT, || {
        let (addresses, rules) = (node.reserved_addresses(), rules());
        wait::that(!addresses.contains(address) && !has_port(&rules), format!("{addresses:?} {rules}"))
    });
    assert_eq!(node.count_processes("^httpd"), 0);
}

fn add_pods(node: &Node) {
    let server = json!({
        "ports": [{"containerPort": 80, "hostPort": 8080}],
        "readinessProbe": {
            "exec": {"command": ["sh", "-c", "touch /shared/probed; test -e /shared/ready"]},
            "periodSeconds": 1,
            "timeoutSeconds": 30,
        },
    });
    let serve = format!("{IDENTITY}; echo memory > /dev/shm/file; exec httpd -f -h /shared");
    let fetch = format!(
        "{IDENTITY}; until wget -qO- http://127.0.0.1/page 2> /dev/null; do sleep 0.1; done
         cat /dev/shm/file; exec sleep 1000"
    );
    let none = json!({});
    let web = json!({
        "restartPolicy": "Always",
        "initContainers": [sharing_container("init", "echo from init | tee /shared/page >&2", &none)],
        "containers": [
            sharing_container("server", &serve, &server),
            sharing_container("client", &fetch, &none),
        ],
    });
    node.add_static_pod("web", &web);
    let crash = sharing_container("main", "mkdir /shared/crashed && exit 7; exec sleep 1000", &none);
    node.add_static_pod("crash", &json!({"restartPolicy": "Always", "containers": [crash]}));
    let job = "until [ -e /shared/finish ]; do sleep 0.1; done; echo last words; exit 42";
    node.add_static_pod("job", &json!({"containers": [sharing_container("main", job, &none)]}));
}

fn logs(node: &Node, pod: &str, container: &str) -> Result<String, String> {
    node.kubelet(&format!("containerLogs/default/{pod}-{}/{container}", node.name))
}

fn containers_share_their_pod(node: &Node) {
    let client = wait::until("the client has read the server's page and file", TIMEOUT, || {
        logs(node, "web", "client").and_then(|log| if log.ends_with("memory\n") { Ok(log) } else { Err(log) })
    });
    let server = logs(node, "web", "server").expect("read the server's log");
    assert_eq!(client, format!("{server}from init\nmemory\n"));
    assert!(server.starts_with("web-node1 ipc:["), "{server}");
    for of_node in node.sh(IDENTITY).split(' ').skip(1) {
        assert!(!server.contains(of_node), "the pod is in the node's namespace {of_node}");
    }
    assert_eq!(logs(node, "web", "init").as_deref(), Ok("from init\n"));
}

fn readiness_follows_the_probe(node: &Node) -> Value {
    for _ in 0..2 {
        // When the second probe runs, the kubelet has the result of the first.
        node.sh("rm -f shared/probed");
        wait::until("the probe runs", TIMEOUT, || wait::that(node.path("shared/probed").exists(), "no file"));
    }
    let status = node.static_pod_when("web", "runs", |status| status["phase"] == "Running");
    assert!(!is_ready(&status), "{status}");
    node.write("shared/ready", "");
    node.static_pod_when("web", "is ready", is_ready)
}

fn statistics_name_containers_and_pods(node: &Node) {
    let positive = |value: &Value| value.as_u64().is_some_and(|number| number > 0);
    wait::until("the summary has the pod's containers and network", TIMEOUT, || {
        let summary = parse(&node.kubelet("stats/summary")?)?;
        let pod = items(&summary["pods"]).iter().find(|pod| pod["podRef"]["name"] == "web-node1");
        let pod = pod.ok_or_else(|| summary.to_string())?;
        let measured = ["server", "client"].iter().all(|name| {
            items(&pod["containers"]).iter().any(|it| {
                it["name"] == *name
                    && positive(&it["cpu"]["usageCoreNanoSeconds"])
                    && positive(&it["memory"]["workingSetBytes"])
            })
        });
        let network = &pod["network"];
        wait::that(measured && network["name"] == "eth0" && positive(&network["txBytes"]), pod.to_string())
    });
    let image = format!("image=\"{IMAGE}\"");
    let wanted = [
        ["container_cpu_usage_seconds_total{", "container=\"server\"", &image],
        ["container_memory_working_set_bytes{", "container=\"client\"", &image],
        ["container_network_receive_bytes_total{", "interface=\"eth0\"", "namespace=\"default\""],
    ];
    wait::until("cAdvisor's series have the pod's labels", TIMEOUT, || {
        let metrics = node.kubelet("metrics/cadvisor")?;
        let of_pod: Vec<&str> = metrics.lines().filter(|line| line.contains("pod=\"web-node1\"")).collect();
        wanted.iter().try_for_each(|parts| {
            let found = of_pod.iter().any(|line| parts.iter().all(|part| line.contains(part)));
            wait::that(found, format!("no {parts:?} in {}", of_pod.join("\n")))
        })
    });
}

fn pods_outlive_the_endpoint(node: &Node, before: &Value) {
    node.static_pod_when("job", "is ready", is_ready);
    let processes = || node.sh("pgrep --full '^(httpd|sleep 1000)'");
    let running = processes();
    node.kill("runtime");
    node.write("shared/finish", "");
    wait::until("the job ends", TIMEOUT, || wait::that(node.count_processes("^sh -c until") == 0, "it runs"));
    node.start_runtime();

    let job = node.static_pod_when("job", "has failed", |status| status["phase"] == "Failed");
    assert_eq!(container_status(&job, "main")["state"]["terminated"]["exitCode"], 42, "{job}");
    assert_eq!(logs(node, "job", "main").as_deref(), Ok("last words\n"));
    // A change of readiness shows that the kubelet has synchronized the pod with the new endpoint.
    node.sh("rm shared/ready");
    let after = node.static_pod_when("web", "is not ready", |status| !is_ready(status));
    assert_eq!(after["podIP"], before["podIP"]);
    for name in ["init", "server", "client"] {
        for field in ["containerID", "restartCount", "state"] {
            assert_eq!(
                container_status(&after, name)[field],
                container_status(before, name)[field],
                "{name}"
            );
        }
    }
    assert_eq!(processes(), running);
}
