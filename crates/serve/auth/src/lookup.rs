//! Resolves references to networks and images. Admission and handlers share it, so both see the same object.

use crate::Authorizer;
use gantry_http_server::ApiError;
use gantry_images::Store;
use gantry_model::id::NetworkId;
use gantry_model::network::Network;
use gantry_model::reference::Reference;
use gantry_network::ErrorKind;
use gantry_rbac::Labels;

/// Finds a network by id, name, or unique prefix of the id. Looks in the cluster if this node has no such
/// network.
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

/// Finds a network of the cluster. A worker knows only those that it has joined.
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

/// The networks `host`, `none` and `bridge` for services. Each task uses that of its own node, so the name
/// serves as the id.
fn of_every_node(authorizer: &Authorizer, reference: &str) -> Result<Option<Network>, ApiError> {
    let ("host" | "none" | "bridge", Ok(id)) = (reference, NetworkId::parse(reference)) else {
        return Ok(None);
    };
    let mut network = authorizer.node.networks.inspect(reference)?;
    network.id = id;
    network.spec.scope = "swarm".to_owned();
    Ok(Some(network))
}

/// All names of one repository.
pub fn image_tags(images: &Store, repository: &Reference) -> Vec<Reference> {
    let names = images.list().into_iter().flat_map(|image| image.repo_tags);
    let references = names.filter_map(|name| Reference::parse(&name).ok());
    references.filter(|reference| reference.name() == repository.name()).collect()
}

/// Labels of an image.
pub fn image_labels(config: &gantry_images::oci::ImageConfig) -> Labels {
    config.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default()
}
