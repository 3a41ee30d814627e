//! The lifecycle of pods and their containers.

use crate::api::{self, ContainerState, EventKind};
use crate::container::{self, Container, nanoseconds};
use crate::error::{self, Result, blocking, detached, file, unknown};
use crate::pod::{Dirs, Phase, Pod, runtime_kind};
use crate::{spec, stats};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use gantry_engine::{
    ContainerView, Containers, Engine, ErrorKind, ExecSpec, ExecStart, RemoveOptions, RuntimeKind, StdStream,
    UpdateRequest, WaitCondition,
};
use gantry_images::Store;
use gantry_model::container::StopTimeout;
use gantry_model::id::ContainerId;
use gantry_model::reference::Reference;
use gantry_plugin::cni::Cni;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::broadcast;
use tonic::Status;

/// Maximum size of each output stream of `ExecSync`. The kubelet accepts responses of up to 16 MiB.
const MAX_EXEC_OUTPUT: usize = 7 << 20;
/// How long the measured size of a writable layer is reused.
const LAYER_SIZE_LIFETIME: Duration = Duration::from_secs(10);
/// The kubelet's default for all requests.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(120);
/// How many events a client may fall behind.
const EVENT_BACKLOG: usize = 1024;

pub struct Runtime {
    pub engine: Engine,
    pub cni: Cni,
    pub events: broadcast::Sender<Arc<api::Event>>,
    images: Arc<Store>,
    dirs: Dirs,
    /// Whether every pod with its own network gets a cgroup, for which cAdvisor reports the network's
    /// counters. The cgroup is empty unless the pod has a pause container.
    serves_cadvisor: bool,
    pods: Mutex<BTreeMap<String, Arc<Pod>>>,
    /// All containers except pause containers, which have the ID of their pod.
    containers: Mutex<BTreeMap<String, Arc<Container>>>,
}

/// Looks up an ID or a unique prefix of one.
fn find<T>(all: &BTreeMap<String, Arc<T>>, id: &str) -> Option<Arc<T>> {
    let mut matches = all.range(id.to_owned()..).take_while(|(key, _)| !id.is_empty() && key.starts_with(id));
    matches.next().filter(|_| matches.next().is_none()).map(|(_, found)| Arc::clone(found))
}

/// Stopping and removing succeed if there is nothing left to do.
fn unless_done(result: gantry_engine::Result<()>) -> Result<()> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotModified) => Ok(()),
        other => other.map_err(error::engine),
    }
}

impl Runtime {
    /// Loads all pods and containers, and removes those of which a crash has left only a part.
    pub async fn open(
        engine: Engine,
        images: Arc<Store>,
        cni: Cni,
        dirs: Dirs,
        serves_cadvisor: bool,
    ) -> std::io::Result<Arc<Self>> {
        let mut pods = BTreeMap::new();
        for entry in std::fs::read_dir(&dirs.data)? {
            if let Ok(id) = ContainerId::parse(&entry?.file_name().to_string_lossy()) {
                pods.insert(id.to_string(), Arc::new(Pod::load(engine.config(), &dirs, id)?));
            }
        }
        let this = Arc::new(Self {
            engine,
            cni,
            events: broadcast::Sender::new(EVENT_BACKLOG),
            images,
            dirs,
            serves_cadvisor,
            pods: Mutex::new(pods.clone()),
            containers: Mutex::default(),
        });
        for view in this.handle().each() {
            let id = view.id.to_string();
            let Some(settings) = this.handle().pod_settings(&id) else { continue };
            if !pods.contains_key(&settings.pod) {
                if let Err(status) = this.remove_from_engine(&id).await {
                    tracing::warn!(
                        container = id,
                        error = status.message(),
                        "failed to remove a container without a pod"
                    );
                }
            } else if settings.pod != id {
                let container = Arc::new(Container::new(id.clone(), settings));
                this.containers.lock().insert(id, Arc::clone(&container));
                if view.state.alive() {
                    this.watch(&container);
                }
            }
        }
        for pod in pods.into_values() {
            if pod.config.metadata.is_none() {
                let this = Arc::clone(&this);
                gantry_task::spawn(async move { this.discard(&pod).await });
            } else if pod.is_ready() {
                this.watch_pause(&pod);
            }
        }
        Ok(this)
    }

