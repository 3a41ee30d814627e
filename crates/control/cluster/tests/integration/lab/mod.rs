//! Test harness that runs multi-node clusters in one process, using loopback addresses and a fake executor.

#![allow(dead_code)]

#[path = "../../../../../../acceptance/src/etcd.rs"]
pub mod etcd;

use etcd::Etcd;
use futures_util::StreamExt;
use gantry_cluster::{
    Adopted, Cluster, ClusterConfig, Error, Executor, InitRequest, JoinRequest, LogChunk, LogOptions,
    LogSource, LogStream, StoreSpec, TaskContext, TaskController, TaskError, TaskExit, Timing, async_trait,
};
use gantry_model::id::{NodeId, ReportedContainerId, TaskId};
use gantry_model::node::{Connectivity, NodeDescription, NodePlatform, NodeResources, NodeRole, PathProblem};
use gantry_model::overlay::OverlayState;
use gantry_model::service::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec};
use gantry_model::task::{Task, TaskContainerStatus, TaskState};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::sync::watch;

/// A simulated container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FakeContainer {
    Created,
    Running,
    Exited(i64),
}

/// The containers of one node. They outlive the daemon, so the lab keeps them.
#[derive(Default)]
pub struct Containers {
    pub all: Mutex<BTreeMap<TaskId, watch::Sender<FakeContainer>>>,
    pub starts: Mutex<Vec<TaskId>>,
    pub overlays: Mutex<Vec<OverlayState>>,
    pub path_problems: Mutex<Vec<PathProblem>>,
    pub silent: Mutex<Vec<NodeId>>,
    pub output: watch::Sender<BTreeMap<TaskId, Vec<LogChunk>>>,
}

impl Containers {
    /// Simulates a container's process exiting with `code`.
    pub fn exit(&self, task: &TaskId, code: i64) {
        if let Some(state) = self.all.lock().unwrap().get(task) {
            state.send_replace(FakeContainer::Exited(code));
        }
    }

    /// Writes a line to a container's log.
    pub fn say(&self, task: &TaskId, line: &str) {
        let data = format!("{line}\n").into();
        let chunk = LogChunk { time: jiff::Timestamp::now(), source: LogSource::Stdout, data };
        self.output.send_modify(|output| output.entry(task.clone()).or_default().push(chunk));
    }

    pub fn running(&self) -> Vec<TaskId> {
        let all = self.all.lock().unwrap();
        all.iter()
            .filter(|(_, state)| *state.borrow() == FakeContainer::Running)
            .map(|(task, _)| task.clone())
            .collect()
    }

    pub fn starts(&self) -> usize {
        self.starts.lock().unwrap().len()
    }
}

/// Simulates tasks. The image name controls the result: `reject` fails to prepare, and `exit:N` exits
/// immediately.
pub struct FakeExecutor {
    hostname: String,
    containers: Arc<Containers>,
}

#[async_trait]
impl Executor for FakeExecutor {
    async fn describe(&self) -> NodeDescription {
        NodeDescription {
            hostname: self.hostname.clone(),
            platform: NodePlatform { architecture: "x86_64".into(), os: "linux".into() },
            resources: NodeResources {
                nano_cpus: 4_000_000_000,
                memory_bytes: 8 << 30,
                ..NodeResources::default()
            },
            ..NodeDescription::default()
        }
    }

    async fn learn_overlay(&self, overlay: OverlayState) {
        self.containers.overlays.lock().unwrap().push(overlay);
    }

    async fn follow_overlay(&self) -> Result<(), TaskError> {
        Ok(())
    }

    async fn learn_networks(&self, _: &[gantry_model::network::Network]) {}

    fn controller(&self, task: TaskContext) -> Arc<dyn TaskController> {
        Arc::new(FakeController { context: task, containers: self.containers.clone() })
    }

    async fn retain(&self, tasks: &[TaskId]) {
        self.containers.all.lock().unwrap().retain(|task, _| tasks.contains(task));
    }

