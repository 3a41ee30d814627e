//! Manages an application's networks, secrets and configs. They are created before the services and removed
//! when no longer in use.

use super::deployment::Deployments;
use super::json_progress::Operation;
use super::project::{self, of_application};
use super::releases;
use crate::client::{Call, segment};
use crate::command::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_api::error::ErrorKind;
use gantry_compose::Project;
use gantry_compose::application::{Application, LABEL_HASH, service_name};
use gantry_endpoints::resources::RemoveResource;
use gantry_model::network::NetworkSpec;
use gantry_model::overlay::Subnet;
use gantry_model::secret::DataSpec;
use gantry_resources::Resource as _;
use gantry_resources::application::{self, SecretKey};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long to wait for an application's containers to detach from its networks.
const NETWORK_REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between attempts to remove a network.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Checks that all resources declared as external exist.
pub async fn check_external(project: &Project, context: &Context) -> Result<()> {
    let networks = project.networks.iter().filter(|(_, network)| network.external);
    let networks = networks.map(|(key, network)| ("networks", key, &network.name));
    let secrets = project.secrets.iter().filter(|(_, secret)| secret.external);
    let secrets = secrets.map(|(key, secret)| ("secrets", key, &secret.name));
    let configs = project.configs.iter().filter(|(_, config)| config.external);
    let configs = configs.map(|(key, config)| ("configs", key, &config.name));
    let volumes = project.volumes.iter().filter(|(_, volume)| volume.external);
    let volumes = volumes.map(|(key, volume)| ("volumes", key, &volume.name));
    for (kind, key, name) in networks.chain(secrets).chain(configs).chain(volumes) {
        let path = format!("/{kind}/{}", segment(name));
        if kind == "volumes" && is_elsewhere(&path, context).await {
            continue;
        }
        let exists = match context.client.get::<Value>(path).await {
            // Inspect also matches ID prefixes, so require an exact match. As in `docker stack deploy`, only
            // a network may be referenced by its full ID (`Id`).
            Ok(found) => ["Name", "Spec.Name", "Id"].iter().any(|key| found.text(key) == name),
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
    }
    Ok(())
}

/// Returns whether a volume exists on any ready node. `path` is the API path for inspecting the volume.
async fn is_elsewhere(path: &str, context: &Context) -> bool {
    let nodes: Value = context.client.get("/nodes").await.unwrap_or_default();
    let ready = nodes.list("").iter().filter(|node| node.text("Status.State") == "ready");
    for node in ready {
        if context.on_node(node.text("ID")).client.get::<Value>(path).await.is_ok() {
            return true;
        }
    }
    false
}

/// Rejects a network whose subnet overlaps that of an existing network, because packets would be misrouted.
fn check_subnets(network: &NetworkSpec, known: &Value) -> Result<()> {
    let own: Vec<Subnet> =
        network.ipam.config.iter().filter_map(|pool| Subnet::parse(&pool.subnet).ok()).collect();
    for other in known.list("") {
        let pools =
            other.list("IPAM.Config").iter().filter_map(|pool| Subnet::parse(pool.text("Subnet")).ok());
        for pool in pools {
            let meets = |own: &&Subnet| {
                own.contains(pool.network().address()) || pool.contains(own.network().address())
            };
            if let Some(own) = own.iter().find(meets) {
                let other = other.text("Name");
                return Err(Error::invalid(format!(
                    "subnet {own} overlaps with {pool}, which is a subnet of network {other}"
                )));
            }
        }
    }
    Ok(())
}

/// Generates a random key for deriving the names of an application's secrets.
pub fn new_secret_key() -> Result<SecretKey> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| Error::Stream(format!("failed to generate a key: {error}")))?;
    Ok(SecretKey(DataSpec::encoded(&random)))
}

/// Fails if one of the application's networks already exists with a different configuration, or requests a
/// subnet that is already in use.
pub async fn check_networks(
    application: &Application,
    deployments: &Deployments<'_>,
    context: &Context,
) -> Result<()> {
    if application.networks.is_empty() {
        return Ok(());
    }
    let known: Value = context.client.get("/networks").await?;
    for network in &application.networks {
        let checked = match known.list("").iter().find(|known| known.text("Name") == network.name) {
            Some(old) => check_same(network, old),
            None => check_subnets(network, &known),
        };
        checked.map_err(|error| deployments.locate_network(&network.name, error))?;
    }
    Ok(())
}

fn check_same(network: &NetworkSpec, old: &Value) -> Result<()> {
    let name = &network.name;
    if old.text("Scope") == "local" {
        return Err(Error::invalid(format!(
            "network {name} already exists with local scope. If docker compose created it, run `docker \
             compose down` first. To use the existing network, add `external: true`"
        )));
    }
    let hash = old.at("Labels").get(LABEL_HASH).and_then(Value::as_str);
    if hash.is_some() && hash != network.labels.get(LABEL_HASH).map(String::as_str) {
        return Err(Error::invalid(format!(
            "cannot change the configuration of network {name} while containers use the network. Run \
             `gantry down` first, which keeps your volumes"
        )));
    }
    Ok(())
}