    pub fn handle(&self) -> &Containers {
        &self.engine.pods.containers
    }

    /// Returns the pods whose creation has ended.
    pub fn pods(&self) -> Vec<Arc<Pod>> {
        self.pods.lock().values().filter(|pod| *pod.phase.lock() != Phase::Creating).cloned().collect()
    }

    pub fn pod(&self, id: &str) -> Result<Arc<Pod>> {
        find(&self.pods.lock(), id).ok_or_else(|| Status::not_found(format!("no such pod: {id}")))
    }

    /// Returns the containers that satisfy `is_wanted`, with their current state.
    pub fn containers(&self, is_wanted: impl Fn(&Container) -> bool) -> Vec<(Arc<Container>, ContainerView)> {
        let wanted: Vec<_> = self.containers.lock().values().filter(|it| is_wanted(it)).cloned().collect();
        wanted.into_iter().filter_map(|it| self.handle().get(&it.id).ok().map(|view| (it, view))).collect()
    }

    pub fn containers_of(&self, pod: &Pod) -> Vec<(Arc<Container>, ContainerView)> {
        self.containers(|container| container.pod == pod.id.as_str())
    }

    /// Returns a process in the pod's network namespace, or 0 if no container runs.
    pub fn pid_in(&self, pod: &Pod) -> i32 {
        // In a sandbox, the processes that represent the other containers are in the node's namespace.
        match self.handle().get(pod.id.as_str()) {
            Ok(pause) if pause.state.alive() => pause.state.pid,
            _ => self.containers_of(pod).iter().map(|(_, view)| view.state.pid).max().unwrap_or(0),
        }
    }

    pub fn container(&self, id: &str) -> Result<(Arc<Container>, ContainerView)> {
        let found = find(&self.containers.lock(), id);
        let found = found.ok_or_else(|| Status::not_found(format!("no such container: {id}")))?;
        let view = self.handle().get(&found.id).map_err(error::engine)?;
        Ok((found, view))
    }

    /// Returns the full ID of a running container.
    pub fn running(&self, id: &str) -> Result<String> {
        match self.container(id)? {
            (container, view) if view.state.alive() => Ok(container.id.clone()),
            _ => Err(Status::failed_precondition(format!("container {id} is not running"))),
        }
    }

    pub fn details(&self, container: &Container, view: &ContainerView) -> api::ContainerDetails {
        let repo_digest = container.repo_digest.get_or_init(|| {
            let digests = self.images.image(&view.image_id?).ok()?.repo_digests;
            let digests = digests.iter().filter_map(|name| Reference::parse(name).ok());
            let repository = Reference::parse(&view.spec.image).ok().map(|name| name.name());
            digests.min_by_key(|it| Some(it.name()) != repository).map(|it| it.to_string())
        });
        container.details(view, repo_digest.clone())
    }

    pub fn details_of(&self, pod: &Pod) -> Vec<api::ContainerDetails> {
        self.containers_of(pod).iter().map(|(container, view)| self.details(container, view)).collect()
    }

    fn publish(&self, pod: &Pod, id: &str, kind: EventKind) {
        if self.events.receiver_count() > 0 {
            let (id, created_at, containers) =
                (id.to_owned(), nanoseconds(Timestamp::now()), self.details_of(pod));
            let event = api::Event { id, kind: kind.into(), created_at, pod: Some(pod.status()), containers };
            // The last client may just have left.
            let _ = self.events.send(Arc::new(event));
        }
    }

    /// Publishes an event when a running container exits.
    fn watch(self: &Arc<Self>, container: &Arc<Container>) {
        let Ok(exit) = self.handle().wait(&container.id, WaitCondition::NotRunning) else { return };
        *container.is_watched.lock() = true;
        let (this, container) = (Arc::clone(self), Arc::clone(container));
        gantry_task::spawn(async move {
            if exit.done().await.is_ok() {
                this.publish_exit(&container);
            }
        });
    }

    /// Publishes a container's exit at most once. Removal also calls this, so its own event comes last.
    fn publish_exit(&self, container: &Container) {
        let mut is_watched = container.is_watched.lock();
        if std::mem::take(&mut *is_watched)
            && let Ok(pod) = self.pod(&container.pod)
        {
            self.publish(&pod, &container.id, EventKind::Stopped);
        }
    }

