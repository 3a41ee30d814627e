//! Runs a step of a plan: a command in a replica's container, or a backup or restore of its volumes.

use crate::find;
use crate::hooks::OUTPUT_TAIL_BYTES;
use crate::restic::{Restic, ResticError, Snapshot, backup_tag};
use futures_util::StreamExt;
use gantry_cluster::executor::{Adopted, TaskController, TaskError, TaskExit, async_trait};
use gantry_engine::{Attachment, ContainerView, Engine, ExecSpec, ExecStart, MountPoint, StdStream};
use gantry_model::id::ExecId;
use gantry_model::plan::{BackupSource, Operation, OperationKind};
use gantry_model::task::TaskContainerStatus;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The restic host and file name of a dump.
const DUMP: &str = "dump";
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
    #[error(
        "no backup {id} of {subject} exists in {url}. See `gantry backup ls`. To restore a dump, the service \
         needs backup.command, and to restore volumes, it must not have it"
    )]
    NoBackup { id: String, subject: String, url: String },
    #[error("the backup has no volume for {0}")]
    NoVolumeInBackup(String),
    #[error("the command exited with code {code}{}{output}", if output.is_empty() { "" } else { ": " })]
    Exit { code: i32, output: String },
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
    pub engine: Engine,
    pub slot: u64,
    pub operation: Operation,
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
    async fn run(&self) -> Result<()> {
        match &self.operation.kind {
            OperationKind::Run(command) => {
                let (process, attachment) = self.exec(command, false).await?;
                process.finish(attachment.output, None).await.map(drop)
            }
            // A job has the controller of an ordinary task.
            OperationKind::Job(_) => Err(StepError::NoContainer),
            OperationKind::ClearVolumes => {
                for volume in self.volumes().await? {
                    log_replaced(&volume.name, self.engine.volumes.clear(&volume.name).await?);
                }
                Ok(())
            }
            OperationKind::Preload => self.back_up_volumes(None, false).await,
            OperationKind::BackupSnapshot(id) => self.back_up_volumes(Some(id), true).await,
            OperationKind::Backup(BackupSource { id, command: None }) => {
                self.back_up_volumes(Some(id), false).await
            }
            OperationKind::Backup(BackupSource { id, command: Some(command) }) => {
                self.back_up_dump(id, command).await
            }
            OperationKind::Prune(retention) => {
                let restic = self.restic()?;
                restic.open().await?;
                restic.forget(|it| it.backup().is_none() && it.hostname.starts_with("preload-")).await?;
                Ok(restic.prune(retention).await?)
            }
            OperationKind::CheckBackup(source) => self.snapshot(source).await.map(drop),
            OperationKind::Restore(source) => match (self.snapshot(source).await?, &source.command) {
                (snapshot, Some(command)) => self.restore_dump(&snapshot, command).await,
                (snapshot, None) => self.restore_volumes(&snapshot).await,
            },
        }
    }

    fn container(&self) -> Result<ContainerView> {
        find(&self.engine, &self.operation.host).ok_or(StepError::NoContainer)
    }

    fn restic(&self) -> Result<Restic> {
        self.operation.repository.clone().map(Restic).ok_or(StepError::NoRepository)
    }

    fn replica(&self) -> String {
        format!("replica-{}", self.slot)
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

    async fn exec(&self, command: &str, has_input: bool) -> Result<(Process<'_>, Attachment)> {
        let spec = ExecSpec {
            cmd: ["/bin/sh", "-c", command].map(str::to_owned).into(),
            env: self.operation.env.clone(),
            attach_stdin: has_input,
            attach_stdout: true,
            attach_stderr: true,
            ..ExecSpec::default()
        };
        let id = self.engine.processes.create(self.container()?.id.as_str(), spec).await?;
        let process = Process { engine: &self.engine, id };
        let started =
            self.engine.processes.start(&process.id, ExecStart::Attached { console_size: None }).await?;
        Ok((process, started.ok_or(StepError::NoContainer)?))
    }

    /// Backs up the volumes as the backup `id`. Without an ID, only uploads them while they are in use.
    async fn back_up_volumes(&self, id: Option<&str>, from_snapshot: bool) -> Result<()> {
        let (restic, volumes, replica) = (self.restic()?, self.volumes().await?, self.replica());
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
            let parent = restic.snapshots().await?.into_iter().rfind(is_parent);
            return match restic
                .back_up_paths(dir, &paths, &format!("preload-{}", self.slot), &[], parent.as_ref())
                .await
            {
                // Files may vanish while the container runs.
                Err(ResticError::Failed { message, .. }) if message.contains("could not be read") => Ok(()),
                other => Ok(other?),
            };
        };
        let check_writers = || if from_snapshot { Ok(()) } else { self.check_writers(&volumes, None) };
        check_writers()?;
        let parent = restic.snapshots().await?.into_iter().rfind(is_parent);
        let tags = volumes.iter().map(|volume| volume_tag(&volume.name, volume)).chain([backup_tag(id)]);
        let saved = restic.back_up_paths(dir, &paths, &replica, &Vec::from_iter(tags), parent.as_ref()).await;
        let saved = saved.map_err(StepError::from).and_then(|()| check_writers());
        if saved.is_err() {
            // restic saves a snapshot even if it could not read every file.
            drop(
                restic.forget(|snapshot| snapshot.hostname == replica && snapshot.backup() == Some(id)).await,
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

    async fn back_up_dump(&self, id: &str, command: &str) -> Result<()> {
        let restic = self.restic()?;
        restic.open().await?;
        // On an early return, restic is killed with its input still open, so it saves no snapshot.
        let mut child = restic.back_up_stdin(DUMP, DUMP, id)?;
        let (process, attachment) = self.exec(command, false).await?;
        let sink = child.stdin.as_mut().map(|input| input as _);
        let pipe = match process.finish(attachment.output, sink).await {
            Ok(0) => return Err(StepError::EmptyDump),
            Ok(_) => Ok(()),
            // restic has exited, and its own error says why.
            Err(error @ StepError::Pipe(_)) => Err(error),
            Err(error) => return Err(error),
        };
        restic.check("backup", child.wait_with_output().await.map_err(ResticError::from)?)?;
        pipe
    }

    async fn snapshot(&self, BackupSource { id, command }: &BackupSource) -> Result<Snapshot> {
        let restic = self.restic()?;
        let subject = if command.is_some() { DUMP.to_owned() } else { self.replica() };
        let is_wanted = |it: &Snapshot| it.hostname == subject && it.backup() == Some(id);
        let found = restic.snapshots().await?.into_iter().rfind(is_wanted);
        found.ok_or_else(|| StepError::NoBackup { id: id.clone(), subject, url: restic.0.url() })
    }

    async fn restore_volumes(&self, snapshot: &Snapshot) -> Result<()> {
        let volumes = self.volumes().await?;
        let mut restored = Vec::new();
        for volume in &volumes {
            let mut names = snapshot.tags.iter().filter_map(|tag| {
                let name = tag.strip_prefix(VOLUME_TAG)?.split_once(':')?.0;
                (*tag == volume_tag(name, volume) && gantry_model::container::check_volume_name(name).is_ok())
                    .then_some(name)
            });
            let name = names.next().ok_or_else(|| StepError::NoVolumeInBackup(volume.destination.clone()))?;
            let new = self.engine.volumes.begin_replacement(&volume.name, &data_path(name)).await?;
            self.restic()?.restore(snapshot, name, new.root()).await?;
            restored.push((&volume.name, new));
        }
        if restored.is_empty() {
            return Err(StepError::NoVolumes);
        }
        for (volume, new) in restored {
            log_replaced(volume, new.commit().await?);
        }
        Ok(())
    }

    async fn restore_dump(&self, snapshot: &Snapshot, command: &str) -> Result<()> {
        let restic = self.restic()?;
        let mut child =
            restic.command("dump").args([&snapshot.id, DUMP]).spawn().map_err(ResticError::from)?;
        let (process, Attachment { mut input, output, .. }) = self.exec(command, true).await?;
        let feed = async {
            let Some((dump, input)) = child.stdout.as_mut().zip(input.as_mut()) else { return Ok(()) };
            if tokio::io::copy(dump, input).await.is_err() {
                // The command has stopped reading, and its exit code decides.
                return Ok(());
            }
            // The input is closed only after restic has succeeded, so that a partial dump is never committed.
            restic.check("dump", child.wait_with_output().await.map_err(ResticError::from)?)?;
            input.shutdown().await.map_err(StepError::Pipe)
        };
        let restored = tokio::try_join!(feed, process.finish(output, None));
        drop(process);
        restored.map(drop)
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
        Ok(())
    }

    async fn remove(&self) -> std::result::Result<(), TaskError> {
        Ok(())
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        None
    }
}
