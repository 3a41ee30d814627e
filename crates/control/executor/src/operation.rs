//! Runs a step of a plan: a command in a replica's container, or a backup or restore of its volumes.

mod verify;

use crate::find;
use crate::hooks::OUTPUT_TAIL_BYTES;
use crate::restic::{INCOMPLETE, Restic, ResticError, Snapshot, backup_tag};
use futures_util::StreamExt;
use gantry_cluster::executor::{Adopted, TaskContext, TaskController, TaskError, TaskExit, async_trait};
use gantry_engine::{Attachment, ContainerView, Engine, ExecSpec, ExecStart, MountPoint, StdStream};
use gantry_model::backup::{BackupRef, DUMP, replica_source};
use gantry_model::error::chain;
use gantry_model::id::ExecId;
use gantry_model::plan::{BackupSource, Operation, OperationKind};
use gantry_model::task::TaskContainerStatus;
use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Runs its first argument so that a pipeline fails if any of its commands does. Debian 12's `sh` cannot, but
/// its images have Bash.
const PIPEFAIL: &str = r#"if (set -o pipefail) 2>/dev/null; then exec /bin/sh -o pipefail -c "$1"; fi
if command -v bash >/dev/null; then exec bash -o pipefail -c "$1"; fi
case $1 in *[!\|]\|[!\|]*)
  echo "the image has no shell with pipefail, so a failure in the pipeline would go unnoticed. Remove the pipe" >&2
  exit 2
esac
exec /bin/sh -c "$1""#;
/// A download leaves this many bytes free for the running services, or a tenth of the free space if that is
/// less.
const RESERVED_BYTES: u64 = 1 << 30;
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Prefix of the tags `volume=NAME:MOUNT_POINT`. A restore goes by mount point, because the name of an
/// anonymous volume differs in a new cluster.
const VOLUME_TAG: &str = "volume=";

/// A failed step.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("the replica's container no longer exists")]
    NoContainer,
    #[error("the cluster has no backup destination. Run `gantry backup init`")]
    NoRepository,
    #[error("the container has no writable local volume. Mount one, or set backup.command")]
    NoVolumes,
    #[error("container {container} is writing to volume {volume}. Stop it, or set backup.command")]
    Written { volume: String, container: String },
    #[error("no backup {id} of {subject} exists in {url}. See `gantry backup ls`")]
    NoBackup { id: String, subject: String, url: String },
    #[error("the backup has no volume for {0}")]
    NoVolumeInBackup(String),
    #[error("the command exited with code {code}{}{output}", if output.is_empty() { "" } else { ": " })]
    Exit { code: i32, output: String },
    #[error(
        "the backup does not fit in the {0} MiB that are free beside the current data. Free some disk space"
    )]
    NoSpace(u64),
    #[error("the disk has too little room for a copy of the volumes")]
    NoRoomForCopy,
    #[error(transparent)]
    Transfer(#[from] gantry_engine::TransferError),
    #[error("the copy has exited with code {code}: {output}")]
    CopyExited { code: i32, output: String },
    #[error("the copy has failed its health check: {0}")]
    CopyUnhealthy(String),
    #[error(transparent)]
    Spec(#[from] crate::container::SpecError),
    #[error("the step was interrupted")]
    Join(#[from] tokio::task::JoinError),
    #[error("the backup command printed nothing")]
    EmptyDump,
    #[error("failed to transfer the dump")]
    Pipe(#[source] io::Error),
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error(transparent)]
    Engine(#[from] gantry_engine::Error),
}

type Result<T> = std::result::Result<T, StepError>;

/// Controller for a task that runs an [`Operation`].
pub(crate) struct OperationController {
    engine: Engine,
    context: TaskContext,
    operation: Operation,
    /// Held while a copy is created, which continues even if the operation is canceled.
    creating: Arc<tokio::sync::Mutex<()>>,
    /// What the operation has counted, once it has succeeded.
    count: OnceLock<u64>,
}

/// A command in a container. It is killed when it is dropped.
struct Process<'e> {
    engine: &'e Engine,
    id: ExecId,
}

impl Drop for Process<'_> {
    fn drop(&mut self) {
        self.engine.processes.kill(&self.id);
    }
}

impl Process<'_> {
    /// Waits for the command to succeed. Copies its standard output to `sink`, and returns the number of
    /// bytes.
    async fn finish(
        &self,
        mut frames: gantry_engine::ResultStream<gantry_engine::Frame>,
        mut sink: Option<&mut (dyn AsyncWrite + Send + Unpin)>,
    ) -> Result<usize> {
        let (mut tail, mut copied) = (Vec::new(), 0);
        while let Some(frame) = frames.next().await.transpose()? {
            match sink.as_mut().filter(|_| frame.stream == StdStream::Stdout) {
                Some(sink) => {
                    sink.write_all(&frame.bytes).await.map_err(StepError::Pipe)?;
                    copied += frame.bytes.len();
                }
                None => {
                    tail.extend_from_slice(&frame.bytes);
                    tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL_BYTES));
                }
            }
        }
        match self.engine.processes.wait(&self.id).await? {
            0 => Ok(copied),
            code => Err(StepError::Exit { code, output: String::from_utf8_lossy(&tail).trim().to_owned() }),
        }
    }
}

