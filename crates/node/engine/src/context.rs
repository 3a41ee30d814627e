//! State shared by all engine components: configuration, directories, image store, database, events and
//! shutdown signal.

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

/// State shared by all components of an engine.
pub(crate) struct Context {
    pub config: EngineConfig,
    pub images: Arc<Store>,
    pub records: Records,
    pub events: EventLog,
    /// Limits concurrent container starts.
    pub starts: StartLimiter,
    pub claims: Claims,
    /// Until it is set, teams share nothing and have no limits.
    pub teams: crate::teams::Teams,
    /// Canceled on shutdown to stop background tasks.
    pub closing: CancellationToken,
    pub trash: Trash,
    /// Holds run directories that await background deletion. Separate from the data directory's trash, which
    /// may be on a different file system.
    pub run_trash: Trash,
    /// A read-only mount of the monitor executable, which prevents containers from overwriting the
    /// executable. All monitors share this mount, so a monitor does not have to set up its own protection
    /// when it starts.
    _monitor: Option<OwnedFd>,
    /// Path used to spawn monitors.
    pub monitor_program: PathBuf,
}

/// Runs `work` on the blocking thread pool. If the work is canceled, the error uses `what` to say which
/// operation was canceled.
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

/// Generates random bytes for an ID.
pub(crate) fn random_bytes() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        io("generate a random ID from", "/dev/urandom")(std::io::Error::other(error.to_string()))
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
    /// Creates the engine's directories and loads the database.
    pub fn open(mut config: EngineConfig, images: Arc<Store>) -> Result<(Arc<Self>, LoadedRecords)> {
        let own = RuntimeEntry { path: config.monitor.clone(), kind: RuntimeKind::Own };
        for name in BUILTIN_RUNTIME_NAMES {
            config.runtimes.entry(name.to_owned()).or_insert_with(|| own.clone());
        }
        for dir in [
            // Records contain container environments, the run directory contains secrets, and images contain
            // setuid executables. Unprivileged host users must not access them (CVE-2021-41091).
            config.data_dir.clone(),
            config.data_dir.join("containers"),
            config.data_dir.join("volumes"),
            config.data_dir.join("init-layers"),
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
                tracing::debug!(%error, "failed to protect the monitor executable with a shared read-only mount, so each monitor process will protect its own executable");
            })
            .ok();
        let monitor_program = match &monitor {
            // The child resolves this path, and keeps the file descriptor open until exec.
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
            teams: Default::default(),
            closing: CancellationToken::new(),
            trash,
            run_trash,
            _monitor: monitor,
            monitor_program,
        };
        Ok((Arc::new(context), kept))
    }

    /// Returns the directory for a container's persistent files.
    pub fn container_dir(&self, id: &ContainerId) -> PathBuf {
        self.config.data_dir.join("containers").join(id.as_str())
    }

    /// Returns a container's run directory, which its monitor uses. Only half of the ID is included, to keep
    /// socket paths within 108 bytes.
    pub fn run_dir(&self, id: &ContainerId) -> PathBuf {
        self.config.run_dir.join("c").join(&id.as_str()[..32])
    }

    /// Returns the path of the node's lease file.
    pub fn lease_path(&self) -> PathBuf {
        self.config.run_dir.join("lease")
    }

    /// Returns the run directory of an exec's monitor.
    pub fn exec_dir(&self, id: &ExecId) -> PathBuf {
        self.config.run_dir.join("x").join(&id.as_str()[..32])
    }

    /// Returns the path of a container's json-file log.
    pub fn log_path(&self, id: &ContainerId) -> PathBuf {
        self.container_dir(id).join(format!("{id}-json.log"))
    }

    /// Returns a runtime's state directory.
    pub fn runtime_root(&self, name: &str) -> PathBuf {
        self.config.run_dir.join("runtime").join(name)
    }

    /// Returns the monitor settings for the named runtime.
    pub fn runtime_choice(&self, name: &str) -> Result<RuntimeChoice> {
        let entry = self.config.runtimes.get(name).ok_or_else(|| {
            Error::Parameter(format!(
                "unknown or invalid runtime name: {name}. This runtime was removed from the configuration"
            ))
        })?;
        let root = self.runtime_root(name);
        Ok(match entry.kind {
            RuntimeKind::Own => RuntimeChoice::Own { root, systemd_cgroup: false },
            RuntimeKind::External => {
                RuntimeChoice::External { path: entry.path.clone(), root, systemd_cgroup: false }
            }
        })
    }

    /// Sets the AppArmor profile and SELinux label of an OCI process.
    pub fn confine(&self, confinement: &Confinement, process: &mut gantry_runtime::oci::Process) {
        process.apparmor_profile = crate::apparmor::for_runtime(&confinement.apparmor_profile);
        let label = Some(&confinement.process_label).filter(|label| self.config.selinux && !label.is_empty());
        process.selinux_label = label.cloned();
    }

    /// Rejects `operation` if the engine runs without cgroups.
    pub fn need_cgroups(&self, operation: &str) -> Result<()> {
        let reason = "no cgroups are delegated to the daemon's user (see docs/guides/isolation.md)";
        if self.config.has_cgroups {
            Ok(())
        } else {
            Err(Error::Parameter(format!("cannot {operation}: {reason}")))
        }
    }

    /// Moves a directory to the trash for background deletion.
    pub fn discard(&self, dir: &Path) -> Result<()> {
        discard(&self.trash, dir)
    }

    /// Moves a run directory to the trash for background deletion.
    pub fn discard_run(&self, dir: &Path) -> Result<()> {
        // Renaming can fail on a full file system.
        discard(&self.run_trash, dir).or_else(|_| remove_small(dir))
    }

    /// Publishes an event.
    pub fn publish(&self, event: Event) {
        self.events.publish(event);
    }
}
