//! A Kubernetes control plane on the first node, and clients for its API.

use super::{Node, TIMEOUT, is_ready, node_program, parse};
use crate::{fixtures, wait};
use serde_json::{Value, json};
use std::process::Command;

const SERVER: &str = "https://10.77.0.1:6443";

/// An API server with its nodes. Until [`Cluster::start_controllers`], each pod must name its node.
pub struct Cluster {
    /// The nodes. The first one runs the control plane.
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts the API server, and on each node the runtime and a kubelet with these additional settings.
    pub fn start(nodes: Vec<Node>, settings: &Value) -> Self {
        let cluster = Self { nodes };
        let first = cluster.first();
        first.sh("openssl genrsa -out accounts.key 2048; echo test,admin,1,system:masters > tokens");
        first.start("etcd", "etcd --data-dir /run/etcd");
        let flags = "--etcd-servers=http://127.0.0.1:2379 --cert-dir=pki --token-auth-file=tokens \
            --authorization-mode=AlwaysAllow --service-account-key-file=accounts.key \
            --service-account-signing-key-file=accounts.key --service-account-issuer=https://test \
            --service-cluster-ip-range=10.96.0.0/24 --disable-admission-plugins=ServiceAccount \
            --allow-privileged --kubelet-preferred-address-types=InternalIP --feature-gates=ImageVolume=true";
        first.start("kube-apiserver", &format!("{} {flags}", server_program("kube-apiserver")));
        wait::until("the API server is ready", TIMEOUT, || {
            cluster.request("GET", "readyz", &Value::Null)?;
            cluster.get("api/v1/namespaces/default")
        });
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "test", "user": {"token": "test"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        });
        for node in &cluster.nodes {
            node.write("kubeconfig", kubeconfig.to_string());
            node.start_kubelet("--kubeconfig kubeconfig", settings);
        }
        for node in &cluster.nodes {
            cluster.status_when(&format!("api/v1/nodes/{}", node.name), "is ready", is_ready);
        }
        cluster
    }

    /// Starts the scheduler, the controller manager and each node's kube-proxy.
    pub fn start_controllers(&self) {
        let flags = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0";
        self.first().start("kube-scheduler", &format!("{} {flags}", server_program("kube-scheduler")));
        let manager = server_program("kube-controller-manager");
        self.first().start(
            "kube-controller-manager",
            &format!("{manager} {flags} --flex-volume-plugin-dir /run/flex"),
        );
        self.start_proxies("nftables");
    }

    /// Starts each node's kube-proxy with this `--proxy-mode`.
    pub fn start_proxies(&self, mode: &str) {
        for node in &self.nodes {
            // The size of the conntrack table applies to the whole machine, and 0 leaves it unchanged.
            let flags = "--kubeconfig kubeconfig --conntrack-max-per-core 0 \
                --oom-score-adj 0 --cluster-cidr 10.78.0.0/16";
            node.start("kube-proxy", &format!("{} --proxy-mode {mode} {flags}", node_program("kube-proxy")));
        }
    }

    /// Returns the node that runs the control plane.
    pub fn first(&self) -> &Node {
        &self.nodes[0]
    }

    /// Builds a kubectl command that runs on the first node.
    pub fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut command = self.first().command(server_program("kubectl"));
        command.args(["--kubeconfig", "kubeconfig"]).args(arguments);
        command
    }

    /// Returns a kubectl command line for scripts on the first node.
    pub fn kubectl_line(&self) -> String {
        format!("{} --kubeconfig kubeconfig", server_program("kubectl"))
    }

    /// Runs kubectl with whitespace-separated arguments and returns its trimmed stdout. Panics on failure.
    pub fn ok(&self, line: &str) -> String {
        wait::stdout(&mut self.kubectl(&line.split_whitespace().collect::<Vec<_>>()))
    }

    /// Sends a request to the API server, which takes much less CPU time than kubectl.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Result<String, String> {
        let kind = if method == "PATCH" { "strategic-merge-patch+json" } else { "json" };
        let (url, header) = (format!("{SERVER}/{path}"), format!("Content-Type: application/{kind}"));
        let text = body.to_string();
        let mut arguments = vec!["-X", method, "-H", "Authorization: Bearer test", &url];
        if !body.is_null() {
            arguments.extend(["-H", &header, "--data-binary", &text]);
        }
        self.first().curl(&arguments)
    }

    /// Like [`Self::request`], but panics on failure.
    #[track_caller]
    pub fn send(&self, method: &str, path: &str, body: &Value) {
        if let Err(error) = self.request(method, path, body) {
            panic!("{method} {path}: {error}");
        }
    }

    /// Returns an object or a list.
    pub fn get(&self, path: &str) -> Result<Value, String> {
        parse(&self.request("GET", path, &Value::Null)?)
    }

    /// Waits until the status of an object meets a condition, and returns the status.
    #[track_caller]
    pub fn status_when(&self, path: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait::until(&format!("{path} {what}"), TIMEOUT, || {
            let status = self.get(path)?["status"].take();
            if holds(&status) { Ok(status) } else { Err(status.to_string()) }
        })
    }

    /// Creates a pod on the first node, in the default namespace.
    pub fn create_pod(&self, name: &str, spec: &Value) {
        self.send("POST", "api/v1/namespaces/default/pods", &self.first().pod(name, spec));
    }

    /// Like [`Self::status_when`], for a pod in the default namespace.
    #[track_caller]
    pub fn pod_when(&self, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.status_when(&format!("api/v1/namespaces/default/pods/{name}"), what, holds)
    }

    /// Creates a pod and waits until it is ready. Returns its status.
    #[track_caller]
    pub fn run_pod(&self, name: &str, spec: &Value) -> Value {
        self.create_pod(name, spec);
        self.pod_when(name, "is ready", is_ready)
    }

    /// Runs a script in a pod's first container and returns its trimmed stdout. Panics on failure.
    pub fn exec(&self, pod: &str, script: &str) -> String {
        wait::stdout(&mut self.kubectl(&["exec", pod, "--", "sh", "-ec", script]))
    }
}

fn server_program(name: &str) -> String {
    let prefix = fixtures::conda(&["kubernetes-server=1.34.3", "kubernetes-client=1.34.3"]);
    prefix.join("bin").join(name).display().to_string()
}
