//! A pod's record, namespaces, shared files and CNI attachment. All methods that touch them block.
//!
//! | File | Meaning |
//! |---|---|
//! | `DATA/ID/pod` | the request that created the pod |
//! | `DATA/ID/cni.json` | the CNI plugins may have allocated something, and need a `DEL` |
//! | `RUN/ID/{net,ipc,uts,pid,user}` | bind mounts of the namespaces |
//! | `RUN/ID/ready` | the pod is complete; holds the boot ID |

use crate::api::{self, NamespaceMode};
use crate::error::{Result, file, unknown};
use crate::host_ports::HostPorts;
use gantry_engine::pod::PodNamespaces;
use gantry_engine::{EngineConfig, RuntimeKind};
use gantry_linux::host::BOOT_ID_PATH;
use gantry_linux::namespace::{self, IdRange, Namespaces};
use gantry_linux::netns::NetNs;
use gantry_linux::userns::IdMap;
use gantry_model::error::chain;
use gantry_model::id::ContainerId;
use gantry_plugin::cni::{Attachment, Cni, Outcome};
use parking_lot::Mutex;
use prost::Message;
use rustix::mount::MountFlags;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tonic::Status;

/// Name of the pod's interface.
pub const INTERFACE: &str = "eth0";
/// Let unprivileged processes bind low ports and ping, as in Docker and containerd.
const DEFAULT_SYSCTLS: [(&str, &str); 2] =
    [("net.ipv4.ip_unprivileged_port_start", "0"), ("net.ipv4.ping_group_range", "0 2147483647")];
const SHM_BYTES: u64 = 64 << 20;
const MOUNT_POINTS: [&str; 6] = ["pid", "net", "ipc", "uts", "user", "shm"];
const MAX_HOSTNAME_BYTES: usize = 64;

/// The directories that hold one subdirectory for each pod.
#[derive(Debug, Clone)]
pub struct Dirs {
    pub data: PathBuf,
    pub run: PathBuf,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub enum Phase {
    /// The pod is not listed, but its name is taken.
    #[default]
    Creating,
    Ready(Vec<IpAddr>),
    NotReady,
}

#[derive(Debug)]
pub struct Pod {
    pub id: ContainerId,
    pub config: api::PodConfig,
    /// Name of the OCI runtime. Empty for the default.
    pub handler: String,
    /// Whether `handler` is an external OCI runtime. The engine's configuration decides this when the pod is
    /// created or loaded.
    pub has_external_runtime: bool,
    pub created_at: i64,
    pub phase: Mutex<Phase>,
    /// Serializes the operations that change the pod or add containers to it.
    pub operation: tokio::sync::Mutex<()>,
    host_ports: Mutex<HostPorts>,
    data_dir: PathBuf,
    run_dir: PathBuf,
}

impl Pod {
    pub fn new(engine: &EngineConfig, dirs: &Dirs, id: ContainerId, request: api::RunPod) -> Self {
        Self {
            has_external_runtime: runtime_kind(engine, &request.runtime_handler)
                == Some(RuntimeKind::External),
            host_ports: Mutex::default(),
            data_dir: dirs.data.join(id.as_str()),
            run_dir: dirs.run.join(id.as_str()),
            id,
            config: request.config.unwrap_or_default(),
            handler: request.runtime_handler,
            created_at: request.created_at,
            phase: Mutex::default(),
            operation: tokio::sync::Mutex::default(),
        }
    }

    /// Reads a pod. If a crash or power loss has destroyed its record, the pod has no metadata, and can only
    /// be removed.
    pub fn load(engine: &EngineConfig, dirs: &Dirs, id: ContainerId) -> io::Result<Self> {
        let bytes = read(&dirs.data.join(id.as_str()).join("pod"))?.unwrap_or_default();
        let pod = Self::new(engine, dirs, id, api::RunPod::decode(bytes.as_slice()).unwrap_or_default());
        if pod.config.metadata.is_some() {
            let is_ready = read(&pod.path("ready"))? == Some(std::fs::read(BOOT_ID_PATH)?);
            let phase = if is_ready { Phase::Ready(pod.addresses()?) } else { Phase::NotReady };
            *pod.phase.lock() = phase;
            // The CNI plugins' rules stay in effect, even if another program has taken a port meanwhile.
            if is_ready && let Err(status) = pod.reserve_host_ports() {
                tracing::warn!(pod = %pod.id, error = status.message(), "failed to reserve a pod's host ports");
            }
        }
        Ok(pod)
    }

