//! Kubernetes nodes with a real kubelet, on Gantry or on containerd.
//!
//! Each [`Node`] has its own namespaces and cgroups, so the kubelet changes nothing on the host. The first
//! node also runs an image registry and, in a [`Cluster`], the control plane. All of these accept any client,
//! which is safe only because the nodes have no link to the host's network.

mod client;
mod cluster;
mod registry;

pub use cluster::Cluster;
pub use registry::{IMAGE, PRIVATE_REGISTRY, REGISTRY};

use crate::docker::{CommandOutput, Docker};
use crate::sandbox::finish;
use crate::suite::require;
use crate::{fixtures, forky, nodes, wait};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Timeout for a change to take effect. After an error, the kubelet backs off for 10 seconds or more.
pub const TIMEOUT: Duration = Duration::from_secs(180);

const CRI_SOCKET: &str = "/run/cri.sock";

/// Checks that this machine can run a [`Node`].
pub fn requirement() -> Result<(), &'static str> {
    fixtures::micromamba()?;
    require(Path::new("/sys/fs/cgroup/memory/tasks").exists(), "needs cgroup v1")
}

/// The implementation of the CRI on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// `gantry cri`.
    Cri,
    /// `gantry daemon`, which also serves Docker's API.
    Daemon,
    /// containerd with runc.
    Containerd,
}

/// A node. Its processes, mounts and cgroups are removed on drop, and also if the test is killed.
pub struct Node {
    /// The hostname, which is also the name in Kubernetes.
    pub name: String,
    /// The IP address.
    pub address: String,
    /// Additional flags for Gantry, separated by spaces.
    pub flags: String,
    number: u8,
    runtime: Runtime,
    holder: Child,
    init: String,
    dir: tempfile::TempDir,
}

impl Node {
    /// Creates the first node and starts its registry, but neither the runtime nor the kubelet.
    pub fn first(runtime: Runtime) -> Self {
        let node = Self::new(1, runtime);
        node.sh("ip link add eth0 type veth peer name peer; ip link set peer up");
        node.configure_network();
        node.start_registry();
        node
    }

    /// Creates the second node and connects it to this one.
    pub fn second(&self, runtime: Runtime) -> Self {
        let node = Self::new(2, runtime);
        let mut ip = Command::new("nsenter");
        ip.args(["--target", &self.init, "--net", "ip", "link", "set", "peer"]);
        wait::stdout(ip.args(["netns", &node.init]));
        node.sh("ip link set peer name eth0");
        node.configure_network();
        node
    }

    fn new(number: u8, runtime: Runtime) -> Self {
        let dir = tempfile::Builder::new().prefix("gty-kubernetes-").tempdir().expect("create a directory");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("open the directory");
        fs::write(dir.path().join("node.sh"), include_str!("kubernetes/node.sh")).expect("write node.sh");
        let mut run = node_script(dir.path(), "run");
        // In its own process group, the script outlives a killed test and cleans up.
        run.arg(nodes::gantry().with_file_name("gantry-runtime")).stdin(Stdio::piped()).process_group(0);
        let holder = run.spawn().expect("start node.sh");
        let init = wait::until("the node's namespaces exist", TIMEOUT, || {
            fs::read_to_string(dir.path().join("pid")).map_err(|e| e.to_string())
        });
        let (name, address) = (format!("node{number}"), format!("10.77.0.{number}"));
        let init = init.trim().to_owned();
        Self { name, address, flags: String::new(), number, runtime, holder, init, dir }
    }

