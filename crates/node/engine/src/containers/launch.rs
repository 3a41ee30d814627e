//! Starting a container's process: network, files, mounts, configuration and monitor, in this order. If a
//! step fails, the earlier ones are undone.
//!
//! If a process dies half way, the rest is found again. The monitor undoes a create that gets no start order,
//! and the engine reads the process id and the exit status from the run folder when it opens.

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
use gantry_runtime::monitor::{Failure, LogConfig, MonitorConfig, MonitorKind, Overlay, QueueConfig, Report};
use gantry_runtime::oci;
use jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The namespaces that are made before the process.
struct Namespaces {
    network: Network,
    users: Option<UserNs>,
}

/// A start whose files are written.
struct PreparedLaunch {
    dir: PathBuf,
    monitor: MonitorConfig,
    /// Contains descriptors that paths of mount sources refer to. It must live until the mounts exist.
    around: Environment,
    /// It must live until the process is in it.
    _users: Option<UserNs>,
}

impl Containers {
    /// Starts the process of a container that does not run. The caller must hold the operation lock.
    pub(super) fn launch<'a>(&'a self, container: &'a Arc<Container>) -> BoxFuture<'a, Result<LaunchedRun>> {
        Box::pin(async move {
            // This may wait for a receiver, which must not hold up other starts.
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
            // After a failed start, the monitor's exit status must not count as the end of a run.
            if let Err(error) = remove_small(&self.context.run_dir(&container.id)) {
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "remove run folder"
                );
            }
        }
        launched
    }

    /// Removes everything that a run has besides its process: network, mounts of volumes and images, shared
    /// memory.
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
        // This fails only if the program ends. The next one finds the mounts.
        let _ = done.await;
    }

    async fn begin(&self, container: &Arc<Container>) -> Result<(Namespaces, SpawnedMonitor)> {
        let shared_sandbox = container.record().spec.shared_sandbox.clone();
        if let Some(shared_sandbox) = &shared_sandbox {
            // The monitor inherits the sockets, so it comes after their network.
            let spec = container.record().spec.clone();
            self.check_users(&spec)?;
            let network = self.begin_network(container, None).await?;
            let sockets = self.sockets_of(container, shared_sandbox, network.netns.clone()).await?;
            let spawned = self.begin_monitor(container, sockets).await?;
            return Ok((Namespaces { network, users: None }, spawned));
        }
        let is_shifted = self.is_shifted(&container.record().spec);
        if !is_shifted {
            let (network, spawned) =
                tokio::join!(self.begin_network(container, None), self.begin_monitor(container, Vec::new()));
            return Ok((Namespaces { network: network?, users: None }, spawned?));
        }
        // The ids are claimed in the monitor's folder.
        let spawned = self.begin_monitor(container, Vec::new()).await?;
        self.choose_ids(container).await?;
        let (this, record) = (self.clone(), container.record().clone());
        let users = blocking("making a user namespace", move || this.begin_users(&record)).await?;
        let network = self.begin_network(container, Some(users.path())).await?;
        Ok((Namespaces { network, users: Some(users) }, spawned))
    }

    /// Starts the monitor in a fresh folder, while others prepare what it needs.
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
        let prepared = blocking("preparing a start", move || this.prepare(&subject, namespaces)).await?;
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

    /// Writes all files that the monitor reads. Blocks.
    fn prepare(&self, container: &Container, namespaces: Namespaces) -> Result<PreparedLaunch> {
        let Namespaces { network, users } = namespaces;
        let dir = self.context.run_dir(&container.id);
        let record = container.record().clone();
        let around = self.prepare_environment(container, &record, &network)?;
        let mut spec = spec::build(&record, &around)?;
        self.give_devices(&record, &dir, &mut spec)?;
        self.confine(container, &record, &around, &mut spec)?;
        match &users {
            Some(users) => self.shift(&record, &around, users, &mut spec)?,
            None => spec::userns::fit_to_own(&mut spec),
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

    /// Claims the devices that vendors describe, and adds them to the configuration.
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

    /// The container exists. This records its process, connects waiting clients, and gives the start order.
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
        // A short process can exit before the report arrives, so a later time could be after `finished_at`.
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
        // External runtimes find the mounted file system in this folder.
        let inner = dir.join("rootfs");
        std::fs::create_dir_all(&inner).map_err(io("create folder", &inner))?;
        Ok(dir)
    }

    fn monitor_config(&self, record: &Record, dir: &Path) -> Result<MonitorConfig> {
        let log = match record.log {
            LogChoice::None => None,
            LogChoice::JsonFile { max_size, max_file, .. } => {
                Some(LogConfig::JsonFile { path: self.context.log_path(&record.id), max_size, max_file })
            }
        };
        Ok(MonitorConfig {
            id: record.id.to_string(),
            kind: MonitorKind::Container {
                bundle: dir.to_owned(),
                rootfs: Some(Overlay {
                    lower: record.rootfs.lower.clone(),
                    upper: record.rootfs.upper.clone(),
                    work: record.rootfs.work.clone(),
                    // The data of a container that is removed at its end need not reach the disk.
                    volatile: record.spec.auto_remove,
                }),
            },
            runtime: self.context.runtime_choice(&record.spec.runtime)?,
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

    /// Freezes all processes of a container. Returns [`Error::NotRunning`] if it has ended meanwhile.
    pub(crate) async fn freeze(&self, container: &Container) -> Result<()> {
        self.context.need_cgroups("pause a container")?;
        self.set_frozen(container, true).await
    }

    /// Thaws all processes of a container. Does nothing if it has ended meanwhile.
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

/// overlayfs refuses a work folder that a volatile mount has used, because its content would be unreliable
/// after a power failure (Documentation/filesystems/overlayfs.rst). Here the machine was not restarted, so
/// the mark can be removed.
fn forget_volatile(work: &Path) -> Result<()> {
    let mark = work.join("work/incompat");
    match std::fs::remove_dir_all(&mark) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", &mark)(error)),
        _ => Ok(()),
    }
}

/// If the init is mounted but the kernel reports it as missing, its dynamic loader is missing. This adds what
/// to do about it.
fn explain_init(mut failure: Failure, around: &Environment) -> Failure {
    if around.init.is_some() && failure.exit_code == 127 {
        failure.message +=
            " (--init needs a statically linked gantry-runtime, or an init named in the configuration)";
    }
    failure
}

/// Uses Docker's exit codes for a failed start: 127 not found, 126 not executable, 128 anything else.
fn start_error(failure: Failure) -> Error {
    let exit_code = if matches!(failure.exit_code, 126 | 127) { failure.exit_code } else { 128 };
    Error::Start(Failure { exit_code, ..failure })
}

fn unexpected(container: &Container, report: &Report) -> Error {
    Error::Monitor {
        id: container.id.short().to_owned(),
        reason: format!("it reported {report:?} out of turn"),
    }
}
