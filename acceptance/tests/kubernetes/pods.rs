//! Operations on pods that need an API server.

use acceptance::kubernetes::{
    Cluster, IMAGE, Node, PRIVATE_REGISTRY, Runtime, TIMEOUT, container, container_status, items,
    sharing_container,
};
use acceptance::private_registry::PASSWORD;
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::json;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("running_pods_are_resized_and_debugged_and_their_logs_rotate", |()| {
        let cluster = Cluster::start(vec![Node::first(Runtime::Daemon)], &json!({}));
        rotate_logs(&cluster);
        resize(&cluster);
        debug(&cluster);
    }),
    full("pods_select_runtime_classes_and_pull_secrets", |()| {
        let mut node = Node::first(Runtime::Daemon);
        let crun = format!("echo \"$@\" >> {}\nexec crun \"$@\"", node.path("calls").display());
        node.flags = format!("--add-runtime crun={}", node.write_script("crun", &crun));
        let cluster = Cluster::start(vec![node], &json!({}));
        runtime_classes(&cluster);
        pull_secrets(&cluster);
    }),
];

fn rotate_logs(cluster: &Cluster) {
    let node = cluster.first();
    let script = "seq 5000; until [ -e /shared/rotated ]; do sleep 0.1; done; seq 5001 5010; exec sleep 1000";
    cluster.run_pod("logger", &json!({"containers": [sharing_container("main", script, &json!({}))]}));
    let directory = "/var/log/pods/default_logger_*/main";
    wait::until("the kubelet rotates the log", TIMEOUT, || {
        let answer = node.try_sh(&format!("ls {directory}/0.log.* {directory}/0.log"));
        wait::that(answer.code == 0, answer.err)
    });
    node.write("shared/rotated", "");
    wait::until("new lines go to the new file", TIMEOUT, || {
        let log = cluster.ok("logs logger");
        wait::that(log.ends_with("5010") && !log.starts_with("1\n"), log)
    });
    let lines = node.sh(&format!("zcat -f {directory}/0.log.* {directory}/0.log | cut -d ' ' -f 2-"));
    assert!(lines.lines().eq((1..=5010).map(|number| format!("stdout F {number}"))), "{lines}");
}

fn resize(cluster: &Cluster) {
    let resources = |cpu: &str, memory: &str| {
        let amounts = json!({"cpu": cpu, "memory": memory});
        json!({"limits": amounts, "requests": amounts})
    };
    let main = container("main", "exec sleep 1000", &json!({"resources": resources("200m", "64Mi")}));
    let before = cluster.run_pod("resized", &json!({"containers": [main]}));
    for (cpu, memory, limits) in [("500m", "128Mi", "50000\n134217728"), ("300m", "48Mi", "30000\n50331648")]
    {
        let wanted = resources(cpu, memory);
        let patch = json!({"spec": {"containers": [{"name": "main", "resources": wanted}]}});
        cluster.send("PATCH", "api/v1/namespaces/default/pods/resized/resize", &patch);
        let after = cluster.pod_when("resized", "is resized", |status| {
            container_status(status, "main")["resources"] == wanted
        });
        let script = "cd /sys/fs/cgroup; cat cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes";
        assert_eq!(cluster.exec("resized", script), limits);
        assert_eq!(
            container_status(&after, "main")["containerID"],
            container_status(&before, "main")["containerID"]
        );
    }
}

fn debug(cluster: &Cluster) {
    let containers = [
        container("other", "exec sleep 1001", &json!({})),
        container("target", "echo secret > /tmp/file; exec sleep 1002", &json!({})),
    ];
    cluster.run_pod("debugged", &json!({"containers": containers}));
    let script = "ps -o args | grep ^sleep; cat /proc/1/root/tmp/file; hostname";
    let mut kubectl = cluster.kubectl(&["debug", "debugged", "--profile=general", "--target=target"]);
    wait::stdout(kubectl.args(["--container=debugger", "--image", IMAGE, "--", "sh", "-c", script]));
    let status = cluster.pod_when("debugged", "has been debugged", |status| {
        container_status(status, "debugger")["state"]["terminated"].is_object()
    });
    assert_eq!(cluster.ok("logs debugged -c debugger"), "sleep 1002\nsecret\ndebugged");
    assert!(container_status(&status, "target")["state"]["running"].is_object(), "{status}");
}

fn runtime_classes(cluster: &Cluster) {
    let spec = |class: &str| {
        let object = json!({"metadata": {"name": class}, "handler": class});
        cluster.send("POST", "apis/node.k8s.io/v1/runtimeclasses", &object);
        json!({"runtimeClassName": class, "containers": [container("main", "exec sleep 1000", &json!({}))]})
    };
    let status = cluster.run_pod("selected", &spec("crun"));
    let id =
        container_status(&status, "main")["containerID"].as_str().and_then(|id| id.strip_prefix("gantry://"));
    let (id, calls) = (id.expect("the ID names the runtime"), cluster.first().read("calls"));
    assert!(calls.contains(id), "crun did not run {id}: {calls}");
    assert_eq!(cluster.exec("selected", "hostname"), "selected");

    cluster.create_pod("unknown", &spec("nosuch"));
    wait::until("an event names the unknown handler", TIMEOUT, || {
        let events =
            cluster.get("api/v1/namespaces/default/events?fieldSelector=reason=FailedCreatePodSandBox")?;
        let named =
            items(&events["items"]).iter().any(|event| event["message"].to_string().contains("nosuch"));
        wait::that(named, events.to_string())
    });
    assert_eq!(cluster.first().count_processes("^sleep 1000"), 1);
    assert_eq!(cluster.first().reserved_addresses().len(), 1);
}

fn pull_secrets(cluster: &Cluster) {
    cluster.first().start_private_registry();
    let private = json!({"image": format!("{PRIVATE_REGISTRY}/private:1"), "imagePullPolicy": "Always"});
    let spec = |secret: &str, password: &str| {
        cluster.ok(&format!(
            "create secret docker-registry {secret} --docker-server={PRIVATE_REGISTRY} \
             --docker-username=anna --docker-password={password}"
        ));
        let main = container("main", "exec sleep 1000", &private);
        json!({"imagePullSecrets": [{"name": secret}], "containers": [main]})
    };
    cluster.run_pod("allowed", &spec("right", PASSWORD));
    // Neither the stored image nor the first pod's credentials may let this pull succeed.
    cluster.create_pod("denied", &spec("wrong", "wrong"));
    cluster.pod_when("denied", "cannot pull", |status| {
        let reason = &container_status(status, "main")["state"]["waiting"]["reason"];
        reason == "ErrImagePull" || reason == "ImagePullBackOff"
    });
}
