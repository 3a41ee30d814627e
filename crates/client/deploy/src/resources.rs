//! Checks a project's external objects, and finds its orphaned services.

use super::{project, removal};
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::application::{is_generated, service_name};
use gantry_endpoints::docker::{InspectConfig, InspectNetwork, InspectSecret, InspectVolume, ListNodes};
use gantry_model::node::NodeState;
use gantry_model::service::Service;
use std::collections::BTreeSet;

/// Checks that all resources declared as external exist.
pub async fn check_external(project: &Project, context: &Context) -> Result<()> {
    let networks = project.networks.iter().filter(|(_, network)| network.external);
    let networks = networks.map(|(key, network)| ("networks", key, &network.name));
    let secrets = project.secrets.iter().filter(|(_, secret)| secret.external && !is_generated(secret));
    let secrets = secrets.map(|(key, secret)| ("secrets", key, &secret.name));
    let configs = project.configs.iter().filter(|(_, config)| config.external);
    let configs = configs.map(|(key, config)| ("configs", key, &config.name));
    let volumes = project.volumes.iter().filter(|(_, volume)| volume.external);
    let volumes = volumes.map(|(key, volume)| ("volumes", key, &volume.name));
    let check = async |(kind, key, name): (&str, &String, &String)| {
        let (client, id) = (&context.client, name.clone());
        // Inspect also matches ID prefixes, so require an exact match. As in `docker stack deploy`, only a
        // network may be referenced by its full ID.
        let found = match kind {
            "networks" => client
                .call(InspectNetwork { id, verbose: false })
                .await
                .map(|it| [it.name, it.id].contains(name)),
            "secrets" => client.call(InspectSecret { id }).await.map(|it| it.spec.name == *name),
            "configs" => client.call(InspectConfig { id }).await.map(|it| it.spec.name == *name),
            _ if is_elsewhere(name, context).await => Ok(true),
            _ => client.call(InspectVolume { name: id }).await.map(|it| it.name == *name),
        };
        let exists = match found {
            Ok(exists) => exists,
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error),
        };
        if !exists {
            let noun = kind.trim_end_matches('s');
            let hint = format!("it is declared as external; create it first with `gantry {noun} create`");
            let key = format!("{kind}.{key}");
            let place = project.locations.prefix(&key);
            return Err(Error::invalid(format!("{place}{key}: {noun} {name} not found: {hint}")));
        }
        Ok(())
    };
    let all = networks.chain(secrets).chain(configs).chain(volumes);
    context.client.all(all.map(check).collect()).await.map(drop)
}

/// Returns whether a volume exists on any ready node.
async fn is_elsewhere(volume: &str, context: &Context) -> bool {
    let nodes = context.client.call(ListNodes::default()).await.unwrap_or_default();
    for node in nodes.iter().filter(|node| node.status.state == NodeState::Ready) {
        if context.on_node(node.id.as_str()).client.call(InspectVolume { name: volume.into() }).await.is_ok()
        {
            return true;
        }
    }
    false
}

/// Returns the names of the orphaned services to remove. A service is orphaned if it is deployed but no
/// longer defined in the Compose files.
///
/// If `remove` or `COMPOSE_REMOVE_ORPHANS` is set, returns all orphaned services. Otherwise, warns
/// about them and returns an empty list. Setting `COMPOSE_IGNORE_ORPHANS` suppresses the warning.
pub fn lost(project: &Project, services: &[Service], remove: bool, context: &Context) -> Vec<String> {
    let named = |name: &String| service_name(&project.name, name);
    let known: BTreeSet<String> = project.services.keys().chain(project.disabled.keys()).map(named).collect();
    let lost = services.iter().filter(|service| !known.contains(&service.spec.name));
    if remove || is_on(project, "COMPOSE_REMOVE_ORPHANS") {
        return lost.map(|service| service.spec.name.clone()).collect();
    }
    let names: Vec<&str> = lost.map(project::key).collect();
    if !names.is_empty() && !is_on(project, IGNORE_ORPHANS) {
        context.warn(format!(
            "found services that are not in the Compose files: {}; use --remove-orphans to remove \
             them",
            names.join(", ")
        ));
    }
    Vec::new()
}

/// Returns the names of the services that are not orphans, even if a deployment leaves them out.
pub fn others(project: &Project, deployed: &[Service]) -> BTreeSet<String> {
    let defined = project.services.keys().chain(project.disabled.keys());
    // With this variable, several sets of files make up one project.
    let ignored = deployed.iter().filter(|_| is_on(project, IGNORE_ORPHANS));
    let ignored = ignored.map(|service| service.spec.name.clone());
    defined.map(|key| service_name(&project.name, key)).chain(ignored).collect()
}

const IGNORE_ORPHANS: &str = "COMPOSE_IGNORE_ORPHANS";

fn is_on(project: &Project, variable: &str) -> bool {
    project.variables.get(variable).and_then(|value| gantry_model::boolean::parse(value)) == Some(true)
}

/// Removes services that are no longer defined in the Compose files.
pub async fn remove_orphans(project: &Project, context: &Context) -> Result<()> {
    let services = project::services(&project.name, context).await?;
    let names = lost(project, &services, true, context);
    let orphans = services.iter().filter(|it| names.contains(&it.spec.name));
    let services: Vec<String> = orphans.map(|it| project::key(it).to_owned()).collect();
    if services.is_empty() {
        return Ok(());
    }
    let options = removal::Options { services: Some(services), ..removal::Options::default() };
    removal::run(&project.name, options, &context.quiet(true)).await
}
