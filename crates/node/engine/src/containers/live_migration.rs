//! Live migration of a running container to another engine, using criu(8).
//!
//! While the container exists on both engines, both copies are *held*. All network traffic of a held
//! container is dropped, so that peers never communicate with two copies. The source copy is also frozen. If
//! the migration is abandoned, the source copy resumes automatically after a deadline. The engine records a
//! hold in the run directory, so the hold survives an engine restart.

use super::{Containers, refused};
use crate::config::RuntimeKind;
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
use crate::devices;
use crate::error::{Conflict, Error, Result, io, whole};
use crate::record::Record;
use gantry_images::pack::pack;
use gantry_images::tarball::TarReader;
use gantry_images::unpack::{Limits, Whiteouts, unpack};
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_linux::nft::{self, ChainKind, Family, Hook, Rule, Transaction};
use gantry_linux::process::output_within;
use gantry_linux::root::Root;
use gantry_model::container::{ContainerStatus, IpcMode, MountSource, NetworkMode, PidMode};
use gantry_model::id::ContainerId;
use gantry_runtime::criu::NO_NETWORK_LOCK;
use gantry_runtime::monitor::{MonitorConfig, Restore, RuntimeChoice};
use jiff::Timestamp;
use std::fs::{DirBuilder, File};
use std::io::{BufReader, BufWriter, Read, Seek, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Name of the marker file that exists while a live migration blocks a container's network traffic. On the
/// destination node, the file is empty. On the source node, the file contains the time at which the container
/// resumes automatically, a space, and the migration's name.
const HOLD_FILE: &str = "held";
/// Subdirectory of the container directory for CRIU images. Exists only during checkpoint or restore.
const CRIU_IMAGES_DIR: &str = "move";
/// Archive of the writable layer, stored with the CRIU images.
const LAYER_ARCHIVE: &str = "layer.tar";
/// The nftables table that drops all traffic in a held container's network namespace.
const HOLD_TABLE: &str = "gantry-held";
/// The mark of the packets with which CRIU restores half-closed connections (`SOCCR_MARK`).
const CRIU_MARK: u32 = 0xC114;
const CRIU_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const RESUME_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Port of the Discard Protocol (RFC 863).
const DISCARD_PORT: u16 = 9;

impl Containers {
    /// Checks that a container can be live-migrated from this node.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, uses unsupported features (such as volumes, devices or a TTY),
    /// is being traced or is already migrating, or if disk space is insufficient or `criu check` fails.
    pub async fn check_live_migration(&self, reference: &str) -> Result<()> {
        let container = self.index.find(reference)?;
        self.check_migratable(&container)?;
        if self.is_held(&container.id) {
            return Err(refused("move", &container, "it is already being migrated"));
        }
        let (criu, upper) = (self.context.config.criu.clone(), container.record().rootfs.upper.clone());
        let this = self.clone();
        blocking("checking criu", move || {
            this.check_processes("move", &container)?;
            check_disk_space(&upper)?;
            let mut command = Command::new(&criu);
            command.arg("check").args(NO_NETWORK_LOCK).stdin(Stdio::null());
            Ok(run(command, CRIU_CHECK_TIMEOUT)
                .map_err(|error| Conflict::CriuUnusable { criu, said: error.to_string() })?)
        })
        .await
    }

    /// Fails unless CRIU can take control of each of the container's processes. Blocking.
    pub(super) fn check_processes(&self, operation: &'static str, container: &Container) -> Result<()> {
        let processes = devices::cgroup(&self.cgroup_of(container))?.processes();
        let status = |pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok();
        let reason = processes.into_iter().filter_map(status).find_map(|status| obstacle(&status));
        reason.map_or(Ok(()), |reason| Err(refused(operation, container, reason)))
    }

    fn check_migratable(&self, container: &Container) -> Result<()> {
        self.context.need_cgroups("move a container")?;
        let record = container.record().clone();
        let spec = &record.spec;
        let runtime = self.context.config.runtimes.get(&spec.runtime);
        let stays = record.mounts.iter().find(|mount| match mount.source {
            MountSource::Volume { .. } => true,
            MountSource::Bind { .. } => mount.rw,
            MountSource::Image { .. } | MountSource::Tmpfs { .. } => false,
        });
        let shares = !matches!(spec.network, NetworkMode::Named(_) | NetworkMode::None)
            || !matches!(spec.ipc, None | Some(IpcMode::None | IpcMode::Private))
            || spec.pid != PidMode::Private
            || spec.host_uts
            || spec.shared_sandbox.is_some();
        let has_devices = spec.security.privileged
            || !spec.resources.devices.is_empty()
            || !spec.resources.device_requests.is_empty()
            || !spec.reserved_devices.is_empty();
        let reason = match stays {
            Some(mount) => {
                &format!("the files mounted at {} would stay on the source node", mount.destination)
            }
            None if shares => "the container shares a namespace with its node or with other containers",
            None if has_devices => "it uses host devices",
            None if spec.tty || spec.open_stdin => "the container has a terminal or an open stdin",
            None if self.is_shifted(spec) => "it has a user namespace",
            None if runtime.is_some_and(|entry| entry.kind == RuntimeKind::External) => {
                &format!("checkpoints are not supported with the runtime {}", spec.runtime)
            }
            None => return Ok(()),
        };
        Err(refused("move", container, reason))
    }

    /// Checkpoints a running container and returns an archive of its memory and files. The container stays
    /// held (frozen, with its network traffic blocked) for at most `limit`. `name` identifies the migration.
    ///
    /// # Errors
    ///
    /// Fails if the container is not running, cannot be migrated or is already held, or if the checkpoint
    /// fails, times out or lacks disk space. The container resumes after a failed checkpoint.
    pub async fn depart(&self, reference: &str, name: String, limit: Duration) -> Result<File> {
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.check_migratable(&container)?;
            let _operation = container.operation.lock().await;
            if container.status() != ContainerStatus::Running || this.is_held(&container.id) {
                return Err(refused(
                    "move",
                    &container,
                    "the container is paused, has exited, or is already being migrated",
                ));
            }
            let (checker, checked) = (this.clone(), Arc::clone(&container));
            blocking("checking a container", move || checker.check_processes("move", &checked)).await?;
            let departed = this.depart_locked(&container, &name, limit).await;
            if departed.is_err() {
                // If resuming also fails, it is retried at the deadline.
                drop(this.resume_locked(&container).await);
            }
            departed
        })
        .await
    }

    async fn depart_locked(&self, container: &Arc<Container>, name: &str, limit: Duration) -> Result<File> {
        let record = container.record().clone();
        let (this, subject, note) =
            (self.clone(), record.clone(), format!("{} {name}", Timestamp::now() + limit));
        let held = blocking("holding a container", move || this.hold(&subject, &note)).await;
        self.resume_in_time(container);
        held?;
        self.freeze(container).await?;
        container.step(Step::Paused, "move")?;
        self.index.event(container, "pause", &[]);
        let this = self.clone();
        blocking("checkpointing a container", move || {
            let images = this.fresh_images(&record)?;
            let archive = this.dump(&record, &images, limit);
            this.context.discard(&images).and(archive)
        })
        .await
    }

    /// Checkpoints the container and archives the CRIU images with the writable layer. Blocking.
    fn dump(&self, record: &Record, images: &Path, limit: Duration) -> Result<File> {
        let deadline = Instant::now() + limit;
        self.run_criu(record, images, self.lock_held(&record.id)?.into(), limit)?;
        let layer = images.join(LAYER_ARCHIVE);
        let file = File::create_new(&layer).map_err(io("create", &layer))?;
        write_archive(&record.rootfs.upper, DeadlineWriter { file: &file, deadline }, Whiteouts::Overlay)?;
        // An anonymous file is deleted automatically when the reader closes it.
        let flags = rustix::fs::OFlags::TMPFILE | rustix::fs::OFlags::RDWR | rustix::fs::OFlags::CLOEXEC;
        let archive = rustix::fs::open(images, flags, rustix::fs::Mode::RUSR).map_err(std::io::Error::from);
        let mut archive = File::from(archive.map_err(io("create a file in", images))?);
        write_archive(images, DeadlineWriter { file: &archive, deadline }, Whiteouts::Literal)?;
        archive.rewind().map_err(io("read the archive of", images))?;
        Ok(archive)
    }

    /// Writes CRIU's images of a container that keeps running. Blocking.
    pub(super) fn run_criu(
        &self,
        record: &Record,
        images: &Path,
        stdin: Stdio,
        limit: Duration,
    ) -> Result<()> {
        check_disk_space(&record.rootfs.upper)?;
        let mut command = Command::new(&self.context.config.monitor);
        command.arg("--root").arg(self.context.runtime_root(&record.spec.runtime));
        command.arg("--criu").arg(&self.context.config.criu);
        command.args(["checkpoint", "--image-path"]).arg(images).stdin(stdin);
        // A connection that waits to be accepted would fail the dump of any busy server.
        command.args(["--leave-running", "--tcp-established", "--skip-in-flight", "--file-locks"]);
        if self.is_held(&record.id) {
            command.args(NO_NETWORK_LOCK);
        }
        command.arg(record.id.as_str());
        // The message refers to a log file that is deleted along with the images.
        let without_log =
            |reason: String| reason.rsplit_once(" (see ").map_or(&*reason, |(reason, _)| reason).to_owned();
        Ok(run(command, limit)
            .map_err(|error| Conflict::Checkpoint { said: without_log(error.to_string()) })?)
    }

    /// Restores an archive from [`Containers::depart`] into a newly created container, which stays held until
    /// [`Containers::resume`] is called.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, cannot be migrated or has already run, or if the archive cannot
    /// be extracted or restored.
    pub async fn arrive(&self, reference: &str, archive: impl Read + Send + 'static) -> Result<()> {
        let archive = parking_lot::Mutex::new(archive);
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.check_migratable(&container)?;
            let _operation = container.operation.lock().await;
            let record = container.record().clone();
            if record.has_run {
                return Err(refused("move into", &container, "it has already been started"));
            }
            let (unpacker, images) = (this.clone(), this.images_of(&record));
            let unpacked = blocking("extracting a checkpoint", move || {
                let images = unpacker.fresh_images(&record)?;
                let archive = archive.into_inner();
                read_archive(archive, &images, Whiteouts::Literal)?;
                let layer = Root::open(&images)?
                    .open_regular(Path::new(LAYER_ARCHIVE), gantry_linux::root::Links::Keep)?;
                read_archive(layer, &record.rootfs.upper, Whiteouts::Overlay)
            });
            let started = match unpacked.await {
                Ok(()) => this.start_locked(&container).await,
                failed => failed,
            };
            started.and(this.context.discard(&images))?;
            // The restored processes run now, and may talk to each other.
            let record = container.record().clone();
            blocking("holding a container", move || inside(&record, || cut_off(Loopback::Open))).await
        })
        .await
    }

    /// If a checkpoint is present, configures the monitor to restore it and blocks the container's network
    /// traffic. Blocking.
    pub(super) fn prepare_arrival(&self, record: &Record, monitor: &mut MonitorConfig) -> Result<()> {
        let images = self.images_of(record);
        if record.has_run || !images.exists() {
            return Ok(());
        }
        // Restore is only available through the runtime's CLI.
        let (path, root) =
            (self.context.config.monitor.clone(), self.context.runtime_root(&record.spec.runtime));
        monitor.runtime = RuntimeChoice::External { path, root, systemd_cgroup: false };
        monitor.restore = Some(Restore { images, criu: self.context.config.criu.clone() });
        self.hold(record, "")
    }

    /// Returns whether the container is held, meaning that a live migration has blocked its network traffic.
    pub fn is_held(&self, id: &ContainerId) -> bool {
        self.held_file(id).exists()
    }

    /// Resumes a container that is held by a live migration. On the source node, `name` must be the
    /// migration's name. On the destination node, `name` must be `None`. If a different migration holds the
    /// container, does nothing, because that migration may be about to finish.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, CRIU is still running, or the container cannot be reconnected
    /// or thawed.
    pub async fn resume(&self, reference: &str, name: Option<String>) -> Result<()> {
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            let _operation = container.operation.lock().await;
            match this.departure(&container).map(|(_, holder)| holder) == name {
                true => this.resume_locked(&container).await,
                false => Ok(()),
            }
        })
        .await
    }

    async fn resume_locked(&self, container: &Arc<Container>) -> Result<()> {
        if !self.is_held(&container.id) || container.run().is_none() {
            return Ok(());
        }
        let _criu_has_ended = self.lock_held(&container.id)?;
        let (this, record) = (self.clone(), container.record().clone());
        blocking("resuming a container", move || {
            // An engine crash may have left CRIU images behind.
            this.context.discard(&this.images_of(&record))?;
            inside(&record, || reconnect(&record))
        })
        .await?;
        if container.status() == ContainerStatus::Paused {
            self.thaw(container).await?;
            container.step(Step::Unpaused, "move")?;
            self.index.event(container, "unpause", &[]);
            self.index.save_soon(container);
        }
        let held = self.held_file(&container.id);
        std::fs::remove_file(&held).map_err(io("remove", &held))
    }

    /// Returns the time at which a checkpointed container resumes automatically.
    pub(super) fn frozen_until(&self, container: &Container) -> Option<Timestamp> {
        self.departure(container).map(|(until, _)| until)
    }

    /// Reads the resume deadline and the migration name from the hold file.
    fn departure(&self, container: &Container) -> Option<(Timestamp, String)> {
        let note = std::fs::read_to_string(self.held_file(&container.id)).ok()?;
        let (until, name) = note.split_once(' ')?;
        Some((until.parse().ok()?, name.to_owned()))
    }

    /// Spawns a task that resumes a checkpointed container at its deadline.
    pub(super) fn resume_in_time(&self, container: &Arc<Container>) {
        let Some(until) = self.frozen_until(container) else { return };
        let (this, container) = (self.clone(), Arc::clone(container));
        let mut left = Duration::try_from(until.duration_since(Timestamp::now())).unwrap_or_default();
        gantry_task::spawn(async move {
            while this.context.closing.run_until_cancelled(tokio::time::sleep(left)).await.is_some() {
                let _operation = container.operation.lock().await;
                // A different deadline belongs to a later migration.
                if this.frozen_until(&container) != Some(until) {
                    return;
                }
                let Err(error) = this.resume_locked(&container).await else { return };
                tracing::warn!(
                    container = container.id.short(),
                    error = error.full_message(),
                    "failed to resume container"
                );
                left = RESUME_RETRY_DELAY;
            }
        });
    }

    fn held_file(&self, id: &ContainerId) -> PathBuf {
        self.context.run_dir(id).join(HOLD_FILE)
    }

    /// Opens and locks the container's `HOLD_FILE`. CRIU inherits the file as stdin, so the file stays locked
    /// until CRIU exits, even if the engine dies first.
    ///
    /// The container must not be resumed while CRIU is running, because CRIU freezes the container again when
    /// CRIU exits. Killing CRIU is not an option either, because that could corrupt the container's
    /// processes.
    fn lock_held(&self, id: &ContainerId) -> Result<File> {
        let path = self.held_file(id);
        let file = File::open(&path).map_err(io("open", &path))?;
        let busy = |source| Conflict::CriuAtWork { container: id.to_string(), source }.into();
        file.try_lock().map(|()| file).map_err(busy)
    }

    /// Writes the hold file and cuts off network traffic. Blocking.
    fn hold(&self, record: &Record, note: &str) -> Result<()> {
        let held = self.held_file(&record.id);
        std::fs::write(&held, note).map_err(io("write", &held))?;
        inside(record, || cut_off(Loopback::Closed))
    }

    fn images_of(&self, record: &Record) -> PathBuf {
        self.context.container_dir(&record.id).join(CRIU_IMAGES_DIR)
    }

    /// Creates an empty directory for CRIU's checkpoint images. Only root can access the directory, because
    /// the images contain process memory, which can include secrets.
    fn fresh_images(&self, record: &Record) -> Result<PathBuf> {
        let images = self.images_of(record);
        self.context.discard(&images)?;
        DirBuilder::new().mode(0o700).create(&images).map_err(io("create directory", &images))?;
        Ok(images)
    }
}

