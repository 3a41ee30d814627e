//! Keeps a new container from getting an empty volume in place of data that the cluster has elsewhere. A
//! backup script, for example, would archive nothing and succeed.

use crate::daemon::Daemon;
use crate::routes::jobs::refused;
use crate::routes::volumes::is_empty_compose_volume;
use gantry_auth::Principal;
use gantry_auth::resource::Resource;
use gantry_http_server::ApiError;
use gantry_model::container::{MountSource, Spec};
use gantry_model::task_volume::is_node_bound;
use gantry_planner::cluster_volume::local_name_error;
use gantry_planner::volume::Elsewhere;
use gantry_rbac::Verb;
use std::collections::BTreeMap;

/// Refuses to create a volume whose name is that of a cluster volume, or of a volume on another node. Returns
/// warnings about existing volumes of such a name, and about names that could not be checked.
pub(super) async fn check(
    daemon: &Daemon,
    principal: &Principal,
    spec: &Spec,
) -> Result<Vec<String>, ApiError> {
    let volumes = named_volumes(daemon, principal, spec);
    let found = daemon.cluster.find_volumes(&Vec::from_iter(volumes.keys().cloned())).await;
    let mut warnings = Vec::new();
    for (name, is_local) in volumes {
        let is_new = daemon.engine.volumes.get(&name).is_err();
        match found.elsewhere.get(&name) {
            Some(Elsewhere::Cluster) if is_new => return Err(refused(local_name_error(&name))),
            _ if !is_local => {}
            Some(Elsewhere::Node(host)) if is_new => {
                return Err(ApiError::conflict(format!(
                    "volume {name} is on node {host}, so this container would get an empty one. Run the \
                     container with `gantry --node {host}`. To use a separate volume on this node, create it \
                     first with `gantry volume create {name}`"
                )));
            }
            Some(Elsewhere::Node(host)) if is_empty_compose_volume(daemon, &name).await => {
                return Err(ApiError::conflict(format!(
                    "volume {name} is on node {host}, and the one that Docker Compose created on this node is \
                     empty. Use `gantry compose run`, which selects the node. To use a separate volume on this \
                     node, remove this one and create it with `gantry volume create {name}`"
                )));
            }
            Some(Elsewhere::Node(host)) if principal.is_unlimited() => warnings.push(format!(
                "services use the volume {name} on node {host}, but this container gets a separate volume on \
                 its own node. To use the same volume as the services, run it with `gantry --node {host}`"
            )),
            None if is_new && found.is_partial => warnings.push(format!(
                "creating an empty volume {name}. No manager is reachable to tell whether another node has it"
            )),
            _ => {}
        }
    }
    Ok(warnings)
}

/// Returns the named volumes that the container mounts or inherits, and whether each is a plain local one.
fn named_volumes(daemon: &Daemon, principal: &Principal, spec: &Spec) -> BTreeMap<String, bool> {
    let sources =
        spec.volumes_from.iter().filter_map(|from| daemon.engine.containers.get(&from.container).ok());
    let readable = sources.filter(|view| principal.may(&Resource::container(view).operation(Verb::Read)));
    let mounts = readable.flat_map(|view| view.mounts).filter(|mount| mount.r#type == "volume");
    let inherited = mounts.map(|mount| (mount.name, mount.driver == "local"));
    let own = spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, driver, options, labels, .. } if !name.is_empty() => {
            Some((name.clone(), is_node_bound(driver, options, labels)))
        }
        _ => None,
    });
    inherited.chain(own).collect()
}
