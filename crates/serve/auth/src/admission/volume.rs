//! Admission control for volumes. A volume is local to a node and is created on first use, so the engine on
//! that node makes the final check of its team.

use super::Admission;
use super::container::check_labels;
use crate::Authorizer;
use crate::Principal;
use gantry_engine::VolumeRequest;
use gantry_http_server::ApiError;
use gantry_model::cluster_volume::{ClusterVolume, ClusterVolumeSpec, GROUP_PREFIX};
use gantry_model::container::Mount;
use gantry_model::task_volume::{FILESYSTEM_OPTION, SIZE_LABEL};
use gantry_model::team::{team_labels, team_of};
use gantry_planner::{State, cluster_volume};
use gantry_rbac::{Kind, Labels, Operation, Verb};

/// Admits `volume create`, which may also return an existing volume.
///
/// # Errors
///
/// Returns 403 if the principal's grants do not cover the new or existing volume, its driver or its options,
/// or if a label is reserved.
pub fn create(
    authorizer: &Authorizer,
    principal: &Principal,
    request: &mut VolumeRequest,
) -> Result<(), ApiError> {
    let name = request.name.as_deref().unwrap_or_default();
    principal.own(Kind::Volume, name, &mut request.labels, None)?;
    if principal.is_alone() {
        return Ok(());
    }
    check_labels(principal, &request.labels)?;
    check_no_reservation(principal, &request.labels, &request.options)?;
    let host = Admission::new(authorizer, principal, &request.labels);
    driver(host, &request.driver, &request.options)?;
    let Ok(known) = authorizer.node.engine.volumes.get(name) else { return Ok(()) };
    if team_of(&known.labels) != team_of(&request.labels) {
        return Err(principal.name_in_use("volume", name, &known.labels));
    }
    principal.require(&Operation::new(Verb::Create, Kind::Volume, name, &known.labels))
}

/// Rejects a reservation of disk space outside a service, where neither a quota nor the node's capacity would
/// limit it.
///
/// # Errors
///
/// Returns 403 if `labels` or `options` reserve disk space.
pub fn check_no_reservation(
    principal: &Principal,
    labels: &Labels,
    options: &Labels,
) -> Result<(), ApiError> {
    let setting = match labels.contains_key(SIZE_LABEL) {
        _ if principal.is_unlimited() => return Ok(()),
        true => format!("label {SIZE_LABEL}"),
        false if options.contains_key(FILESYSTEM_OPTION) => format!("option {FILESYSTEM_OPTION}"),
        false => return Ok(()),
    };
    Err(ApiError::denied(format!(
        "only administrators may set the {setting} here. Set it in a service's mount instead"
    )))
}

/// Admits the creation of a cluster volume.
///
/// # Errors
///
/// Returns 403 if the principal's grants do not cover the volume, its driver or its secrets, or if a label is
/// reserved. Returns 404 if a secret does not exist.
pub fn create_in_cluster(
    authorizer: &Authorizer,
    principal: &Principal,
    state: &State,
    request: &mut VolumeRequest,
    spec: &ClusterVolumeSpec,
) -> Result<(), ApiError> {
    principal.own(Kind::Volume, request.name.as_deref().unwrap_or_default(), &mut request.labels, None)?;
    check_labels(principal, &request.labels)?;
    let host = Admission::new(authorizer, principal, &request.labels);
    host.part(Kind::Plugin, &request.driver)?;
    if !spec.group.is_empty() {
        // The volume would receive the data of any of the team's services that mounts the group.
        host.claim(Kind::Volume, "", &mut Labels::new())?;
    }
    for used in spec.secrets.iter().filter(|_| !principal.is_alone()) {
        let secret = cluster_volume::secret(state, &used.secret)
            .ok_or_else(|| ApiError::not_found(format!("secret {} not found", used.secret)))?;
        host.data(Kind::Secret, &secret.spec)?;
    }
    Ok(())
}

/// Admits a mount of a cluster volume. The scheduler chooses only among the volumes that the team may use.
pub(super) fn mount_from_cluster(host: Admission<'_>, state: &State, mount: &Mount) -> Result<(), ApiError> {
    let source = mount.source.as_str();
    if let Some(volume) = state.resources().get::<ClusterVolume>(source) {
        return host.require(&Operation::new(Verb::Use, Kind::Volume, source, &volume.metadata.labels));
    }
    // A template could complete the prefix of a group.
    let fixed = source.split("{{").next().unwrap_or_default();
    let is_group = source.starts_with(GROUP_PREFIX) || fixed != source && GROUP_PREFIX.starts_with(fixed);
    let labels = team_labels(host.team());
    host.require(&Operation::new(Verb::Use, Kind::Volume, if is_group { "" } else { source }, &labels))
}

/// Admits a volume mount. `labels` are applied if the volume has to be created. `state` is given for a
/// service.
pub(super) fn mount(
    host: Admission<'_>,
    state: Option<&State>,
    name: &str,
    labels: &mut Labels,
) -> Result<(), ApiError> {
    check_labels(host.principal, labels)?;
    if let Some(known) = host.node.volume_labels(name, state) {
        host.require(&Operation::new(Verb::Use, Kind::Volume, name, &known))?;
        if team_of(&known) != host.team() {
            return Ok(());
        }
    }
    match host.claim(Kind::Volume, name, labels) {
        // An anonymous volume belongs to its container.
        Err(_) if name.is_empty() => Ok(()),
        claimed => host.defer(claimed),
    }
}

/// Checks a volume driver and its options.
///
/// # Errors
///
/// Returns 403 if the principal may not use the plugin, or may not mount the host path that the local
/// driver's options refer to.
pub fn driver(host: Admission<'_>, driver: &str, options: &Labels) -> Result<(), ApiError> {
    if !matches!(driver, "" | "local") {
        return host.part(Kind::Plugin, driver);
    }
    let option = |key: &str| options.get(key).map_or("", String::as_str);
    let all_are = |keys: &[&str]| {
        option("o").split(',').all(|word| keys.contains(&word.split('=').next().unwrap_or_default()))
    };
    match (option("type"), option("device")) {
        _ if options.values().any(|value| value.contains("{{")) => host.part(Kind::HostMount, ""),
        ("", "") if option("o").is_empty() => Ok(()),
        ("tmpfs", "tmpfs") if all_are(&["", "size", "uid", "gid", "mode", "noexec", "nosuid", "nodev"]) => {
            Ok(())
        }
        ("" | "none", path) if matches!(option("o"), "bind" | "rbind") && path.starts_with('/') => {
            host.part(Kind::HostMount, path)
        }
        // Options of other filesystem types can reference additional host paths.
        _ => host.part(Kind::HostMount, ""),
    }
}