    async fn logs(&self, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError> {
        if !self.containers.output.borrow().contains_key(&task.id) {
            self.containers.say(&task.id, &format!("hello from {} on {}", task.id, self.hostname));
        }
        let (task, follow, since) = (task.id.clone(), options.follow, options.since);
        let start = (self.containers.output.subscribe(), 0);
        let all = futures_util::stream::unfold(start, move |(mut output, at)| {
            let task = task.clone();
            async move {
                loop {
                    let next = output.borrow_and_update().get(&task).and_then(|lines| lines.get(at)).cloned();
                    match next {
                        Some(chunk) => return Some((Ok(chunk), (output, at + 1))),
                        None if follow => output.changed().await.ok()?,
                        None => return None,
                    }
                }
            }
        });
        let is_asked = move |chunk: &Result<LogChunk, TaskError>| {
            std::future::ready(
                chunk.as_ref().is_ok_and(|chunk| since.is_none_or(|since| chunk.time >= since)),
            )
        };
        Ok(Box::pin(all.filter(is_asked)))
    }

    fn connectivity(&self) -> Connectivity {
        let problems = self.containers.path_problems.lock().unwrap().clone();
        Connectivity { problems, ..Connectivity::default() }
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        self.containers.silent.lock().unwrap().clone()
    }
}

struct FakeController {
    context: TaskContext,
    containers: Arc<Containers>,
}

impl FakeController {
    fn image(&self) -> String {
        self.context.task.spec.container_spec.as_ref().map(|c| c.image.clone()).unwrap_or_default()
    }

    fn state(&self) -> Option<watch::Receiver<FakeContainer>> {
        self.containers.all.lock().unwrap().get(&self.context.task.id).map(watch::Sender::subscribe)
    }
}

#[async_trait]
impl TaskController for FakeController {
    async fn adopt(&self) -> Adopted {
        match self.state().map(|state| *state.borrow()) {
            None => Adopted::Nothing,
            Some(FakeContainer::Created) => Adopted::Created,
            Some(FakeContainer::Running) => Adopted::Running,
            Some(FakeContainer::Exited(_)) => Adopted::Exited,
        }
    }

    async fn prepare(&self) -> Result<(), TaskError> {
        if self.image().starts_with("reject") {
            return Err(std::io::Error::other(format!("No such image: {}", self.image())).into());
        }
        let mut all = self.containers.all.lock().unwrap();
        all.entry(self.context.task.id.clone()).or_insert_with(|| watch::Sender::new(FakeContainer::Created));
        Ok(())
    }

    async fn start(&self) -> Result<(), TaskError> {
        let all = self.containers.all.lock().unwrap();
        let state = all.get(&self.context.task.id).ok_or_else(|| std::io::Error::other("no container"))?;
        if *state.borrow() == FakeContainer::Created {
            self.containers.starts.lock().unwrap().push(self.context.task.id.clone());
            let image = self.image();
            let exit = image.strip_prefix("exit:").and_then(|code| code.parse().ok());
            state.send_replace(exit.map_or(FakeContainer::Running, FakeContainer::Exited));
        }
        Ok(())
    }

    async fn wait(&self) -> Result<TaskExit, TaskError> {
        let mut state = self.state().ok_or_else(|| std::io::Error::other("the container was removed"))?;
        let ended = state.wait_for(|state| matches!(state, FakeContainer::Exited(_))).await;
        match ended.as_deref() {
            Ok(FakeContainer::Exited(code)) => Ok(TaskExit { code: *code }),
            _ => Err(std::io::Error::other("the container was removed").into()),
        }
    }

    async fn stop(&self) -> Result<(), TaskError> {
        self.containers.exit(&self.context.task.id, 143);
        Ok(())
    }