    /// A PID namespace or a sandbox cannot be joined after its first process has exited, so the kubelet must
    /// replace the pod.
    fn watch_pause(self: &Arc<Self>, pod: &Arc<Pod>) {
        if !pod.shares_pid() && !pod.has_external_runtime {
            return;
        }
        let exit = self.handle().wait(pod.id.as_str(), WaitCondition::NotRunning);
        let (this, pod) = (Arc::clone(self), Arc::clone(pod));
        gantry_task::spawn(async move {
            if let Ok(exit) = exit {
                let _ = exit.done().await;
            }
            // The next start finds the same, so the file does not have to be removed.
            if std::mem::replace(&mut *pod.phase.lock(), Phase::NotReady) != Phase::NotReady {
                this.publish(&pod, pod.id.as_str(), EventKind::Stopped);
            }
        });
    }

    pub async fn run_pod(self: Arc<Self>, request: api::RunPod) -> Result<String> {
        let request = api::RunPod { created_at: nanoseconds(Timestamp::now()), ..request };
        let pod = Arc::new(Pod::new(
            self.engine.config(),
            &self.dirs,
            Containers::new_id().map_err(error::engine)?,
            request,
        ));
        pod.check()?;
        match runtime_kind(self.engine.config(), &pod.handler) {
            None => {
                let known = Vec::from_iter(self.engine.config().runtimes.keys().cloned()).join(", ");
                return Err(Status::invalid_argument(format!(
                    "unknown runtime handler {:?} (known: {known}). Register it with --add-runtime",
                    pod.handler
                )));
            }
            Some(RuntimeKind::External) if pod.id_map().is_some() => {
                return Err(Status::invalid_argument(format!(
                    "runtime handler {:?} does not support user namespaces. Use the built-in runtime",
                    pod.handler
                )));
            }
            Some(_) => {}
        }
        {
            let mut pods = self.pods.lock();
            if let Some(other) = pods.values().find(|other| other.config.metadata == pod.config.metadata) {
                let id = &other.id;
                return Err(Status::failed_precondition(format!(
                    "pod {id} has the same name, UID and attempt"
                )));
            }
            pods.insert(pod.id.to_string(), Arc::clone(&pod));
        }
        detached(async move {
            let _operation = pod.operation.lock().await;
            if let Err(status) = self.set_up(&pod).await {
                self.discard(&pod).await;
                return Err(status);
            }
            self.watch_pause(&pod);
            self.publish(&pod, pod.id.as_str(), EventKind::Created);
            self.publish(&pod, pod.id.as_str(), EventKind::Started);
            Ok(pod.id.to_string())
        })
        .await
    }

    /// Runs a blocking method of a pod.
    async fn with(
        &self,
        pod: &Arc<Pod>,
        work: impl FnOnce(&Pod, &Cni) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (pod, cni) = (Arc::clone(pod), self.cni.clone());
        blocking(move || work(&pod, &cni)).await
    }

    async fn set_up(&self, pod: &Arc<Pod>) -> Result<()> {
        self.with(pod, Pod::set_up).await?;
        let needs_cgroup = self.serves_cadvisor && pod.has_network();
        // A systemd scope cannot be empty.
        if pod.needs_pause() || needs_cgroup && pod.slice().is_some() {
            let (spec, settings) = spec::pause(self.engine.config(), pod);
            self.handle().create_in_pod(pod.id.clone(), None, spec, settings).await.map_err(error::engine)?;
            self.handle().start(pod.id.as_str()).await.map_err(error::engine)?;
            if pod.has_own_sysctls() && self.handle().is_sandboxed(pod.id.as_str()) {
                return Err(Status::invalid_argument(format!(
                    "runtime handler {:?} runs the pod in a sandbox, which would ignore its sysctls",
                    pod.handler
                )));
            }
        } else if needs_cgroup {
            let cgroup = spec::cgroup(self.engine.config(), pod, &pod.id);
            self.handle().create_cgroup(cgroup).await.map_err(error::engine)?;
        }
        let pause =
            self.handle().get(pod.id.as_str()).ok().filter(|_| pod.needs_pause()).map(|view| view.state.pid);
        self.with(pod, move |pod, _| {
            pause.map_or(Ok(()), |pid| pod.keep_namespaces_of(pid))?;
            pod.mark_ready()
        })
        .await
    }

