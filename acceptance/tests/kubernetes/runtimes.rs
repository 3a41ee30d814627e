//! gVisor and WebAssembly in a RuntimeClass, checkpoints, and metrics from the CRI.

use acceptance::kubernetes::{
    Cluster, Node, Runtime, TIMEOUT, container, container_status, is_ready, items, parse,
};
use acceptance::suite::{Case, full};
use acceptance::{forky, image, terminal, wait, wasm};
use serde_json::{Value, json};

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("gvisor_runs_a_pod_in_one_sandbox", gvisor),
    full("crun_runs_a_webassembly_module_in_a_pod", webassembly),
    full("the_kubelet_gets_checkpoints_and_metrics_from_the_cri", checkpoints_and_metrics),
];

/// Starts a cluster whose RuntimeClass `other` runs this script.
fn cluster_with(script: &str) -> Cluster {
    let mut node = Node::first(Runtime::Daemon);
    node.flags = format!("--add-runtime other={}", node.write_script("other", script));
    let cluster = Cluster::start(vec![node], &json!({}));
    let class = json!({"metadata": {"name": "other"}, "handler": "other"});
    cluster.send("POST", "apis/node.k8s.io/v1/runtimeclasses", &class);
    cluster
}

fn exit_code(cluster: &Cluster, pod: &str, name: &str) -> Value {
    let code = |status: &Value| container_status(status, name)["state"]["terminated"]["exitCode"].clone();
    code(&cluster.pod_when(pod, &format!("has ended {name}"), |status| !code(status).is_null()))
}

fn gvisor(_: &()) {
    // Debian 12's runsc refuses its own network stack if it sees /proc/sys/net/core/rmem_default, which newer
    // kernels show in every network namespace. Only the pause container's `start` looks at it.
    let cluster = cluster_with(
        r#"case " $* " in *" start "*)
               exec unshare -m sh -c 'mount -t tmpfs none /proc/sys/net; exec runsc "$@"' - "$@";;
           esac
           exec runsc "$@""#,
    );
    let (node, none) = (cluster.first(), json!({}));
    let server =
        "trap 'echo bye; exit 7' TERM; httpd -p 80 -h /shared; echo serving; while :; do sleep 0.1; done";
    let client = "until wget -qO- 127.0.0.1/page; do sleep 0.1; done; echo $(hostname) >&2; exit 3";
    let mounts = json!({"volumeMounts": [{"name": "shared", "mountPath": "/shared"}]});
    let screen = container("screen", "read line; echo got $line", &json!({"stdin": true, "tty": true}));
    let mut spec = json!({
        "runtimeClassName": "other",
        "terminationGracePeriodSeconds": 60,
        "initContainers": [container("init", "echo hello > /shared/page", &mounts)],
        "containers": [container("main", server, &mounts), container("client", client, &none), screen],
    });
    cluster.create_pod("boxed", &spec);
    assert_eq!(exit_code(&cluster, "boxed", "client"), 3);
    let mut lines = Vec::from_iter(cluster.ok("logs boxed -c client").lines().map(str::to_owned));
    lines.retain(|line| !line.contains("refused"));
    lines.sort();
    assert_eq!(lines, ["boxed", "hello"]);
    assert!(cluster.exec("boxed", "dmesg").contains("gVisor"));
    assert_eq!(node.count_processes("^runsc-sandbox"), 1);
    // With `runsc --network=host`, this decides whether a pod can listen on port 80.
    let sysctl =
        "nsenter -n -t $(pgrep --full ^runsc-sandbox) cat /proc/sys/net/ipv4/ip_unprivileged_port_start";
    assert_eq!(node.sh(sysctl), "0");
    let (_, seen) =
        terminal::typed_at(&cluster.kubectl(&["attach", "-it", "boxed", "-c", "screen"]), "", b"keys\n");
    assert!(seen.contains("got keys"), "{seen}");

    let status = cluster.pod_when("boxed", "has an address", |status| status["podIP"].is_string());
    let url = format!("http://{}/page", status["podIP"].as_str().unwrap_or_default());
    assert_eq!(node.curl(&[&url]).as_deref(), Ok("hello\n"));
    node.start("forward", &format!("{} port-forward boxed 8080:80", cluster.kubectl_line()));
    wait::until("the port is forwarded", TIMEOUT, || node.curl(&["http://127.0.0.1:8080/page"]));
    wait::until("the container has statistics", TIMEOUT, || {
        let summary = parse(&node.kubelet("stats/summary")?)?;
        let main = items(&summary["pods"][0]["containers"]).iter().find(|it| it["name"] == "main");
        let used = |path| main.and_then(|it| it.pointer(path)?.as_u64()).is_some_and(|it| it > 0);
        wait::that(used("/cpu/usageCoreNanoSeconds") && used("/memory/workingSetBytes"), summary.to_string())
    });

    node.kill("runtime");
    node.start_runtime();
    let id = container_status(&status, "main")["containerID"].as_str().unwrap_or_default();
    let [program, arguments @ ..] = node.client_script(include_str!("sandbox.py"));
    wait::stdout_within(
        node.command(program).args(arguments).arg(id.trim_start_matches("gantry://")),
        TIMEOUT,
    );
    assert_eq!(exit_code(&cluster, "boxed", "main"), 7);
    assert_eq!(cluster.ok("logs boxed -c main"), "serving\nbye");

    // The kubelet replaces a sandbox that has crashed.
    spec = json!({"runtimeClassName": "other", "restartPolicy": "Always", "containers": [container("main", "exec sleep 1000", &none)]});
    cluster.ok("delete pod boxed");
    cluster.run_pod("crashing", &spec);
    node.sh("pkill -KILL --full ^runsc-sandbox");
    cluster.pod_when("crashing", "runs again", |it| {
        is_ready(it) && container_status(it, "main")["restartCount"] == 1
    });
    // A container ends with its monitor, and a sandbox that hangs can be removed.
    node.sh("kill -KILL $(ps -o ppid= -p $(pgrep --full '^gantry-runtime proxy'))");
    cluster.pod_when("crashing", "runs again", |it| {
        is_ready(it) && container_status(it, "main")["restartCount"] == 2
    });
    assert_eq!(node.count_processes("^runsc-gofer"), 2);
    node.sh("pkill -STOP --full ^runsc-sandbox");
    cluster.ok("delete pod crashing");

    for (name, field, namespace) in [("pid", "hostPID", "a PID"), ("net", "hostNetwork", "host's network")] {
        let mut spec = spec.clone();
        spec[field] = true.into();
        cluster.create_pod(name, &spec);
        wait::until("an event names the runtime and the namespace", TIMEOUT, || {
            let events = cluster.get("api/v1/namespaces/default/events")?;
            let mut messages = items(&events["items"]).iter().map(|it| it["message"].to_string());
            wait::that(messages.any(|it| it.contains(namespace) && it.contains("other")), events.to_string())
        });
        cluster.ok(&format!("delete pod {name}"));
    }
    wait::until("nothing is left", TIMEOUT, || {
        let left = (node.count_processes("^runsc|^gantry-runtime proxy"), node.reserved_addresses().len());
        wait::that(left == (0, 0), node.sh("ps -ef"))
    });
}