/// Returns why a process cannot be saved, from the text of its `/proc/PID/status`.
fn obstacle(status: &str) -> Option<&'static str> {
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    if field("TracerPid:").is_some_and(|pid| pid != "0") {
        return Some("the container is being traced by fault injection or a debugger");
    }
    field("State:")?
        .starts_with('T')
        .then_some("one of its processes is suspended. Continue or end that process")
}

/// An error from running an external command.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Run(std::io::Error),
    /// The command exited with an error. The last line of stderr gives the reason.
    #[error("{}", stderr.trim().lines().next_back().map_or_else(|| status.to_string(), str::to_owned))]
    Exited { status: ExitStatus, stderr: String },
}

fn run(mut command: Command, limit: Duration) -> std::result::Result<(), CommandError> {
    let output = output_within(&mut command, limit).map_err(CommandError::Run)?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(CommandError::Exited { status: output.status, stderr })
}

/// Fails if two copies of the writable layer would use more than half of the free space. Archiving expands
/// sparse files, so without this check a migration could fill the disk.
fn check_disk_space(upper: &Path) -> Result<()> {
    let size = gantry_images::changes::tree_size(upper)
        .map_err(|error| io("measure", upper)(std::io::Error::other(whole(&error))))?;
    let disk = rustix::fs::statvfs(upper).map_err(|error| io("stat", upper)(error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if size > free / 4 {
        return Err(Conflict::NoSpaceToMigrate { size, free }.into());
    }
    Ok(())
}

/// A file writer that fails once a deadline has passed.
pub(super) struct DeadlineWriter<'f> {
    pub file: &'f File,
    pub deadline: Instant,
}

impl Write for DeadlineWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if Instant::now() < self.deadline {
            self.file.write(bytes)
        } else {
            Err(std::io::ErrorKind::TimedOut.into())
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.file.flush()
    }
}