    /// Rejects a request that cannot work.
    pub fn check(&self) -> Result<()> {
        let invalid = |reason: &str| Err(Status::invalid_argument(format!("invalid pod: {reason}")));
        let named = self.config.metadata.as_ref().filter(|it| !it.name.is_empty() && !it.uid.is_empty());
        if named.is_none() {
            return invalid("the metadata needs a name and a UID");
        }
        if self.config.hostname.len() > MAX_HOSTNAME_BYTES {
            return invalid("the hostname is longer than 64 bytes");
        }
        if self.slice().is_some_and(|slice| slice.contains(':')) {
            return invalid("the name of its systemd slice contains a colon");
        }
        if self.cgroup_parent().split('/').any(|part| part == "..") {
            return invalid("the path of its cgroup contains \"..\"");
        }
        let is_port = |number: i32| u16::try_from(number).is_ok();
        if !self.config.port_mappings.iter().all(|it| is_port(it.host_port) && is_port(it.container_port)) {
            return invalid("a port number is out of range");
        }
        let Some(map) = self.id_map() else { return Ok(()) };
        let modes = self.modes();
        match () {
            () if map.outside((0, 0)).is_none() => invalid("its user namespace does not map the root user"),
            () if [modes.network(), modes.pid(), modes.ipc()].contains(&NamespaceMode::Node) => {
                invalid("a user namespace cannot be combined with the node's namespaces")
            }
            () => Ok(()),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.run_dir.join(name)
    }

    fn security(&self) -> Option<&api::PodSecurity> {
        self.config.linux.as_ref()?.security_context.as_ref()
    }

    pub fn is_privileged(&self) -> bool {
        self.security().is_some_and(|it| it.privileged)
    }

    pub fn modes(&self) -> api::Namespaces {
        self.security().and_then(|it| it.namespace_options.clone()).unwrap_or_default()
    }

    pub fn has_network(&self) -> bool {
        self.modes().network() != NamespaceMode::Node
    }

    pub fn has_ipc(&self) -> bool {
        self.modes().ipc() != NamespaceMode::Node
    }

    pub fn shares_pid(&self) -> bool {
        self.modes().pid() == NamespaceMode::Pod
    }

    pub fn is_ready(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Ready(_))
    }

    fn cgroup_parent(&self) -> &str {
        self.config.linux.as_ref().map_or("", |linux| &linux.cgroup_parent)
    }

    /// Returns the pod's systemd slice, if the kubelet uses the systemd driver. The request decides this, so
    /// a pod keeps its driver when the node's driver changes.
    pub fn slice(&self) -> Option<&str> {
        self.cgroup_parent().rsplit('/').next().filter(|name| name.ends_with(".slice"))
    }

    /// Returns the path of the pod's cgroup, if it has one.
    pub fn cgroup(&self) -> Option<String> {
        let path = Some(self.cgroup_parent()).filter(|path| !path.is_empty());
        self.slice().map(gantry_runtime::launch::slice_path).or_else(|| path.map(str::to_owned))
    }

    /// Returns the mapping of the pod's user namespace, if it has one.
    pub fn id_map(&self) -> Option<IdMap> {
        let options = self.modes().userns_options.filter(|it| it.mode() == NamespaceMode::Pod)?;
        Some(IdMap { uids: id_ranges(&options.uids), gids: id_ranges(&options.gids) })
    }

    /// Returns the pod's sysctls, including the defaults.
    pub fn sysctls(&self) -> BTreeMap<String, String> {
        let defaults = DEFAULT_SYSCTLS.iter().filter(|_| self.has_network());
        let defaults = defaults.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        defaults.chain(self.config.linux.iter().flat_map(|linux| linux.sysctls.clone())).collect()
    }

