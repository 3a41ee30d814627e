//! Backups that are the output of a command, and their restores.

use super::space::{free_space, while_space_remains};
use super::{OperationController, PIPEFAIL, Result, StepError, copy_pass, log_replaced, preload};
use gantry_engine::{Attachment, ContainerView};
use gantry_model::backup::{BackupRef, DUMP};
use std::fs::File;
use std::io::{self, Seek};
use tokio::io::AsyncWriteExt;

impl OperationController {
    pub(super) async fn back_up_dump(&self, id: &str, command: &str) -> Result<u64> {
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

    pub(super) async fn download_dump(&self, backup: &BackupRef) -> Result<File> {
        let (snapshot, mut file) =
            (self.snapshot(backup, DUMP.to_owned()).await?, self.engine.volumes.temp_file()?);
        let copy = file.try_clone().map_err(StepError::Pipe)?;
        while_space_remains(&file, async { Ok(self.restic()?.dump(&snapshot, DUMP, copy).await?) }).await?;
        file.rewind().map_err(StepError::Pipe)?;
        Ok(file)
    }

    /// Copies the volumes as they are at one moment, and pauses their writers only for the last changes.
    /// Returns `false` if there are none or they do not fit, because a database may need its dump most when
    /// its disk is full.
    pub(super) async fn copy_aside(&self, dump: &File, restore: &str) -> Result<bool> {
        let (volumes, store) = (self.volumes().await?, &self.engine.volumes);
        if volumes.iter().all(|volume| store.can_revert(&volume.name, restore)) {
            // An earlier attempt has made the copy, and may have changed the data since.
            return Ok(!volumes.is_empty());
        }
        let mut needed = dump.metadata().map_err(StepError::Pipe)?.len();
        for volume in &volumes {
            let Some(bytes) = store.replacement_size(&volume.name).await else { return Ok(false) };
            // The loaded data needs room too.
            needed += 2 * bytes;
        }
        if free_space(dump) < needed {
            return Ok(false);
        }
        let mut copies = Vec::new();
        for volume in &volumes {
            copies.push(store.begin_copy(&volume.name).await?);
        }
        let copies = preload(copies).await?;
        let writers = self.writers(&volumes).into_iter().map(|(container, _)| container.id).collect();
        let paused = self.engine.containers.pause_for_copy(writers).await?;
        let copies = copy_pass(copies, true).await;
        paused.resume().await;
        for (volume, copy) in volumes.iter().zip(copies?) {
            log_replaced(&volume.name, Some(copy.set_aside(restore).await?));
        }
        Ok(true)
    }

    pub(super) async fn load(&self, container: &ContainerView, file: File, command: &str) -> Result<()> {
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
