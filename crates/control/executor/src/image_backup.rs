//! Backs up the images that no registry has, beside the cluster state.
//!
//! Each image is one snapshot with the archive of `docker save`. Its backup ID is the image's ID.

use crate::pull::{PullError, Puller};
use crate::restic::{Restic, ResticError, Snapshot};
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

const FILE: &str = "image.tar";

/// An image that could not be backed up or restored.
#[derive(Debug, thiserror::Error)]
pub enum ImageBackupError {
    /// No node has the image.
    #[error(transparent)]
    Pull(#[from] PullError),
    /// The image store could not read or write the archive.
    #[error(transparent)]
    Images(#[from] gantry_images::Error),
    /// The archive could not be passed to or from restic.
    #[error("failed to transfer the image")]
    Io(#[from] io::Error),
    /// restic has failed.
    #[error(transparent)]
    Restic(#[from] ResticError),
    /// The repository lacks the image.
    #[error("it has no backup. Build it again with `gantry up --build`")]
    NoBackup,
}

type Result<T> = std::result::Result<T, ImageBackupError>;

/// The backups of the images of one cluster.
pub struct ImageBackups<'a> {
    /// The repository of the cluster state.
    pub restic: &'a Restic,
    /// The host of the cluster's state backups.
    pub cluster: &'a str,
    /// This node's images.
    pub puller: &'a Puller,
}

impl ImageBackups<'_> {
    fn host(&self) -> String {
        format!("{}-image", self.cluster)
    }

    async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        Ok(self.restic.snapshots().await?.into_iter().filter(|it| it.hostname == self.host()).collect())
    }

    /// Backs up those of `images`, which are names by ID, that have no backup yet. Fetches them from other
    /// nodes if necessary.
    ///
    /// # Errors
    ///
    /// Tries all images, and returns the name of the last one that has failed with its error.
    pub async fn save(
        &self,
        images: &BTreeMap<String, String>,
    ) -> std::result::Result<(), (String, ImageBackupError)> {
        let Some((_, first)) = images.first_key_value() else { return Ok(()) };
        let (saved, mut result) = (self.snapshots().await.map_err(|error| (first.clone(), error))?, Ok(()));
        for (id, name) in images.iter().filter(|(id, _)| saved.iter().all(|it| it.backup() != Some(id))) {
            result = self.save_one(id, name).await.map_err(|error| (name.clone(), error)).and(result);
        }
        result
    }

    async fn save_one(&self, id: &str, name: &str) -> Result<()> {
        self.puller.ensure_by_id(id, name).await?;
        let mut archive = self.puller.store().save_stream(&[id.to_owned()], &[])?;
        // On an early return, restic is killed with its input still open, so it saves no snapshot.
        let mut child = self.restic.back_up_stdin(FILE, &self.host(), id)?;
        let mut written = Ok(());
        while let (Some(chunk), Some(input), Ok(())) = (archive.recv().await, &mut child.stdin, &written) {
            written = input.write_all(&chunk?).await;
        }
        // A write fails only if restic has exited, and its own error says why.
        self.restic.finish_backup(child).await?;
        Ok(written?)
    }

    /// Deletes the backups of all images but those with the IDs in `needed`.
    ///
    /// # Errors
    ///
    /// Fails if restic does.
    pub async fn expire(&self, needed: &BTreeMap<String, String>) -> std::result::Result<(), ResticError> {
        let is_unwanted = |it: &Snapshot| {
            it.hostname == self.host() && !it.backup().is_some_and(|id| needed.contains_key(id))
        };
        self.restic.forget(true, is_unwanted).await
    }

    /// Loads an image unless this node has it, and tags it unless `name` is empty.
    ///
    /// # Errors
    ///
    /// Fails if the image has no backup, or cannot be read or stored.
    pub async fn load(&self, id: &str, name: &str) -> Result<()> {
        let store = Arc::clone(self.puller.store());
        if store.resolve(id).is_err() {
            let snapshot = self.snapshots().await?.into_iter().rfind(|it| it.backup() == Some(id));
            let (snapshot, (reader, writer)) = (snapshot.ok_or(ImageBackupError::NoBackup)?, io::pipe()?);
            let loading = Arc::clone(&store);
            let load = gantry_task::spawn_blocking(move || {
                let loaded = loading.load(&reader, &[]);
                // Otherwise restic would fail on the closed pipe, and hide the cause.
                drop(io::copy(&mut &reader, &mut io::sink()));
                loaded
            });
            self.restic.dump(&snapshot, FILE, OwnedFd::from(writer).into()).await?;
            load.await.map_err(io::Error::other)??;
        }
        let (id, name) = (id.to_owned(), Reference::parse(name).ok());
        let keep = move || {
            name.map_or_else(|| store.resolve(&id), |name| store.tag(&id, &name)).and_then(|_| store.flush())
        };
        Ok(gantry_task::spawn_blocking(keep).await.map_err(io::Error::other)??)
    }
}