    /// Returns whether a pause container must create the IPC, UTS and PID namespaces. A PID namespace needs
    /// an init process, a user namespace must own the others, and the OCI runtime validates sysctls. An
    /// external runtime may run the whole pod in the sandbox of the pause container.
    pub fn needs_pause(&self) -> bool {
        self.shares_pid() || self.id_map().is_some() || self.has_own_sysctls() || self.has_external_runtime
    }

    pub fn has_own_sysctls(&self) -> bool {
        self.config.linux.as_ref().is_some_and(|linux| !linux.sysctls.is_empty())
    }

    /// Returns the namespaces that all containers of the pod join.
    pub fn namespaces(&self) -> PodNamespaces {
        PodNamespaces {
            network: self.has_network().then(|| self.path("net")),
            ipc: self.has_ipc().then(|| self.path("ipc")),
            uts: self.has_network().then(|| self.path("uts")),
            pid: self.shares_pid().then(|| self.path("pid")),
            user: self.id_map().map(|map| (self.path("user"), map.uids, map.gids)),
        }
    }

    /// Writes the record, and creates everything that needs no pause container. After a failure, the caller
    /// must call [`Self::tear_down`].
    pub fn set_up(&self, cni: &Cni) -> Result<()> {
        for dir in [&self.data_dir, &self.run_dir] {
            std::fs::DirBuilder::new().mode(0o700).create(dir).map_err(file("create", dir))?;
        }
        let record = api::RunPod {
            config: Some(self.config.clone()),
            runtime_handler: self.handler.clone(),
            created_at: self.created_at,
        };
        replace(&self.data_dir.join("pod"), &record.encode_to_vec())?;
        self.reserve_host_ports()?;
        self.write_files()?;
        if let Some(map) = self.id_map() {
            let user = map.namespace().map_err(file("create the user namespace", &self.path("user")))?;
            self.keep(format!("/proc/self/fd/{}", user.as_raw_fd()), "user")?;
        }
        if !self.needs_pause() {
            // The thread ends with the namespaces that it has entered.
            let created = std::thread::scope(|scope| scope.spawn(|| self.unshare()).join());
            created.map_err(|_| Status::internal("the thread that creates namespaces panicked"))??;
        }
        if self.has_network() { self.connect(cni) } else { Ok(()) }
    }

    fn reserve_host_ports(&self) -> Result<()> {
        // In the node's network, the pod's own processes bind the ports.
        let mappings = if self.has_network() { self.config.port_mappings.as_slice() } else { &[] };
        self.host_ports.lock().reserve(mappings)
    }

