//! Cluster volumes in Docker's `/volumes` endpoints. Only managers know them.

use crate::daemon::Daemon;
use gantry_api::filters::Filters;
use gantry_api::volume::{ClusterVolumeInfo, VolumeInfo};
use gantry_auth::{Principal, admission};
use gantry_engine::VolumeRequest;
use gantry_http_server::ApiError;
use gantry_model::cluster_volume::{ClusterVolume, ClusterVolumeSpec, VolumeAvailability};
use gantry_model::service::Version;
use gantry_planner::State;
use gantry_planner::cluster_volume::{self, Stored};
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::volume::Elsewhere;
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::{RawResource, Resource as _};

/// Returns the volumes that match. It does not wait for the leader, so local volumes can always be listed.
pub(super) fn list(daemon: &Daemon, principal: &Principal, filters: &Filters) -> Vec<VolumeInfo> {
    // `dangling` selects volumes to clean up, and a cluster volume is never removed that way.
    let Some(state) = daemon.cluster.known_state().filter(|_| !filters.has("dangling")) else {
        return Vec::new();
    };
    let matches = |volume: &Stored<'_>| {
        let (name, labels) = (&volume.metadata.name, &volume.metadata.labels);
        principal.sees(Kind::Volume, name, labels)
            && filters.labels(labels)
            && filters.exact("driver", &volume.spec.driver)
            && filters.part("name", name)
    };
    state.resources().all::<ClusterVolume>().filter(matches).map(|volume| info(&state, volume)).collect()
}

/// Returns a volume by name or ID.
pub(super) fn inspect(daemon: &Daemon, reference: &str) -> Option<VolumeInfo> {
    let state = daemon.cluster.known_state()?;
    cluster_volume::find(&state, reference).map(|volume| info(&state, volume))
}

/// Rejects a request that would create a local volume with the name of a cluster volume.
pub(super) async fn check_not_hidden(daemon: &Daemon, mut names: Vec<String>) -> Result<(), ApiError> {
    names.retain(|name| !name.is_empty() && daemon.engine.volumes.get(name).is_err());
    let found = daemon.cluster.find_volumes(&names).await.elsewhere;
    let hidden = found.iter().find(|(_, place)| **place == Elsewhere::Cluster);
    hidden.map_or(Ok(()), |(name, _)| Err(super::jobs::refused(cluster_volume::local_name_error(name))))
}

pub(super) async fn create(
    daemon: &Daemon,
    principal: &Principal,
    mut request: VolumeRequest,
    spec: ClusterVolumeSpec,
) -> Result<VolumeInfo, ApiError> {
    let name = request.name.clone().ok_or_else(|| ApiError::bad_request("a cluster volume needs a name"))?;
    let volume = ClusterVolume { driver: request.driver.clone(), driver_opts: request.options.clone(), spec };
    let mut resource = RawResource::new(ClusterVolume::KIND, &name, &volume);
    kinds::find(ClusterVolume::KIND).and_then(|kind| kind.check(&resource)).map_err(super::jobs::refused)?;
    let state = daemon.cluster.state().await?;
    admission::volume::create_in_cluster(&daemon.authorizer, principal, &state, &mut request, &volume.spec)?;
    resource.metadata.labels = request.labels;
    daemon.cluster.put_resource(resource, PutMode::Create).await?;
    let state = daemon.cluster.state().await?;
    Ok(info(&state, find(&state, &name)?))
}

/// Changes a volume's availability.
pub(super) async fn update(
    daemon: &Daemon,
    principal: &Principal,
    reference: &str,
    version: Version,
    availability: VolumeAvailability,
) -> Result<(), ApiError> {
    let state = daemon.cluster.state().await?;
    let volume = permitted(principal, Verb::Delete, &state, reference)?;
    let mut wanted = volume.spec.clone();
    wanted.spec.availability = availability;
    let mut resource = RawResource::new(ClusterVolume::KIND, &volume.metadata.name, &wanted);
    (resource.metadata.labels, resource.metadata.version) = (volume.metadata.labels.clone(), version);
    Ok(daemon.cluster.put_resource(resource, PutMode::Update).await?)
}

