//! Moving a running container to another engine, with criu(8).
//!
//! While its memory is in two places, both containers are *held*: no packet enters or leaves them, so no peer sees that there are
//! two. The one that departs is also frozen. It goes on by itself after a time, in case nobody comes back to it. A file in the
//! run folder says so, and the next engine goes by that.

use super::{Containers, refused};
use crate::config::RuntimeKind;
use crate::container::Container;
use crate::container::state::Step;
use crate::context::blocking;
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

/// The file of a container that is held. It is empty, or has the time at which the container goes on by itself, a space, and the name
/// of the move.
const HOLD_FILE: &str = "held";
/// The folder with criu's images, in that of the container. It exists only during a departure or an arrival.
const CRIU_IMAGES_DIR: &str = "move";
/// The archive of the writable layer among them.
const LAYER_ARCHIVE: &str = "layer.tar";
/// The table in the container's network namespace that drops its packets.
const HOLD_TABLE: &str = "gantry-held";
/// How long `criu check` may take.
const CRIU_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a container could not go on.
const RESUME_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The port that throws datagrams away (RFC 863).
const DISCARD_PORT: u16 = 9;

impl Containers {
    /// Refuses a container that can't move, or a node on which criu does not work.
    pub async fn check_live_migration(&self, reference: &str) -> Result<()> {
        let container = self.index.find(reference)?;
        self.check_migratable(&container)?;
        if self.is_held(&container.id) {
            return Err(refused("move", &container, "it is moving already"));
        }
        let status = format!("/proc/{}/status", self.get(reference)?.state.pid);
        let is_traced = |line: &str| line.strip_prefix("TracerPid:").is_some_and(|pid| pid.trim() != "0");
        if std::fs::read_to_string(status).is_ok_and(|status| status.lines().any(is_traced)) {
            return Err(refused("move", &container, "a fault or a debugger traces it"));
        }
        let (criu, upper) = (self.context.config.criu.clone(), container.record().rootfs.upper.clone());
        blocking("checking criu", move || {
            check_disk_space(&upper)?;
            let mut command = Command::new(&criu);
            command.arg("check").stdin(Stdio::null());
            Ok(run(command, CRIU_CHECK_TIMEOUT)
                .map_err(|error| Conflict::CriuUnusable { criu, said: error.to_string() })?)
        })
        .await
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
                &format!("the files of its mount at {} would stay on their node", mount.destination)
            }
            None if shares => "it shares a namespace with its node or with other containers",
            None if has_devices => "it has devices of its node",
            None if spec.tty || spec.open_stdin => "it has a terminal or an open input",
            None if self.is_shifted(spec) => "it has a user namespace",
            None if runtime.is_some_and(|entry| entry.kind == RuntimeKind::External) => {
                "it has another runtime"
            }
            None => return Ok(()),
        };
        Err(refused("move", container, reason))
    }

    /// Holds a running container for `limit` at most, and returns an archive of its memory and its files. After an error it
    /// runs on. `name` tells this move from others.
    pub async fn depart(&self, reference: &str, name: String, limit: Duration) -> Result<File> {
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.check_migratable(&container)?;
            let _operation = container.operation.lock().await;
            if container.status() != ContainerStatus::Running || this.is_held(&container.id) {
                return Err(refused("move", &container, "it is paused, has ended, or is moving already"));
            }
            let departed = this.depart_locked(&container, &name, limit).await;
            if departed.is_err() {
                // If this fails too, it is tried again when the time is over.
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
        blocking("writing a container's memory", move || {
            let images = this.fresh_images(&record)?;
            let archive = this.dump(&record, &images, limit);
            this.context.discard(&images).and(archive)
        })
        .await
    }

    /// Blocks.
    fn dump(&self, record: &Record, images: &Path, limit: Duration) -> Result<File> {
        let deadline = Instant::now() + limit;
        check_disk_space(&record.rootfs.upper)?;
        let mut command = Command::new(&self.context.config.monitor);
        command.arg("--root").arg(self.context.runtime_root(&record.spec.runtime));
        command
            .arg("--criu")
            .arg(&self.context.config.criu)
            .arg("checkpoint")
            .arg("--image-path")
            .arg(images);
        command.args(["--leave-running", "--tcp-established", "--file-locks", record.id.as_str()]);
        command.stdin(self.lock_held(&record.id)?);
        // The log that it names goes with the images.
        let without_log =
            |reason: String| reason.rsplit_once(" (see ").map_or(&*reason, |(reason, _)| reason).to_owned();
        run(command, limit).map_err(|error| Conflict::Checkpoint { said: without_log(error.to_string()) })?;
        let layer = images.join(LAYER_ARCHIVE);
        let file = File::create_new(&layer).map_err(io("create", &layer))?;
        write_archive(&record.rootfs.upper, DeadlineWriter { file: &file, deadline }, Whiteouts::Overlay)?;
        // It has no name, so it is gone with its reader.
        let flags = rustix::fs::OFlags::TMPFILE | rustix::fs::OFlags::RDWR | rustix::fs::OFlags::CLOEXEC;
        let archive = rustix::fs::open(images, flags, rustix::fs::Mode::RUSR).map_err(std::io::Error::from);
        let mut archive = File::from(archive.map_err(io("create a file in", images))?);
        write_archive(images, DeadlineWriter { file: &archive, deadline }, Whiteouts::Literal)?;
        archive.rewind().map_err(io("read the archive of", images))?;
        Ok(archive)
    }

    /// Starts a container that has never run from the archive of [`Containers::depart`]. It is held until
    /// [`Containers::resume`].
    pub async fn arrive(&self, reference: &str, archive: impl Read + Send + 'static) -> Result<()> {
        let archive = parking_lot::Mutex::new(archive);
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| async move {
            this.check_migratable(&container)?;
            let _operation = container.operation.lock().await;
            let record = container.record().clone();
            if record.has_run {
                return Err(refused("move into", &container, "it has run before"));
            }
            let (unpacker, images) = (this.clone(), this.images_of(&record));
            let unpacked = blocking("reading a container's memory", move || {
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
            started.and(this.context.discard(&images))
        })
        .await
    }

    /// Changes the start of a container that arrives: its process is restored, and it is held. Blocks.
    pub(super) fn prepare_arrival(&self, record: &Record, monitor: &mut MonitorConfig) -> Result<()> {
        let images = self.images_of(record);
        if record.has_run || !images.exists() {
            return Ok(());
        }
        // Only the command line of the runtime can restore.
        let (path, root) =
            (self.context.config.monitor.clone(), self.context.runtime_root(&record.spec.runtime));
        monitor.runtime = RuntimeChoice::External { path, root, systemd_cgroup: false };
        monitor.restore = Some(Restore { images, criu: self.context.config.criu.clone() });
        self.hold(record, "")
    }

    /// Whether a container is held by a move.
    pub fn is_held(&self, id: &ContainerId) -> bool {
        self.held_file(id).exists()
    }

    /// Lets a container go on if it has arrived (`None`), or if the move of this name holds it. Another move may be about to finish.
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
        blocking("letting a container go on", move || {
            // An engine that died may have left it.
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

    /// When a container that has departed goes on by itself.
    pub(super) fn frozen_until(&self, container: &Container) -> Option<Timestamp> {
        self.departure(container).map(|(until, _)| until)
    }

    /// The same, with the name of the move.
    fn departure(&self, container: &Container) -> Option<(Timestamp, String)> {
        let note = std::fs::read_to_string(self.held_file(&container.id)).ok()?;
        let (until, name) = note.split_once(' ')?;
        Some((until.parse().ok()?, name.to_owned()))
    }

    /// Lets such a container go on when its time is over.
    pub(super) fn resume_in_time(&self, container: &Arc<Container>) {
        let Some(until) = self.frozen_until(container) else { return };
        let (this, container) = (self.clone(), Arc::clone(container));
        let mut left = Duration::try_from(until.duration_since(Timestamp::now())).unwrap_or_default();
        gantry_task::spawn(async move {
            while this.context.closing.run_until_cancelled(tokio::time::sleep(left)).await.is_some() {
                let _operation = container.operation.lock().await;
                // Another time belongs to a later move.
                if this.frozen_until(&container) != Some(until) {
                    return;
                }
                let Err(error) = this.resume_locked(&container).await else { return };
                tracing::warn!(container = container.id.short(), error = error.full_message(), "end a move");
                left = RESUME_RETRY_DELAY;
            }
        });
    }

    fn held_file(&self, id: &ContainerId) -> PathBuf {
        self.context.run_dir(id).join(HOLD_FILE)
    }

    /// That file, locked. criu has it as its input, and so keeps the lock until it ends, even if the engine does first. It
    /// freezes the container once more at its end, and is never killed, because that could damage the processes.
    fn lock_held(&self, id: &ContainerId) -> Result<File> {
        let path = self.held_file(id);
        let file = File::open(&path).map_err(io("open", &path))?;
        let busy = |source| Conflict::CriuAtWork { container: id.to_string(), source }.into();
        file.try_lock().map(|()| file).map_err(busy)
    }

    /// Blocks.
    fn hold(&self, record: &Record, note: &str) -> Result<()> {
        let held = self.held_file(&record.id);
        std::fs::write(&held, note).map_err(io("write", &held))?;
        inside(record, cut_off)
    }

    fn images_of(&self, record: &Record) -> PathBuf {
        self.context.container_dir(&record.id).join(CRIU_IMAGES_DIR)
    }

    /// Only root may look into it, because a program's memory has its secrets.
    fn fresh_images(&self, record: &Record) -> Result<PathBuf> {
        let images = self.images_of(record);
        self.context.discard(&images)?;
        DirBuilder::new().mode(0o700).create(&images).map_err(io("create folder", &images))?;
        Ok(images)
    }
}

/// A command that has failed.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Run(std::io::Error),
    /// The last line of its standard error has the reason.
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

/// Refuses a writable layer whose two copies would take more than half of the free room. Archives have no holes, so a file that
/// costs a container nothing could fill the disk.
fn check_disk_space(upper: &Path) -> Result<()> {
    let size = gantry_images::changes::tree_size(upper)
        .map_err(|error| io("measure", upper)(std::io::Error::other(whole(&error))))?;
    let disk = rustix::fs::statvfs(upper).map_err(|error| io("look at", upper)(error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if size > free / 4 {
        return Err(Conflict::NoSpaceToMigrate { size, free }.into());
    }
    Ok(())
}

/// A file that takes nothing more when the container has to go on.
struct DeadlineWriter<'f> {
    file: &'f File,
    deadline: Instant,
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

fn write_archive(dir: &Path, file: DeadlineWriter<'_>, whiteouts: Whiteouts) -> Result<()> {
    let mut out = BufWriter::with_capacity(1 << 20, file);
    let packed = pack(&Root::open(dir)?, &mut out, whiteouts).map_err(|e| std::io::Error::other(whole(&e)));
    packed.and_then(|()| out.flush()).map_err(io("make an archive of", dir))
}

fn read_archive(archive: impl Read, dir: &Path, whiteouts: Whiteouts) -> Result<()> {
    let mut archive = TarReader::new(BufReader::with_capacity(1 << 20, archive));
    let unpacked = unpack(&mut archive, Root::open(dir)?, &Limits::default(), whiteouts);
    unpacked.map(drop).map_err(|error| io("unpack into", dir)(std::io::Error::other(whole(&error))))
}

type FilterResult = std::result::Result<(), gantry_linux::netlink::Error>;

/// Does something in the network namespace of a container.
fn inside(record: &Record, operation: impl FnOnce() -> FilterResult + Send) -> Result<()> {
    let failed =
        |source| Error::Sandbox { operation: format!("filter the packets of {}", record.id.short()), source };
    let done = NetNs::open(&record.sandbox_key).and_then(|netns| netns.run(operation));
    done.map_err(|error| failed(error.into()))?.map_err(|error| failed(error.into()))
}

/// Drops all packets from and to others, before connection tracking sees them. Peers send them again later.
fn cut_off() -> FilterResult {
    let mut table = Transaction::new(Family::Inet, HOLD_TABLE);
    table.fresh_table();
    table.base_chain("in", ChainKind::Filter, Hook::Prerouting, -300);
    table.rule("in", &Rule::new().not_input("lo").drop());
    table.base_chain("out", ChainKind::Filter, Hook::Output, -300);
    table.rule("out", &Rule::new().not_output("lo").drop());
    table.commit(&mut Socket::netfilter()?)
}

fn reconnect(record: &Record) -> FilterResult {
    nft::remove_table(&mut Socket::netfilter()?, Family::Inet, HOLD_TABLE)?;
    // A bridge that has seen the container's MAC address behind a tunnel learns its place only from a frame of it.
    let endpoints = record.networks.values().filter_map(|membership| membership.endpoint.as_ref());
    for gateway in endpoints.flat_map(|endpoint| &endpoint.addresses).filter_map(|address| address.gateway) {
        let any: IpAddr =
            if gateway.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let _lost = UdpSocket::bind((any, 0)).and_then(|socket| socket.send_to(&[], (gateway, DISCARD_PORT)));
    }
    Ok(())
}