    fn write_files(&self) -> Result<()> {
        let hostname = match self.config.hostname.as_str() {
            "" => rustix::system::uname().nodename().to_string_lossy().into_owned(),
            name => name.to_owned(),
        };
        let of_node = |path: &str| std::fs::read(path).unwrap_or_default();
        let dns = self.config.dns_config.as_ref();
        let (uid, gid) = self.id_map().and_then(|map| map.outside((0, 0))).unzip();
        for (name, bytes) in [
            ("hostname", format!("{hostname}\n").into_bytes()),
            ("hosts", of_node("/etc/hosts")),
            (
                "resolv.conf",
                dns.map_or_else(|| of_node("/etc/resolv.conf"), |dns| resolv_conf(dns).into_bytes()),
            ),
        ] {
            let path = self.path(name);
            std::fs::write(&path, bytes)
                .and_then(|()| std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)))
                .and_then(|()| std::os::unix::fs::chown(&path, uid, gid))
                .map_err(file("write", &path))?;
        }
        if !self.has_ipc() {
            return Ok(());
        }
        let shm = self.path("shm");
        let options = std::ffi::CString::new(format!("mode=1777,size={SHM_BYTES}")).map_err(unknown)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        std::fs::create_dir(&shm)
            .and_then(|()| Ok(rustix::mount::mount("shm", &shm, "tmpfs", flags, Some(options.as_c_str()))?))
            .and_then(|()| std::os::unix::fs::chown(&shm, uid, gid))
            .map_err(file("mount a tmpfs on", &shm))
    }

    /// Moves the calling thread into new IPC and UTS namespaces, and keeps them.
    fn unshare(&self) -> Result<()> {
        let wanted = [(self.has_ipc(), Namespaces::IPC, "ipc"), (self.has_network(), Namespaces::UTS, "uts")];
        for (_, kind, name) in wanted.into_iter().filter(|(is_wanted, ..)| *is_wanted) {
            namespace::unshare(kind).map_err(file("create the namespace", &self.path(name)))?;
            self.keep(format!("/proc/thread-self/ns/{name}"), name)?;
        }
        if self.has_network() && !self.config.hostname.is_empty() {
            rustix::system::sethostname(self.config.hostname.as_bytes())
                .map_err(file("set the hostname in", &self.path("uts")))?;
        }
        Ok(())
    }

    /// Keeps the namespaces that the pause container has created.
    pub fn keep_namespaces_of(&self, pid: i32) -> Result<()> {
        let wanted = [(self.has_ipc(), "ipc"), (self.has_network(), "uts"), (self.shares_pid(), "pid")];
        let mut names = wanted.into_iter().filter(|(is_wanted, _)| *is_wanted);
        names.try_for_each(|(_, name)| self.keep(format!("/proc/{pid}/ns/{name}"), name))
    }

    fn keep(&self, namespace: String, name: &str) -> Result<()> {
        let path = self.path(name);
        std::fs::write(&path, "")
            .and_then(|()| Ok(rustix::mount::mount_bind(namespace, &path)?))
            .map_err(file("mount a namespace on", &path))
    }

    fn connect(&self, cni: &Cni) -> Result<()> {
        let (netns, owner) = (self.path("net"), self.id_map().map(|_| self.path("user")));
        let configure = || -> Result<()> {
            gantry_runtime::network_devices::start_loopback().map_err(unknown)?;
            // The range of groups must be written from inside a user namespace, which the pause container
            // does.
            let mut sysctls = DEFAULT_SYSCTLS.iter().filter(|_| owner.is_none());
            sysctls.try_for_each(|(name, value)| gantry_linux::sysctl::write(name, value).map_err(unknown))
        };
        NetNs::create_for(owner.as_deref(), &netns, configure).map_err(unknown)?.1?;
        let metadata = self.config.metadata.clone().unwrap_or_default();
        let args = [
            ("K8S_POD_NAMESPACE", metadata.namespace),
            ("K8S_POD_NAME", metadata.name),
            ("K8S_POD_INFRA_CONTAINER_ID", self.id.to_string()),
            ("K8S_POD_UID", metadata.uid),
        ];
        let attachment = Attachment {
            network: cni.default_network().map_err(unknown)?,
            container_id: self.id.to_string(),
            netns,
            interface: INTERFACE.to_owned(),
            args: args.map(|(key, value)| (key.to_owned(), value)).into(),
            capabilities: capabilities(&self.config)?,
            lock: self.data_dir.join("cni.lock"),
        };
        // IPAM plugins keep their allocations across a power loss, so this file must survive one too.
        let path = self.data_dir.join("cni.json");
        gantry_linux::file::replace_durably(&path, &serde_json::to_vec(&attachment).map_err(unknown)?)
            .map_err(file("write", &path))?;
        let outcome = cni.add(&attachment).map_err(unknown)?;
        replace(&self.path("cni-result.json"), &serde_json::to_vec(&outcome).map_err(unknown)?)?;
        // The kubelet would recreate such a pod for ever, without saying why.
        match outcome.addresses(INTERFACE).is_empty() {
            true => {
                Err(Status::unknown(format!("the CNI plugins gave {INTERFACE} no address. Configure IPAM")))
            }
            false => Ok(()),
        }
    }

    fn addresses(&self) -> io::Result<Vec<IpAddr>> {
        let outcome: Option<Outcome> = read_json(&self.path("cni-result.json"))?;
        Ok(outcome.map(|it| it.addresses(INTERFACE)).unwrap_or_default())
    }

    pub fn mark_ready(&self) -> Result<()> {
        let addresses = self.addresses().map_err(file("read the addresses in", &self.run_dir))?;
        replace(&self.path("ready"), &std::fs::read(BOOT_ID_PATH).map_err(unknown)?)?;
        *self.phase.lock() = Phase::Ready(addresses);
        Ok(())
    }

    pub fn mark_not_ready(&self) -> Result<()> {
        remove(&self.path("ready"), |path| std::fs::remove_file(path))?;
        let mut phase = self.phase.lock();
        if matches!(*phase, Phase::Ready(_)) {
            *phase = Phase::NotReady;
        }
        Ok(())
    }

    /// Releases the pod's addresses, namespaces and files. Can be repeated after a failure.
    pub fn tear_down(&self, cni: &Cni) -> Result<()> {
        let path = self.data_dir.join("cni.json");
        if let Some(attachment) = read_json::<Attachment>(&path).map_err(file("read", &path))? {
            let outcome: Option<Outcome> = read_json(&self.path("cni-result.json")).unwrap_or_default();
            if let Err(error) = cni.del(&attachment, outcome.as_ref()) {
                // A configuration that was invalid, or whose plugins are gone, would fail for ever.
                let replacement = cni.default_network().ok().filter(|network| *network != attachment.network);
                let Some(network) = replacement else { return Err(unknown(error)) };
                tracing::warn!(pod = %self.id, error = chain(&error), "disconnecting a pod with the current CNI configuration instead");
                cni.del(&Attachment { network, ..attachment }, None).map_err(unknown)?;
            }
            remove(&path, |path| std::fs::remove_file(path))?;
        }
        *self.host_ports.lock() = HostPorts::default();
        for name in MOUNT_POINTS {
            // If something stays mounted, removing the directory fails.
            let _ = gantry_linux::mount::unmount(&self.path(name));
        }
        remove(&self.run_dir, |path| std::fs::remove_dir_all(path))
    }

    /// Removes the record of a pod that was torn down.
    pub fn forget(&self) -> Result<()> {
        remove(&self.data_dir, |path| std::fs::remove_dir_all(path))
    }

    pub fn state(&self) -> api::PodState {
        if self.is_ready() { api::PodState::Ready } else { api::PodState::NotReady }
    }

    pub fn summary(&self) -> api::PodSummary {
        api::PodSummary {
            id: self.id.to_string(),
            metadata: self.config.metadata.clone(),
            state: self.state().into(),
            created_at: self.created_at,
            labels: self.config.labels.clone(),
            annotations: self.config.annotations.clone(),
            runtime_handler: self.handler.clone(),
        }
    }

    pub fn status(&self) -> api::PodStatus {
        let (state, addresses) = match self.phase.lock().clone() {
            Phase::Ready(addresses) => (api::PodState::Ready, addresses),
            Phase::Creating | Phase::NotReady => (api::PodState::NotReady, Vec::new()),
        };
        let mut ips = addresses.iter().map(ToString::to_string);
        let ip = ips.next().unwrap_or_default();
        let api::PodSummary { id, metadata, created_at, labels, annotations, runtime_handler, .. } =
            self.summary();
        api::PodStatus {
            id,
            metadata,
            state: state.into(),
            created_at,
            network: Some(api::PodAddresses {
                ip,
                additional_ips: ips.map(|ip| api::Address { ip }).collect(),
            }),
            linux: Some(api::LinuxPodStatus {
                namespaces: Some(api::NamespaceStatus { options: Some(self.modes()) }),
            }),
            labels,
            annotations,
            runtime_handler,
        }
    }
}