    /// Removes a pod that is incomplete. If that fails, the pod is listed, so that the kubelet tries again.
    async fn discard(&self, pod: &Arc<Pod>) {
        if let Err(status) = self.remove_locked(pod).await {
            tracing::warn!(pod = %pod.id, error = status.message(), "failed to remove an incomplete pod");
            if pod.config.metadata.is_some() {
                *pod.phase.lock() = Phase::NotReady;
            }
        }
    }

    pub async fn stop_pod(self: Arc<Self>, id: &str) -> Result<()> {
        let Ok(pod) = self.pod(id) else { return Ok(()) };
        detached(async move {
            let _operation = pod.operation.lock().await;
            self.stop_locked(&pod).await
        })
        .await
    }

    async fn stop_locked(&self, pod: &Arc<Pod>) -> Result<()> {
        let was_ready = pod.is_ready();
        self.with(pod, |pod, _| pod.mark_not_ready()).await?;
        // A sandbox that hangs would keep its containers from stopping.
        if self.handle().is_sandboxed(pod.id.as_str()) {
            self.remove_from_engine(pod.id.as_str()).await?;
        }
        let containers = self.containers_of(pod);
        try_join_all(containers.iter().map(|(container, _)| self.stop_container(&container.id, 0))).await?;
        self.remove_from_engine(pod.id.as_str()).await?;
        // The runtime of a sandbox that was killed leaves the cgroups of its containers.
        let others = containers.iter().filter(|_| pod.has_external_runtime).map(|(_, view)| &view.id);
        for id in Vec::from_iter(others.chain([&pod.id])) {
            self.handle()
                .remove_cgroup(spec::cgroup(self.engine.config(), pod, id))
                .await
                .map_err(error::engine)?;
        }
        self.with(pod, Pod::tear_down).await?;
        if was_ready {
            self.publish(pod, pod.id.as_str(), EventKind::Stopped);
        }
        Ok(())
    }

    pub async fn remove_pod(self: Arc<Self>, id: &str) -> Result<()> {
        let Ok(pod) = self.pod(id) else { return Ok(()) };
        detached(async move {
            let _operation = pod.operation.lock().await;
            self.remove_locked(&pod).await?;
            self.publish(&pod, pod.id.as_str(), EventKind::Deleted);
            Ok(())
        })
        .await
    }

    async fn remove_locked(&self, pod: &Arc<Pod>) -> Result<()> {
        self.stop_locked(pod).await?;
        for (container, _) in self.containers_of(pod) {
            self.remove_member(&container).await?;
        }
        self.with(pod, |pod, _| pod.forget()).await?;
        self.pods.lock().remove(pod.id.as_str());
        Ok(())
    }

    async fn remove_from_engine(&self, id: &str) -> Result<()> {
        unless_done(self.handle().remove(id, RemoveOptions { force: true, volumes: true, link: false }).await)
    }

    async fn remove_member(&self, container: &Container) -> Result<()> {
        self.remove_from_engine(&container.id).await?;
        self.publish_exit(container);
        let was_listed = self.containers.lock().remove(&container.id).is_some();
        if was_listed && let Ok(pod) = self.pod(&container.pod) {
            self.publish(&pod, &container.id, EventKind::Deleted);
        }
        Ok(())
    }

    pub fn check_ready(pod: &Pod) -> Result<()> {
        match pod.is_ready() {
            true => Ok(()),
            false => Err(Status::failed_precondition(format!("pod {} is not running", pod.id))),
        }
    }