/// Removes a volume and its data. If its removal is already failing, `force` drops only the record.
pub(super) async fn remove(
    daemon: &Daemon,
    principal: &Principal,
    reference: &str,
    force: bool,
) -> Result<(), ApiError> {
    let state = daemon.cluster.state().await?;
    let volume = permitted(principal, Verb::Delete, &state, reference)?;
    let name = &volume.metadata.name;
    if volume.metadata.deleted_at.is_some() {
        match cluster_volume::problem(&state, volume) {
            Some(_) if force => {
                let abandon = daemon.cluster.update_status::<ClusterVolume>(name, |id, status| {
                    *id == volume.metadata.id && !std::mem::replace(&mut status.is_abandoned, true)
                });
                abandon.await?;
            }
            Some(problem) => {
                return Err(ApiError::conflict(format!(
                    "remove {name}: {problem}. To forget the volume and leave its storage as it is, use --force"
                )));
            }
            None => {}
        }
        return Ok(());
    }
    // Tools such as `docker compose down --volumes` remove volumes by name and with `force`.
    if volume.spec.spec.availability != VolumeAvailability::Drain {
        return Err(ApiError::conflict(format!(
            "remove {name}: a cluster volume must be drained first. Run `gantry volume update --availability \
             drain {name}`"
        )));
    }
    if let Some(user) = cluster_volume::users(&state, name).first() {
        let user = super::volumes::shown_user(principal, format!("service {user}"));
        return Err(ApiError::conflict(format!(
            "remove {name}: volume is in use by {user}. Remove that first"
        )));
    }
    Ok(daemon.cluster.remove_resource(volume.raw.key()).await?)
}

fn find<'s>(state: &'s State, reference: &str) -> Result<Stored<'s>, ApiError> {
    let missing = || ApiError::not_found(format!("no such cluster volume: {reference}"));
    cluster_volume::find(state, reference).ok_or_else(missing)
}

fn permitted<'s>(
    principal: &Principal,
    verb: Verb,
    state: &'s State,
    reference: &str,
) -> Result<Stored<'s>, ApiError> {
    let volume = find(state, reference)?;
    let (name, labels) = (&volume.metadata.name, &volume.metadata.labels);
    principal.audit_event.is_about(verb.as_str(), Kind::Volume.as_str(), name);
    principal.require(&Operation::new(verb, Kind::Volume, name, labels))?;
    Ok(volume)
}

fn info(state: &State, volume: Stored<'_>) -> VolumeInfo {
    let Stored { metadata, spec, status, .. } = volume;
    let summary = match status.publications.len() {
        _ if metadata.deleted_at.is_some() => "pending removal".to_owned(),
        _ if status.info.is_none() => "pending creation".to_owned(),
        0 => "created".to_owned(),
        1 => "in use (1 node)".to_owned(),
        count => format!("in use ({count} nodes)"),
    };
    let problem = cluster_volume::problem(state, volume).map(|problem| ("Error", problem));
    let notes = [("State", summary)].into_iter().chain(problem);
    VolumeInfo {
        created_at: metadata
            .created_at
            .map(|time| gantry_api::time::format(time.timestamp()))
            .unwrap_or_default(),
        driver: spec.driver.clone(),
        labels: Some(metadata.labels.clone()).filter(|labels| !labels.is_empty()),
        name: metadata.name.clone(),
        options: Some(spec.driver_opts.clone()).filter(|options| !options.is_empty()),
        scope: "global".to_owned(),
        status: notes.map(|(key, text)| (key.to_owned(), text.into())).collect(),
        cluster_volume: Some(ClusterVolumeInfo {
            id: metadata.id.to_string(),
            version: metadata.version,
            created_at: metadata.created_at,
            updated_at: metadata.updated_at,
            spec: spec.spec.clone(),
            publish_status: status.publications.clone(),
            info: status.info.clone(),
        }),
        ..VolumeInfo::default()
    }
}