impl OperationController {
    pub fn new(engine: Engine, context: TaskContext, operation: Operation) -> Self {
        Self { engine, context, operation, creating: Arc::default(), count: OnceLock::new() }
    }

    async fn run(&self) -> Result<()> {
        let report = |count: u64| _ = self.count.set(count);
        match &self.operation.kind {
            OperationKind::Run(command) => self.run_command(&self.container()?, &[command]).await,
            // A job has the controller of an ordinary task.
            OperationKind::Job(_) => Err(StepError::NoContainer),
            OperationKind::ClearVolumes => {
                for volume in self.volumes().await? {
                    log_replaced(&volume.name, self.engine.volumes.clear(&volume.name).await?);
                }
                Ok(())
            }
            OperationKind::FindBackups => {
                let restic = self.restic()?;
                let is_foreign = |it: &Snapshot| it.backup().is_some() && it.origin() != restic.0.origin;
                report(restic.snapshots().await?.into_iter().filter(is_foreign).count() as u64);
                Ok(())
            }
            OperationKind::Preload => self.back_up_volumes(None, false).await.map(drop),
            OperationKind::BackupSnapshot(id) => self.back_up_volumes(Some(id), true).await.map(report),
            OperationKind::Backup(BackupSource { id, command: None }) => {
                self.back_up_volumes(Some(id), false).await.map(report)
            }
            OperationKind::Backup(BackupSource { id, command: Some(command) }) => {
                self.back_up_dump(id, command).await.map(report)
            }
            OperationKind::Prune(unwanted) => {
                let restic = self.restic()?;
                restic.open().await?;
                let is_unwanted = |it: &Snapshot| match it.backup() {
                    Some(id) => {
                        unwanted.iter().any(|one| one == id || *one == format!("{id}/{}", it.hostname))
                    }
                    None => it.hostname.starts_with("preload-"),
                };
                Ok(restic.forget(true, is_unwanted).await?)
            }
            OperationKind::Check(part, parts) => {
                let restic = self.restic()?;
                restic.open().await?;
                Ok(restic.check_data(*part, *parts).await?)
            }
            OperationKind::Download(backup, restore) => {
                self.download(backup, &self.volumes().await?, restore).await
            }
            OperationKind::Swap(restore) => {
                for volume in self.volumes().await? {
                    log_replaced(&volume.name, self.engine.volumes.swap(&volume.name, restore).await?);
                }
                Ok(())
            }
            OperationKind::Revert(restore) => {
                for volume in self.volumes().await? {
                    self.engine.volumes.revert(&volume.name, restore).await?;
                }
                Ok(())
            }
            OperationKind::Discard(restore) => {
                self.engine.volumes.discard_staged(restore);
                Ok(())
            }
            OperationKind::Load { backup, command, restore } => {
                let dump = self.download_dump(backup).await?;
                match self.copy_aside(&dump, restore).await {
                    Ok(()) => report(1),
                    // A database may need its dump most when its disk is full.
                    Err(error) => {
                        tracing::warn!(error = chain(&error), "loading a dump without a copy of the data")
                    }
                }
                self.load(&self.container()?, dump, command).await
            }
            OperationKind::Verify(verification) => Box::pin(self.verify(verification)).await,
        }
    }

    fn container(&self) -> Result<ContainerView> {
        find(&self.engine, &self.operation.host).ok_or(StepError::NoContainer)
    }

    fn restic(&self) -> Result<Restic> {
        self.operation.repository.clone().map(Restic).ok_or(StepError::NoRepository)
    }

