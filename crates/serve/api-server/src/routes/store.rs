//! The `/gantry/store` endpoints, which inspect, migrate, back up, restore and repair the cluster store
//! (docs/concepts/high-availability.md).

use super::swarm::{advertised, need_root, resolve};
use crate::daemon::Shared;
use crate::routing::Routes;
use axum::body::Body;
use axum::response::IntoResponse;
use gantry_endpoints::cluster::{
    BackUpStore, GetStoreKey, InspectStore, MoveStore, RepairStore, RestoreStore,
};
use gantry_http_server::{ApiError, Reply, body, stream};
use gantry_model::store::{Recovery, RestoreRequest, StoreInfo};
use http::header;

/// The maximum backup size in bytes, about 100 times the size of a backup with 200,000 tasks.
const MAX_BACKUP_SIZE: usize = 2 << 30;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(inspect)
        .raw_endpoint::<GetStoreKey, _>(key)
        .endpoint(move_to)
        .raw_endpoint::<BackUpStore, _>(backup)
        .raw_endpoint::<RestoreStore, _>(restore)
        .endpoint(repair)
}

/// Runs `work` to completion even if the client disconnects.
pub(super) async fn to_the_end<T: Send + 'static>(
    work: impl Future<Output = gantry_cluster::Result<T>> + Send + 'static,
) -> Result<T, ApiError> {
    let outcome = gantry_task::spawn(work)
        .await
        .map_err(|e| ApiError::internal(format!("store operation failed: {e}")))?;
    Ok(outcome?)
}

async fn inspect(daemon: Shared, _: InspectStore) -> Result<StoreInfo, ApiError> {
    Ok(daemon.cluster.store().await?)
}

/// Returns the store key. The response is plain text because plain text bodies are not forwarded to
/// authorization plugins.
async fn key(daemon: Shared) -> Reply {
    Ok(daemon.cluster.store_key()?.into_response())
}

async fn move_to(daemon: Shared, MoveStore { dry_run, body: to }: MoveStore) -> Result<StoreInfo, ApiError> {
    if to.url.is_empty() {
        return Err(ApiError::bad_request("cannot move the cluster state: no store URL specified"));
    }

    to_the_end(async move { daemon.cluster.move_store(to, dry_run).await }).await
}

async fn backup(daemon: Shared) -> Reply {
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], daemon.cluster.backup().await?).into_response())
}

/// Restores a cluster. The body is the request as one line of JSON, followed by the backup.
async fn restore(daemon: Shared, content: Body) -> Reply {
    need_root(&daemon, "cannot restore a swarm")?;
    let content = axum::body::to_bytes(content, MAX_BACKUP_SIZE).await;
    let content = content.map_err(|e| ApiError::bad_request(format!("failed to read the backup: {e}")))?;
    let mut parts = content.splitn(2, |byte| *byte == b'\n');
    let asked: RestoreRequest = body::parse(parts.next().unwrap_or_default())?;
    let request = RestoreRequest {
        listen_addr: resolve(&asked.listen_addr)?,
        advertise_addr: advertised(&daemon, &asked.advertise_addr)?,
        data_path_addr: resolve(&asked.data_path_addr)?,
        ..asked
    };
    let backup = parts.next().unwrap_or_default().to_vec();
    stream::json(&to_the_end(async move { daemon.cluster.restore(request, backup).await }).await?)
}

async fn repair(daemon: Shared, RepairStore { body: request }: RepairStore) -> Result<Recovery, ApiError> {
    to_the_end(async move { daemon.cluster.repair(request).await }).await
}