    fn configure_network(&self) {
        let (Self { name, address, .. }, other) = (self, 3 - self.number);
        self.sh(&format!(
            "echo {name} > /proc/sys/kernel/hostname
             ip address add {address}/24 dev eth0; ip link set eth0 up
             ip route add default via 10.77.0.254; ip route add 10.78.{other}.0/24 via 10.77.0.{other}
             ln -s /usr/lib/cni/* /opt/cni/bin"
        ));
        self.configure_cni(&[]);
    }

    /// Writes the CNI configuration: `bridge`, `portmap`, and then these plugins.
    pub fn configure_cni(&self, more: &[Value]) {
        let ipam = json!({"type": "host-local", "subnet": format!("10.78.{}.0/24", self.number)});
        let mut plugins = vec![
            json!({"type": "bridge", "isDefaultGateway": true, "hairpinMode": true, "ipam": ipam}),
            json!({"type": "portmap", "capabilities": {"portMappings": true}}),
        ];
        plugins.extend_from_slice(more);
        let list = json!({"cniVersion": "1.0.0", "name": "pods", "plugins": plugins});
        self.write("pods.conflist", list.to_string());
        self.sh("cp pods.conflist /etc/cni/net.d");
    }

    /// Returns the addresses that `host-local` has reserved.
    pub fn reserved_addresses(&self) -> BTreeSet<String> {
        let files = fs::read_dir(self.path("lib/cni/networks/pods")).into_iter().flatten().flatten();
        let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        names.filter(|name| name.starts_with("10.")).collect()
    }

    /// Returns a path in the node's directory, which is valid inside and outside the node. `lib` and `log`
    /// are the node's `/var/lib` and `/var/log`, and `shared` is for `hostPath` volumes.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Reads a file in the node's directory. Returns an empty string on error.
    pub fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    /// Writes a file in the node's directory.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap_or_else(|e| panic!("write {name}: {e}"));
    }

    /// Writes an executable shell script in the node's directory, and returns its path.
    pub fn write_script(&self, name: &str, script: &str) -> String {
        self.write(name, format!("#!/bin/sh\n{script}\n"));
        self.sh(&format!("chmod +x {name}"));
        self.path(name).display().to_string()
    }

    /// Builds a command that runs in the node's namespaces and directory.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init, "--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup"]);
        // The host's proxy settings would apply to the nodes' addresses.
        command.args(["--wd", "env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]);
        command.arg(format!("HOME={}", self.dir.path().display())).arg(program.as_ref()).stdin(Stdio::null());
        command
    }

    /// Runs a script on the node.
    pub fn try_sh(&self, script: &str) -> CommandOutput {
        finish(self.command("sh").args(["-ec", script]))
    }

    /// Like [`Self::try_sh`], but returns stdout and panics on failure.
    pub fn sh(&self, script: &str) -> String {
        wait::stdout(self.command("sh").args(["-ec", script]))
    }

    /// Runs curl on the node and returns the response body.
    pub fn curl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut curl = self.command("curl");
        let answer = finish(curl.args(["-sSk", "--fail-with-body", "--max-time", "60"]).args(arguments));
        if answer.code == 0 { Ok(answer.out) } else { Err(format!("{}{}", answer.err, answer.out)) }
    }

    /// Starts a command line in the node's cgroup. It logs to `NAME.log` in the node's directory.
    pub fn start(&self, name: &str, line: &str) {
        let script = format!("echo $$ > {name}.pid; exec {line} >> {name}.log 2>&1");
        let mut inner = self.command("setsid");
        inner.args(["--fork", "sh", "-c", &script]);
        let mut command = node_script(self.dir.path(), "join");
        command.arg(inner.get_program()).args(inner.get_args()).stdin(Stdio::null());
        wait::stdout(&mut command);
    }

    /// Sends SIGKILL to a process of [`Self::start`] and waits until it is gone.
    pub fn kill(&self, name: &str) {
        self.sh(&format!("kill -KILL $(cat {name}.pid)"));
        wait::until("the process ends", TIMEOUT, || {
            wait::that(self.try_sh(&format!("kill -0 $(cat {name}.pid)")).code != 0, name)
        });
    }

    /// Returns the number of processes on the node whose command line matches a regular expression.
    pub fn count_processes(&self, pattern: &str) -> usize {
        finish(self.command("pgrep").args(["--full", pattern])).out.lines().count()
    }

    /// Starts the runtime under the name `runtime` and waits until it accepts connections.
    pub fn start_runtime(&self) {
        let gantry = |command: &str| {
            format!(
                "{} {command} --cri-socket {CRI_SOCKET} --cni-conf-dir /etc/cni/net.d \
                 --cni-bin-dir /opt/cni/bin --insecure-registry {REGISTRY} \
                 --insecure-registry {PRIVATE_REGISTRY} {}",
                nodes::gantry().display(),
                self.flags
            )
        };
        let line = match self.runtime {
            Runtime::Cri => gantry("cri"),
            Runtime::Daemon => gantry("daemon --host unix://$HOME/docker.sock"),
            Runtime::Containerd => self.configure_containerd(),
        };
        self.start("runtime", &line);
        let socket = format!("/proc/{}/root{CRI_SOCKET}", self.init);
        wait::until("the runtime listens", TIMEOUT, || {
            std::os::unix::net::UnixStream::connect(&socket).map(drop).map_err(|e| e.to_string())
        });
    }

    /// Writes containerd's configuration and returns its command line.
    fn configure_containerd(&self) -> String {
        // With Debian 12's runc, containerd supports neither user namespaces nor recursive read-only mounts.
        let runc = fixtures::conda(&["runc=1.4.1"]).join("bin");
        let config = format!(
            "version = 3
             grpc.address = '{CRI_SOCKET}'
             [plugins.'io.containerd.cri.v1.images']
             pinned_images.sandbox = '{REGISTRY}/pause:1'
             registry.config_path = '/etc/containerd/certs.d'
             [plugins.'io.containerd.cri.v1.runtime']
             restrict_oom_score_adj = true
             cni.bin_dirs = ['/opt/cni/bin']
             cni.conf_dir = '/etc/cni/net.d'"
        );
        self.write("containerd.toml", config);
        let hosts = format!("/etc/containerd/certs.d/{REGISTRY}");
        self.sh(&format!("mkdir -p {hosts}; echo 'server = \"http://{REGISTRY}\"' > {hosts}/hosts.toml"));
        self.push("pause:1", &json!({"Cmd": ["sleep", "2147483647"]}));
        let containerd = forky::docker().join("usr/bin");
        format!(
            "env PATH={}:{}:$PATH containerd --config containerd.toml",
            runc.display(),
            containerd.display()
        )
    }

    /// Returns a client for Docker's API, which only [`Runtime::Daemon`] serves.
    pub fn docker(&self) -> Docker {
        Docker::new(&self.path("docker.sock"), &self.path("docker"))
    }

    /// Starts the runtime and a kubelet without an API server. See [`Self::add_static_pod`].
    pub fn start_standalone(&self) {
        self.start_kubelet("", &json!({"staticPodPath": self.path("manifests")}));
        wait::until("the kubelet answers", TIMEOUT, || self.kubelet("pods"));
    }

    fn start_kubelet(&self, flags: &str, settings: &Value) {
        self.start_runtime();
        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": format!("unix://{CRI_SOCKET}"),
            "authentication": {"anonymous": {"enabled": true}, "webhook": {"enabled": false}},
            "authorization": {"mode": "AlwaysAllow"},
            "failSwapOn": false,
            "oomScoreAdj": 0,
            "volumePluginDir": "/var/lib/kubelet/volumeplugins",
            "resolvConf": "",
            "clusterDNS": ["10.96.0.10"],
            "clusterDomain": "cluster.local",
            "evictionHard": {"memory.available": "1Mi"},
            "imageGCHighThresholdPercent": 99,
            "containerLogMaxSize": "100Ki",
            "containerLogMaxFiles": 4,
            "featureGates": {"ImageVolume": true},
        });
        self.write("kubelet.json", merged(config, settings).to_string());
        let kubelet = node_program("kubelet");
        self.start("kubelet", &format!("{kubelet} --config kubelet.json --node-ip {} {flags}", self.address));
    }

    /// Sends a GET request to the kubelet's API.
    pub fn kubelet(&self, path: &str) -> Result<String, String> {
        self.curl(&[&format!("https://127.0.0.1:10250/{path}")])
    }

    /// Writes the manifest of a static pod. The kubelet appends the node's name to the pod's name.
    pub fn add_static_pod(&self, name: &str, spec: &Value) {
        // The kubelet ignores hidden files, so it never reads a partial manifest.
        self.write("manifests/.new", self.pod(name, spec).to_string());
        fs::rename(self.path("manifests/.new"), self.path(&format!("manifests/{name}"))).expect("add a pod");
    }

    /// Removes the manifest of a static pod.
    pub fn remove_static_pod(&self, name: &str) {
        fs::remove_file(self.path(&format!("manifests/{name}"))).expect("remove a pod");
    }

    /// Waits until the status of a static pod meets a condition, and returns the status.
    #[track_caller]
    pub fn static_pod_when(&self, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait::until(&format!("pod {name} {what}"), TIMEOUT, || {
            let pods = parse(&self.kubelet("pods")?)?;
            let name = format!("{name}-{}", self.name);
            let pod = items(&pods["items"]).iter().find(|pod| pod["metadata"]["name"] == name.as_str());
            let status = &pod.ok_or("the kubelet does not list it")?["status"];
            if holds(status) { Ok(status.clone()) } else { Err(status.to_string()) }
        })
    }

    /// Returns a pod for this node. Unless `spec` says otherwise, it has a volume `shared`, is never
    /// restarted and has a short grace period.
    pub fn pod(&self, name: &str, spec: &Value) -> Value {
        let defaults = json!({
            "nodeName": self.name,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "shared", "hostPath": {"path": self.path("shared")}}],
        });
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": merged(defaults, spec)})
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // This closes standard input, so PID 1 exits and the kernel kills the node's other processes.
        let _ended = self.holder.wait();
        if std::thread::panicking() {
            let test = self.dir.path().file_name().unwrap_or_default().to_string_lossy();
            for name in ["runtime.log", "kubelet.log", "kube-apiserver.log", "kube-proxy.log"] {
                let copy = crate::artifact(&format!("{test}-{}-{name}", self.name));
                if fs::copy(self.path(name), &copy).is_ok() {
                    eprintln!("log: {}", copy.display());
                }
            }
        }
    }
}

fn node_script(dir: &Path, step: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg(dir.join("node.sh")).arg(step).arg(dir).arg(dir.file_name().unwrap_or_default());
    command
}

/// Returns the path of the kubelet, kubeadm or kube-proxy.
pub fn node_program(name: &str) -> String {
    fixtures::conda(&["kubernetes-node=1.34.3"]).join("bin").join(name).display().to_string()
}

/// Returns a container that runs a script in [`IMAGE`], with the fields of `more`.
pub fn container(name: &str, script: &str, more: &Value) -> Value {
    // The kubelet expands variables in commands, and `$$` is its escape sequence.
    merged(json!({"name": name, "image": IMAGE, "command": ["sh", "-c", script.replace('$', "$$")]}), more)
}

/// Like [`container`], with the pod's volume `shared` at `/shared`.
pub fn sharing_container(name: &str, script: &str, more: &Value) -> Value {
    let mounts = json!({"volumeMounts": [{"name": "shared", "mountPath": "/shared"}]});
    container(name, script, &merged(mounts, more))
}

/// Returns whether a pod's status has the condition `Ready`.
pub fn is_ready(status: &Value) -> bool {
    items(&status["conditions"]).iter().any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Returns the status of a container of any kind from the status of its pod, or null.
pub fn container_status<'a>(status: &'a Value, name: &str) -> &'a Value {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.iter().flat_map(|list| items(&status[list])).find(|it| it["name"] == name).unwrap_or(&Value::Null)
}

/// Returns the elements of an array. Kubernetes omits empty arrays.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Parses JSON. The error includes the text.
pub fn parse(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|e| format!("{e}: {text}"))
}

/// Returns an object with its top-level fields replaced by those of `more`.
pub fn merged(mut object: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        object[key] = value.clone();
    }
    object
}
