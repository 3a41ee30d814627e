//! The `/volumes` endpoints and volume snapshots.

use super::cluster_volumes;
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use axum::extract::Path;
use gantry_api::volume::{VolumeCreateBody, VolumeInfo, VolumeList, VolumeUpdateBody, VolumesPruned};
use gantry_auth::{Principal, admission};
use gantry_endpoints::docker;
use gantry_endpoints::node::{
    CloneVolume, CreateSnapshot, ListSnapshots, RemoveSnapshot, ResizeVolume, RestoreSnapshot, VolumeSnapshot,
};
use gantry_engine::{Snapshot, VolumeRequest, VolumeView};
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::qos_class;
use gantry_planner::usage::Scope;
use gantry_planner::volume::Elsewhere;
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::application::LABEL_VOLUME;
use http::StatusCode;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListVolumes, _>(list)
        .raw_endpoint::<docker::CreateVolume, _>(create)
        .raw_endpoint::<docker::PruneVolumes, _>(prune)
        // Plugin volume names may contain slashes.
        .raw_endpoint::<docker::InspectVolume, _>(inspect)
        .raw_endpoint::<docker::RemoveVolume, _>(remove)
        .raw_endpoint::<docker::UpdateVolume, _>(update)
        .endpoint(snapshots)
        .endpoint(create_snapshot)
        .endpoint(remove_snapshot)
        .endpoint(restore_snapshot)
        .endpoint(clone)
        .endpoint(resize)
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["dangling", "driver", "label", "name"])?;
    let (mut found, warnings) = daemon.engine.volumes.list_all(&filters.to_lists()).await?;
    found.retain(|volume| principal.sees(Kind::Volume, &volume.name, &volume.labels));
    let warnings = Some(warnings).filter(|warnings| !warnings.is_empty());
    let volumes =
        found.iter().map(info).chain(cluster_volumes::list(&daemon, &principal, &filters)).collect();
    stream::json(&VolumeList { volumes, warnings })
}

async fn create(daemon: Shared, principal: Principal, Json(body): Json<VolumeCreateBody>) -> Reply {
    if body.labels.contains_key(qos_class::LABEL) {
        return Err(ApiError::bad_request(format!(
            "cannot create a volume with the label {}: a QoS class applies only to services. Set the label \
             in the Compose file of `gantry up`, or with volume-label in the service's mount",
            qos_class::LABEL
        )));
    }
    let mut request = VolumeRequest {
        name: Some(body.name).filter(|name| !name.is_empty()),
        driver: body.driver,
        options: body.driver_opts,
        labels: body.labels,
    };
    if let Some(spec) = body.cluster_volume_spec {
        let made = cluster_volumes::create(&daemon, &principal, request, spec).await?;
        return stream::with_status(StatusCode::CREATED, &made);
    }
    admission::volume::create(&daemon.authorizer, &principal, &mut request)?;
    cluster_volumes::check_not_hidden(&daemon, Vec::from_iter(request.name.clone())).await?;
    let made = daemon.engine.volumes.create(request).await?;
    daemon.cluster.report_volumes().await;
    stream::with_status(StatusCode::CREATED, &info(&made))
}

async fn inspect(daemon: Shared, Path(name): Path<String>) -> Reply {
    // As in Docker, a local volume hides a cluster volume of the same name.
    match daemon.engine.volumes.inspect(&name).await {
        Ok(volume) => stream::json(&info(&volume)),
        Err(error) => stream::json(&cluster_volumes::inspect(&daemon, &name).ok_or(error)?),
    }
}

async fn update(
    daemon: Shared,
    principal: Principal,
    Path(name): Path<String>,
    call: RequestContext,
    Json(body): Json<VolumeUpdateBody>,
) -> Reply {
    let version = super::swarm::version(&call)?;
    cluster_volumes::update(&daemon, &principal, &name, version, body.spec.availability).await?;
    stream::empty(StatusCode::OK)
}