    async fn remove(&self) -> Result<(), TaskError> {
        self.containers.all.lock().unwrap().remove(&self.context.task.id);
        Ok(())
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        let state = *self.state()?.borrow();
        let exit_code = if let FakeContainer::Exited(code) = state { code } else { 0 };
        let container_id = ReportedContainerId::parse(&format!("c-{}", self.context.task.id)).expect("an id");
        Some(TaskContainerStatus { container_id, pid: 1, exit_code, ..TaskContainerStatus::default() })
    }
}

/// Returns a unique loopback address, so that no outgoing connection takes a server's port during a restart.
fn own_ip() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let (pid, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.{}.{}", 100 + (pid >> 8) % 50 * 2 + u32::from(number / 250), pid & 255, 1 + number % 250)
}

/// Runs blocking `work` without stalling the nodes.
pub fn wait_for<T>(work: impl FnOnce() -> T) -> T {
    tokio::task::block_in_place(work)
}

/// Starts an etcd cluster with the given flags.
pub fn new_etcd(flags: &[&str]) -> Arc<Etcd> {
    Arc::new(wait_for(|| Etcd::start(&own_ip(), flags)))
}

/// Returns the store spec for `etcd`.
pub fn spec_of(etcd: &Etcd) -> StoreSpec {
    let [ca_cert, cert, key] = ["ca.pem", "gantry.pem", "gantry.key"]
        .map(|name| std::fs::read_to_string(etcd.file(name)).expect("PEM"));
    StoreSpec { url: etcd.url(), ca_cert, cert, key, ..StoreSpec::default() }
}

/// The store backend under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    Raft,
    Etcd,
}

/// A test node. Its directory, address and containers survive daemon restarts.
pub struct Machine {
    pub name: String,
    pub dir: TempDir,
    pub addr: String,
    pub timing: Timing,
    pub containers: Arc<Containers>,
    pub cluster: Cluster,
    /// The etcd cluster started by `bootstrap`, if any.
    pub etcd: OnceLock<Arc<Etcd>>,
}

/// Shuts down first, so that no task writes to the directory while it is being removed.
impl Drop for Machine {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            tokio::task::block_in_place(|| runtime.block_on(self.cluster.shutdown()));
        }
    }
}

impl Machine {
    /// Creates a node outside any cluster.
    pub async fn new(name: &str) -> Self {
        Self::with(name, Timing::fast()).await
    }

    /// Creates a node with custom timing.
    pub async fn with(name: &str, timing: Timing) -> Self {
        let ip = own_ip();
        let port =
            TcpListener::bind((ip.as_str(), 0)).expect("a free port").local_addr().expect("address").port();
        Self::at(name, timing, format!("{ip}:{port}")).await
    }

    /// Creates a node that listens on `addr`.
    pub async fn at(name: &str, timing: Timing, addr: String) -> Self {
        let dir = tempfile::Builder::new().prefix("gty-cluster-").tempdir().expect("folder");
        let containers = Arc::new(Containers::default());
        let cluster = open(name, dir.path().into(), &timing, &containers).await;
        Self { name: name.into(), dir, addr, timing, containers, cluster, etcd: OnceLock::new() }
    }

    /// Creates a cluster with one node.
    pub async fn init(name: &str, store: Store) -> Self {
        let machine = Self::new(name).await;
        machine.bootstrap(store).await;
        machine
    }

    /// Creates a cluster with this node. With [`Store::Etcd`] it starts its own etcd.
    pub async fn bootstrap(&self, store: Store) {
        let etcd = (store == Store::Etcd).then(|| self.etcd.get_or_init(|| new_etcd(&[])));
        self.bootstrap_on(etcd.map(|etcd| spec_of(etcd)).unwrap_or_default()).await.expect("init");
    }

    /// Initializes a cluster on this node using `store`.
    pub async fn bootstrap_on(&self, store: StoreSpec) -> Result<NodeId, Error> {
        let (listen_addr, advertise_addr) = (self.addr.clone(), self.addr.clone());
        self.cluster.init(InitRequest { listen_addr, advertise_addr, store, ..InitRequest::default() }).await
    }

