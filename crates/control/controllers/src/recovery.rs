//! Carries out the recovery of a lost cluster. The decisions are in [`gantry_planner::recovery`].

use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, Result};
use gantry_executor::image_backup::ImageBackups;
use gantry_executor::pull::Puller;
use gantry_executor::restic::Restic;
use gantry_model::error::chain;
use gantry_planner::plan_spec::DEFAULT_TIMEOUT;
use gantry_planner::{Ids, State, recovery};
use gantry_resources::backup_config::{self, BackupConfig};
use gantry_resources::recovery::{DisasterRecovery, NAME};
use jiff::Timestamp;
use std::sync::Arc;

/// The controller for a recovery.
pub struct RecoveryController {
    cluster: Cluster,
    puller: Arc<Puller>,
    tasks: Tasks<()>,
    is_recovering: bool,
}

/// An image to load on this node. Other nodes fetch it from here.
pub struct Load {
    restic: Restic,
    source: String,
    id: String,
    name: String,
}

impl RecoveryController {
    /// Creates the controller for one leadership term.
    pub fn new(cluster: Cluster, puller: Arc<Puller>) -> Self {
        Self { cluster, puller, tasks: Tasks::default(), is_recovering: false }
    }
}

impl Controller for RecoveryController {
    const NAME: &'static str = "recovery";
    type Observation = Ids;
    type Effect = Load;

    async fn observe(&mut self, term: &Term) -> Result<Ids> {
        self.tasks.take_finished();
        term.ids()
    }

    fn plan(&mut self, state: &State, mut ids: Ids, now: Timestamp) -> Step<Load> {
        self.is_recovering = state.is_recovering();
        let load = || {
            let status = recovery::status(state).filter(|_| self.tasks.running().next().is_none())?;
            let (id, image) = status.images.iter().find(|(_, image)| image.error.is_empty())?;
            let restic =
                Restic(state.resources().get::<BackupConfig>(backup_config::NAME)?.spec.cluster_repository());
            Some(Load { restic, source: status.source.clone(), id: id.clone(), name: image.name.clone() })
        };
        Step { effects: Vec::from_iter(load()), ..recovery::plan(state, now, &mut ids).into() }
    }

    async fn apply(&mut self, _: &Term, effects: Vec<Load>) -> Result<()> {
        for image in effects {
            self.tasks.spawn((), load(self.cluster.clone(), Arc::clone(&self.puller), image));
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        // A recovery begins with its cluster, and so before the first term.
        if self.is_recovering { &[Watched::Everything] } else { &[] }
    }

    async fn notified(&mut self) {
        self.tasks.wait().await;
    }
}

/// Loads an image and records the result.
async fn load(cluster: Cluster, puller: Arc<Puller>, Load { restic, source, id, name }: Load) {
    let images = ImageBackups { restic: &restic, cluster: &source, puller: &puller };
    let error = match tokio::time::timeout(DEFAULT_TIMEOUT, images.load(&id, &name)).await {
        Ok(loaded) => loaded.err().map(|error| chain(&error)),
        Err(_) => Some("timed out".to_owned()),
    };
    let recorded = cluster.update_status::<DisasterRecovery>(NAME, |_, status| match &error {
        Some(error) => status.images.get_mut(&id).map(|image| image.error.clone_from(error)).is_some(),
        None => status.images.remove(&id).is_some(),
    });
    if let Err(error) = recorded.await {
        tracing::warn!(%error, "failed to record that an image was restored");
    }
}
