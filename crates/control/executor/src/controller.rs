//! Manages one task's container. Every method is idempotent, including across daemon restarts.

mod creation;
mod readiness;
mod route_ports;
mod volumes;

use crate::archive::Archives;
use crate::container::{self, LABEL_SERVICE_NAME, LABEL_TASK_ID, LABEL_TASK_NAME, SpecError};
use crate::failure::Failure;
use crate::init_containers::{self, InitContainers};
use crate::pull::Puller;
use crate::{OwnNetworks, RunLogs, cluster_volumes, find, functions, handover, hooks};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gantry_cluster::executor::{Adopted, TaskContext, TaskController, TaskError, TaskExit, async_trait};
use gantry_engine::{
    ContainerView, CreateRequest, Engine, ErrorKind, HealthStatus, RemoveOptions, WaitCondition,
};
use gantry_model::container::MountSource;
use gantry_model::container::{ContainerStatus, IpcMode, NetworkMode, PidMode, Port};
use gantry_model::error::chain;
use gantry_model::function::Function;
use gantry_model::id::ContainerId;
use gantry_model::member::HealthReport;
use gantry_model::overlay::Transport;
use gantry_model::service::{ContainerSpec, Hooks, Lifecycle, RestartCondition};
use gantry_model::task::{ClosedPorts, FirstStart, TaskCondition, TaskContainerStatus};
use gantry_router::HttpIngress;
use gantry_telemetry::span::{self, SpanContext, step};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Polling interval for open requests.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Controller for one task's container.
pub(crate) struct Controller {
    engine: Engine,
    images: Arc<Puller>,
    own_networks: OwnNetworks,
    http_ingress: Arc<HttpIngress>,
    run_logs: RunLogs,
    archives: Archives,
    context: TaskContext,
    /// Cached container ID, which avoids searching all containers.
    known: Mutex<Option<ContainerId>>,
    /// Lock held while the engine creates the container. Creation continues even if the task runner is
    /// canceled, so stopping or removing the container must first wait for this lock.
    creating: Arc<tokio::sync::Mutex<()>>,
    /// Invocation server, if the service is a function.
    calls: tokio::sync::Mutex<Option<functions::Server>>,
    /// Whether the pre-stop hooks have run. They are skipped when a failed stop is retried.
    said_goodbye: AtomicBool,
    /// Whether the container has ever run. If the container has run but no longer exists, a user must have
    /// removed the container.
    has_run: AtomicBool,
    /// Whether the container has been ready to serve.
    was_ready: AtomicBool,
    /// Whether this container was stopped because it shared another container's namespace and that other
    /// container exited.
    is_abandoned: AtomicBool,
    /// Whether this controller has assigned the volume IDs.
    is_prepared: AtomicBool,
    /// The bind mount sources that were found to be directories on a local disk.
    local_paths: Mutex<Vec<String>>,
}

/// Returns the containers whose namespaces `own` shares.
fn owners(own: &ContainerView) -> Vec<String> {
    let network = if let NetworkMode::Container(id) = &own.spec.network { Some(id) } else { None };
    let ipc = if let Some(IpcMode::Container(id)) = &own.spec.ipc { Some(id) } else { None };
    let pid = if let PidMode::Container(id) = &own.spec.pid { Some(id) } else { None };
    [network, ipc, pid].into_iter().flatten().cloned().collect()
}

/// Returns the ID of a running local container of `service`, preferring the one in the same slot.
pub(crate) fn colocated_container(engine: &Engine, service: &str, slot: u64) -> Result<String, SpecError> {
    let of_service = |view: &ContainerView| {
        let label = |key: &str| view.spec.program.labels.get(key).map(String::as_str);
        view.state.status == ContainerStatus::Running && label(LABEL_SERVICE_NAME) == Some(service)
    };
    let mut found: Vec<ContainerView> = engine.containers.list().into_iter().filter(of_service).collect();
    let slot = format!("{service}.{slot}.");
    let name = |view: &ContainerView| view.spec.program.labels.get(LABEL_TASK_NAME).cloned();
    // During an update, the old container may still be stopping.
    found.sort_by_key(|view| {
        let is_other = !name(view).is_some_and(|name| name.starts_with(&slot));
        (is_other, std::cmp::Reverse(view.created))
    });
    let first = found.first().map(|view| view.id.to_string());
    first.ok_or_else(|| SpecError::Alone(service.to_owned()))
}

