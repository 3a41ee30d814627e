//! Backs up the cluster state on a schedule (docs/guides/backup-restore.md).

use gantry_cluster::controller::{Controller, Step, StoreWatch, Tasks, Term};
use gantry_cluster::{Cluster, Result};
use gantry_executor::restic::{Restic, ResticError};
use gantry_model::backup::Retention;
use gantry_model::error::chain;
use gantry_planner::State;
use gantry_planner::plan_spec::{DEFAULT_TIMEOUT, next_state_backup};
use gantry_resources::backup_config::{BackupConfig, NAME};
use jiff::Timestamp;

/// The controller for backups of the cluster state.
pub struct StateBackupController {
    cluster: Cluster,
    tasks: Tasks<()>,
}

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("failed to read the cluster state")]
    State(#[from] gantry_cluster::Error),
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error("the backup timed out")]
    Timeout,
}

impl StateBackupController {
    /// Creates the controller for one leadership term.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, tasks: Tasks::default() }
    }
}

impl Controller for StateBackupController {
    const NAME: &'static str = "state-backup";
    type Observation = ();
    /// The destination, and the host of the snapshots.
    type Effect = (BackupConfig, String);

    async fn observe(&mut self, _: &Term) -> Result<()> {
        self.tasks.take_finished();
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Self::Effect> {
        let config =
            state.resources().get::<BackupConfig>(NAME).filter(|_| self.tasks.running().next().is_none());
        let mut step = Step { changes: Vec::new(), effects: Vec::new(), wake_at: None };
        if let Some((config, record)) = config.zip(state.cluster()) {
            match next_state_backup(config.spec, config.status) {
                Some(due) if due <= now => {
                    let host = format!("{}-{}", record.cluster.id, config.status.origin);
                    step.effects.push((config.spec.clone(), host.trim_end_matches('-').to_owned()));
                }
                due => step.wake_at = due,
            }
        }
        step
    }

    async fn apply(&mut self, _: &Term, effects: Vec<Self::Effect>) -> Result<()> {
        for (config, id) in effects {
            self.tasks.spawn((), run(self.cluster.clone(), config, id));
        }
        Ok(())
    }

    async fn changed(&mut self, store: &mut StoreWatch) {
        tokio::select! {
            () = store.changed() => {}
            () = self.tasks.wait() => {}
        }
    }
}

/// Takes a backup and records the result.
async fn run(cluster: Cluster, config: BackupConfig, id: String) {
    let result = tokio::time::timeout(DEFAULT_TIMEOUT, back_up(&cluster, &config, &id)).await;
    let error = result.unwrap_or(Err(BackupError::Timeout)).err().map(|error| chain(&error));
    let now = Some(cluster.now().into());
    let recorded = cluster.update_status::<BackupConfig>(NAME, |_, status| {
        (status.root, status.attempted_at) = (config.root.clone(), now);
        status.succeeded_at = now.filter(|_| error.is_none()).or(status.succeeded_at);
        status.error = error.clone().unwrap_or_default();
        true
    });
    if let Err(error) = recorded.await {
        tracing::warn!(%error, "failed to record the result of a backup of the cluster state");
    }
}

/// The store key is saved too, so that the backup password is all that a restore needs. The snapshots are
/// named after the cluster and its origin, so that it expires only its own.
async fn back_up(cluster: &Cluster, config: &BackupConfig, id: &str) -> std::result::Result<(), BackupError> {
    let (restic, key_host) = (Restic(config.cluster_repository()), format!("{id}-key"));
    let backup = cluster.now().strftime("%Y%m%dT%H%M%SZ").to_string();
    restic.open().await?;
    restic.back_up_bytes("store.key", &key_host, &backup, cluster.store_key()?.as_bytes()).await?;
    restic.back_up_bytes("cluster.backup", id, &backup, &cluster.backup().await?).await?;
    restic.prune(&[id, &key_host], &Retention::default()).await?;
    // The repository is small enough to read all of it.
    Ok(restic.check_data(1, 1).await?)
}