async fn remove(
    daemon: Shared,
    principal: Principal,
    Path(name): Path<String>,
    call: RequestContext,
) -> Reply {
    let (volumes, force) = (&daemon.engine.volumes, call.query.flag("force"));
    volumes.check_unused(&name)?;
    // As in Docker, `force` does not remove a volume that is in use. It only overrides potential uses, such
    // as a rollback.
    let scope = if force { Scope::Current } else { Scope::Named };
    if volumes.inspect(&name).await.is_err() {
        if cluster_volumes::inspect(&daemon, &name).is_some() {
            cluster_volumes::remove(&daemon, &principal, &name, force).await?;
            return stream::empty(StatusCode::NO_CONTENT);
        }
        // The volume may be another team's.
        if !force
            && principal.is_unlimited()
            && let Some(node) = other_node(&daemon, &name).await
        {
            return Err(ApiError::not_found(format!(
                "get {name}: no such volume on this node. Node {node} has it; run the command there"
            )));
        }
    } else if !is_separate(&daemon, &principal, &name).await {
        match daemon
            .cluster
            .release_volumes(&[name.clone()].into(), scope)
            .await
            .map(|mut users| users.remove(&name))
        {
            Ok(None) => {}
            Ok(Some(user)) => {
                let user = shown_user(&principal, user);
                let remedy = if force {
                    "Remove that first"
                } else {
                    "First remove the object that uses the volume. If this volume is a spare copy, or is \
                     needed only for a rollback, you can use --force instead"
                };
                return Err(ApiError::conflict(format!(
                    "remove {name}: volume is in use by {user}. {remedy}"
                )));
            }
            // No task has ever used a volume that has no ID.
            Err(_) if force && volumes.id(&name).await.is_none() => {}
            Err(error) => return Err(unknown_users(&format!("remove volume {name}"), &error)),
        }
    }
    volumes.remove(&name, force).await?;
    daemon.cluster.report_volumes().await;
    stream::empty(StatusCode::NO_CONTENT)
}

/// Docker Compose creates all of a project's volumes before any container, without the user's asking.
pub(super) async fn is_empty_compose_volume(daemon: &Daemon, name: &str) -> bool {
    let volume = daemon.engine.volumes.get(name).ok();
    let volume = volume
        .filter(|it| it.labels.contains_key(LABEL_VOLUME) && it.driver == "local" && it.options.is_empty());
    let Some(volume) = volume else { return false };
    let is_empty = move || std::fs::read_dir(volume.mountpoint).is_ok_and(|mut files| files.next().is_none());
    gantry_task::spawn_blocking(is_empty).await.unwrap_or(false)
}

/// Returns whether a volume only has the name of one that is on another node. Docker Compose creates such
/// volumes, and so can a team that does not know of the other one.
async fn is_separate(daemon: &Daemon, principal: &Principal, name: &str) -> bool {
    let may_be_foreign = principal.policy.has_teams() && daemon.engine.volumes.id(name).await.is_none();
    (may_be_foreign || is_empty_compose_volume(daemon, name).await)
        && other_node(daemon, name).await.is_some()
}

/// Returns the hostname of the node that a volume is bound to, if that is not this node.
async fn other_node(daemon: &Daemon, name: &str) -> Option<String> {
    match daemon.cluster.find_volumes(&[name.to_owned()]).await.elsewhere.remove(name)? {
        Elsewhere::Node(hostname) => Some(hostname),
        Elsewhere::Cluster => None,
    }
}

async fn prune(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let mut filters = call.query.filters()?.only(&["all", "label", "label!"])?;
    // Before API 1.42, named volumes were removed too.
    if !call.since(42) && !filters.has("all") {
        filters.add("all", "true");
    }
    let (volumes, filters) = (&daemon.engine.volumes, filters.to_lists());
    let mut unused = volumes.prunable(&filters)?;
    unused.retain(|it| principal.may(&Operation::new(Verb::Delete, Kind::Volume, &it.name, &it.labels)));
    let names = unused.into_iter().map(|volume| volume.name).collect();
    let users = daemon.cluster.release_volumes(&names, Scope::All).await;
    let users = users.map_err(|error| unknown_users("prune volumes", &error))?;
    let pruned =
        volumes.prune_among(&filters, |name, _| names.contains(name) && !users.contains_key(name)).await?;
    daemon.cluster.report_volumes().await;
    // This is the only prune endpoint that returns an empty list instead of null.
    stream::json(&VolumesPruned {
        volumes_deleted: Some(pruned.removed),
        space_reclaimed: pruned.space_reclaimed,
    })
}

