//! Runs the pods of `specifications.txt` on Gantry and on containerd, and compares their outcomes.
//!
//! To run only some of them, set `KUBERNETES_PODS` to their names, separated by commas.

use acceptance::kubernetes::{Cluster, Node, REGISTRY, Runtime, TIMEOUT, container, items, merged, parse};
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::time::Instant;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[full("pods_have_the_same_outcome_as_on_containerd", |()| compare())];

/// The number of pods that run on each node at the same time.
const BATCH: usize = 12;

/// Prepares what the pods mount and refer to.
const SETUP: &str = r#"cd shared
mkdir -p directory/inner nested propagated; echo content > file
echo inner > directory/inner/file; ln -s file link
mount -t tmpfs nested nested; echo node > /dev/shm/file; mkdir -p /var/lib/kubelet/seccomp
echo '{"defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}' \
    > /var/lib/kubelet/seccomp/no-mkdir.json
for kind in ipc net pid user uts cgroup; do readlink /proc/self/ns/$kind > $kind; done"#;

/// A section of `specifications.txt`, which describes the format.
struct Specification {
    name: &'static str,
    lines: Vec<(&'static str, &'static str)>,
}

impl Specification {
    fn all() -> Vec<Self> {
        let section = |text: &'static str| {
            let mut lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let name = lines.next().expect("the section has a name");
            let pair = |line: &'static str| {
                line.split_once(": ").unwrap_or_else(|| panic!("{name}: no key in {line}"))
            };
            Self { name, lines: lines.map(pair).collect() }
        };
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubernetes/specifications.txt");
        std::fs::read_to_string(path)
            .expect("read specifications.txt")
            .leak()
            .split("\n== ")
            .skip(1)
            .map(section)
            .collect()
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &'static str> {
        self.lines.iter().filter(move |line| line.0 == key).map(|line| line.1)
    }

    fn pod(&self, node: &Node) -> Value {
        let object = |key| {
            self.values(key).fold(json!({}), |object, text| {
                let text = text
                    .replace("REGISTRY", REGISTRY)
                    .replace("SHARED", &node.path("shared").to_string_lossy());
                merged(object, &parse(&text).unwrap_or_else(|e| panic!("{}: {e}", self.name)))
            })
        };
        let script = |key| format!("exec 2>&1\n{}", self.values(key).collect::<Vec<_>>().join("\n"));
        let mut spec = json!({"containers": [container("main", &script("run"), &object("container"))]});
        if self.values("init-run").next().is_some() {
            spec["initContainers"] = json!([container("init", &script("init-run"), &object("init"))]);
        }
        node.pod(self.name, &merged(spec, &object("pod")))
    }

    fn check(&self, gantry: &str, containerd: &str) -> Result<(), String> {
        let mut wanted: Vec<&str> = self.values("expect").collect();
        if !wanted.iter().any(|text| text.starts_with("phase ")) {
            wanted.push("phase Succeeded");
        }
        for text in wanted.into_iter().chain(self.values("containerd")) {
            wait::that(
                containerd.contains(&text.replace("\\n", "\n")),
                format!("containerd lacks {text:?}"),
            )?;
        }
        assert_eq!(self.values("containerd").count(), self.values("because").count(), "{}", self.name);
        let expected = (self.values("containerd").zip(self.values("gantry")))
            .fold(containerd.to_owned(), |text, (from, to)| {
                text.replace(&from.replace("\\n", "\n"), &to.replace("\\n", "\n"))
            });
        wait::that(gantry == expected, "the outcomes differ")
    }
}

fn compare() {
    let mut specifications = Specification::all();
    assert!(specifications.len() >= 60);
    if let Ok(names) = std::env::var("KUBERNETES_PODS") {
        specifications.retain(|it| names.split(',').any(|name| name == it.name));
    }
    let cluster = start();
    let mut failures = Vec::new();
    for batch in specifications.chunks(BATCH) {
        for (specification, node) in
            batch.iter().flat_map(|it| cluster.nodes.iter().map(move |node| (it, node)))
        {
            cluster.send("POST", &format!("api/v1/namespaces/{}/pods", node.name), &specification.pod(node));
        }
        let start = Instant::now();
        for specification in batch {
            let [gantry, containerd] =
                [0, 1].map(|index| outcome(&cluster, &cluster.nodes[index], specification.name, start));
            if let Err(error) = specification.check(&gantry, &containerd) {
                eprintln!(
                    "== {}: {error}\n-- Gantry\n{gantry}-- containerd\n{containerd}",
                    specification.name
                );
                failures.push(specification.name);
            }
        }
        // Pods that cannot start would keep the kubelets busy.
        cluster.nodes.iter().for_each(|node| {
            cluster.send("DELETE", &format!("api/v1/namespaces/{}/pods", node.name), &Value::Null)
        });
    }
    assert!(
        failures.is_empty(),
        "{} of {} failed: {}",
        failures.len(),
        specifications.len(),
        failures.join(",")
    );
}