    pub async fn create_container(self: Arc<Self>, request: api::NewContainer) -> Result<String> {
        let (pod, config) = (self.pod(&request.pod_id)?, request.config.unwrap_or_default());
        let image = config.image.as_ref().map(|it| it.image.clone()).filter(|name| !name.is_empty());
        if image.is_none() || config.metadata.as_ref().is_none_or(|it| it.name.is_empty()) {
            return Err(Status::invalid_argument("invalid container: it needs a name and an image"));
        }
        detached(async move {
            let _operation = pod.operation.lock().await;
            Self::check_ready(&pod)?;
            let siblings = self.containers_of(&pod);
            if let Some((other, _)) =
                siblings.iter().find(|(other, _)| other.config.metadata == config.metadata)
            {
                let id = &other.id;
                return Err(Status::failed_precondition(format!(
                    "container {id} has the same name and attempt"
                )));
            }
            let id = Containers::new_id().map_err(error::engine)?;
            let (spec, mut settings) = spec::container(self.engine.config(), &pod, &id, &config)?;
            if let gantry_model::container::PidMode::Container(target) = &spec.pid
                && !siblings.iter().any(|(other, _)| other.id == *target)
            {
                return Err(Status::invalid_argument(format!(
                    "the target container {target} is not in the pod"
                )));
            }
            settings.data = Container::encode(&config);
            if let Some(dir) = settings.log_path.as_deref().and_then(|path| path.parent()) {
                std::fs::create_dir_all(dir).map_err(file("create the log directory", dir))?;
            }
            self.handle().create_in_pod(id.clone(), image, spec, settings).await.map_err(error::engine)?;
            let id = id.to_string();
            let settings = self.handle().pod_settings(&id).unwrap_or_default();
            self.containers.lock().insert(id.clone(), Arc::new(Container::new(id.clone(), settings)));
            self.publish(&pod, &id, EventKind::Created);
            Ok(id)
        })
        .await
    }

    pub async fn start_container(self: Arc<Self>, id: &str) -> Result<()> {
        let (container, _) = self.container(id)?;
        let pod = self.pod(&container.pod)?;
        detached(async move {
            let (_operation, id) = (pod.operation.lock().await, &container.id);
            Self::check_ready(&pod)?;
            if container::state(&self.container(id)?.1.state) != ContainerState::Created {
                return Err(Status::failed_precondition(format!("container {id} was already started")));
            }
            let started = self.handle().start(id).await;
            if started.is_ok() {
                self.publish(&pod, id, EventKind::Started);
            }
            self.watch(&container);
            started.map_err(|error| Status::unknown(error::shortened(&error.full_message())))
        })
        .await
    }

    /// Sends the stop signal, and SIGKILL after `timeout` seconds.
    pub async fn stop_container(&self, id: &str, timeout: i64) -> Result<()> {
        let Ok((container, _)) = self.container(id) else { return Ok(()) };
        let (signal, timeout) =
            ((timeout <= 0).then_some("SIGKILL"), StopTimeout::from_seconds(timeout.max(0)));
        unless_done(self.handle().stop(&container.id, signal, Some(timeout)).await)
    }

    pub async fn remove_container(self: Arc<Self>, id: &str) -> Result<()> {
        let Ok((container, _)) = self.container(id) else { return Ok(()) };
        detached(async move { self.remove_member(&container).await }).await
    }

    pub async fn resize(self: Arc<Self>, request: api::Resize) -> Result<()> {
        let (container, _) = self.container(&request.id)?;
        let update = UpdateRequest {
            resources: spec::resources(&request.linux.unwrap_or_default()),
            ..Default::default()
        };
        detached(
            async move { self.handle().update(&container.id, update).await.map(drop).map_err(error::engine) },
        )
        .await
    }

    /// Saves a running container in an archive. A timeout of 0 means [`CHECKPOINT_TIMEOUT`].
    pub async fn checkpoint(&self, request: api::Checkpoint) -> Result<()> {
        let id = self.running(&request.id)?;
        if !request.location.starts_with('/') {
            return Err(Status::invalid_argument("the location of a checkpoint must be an absolute path"));
        }
        let timeout = u32::try_from(request.timeout).ok().filter(|it| *it > 0);
        let timeout = timeout.map_or(CHECKPOINT_TIMEOUT, |seconds| Duration::from_secs(seconds.into()));
        self.handle().checkpoint(&id, request.location.into(), timeout).await.map_err(error::engine)
    }

