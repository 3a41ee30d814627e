//! Runs a step of a plan: a command in a replica's container, or a backup or restore of its volumes.

mod archive;
mod dump;
mod host_path;
mod snapshot;
mod space;
mod verify;

use crate::container::LABEL_SERVICE_ID;
use crate::find;
use crate::hooks::OUTPUT_TAIL_BYTES;
use crate::restic::VOLUME_TAG;
use crate::restic::{INCOMPLETE, Restic, ResticError, Snapshot, backup_tag};
use futures_util::StreamExt;
use gantry_cluster::executor::{Adopted, TaskContext, TaskController, TaskError, TaskExit, async_trait};
use gantry_engine::{
    Attachment, ContainerView, Engine, ExecSpec, ExecStart, MountPoint, Paused, StdStream, VolumeCopy,
};
use gantry_model::backup::{BackupRef, FILES, replica_source};
use gantry_model::container::{ContainerStatus, check_volume_name, clean_path};
use gantry_model::digest::Digest;
use gantry_model::id::ExecId;
use gantry_model::plan::{BackupSource, Operation, OperationKind, OperationOutput};
use gantry_model::task::TaskContainerStatus;
use gantry_model::task_volume::is_data_path;
use gantry_resources::application::LABEL_STACK;
use host_path::HostPath;
use space::while_space_remains;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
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