fn webassembly(_: &()) {
    let cluster = cluster_with(&format!("exec {} \"$@\"", wasm::crun()));
    let mut files = image::Rootfs::with_busybox::<&str>(&[]);
    files.file("hello.wasm", 0o755, wasm::MODULE);
    image::Image::new(&files.finish())
        .change(r#"CMD ["/hello.wasm"]"#)
        .import(&cluster.first().docker(), "hello:1");
    let containers =
        json!([{"name": "module", "image": "hello:1"}, container("sidecar", "echo native", &json!({}))]);
    let mut pod =
        cluster.first().pod("wasm", &json!({"runtimeClassName": "other", "containers": containers}));
    // crun would fail on the second annotation.
    pod["metadata"]["annotations"] =
        json!({"module.wasm.image/variant": "compat-smart", "run.oci.handler": "absent"});
    cluster.send("POST", "api/v1/namespaces/default/pods", &pod);
    for (name, output) in [("module", "hello"), ("sidecar", "native")] {
        assert_eq!(exit_code(&cluster, "wasm", name), 0);
        assert_eq!(cluster.ok(&format!("logs wasm -c {name}")), output);
    }
}

fn checkpoints_and_metrics(_: &()) {
    let mut node = Node::first(Runtime::Cri);
    let criu = forky::program("forky", "criu", "/usr/sbin/criu");
    let criu = format!("[ ! -e {} ] && exec {criu} \"$@\"", node.path("broken").display());
    node.flags = format!("--criu {} --cri-cadvisor=false", node.write_script("criu", &criu));
    let cluster = Cluster::start(vec![node], &json!({"featureGates": {"PodAndContainerStatsFromCRI": true}}));
    let script = "secret=in-$(echo memory); echo changed > /tmp/file; while :; do sleep 1; done";
    cluster.run_pod("web", &json!({"containers": [container("main", script, &json!({}))]}));
    cluster.exec("web", "ping -c 1 10.78.1.1; until [ -e /tmp/file ]; do sleep 0.1; done");
    let node = cluster.first();

    wait::until("the metrics describe the pod", TIMEOUT, || {
        let metrics = node.kubelet("metrics/cadvisor")?;
        let has = |name: &str, label: &str| {
            let mut lines = metrics.lines().filter(|it| it.starts_with(name) && it.contains(r#"pod="web""#));
            lines.any(|it| it.contains(label) && !it.contains("} 0"))
        };
        let memory = has("container_memory_working_set_bytes", r#"container="main""#);
        wait::that(memory && has("container_network_transmit_bytes_total", r#"interface="eth0""#), &metrics)
    });

    let checkpoint = || node.curl(&["-X", "POST", "https://127.0.0.1:10250/checkpoint/default/web/main"]);
    node.write("broken", "");
    assert!(checkpoint().expect_err("CRIU fails").contains("criu"));
    assert_eq!(node.sh("rm broken; ls /var/lib/kubelet/checkpoints"), "");
    let answer = parse(&checkpoint().expect("create a checkpoint")).expect("the kubelet answers JSON");
    let archive = answer["items"][0].as_str().expect("the kubelet names the archive");
    assert_eq!(node.sh(&format!("stat -c %a {archive}")), "600");
    assert_eq!(node.sh(&format!("tar -xOf {archive} rootfs-diff.tar | tar -xO tmp/file")), "changed");
    let checkpointctl = forky::program("forky", "checkpointctl", "/usr/bin/checkpointctl");
    let shown = node.sh(&format!("{checkpointctl} inspect --ps-tree --stats {archive}"));
    assert!(["main", "busybox:1", "Process tree"].iter().all(|it| shown.contains(it)), "{shown}");
    node.sh(&format!("tar -xOf {archive} --wildcards '*checkpoint/pages-*' | grep -ac in-memory"));
    assert_eq!(cluster.exec("web", "cat /tmp/file"), "changed");
}