    /// Lists the node's store files and directories.
    pub fn stores(&self) -> Vec<String> {
        let names = std::fs::read_dir(self.dir.path()).expect("its folder").flatten();
        let names = names.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| name.starts_with("raft") || name.starts_with("store")).collect()
    }

    /// Joins the cluster of a manager.
    pub async fn join(&self, manager: &Machine, token: &str) -> Result<(), Error> {
        let request = JoinRequest {
            remote_addrs: vec![manager.addr.clone()],
            token: token.into(),
            listen_addr: self.addr.clone(),
            advertise_addr: self.addr.clone(),
            ..JoinRequest::default()
        };
        self.cluster.join(request).await
    }

    /// Creates a node and joins it to the cluster as a manager.
    pub async fn manager(name: &str, of: &Machine) -> Self {
        let machine = Self::with(name, of.timing.clone()).await;
        let token = of.cluster.swarm().await.expect("swarm").join_tokens.manager;
        machine.join(of, &token).await.expect("join as manager");
        machine
    }

    /// Creates a node and joins it to the cluster as a worker.
    pub async fn worker(name: &str, of: &Machine) -> Self {
        let machine = Self::with(name, of.timing.clone()).await;
        let token = of.cluster.swarm().await.expect("swarm").join_tokens.worker;
        machine.join(of, &token).await.expect("join as worker");
        machine
    }

    /// Stops the daemon. The containers keep running.
    pub async fn stop(&self) {
        self.cluster.shutdown().await;
    }

    /// Starts the daemon again.
    pub async fn start(&mut self) {
        self.cluster = open(&self.name, self.dir.path().into(), &self.timing, &self.containers).await;
    }

    pub fn id(&self) -> gantry_model::id::NodeId {
        self.cluster.info().node_id
    }

    /// Returns the service's tasks that are in `state`.
    pub async fn tasks(&self, service: &str, state: TaskState) -> Vec<Task> {
        let Ok(service) = self.cluster.service(service).await else { return Vec::new() };
        let tasks = self.cluster.tasks().await.unwrap_or_default();
        tasks.into_iter().filter(|task| task.service_id == service.id && task.status.state == state).collect()
    }

    /// Waits until `count` of the service's tasks are running.
    pub async fn wait_running(&self, service: &str, count: usize) -> Vec<Task> {
        let what = format!("{count} tasks of {service} run");
        until(&what, Duration::from_secs(20), || async {
            let tasks = self.tasks(service, TaskState::Running).await;
            tasks.iter().filter(|task| task.desired_state == TaskState::Running).count() == count
        })
        .await;
        self.tasks(service, TaskState::Running).await
    }
}

async fn open(name: &str, state_dir: PathBuf, timing: &Timing, containers: &Arc<Containers>) -> Cluster {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
    let executor = Arc::new(FakeExecutor { hostname: name.into(), containers: containers.clone() });
    Cluster::open(ClusterConfig {
        state_dir,
        executor,
        timing: timing.clone(),
        controllers: Default::default(),
    })
    .await
    .expect("open")
}

/// Polls `condition` until it holds, and panics with `what` on timeout.
pub async fn until<F, Fut>(what: &str, limit: Duration, condition: F)
where
    F: Fn() -> Fut,
    Fut: Future<Output = bool>,
{
    let deadline = Instant::now() + limit;
    while !condition().await {
        assert!(Instant::now() < deadline, "not within {limit:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Long enough for anything on a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts three managers, with the first as leader.
pub async fn three(store: Store) -> (Machine, Machine, Machine) {
    let one = Machine::init("one", store).await;
    let two = Machine::manager("two", &one).await;
    let three = Machine::manager("three", &one).await;
    (one, two, three)
}

/// Returns the leader as seen by `machine`.
pub async fn leader_seen_by(machine: &Machine) -> Option<gantry_model::id::NodeId> {
    let nodes = machine.cluster.nodes().await.ok()?;
    nodes
        .into_iter()
        .find(|node| node.manager_status.as_ref().is_some_and(|status| status.leader))
        .map(|node| node.id)
}

/// Promotes or demotes a node.
pub async fn set_role(by: &Machine, node: &Machine, role: NodeRole) -> Result<(), gantry_cluster::Error> {
    let mut retries = 0..5;
    loop {
        let object = by.cluster.node(node.id().as_str()).await?;
        let mut spec = object.spec.clone();
        spec.role = role;
        match by.cluster.update_node(node.id().as_str(), object.version, spec).await {
            // The leader may still be carrying out an earlier change of the role.
            Err(error)
                if error.kind == gantry_cluster::ErrorKind::OutOfSequence && retries.next().is_some() => {}
            updated => return updated,
        }
    }
}

/// Builds a replicated service spec.
pub fn service(name: &str, image: &str, replicas: u64) -> ServiceSpec {
    ServiceSpec {
        name: name.into(),
        task_template: TaskSpec {
            container_spec: Some(ContainerSpec { image: image.into(), ..ContainerSpec::default() }),
            ..TaskSpec::default()
        },
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    }
}