/// Returns whether a runtime handler exists, and how the engine controls it.
pub fn runtime_kind(engine: &EngineConfig, handler: &str) -> Option<RuntimeKind> {
    engine
        .runtimes
        .get(if handler.is_empty() { engine.default_runtime.as_str() } else { handler })
        .map(|it| it.kind)
}

pub fn id_ranges(mappings: &[api::IdMapping]) -> Vec<IdRange> {
    mappings.iter().map(|it| (it.container_id, it.host_id, it.length)).collect()
}

fn resolv_conf(dns: &api::Dns) -> String {
    let list =
        |key: &str, words: &[String]| (!words.is_empty()).then(|| format!("{key} {}\n", words.join(" ")));
    let servers = dns.servers.iter().map(|server| format!("nameserver {server}\n"));
    list("search", &dns.searches).into_iter().chain(servers).chain(list("options", &dns.options)).collect()
}

/// Returns the arguments for plugins that declare a capability (cni.dev/docs/conventions).
fn capabilities(config: &api::PodConfig) -> Result<Map<String, Value>> {
    let mut all = Map::new();
    all.insert("io.kubernetes.cri.pod-annotations".to_owned(), json!(config.annotations));
    // The kubelet also lists the ports that a container merely declares.
    let published = config.port_mappings.iter().filter(|it| it.host_port != 0).map(|it| {
        let protocol = it.protocol().as_str_name().to_lowercase();
        json!({"hostPort": it.host_port, "containerPort": it.container_port, "protocol": protocol, "hostIP": it.host_ip})
    });
    all.insert("portMappings".to_owned(), published.collect());
    if let Some(dns) = &config.dns_config {
        all.insert(
            "dns".to_owned(),
            json!({"servers": dns.servers, "searches": dns.searches, "options": dns.options}),
        );
    }
    if let Some(linux) = config.linux.as_ref().filter(|linux| !linux.cgroup_parent.is_empty()) {
        all.insert("cgroupPath".to_owned(), json!(linux.cgroup_parent));
    }
    let mut bandwidth = Map::new();
    for direction in ["ingress", "egress"] {
        let key = format!("kubernetes.io/{direction}-bandwidth");
        let Some(text) = config.annotations.get(&key) else { continue };
        let rate = bits_per_second(text).ok_or_else(|| {
            Status::invalid_argument(format!("invalid annotation {key}={text}: expected a rate such as 10M"))
        })?;
        bandwidth.insert(format!("{direction}Rate"), json!(rate));
        // The plugin requires a burst size in bits. This one is a second of traffic, within the plugin's
        // limit.
        bandwidth.insert(format!("{direction}Burst"), json!(rate.clamp(1 << 20, u32::MAX.into())));
    }
    if !bandwidth.is_empty() {
        all.insert("bandwidth".to_owned(), bandwidth.into());
    }
    Ok(all)
}