pub(super) fn write_archive(dir: &Path, file: DeadlineWriter<'_>, whiteouts: Whiteouts) -> Result<()> {
    let mut out = BufWriter::with_capacity(1 << 20, file);
    let packed = pack(&Root::open(dir)?, &mut out, whiteouts).map_err(|e| std::io::Error::other(whole(&e)));
    packed.and_then(|()| out.flush()).map_err(io("create an archive of", dir))
}

fn read_archive(archive: impl Read, dir: &Path, whiteouts: Whiteouts) -> Result<()> {
    let mut archive = TarReader::new(BufReader::with_capacity(1 << 20, archive));
    let unpacked = unpack(&mut archive, Root::open(dir)?, &Limits::default(), whiteouts);
    unpacked.map(drop).map_err(|error| io("unpack into", dir)(std::io::Error::other(whole(&error))))
}

type FilterResult = std::result::Result<(), gantry_linux::netlink::Error>;

/// Runs `operation` in the container's network namespace.
fn inside(record: &Record, operation: impl FnOnce() -> FilterResult + Send) -> Result<()> {
    let failed = |source| Error::Sandbox {
        operation: format!("update the packet filter of container {}", record.id.short()),
        source,
    };
    let done = NetNs::open(&record.sandbox_key).and_then(|netns| netns.run(operation));
    done.map_err(|error| failed(error.into()))?.map_err(|error| failed(error.into()))
}

