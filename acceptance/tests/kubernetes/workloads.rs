//! Kubernetes' controllers on two nodes.

use acceptance::kubernetes::{Cluster, Node, REGISTRY, Runtime, TIMEOUT, container, is_ready, items, merged};
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The tests in this module.
pub const CASES: &[Case<()>] =
    &[full("two_nodes_run_a_deployment_a_service_a_job_and_a_stateful_set", |()| {
        let first = Node::first(Runtime::Cri);
        let second = first.second(Runtime::Daemon);
        let cluster = Cluster::start(vec![first, second], &json!({}));
        cluster.start_controllers();
        deployment_and_service(&cluster);
        job(&cluster);
        stateful_set(&cluster);
    })];

const SERVICE_ADDRESS: &str = "10.96.0.80";

/// Returns a template whose pods are spread over the nodes.
fn template(name: &str, spec: &Value) -> Value {
    let spread = json!({
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": name}},
        "matchLabelKeys": ["pod-template-hash"],
    });
    let defaults = json!({"terminationGracePeriodSeconds": 1, "topologySpreadConstraints": [spread]});
    json!({"metadata": {"labels": {"app": name}}, "spec": merged(defaults, spec)})
}

fn create(cluster: &Cluster, group: &str, resource: &str, name: &str, spec: &Value) {
    let object = json!({"metadata": {"name": name}, "spec": spec});
    cluster.send("POST", &format!("{group}/namespaces/default/{resource}"), &object);
}

fn deployment_and_service(cluster: &Cluster) {
    for version in 1..=2 {
        cluster
            .first()
            .push(&format!("web:{version}"), &json!({"Env": ["PATH=/bin", format!("VERSION={version}")]}));
    }
    let more = json!({
        "image": format!("{REGISTRY}/web:1"),
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 30},
    });
    let web = container("main", "echo $VERSION $NODE > /tmp/index.html; exec httpd -f -h /tmp", &more);
    let template = template("web", &json!({"containers": [web]}));
    let spec = json!({"replicas": 4, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    create(cluster, "apis/apps/v1", "deployments", "web", &spec);
    let ports = json!([{"port": 80, "nodePort": 30080}]);
    let spec =
        json!({"type": "NodePort", "clusterIP": SERVICE_ADDRESS, "selector": {"app": "web"}, "ports": ports});
    create(cluster, "api/v1", "services", "web", &spec);

    both_nodes_serve(cluster, 1);
    cluster.ok(&format!("set image deployment/web main={REGISTRY}/web:2"));
    both_nodes_serve(cluster, 2);
    wait::until("the old pods are gone", TIMEOUT, || {
        let addresses: Vec<_> = cluster.nodes.iter().flat_map(Node::reserved_addresses).collect();
        wait::that(addresses.len() == 4, format!("{addresses:?}"))
    });
}

fn both_nodes_serve(cluster: &Cluster, version: u8) {
    cluster.ok("rollout status deployment/web --timeout=280s");
    let wanted: BTreeSet<String> =
        cluster.nodes.iter().map(|node| format!("{version} {}", node.name)).collect();
    for (client, other) in cluster.nodes.iter().zip(cluster.nodes.iter().rev()) {
        for address in [SERVICE_ADDRESS.to_owned(), format!("{}:30080", other.address)] {
            wait::until(&format!("{} reaches version {version} at {address}", client.name), TIMEOUT, || {
                let pages = client.curl(&[
                    "--connect-timeout",
                    "5",
                    "--fail-early",
                    &format!("http://{address}/?[1-20]"),
                ])?;
                wait::that(pages.lines().map(str::to_owned).collect::<BTreeSet<_>>() == wanted, pages)
            });
        }
    }
}

fn job(cluster: &Cluster) {
    let script = format!("echo $JOB_COMPLETION_INDEX $(wget -qO- http://{SERVICE_ADDRESS} | cut -c 1)");
    let pod = json!({"restartPolicy": "Never", "containers": [container("main", &script, &json!({}))]});
    let template = template("job", &pod);
    let spec = json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed", "template": template});
    create(cluster, "apis/batch/v1", "jobs", "job", &spec);
    let status = cluster.status_when("apis/batch/v1/namespaces/default/jobs/job", "is complete", |status| {
        status["succeeded"] == 4
    });
    assert!(status["failed"].is_null(), "{status}");
    let logs = cluster.ok("logs --selector app=job");
    assert_eq!(logs.lines().collect::<BTreeSet<_>>(), BTreeSet::from(["0 2", "1 2", "2 2", "3 2"]));
}

fn stateful_set(cluster: &Cluster) {
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Mi"}));
    for node in &cluster.nodes {
        let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]});
        let spec = json!({
            "accessModes": modes,
            "capacity": size,
            "local": {"path": node.path("shared")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}},
        });
        cluster.send(
            "POST",
            "api/v1/persistentvolumes",
            &json!({"metadata": {"name": node.name}, "spec": spec}),
        );
    }
    let more = json!({
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "readinessProbe": {
            "exec": {"command": ["test", "-e", "/tmp/ready"]},
            "periodSeconds": 1,
            "timeoutSeconds": 30,
        },
    });
    let main = container("main", "hostname >> /data/starts; touch /tmp/ready; exec sleep 1000", &more);
    let claim = json!({"accessModes": modes, "resources": {"requests": size}});
    let spec = json!({
        "replicas": 2,
        "serviceName": "store",
        "selector": {"matchLabels": {"app": "store"}},
        "template": template("store", &json!({"containers": [main]})),
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    });
    create(cluster, "apis/apps/v1", "statefulsets", "store", &spec);
    cluster.pod_when("store-1", "is ready", is_ready);
    cluster.ok("delete pod store-0");
    cluster.pod_when("store-0", "is ready again", is_ready);
    assert_eq!(cluster.exec("store-0", "cat /data/starts"), "store-0\nstore-0");
    assert_eq!(
        cluster.exec("store-1", "cat /data/starts; hostname -f"),
        "store-1\nstore-1.store.default.svc.cluster.local"
    );

    let pods = cluster.get("api/v1/pods").expect("list the pods");
    for status in items(&pods["items"]).iter().flat_map(|pod| items(&pod["status"]["containerStatuses"])) {
        assert_eq!(status["restartCount"], 0, "{status}");
    }
}
