//! Admission control for volumes. A volume is local to a node and is created on first use, so the engine on
//! that node has to make the final ownership check. Admission passes the label keys to compare in
//! [`LABEL_SAME`]. If the volume already exists, its values for those keys must match the request.

use super::container::check_labels;
use super::host::HostAdmission;
use crate::Authorizer;
use crate::Principal;
use crate::resource::Resource;
use gantry_engine::{LABEL_SAME, VolumeRequest};
use gantry_http_server::ApiError;
use gantry_model::cluster_volume::{ClusterVolume, ClusterVolumeSpec, GROUP_PREFIX};
use gantry_model::container::Mount;
use gantry_model::task_volume::SIZE_LABEL;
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
    if principal.is_unlimited() {
        return Ok(());
    }
    check_labels(&request.labels)?;
    check_no_reservation(&request.labels)?;
    driver(
        HostAdmission { authorizer, principal, labels: &request.labels },
        &request.driver,
        &request.options,
    )?;
    if let Ok(known) = authorizer.node.engine.volumes.get(name) {
        principal.require(&Operation::new(Verb::Create, Kind::Volume, name, &known.labels))?;
    }
    add_label_guard(principal, Verb::Create, name, &mut request.labels);
    Ok(())
}

/// Rejects a reservation of disk space outside a service, where neither a quota nor the node's capacity would
/// limit it.
///
/// # Errors
///
/// Returns 403 if `labels` reserve disk space.
pub fn check_no_reservation(labels: &Labels) -> Result<(), ApiError> {
    match labels.contains_key(SIZE_LABEL) {
        true => Err(ApiError::denied(format!(
            "only administrators may set the label {SIZE_LABEL} here. Set it in a service's mount instead"
        ))),
        false => Ok(()),
    }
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
    if principal.is_unlimited() {
        return Ok(());
    }
    check_labels(&request.labels)?;
    HostAdmission { authorizer, principal, labels: &request.labels }.part(Kind::Plugin, &request.driver)?;
    add_label_guard(
        principal,
        Verb::Create,
        request.name.as_deref().unwrap_or_default(),
        &mut request.labels,
    );
    if !spec.group.is_empty() {
        // A volume in another team's group would receive that team's data.
        principal.require(&Operation::on_all(Verb::Use, Kind::Volume))?;
    }
    for used in &spec.secrets {
        let secret = cluster_volume::secret(state, &used.secret)
            .ok_or_else(|| ApiError::not_found(format!("secret {} not found", used.secret)))?;
        principal.require(&Resource::data(Kind::Secret, "", &secret.spec).operation(Verb::Use))?;
    }
    Ok(())
}

/// Admits a mount of a cluster volume. Unless the source names an existing volume, the labels of the volume
/// that it will stand for are unknown, so only a grant by name can allow it.
///
/// # Errors
///
/// Returns 403 if the principal may not use every volume that the source can stand for.
pub fn mount_from_cluster(principal: &Principal, state: &State, mount: &mut Mount) -> Result<(), ApiError> {
    let source = &mount.source.clone();
    if let Some(options) = &mut mount.volume_options {
        options.labels.clear();
    }
    // A template could complete the prefix of a group.
    let fixed = source.split("{{").next().unwrap_or_default();
    if source.starts_with(GROUP_PREFIX) || fixed != source && GROUP_PREFIX.starts_with(fixed) {
        return principal.require(&Operation::on_all(Verb::Use, Kind::Volume));
    }
    match state.resources().get::<ClusterVolume>(source) {
        Some(volume) => {
            principal.require(&Operation::new(Verb::Use, Kind::Volume, source, &volume.metadata.labels))?;
            // The scheduler checks these labels, because another team may reuse the name later.
            let (mut labels, keys) = (volume.metadata.labels.clone(), principal.permissions.deciding_keys());
            labels.retain(|key, _| keys.contains(key.as_str()));
            add_label_guard(principal, Verb::Use, source, &mut labels);
            if !labels.is_empty() {
                mount.volume_options.get_or_insert_default().labels = labels;
            }
            Ok(())
        }
        None => principal.require(&Operation::named(Verb::Use, Kind::Volume, source)),
    }
}

/// Admits a volume mount. `labels` are applied if the volume has to be created.
///
/// # Errors
///
/// Returns 403 if the principal may not use the volume or a label is reserved.
pub fn mount(
    authorizer: &Authorizer,
    principal: &Principal,
    name: &str,
    labels: &mut Labels,
) -> Result<(), ApiError> {
    labels.remove(LABEL_SAME);
    check_labels(labels)?;
    if let Ok(known) = authorizer.node.engine.volumes.get(name) {
        principal.require(&Operation::new(Verb::Use, Kind::Volume, name, &known.labels))?;
        let keys = principal.permissions.deciding_keys();
        labels.retain(|key, _| !keys.contains(key.as_str()));
        labels.extend(known.labels.into_iter().filter(|(key, _)| keys.contains(key.as_str())));
    }
    match principal.claim(Verb::Use, Kind::Volume, name, labels) {
        // An anonymous volume belongs to its container.
        Err(_) if name.is_empty() => {}
        claimed => claimed?,
    }
    add_label_guard(principal, Verb::Use, name, labels);
    Ok(())
}

/// Adds a label that tells the engine to verify ownership if the volume already exists. The engine then
/// rejects the volume unless it has the labels that the principal's grant requires.
fn add_label_guard(principal: &Principal, verb: Verb, name: &str, labels: &mut Labels) {
    let keys: Vec<&str> =
        principal.permissions.deciding_keys().into_iter().filter(|key| labels.contains_key(*key)).collect();
    if !name.is_empty() && !keys.is_empty() && !principal.may(&Operation::named(verb, Kind::Volume, name)) {
        labels.insert(LABEL_SAME.to_owned(), keys.join(","));
    }
}

/// Checks a volume driver and its options.
///
/// # Errors
///
/// Returns 403 if the principal may not use the plugin, or may not mount the host path that the local
/// driver's options refer to.
pub fn driver(host: HostAdmission<'_>, driver: &str, options: &Labels) -> Result<(), ApiError> {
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
