//! A container's files: changes, export, and `docker cp`.

use crate::daemon::Shared;
use axum::body::Body;
use axum::extract::Request;
use base64::Engine as _;
use gantry_api::container::{FilesystemChange, PathStat};
use gantry_auth::PinnedId;
use gantry_endpoints::node::{InspectBundle, OciBundle};
use gantry_engine::{Change, ChangeKind};
use gantry_http_server::{ApiError, Reply, RequestContext, body, stream};
use http::{HeaderValue, StatusCode};

/// The response header that carries the path's metadata.
const STAT_HEADER: &str = "x-docker-container-path-stat";

pub(super) async fn changes(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    let found = daemon.engine.containers.changes(&id).await?;
    let answer: Vec<FilesystemChange> = without_mount_points(found)
        .into_iter()
        .map(|change| FilesystemChange { kind: change.kind as u8, path: change.path })
        .collect();
    // If nothing changed, Docker writes null, not an empty list.
    stream::json(&(!answer.is_empty()).then_some(answer))
}

/// Mount points that exist in every container. Docker keeps them in a separate layer and never lists them as
/// changes.
const MOUNT_POINTS: [&str; 8] =
    ["/.dockerenv", "/dev", "/etc/hostname", "/etc/hosts", "/etc/mtab", "/etc/resolv.conf", "/proc", "/sys"];

/// Removes the standard mount points from a list of file changes. Also removes each directory that is listed
/// only because it contains such a mount point.
fn without_mount_points(changes: Vec<Change>) -> Vec<Change> {
    let ours = |path: &str| {
        MOUNT_POINTS.iter().any(|point| {
            path.strip_prefix(point).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    };
    let (hidden, mut kept): (Vec<Change>, Vec<Change>) =
        changes.into_iter().partition(|change| ours(&change.path));
    let beneath = |dir: &str, path: &str| path.strip_prefix(dir).is_some_and(|rest| rest.starts_with('/'));
    let paths: Vec<String> = kept.iter().map(|change| change.path.clone()).collect();
    kept.retain(|change| {
        let other = paths.iter().any(|path| beneath(&change.path, path));
        let only_ours = hidden.iter().any(|hidden| beneath(&change.path, &hidden.path)) && !other;
        change.kind != ChangeKind::Modified || !only_ours
    });
    kept
}

pub(super) async fn export(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    Ok(stream::tar(daemon.engine.containers.export(&id).await?))
}

pub(super) async fn bundle(
    daemon: Shared,
    PinnedId(id): PinnedId,
    _: InspectBundle,
) -> Result<OciBundle, ApiError> {
    let (id, config, warnings) = daemon.engine.containers.bundle_config(&id).await?;
    Ok(OciBundle { id: id.to_string(), config: serde_json::json!(config), warnings })
}

pub(super) async fn head(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let stat = daemon.engine.containers.archive_stat(&id, path(&call)?).await?;
    let mut response = axum::response::Response::new(Body::empty());
    response.headers_mut().insert(STAT_HEADER, stat_header(&stat)?);
    Ok(response)
}

pub(super) async fn get(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let (stat, archive) = daemon.engine.containers.archive_get(&id, path(&call)?).await?;
    let mut response = stream::tar(archive);
    response.headers_mut().insert(STAT_HEADER, stat_header(&stat)?);
    Ok(response)
}

pub(super) async fn put(
    daemon: Shared,
    PinnedId(id): PinnedId,
    call: RequestContext,
    request: Request,
) -> Reply {
    let path = path(&call)?.to_owned();
    let keep_kind = call.query.flag("noOverwriteDirNonDir");
    let own = call.query.flag("copyUIDGID");
    let archive = Box::new(body::reader(request.into_body()));
    daemon.engine.containers.archive_put(&id, &path, archive, keep_kind, own).await?;
    stream::empty(StatusCode::OK)
}

fn path(call: &RequestContext) -> Result<&str, ApiError> {
    call.query.text("path").ok_or_else(|| ApiError::bad_request("missing query parameter: path"))
}

fn stat_header(stat: &gantry_engine::PathStat) -> Result<HeaderValue, ApiError> {
    let stat = PathStat {
        name: stat.name.clone(),
        size: stat.size,
        mode: stat.mode,
        mtime: gantry_api::time::format(stat.modified),
        link_target: stat.link_target.clone(),
    };
    let json = serde_json::to_vec(&stat).unwrap_or_default();
    let text = base64::engine::general_purpose::STANDARD.encode(json);
    HeaderValue::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_no_changes() {
        let change = |kind, path: &str| Change { kind, path: path.to_owned() };
        let found = vec![
            change(ChangeKind::Added, "/dev"),
            change(ChangeKind::Modified, "/etc"),
            change(ChangeKind::Added, "/etc/hosts"),
            change(ChangeKind::Modified, "/home"),
            change(ChangeKind::Added, "/home/x"),
            change(ChangeKind::Added, "/device"),
        ];
        let kept = without_mount_points(found);
        assert_eq!(
            kept.iter().map(|change| change.path.as_str()).collect::<Vec<_>>(),
            ["/home", "/home/x", "/device"]
        );
    }
}
