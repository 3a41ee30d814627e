//! Resolves references to networks and images. Admission and handlers share this module, so both resolve a
//! reference to the same object.

use crate::Authorizer;
use gantry_http_server::ApiError;
use gantry_images::Store;
use gantry_model::id::NetworkId;
use gantry_model::network::Network;
use gantry_model::reference::Reference;
use gantry_network::ErrorKind;
use gantry_rbac::Labels;

/// Looks up a network by ID, name or unique ID prefix, first locally and then in the cluster.
///
/// # Errors
///
/// Fails if no network matches in `scope`, the reference is ambiguous, or the cluster state is unavailable.
pub async fn network(
    authorizer: &Authorizer,
    reference: &str,
    scope: Option<&str>,
) -> Result<Network, ApiError> {
    if scope == Some("swarm")
        && let Some(network) = of_every_node(authorizer, reference)?
    {
        return Ok(network);
    }
    let local = authorizer.node.networks.inspect(reference);
    match (local, scope) {
        (Ok(network), None) => Ok(network),
        (Ok(network), Some(scope)) if network.spec.scope == scope => Ok(network),
        (Err(error), _) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        (other, _) => {
            if scope != Some("local")
                && let Some(network) = cluster_network(authorizer, reference).await?
            {
                return Ok(network);
            }
            match other {
                Err(error) => Err(error.into()),
                Ok(_) => Err(ApiError::not_found(format!("network {reference} not found"))),
            }
        }
    }
}

/// Looks up a cluster network. A worker sees only the networks that it has joined.
///
/// # Errors
///
/// Fails on a manager if the reference is ambiguous or the cluster state is unavailable.
pub async fn cluster_network(authorizer: &Authorizer, reference: &str) -> Result<Option<Network>, ApiError> {
    if !authorizer.node.cluster.info().control_available {
        let matches = |network: &Network| network.spec.name == reference || network.id.as_str() == reference;
        return Ok(authorizer.node.networks.overlays().into_iter().find(matches));
    }
    match authorizer.node.cluster.network(reference).await {
        Ok(network) => Ok(Some(network)),
        Err(error) if error.kind == gantry_cluster::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// If `reference` is `host`, `none` or `bridge`, returns that network with swarm scope. Every node has its
/// own instance of these networks, so there is no cluster-wide ID. The network's name is used as the ID
/// instead.
fn of_every_node(authorizer: &Authorizer, reference: &str) -> Result<Option<Network>, ApiError> {
    let ("host" | "none" | "bridge", Ok(id)) = (reference, NetworkId::parse(reference)) else {
        return Ok(None);
    };
    let mut network = authorizer.node.networks.inspect(reference)?;
    network.id = id;
    network.spec.scope = "swarm".to_owned();
    Ok(Some(network))
}

/// Returns all local tags in a repository.
pub fn image_tags(images: &Store, repository: &Reference) -> Vec<Reference> {
    let names = images.list().into_iter().flat_map(|image| image.repo_tags);
    let references = names.filter_map(|name| Reference::parse(&name).ok());
    references.filter(|reference| reference.name() == repository.name()).collect()
}

/// Returns the labels in an image config.
pub fn image_labels(config: &gantry_images::oci::ImageConfig) -> Labels {
    config.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default()
}