/// Parses a Kubernetes quantity between 1k and 1P.
fn bits_per_second(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len()));
    let (base, units) = match unit.ends_with('i') {
        true => (1024_f64, ["", "Ki", "Mi", "Gi", "Ti", "Pi"]),
        false => (1000_f64, ["", "k", "M", "G", "T", "P"]),
    };
    let exponent = (0..).zip(units).find(|(_, known)| *known == unit)?.0;
    let rate = number.parse::<f64>().ok()? * base.powi(exponent);
    (1e3..=1e15).contains(&rate).then_some(rate as u64)
}

/// Reads a file that may be missing.
fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    Ok(read(path)?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
}

fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    gantry_linux::file::replace(path, bytes).map_err(file("write", path))
}

fn remove(path: &Path, remove: fn(&Path) -> io::Result<()>) -> Result<()> {
    match remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(file("remove", path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_with_a_host_port_are_published() {
        let port = |host_port| api::PortMapping {
            protocol: 1,
            container_port: 53,
            host_port,
            host_ip: String::new(),
        };
        let config = api::PodConfig { port_mappings: vec![port(0), port(5353)], ..Default::default() };
        let expected = json!([{"hostPort": 5353, "containerPort": 53, "protocol": "udp", "hostIP": ""}]);
        assert_eq!(capabilities(&config).unwrap()["portMappings"], expected);
    }

    #[test]
    fn bandwidths_are_kubernetes_quantities() {
        for (text, rate) in [("10M", 10_000_000), ("1.5Ki", 1536), ("2000", 2000)] {
            assert_eq!(bits_per_second(text), Some(rate), "{text}");
        }
        for text in ["", "10m", "1", "-5M", "10Mbit", "2P", "NaN"] {
            assert_eq!(bits_per_second(text), None, "{text}");
        }
    }
}