    /// Runs a command and collects its output. A timeout of 0 means none.
    pub async fn exec_sync(self: Arc<Self>, request: api::Probe) -> Result<api::ProbeOutput> {
        let id = self.running(&request.id)?;
        let spec = ExecSpec {
            cmd: request.command,
            attach_stdout: true,
            attach_stderr: true,
            ..ExecSpec::default()
        };
        let timeout = u64::try_from(request.timeout)
            .ok()
            .filter(|it| *it > 0)
            .map_or(Duration::MAX, Duration::from_secs);
        // With any other code, the kubelet would not count the probe as failed.
        let timed_out =
            move || Status::deadline_exceeded(format!("the command timed out after {} s", timeout.as_secs()));
        let run = detached(async move {
            let begun = Instant::now();
            let processes = &self.engine.pods.processes;
            let exec = processes.create(&id, spec).await.map_err(error::engine)?;
            let attachment = processes.start(&exec, ExecStart::Attached { console_size: None }).await;
            let mut frames = attachment.map_err(error::engine)?.map(|it| it.output);
            let collect = async {
                let mut output = api::ProbeOutput::default();
                while let Some(frames) = &mut frames
                    && let Some(frame) = frames.next().await
                {
                    let frame = frame.map_err(unknown)?;
                    let kept = if frame.stream == StdStream::Stdout {
                        &mut output.stdout
                    } else {
                        &mut output.stderr
                    };
                    kept.extend_from_slice(
                        &frame.bytes[..frame.bytes.len().min(MAX_EXEC_OUTPUT - kept.len())],
                    );
                }
                output.exit_code = processes.wait(&exec).await.map_err(error::engine)?;
                Result::Ok(output)
            };
            tokio::time::timeout(timeout.saturating_sub(begun.elapsed()), collect).await.unwrap_or_else(
                |_| {
                    processes.kill(&exec);
                    Err(timed_out())
                },
            )
        });
        // Even starting the command can hang, in a sandbox that does. It is killed once it has started.
        tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| Err(timed_out()))
    }

    pub async fn container_usage(
        &self,
        container: &Arc<Container>,
        view: &ContainerView,
    ) -> api::ContainerUsage {
        let config = &container.config;
        let used =
            self.handle().stats(&container.id).await.ok().filter(|it| it.read != Timestamp::UNIX_EPOCH);
        api::ContainerUsage {
            attributes: Some(api::ContainerAttributes {
                id: container.id.clone(),
                metadata: config.metadata.clone(),
                labels: config.labels.clone(),
                annotations: config.annotations.clone(),
            }),
            cpu: used.as_ref().map(stats::cpu),
            memory: used.as_ref().map(|used| stats::memory(used, view.spec.resources.memory > 0)),
            writable_layer: Some(stats::filesystem(self.images.dir(), self.layer_size(container, view))),
        }
    }

    /// Returns the last known size, and measures it again in the background, because walking a large layer
    /// would delay the statistics of the whole node.
    fn layer_size(&self, container: &Arc<Container>, view: &ContainerView) -> u64 {
        let mut known = container.layer_size.lock();
        if known.due.take_if(|due| *due <= Instant::now()).is_some() {
            let (handle, container, is_final) =
                (self.handle().clone(), Arc::clone(container), view.state.finished_at.is_some());
            gantry_task::spawn(async move {
                let size = handle.size(&container.id).await;
                let mut known = container.layer_size.lock();
                known.bytes = size.map_or(known.bytes, |size| size.rw.unsigned_abs());
                known.due = (!is_final).then(|| Instant::now() + LAYER_SIZE_LIFETIME);
            });
        }
        known.bytes
    }

    pub async fn pod_usage(&self, pod: &Pod) -> Result<api::PodUsage> {
        let members = self.containers_of(pod);
        let mut linux = api::LinuxPodUsage::default();
        for (container, view) in &members {
            linux.containers.push(self.container_usage(container, view).await);
        }
        if let Some(cgroup) = pod.cgroup() {
            let pid = self.pid_in(pod);
            let used = self.handle().pod_stats(cgroup, pid).await.map_err(error::engine)?;
            (linux.cpu, linux.memory) = (Some(stats::cpu(&used)), Some(stats::memory(&used, false)));
            (linux.network, linux.process) = (Some(stats::network(&used)), Some(stats::processes(&used)));
        }
        let api::PodSummary { id, metadata, labels, annotations, .. } = pod.summary();
        Ok(api::PodUsage {
            attributes: Some(api::PodAttributes { id, metadata, labels, annotations }),
            linux: Some(linux),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unique_prefix_finds_an_object() {
        let all = BTreeMap::from(["ab1", "ab2", "c"].map(|id| (id.to_owned(), Arc::new(id))));
        let found = ["ab1", "c", "ab", "", "b"].map(|id| find(&all, id).map(|it| *it));
        assert_eq!(found, [Some("ab1"), Some("c"), None, None, None]);
    }
}
