//! Backs up the cluster state and the images without a registry, on a schedule and after the backups of
//! services (docs/guides/backup-restore.md).

use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, Result};
use gantry_executor::image_backup::{ImageBackupError, ImageBackups};
use gantry_executor::pull::Puller;
use gantry_executor::restic::{Restic, ResticError};
use gantry_model::backup::Retention;
use gantry_model::error::chain;
use gantry_planner::State;
use gantry_planner::backup::{latest_backups_hash, local_images};
use gantry_planner::plan_spec::{CHECK_PARTS, DEFAULT_TIMEOUT, next_state_backup};
use gantry_resources::Resource as _;
use gantry_resources::backup_config::{BackupConfig, NAME};
use gantry_resources::backup_history::BackupHistory;
use gantry_resources::recovery::DisasterRecovery;
use jiff::Timestamp;
use std::sync::Arc;

/// The controller for backups of the cluster state.
pub struct StateBackupController {
    cluster: Cluster,
    puller: Arc<Puller>,
    tasks: Tasks<()>,
}

/// A backup to take.
pub struct Backup {
    config: BackupConfig,
    /// The host of the snapshots: the cluster and its origin, so that it expires only its own.
    host: String,
    /// The result of [`latest_backups_hash`].
    recorded_backups: String,
    /// Whether the repository is also pruned and checked.
    is_scheduled: bool,
}

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("failed to read the cluster state")]
    State(#[from] gantry_cluster::Error),
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error("failed to back up image {0}")]
    Image(String, #[source] ImageBackupError),
    #[error("the backup timed out")]
    Timeout,
}

impl StateBackupController {
    /// Creates the controller for one leadership term.
    pub fn new(cluster: Cluster, puller: Arc<Puller>) -> Self {
        Self { cluster, puller, tasks: Tasks::default() }
    }
}

impl Controller for StateBackupController {
    const NAME: &'static str = "state-backup";
    type Observation = ();
    type Effect = Backup;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        self.tasks.take_finished();
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Self::Effect> {
        let config =
            state.resources().get::<BackupConfig>(NAME).filter(|_| self.tasks.running().next().is_none());
        let mut step = Step { changes: Vec::new(), effects: Vec::new(), wake_at: None };
        if let Some((config, record)) = config.zip(state.cluster()).filter(|_| !state.is_recovering()) {
            let Some(due) = next_state_backup(config.spec, config.status) else { return step };
            let (recorded_backups, is_scheduled) = (latest_backups_hash(state), due <= now);
            if is_scheduled || recorded_backups != config.status.recorded_backups {
                let host = format!("{}-{}", record.cluster.id, config.status.origin)
                    .trim_end_matches('-')
                    .to_owned();
                step.effects.push(Backup {
                    config: config.spec.clone(),
                    host,
                    recorded_backups,
                    is_scheduled,
                });
            } else {
                step.wake_at = Some(due);
            }
        }
        step
    }

    async fn apply(&mut self, _: &Term, effects: Vec<Self::Effect>) -> Result<()> {
        for backup in effects {
            self.tasks.spawn((), run(self.cluster.clone(), Arc::clone(&self.puller), backup));
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[
            Watched::Resource(BackupConfig::KIND),
            Watched::Resource(BackupHistory::KIND),
            Watched::Resource(DisasterRecovery::KIND),
        ]
    }

    async fn notified(&mut self) {
        self.tasks.wait().await;
    }
}

/// Takes a backup and records the result.
async fn run(cluster: Cluster, puller: Arc<Puller>, backup: Backup) {
    let result = tokio::time::timeout(DEFAULT_TIMEOUT, back_up(&cluster, &puller, &backup)).await;
    let error = result.unwrap_or(Err(BackupError::Timeout)).err().map(|error| chain(&error));
    let now = Some(cluster.now().into());
    let recorded = cluster.update_status::<BackupConfig>(NAME, |_, status| {
        (status.root, status.attempted_at) = (backup.config.root.clone(), now);
        status.recorded_backups.clone_from(&backup.recorded_backups);
        status.succeeded_at = now.filter(|_| error.is_none()).or(status.succeeded_at);
        status.error = error.clone().unwrap_or_default();
        true
    });
    if let Err(error) = recorded.await {
        tracing::warn!(%error, "failed to record the result of a backup of the cluster state");
    }
}

async fn back_up(
    cluster: &Cluster,
    puller: &Puller,
    backup: &Backup,
) -> std::result::Result<(), BackupError> {
    let (restic, host) = (Restic(backup.config.cluster_repository()), backup.host.as_str());
    let (images, key_host) = (ImageBackups { restic: &restic, cluster: host, puller }, format!("{host}-key"));
    let id = cluster.now().strftime("%Y%m%dT%H%M%SZ").to_string();
    restic.open().await?;
    if backup.is_scheduled {
        // With the store key, the backup password is all that a restore needs.
        restic.back_up_bytes("store.key", &key_host, &id, cluster.store_key()?.as_bytes()).await?;
    }
    // The images go first, so that the latest state lacks none. One that is lost must not cost the state.
    let (content, state) = (cluster.backup().await?, cluster.state().await?);
    let saved = images.save(&local_images(&state, true)).await;
    restic.back_up_bytes("cluster.backup", host, &id, &content).await?;
    if backup.is_scheduled {
        images.expire(&local_images(&state, false)).await?;
        restic.prune(&[host, &key_host], &Retention::default()).await?;
        // Images make the repository too large to read every day.
        let day = u32::try_from(cluster.now().as_second() / 86_400).unwrap_or_default();
        restic.check_data(day % CHECK_PARTS + 1, CHECK_PARTS).await?;
    }
    saved.map_err(|(name, error)| BackupError::Image(name, error))
}
