//! Starts a container's process by setting up the network, files, mounts, OCI configuration and monitor, in
//! that order. A failure rolls back the earlier steps.
//!
//! A crash during startup is recoverable. The monitor deletes a created container that never receives the
//! start command, and a restarted engine reads the PID and exit status from the run directory.

use super::Containers;
use super::network::Network;
use super::userns::UserNs;
use crate::cdi::Devices;
use crate::container::Container;
use crate::context::blocking;
use crate::devices;
use crate::dirs::remove_small;
use crate::error::{Error, Result, io};
use crate::monitor::{self, NamedSocket, SpawnedMonitor};
use crate::record::{LogChoice, Record};
use crate::run::{self, LaunchedRun};
use crate::spec::{self, Environment};
use futures_util::future::BoxFuture;
use gantry_model::container::IpcMode;
use gantry_runtime::monitor::{
    Failure, LogConfig, MonitorConfig, MonitorKind, Overlay, QueueConfig, Report, RuntimeChoice,
};
use gantry_runtime::oci;
use jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Namespaces created before the process starts.
struct Namespaces {
    network: Network,
    users: Option<UserNs>,
}

/// Everything needed to start a container once the monitor's input files have been written.
struct PreparedLaunch {
    dir: PathBuf,
    monitor: MonitorConfig,
    /// Owns the file descriptors that the mount source paths refer to. Must not be dropped until the mounts
    /// are set up.
    around: Environment,
    /// Keeps the user namespace alive until the process has joined it.
    _users: Option<UserNs>,
}

impl Containers {
    /// Starts a stopped container's process. The caller must hold the operation lock.
    pub(super) fn launch<'a>(&'a self, container: &'a Arc<Container>) -> BoxFuture<'a, Result<LaunchedRun>> {
        Box::pin(async move {
            self.restore_dirs(&container.record())?;
            // Connecting to the log endpoint may be slow, so do it before taking a start slot.
            let queue = self.processes.begin_forwarding(container).await?;
            self.context.starts.take(self.launch_now(container, queue)).await
        })
    }