fn describe(Snapshot { name, created, path }: Snapshot) -> VolumeSnapshot {
    VolumeSnapshot { name, created_at: created.into(), path: path.to_string_lossy().into_owned() }
}

async fn snapshots(daemon: Shared, request: ListSnapshots) -> Result<Vec<VolumeSnapshot>, ApiError> {
    Ok(daemon.engine.volumes.snapshots(&request.name).await?.into_iter().map(describe).collect())
}

async fn create_snapshot(daemon: Shared, request: CreateSnapshot) -> Result<VolumeSnapshot, ApiError> {
    Ok(describe(daemon.engine.volumes.create_snapshot(&request.name, request.snapshot).await?))
}

async fn remove_snapshot(daemon: Shared, request: RemoveSnapshot) -> Result<(), ApiError> {
    Ok(daemon.engine.volumes.remove_snapshot(&request.name, request.snapshot).await?)
}

async fn restore_snapshot(daemon: Shared, request: RestoreSnapshot) -> Result<VolumeSnapshot, ApiError> {
    Ok(describe(daemon.engine.volumes.restore_snapshot(&request.name, request.snapshot).await?))
}

async fn clone(daemon: Shared, principal: Principal, request: CloneVolume) -> Result<VolumeInfo, ApiError> {
    let mut new = VolumeRequest { name: Some(request.to), ..VolumeRequest::default() };
    admission::volume::create(&daemon.authorizer, &principal, &mut new)?;
    cluster_volumes::check_not_hidden(&daemon, Vec::from_iter(new.name.clone())).await?;
    let made = daemon.engine.volumes.create_clone(&request.name, request.snapshot, new).await?;
    daemon.cluster.report_volumes().await;
    Ok(info(&made))
}

async fn resize(daemon: Shared, request: ResizeVolume) -> Result<(), ApiError> {
    Ok(daemon.engine.volumes.resize(&request.name, &request.size).await?)
}

/// Formats the name of a dependent service for an "in use" error message. If the caller is not allowed to
/// read all services, returns a generic description instead of the name.
pub(super) fn shown_user(principal: &Principal, user: String) -> String {
    if principal.may(&Operation::on_all(Verb::Read, Kind::Service)) {
        user
    } else {
        "a service or release".to_owned()
    }
}

/// Builds the error returned when the managers cannot be asked whether a resource is still in use.
pub(super) fn unknown_users(operation: &str, error: &gantry_cluster::Error) -> ApiError {
    let message = format!(
        "cannot {operation}: failed to check for dependent services: {}. Try again when this node can \
         reach the cluster's leader",
        error.message
    );
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Converts a volume to Docker's API representation.
pub(super) fn info(volume: &VolumeView) -> VolumeInfo {
    let some = |map: &std::collections::BTreeMap<String, String>| (!map.is_empty()).then(|| map.clone());
    let mut labels = some(&volume.labels);
    if volume.anonymous {
        labels.get_or_insert_default().insert("com.docker.volume.anonymous".to_owned(), String::new());
    }
    // The path of a btrfs volume is a symbolic link, and backup tools would save only the link.
    let link = (volume.driver == "local").then(|| std::fs::read_link(&volume.mountpoint).ok()).flatten();
    let mountpoint = link
        .map_or_else(|| volume.mountpoint.clone(), |link| volume.mountpoint.with_file_name("").join(link));
    VolumeInfo {
        cluster_volume: None,
        created_at: gantry_api::time::format(jiff_seconds(volume.created)),
        driver: volume.driver.clone(),
        labels,
        mountpoint: mountpoint.to_string_lossy().into_owned(),
        name: volume.name.clone(),
        options: some(&volume.options),
        scope: if volume.is_global { "global" } else { "local" }.to_owned(),
        status: volume.status.clone(),
        usage_data: None,
    }
}

/// Truncates a timestamp to whole seconds, as Docker does for volumes.
fn jiff_seconds(time: jiff::Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_second()).unwrap_or(time)
}