    /// Returns the mounts of the volumes that hold the replica's data. Caches and shared storage have no ID.
    async fn volumes(&self) -> Result<Vec<MountPoint>> {
        let mut volumes: Vec<MountPoint> = Vec::new();
        for mount in self.container()?.mounts.into_iter().filter(|mount| mount.r#type == "volume" && mount.rw)
        {
            if volumes.iter().all(|it| it.name != mount.name)
                && self.engine.volumes.id(&mount.name).await.is_some()
            {
                volumes.push(mount);
            }
        }
        Ok(volumes)
    }

    async fn run_command(&self, container: &ContainerView, arguments: &[&str]) -> Result<()> {
        let (process, attachment) = self.exec(container, arguments, false).await?;
        process.finish(attachment.output, None).await.map(drop)
    }

    /// Starts `sh -c` with `arguments`.
    async fn exec(
        &self,
        container: &ContainerView,
        arguments: &[&str],
        has_input: bool,
    ) -> Result<(Process<'_>, Attachment)> {
        let spec = ExecSpec {
            cmd: ["/bin/sh", "-c"].iter().chain(arguments).map(|word| (*word).to_owned()).collect(),
            env: self.operation.env.clone(),
            attach_stdin: has_input,
            attach_stdout: true,
            attach_stderr: true,
            ..ExecSpec::default()
        };
        let id = self.engine.processes.create(container.id.as_str(), spec).await?;
        let process = Process { engine: &self.engine, id };
        let started =
            self.engine.processes.start(&process.id, ExecStart::Attached { console_size: None }).await?;
        Ok((process, started.ok_or(StepError::NoContainer)?))
    }

    /// Backs up the volumes as the backup `id`. Without an ID, only uploads them while they are in use.
    /// Returns their size in bytes.
    async fn back_up_volumes(&self, id: Option<&str>, from_snapshot: bool) -> Result<u64> {
        let (restic, volumes, replica) =
            (self.restic()?, self.volumes().await?, replica_source(self.context.task.slot));
        if volumes.is_empty() {
            return Err(StepError::NoVolumes);
        }
        restic.open().await?;
        let names: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
        let root = self.engine.volumes.open_for_backup(&names, from_snapshot).await?;
        let dir = root.path();
        // Backing up `.` would lose the owner of the volume's root directory.
        let paths: Vec<PathBuf> = volumes.iter().map(|volume| data_path(&volume.name)).collect();
        // A preload is never a parent: a write to a mapped file after it need not change the file's times.
        let is_parent = |snapshot: &Snapshot| snapshot.hostname == replica && snapshot.backup().is_some();
        let Some(id) = id else {
            self.check_writers(&volumes, Some(&self.container()?))?;
            let parent = restic.own_snapshots().await?.into_iter().rfind(is_parent);
            return match restic
                .back_up_paths(
                    dir,
                    &paths,
                    &format!("preload-{}", self.context.task.slot),
                    &[],
                    parent.as_ref(),
                )
                .await
            {
                // Files may vanish while the container runs.
                Err(ResticError::Failed { code: Some(INCOMPLETE), .. }) => Ok(0),
                other => Ok(other?),
            };
        };
        let check_writers = || if from_snapshot { Ok(()) } else { self.check_writers(&volumes, None) };
        check_writers()?;
        let parent = restic.own_snapshots().await?.into_iter().rfind(is_parent);
        let tags = volumes.iter().map(|volume| volume_tag(&volume.name, volume)).chain([backup_tag(id)]);
        let saved = restic.back_up_paths(dir, &paths, &replica, &Vec::from_iter(tags), parent.as_ref()).await;
        let saved = saved.map_err(StepError::from).and_then(|bytes| check_writers().map(|()| bytes));
        if saved.is_err() {
            // restic saves a snapshot even if it could not read every file.
            drop(
                restic
                    .forget(false, |snapshot| snapshot.hostname == replica && snapshot.backup() == Some(id))
                    .await,
            );
        }
        saved
    }

    /// Fails if a running container other than `own` can write to one of the volumes.
    fn check_writers(&self, volumes: &[MountPoint], own: Option<&ContainerView>) -> Result<()> {
        let others =
            self.engine.containers.list().into_iter().filter(|it| own.is_none_or(|own| own.id != it.id));
        for other in others.filter(|other| other.state.alive()) {
            let writes =
                |mount: &&MountPoint| mount.rw && volumes.iter().any(|volume| volume.name == mount.name);
            if let Some(mount) = other.mounts.iter().find(writes) {
                return Err(StepError::Written { volume: mount.name.clone(), container: other.name.clone() });
            }
        }
        Ok(())
    }

    async fn back_up_dump(&self, id: &str, command: &str) -> Result<u64> {
        let restic = self.restic()?;
        restic.open().await?;
        // On an early return, restic is killed with its input still open, so it saves no snapshot.
        let mut child = restic.back_up_stdin(DUMP, DUMP, id)?;
        let (process, attachment) = self.exec(&self.container()?, &[PIPEFAIL, "sh", command], false).await?;
        let sink = child.stdin.as_mut().map(|input| input as _);
        let pipe = match process.finish(attachment.output, sink).await {
            Ok(0) => return Err(StepError::EmptyDump),
            Ok(_) => Ok(()),
            // restic has exited, and its own error says why.
            Err(error @ StepError::Pipe(_)) => Err(error),
            Err(error) => return Err(error),
        };
        let bytes = restic.finish_backup(child).await?;
        pipe.map(|()| bytes)
    }

    async fn snapshot(&self, BackupRef { id, origin, .. }: &BackupRef, subject: String) -> Result<Snapshot> {
        let restic = self.restic()?;
        let is_wanted =
            |it: &Snapshot| it.hostname == subject && it.backup() == Some(id) && it.origin() == origin;
        let found = restic.snapshots().await?.into_iter().rfind(is_wanted);
        found.ok_or_else(|| StepError::NoBackup { id: id.clone(), subject, url: restic.0.url() })
    }

    /// Stages the data that a backup has for the mount points of `volumes`.
    async fn download(&self, backup: &BackupRef, volumes: &[MountPoint], restore: &str) -> Result<()> {
        let restic = self.restic()?;
        if volumes.is_empty() {
            return Err(StepError::NoVolumes);
        }
        let (snapshot, disk) = (
            self.snapshot(backup, replica_source(self.context.task.slot)).await?,
            self.engine.volumes.temp_file()?,
        );
        for volume in volumes {
            let mut names = snapshot.tags.iter().filter_map(|tag| {
                let name = tag.strip_prefix(VOLUME_TAG)?.split_once(':')?.0;
                (*tag == volume_tag(name, volume) && gantry_model::container::check_volume_name(name).is_ok())
                    .then_some(name)
            });
            let name = names.next().ok_or_else(|| StepError::NoVolumeInBackup(volume.destination.clone()))?;
            let new = self.engine.volumes.begin_replacement(&volume.name, &data_path(name)).await?;
            while_space_remains(&disk, restic.restore(&snapshot, name, new.root())).await?;
            new.stage(restore).await?;
        }
        Ok(())
    }

    async fn download_dump(&self, backup: &BackupRef) -> Result<File> {
        let (snapshot, mut file) =
            (self.snapshot(backup, DUMP.to_owned()).await?, self.engine.volumes.temp_file()?);
        let copy = file.try_clone().map_err(StepError::Pipe)?;
        while_space_remains(&file, self.restic()?.dump(&snapshot, DUMP, copy)).await?;
        file.rewind().map_err(StepError::Pipe)?;
        Ok(file)
    }

    /// Copies the volumes as they are at one moment, and pauses the container only for the last changes.
    async fn copy_aside(&self, dump: &File, restore: &str) -> Result<()> {
        let (volumes, store) = (self.volumes().await?, &self.engine.volumes);
        if volumes.is_empty() {
            return Err(StepError::NoVolumes);
        }
        if volumes.iter().all(|volume| store.can_revert(&volume.name, restore)) {
            // An earlier attempt has made the copy, and may have changed the data since.
            return Ok(());
        }
        let (mut copies, mut needed) = (Vec::new(), dump.metadata().map_err(StepError::Pipe)?.len());
        for volume in &volumes {
            // The loaded data needs room too.
            needed += 2 * store.plain_size(&volume.name).await.unwrap_or_default();
            copies.push(store.begin_copy(&volume.name).await?);
        }
        if free_space(dump) < needed {
            return Err(StepError::NoRoomForCopy);
        }
        let pass = async |mut copies: Vec<gantry_engine::VolumeCopy>, is_final| -> Result<_> {
            let copy = move || copies.iter_mut().try_for_each(|copy| copy.pass(is_final)).map(|()| copies);
            Ok(gantry_task::spawn_blocking(copy).await??)
        };
        // The second pass takes over what has changed during the long first one.
        let copies = pass(pass(copies, false).await?, false).await?;
        let container = self.container()?.id;
        self.engine.containers.pause(container.as_str()).await?;
        let copies = pass(copies, true).await;
        self.engine.containers.unpause(container.as_str()).await?;
        for (volume, copy) in volumes.iter().zip(copies?) {
            log_replaced(&volume.name, Some(copy.set_aside(restore).await?));
        }
        Ok(())
    }

    async fn load(&self, container: &ContainerView, file: File, command: &str) -> Result<()> {
        let (process, Attachment { mut input, output, .. }) =
            self.exec(container, &[PIPEFAIL, "sh", command], true).await?;
        let feed = async {
            let Some(input) = input.as_mut() else { return Ok(()) };
            match tokio::io::copy(&mut tokio::fs::File::from_std(file), input).await {
                Ok(_) => input.shutdown().await.map_err(StepError::Pipe),
                // The command has stopped reading, and its exit code decides.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
                {
                    Ok(())
                }
                // The input stays open, so that a partial dump is never committed.
                Err(error) => Err(StepError::Pipe(error)),
            }
        };
        let restored = tokio::try_join!(feed, process.finish(output, None));
        drop(process);
        restored.map(drop)
    }
}

/// Returns the bytes that are free on the file system of `file`.
fn free_space(file: &File) -> u64 {
    rustix::fs::fstatvfs(file).map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize))
}

