//! The endpoints below `/gantry/store`: the cluster's store, its move, backups and repairs (docs/stores.md).

use super::swarm::{advertised, need_root, resolve};
use crate::daemon::Shared;
use crate::routing::{Routes, get, post};
use axum::body::Body;
use axum::response::IntoResponse;
use gantry_cluster::{RepairRequest, RestoreRequest, StoreSpec};
use gantry_http_server::{ApiError, Json, Reply, RequestContext, body, stream};
use http::header;

/// The largest backup. One of 200 000 tasks has a hundredth of that.
const MAX_BACKUP_SIZE: usize = 2 << 30;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/store", get(inspect))
        .route("/gantry/store/key", get(key))
        .route("/gantry/store/move", post(move_to))
        .route("/gantry/store/backup", get(backup))
        .route("/gantry/store/restore", post(restore))
        .route("/gantry/store/repair", post(repair))
}

/// Work that must not stop half way when its client is gone.
async fn to_the_end<T: serde::Serialize + Send + 'static>(
    work: impl Future<Output = gantry_cluster::Result<T>> + Send + 'static,
) -> Reply {
    let outcome =
        gantry_task::spawn(work).await.map_err(|e| ApiError::internal(format!("work on the store: {e}")))?;
    stream::json(&outcome?)
}

async fn inspect(daemon: Shared) -> Reply {
    stream::json(&daemon.cluster.store().await?)
}

/// The key is plain text, which authorization plug-ins are not shown.
async fn key(daemon: Shared) -> Reply {
    Ok(daemon.cluster.store_key()?.into_response())
}

async fn move_to(daemon: Shared, call: RequestContext, Json(to): Json<StoreSpec>) -> Reply {
    if to.url.is_empty() {
        return Err(ApiError::bad_request("move the state: the request names no store (URL)"));
    }
    let dry_run = call.query.strict_flag("dryRun")?;
    to_the_end(async move { daemon.cluster.move_store(to, dry_run).await }).await
}

async fn backup(daemon: Shared) -> Reply {
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], daemon.cluster.backup().await?).into_response())
}

/// The body is the request as one line of JSON, and then the backup.
async fn restore(daemon: Shared, content: Body) -> Reply {
    need_root(&daemon, "restore a swarm")?;
    let content = axum::body::to_bytes(content, MAX_BACKUP_SIZE).await;
    let content = content.map_err(|e| ApiError::bad_request(format!("read the backup: {e}")))?;
    let mut parts = content.splitn(2, |byte| *byte == b'\n');
    let asked: RestoreRequest = body::parse(parts.next().unwrap_or_default())?;
    let request = RestoreRequest {
        listen_addr: resolve(&asked.listen_addr)?,
        advertise_addr: advertised(&daemon, &asked.advertise_addr)?,
        data_path_addr: resolve(&asked.data_path_addr)?,
        ..asked
    };
    let backup = parts.next().unwrap_or_default().to_vec();
    to_the_end(async move { daemon.cluster.restore(request, backup).await }).await
}

async fn repair(daemon: Shared, Json(request): Json<RepairRequest>) -> Reply {
    to_the_end(async move { daemon.cluster.repair(request).await }).await
}
