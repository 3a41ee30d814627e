//! What an application has beside its services: networks, secrets and configs. They are made before the services, and
//! removed when nothing uses them any more.

use super::deployment::Deployments;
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

/// How long the last containers of an application may keep its networks busy.
const NETWORK_REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Checks that everything is there that the files call external.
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
            // Inspection also finds an object by a prefix of its id. As in `docker stack deploy`, only a network may
            // be named by its full id, which is in `Id`.
            Ok(found) => ["Name", "Spec.Name", "Id"].iter().any(|key| found.text(key) == name),
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error),
        };
        if !exists {
            let noun = kind.trim_end_matches('s');
            let hint = format!("it is external, so make it first with `gantry {noun} create`");
            let key = format!("{kind}.{key}");
            let place = project.locations.prefix(&key);
            return Err(Error::invalid(format!("{place}{key}: there is no {noun} {name}: {hint}")));
        }
    }
    Ok(())
}

/// Whether another node has a volume.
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

/// Refuses a network whose addresses this machine uses for another one: packets would go astray.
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
                return Err(Error::invalid(format!("{own} overlaps with {pool} of network {other}")));
            }
        }
    }
    Ok(())
}

/// Returns a new key for the names of an application's secrets.
pub fn new_secret_key() -> Result<SecretKey> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Error::Stream(format!("generate a key: {error}")))?;
    Ok(SecretKey(DataSpec::encoded(&random)))
}

/// Refuses networks that are there in another form, or whose addresses are in use.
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
            "network {name} is one of this machine alone. If docker compose made it, run `docker compose down` first. To use it as it is, add `external: true`"
        )));
    }
    let hash = old.at("Labels").get(LABEL_HASH).and_then(Value::as_str);
    if hash.is_some() && hash != network.labels.get(LABEL_HASH).map(String::as_str) {
        return Err(Error::invalid(format!(
            "the files now say something else about network {name}, which can't be changed while containers use it: run `gantry down` first. Volumes stay"
        )));
    }
    Ok(())
}

/// Makes the networks, secrets and configs that are not there yet.
pub async fn make(application: &Application, context: &Context) -> Result<()> {
    let names = |list: &Value, path: &str| -> BTreeSet<String> {
        list.list("").iter().map(|item| item.text(path).to_owned()).collect()
    };
    if !application.networks.is_empty() {
        let there = names(&context.client.get("/networks").await?, "Name");
        for network in application.networks.iter().filter(|network| !there.contains(&network.name)) {
            create("networks", network, context).await?;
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

/// Creates an object. Another `gantry up` of the application may just have created it.
async fn create(kind: &str, spec: &impl serde::Serialize, context: &Context) -> Result<()> {
    match context.client.execute(Call::post(format!("/{kind}/create")).json(spec)).await {
        Err(Error::Daemon { status: 409, .. }) => Ok(()),
        other => other,
    }
}

/// The names of the services that the files no longer have, if they are to be removed. Otherwise it says that they are there.
/// Variables may decide it for all commands.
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
        eprintln!(
            "WARNING: these services run, but are not in the files: {}. --remove-orphans removes them",
            names.join(", ")
        );
    }
    Vec::new()
}

/// Removes the services that the files no longer have.
pub async fn remove_orphans(project: &Project, context: &Context) -> Result<()> {
    remove_services(&lost(project, &project::services(&project.name, context).await?, true), context).await
}

/// Removes the services with these names.
pub async fn remove_services(names: &[String], context: &Context) -> Result<()> {
    for name in names {
        context.client.execute(Call::delete(format!("/services/{}", segment(name)))).await?;
    }
    Ok(())
}

/// Removes the secrets, configs and releases of an application, and the application itself. Secrets and configs that
/// others need stay.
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
                // Docker's API has this status for one that is in use.
                Err(error @ Error::Daemon { status: 400, .. }) => {
                    eprintln!("{kind} {} stays: {}", data.text("Spec.Name"), error.sentence());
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

/// Removes the networks of an application, except those that others need. The last containers may take a
/// moment to leave them.
pub async fn remove_networks(name: &str, context: &Context) -> Result<()> {
    let networks: Value = context.client.json(Call::get("/networks").query(of_application(name)?)).await?;
    let begun = Instant::now();
    for network in networks.list("") {
        let path = format!("/networks/{}", segment(network.text("Id")));
        loop {
            match context.client.execute(Call::delete(path.clone())).await {
                Ok(()) => break,
                Err(error) if error.is_not_found() => break,
                Err(error @ Error::Daemon { kind: Some(ErrorKind::InUse), .. }) => {
                    eprintln!("network {} stays: {}", network.text("Name"), error.sentence());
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
