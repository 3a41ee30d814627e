//! The kubelet and Docker's API on one daemon, with one image store.

use crate::dashboard::{Dashboard, browse};
use acceptance::image::{self, Image};
use acceptance::kubernetes::{
    Cluster, IMAGE, Node, REGISTRY, Runtime, TIMEOUT, container, container_status, is_ready,
};
use acceptance::suite::{Case, full};
use acceptance::{nodes, wait};
use serde_json::{Value, json};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("pods_run_local_images_and_survive_dockers_cleanup", |()| pods_survive_cleanup()),
    full("the_kubelet_collects_only_images_that_it_pulled", |()| image_garbage_collection()),
    full("a_tenant_cannot_choose_the_image_of_a_pod", |()| tenant()),
    full("the_dashboard_shows_pods_and_halt_releases_them", |()| dashboard_and_halt()),
    full("services_without_endpoints_close_only_their_own_ports", |()| services_without_endpoints()),
];

/// The kubelet's interval, which cannot be configured.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Creates the images `imported:1` and `built:1`.
fn create_local_images(node: &Node) {
    Image::new(&image::sample_rootfs()).change("ENV PATH=/bin").import(&node.docker(), "imported:1");
    node.sh("mkdir context; printf 'FROM imported:1\\nRUN echo built > /origin\\n' > context/Dockerfile");
    node.docker().by(nodes::gantry()).ok(&format!("build -t built:1 {}", node.path("context").display()));
}

fn spec(image: &str, script: &str) -> Value {
    json!({"restartPolicy": "Always", "containers": [container("main", script, &json!({"image": image}))]})
}

fn tenant() {
    let node = Node::first(Runtime::Daemon);
    node.start_runtime();
    let gantry = |socket: &str, line: &str| format!("{} -H {socket} {line}", nodes::gantry().display());
    node.sh(&gantry("unix://$HOME/docker.sock", "team create ci"));
    let create = "socket create ci --only deployer,team=ci --only all,kind=image,name=ci/*";
    let socket = node.sh(&gantry("unix://$HOME/docker.sock", create));
    let socket = format!("unix://{}", socket.trim().trim_start_matches("unix://"));
    node.sh("tar cf files.tar /etc/hostname");
    let id = node.sh(&gantry(&socket, "import files.tar"));
    node.sh(&gantry(&socket, &format!("tag {} ci/app:1", id.trim())));
    for line in ["import files.tar", "tag ci/app:1"] {
        let line = &format!("{line} registry.k8s.io/kube-proxy:v2");
        let refusal = node.try_sh(&gantry(&socket, line));
        assert!(refusal.code != 0 && refusal.err.contains("Kubernetes pods"), "{line}: {}", refusal.err);
    }
}

fn dashboard_and_halt() {
    let node = Node::first(Runtime::Daemon);
    node.start_standalone();
    node.add_static_pod("web", &spec(IMAGE, "trap exit TERM; sleep 1000 & wait"));
    node.static_pod_when("web", "is ready", is_ready);
    browse("pods", &Dashboard::by(&node.docker().by(nodes::gantry()), "dashboard").address);

    node.kill("kubelet");
    node.kill("runtime");
    assert_eq!(node.reserved_addresses().len(), 1);
    node.sh(&format!("{} daemon --halt", nodes::gantry().display()));
    assert_eq!((node.reserved_addresses().len(), node.count_processes("sleep 1000")), (0, 0));
    assert!(!node.sh("cat /proc/mounts").contains("/run/gantry/pods"));
}

fn services_without_endpoints() {
    let first = Node::first(Runtime::Daemon);
    let client = first.second(Runtime::Cri);
    let cluster = Cluster::start(vec![first], &json!({}));
    let node = cluster.first();
    node.docker()
        .ok(&format!("run -d -p 8090:80 -p 30080:80 --entrypoint /bin/busybox {IMAGE} httpd -f -h /etc"));
    let get =
        |port: u16| client.curl(&["--max-time", "5", &format!("http://{}:{port}/hostname", node.address)]);
    let services = "api/v1/namespaces/default/services";
    wait::until("the published port answers", TIMEOUT, || get(30080));
    for mode in ["nftables", "iptables"] {
        for (name, spec) in [
            ("internal", json!({"ports": [{"port": 8090}]})),
            ("external", json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]})),
        ] {
            cluster.send("POST", services, &json!({"metadata": {"name": name}, "spec": spec}));
        }
        cluster.start_proxies(mode);
        // This also shows that the daemon has read kube-proxy's rules.
        wait::until("the node port is closed", TIMEOUT, || wait::that(get(30080).is_err(), mode));
        get(8090).unwrap_or_else(|error| panic!("the other port is closed in {mode} mode: {error}"));
        for name in ["internal", "external"] {
            cluster.send("DELETE", &format!("{services}/{name}"), &Value::Null);
        }
        wait::until("the node port is released", TIMEOUT, || get(30080));
        node.kill("kube-proxy");
    }
}