    async fn launch_now(
        &self,
        container: &Arc<Container>,
        queue: Option<QueueConfig>,
    ) -> Result<LaunchedRun> {
        let launched = match self.begin(container).await {
            Ok((namespaces, spawned)) => self.launch_in(container, namespaces, spawned, queue).await,
            Err(error) => Err(error),
        };
        if launched.is_err() {
            self.after_run(container).await;
            // The exit status of a failed start must not be mistaken for a container exit.
            if let Err(error) = remove_small(&self.context.run_dir(&container.id)) {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to remove run directory"
                );
            }
        }
        launched
    }

    /// Releases a container's network, volume mounts, image mounts and shared memory after its process exits.
    pub(super) async fn after_run(&self, container: &Arc<Container>) {
        self.context.claims.release(&container.id);
        self.processes.forwarders.end(container.id.as_str());
        self.end_network(container).await;
        let has_mounts = {
            let record = container.record();
            !record.mounts.is_empty() || record.spec.ipc == Some(IpcMode::Shareable)
        };
        if !has_mounts {
            return;
        }
        let (this, ended) = (self.clone(), Arc::clone(container));
        let done = blocking("unmounting", move || {
            this.release_mounts(&ended);
            Ok(())
        });
        // Fails only during daemon shutdown. The mounts are found again on the next start.
        let _ = done.await;
    }

    async fn begin(&self, container: &Arc<Container>) -> Result<(Namespaces, SpawnedMonitor)> {
        let spec = container.record().spec.clone();
        // Since the container was created, the others may have changed their team or been replaced.
        if !container.record().is_transient() {
            self.check_joined(&spec, spec.namespace_owners())?;
        }
        if let Some(shared_sandbox) = &spec.shared_sandbox {
            // The monitor inherits the sockets, so the network must be set up first.
            self.check_users(&spec)?;
            let network = self.begin_network(container, None).await?;
            let sockets = self.sockets_of(container, shared_sandbox, network.netns.clone()).await?;
            let spawned = self.begin_monitor(container, sockets).await?;
            return Ok((Namespaces { network, users: None }, spawned));
        }
        let of_pod = UserNs::of_pod(&container.record())?;
        let is_shifted = self.is_shifted(&container.record().spec);
        if !is_shifted {
            let (network, spawned) =
                tokio::join!(self.begin_network(container, None), self.begin_monitor(container, Vec::new()));
            return Ok((Namespaces { network: network?, users: of_pod }, spawned?));
        }
        // The ID range claim is stored in the monitor's directory, so create that first.
        let spawned = self.begin_monitor(container, Vec::new()).await?;
        self.choose_ids(container).await?;
        let (this, record) = (self.clone(), container.record().clone());
        let users = blocking("creating a user namespace", move || this.begin_users(&record)).await?;
        let network = self.begin_network(container, Some(users.path())).await?;
        Ok((Namespaces { network, users: Some(users) }, spawned))
    }

    /// Spawns the container's monitor process in a new run directory. The monitor is spawned early, so that
    /// it can initialize while the engine finishes setting up the container.
    async fn begin_monitor(
        &self,
        container: &Arc<Container>,
        sockets: Vec<NamedSocket>,
    ) -> Result<SpawnedMonitor> {
        let (this, subject) = (self.clone(), Arc::clone(container));
        let begin = move || {
            let dir = this.fresh_run_dir(&subject)?;
            monitor::spawn_with(&this.context.monitor_program, subject.id.as_str(), &dir, &sockets)
        };
        blocking("starting a monitor", begin).await
    }

    async fn launch_in(
        &self,
        container: &Arc<Container>,
        namespaces: Namespaces,
        mut spawned: SpawnedMonitor,
        queue: Option<QueueConfig>,
    ) -> Result<LaunchedRun> {
        let (this, subject) = (self.clone(), Arc::clone(container));
        let prepared =
            blocking("preparing to start a container", move || this.prepare(&subject, namespaces)).await?;
        let PreparedLaunch { dir, monitor, around, _users } = prepared;
        spawned.configure(&MonitorConfig { queue, ..monitor }).await?;
        let pid = match spawned.report().await? {
            Report::Created { pid } => pid,
            Report::Failed(failure) => return Err(start_error(explain_init(failure, &around))),
            other @ Report::Started { .. } => return Err(unexpected(container, &other)),
        };
        self.send_start(container, spawned, dir, pid).await.map_err(|error| match error {
            Error::Start(failure) => Error::Start(explain_init(failure, &around)),
            other => other,
        })
    }

    /// Writes all files that the monitor reads. Blocking.
    fn prepare(&self, container: &Container, namespaces: Namespaces) -> Result<PreparedLaunch> {
        let Namespaces { network, users } = namespaces;
        let dir = self.context.run_dir(&container.id);
        let record = container.record().clone();
        let mut around = self.prepare_environment(container, &record, &network)?;
        if let Some(users) = users.as_ref().filter(|_| record.spec.security.privileged) {
            around.devices = devices::for_user_namespace(&record.spec, &users.shift)?;
        }
        if !container.is_in_pod
            && let Err(error) = crate::cadvisor::write_mount_id(&self.context.config.data_dir, &container.id)
        {
            tracing::warn!(container = container.id.short(), %error, "failed to write mount-id for cAdvisor");
        }
        let mut spec = spec::build(&record, &around)?;
        self.give_devices(&record, &dir, &mut spec)?;
        self.confine(container, &record, &around, &mut spec)?;
        match &users {
            Some(users) => self.shift(&record, &around, users, &mut spec)?,
            None => spec::userns::fit_to_own(&mut spec),
        }
        if matches!(self.context.runtime_choice(&record.spec.runtime)?, RuntimeChoice::External { .. }) {
            let table = std::fs::read("/proc/self/mountinfo").map_err(io("read", "/proc/self/mountinfo"))?;
            spec::mounts::avoid_rro(&mut spec.mounts, &String::from_utf8_lossy(&table));
        }
        let config = serde_json::to_vec(&spec).map_err(|source| Error::Document {
            operation: format!("write the OCI configuration of {}", container.id.short()),
            source,
        })?;
        let path = dir.join("config.json");
        std::fs::write(&path, config).map_err(io("write", &path))?;
        let mut monitor = self.monitor_config(&record, &dir)?;
        self.prepare_arrival(&record, &mut monitor)?;
        if record.spec.auto_remove && record.has_run {
            forget_volatile(&record.rootfs.work)?;
        }
        Ok(PreparedLaunch { dir, monitor, around, _users: users })
    }

    /// Claims the requested CDI devices and adds them to the OCI spec.
    fn give_devices(&self, record: &Record, dir: &Path, spec: &mut oci::Spec) -> Result<()> {
        let (requests, reserved) = (&record.spec.resources.device_requests, &record.spec.reserved_devices);
        if requests.is_empty() && reserved.is_empty() {
            return Ok(());
        }
        let devices = Devices::read(&self.context.config.device_dirs);
        let names = self.context.claims.add((&record.id, &record.name), dir, |own, others| {
            own.reserved = devices.reserve(reserved, others)?;
            own.shared = devices.choose(requests, others)?;
            Ok(own.reserved.iter().chain(&own.shared).map(|device| device.name.clone()).collect::<Vec<_>>())
        })?;
        devices.give(&names, spec)
    }

    /// Starts a created container after recording its PID and attaching pending clients.
    async fn send_start(
        &self,
        container: &Arc<Container>,
        mut spawned: SpawnedMonitor,
        dir: PathBuf,
        pid: i32,
    ) -> Result<LaunchedRun> {
        let launched = run::watch(dir.clone(), pid).await?;
        let pending = std::mem::take(&mut *container.pending.lock());
        for client in pending {
            let joining = self.processes.joining(container, true);
            client.join(&dir, joining).await.map_err(io("attach to monitor in", &dir))?;
        }
        // Take the timestamp first. A short-lived process can exit before the report arrives, which would put
        // `started_at` after `finished_at`.
        let started_at = Timestamp::now();
        spawned.send_start().await?;
        match spawned.report().await? {
            Report::Started { .. } => {
                container.record().state.started_at = Some(started_at);
                Ok(launched)
            }
            Report::Failed(failure) => Err(start_error(failure)),
            other @ Report::Created { .. } => Err(unexpected(container, &other)),
        }
    }

    fn fresh_run_dir(&self, container: &Container) -> Result<PathBuf> {
        let dir = self.context.run_dir(&container.id);
        remove_small(&dir)?;
        // External runtimes expect the rootfs to be mounted here.
        let inner = dir.join("rootfs");
        std::fs::create_dir_all(&inner).map_err(io("create directory", &inner))?;
        Ok(dir)
    }

    fn monitor_config(&self, record: &Record, dir: &Path) -> Result<MonitorConfig> {
        let log = match record.log {
            LogChoice::None => {
                record.pod.as_ref().and_then(|pod| pod.log_path.clone()).map(|path| LogConfig::Cri { path })
            }
            LogChoice::JsonFile { max_size, max_file, .. } => {
                Some(LogConfig::JsonFile { path: self.context.log_path(&record.id), max_size, max_file })
            }
        };
        let mut runtime = self.context.runtime_choice(&record.spec.runtime)?;
        let (RuntimeChoice::Own { systemd_cgroup, .. } | RuntimeChoice::External { systemd_cgroup, .. }) =
            &mut runtime;
        *systemd_cgroup = record.scope().is_some();
        Ok(MonitorConfig {
            id: record.id.to_string(),
            kind: MonitorKind::Container {
                bundle: dir.to_owned(),
                rootfs: Some(Overlay {
                    lower: record.rootfs.lower.clone(),
                    upper: record.rootfs.upper.clone(),
                    work: record.rootfs.work.clone(),
                    // Auto-removed containers do not need their data synced to disk.
                    volatile: record.spec.auto_remove,
                }),
            },
            runtime,
            terminal: record.spec.tty,
            open_stdin: record.spec.open_stdin,
            stdin_once: record.spec.stdin_once,
            console_size: record.spec.console_size,
            log,
            queue: None,
            restore: None,
            lease: record.spec.leased.then(|| self.context.lease_path()),
            sockets: record
                .spec
                .shared_sandbox
                .iter()
                .flat_map(|shared_sandbox| &shared_sandbox.sockets)
                .map(|_| 1)
                .sum(),
        })
    }

    /// Freezes all processes in a container. Returns [`Error::NotRunning`] if it has exited.
    pub(crate) async fn freeze(&self, container: &Container) -> Result<()> {
        self.context.need_cgroups("pause a container")?;
        self.set_frozen(container, true).await
    }

    /// Thaws all processes in a container. Does nothing if it has exited.
    pub(crate) async fn thaw(&self, container: &Container) -> Result<()> {
        match self.set_frozen(container, false).await {
            Err(Error::NotRunning(_)) => Ok(()),
            other => other,
        }
    }

    async fn set_frozen(&self, container: &Container, frozen: bool) -> Result<()> {
        let run = container.run();
        let path = self.cgroup_of(container);
        let done = blocking("freezing a container", move || {
            let cgroup = devices::cgroup(&path)?;
            let done = if frozen { cgroup.freeze() } else { cgroup.thaw() };
            done.map_err(|error| devices::cgroup_error(&path, &error))
        })
        .await;
        // The monitor may remove the cgroup at any moment.
        match done {
            Err(_) if run.is_none_or(|run| run.has_ended()) => {
                Err(Error::NotRunning(container.id.to_string()))
            }
            other => other,
        }
    }
}