impl Controller {
    pub(crate) fn new(
        engine: Engine,
        images: Arc<Puller>,
        own_networks: OwnNetworks,
        http_ingress: Arc<HttpIngress>,
        run_logs: RunLogs,
        archives: Archives,
        context: TaskContext,
    ) -> Self {
        let (known, creating, calls, said_goodbye, has_run, is_abandoned, is_prepared) = Default::default();
        Self {
            engine,
            images,
            own_networks,
            http_ingress,
            run_logs,
            archives,
            was_ready: AtomicBool::new(context.task.running_at.is_some()),
            context,
            known,
            creating,
            calls,
            said_goodbye,
            has_run,
            is_abandoned,
            is_prepared,
            local_paths: Mutex::default(),
        }
    }

    /// Runs a lifecycle step in a child span of the request that created the task.
    async fn step<T>(
        &self,
        operation: &str,
        work: impl Future<Output = Result<T, TaskError>>,
    ) -> Result<T, TaskError> {
        let task = &self.context.task;
        let cause = SpanContext::read(&task.trace).unwrap_or_else(|| SpanContext::about(task.id.as_str()));
        let name = match task.slot {
            0 => task.service_name.clone(),
            slot => format!("{}.{slot}", task.service_name),
        };
        let fields =
            [("gantry.service.name", task.service_name.as_str()), ("gantry.task.id", task.id.as_str())];
        let done =
            span::within(Some(cause), &format!("{operation} task {name}"), &fields, |_| String::new(), work)
                .await;
        gantry_task::idle::work_ended();
        done
    }

    fn spec(&self) -> Option<&ContainerSpec> {
        self.context.task.spec.container_spec.as_ref()
    }

    fn hooks(&self) -> Option<&Hooks> {
        self.spec()?.hooks.as_ref()
    }