fn pods_survive_cleanup() {
    let cluster = Cluster::start(vec![Node::first(Runtime::Daemon)], &json!({}));
    let (node, docker) = (cluster.first(), cluster.first().docker());
    create_local_images(node);
    let script = "until rm /tmp/exit 2> /dev/null; do sleep 0.2; done";
    let pods = [("built", "built:1"), ("imported", "imported:1"), ("pulled", IMAGE)];
    let before = pods.map(|(name, image)| cluster.run_pod(name, &spec(image, script)));
    assert_eq!(cluster.exec("built", "cat /origin"), "built");
    cluster.create_pod("ended", &json!({"containers": [container("main", "echo done", &json!({}))]}));
    let ended = cluster.pod_when("ended", "has succeeded", |status| status["phase"] == "Succeeded");

    assert_eq!(docker.ok("ps -aq"), "");
    docker.ok("system prune -af --volumes");
    for status in before.iter().chain([&ended]) {
        let id = container_status(status, "main")["containerID"].as_str().expect("the container has an ID");
        docker.try_run(["rm", "-f", id.trim_start_matches("gantry://")]);
    }
    assert_eq!(cluster.ok("logs ended"), "done");
    for (_, image) in pods {
        let refusal = docker.fails(&format!("rmi -f {image}")).err;
        assert!(refusal.contains("Kubernetes pod"), "{refusal}");
    }
    // This image cannot be pulled, so a restart shows that it still has its tag.
    cluster.exec("built", "touch /tmp/exit");
    cluster.pod_when("built", "is restarted", |status| {
        is_ready(status) && container_status(status, "main")["restartCount"] == 1
    });
    assert_eq!(cluster.exec("built", "cat /origin"), "built");
    for ((name, _), before) in pods.iter().zip(&before).skip(1) {
        let address = before["podIP"].as_str().expect("the pod has an address");
        cluster.exec(name, "cat /etc/passwd /bin/busybox > /tmp/copy");
        node.sh(&format!("ping -c 1 -W 30 {address}"));
        let after = cluster.pod_when(name, "is ready", is_ready);
        for field in ["containerID", "restartCount", "state"] {
            assert_eq!(
                container_status(&after, "main")[field],
                container_status(before, "main")[field],
                "{name}"
            );
        }
    }
}

fn image_garbage_collection() {
    let settings =
        json!({"imageGCHighThresholdPercent": 2, "imageGCLowThresholdPercent": 1, "imageMinimumGCAge": "1s"});
    let cluster = Cluster::start(vec![Node::first(Runtime::Daemon)], &settings);
    let (node, docker) = (cluster.first(), cluster.first().docker());
    create_local_images(node);
    let [unused, in_container, pulled_by_both, pulled_by_docker] =
        ["unused:1", "in-container:1", "pulled-by-both:1", "pulled-by-docker:1"].map(|name| {
            node.push(name, &json!({}));
            format!("{REGISTRY}/{name}")
        });
    docker.ok(&format!("pull {pulled_by_docker}"));
    cluster.run_pod("running", &spec(IMAGE, "exec sleep 1000"));
    let images = [unused.as_str(), &in_container, &pulled_by_both, &pulled_by_docker, "built:1"];
    let containers: Vec<Value> = (images.iter().enumerate())
        .map(|(number, image)| container(&format!("c{number}"), "exec sleep 1000", &json!({"image": image})))
        .collect();
    cluster.run_pod("temporary", &json!({"containers": containers}));
    docker.ok(&format!("create {in_container}"));
    docker.ok(&format!("pull {pulled_by_both}"));
    cluster.ok("delete pod temporary");

    let exists = |image: &str| docker.get(&format!("images/{image}/json")).is_ok();
    assert!(exists(&unused));
    wait::until("the unused image is removed", 2 * IMAGE_GC_INTERVAL + TIMEOUT, || {
        wait::that(!exists(&unused), "it exists")
    });
    // The kubelet cannot reach its threshold, and reports that at the end of the round.
    wait::until("the round ends", TIMEOUT, || {
        let log = node.read("kubelet.log");
        let rest = log.rsplit_once("Removing image to free bytes").map_or("", |(_, rest)| rest);
        wait::that(rest.contains("Image garbage collection failed"), rest)
    });
    for image in [IMAGE, &in_container, &pulled_by_both, &pulled_by_docker, "built:1", "imported:1"] {
        assert!(exists(image), "{image} was removed");
    }
}