/// Creates any missing networks, secrets and configs.
pub async fn make(application: &Application, context: &Context) -> Result<()> {
    let names = |list: &Value, path: &str| -> BTreeSet<String> {
        list.list("").iter().map(|item| item.text(path).to_owned()).collect()
    };
    if !application.networks.is_empty() {
        let there = names(&context.client.get("/networks").await?, "Name");
        for network in application.networks.iter().filter(|network| !there.contains(&network.name)) {
            create("networks", network, context).await?;
            Operation::Create.report_completed("Network", &network.name);
        }
    }
    for (kind, wanted) in [("configs", &application.configs), ("secrets", &application.secrets)] {
        if wanted.is_empty() {
            continue;
        }
        let there = names(&context.client.get(format!("/{kind}")).await?, "Spec.Name");
        for data in wanted.iter().filter(|data: &&DataSpec| !there.contains(&data.name)) {
            create(kind, data, context).await?;
        }
    }
    Ok(())
}

/// Creates a network, secret or config. An "already exists" conflict is ignored, because a concurrent
/// `gantry up` may have created the object.
async fn create(kind: &str, spec: &impl serde::Serialize, context: &Context) -> Result<()> {
    match context.client.execute(Call::post(format!("/{kind}/create")).json(spec)).await {
        Err(Error::Daemon { status: 409, .. }) => Ok(()),
        other => other,
    }
}

/// Returns the names of the orphaned services to remove. A service is orphaned if it is deployed but no
/// longer defined in the Compose files.
///
/// If `remove` or `COMPOSE_REMOVE_ORPHANS` is set, returns all orphaned services. Otherwise, prints a warning
/// about them and returns an empty list. Setting `COMPOSE_IGNORE_ORPHANS` suppresses the warning.
pub fn lost(project: &Project, services: &[Value], remove: bool) -> Vec<String> {
    let is_on = |name: &str| {
        let value = project.variables.get(name).map(String::as_str);
        matches!(value, Some("1" | "t" | "T" | "true" | "TRUE" | "True"))
    };
    let named = |name: &String| service_name(&project.name, name);
    let known: BTreeSet<String> = project.services.keys().chain(project.disabled.keys()).map(named).collect();
    let lost = services.iter().filter(|service| !known.contains(service.text("Spec.Name")));
    if remove || is_on("COMPOSE_REMOVE_ORPHANS") {
        return lost.map(|service| service.text("Spec.Name").to_owned()).collect();
    }
    let names: Vec<&str> = lost.map(project::key).collect();
    if !names.is_empty() && !is_on("COMPOSE_IGNORE_ORPHANS") {
        message!(
            "WARNING: found services that are not in the Compose files: {}; use --remove-orphans to remove \
             them",
            names.join(", ")
        );
    }
    Vec::new()
}

/// Removes services that are no longer defined in the Compose files.
pub async fn remove_orphans(project: &Project, context: &Context) -> Result<()> {
    remove_services(&lost(project, &project::services(&project.name, context).await?, true), context).await
}

/// Removes the named services.
pub async fn remove_services(names: &[String], context: &Context) -> Result<()> {
    for name in names {
        context.client.execute(Call::delete(format!("/services/{}", segment(name)))).await?;
    }
    Ok(())
}

/// Removes an application's record, releases, secrets and configs. Secrets and configs that are still in use
/// are kept.
pub async fn forget_data(name: &str, context: &Context) -> Result<()> {
    for release in releases::all(name, context).await? {
        context.client.execute(release.removal().into()).await?;
    }
    for kind in ["secret", "config"] {
        let all: Value =
            context.client.json(Call::get(format!("/{kind}s")).query(of_application(name)?)).await?;
        for data in all.list("") {
            match context.client.execute(Call::delete(format!("/{kind}s/{}", segment(data.text("ID"))))).await
            {
                // The Docker API returns 400 if the object is in use.
                Err(error @ Error::Daemon { status: 400, .. }) => {
                    message!("{kind} {} was not removed: {}", data.text("Spec.Name"), error.sentence());
                }
                removed => removed?,
            }
        }
    }
    let kind = application::Application::KIND;
    if !resource::list(kind, &[format!("name={name}")], context).await?.is_empty() {
        context.client.execute(RemoveResource { kind: kind.into(), name: name.into() }.into()).await?;
    }
    Ok(())
}

/// Removes an application's networks. If the application's containers are still detaching from a network,
/// retries the removal. If something outside the application uses a network, that network is kept.
pub async fn remove_networks(name: &str, context: &Context) -> Result<()> {
    let networks: Value = context.client.json(Call::get("/networks").query(of_application(name)?)).await?;
    let begun = Instant::now();
    for network in networks.list("") {
        let path = format!("/networks/{}", segment(network.text("Id")));
        loop {
            match context.client.execute(Call::delete(path.clone())).await {
                Ok(()) => {
                    Operation::Remove.report_completed("Network", network.text("Name"));
                    break;
                }
                Err(error) if error.is_not_found() => break,
                Err(error @ Error::Daemon { kind: Some(ErrorKind::InUse), .. }) => {
                    message!("network {} was not removed: {}", network.text("Name"), error.sentence());
                    break;
                }
                Err(Error::Daemon { status: 400 | 403 | 409, .. })
                    if begun.elapsed() < NETWORK_REMOVAL_TIMEOUT =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
