//! The context that every part of the engine needs: configuration, folders, image store, database, events,
//! and the signal to stop.

use crate::claims::Claims;
use crate::config::{BUILTIN_RUNTIME_NAMES, EngineConfig, RuntimeEntry, RuntimeKind};
use crate::dirs::{make_private, remove_small};
use crate::error::{Error, Result, io};
use crate::events::{Event, EventLog};
use crate::record::{LoadedRecords, Records};
use crate::start_limiter::StartLimiter;
use crate::view::Confinement;
use gantry_images::Store;
use gantry_images::trash::Trash;
use gantry_model::id::{ContainerId, ExecId};
use gantry_runtime::monitor::RuntimeChoice;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The context. All parts of one engine share it.
pub(crate) struct Context {
    pub config: EngineConfig,
    pub images: Arc<Store>,
    pub records: Records,
    pub events: EventLog,
    /// The starts of containers.
    pub starts: StartLimiter,
    pub claims: Claims,
    /// Ends the engine's background work.
    pub closing: CancellationToken,
    pub trash: Trash,
    /// For the folders of monitors, which may be on another file system.
    pub run_trash: Trash,
    /// The monitor's executable on its own read-only mount, so that a monitor need not protect itself at
    /// every start.
    _monitor: Option<OwnedFd>,
    /// The path that is executed as a monitor.
    pub monitor_program: PathBuf,
}

/// Runs work in a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(|_| Error::Cancelled(what))?
}

/// Generates 64 random hex digits.
pub(crate) fn random_id() -> Result<String> {
    Ok(ContainerId::from_random(random_bytes()?).into())
}

/// Generates the random bytes of an id.
pub(crate) fn random_bytes() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        io("draw a random id from", "/dev/urandom")(std::io::Error::other(error.to_string()))
    })?;
    Ok(bytes)
}

fn open_trash(dir: &Path) -> Result<Trash> {
    Trash::open(dir.join("trash"))
        .map_err(|error| io("open trash in", dir)(std::io::Error::other(crate::error::whole(&error))))
}

fn discard(trash: &Trash, dir: &Path) -> Result<()> {
    trash.discard(dir).map_err(|error| io("discard", dir)(std::io::Error::other(crate::error::whole(&error))))
}

impl Context {
    /// Creates the folders, and reads the database.
    pub fn open(mut config: EngineConfig, images: Arc<Store>) -> Result<(Arc<Self>, LoadedRecords)> {
        let own = RuntimeEntry { path: config.monitor.clone(), kind: RuntimeKind::Own };
        for name in BUILTIN_RUNTIME_NAMES {
            config.runtimes.entry(name.to_owned()).or_insert_with(|| own.clone());
        }
        for dir in [
            // The records contain the environments of containers, the run folder contains secrets, and images
            // contain set-user-id programs. Ordinary users of the host must not reach any of them
            // (CVE-2021-41091).
            config.data_dir.clone(),
            config.data_dir.join("containers"),
            config.data_dir.join("volumes"),
            config.data_dir.join("places"),
            config.data_dir.join("leaving"),
            config.run_dir.join("c"),
            config.run_dir.join("x"),
            config.run_dir.join("f"),
            config.run_dir.join("trash"),
        ] {
            make_private(&dir)?;
        }
        let (trash, run_trash) = (open_trash(&config.data_dir)?, open_trash(&config.run_dir)?);
        let (records, kept) = Records::open(&config.data_dir.join("engine.redb"))?;
        let monitor = gantry_linux::process::read_only_executable(&config.monitor)
            .inspect_err(|error| {
                tracing::debug!(%error, "no read-only mount of the monitor; it protects itself");
            })
            .ok();
        let monitor_program = match &monitor {
            // The child process resolves this path. It has the descriptor until it calls exec.
            Some(fd) => PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd())),
            None => config.monitor.clone(),
        };
        let events =
            EventLog::open(&config.data_dir).map_err(io("open the event log in", &config.data_dir))?;
        let context = Self {
            config,
            images,
            records,
            events,
            starts: StartLimiter::default(),
            claims: Claims::default(),
            closing: CancellationToken::new(),
            trash,
            run_trash,
            _monitor: monitor,
            monitor_program,
        };
        Ok((Arc::new(context), kept))
    }

    /// The folder of a container's durable files.
    pub fn container_dir(&self, id: &ContainerId) -> PathBuf {
        self.config.data_dir.join("containers").join(id.as_str())
    }

    /// The folder of a container's monitor. It is named by half of the id, so that the socket's path stays
    /// within 108 bytes.
    pub fn run_dir(&self, id: &ContainerId) -> PathBuf {
        self.config.run_dir.join("c").join(&id.as_str()[..32])
    }

    /// The file of the node's lease.
    pub fn lease_path(&self) -> PathBuf {
        self.config.run_dir.join("lease")
    }

    /// The folder of an exec's monitor.
    pub fn exec_dir(&self, id: &ExecId) -> PathBuf {
        self.config.run_dir.join("x").join(&id.as_str()[..32])
    }

    /// The json-file log of a container.
    pub fn log_path(&self, id: &ContainerId) -> PathBuf {
        self.container_dir(id).join(format!("{id}-json.log"))
    }

    /// The folder for a runtime's state.
    pub fn runtime_root(&self, name: &str) -> PathBuf {
        self.config.run_dir.join("runtime").join(name)
    }

    /// How a monitor controls the runtime with this name.
    pub fn runtime_choice(&self, name: &str) -> Result<RuntimeChoice> {
        let entry = self.config.runtimes.get(name).ok_or_else(|| {
            Error::Parameter(format!(
                "unknown or invalid runtime name: {name}; it was removed from the configuration"
            ))
        })?;
        let root = self.runtime_root(name);
        Ok(match entry.kind {
            RuntimeKind::Own => RuntimeChoice::Own { root },
            RuntimeKind::External => {
                RuntimeChoice::External { path: entry.path.clone(), root, systemd_cgroup: false }
            }
        })
    }

    /// Gives a process of a container its profile and its label.
    pub fn confine(&self, confinement: &Confinement, process: &mut gantry_runtime::oci::Process) {
        process.apparmor_profile = crate::apparmor::for_runtime(&confinement.apparmor_profile);
        let label = Some(&confinement.process_label).filter(|label| self.config.selinux && !label.is_empty());
        process.selinux_label = label.cloned();
    }

    /// Refuses an act if the engine has no cgroups.
    pub fn need_cgroups(&self, operation: &str) -> Result<()> {
        let reason =
            "it needs cgroups, and none are delegated to the user of this engine (docs/isolation.md)";
        if self.config.has_cgroups { Ok(()) } else { Err(Error::Parameter(format!("{operation}: {reason}"))) }
    }

    /// Moves a folder to the trash, from which it is deleted in the background.
    pub fn discard(&self, dir: &Path) -> Result<()> {
        discard(&self.trash, dir)
    }

    /// The same for the folder of a monitor.
    pub fn discard_run(&self, dir: &Path) -> Result<()> {
        // A full file system may have no room for the new name.
        discard(&self.run_trash, dir).or_else(|_| remove_small(dir))
    }

    /// Publishes an event.
    pub fn publish(&self, event: Event) {
        self.events.publish(event);
    }
}