/// Ends a download before it fills the file system of `disk`. Its size would not tell whether it fits,
/// because files can be sparse and file systems can compress.
async fn while_space_remains(
    disk: &File,
    download: impl Future<Output = std::result::Result<(), ResticError>>,
) -> Result<()> {
    let before = free_space(disk);
    let is_full = async {
        while free_space(disk) > RESERVED_BYTES.min(before / 10) {
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = download => Ok(result?),
        () = is_full => Err(StepError::NoSpace(before >> 20)),
    }
}

/// Returns the path of a volume's data in a snapshot.
fn data_path(volume: &str) -> PathBuf {
    Path::new(volume).join("_data")
}

/// restic splits tags at commas.
fn volume_tag(name: &str, mount: &MountPoint) -> String {
    format!("{VOLUME_TAG}{name}:{}", mount.destination.trim().replace(',', "%2C"))
}

fn log_replaced(volume: &str, kept: Option<String>) {
    if let Some(kept) = kept {
        tracing::info!(volume, kept, "replaced a volume's data, and kept the old data in another volume");
    }
}

#[async_trait]
impl TaskController for OperationController {
    async fn adopt(&self) -> Adopted {
        Adopted::Nothing
    }

    async fn prepare(&self) -> std::result::Result<(), TaskError> {
        Ok(())
    }

    async fn start(&self) -> std::result::Result<(), TaskError> {
        Ok(())
    }

    async fn wait(&self) -> std::result::Result<TaskExit, TaskError> {
        self.run().await?;
        Ok(TaskExit { code: 0 })
    }

    // The agent drops the future of `wait`, which kills the processes.
    async fn stop(&self) -> std::result::Result<(), TaskError> {
        if let (OperationKind::Load { .. }, Ok(container)) = (&self.operation.kind, self.container()) {
            // It is paused only if the step, or an earlier daemon, has ended during the last pass of the
            // copy.
            drop(self.engine.containers.unpause(container.id.as_str()).await);
        }
        Ok(self.remove_copy().await?)
    }

    async fn remove(&self) -> std::result::Result<(), TaskError> {
        Ok(())
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        Some(TaskContainerStatus { count: Some(*self.count.get()?), ..TaskContainerStatus::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::PIPEFAIL;

    #[test]
    fn a_failure_early_in_a_pipeline_is_never_a_success() {
        // Without Bash, the result depends on whether this machine's `sh` has pipefail.
        for path in ["/usr/bin:/bin", "/nonexistent"] {
            let succeeds = |command: &str| {
                let mut shell = std::process::Command::new("/bin/sh");
                shell
                    .env("PATH", path)
                    .args(["-c", PIPEFAIL, "sh", command])
                    .output()
                    .unwrap()
                    .status
                    .success()
            };
            assert!(!succeeds("false | true") && succeeds("false || true"), "{path}");
            assert!(succeeds("true | true") || path == "/nonexistent");
        }
    }
}