/// Whether a held container can reach itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loopback {
    /// While CRIU works, one end of a connection may not exist yet, and would reset the other.
    Closed,
    Open,
}

/// Drops packets before connection tracking sees them. Peers retransmit them later.
fn cut_off(loopback: Loopback) -> FilterResult {
    let (input, output) = match loopback {
        Loopback::Closed => (Rule::new().not_mark(CRIU_MARK), Rule::new().not_mark(CRIU_MARK)),
        Loopback::Open => (Rule::new().not_input("lo"), Rule::new().not_output("lo")),
    };
    let mut table = Transaction::new(Family::Inet, HOLD_TABLE);
    table.fresh_table();
    table.base_chain("in", ChainKind::Filter, Hook::Prerouting, -300);
    table.rule("in", &input.drop());
    table.base_chain("out", ChainKind::Filter, Hook::Output, -300);
    table.rule("out", &output.drop());
    table.commit(&mut Socket::netfilter()?)
}

fn reconnect(record: &Record) -> FilterResult {
    nft::remove_table(&mut Socket::netfilter()?, Family::Inet, HOLD_TABLE)?;
    // Send a frame so that the bridge relearns the container's MAC address, which it may have last seen on a
    // tunnel port.
    let endpoints = record.networks.values().filter_map(|membership| membership.endpoint.as_ref());
    for gateway in endpoints.flat_map(|endpoint| &endpoint.addresses).filter_map(|address| address.gateway) {
        let any: IpAddr =
            if gateway.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let _lost = UdpSocket::bind((any, 0)).and_then(|socket| socket.send_to(&[], (gateway, DISCARD_PORT)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_runs_on_its_own_is_saved() {
        let refuses = |state, tracer| obstacle(&format!("State:\t{state}\nTracerPid:\t{tracer}\n")).is_some();
        assert_eq!([refuses("S", 0), refuses("S", 7), refuses("T", 0)], [false, true, true]);
    }
}