    fn init_containers(&self) -> InitContainers<'_> {
        InitContainers { engine: &self.engine, task: &self.context.task, creating: &self.creating }
    }

    /// Waits until any container in `owners` exits. These are the containers whose namespaces this container
    /// shares.
    async fn abandoned(&self, id: &ContainerId, owners: &[String]) {
        let mut ends: FuturesUnordered<_> = owners
            .iter()
            .map(|id| async {
                if let Ok(wait) = self.engine.containers.wait(id, WaitCondition::NotRunning) {
                    let _how = wait.done().await;
                }
            })
            .collect();
        // Do not replace a container stopped by a user, because the replacement would start running.
        if ends.next().await.is_none()
            || self.engine.containers.wait_until(id.as_str(), |view| !self.stays_stopped(view)).await.is_err()
        {
            std::future::pending().await
        }
    }

    /// Stops a container after the container whose namespace it joined has exited. Returns the error to
    /// report for the task.
    async fn abandon(&self, id: &ContainerId) -> TaskError {
        self.is_abandoned.store(true, Ordering::Relaxed);
        self.stop_unneeded(id).await;
        Failure::Abandoned.into()
    }

    fn remember(&self, id: &ContainerId) {
        *self.known.lock() = Some(id.clone());
    }

    /// Returns the container's current state, if it exists.
    fn view(&self) -> Option<ContainerView> {
        let known = self.known.lock().clone();
        if let Some(id) = known {
            // The slot's next task may have taken the container over.
            let is_own = |view: &ContainerView| {
                view.spec
                    .program
                    .labels
                    .get(LABEL_TASK_ID)
                    .is_some_and(|it| it == self.context.task.id.as_str())
            };
            return self.engine.containers.get(id.as_str()).ok().filter(is_own);
        }
        let view = find(&self.engine, &self.context.task.id)?;
        self.remember(&view.id);
        Some(view)
    }

    fn needed(&self) -> Result<ContainerView, TaskError> {
        self.view().ok_or_else(|| Failure::Gone(self.context.task.id.clone()).into())
    }

    /// Returns the role that a member's health check reports, or an empty string.
    fn role<'v>(&self, view: &'v ContainerView) -> &'v str {
        let health = view.state.health.as_ref().filter(|_| self.context.task.member.is_some());
        health.and_then(|health| health.role()).unwrap_or_default()
    }

    /// Returns what else a member's latest health check reports.
    fn report(&self, view: &ContainerView) -> Option<Box<HealthReport>> {
        let health = view.state.health.as_ref().filter(|_| self.context.task.member.is_some())?;
        health.report().map(Box::new)
    }

    fn lifecycle(&self) -> Lifecycle {
        self.context.task.spec.lifecycle
    }

    /// Returns whether a user stopped the container and is allowed to start it again. In that case the task
    /// stays active, so that no replacement task takes over its addresses or data.
    fn stays_stopped(&self, view: &ContainerView) -> bool {
        let containers = &self.engine.containers;
        self.lifecycle().is_compose()
            && !view.state.alive()
            && containers.was_stopped(view.id.as_str())
            && !containers.is_disabled(view.id.as_str())
    }

    /// Returns whether the container may be initializing or migrating data, and has not been healthy yet.
    fn is_initializing(&self, view: &ContainerView) -> bool {
        let task = &self.context.task;
        // A volume without an ID is new, for example after `gantry volume bind`.
        let is_new = task.first_start.is_some() || task.volumes.iter().any(|volume| volume.id.is_empty());
        let is_named =
            |path: &str| task.spec.mounts().iter().any(|it| it.target == path && !it.source.is_empty());
        let has_anonymous = view.mounts.iter().any(|it| it.r#type == "volume" && !is_named(&it.destination));
        let has_data = has_anonymous || task.spec.writes_data();
        !self.was_ready.load(Ordering::Relaxed)
            && (task.first_start == Some(FirstStart::NewImage) || is_new && has_data)
    }

    fn condition_of(&self, view: &ContainerView) -> Option<(TaskCondition, String)> {
        if !self.lifecycle().is_compose() {
            let is_tolerated = is_unhealthy(view) && self.is_initializing(view);
            is_tolerated.then(|| (TaskCondition::Unhealthy, unhealthy(view).to_string()))
        } else if self.stays_stopped(view) {
            Some((TaskCondition::Stopped, format!("container {} was stopped by a user", view.name)))
        } else if view.state.status == ContainerStatus::Paused && !self.engine.containers.is_held(&view.id) {
            Some((TaskCondition::Paused, format!("container {} was paused by a user", view.name)))
        } else if is_unhealthy(view) {
            Some((TaskCondition::Unhealthy, unhealthy(view).to_string()))
        } else {
            let has_failed = view.state.started_at.is_none() && !view.state.error.is_empty();
            has_failed.then(|| (TaskCondition::StartFailed, view.state.error.clone()))
        }
    }

    /// Prevents users from restarting the container. A restart would be unsafe because a replacement task may
    /// take over the container's addresses and data.
    async fn disable(&self, id: &ContainerId) {
        let service = &self.context.task.service_name;
        let command = match self.lifecycle() {
            Lifecycle::Swarm => format!("gantry service update --force {service}"),
            Lifecycle::Compose | Lifecycle::OneOff | Lifecycle::Once => "gantry compose start".to_owned(),
        };
        let reason = format!(
            "the container belongs to a task of service {service}, and that task has terminated. To start \
             the service, run `{command}`"
        );
        self.engine.containers.disable(id.as_str(), reason).await;
    }

    /// Disables and stops a container that is no longer needed.
    async fn stop_unneeded(&self, id: &ContainerId) {
        self.disable(id).await;
        if let Err(error) = self.engine.containers.stop(id.as_str(), None, None).await
            && error.kind() != ErrorKind::NotModified
        {
            tracing::warn!(
                container = id.short(),
                error = error.full_message(),
                "failed to stop an unneeded container"
            );
        }
    }

    /// Stops an unhealthy container and returns the error to report for the task.
    async fn give_up(&self, view: &ContainerView) -> TaskError {
        self.stop_unneeded(&view.id).await;
        unhealthy(view).into()
    }

    /// Waits for the container to exit. An exit caused by `docker restart` does not end the wait. If the task
    /// uses the Compose lifecycle, an exit caused by `docker stop` does not end the wait either.
    async fn ended(&self, id: &ContainerId) -> Result<TaskExit, TaskError> {
        loop {
            let wait = self.engine.containers.wait(id.as_str(), WaitCondition::NotRunning)?;
            let exit = wait.done().await?;
            let is_there = self.engine.containers.restarted(id.as_str()).await.is_ok();
            let mut was_stopped = false;
            if self.lifecycle().is_compose() {
                let is_over = |view: &ContainerView| {
                    let is_stopped = self.stays_stopped(view);
                    was_stopped |= is_stopped;
                    !is_stopped
                };
                self.engine.containers.wait_until(id.as_str(), is_over).await?;
            }
            if was_stopped
                || is_there && self.view().is_some_and(|view| view.state.status == ContainerStatus::Running)
            {
                continue;
            }
            return match exit.error {
                Some(error) if !error.is_empty() => Err(Failure::Recorded(error).into()),
                _ if self.was_interrupted() => Err(Failure::MachineDown.into()),
                // A stop that the managers did not request is a failure, regardless of the exit code.
                _ if self.engine.containers.was_stopped(id.as_str()) => Err(Failure::Stopped.into()),
                _ => match self.view().as_ref().and_then(external_cause) {
                    Some(failure) => Err(failure.into()),
                    None => Ok(TaskExit { code: i64::from(exit.code) }),
                },
            };
        }
    }

    /// Returns whether the task's restart policy is to never restart.
    fn runs_once(&self) -> bool {
        let policy = self.context.task.spec.restart_policy.as_ref();
        policy.and_then(|policy| policy.condition) == Some(RestartCondition::Never)
    }

    /// Waits until the container becomes unhealthy. Never returns if the task runs only once or uses the
    /// Compose lifecycle, because such tasks are not replaced for being unhealthy.
    async fn unhealthy(&self, id: &ContainerId) -> Box<ContainerView> {
        if !self.runs_once()
            && !self.lifecycle().is_compose()
            && let Ok(view) = self.engine.containers.wait_until(id.as_str(), is_unhealthy).await
        {
            return view;
        }
        std::future::pending().await
    }

    /// Returns the service's function configuration, if it is a function.
    fn function(&self) -> Result<Option<Function>, TaskError> {
        let mut labels = self.spec().map(|spec| spec.labels.clone()).unwrap_or_default();
        labels.extend(self.context.task.service_labels.clone());
        Function::from_labels(&labels).map_err(|reason| Failure::FunctionLabels { reason }.into())
    }

    /// Starts the invocation server if the service is a function and the server is not running yet.
    async fn open(&self, view: &ContainerView) -> Result<(), TaskError> {
        let Some(function) = self.function()? else { return Ok(()) };
        let mut calls = self.calls.lock().await;
        if calls.is_none() {
            let name = &self.context.task.service_name;
            let server = functions::Server::open(&self.engine, view, name, function, self.request()?).await?;
            *calls = Some(server);
        }
        Ok(())
    }

    /// Removes the task from this node's routing mesh. This rejects new connections from nodes that do not
    /// yet know that the task is stopping.
    async fn leave_mesh(&self, view: &ContainerView) {
        let endpoints = view.network.networks.values().filter_map(|membership| membership.endpoint.as_ref());
        let addresses: Vec<IpAddr> =
            endpoints.flat_map(|endpoint| &endpoint.addresses).map(|address| address.ip.address()).collect();
        if addresses.is_empty() {
            return;
        }
        let networks = Arc::clone(&self.own_networks.networks);
        if let Ok(Err(error)) = gantry_task::spawn_blocking(move || networks.close_in_mesh(&addresses)).await
        {
            tracing::warn!(error = chain(&error), "failed to remove a stopped task from the routing mesh");
        }
    }

    /// Waits up to the grace period for the task's requests through the reverse proxy to finish. The process
    /// still gets its full grace period afterward, because an endless stream uses up all of this one.
    async fn drain(&self, view: &ContainerView) {
        let task = &self.context.task;
        // With handover, the successor shares the task's sockets or has taken over its connections.
        if task.is_in_run() || !task.spec.handover.is_empty() {
            return;
        }
        let drained = async {
            while self.view().is_some_and(|view| view.state.status == ContainerStatus::Running) {
                let (ingress, id) = (Arc::clone(&self.http_ingress), task.id.clone());
                if !gantry_task::spawn_blocking(move || ingress.has_open_requests(id)).await.unwrap_or(false)
                {
                    break;
                }
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            }
        };
        let grace = hooks::time_of(view.spec.program.stop_timeout);
        if !grace.is_zero() && tokio::time::timeout(grace, drained).await.is_err() {
            tracing::info!(task = %task.id, "stopping a task whose requests did not finish within the grace period");
        }
    }

    /// Stops accepting invocations and drains those in flight for up to the stop timeout.
    async fn close(&self, view: &ContainerView) {
        if let Some(server) = self.calls.lock().await.take() {
            server.finish(hooks::time_of(view.spec.program.stop_timeout)).await;
        }
        // Also remove invocation containers left by a crashed daemon.
        if !matches!(self.function(), Ok(None)) {
            functions::clear(&self.engine, view).await;
        }
    }

    /// Builds the create request for the task's regular container.
    fn request(&self) -> Result<CreateRequest, TaskError> {
        let company = |service: &str| colocated_container(&self.engine, service, self.context.task.slot);
        let mut request =
            container::request(&self.context, self.engine.config().api_socket.as_deref(), company)?;
        let share = &self.context.task.assigned_generic_resources;
        if !share.is_empty() {
            request.spec.reserved_devices = crate::generic_resources::devices(share, &self.engine.devices());
        }
        cluster_volumes::bind(&self.engine, &self.context.task, &mut request)?;
        handover::complete(&mut request.spec, &self.context.task);
        if self.context.task.plan_job().is_some() {
            init_containers::remove_replica_labels(&mut request.spec.program.labels);
        }
        Ok(request)
    }

    /// Prepares images, networks and volumes, and creates the container.
    async fn make(&self) -> Result<(), TaskError> {
        let spec = self.spec().ok_or_else(|| Failure::NoSpec(self.context.task.id.clone()))?;
        crate::preflight::check_volume_owners(&self.engine, &spec.mounts)?;
        let inherited = self.inherited();
        if inherited.is_none() {
            self.images.ensure_main(spec).await?;
        }
        for image in Vec::from_iter(spec.init_images()) {
            self.images.ensure_mounted(image, spec).await?;
        }
        self.own_networks.ensure(&self.context.task).await?;
        cluster_volumes::create_mount_points(&self.engine, &self.context.task).await?;
        let mut request = self.request()?;
        for mount in &request.spec.mounts {
            if let MountSource::Image { name, .. } = &mount.source {
                self.images.ensure_mounted(name, spec).await?;
            }
        }
        if self.context.task.has_archive() {
            self.archives.attach(&self.context.task.service_id, &mut request).await;
        }
        if self.function()?.is_some() {
            request = functions::host(request);
        } else if self.context.task.keeps_anonymous_volumes() {
            request.anonymous_volumes = Some(self.context.task.replica().anonymous_volumes());
        }
        debug_assert!(request.spec.program.labels.contains_key(LABEL_TASK_ID));
        match inherited {
            Some(old) => step("reconfigure container", &[], self.take_over(old, request)).await?,
            None => step("create container", &[], self.create(spec, request)).await?,
        }
        Ok(())
    }

    /// Starts the container and waits until it is ready to serve.
    async fn begin(&self) -> Result<(), TaskError> {
        let view = self.needed()?;
        if !self.is_prepared.load(Ordering::Relaxed) {
            // The agent skips `prepare` for containers that a previous daemon started.
            self.identify_volumes(&view).await?;
        }
        let task = &self.context.task;
        let is_job = task.is_job() || task.plan_job().is_some();
        if is_job && view.state.status != ContainerStatus::Created {
            // A previous daemon started the job. If it has just exited, starting it again would run it twice.
            return Ok(());
        }
        if view.state.status == ContainerStatus::Paused {
            // A previous daemon started the container, and a user or a live migration has since paused it.
            return Ok(());
        }
        if task.moved_from.is_some() && view.state.status == ContainerStatus::Running {
            // A migrated container was serving a moment ago, so do not wait a full interval for its first
            // health check.
            return self.engine.containers.resume(view.id.as_str(), None).await.map_err(TaskError::from);
        }
        if self.lifecycle().is_compose() && view.state.status == ContainerStatus::Exited {
            // A previous daemon started the container, and it has since exited or been stopped.
            self.has_run.store(true, Ordering::Relaxed);
            return self.serving(&view.id).await;
        }
        if view.state.status == ContainerStatus::Created && self.init_containers().exist() {
            Box::pin(self.init_containers().run(&view, &self.request()?)).await?;
        }
        handover::announce(&self.engine, &view).await?;
        match self.engine.containers.start(view.id.as_str()).await {
            Ok(()) => {
                let hooks = self.hooks().map_or(&[][..], |hooks| &hooks.post_start);
                hooks::after_start(&self.engine, &view.id, hooks).await?;
            }
            Err(error) if error.kind() == ErrorKind::NotModified => {}
            Err(error) => return Err(error.into()),
        }
        self.has_run.store(true, Ordering::Relaxed);
        if self.function()?.is_some() {
            return self.open(&self.needed()?).await;
        }
        if is_job {
            // Jobs receive no traffic and may have finished already.
            return Ok(());
        }
        if let Some(transfer) = &task.spec.handover.state
            && step("take over", &[], handover::supervise(&self.engine, &view, transfer)).await?
        {
            // This container now has the only copy of the state, so it must serve regardless of its health
            // check.
            return Ok(());
        }
        step("wait until it serves", &[], self.serving(&view.id)).await
    }

    /// Force-removes the container and its anonymous volumes, and releases its handover resources.
    async fn erase(&self, view: &ContainerView) -> Result<(), TaskError> {
        let options = RemoveOptions { force: true, volumes: true, link: false };
        match self.engine.containers.remove(view.id.as_str(), options).await {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => handover::release(&self.engine, view).await,
        }
        Ok(())
    }
}

