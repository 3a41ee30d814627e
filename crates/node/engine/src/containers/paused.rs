//! Pauses containers while their data is copied, and makes sure that they resume.

use super::Containers;
use crate::error::{Error, Result, io};
use gantry_model::container::ContainerStatus;
use gantry_model::id::ContainerId;
use std::path::PathBuf;

/// The file in a container's runtime directory that tells the next daemon to unpause it.
const MARKER_FILE: &str = "paused-for-copy";

/// Paused containers. They resume when this is dropped, or when the engine next starts.
#[derive(Debug)]
#[must_use]
pub struct Paused {
    containers: Containers,
    ids: Vec<ContainerId>,
}

impl Paused {
    /// Unpauses the containers.
    pub async fn resume(mut self) {
        drop(self.spawn_resume().await);
    }

    fn spawn_resume(&mut self) -> tokio::task::JoinHandle<()> {
        let (containers, ids) = (self.containers.clone(), std::mem::take(&mut self.ids));
        gantry_task::spawn(async move {
            futures_util::future::join_all(ids.iter().map(|id| containers.end_pause(id))).await;
        })
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        if !self.ids.is_empty() {
            drop(self.spawn_resume());
        }
    }
}

impl Containers {
    /// Pauses those of the containers that are running. One that a user has paused stays paused afterward.
    ///
    /// # Errors
    ///
    /// Fails if a container cannot be paused. The others then resume.
    pub async fn pause_for_copy(&self, ids: Vec<ContainerId>) -> Result<Paused> {
        let this = self.clone();
        // If the caller went away during a pause, the container could be unpaused before it is paused.
        let pause_all = async move {
            let mut paused = Paused { containers: this.clone(), ids };
            let is_running = |id: &ContainerId| {
                this.get(id.as_str()).is_ok_and(|view| view.state.status == ContainerStatus::Running)
            };
            paused.ids.retain(is_running);
            let pause = async |id: &ContainerId| {
                let marker = this.pause_marker(id);
                std::fs::write(&marker, "").map_err(io("write", &marker))?;
                match this.pause(id.as_str()).await {
                    Err(Error::NotRunning(_) | Error::NoSuchContainer(_)) => Ok(()),
                    other => other,
                }
            };
            let results = futures_util::future::join_all(paused.ids.iter().map(pause)).await;
            results.into_iter().collect::<Result<()>>().map(|()| paused)
        };
        crate::volumes::run_to_completion("pausing containers", pause_all).await
    }

    fn pause_marker(&self, id: &ContainerId) -> PathBuf {
        self.context.run_dir(id).join(MARKER_FILE)
    }

    async fn end_pause(&self, id: &ContainerId) {
        let is_paused = || self.get(id.as_str()).is_ok_and(|it| it.state.status == ContainerStatus::Paused);
        match self.unpause(id.as_str()).await {
            Err(error) if is_paused() => {
                let error = error.full_message();
                tracing::error!(container = id.short(), error, "failed to unpause container after a copy");
            }
            _ => drop(std::fs::remove_file(self.pause_marker(id))),
        }
    }

    /// Unpauses a container that an earlier daemon has paused for a copy.
    pub(super) fn end_interrupted_pause(&self, id: &ContainerId) {
        if self.pause_marker(id).exists() {
            drop(Paused { containers: self.clone(), ids: vec![id.clone()] });
        }
    }
}