/// A failed step.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("the replica's container no longer exists")]
    NoContainer,
    #[error("the cluster has no backup destination. Run `gantry backup init`")]
    NoRepository,
    #[error(
        "the container has no writable local volume or bind mount to back up. Mount one, or set backup.command"
    )]
    NoVolumes,
    #[error("container {container} is writing to {data}. Stop it first")]
    Written { data: String, container: String },
    #[error("cannot replace {data}: it is mounted. First stop container {container}")]
    Mounted { data: String, container: String },
    #[error("{0}, which had the data that was set aside, has been removed")]
    AsideRemoved(String),
    #[error("failed to {operation} {path}")]
    HostPath { operation: &'static str, path: String, source: io::Error },
    #[error("the bind mount {path} contains {inner}. Leave it out with backup.exclude-binds")]
    Contains { path: String, inner: String },
    #[error("no backup {id} of {subject} exists in {url}. See `gantry backup ls`")]
    NoBackup { id: String, subject: String, url: String },
    #[error("the backup has no data for {0}. Choose another backup, or remove that mount for the restore")]
    NoVolumeInBackup(String),
    #[error(
        "the backup has data for {0}, but the volume there is not the replica's own, or has lost its ID. Mount \
         a local volume there, or remove that mount for the restore"
    )]
    SkippedVolume(String),
    #[error("the command exited with code {code}{}{output}", if output.is_empty() { "" } else { ": " })]
    Exit { code: i32, output: String },
    #[error("failed to copy {path}: {message}")]
    Copy { path: String, message: String },
    #[error("the data changes too fast: its last changes could not be copied during a pause of {0} s")]
    PauseTooLong(u64),
    #[error(
        "the copy does not fit in the {0} MiB that are free beside the current data. Free some disk space"
    )]
    NoSpace(u64),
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
    #[error(
        "the container started without the current archive. Make sure that the destination is available on its \
         node, and run `gantry service update --force {0}`"
    )]
    NoArchive(String),
    #[error(transparent)]
    Archive(#[from] crate::archive::ArchiveError),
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
    output: OnceLock<OperationOutput>,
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
        Self { engine, context, operation, creating: Arc::default(), output: OnceLock::new() }
    }

    async fn run(&self) -> Result<()> {
        let report = |output: OperationOutput| _ = self.output.set(output);
        let report_size = |bytes: u64| report(OperationOutput::SavedBytes(bytes));
        match &self.operation.kind {
            OperationKind::Run(command) => {
                let container = self.container()?;
                if self.context.task.spec.container_spec.is_some() {
                    self.engine.containers.rewrite_files(&container.id, &self.files()?)?;
                }
                self.run_command(&container, &[command]).await
            }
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
                if restic.snapshots().await?.iter().any(is_foreign) {
                    report(OperationOutput::OtherOrigin);
                }
                Ok(())
            }
            OperationKind::Preload => self.back_up_volumes(None, false).await.map(drop),
            OperationKind::BackupSnapshot(id) => self.back_up_volumes(Some(id), true).await.map(report_size),
            OperationKind::Backup(BackupSource { id, command: None }) => {
                self.back_up_volumes(Some(id), false).await.map(report_size)
            }
            OperationKind::Backup(BackupSource { id, command: Some(command) }) => {
                match self.operation.archive_restore_command {
                    Some(_) => Box::pin(self.back_up_to_archive(id, command)).await.map(report_size),
                    None => self.back_up_dump(id, command).await.map(report_size),
                }
            }
            OperationKind::BackupFiles(id) => {
                let (restic, mounts) = (self.restic()?, self.bind_mounts()?);
                restic.open().await?;
                self.back_up(&mounts, FILES, Some(id), false).await.map(report_size)
            }
            OperationKind::RestoreFiles(backup) => {
                let (mut mounts, id) = (self.bind_mounts()?, self.context.task.id.as_str());
                mounts.retain(|mount| HostPath::resolve(&mount.source).is_ok_and(|path| path.is_vacant()));
                if !mounts.is_empty() {
                    let added = match self.download(backup, FILES.to_owned(), &mounts, id).await {
                        Err(StepError::NoBackup { .. }) if self.operation.is_recovery => mounts.clone(),
                        added => added?,
                    };
                    mounts.retain(|mount| added.iter().all(|it| it.destination != mount.destination));
                }
                for_each_path(&mounts, "restore", id, |path, id| {
                    path.swap(id).and_then(|()| path.discard(id))
                })
                .await
            }
            OperationKind::Prune(expired) => {
                let restic = self.restic()?;
                restic.open().await?;
                let is_unwanted = |it: &Snapshot| match it.backup().map(str::to_owned) {
                    Some(id) => {
                        expired.backups.contains(&id) || expired.parts.contains(&(id, it.hostname.clone()))
                    }
                    None => it.hostname.starts_with("preload-"),
                };
                Ok(restic.forget(true, is_unwanted).await?)
            }
            OperationKind::Check(part, parts) => Ok(self.restic()?.check_data(*part, *parts).await?),
            OperationKind::Download(backup, restore) => {
                let (data, task) = (self.data().await?, &self.context.task);
                self.check_unmounted(&data, |it| {
                    it.spec
                        .program
                        .labels
                        .get(LABEL_SERVICE_ID)
                        .is_some_and(|id| id == task.service_id.as_str())
                })?;
                if let Some(command) = &self.operation.archive_restore_command {
                    return Box::pin(self.stage_from_archive(backup, command, &data, restore)).await;
                }
                for added in self.download(backup, replica_source(task.slot), &data, restore).await? {
                    self.stage_current(&added, restore).await?;
                }
                Ok(())
            }
            OperationKind::Swap(restore) => {
                let data = self.data().await?;
                self.check_unmounted(&data, |_| false)?;
                for volume in data.iter().filter(|mount| !is_bind(mount)) {
                    // A rollback can be undone only if it has set every volume aside.
                    let swapped =
                        self.engine.volumes.swap(&volume.name, restore, self.operation.host.is_empty());
                    log_replaced(&volume.name, swapped.await?);
                }
                for_each_path(&data, "replace", restore, HostPath::swap).await
            }
            OperationKind::Revert(restore) => {
                let data = self.data().await?;
                let is_swapped = |it: &&MountPoint| {
                    HostPath::resolve(&it.source).is_ok_and(|it| it.aside(restore).exists())
                };
                self.check_unmounted(&Vec::from_iter(data.iter().filter(is_swapped).cloned()), |_| false)?;
                for volume in data.iter().filter(|mount| !is_bind(mount)) {
                    self.engine.volumes.revert(&volume.name, restore).await?;
                }
                for_each_path(&data, "revert", restore, HostPath::revert).await
            }
            OperationKind::Discard(restore) => {
                self.engine.volumes.discard_staged(restore);
                // The container may be gone.
                let mounts = Vec::from_iter(self.operation.host_paths.iter().map(|path| bind_mount(path)));
                for_each_path(&mounts, "clean up beside", restore, HostPath::discard).await
            }
            OperationKind::Load { backup, command, restore } => {
                let dump = self.download_dump(backup).await?;
                if self.copy_aside(&dump, restore).await? {
                    report(OperationOutput::CopiedAside);
                }
                self.load(&self.container()?, dump, command).await
            }
            OperationKind::TakeSnapshot { application, id, expired } => {
                Box::pin(self.take_snapshot(application, id, expired)).await
            }
            OperationKind::StageSnapshot { application, id, is_set_aside, restore } => {
                Box::pin(self.stage_snapshot(application, id, *is_set_aside, restore)).await
            }
            OperationKind::Verify(verification) => Box::pin(self.verify(verification)).await,
        }
    }

    fn container(&self) -> Result<ContainerView> {
        find(&self.engine, &self.operation.host).ok_or(StepError::NoContainer)
    }

    /// Returns the secrets and configs of the operation's task.
    fn files(&self) -> Result<Vec<gantry_engine::InjectedFile>> {
        Ok(crate::container::request(&self.context, None, |name| Ok(name.to_owned()))?.files)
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

    /// Returns the container's mounts of the operation's host paths.
    fn bind_mounts(&self) -> Result<Vec<MountPoint>> {
        let mounts = self.container()?.mounts;
        let find = |path: &String| {
            let found = mounts.iter().find(|it| is_bind(it) && clean_path(&it.source) == Path::new(path));
            // The container is from before the service's last update.
            found.cloned().ok_or(StepError::NoContainer)
        };
        self.operation.host_paths.iter().map(find).collect()
    }

    /// Returns the mounts of the volumes and host paths that the operation works on.
    async fn data(&self) -> Result<Vec<MountPoint>> {
        let Operation { host, volumes, host_paths, .. } = &self.operation;
        if !host.is_empty() {
            return Ok([self.volumes().await?, self.bind_mounts()?].concat());
        }
        let volume = |name: &String| MountPoint {
            r#type: "volume".to_owned(),
            name: name.clone(),
            ..MountPoint::default()
        };
        Ok(volumes.iter().map(volume).chain(host_paths.iter().map(|path| bind_mount(path))).collect())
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

    /// Backs up the replica's data as the backup `id`. Without an ID, only uploads it while it is in use.
    /// Returns its size in bytes.
    async fn back_up_volumes(&self, id: Option<&str>, from_snapshot: bool) -> Result<u64> {
        let (restic, data, replica) =
            (self.restic()?, self.data().await?, replica_source(self.context.task.slot));
        if data.is_empty() {
            return Err(StepError::NoVolumes);
        }
        restic.open().await?;
        let own = self.container()?;
        let application = own.spec.program.labels.get(LABEL_STACK).map(String::as_str);
        let Some(id) = id else {
            self.check_writers(&data, |other| other.id == own.id || is_part_of(other, application))?;
            return match self.back_up(&data, &replica, None, false).await {
                // Files may vanish while the container runs.
                Err(StepError::Restic(ResticError::Failed { code: Some(INCOMPLETE), .. })) => Ok(0),
                other => other,
            };
        };
        let saved = match from_snapshot {
            true => self.back_up(&data, &replica, Some(id), true).await,
            false => {
                self.while_paused(&data, application, self.back_up(&data, &replica, Some(id), false)).await
            }
        };
        if saved.is_err() {
            // restic saves a snapshot even if it could not read every file.
            let is_own = |snapshot: &Snapshot| snapshot.hostname == replica && snapshot.backup() == Some(id);
            drop(restic.forget(false, is_own).await);
        }
        saved
    }

    /// Saves the part `source` of the backup `id`, or a preload for it. Returns its size in bytes.
    async fn back_up(
        &self,
        mounts: &[MountPoint],
        source: &str,
        id: Option<&str>,
        from_snapshot: bool,
    ) -> Result<u64> {
        let restic = self.restic()?;
        let names = Vec::from_iter(mounts.iter().filter(|it| !is_bind(it)).map(|it| it.name.as_str()));
        let root = self.engine.volumes.open_for_backup(&names, from_snapshot).await?;
        // Backing up `.` would lose the owner of the volume's root directory.
        let mut paths = Vec::from_iter(names.iter().map(|name| data_path(name)));
        for mount in mounts.iter().filter(|mount| is_bind(mount)) {
            let path = HostPath::resolve(&mount.source).map_err(path_error("read", &mount.source))?;
            let own = [Path::new(&restic.0.root), &self.engine.config().data_dir];
            if let Some(inner) = own.into_iter().find(|dir| dir.starts_with(path.path())) {
                let inner = inner.display().to_string();
                return Err(StepError::Contains { path: mount.source.clone(), inner });
            }
            root.link(&name_in_backup(mount), path.parent())?;
            paths.push(Path::new(&name_in_backup(mount)).join(path.name()));
        }
        // A preload is never a parent: a write to a mapped file after it need not change the file's times.
        let is_parent = |snapshot: &Snapshot| snapshot.hostname == source && snapshot.backup().is_some();
        let parent = restic.own_snapshots().await?.into_iter().rfind(is_parent);
        let tags = mounts.iter().map(|mount| volume_tag(&name_in_backup(mount), mount));
        let (host, tags) = match id {
            Some(id) => (source.to_owned(), tags.chain([backup_tag(id)]).collect()),
            None => (format!("preload-{}", self.context.task.slot), Vec::new()),
        };
        Ok(restic.back_up_paths(root.path(), &paths, &host, &tags, parent.as_ref()).await?)
    }

    /// Returns each live container that can write to `data`, with the name or path of what it writes to.
    fn writers(&self, data: &[MountPoint]) -> Vec<(ContainerView, String)> {
        let real = |mount: &MountPoint| std::fs::canonicalize(&mount.source).ok().filter(|_| is_bind(mount));
        let paths = Vec::from_iter(data.iter().filter_map(real));
        let writes = |mount: &&MountPoint| match is_bind(mount) {
            _ if !mount.rw => false,
            // A monitoring agent that mounts `/` does not write to every application's data.
            true if paths.is_empty() || !is_data_path(&mount.source) => false,
            true => real(mount)
                .is_some_and(|own| paths.iter().any(|it| it.starts_with(&own) || own.starts_with(it))),
            false => data.iter().any(|it| !is_bind(it) && it.name == mount.name),
        };
        let with_data = |container: ContainerView| {
            let data = describe(container.mounts.iter().find(writes)?);
            Some((container, data))
        };
        self.engine
            .containers
            .list()
            .into_iter()
            .filter(|it| it.state.alive())
            .filter_map(with_data)
            .collect()
    }

    /// Fails if a container can write to `data`, unless `is_allowed` accepts it.
    fn check_writers(&self, data: &[MountPoint], is_allowed: impl Fn(&ContainerView) -> bool) -> Result<()> {
        match self.writers(data).into_iter().find(|(container, _)| !is_allowed(container)) {
            Some((container, data)) => Err(StepError::Written { data, container: container.name }),
            None => Ok(()),
        }
    }

    /// Runs `work` while the application's containers that write to `data` are paused. Fails if any other
    /// container writes to it.
    async fn while_paused<T>(
        &self,
        data: &[MountPoint],
        application: Option<&str>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.check_writers(data, |container| is_part_of(container, application))?;
        let writers = Vec::from_iter(self.writers(data).into_iter().map(|(container, _)| container.id));
        let paused: Paused = self.engine.containers.pause_for_copy(writers.clone()).await?;
        // A container may have started, or a user may have unpaused one.
        let is_still =
            |it: &ContainerView| it.state.status == ContainerStatus::Paused && writers.contains(&it.id);
        let result = work.await.and_then(|value| self.check_writers(data, is_still).map(|()| value));
        paused.resume().await;
        result
    }

    /// Fails if a container has mounted a part of `data`, and would keep the previous data after a swap.
    /// `will_stop` accepts the containers that are stopped before then.
    fn check_unmounted(&self, data: &[MountPoint], will_stop: impl Fn(&ContainerView) -> bool) -> Result<()> {
        let real = |mount: &MountPoint| is_bind(mount).then(|| std::fs::canonicalize(&mount.source).ok())?;
        let mut others = self.engine.containers.list();
        others.retain(|container| container.state.alive() && !will_stop(container));
        for own in data {
            let path = real(own);
            let is_part = |other: &MountPoint| match &path {
                Some(path) => real(other).is_some_and(|it| it.starts_with(path)),
                None => !is_bind(own) && other.name == own.name,
            };
            if let Some(container) = others.iter().find(|it| it.mounts.iter().any(is_part)) {
                return Err(StepError::Mounted { data: describe(own), container: container.name.clone() });
            }
        }
        Ok(())
    }

    async fn snapshot(&self, BackupRef { id, origin, .. }: &BackupRef, subject: String) -> Result<Snapshot> {
        let restic = self.restic()?;
        let is_wanted =
            |it: &Snapshot| it.hostname == subject && it.backup() == Some(id) && it.origin() == origin;
        let found = restic.snapshots().await?.into_iter().rfind(is_wanted);
        found.ok_or_else(|| StepError::NoBackup { id: id.clone(), subject, url: restic.0.url() })
    }

    /// Stages the data that the part `source` of a backup has for the mount points of `mounts`. Returns the
    /// mounts that were added after the backup, which only a recovery allows.
    async fn download(
        &self,
        backup: &BackupRef,
        source: String,
        mounts: &[MountPoint],
        restore: &str,
    ) -> Result<Vec<MountPoint>> {
        let restic = self.restic()?;
        if mounts.is_empty() {
            return Err(StepError::NoVolumes);
        }
        let snapshot = self.snapshot(backup, source).await?;
        let name_of = |mount: &MountPoint| {
            // The name becomes a path, and a pattern for restic.
            let is_its = |name: &&str| {
                snapshot.tags.contains(&volume_tag(name, mount)) && check_volume_name(name).is_ok()
            };
            snapshot.volumes().map(|(name, _)| name).find(is_its)
        };
        let is_skipped = |own: &MountPoint| {
            let is_staged = mounts.iter().any(|it| it.name == own.name || it.destination == own.destination);
            snapshot.hostname != FILES
                && own.r#type == "volume"
                && own.rw
                && name_of(own).is_some()
                && !is_staged
        };
        if let Some(mount) = self.container().into_iter().flat_map(|it| it.mounts).find(is_skipped) {
            return Err(StepError::SkippedVolume(mount.destination));
        }
        let added = Vec::from_iter(mounts.iter().filter(|mount| name_of(mount).is_none()).cloned());
        // Otherwise a mount point has changed, or the backup is of something else.
        let is_used = snapshot.hostname == FILES || mounts.len() - added.len() == snapshot.volumes().count();
        if let Some(mount) = added.first().filter(|_| !(self.operation.is_recovery && is_used)) {
            return Err(StepError::NoVolumeInBackup(mount.destination.clone()));
        }
        for (mount, name) in mounts.iter().filter_map(|mount| Some((mount, name_of(mount)?))) {
            if is_bind(mount) {
                let fill = async |dir: &Path| Ok(restic.restore(&snapshot, name, dir).await?);
                stage_path(&mount.source, restore, name, fill).await?;
            } else {
                let new = self.engine.volumes.begin_replacement(&mount.name, &data_path(name)).await?;
                let fill = async { Ok(restic.restore(&snapshot, name, new.root()).await?) };
                while_space_remains(&self.engine.volumes.temp_file()?, fill).await?;
                name_as_volume(&new.root().join(name)).map_err(path_error("restore", &mount.destination))?;
                new.stage(restore).await?;
            }
        }
        Ok(added)
    }
}

async fn copy_pass(mut copies: Vec<VolumeCopy>, is_final: bool) -> Result<Vec<VolumeCopy>> {
    let copy = move || copies.iter_mut().try_for_each(|copy| copy.pass(is_final)).map(|()| copies);
    Ok(gantry_task::spawn_blocking(copy).await??)
}

/// Copies data that is in use. The second pass takes over what has changed during the long first one.
async fn preload(copies: Vec<VolumeCopy>) -> Result<Vec<VolumeCopy>> {
    copy_pass(copy_pass(copies, false).await?, false).await
}

fn is_bind(mount: &MountPoint) -> bool {
    mount.r#type == "bind"
}

/// Describes a host path as a mount without a mount point.
fn bind_mount(path: &str) -> MountPoint {
    MountPoint { r#type: "bind".to_owned(), source: path.to_owned(), ..MountPoint::default() }
}

fn describe(mount: &MountPoint) -> String {
    if is_bind(mount) { mount.source.clone() } else { format!("volume {}", mount.name) }
}

/// Returns whether a container belongs to an application, which may be `None` for a service without one.
fn is_part_of(container: &ContainerView, application: Option<&str>) -> bool {
    let labels = &container.spec.program.labels;
    labels.contains_key(crate::LABEL_TASK_ID)
        && application.is_some_and(|name| labels.get(LABEL_STACK).is_some_and(|own| own == name))
}

fn path_error(operation: &'static str, path: &str) -> impl FnOnce(io::Error) -> StepError + use<> {
    let path = path.to_owned();
    move |source| StepError::HostPath { operation, path, source }
}

/// Runs a step of the restore with the ID `restore` on each host path in `mounts`.
async fn for_each_path(
    mounts: &[MountPoint],
    operation: &'static str,
    restore: &str,
    step: fn(&HostPath, &str) -> io::Result<()>,
) -> Result<()> {
    for mount in mounts.iter().filter(|mount| is_bind(mount)) {
        let (source, restore) = (mount.source.clone(), restore.to_owned());
        let done = gantry_task::spawn_blocking(move || step(&HostPath::resolve(&source)?, &restore));
        done.await?.map_err(path_error(operation, &mount.source))?;
    }
    Ok(())
}

/// Stages new data for a host path. `fill` gets a directory, and writes the data as the only entry of its
/// subdirectory `name`.
async fn stage_path(
    source: &str,
    restore: &str,
    name: &str,
    fill: impl AsyncFnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let (owned, id) = (source.to_owned(), restore.to_owned());
    let begin = gantry_task::spawn_blocking(move || {
        let path = HostPath::resolve(&owned)?;
        let scratch = path.begin(&id)?;
        Ok((File::open(scratch.path())?, scratch, path, id))
    });
    let (disk, scratch, path, id) = begin.await?.map_err(path_error("restore", source))?;
    while_space_remains(&disk, fill(scratch.path())).await?;
    let dir = scratch.path().join(name);
    gantry_task::spawn_blocking(move || path.stage(&dir, &id)).await?.map_err(path_error("restore", source))
}

/// Returns the path of a volume's data in a snapshot.
fn data_path(volume: &str) -> PathBuf {
    Path::new(volume).join("_data")
}

/// If `dir` has the backup of a bind-mounted directory, makes that the data of a volume.
fn name_as_volume(dir: &Path) -> io::Result<()> {
    // The engine refuses a link.
    let entries = dir.symlink_metadata()?.is_dir().then(|| std::fs::read_dir(dir)).transpose()?;
    let other = entries.into_iter().flatten().flatten().find(|entry| entry.file_name() != "_data");
    other.map_or(Ok(()), |entry| std::fs::rename(entry.path(), dir.join("_data")))
}

/// Returns the top-level directory of a snapshot that has a mount's data.
fn name_in_backup(mount: &MountPoint) -> String {
    match is_bind(mount) {
        true => format!("bind-{}", &Digest::from_content(mount.destination.as_bytes()).hex()[..16]),
        false => mount.name.clone(),
    }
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
        Ok(self.remove_copy().await?)
    }

    async fn remove(&self) -> std::result::Result<(), TaskError> {
        Ok(())
    }

    async fn container(&self) -> Option<TaskContainerStatus> {
        Some(TaskContainerStatus { output: Some(*self.output.get()?), ..TaskContainerStatus::default() })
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
