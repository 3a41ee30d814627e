//! Backups and restores of a service with an archive.
//!
//! The backup command writes to the archive and prints a short description, which is saved as a dump. So
//! origins, lists and the recovery treat the backup like any other. The restore command reads that
//! description in a temporary container, and fills empty volumes.

use super::{OperationController, PIPEFAIL, Result, StepError, is_bind, while_space_remains};
use crate::archive::{self, Archive};
use crate::container::bind_mount;
use crate::init_containers;
use gantry_engine::MountPoint;
use gantry_model::backup::{BackupRef, DUMP, Repository};
use gantry_model::container::{HealthCheck, HealthTest};
use std::io::Cursor;
use tokio::io::AsyncWriteExt;

const MAX_DESCRIPTION_SIZE: usize = 64 << 10;
/// The main process of the temporary container.
const IDLE: [&str; 3] = ["/bin/sh", "-c", "while sleep 3600; do :; done"];

impl OperationController {
    /// Returns the size that the command reports on a line `size=BYTES`.
    pub(super) async fn back_up_to_archive(&self, id: &str, command: &str) -> Result<u64> {
        let (restic, container) = (self.restic()?, self.container()?);
        restic.open().await?;
        if !archive::is_attached(&container.spec, &restic.0) {
            return Err(StepError::NoArchive(self.context.task.service_name.clone()));
        }
        let mut buffer = vec![0; MAX_DESCRIPTION_SIZE];
        let (process, attachment) = self.exec(&container, &[PIPEFAIL, "sh", command], false).await?;
        let len = process.finish(attachment.output, Some(&mut Cursor::new(&mut buffer[..]))).await?;
        if len == 0 {
            return Err(StepError::EmptyDump);
        }
        let mut child = restic.back_up_stdin(DUMP, DUMP, id)?;
        let written = match &mut child.stdin {
            Some(input) => input.write_all(&buffer[..len]).await,
            None => Ok(()),
        };
        let bytes = restic.finish_backup(child).await?;
        written.map_err(StepError::Pipe)?;
        let description = String::from_utf8_lossy(&buffer[..len]);
        Ok(description.lines().find_map(|line| line.strip_prefix("size=")?.parse().ok()).unwrap_or(bytes))
    }

    /// Stages what the restore command writes to the mount points of `volumes`. It has no network, and cannot
    /// write to the archive, which may be another service's.
    pub(super) async fn stage_from_archive(
        &self,
        backup: &BackupRef,
        command: &str,
        volumes: &[MountPoint],
        restore: &str,
    ) -> Result<()> {
        if volumes.iter().all(is_bind) {
            return Err(StepError::NoVolumes);
        }
        let description = self.download_dump(backup).await?;
        let mut request = self.copy_request(&self.container()?, &[], "restore", self.restorer_label())?;
        let program = &mut request.spec.program;
        (program.entrypoint, program.cmd) = (Some(IDLE.map(str::to_owned).into()), None);
        program.health = Some(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() });
        let mut replacements = Vec::new();
        for volume in volumes.iter().filter(|it| !is_bind(it)) {
            let new = self.engine.volumes.begin_empty_replacement(&volume.name).await?;
            request.spec.mounts.retain(|mount| mount.destination != volume.destination);
            request.spec.mounts.push(bind_mount(new.data(), &volume.destination, true));
            replacements.push(new);
        }
        let cluster = self.snapshot(backup, DUMP.to_owned()).await?.cluster().to_owned();
        let repository = Repository { read_only: true, cluster, ..self.restic()?.0 };
        let archive =
            Archive::open(repository, &self.engine.config().run_dir, self.context.task.id.as_str())?;
        let filled = async {
            archive.attach(&mut request).await?;
            let id = init_containers::create(&self.engine, &self.creating, request).await??;
            self.engine.containers.start(id.as_str()).await?;
            self.load(&self.engine.containers.get(id.as_str())?, description, command).await
        };
        let filled = while_space_remains(&self.engine.volumes.temp_file()?, filled).await;
        // Nothing may write to the data once it is staged.
        let removed = self.remove_container(&self.restorer_label()).await;
        archive.remove();
        filled.and(removed)?;
        for new in replacements {
            new.stage(restore).await?;
        }
        Ok(())
    }

    /// Returns the task label of the container that runs the restore command.
    pub(super) fn restorer_label(&self) -> String {
        init_containers::label(&self.context.task.id, 0)
    }
}
