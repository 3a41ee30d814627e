//! `--dry-run` output of the Compose commands.

use super::containers::Nodes;
use super::json_progress::{Operation, Status};
use super::project::{self, key};
use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use gantry_compose::application::{Application, LABEL_PROJECT};
use gantry_resources::application::api::{DeployResponse, ServiceChange};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Prints one planned operation, such as `remove network shop_default`, and its JSON progress event.
pub fn print(operation: Operation, kind: &str, name: &str) {
    let [verb, noun] = [format!("{operation:?}").to_lowercase(), kind.to_lowercase()];
    println!("{verb:<6} {noun} {name}");
    operation.report(Status::Planned, kind, name);
}

/// Prints the planned change for each service.
///
/// `existing` holds the deployed services, and `removed` holds the names of the services to remove.
/// `has_new_image` reports whether a service's image still needs to be built or pulled.
pub fn print_services(
    plan: &DeployResponse,
    existing: &[Value],
    removed: &[String],
    has_new_image: impl Fn(&str) -> bool,
) {
    for (key, change) in &plan.services {
        match change {
            ServiceChange::Create => println!("create service {key}"),
            ServiceChange::Keep | ServiceChange::Restart if has_new_image(key) => {
                println!("update service {key}: new image")
            }
            ServiceChange::Keep => println!("keep   service {key}"),
            ServiceChange::Restart => println!("update service {key}: new containers"),
            ServiceChange::Update(fields) => {
                println!("update service {key}");
                for field in fields {
                    let [old, new] =
                        [&field.old, &field.new].map(|value| value.as_deref().unwrap_or("(not set)"));
                    println!(
                        "{}",
                        format!("         {}: {old} -> {new}", field.key).replace(char::is_control, " ")
                    );
                }
            }
        }
    }
    for service in existing.iter().filter(|service| !plan.services.contains_key(key(service))) {
        let is_removed = removed.iter().any(|name| name == service.text("Spec.Name"));
        println!("{} service {}", if is_removed { "remove" } else { "keep  " }, key(service));
    }
}

/// Prints the resources that `down` would remove.
pub async fn down(
    name: &str,
    project: Option<&gantry_compose::Project>,
    services: &[String],
    with_volumes: bool,
    context: &Context,
) -> Result<()> {
    // Listing fails on a node that is not in a cluster, which has no services.
    let known = project::services(name, context).await.unwrap_or_default();
    let is_meant = |key: &str| services.is_empty() || services.iter().any(|wanted| wanted == key);
    for service in known.iter().map(key).filter(|key| is_meant(key)) {
        print(Operation::Remove, "Service", service);
    }
    if !services.is_empty() {
        return Ok(());
    }
    let networks: Value =
        context.client.json(Call::get("/networks").query(project::of_application(name)?)).await?;
    for network in networks.list("") {
        print(Operation::Remove, "Network", network.text("Name"));
    }
    if with_volumes {
        let external = project::external_volumes(project, &known);
        let query = Query::new().filters(&[format!("label={LABEL_PROJECT}={name}")])?;
        for node in Nodes::all(context).await? {
            let volumes: Value = node.client.json(Call::get("/volumes").query(query.clone())).await?;
            volumes
                .list("Volumes")
                .iter()
                .filter(|volume| !external.contains(volume.text("Name")))
                .for_each(|volume| print(Operation::Remove, "Volume", volume.text("Name")));
        }
    }
    Ok(())
}

/// Prints the networks, secrets and configs that do not exist yet.
pub async fn report_new_resources(wanted: &Application, context: &Context) {
    let networks = wanted.networks.iter().map(|network| ("networks", &network.name));
    let secrets = wanted.secrets.iter().map(|data| ("secrets", &data.name));
    let configs = wanted.configs.iter().map(|data| ("configs", &data.name));
    let mut there: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (kind, path) in [("networks", "Name"), ("secrets", "Spec.Name"), ("configs", "Spec.Name")] {
        let all: Value = context.client.get(format!("/{kind}")).await.unwrap_or_default();
        there.insert(kind, all.list("").iter().map(|one| one.text(path).to_owned()).collect());
    }
    for (kind, name) in networks.chain(secrets).chain(configs) {
        if !there.get(kind).is_some_and(|names| names.contains(name)) {
            println!("create {} {name}", kind.trim_end_matches('s'));
        }
    }
}