pub(crate) fn is_unhealthy(view: &ContainerView) -> bool {
    // A paused container is reported as unhealthy even though its health check is not running.
    view.state.status == ContainerStatus::Running
        && view.state.health.as_ref().is_some_and(|health| health.status == HealthStatus::Unhealthy)
}

/// Builds the failure for an unhealthy container, including the last health check output.
fn unhealthy(view: &ContainerView) -> Failure {
    Failure::Unhealthy { output: last_check_output(view) }
}

/// Returns the output of a container's latest health check.
pub(crate) fn last_check_output(view: &ContainerView) -> String {
    let last = view.state.health.as_ref().and_then(|health| health.log.last());
    last.map(|check| check.output.trim().to_owned()).unwrap_or_default()
}

/// Returns the error for a container that exited unexpectedly.
fn ended(view: &ContainerView) -> TaskError {
    match (view.state.error.as_str(), view.state.exit_code) {
        ("", 0) => Failure::NeverReady.into(),
        ("", code) => external_cause(view).unwrap_or(Failure::Exit(code)).into(),
        (error, _) => Failure::Recorded(error.to_owned()).into(),
    }
}

/// Returns the failure if the container was terminated by the OOM killer or a reboot.
fn external_cause(view: &ContainerView) -> Option<Failure> {
    let (state, code) = (&view.state, view.state.exit_code);
    if let Some(reason) = state.oom_reason(view.spec.resources.memory) {
        return Some(Failure::OutOfMemory { code, reason });
    }
    // Even a clean exit during host shutdown does not mean that the work finished.
    (state.is_halted || state.is_lost && state.error.is_empty()).then_some(Failure::Rebooted(code))
}