/// Removes the marker that an overlayfs mount with the `volatile` option leaves in the workdir. overlayfs
/// refuses to mount a workdir that has the marker, because a power failure may have corrupted the data
/// (Documentation/filesystems/overlayfs.rst). Removing the marker is safe here, because the host has not
/// rebooted since the last mount.
fn forget_volatile(work: &Path) -> Result<()> {
    let mark = work.join("work/incompat");
    match std::fs::remove_dir_all(&mark) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", &mark)(error)),
        _ => Ok(()),
    }
}

/// If a container that uses `--init` fails to start with a "not found" error, adds a hint to the error. The
/// init binary cannot be missing, because the engine mounts it into the container. The missing file must
/// therefore be the init binary's dynamic loader.
fn explain_init(mut failure: Failure, around: &Environment) -> Failure {
    if around.init.is_some() && failure.exit_code == 127 {
        failure.message +=
            " (--init requires a statically linked gantry-runtime or a configured init binary)";
    }
    failure
}

/// Converts a start failure to an error with Docker's exit code: 127 if the command was not found, 126 if it
/// is not executable, and 128 otherwise.
fn start_error(failure: Failure) -> Error {
    let exit_code = if matches!(failure.exit_code, 126 | 127) { failure.exit_code } else { 128 };
    Error::Start(Failure { exit_code, ..failure })
}

fn unexpected(container: &Container, report: &Report) -> Error {
    Error::Monitor { id: container.id.short().to_owned(), reason: format!("unexpected report {report:?}") }
}