/// Starts a node with each runtime. Each node has a namespace of the same name.
fn start() -> Cluster {
    let gantry = Node::first(Runtime::Cri);
    let containerd = gantry.second(Runtime::Containerd);
    for (name, config) in [
        ("user:name", json!({"User": "user"})),
        ("user:ids", json!({"User": "1000:50"})),
        ("user:names", json!({"User": "user:staff"})),
        ("user:unknown", json!({"User": "nosuch"})),
        ("entrypoint:1", json!({"Entrypoint": ["echo", "entrypoint"], "Cmd": ["command"]})),
        ("settings:1", json!({"Env": ["PATH=/bin", "A=image", "B=image"], "WorkingDir": "/var/opt"})),
        ("volume:1", json!({"Volumes": {"/var": {}}})),
        ("signal:1", json!({"StopSignal": "SIGUSR1"})),
        ("bare:1", json!({"Env": null, "Cmd": null})),
    ] {
        gantry.push(name, &config);
    }
    let cluster = Cluster::start(
        vec![gantry, containerd],
        &json!({"allowedUnsafeSysctls": ["kernel.msg*", "net.core.somaxconn"]}),
    );
    for node in &cluster.nodes {
        node.sh(SETUP);
        cluster.send("POST", "api/v1/namespaces", &json!({"metadata": {"name": node.name}}));
        for (resource, value) in [("configmaps", "text"), ("secrets", "dGV4dA==")] {
            let object = json!({"metadata": {"name": "settings"}, "data": {"key": value}});
            cluster.send("POST", &format!("api/v1/namespaces/{}/{resource}", node.name), &object);
        }
    }
    cluster
}

/// Waits until a pod has ended or cannot start, and describes it in terms that do not depend on the node.
fn outcome(cluster: &Cluster, node: &Node, name: &str, start: Instant) -> String {
    let path = format!("api/v1/namespaces/{}/pods/{name}", node.name);
    let containers = |status: &Value| {
        [items(&status["initContainerStatuses"]), items(&status["containerStatuses"])].concat()
    };
    let status = wait::until("the pod's status", 2 * TIMEOUT, || {
        let status = cluster.get(&path)?["status"].take();
        let stuck =
            containers(&status).iter().any(|it| it["state"]["waiting"]["reason"].to_string().contains("Err"));
        let ended = status["phase"] == "Succeeded" || status["phase"] == "Failed";
        if ended || stuck || start.elapsed() > TIMEOUT { Ok(status) } else { Err(status.to_string()) }
    });
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut text = format!("phase {} {}\n", word(&status["phase"]), word(&status["reason"]));
    for container in containers(&status) {
        let (name, state) = (word(&container["name"]), &container["state"]);
        let Some(ended) = state.get("terminated") else {
            eprintln!("{path}: {state}");
            text += &format!("{name} has not ended: {}\n", word(&state["waiting"]["reason"]));
            continue;
        };
        text += &format!(
            "{name} {} {}, {} restarts\n",
            word(&ended["reason"]),
            ended["exitCode"],
            container["restartCount"]
        );
        // Each runtime has its own words for a failed start.
        if ended["reason"] == "StartError" {
            eprintln!("{path}: {state}");
            continue;
        }
        text += &format!("user {}\nmessage {:?}\n", container["user"]["linux"], word(&ended["message"]));
        text += &cluster
            .request("GET", &format!("{path}/log?container={name}"), &Value::Null)
            .unwrap_or_else(|error| error);
    }
    if let Some(address) = status["podIP"].as_str() {
        text = text.replace(address, "POD_IP");
    }
    // The kubelet alternates between these two reasons.
    text.replace("ImagePullBackOff", "ErrImagePull").replace(&node.name, "NODE")
}
