//! The endpoints that recover a lost cluster (docs/guides/disaster-recovery.md).

use super::within_timeout;
use crate::daemon::Shared;
use crate::routes::jobs::refused;
use crate::routes::store::to_the_end;
use crate::routes::swarm::{advertised, resolve};
use base64::Engine as _;
use futures_util::{StreamExt, TryStreamExt};
use gantry_cluster::Cluster;
use gantry_endpoints::plans::{RecoverCluster, UpdateRecovery};
use gantry_executor::restic::Restic;
use gantry_http_server::ApiError;
use gantry_model::backup::{BackupView, LABEL};
use gantry_planner::{State, recovery};
use gantry_resources::application::ProjectFile;
use gantry_resources::backup_config::{self, BackupConfig};
use gantry_resources::recovery::{DisasterRecovery, NAME, RecoverRequest, RecoveryStatus};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, chown, fchown};
use std::path::Path;

/// How many repositories are listed at once. restic needs about a second of CPU time to open one.
const PARALLEL_LISTINGS: usize = 4;

pub async fn recover(
    daemon: Shared,
    RecoverCluster { body }: RecoverCluster,
) -> Result<RecoveryStatus, ApiError> {
    body.destination
        .check()
        .map_err(|error| ApiError::bad_request(format!("invalid backup destination: {error}")))?;
    let request = RecoverRequest {
        listen_addr: resolve(&body.listen_addr)?,
        advertise_addr: advertised(&daemon, &body.advertise_addr)?,
        data_path_addr: resolve(&body.data_path_addr)?,
        ..body
    };
    let restic = Restic(request.destination.cluster_repository());
    let (saved, key) = latest_state(&restic, &request).await?;
    let key = within_timeout(&restic, restic.read(&key.snapshot, "store.key")).await?;
    let content = within_timeout(&restic, restic.read(&saved.snapshot, "cluster.backup")).await?;
    let (state, made_at) = Cluster::read_backup(content, &String::from_utf8_lossy(&key)).await?;
    daemon.cluster.check_recovery(&state, &request)?;
    let backups = list_repositories(&state, &request.destination, |_| true).await?;
    let mut status = recovery::prepare(&state, backups, &request.backups, &daemon.name).map_err(refused)?;
    (status.source, status.backed_up_at) = (saved.source, Some(made_at.into()));
    if !request.dry_run {
        // The files come first, because nothing would write them after a crash.
        let restored = state.clone();
        let written = gantry_task::spawn_blocking(move || {
            let files = recovery::project_files(&restored).into_iter();
            Vec::from_iter(files.filter_map(|(path, file)| {
                Some(format!("failed to write {path}: {}", write_new(Path::new(path), file).err()?))
            }))
        });
        status.warnings.extend(written.await.map_err(|error| ApiError::internal(error.to_string()))?);
        let plan = status.clone();
        to_the_end(async move { daemon.cluster.recover_from_backups(state, plan, &request).await }).await?;
    }
    Ok(status)
}

/// Returns the latest backup of the requested cluster's state, and that of its store key.
async fn latest_state(
    restic: &Restic,
    request: &RecoverRequest,
) -> Result<(BackupView, BackupView), ApiError> {
    let root = &request.destination.root;
    let all = match Path::new(root).is_absolute() && !Path::new(&restic.0.url()).exists() {
        true => Vec::new(),
        false => within_timeout(restic, restic.backups()).await?,
    };
    let key_of = |state: &BackupView| all.iter().rfind(|it| it.source == format!("{}-key", state.source));
    // A cluster that was recovered before has a time after its ID. The latest backup of each cluster wins.
    let states = all.iter().filter(|it| it.source.starts_with(&request.cluster));
    let states = states.filter_map(|state| Some((state.source.split('-').next()?, (state, key_of(state)?))));
    let mut latest = BTreeMap::from_iter(states);
    if latest.len() > 1 {
        let describe = |(id, (state, _)): (_, &(&BackupView, _))| {
            format!("{id} (backed up at {:.0})", state.time.timestamp())
        };
        let known = Vec::from_iter(latest.iter().map(describe)).join(", ");
        return Err(ApiError::conflict(format!(
            "several clusters have used {root}. Choose one with --cluster: {known}"
        )));
    }
    let found = latest.pop_first().map(|(_, (state, key))| (state.clone(), key.clone()));
    found.ok_or_else(|| {
        let which = if request.cluster.is_empty() { "a cluster" } else { &format!("cluster {}", request.cluster) };
        ApiError::conflict(format!(
            "{root} has no backup of {which}. Use the destination that `gantry backup init` was given, and mount it if \
             it is a directory"
        ))
    })
}

/// Returns the backups of each service that has a repository and whose name `is_wanted` accepts, by that
/// name.
async fn list_repositories(
    state: &State,
    destination: &BackupConfig,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, Vec<BackupView>>, ApiError> {
    let services =
        state.persistent_services().filter(|it| it.spec.enables(LABEL) && is_wanted(&it.spec.name));
    let repositories = services
        .map(|it| (it.spec.name.clone(), Restic(destination.repository(recovery::repository(state, it).0))));
    let list = |(name, restic): (String, Restic)| async move {
        within_timeout(&restic, restic.backups()).await.map(|backups| (name, backups))
    };
    futures_util::stream::iter(Vec::from_iter(repositories))
        .map(list)
        .buffered(PARALLEL_LISTINGS)
        .try_collect()
        .await
}

/// Writes a file durably, unless it exists. The directories that it creates get the file's owner.
fn write_new(path: &Path, file: &ProjectFile) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    for missing in Vec::from_iter(dir.ancestors().take_while(|it| !it.exists())).into_iter().rev() {
        std::fs::create_dir(missing).and_then(|()| chown(missing, Some(file.uid), Some(file.gid)))?;
    }
    let mut new = tempfile::NamedTempFile::new_in(dir)?;
    new.write_all(&base64::engine::general_purpose::STANDARD.decode(&file.data).map_err(io::Error::other)?)?;
    fchown(new.as_file(), Some(file.uid), Some(file.gid))?;
    new.as_file().set_permissions(std::fs::Permissions::from_mode(file.mode & 0o777))?;
    new.as_file().sync_all()?;
    new.persist_noclobber(path)?;
    std::fs::File::open(dir)?.sync_all()
}

pub async fn update(daemon: Shared, UpdateRecovery { body }: UpdateRecovery) -> Result<(), ApiError> {
    let state = daemon.cluster.state().await?;
    if !state.is_recovering() {
        return Err(ApiError::not_found("this cluster has no recovery in progress"));
    }
    let backups = match state.resources().get::<BackupConfig>(backup_config::NAME) {
        Some(destination) => {
            list_repositories(&state, destination.spec, |name| body.backups.contains_key(name)).await?
        }
        None => BTreeMap::new(),
    };
    let refusal = parking_lot::Mutex::new(None);
    let change = |_: &_, status: &mut RecoveryStatus| {
        let mut refusal = refusal.lock();
        *refusal = recovery::update(&state, status, &body, backups.clone()).err();
        refusal.is_none()
    };
    daemon.cluster.update_status::<DisasterRecovery>(NAME, change).await?;
    refusal.into_inner().map_or(Ok(()), |error| Err(refused(error)))
}