#[async_trait]
impl TaskController for Controller {
    async fn adopt(&self) -> Adopted {
        let view = self.view();
        match view.as_ref().map(|view| view.state.status) {
            _ if view.as_ref().is_some_and(|view| self.stays_stopped(view)) => Adopted::Running,
            None | Some(ContainerStatus::Removing | ContainerStatus::Dead) => Adopted::Nothing,
            Some(ContainerStatus::Created) => Adopted::Created,
            Some(ContainerStatus::Running | ContainerStatus::Paused | ContainerStatus::Restarting) => {
                Adopted::Running
            }
            Some(ContainerStatus::Exited) => Adopted::Exited,
        }
    }

    async fn prepare(&self) -> Result<(), TaskError> {
        let prepare = async {
            self.check_volumes().await?;
            if self.view().is_none() {
                self.make().await?;
            }
            // The IDs are reported with the `Ready` state, in which a restore may hold the task.
            self.identify_volumes(&self.needed()?).await
        };
        self.step("prepare", prepare).await?;
        self.is_prepared.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn start(&self) -> Result<(), TaskError> {
        let started = self.step("start", self.begin()).await;
        if started.is_err() {
            Box::pin(self.return_name()).await;
        }
        started
    }

    async fn wait(&self) -> Result<TaskExit, TaskError> {
        // This future lives as long as the task, so keep it small: drop the view and box the large steps.
        self.has_run.store(true, Ordering::Relaxed);
        self.was_ready.store(true, Ordering::Relaxed);
        let view = Box::new(self.needed()?);
        if view.state.status == ContainerStatus::Running {
            // A previous daemon may have started the container.
            Box::pin(self.open(&view)).await?;
        }
        let (id, owners, has_check) = (view.id.clone(), owners(&view), view.spec.program.health.is_some());
        drop(view);
        // Stop the container in the branch handlers, so that `ended` does not report that as a normal exit.
        let exit = tokio::select! {
            exit = self.ended(&id) => exit,
            view = self.unhealthy(&id), if has_check => Err(Box::pin(self.give_up(&view)).await),
            () = self.abandoned(&id, &owners) => Err(Box::pin(self.abandon(&id)).await),
        };
        Box::pin(self.return_name()).await;
        match exit {
            // The container of a plan's job is removed at once, and its log with it.
            Ok(TaskExit { code }) if code != 0 && self.context.task.plan_job().is_some() => {
                let output = Box::pin(init_containers::output(&self.engine, id.as_str())).await;
                Err(Failure::JobExit { code, output }.into())
            }
            exit => exit,
        }
    }

    async fn stop(&self) -> Result<(), TaskError> {
        drop(self.creating.lock().await);
        Box::pin(self.init_containers().remove()).await?;
        let Some(view) = self.view() else { return Ok(()) };
        self.disable(&view.id).await;
        if self.engine.containers.is_held(&view.id) && view.state.status != ContainerStatus::Exited {
            // The migrated copy is running on another node, so skip the graceful shutdown. If the kill fails,
            // the stop below reports the error.
            drop(self.engine.containers.kill(view.id.as_str(), None).await);
        }
        self.leave_mesh(&view).await;
        self.drain(&view).await;
        self.close(&view).await;
        handover::withdraw(&self.engine, &view).await;
        if let Some(hooks) = self.hooks().filter(|hooks| !hooks.pre_stop.is_empty())
            && self.view().is_some_and(|view| view.state.status == ContainerStatus::Running)
            && !self.said_goodbye.swap(true, Ordering::Relaxed)
        {
            let grace = view.spec.program.stop_timeout;
            hooks::before_stop(&self.engine, &view.id, &hooks.pre_stop, grace).await;
        }
        let stopped = self.engine.containers.stop(view.id.as_str(), None, None).await;
        self.return_name().await;
        // A container that never started would keep its shared sandbox alive while the managers reassign the
        // addresses.
        let is_awaited =
            |view: &ContainerView| view.spec.shared_sandbox.is_some() && view.state.started_at.is_none();
        if let Some(view) = self.view().filter(is_awaited) {
            return self.erase(&view).await;
        }
        match stopped {
            Ok(()) => Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::NotModified | ErrorKind::NotFound) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn remove(&self) -> Result<(), TaskError> {
        self.stop().await?;
        let Some(view) = self.view() else { return Ok(()) };
        self.run_logs.keep(&self.engine, &view).await;
        self.erase(&view).await
    }

    fn was_interrupted(&self) -> bool {
        let Some(ContainerView { state, .. }) = self.view() else { return false };
        let went_down = state.is_lost || state.is_halted;
        state.lease_expired
            || match self.lifecycle() {
                Lifecycle::Swarm => went_down && self.context.task.is_in_run(),
                Lifecycle::Compose | Lifecycle::OneOff => {
                    went_down || self.is_abandoned.load(Ordering::Relaxed)
                }
                Lifecycle::Once => false,
            }
    }

    fn condition(&self) -> Option<(TaskCondition, String)> {
        match self.view() {
            Some(view) => self.condition_of(&view).or_else(|| {
                // An interrupted task does not fail, and its successor takes its container over.
                let reboot = external_cause(&view).filter(|it| matches!(it, Failure::Rebooted(_)));
                reboot.filter(|_| !self.was_interrupted()).map(|it| (TaskCondition::Rebooted, it.to_string()))
            }),
            None => {
                let removed = || (TaskCondition::Stopped, "the container was removed by a user".to_owned());
                (self.lifecycle().is_compose() && self.has_run.load(Ordering::Relaxed)).then(removed)
            }
        }
    }

    async fn next_condition(&self, known: Option<TaskCondition>) -> Option<(TaskCondition, String)> {
        let mut next = None;
        let differs = |view: &ContainerView| {
            next = self.condition_of(view);
            next.as_ref().map(|(condition, _)| *condition) != known
        };
        let id = self
            .view()
            .filter(|view| self.lifecycle().is_compose() || known.is_some() || self.is_initializing(view))
            .map(|view| view.id);
        if let Some(id) = id
            && self.engine.containers.wait_until(id.as_str(), differs).await.is_ok()
        {
            return next;
        }
        std::future::pending().await
    }

    async fn next_health(
        &self,
        role: &str,
        report: Option<&HealthReport>,
    ) -> (String, Option<Box<HealthReport>>) {
        let id = self.context.task.member.as_ref().and_then(|_| self.view()).map(|view| view.id);
        let differs =
            |view: &ContainerView| self.role(view) != role || self.report(view).as_deref() != report;
        if let Some(id) = id
            && let Ok(view) = self.engine.containers.wait_until(id.as_str(), differs).await
        {
            return (self.role(&view).to_owned(), self.report(&view));
        }
        std::future::pending().await
    }

    async fn closed_ports(&self) -> Option<Box<ClosedPorts>> {
        self.probe_routes().await
    }

    async fn next_closed_ports(&self, known: Option<&ClosedPorts>) -> Option<Box<ClosedPorts>> {
        self.watch_routes(known).await
    }

    async fn chosen_port(&self, protocol: Transport, target: u16) -> Option<u16> {
        let view = self.view()?;
        let bound = view.network.ports.get(&Port { number: target, protocol })?;
        bound.first().map(|address| address.port)
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        let view = self.view()?;
        let local_paths = self.local_paths.lock().clone();
        Some(TaskContainerStatus {
            local_paths,
            container_id: (&view.id).into(),
            pid: i64::from(view.state.pid),
            exit_code: i64::from(view.state.exit_code),
            hostname: view.spec.hostname.clone(),
            volumes: self.volumes(&view).await,
            role: self.role(&view).to_owned(),
            report: self.report(&view),
            closed_ports: None,
            output: None,
        })
    }
}
