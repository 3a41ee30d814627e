//! `--dry-run` of `gantry up` and `gantry down`: says what would change, and changes nothing.

use super::change::{is_same, mark, mark_network, normalized_container};
use super::containers::Nodes;
use super::deployment::Deployment;
use super::dry_run::dry_run_deploy;
use super::project::{self, key};
use super::rollout::RolloutOptions;
use super::{images, provider, resources};
use crate::client::{Call, Query, segment};
use crate::command::service::update::read_spec;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use gantry_compose::Project;
use gantry_compose::application::{Application, LABEL_HASH, LABEL_PROJECT, application, data_name};
use gantry_model::service::ServiceSpec;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// So many changes of a service are named.
const MAX_LISTED_CHANGES: usize = 12;

/// Prints a line for each thing that `up` would make, change or leave alone. Fails if `up` would be refused. `narrow`
/// leaves out what it would not touch of the services that there are.
pub async fn run(
    project: &mut Project,
    course: &RolloutOptions,
    removes_orphans: bool,
    narrow: impl Fn(&mut Application, &[Value]),
    context: &Context,
) -> Result<()> {
    project::add_credentials(project, context)?;
    let mut facts = project::facts(project, context).await?;
    let missing = images::present(project, &mut facts, context).await?;
    let known = format!("/configs/{}", segment(&data_name(&project.name, "key")));
    if let Ok(config) = context.client.get::<Value>(known).await {
        config.text("Spec.Data").clone_into(&mut facts.key);
    }
    // A node that is in no cluster has no services yet.
    let services = project::services(&project.name, context).await.unwrap_or_default();
    let provided: Vec<&String> =
        project.services.iter().filter(|(_, one)| one.provider.is_some()).map(|(key, _)| key).collect();
    let project = &*provider::as_before(project, &services)?;
    let mut wanted = application(project, &facts)?;
    wanted.ignored.iter().for_each(|remark| eprintln!("WARNING: {remark}"));
    for (key, spec) in &mut wanted.services {
        // One that is yet to be built may have no name in the files.
        let unnamed =
            spec.task_template.container_spec.iter_mut().filter(|container| container.image.is_empty());
        unnamed.for_each(|container| container.image = images::name(project, key));
        mark(key, spec, project);
    }
    let removed = resources::lost(project, &services, removes_orphans);
    project::check_free(&project.name, context).await?;
    resources::check_external(project, context).await?;
    wanted.networks.iter_mut().for_each(mark_network);
    narrow(&mut wanted, &services);
    dry_run_deploy(&wanted, &Deployment::new(&project.services), &services, &removed, course, context)
        .await?;
    for (name, what) in &missing {
        println!("{what} image {name}");
    }
    provided.iter().for_each(|key| println!("call   the provider of {key}"));
    report_new_resources(&wanted, context).await;
    let old: BTreeMap<&str, &Value> = services.iter().map(|service| (key(service), service)).collect();
    for (key, spec) in &wanted.services {
        let Some(known) = old.get(key.as_str()) else {
            println!("create service {key}");
            continue;
        };
        let is_built = missing.contains_key(&images::name(project, key));
        let known = read_spec(known)?;
        match is_same(&known, spec) && !is_built {
            true if course.forced.contains(key) => println!("update service {key}: new containers"),
            true => println!("keep   service {key}"),
            false => println!(
                "update service {key}: {}",
                shown(&changes(&super::change::as_asked(&known, spec), spec), is_built)
            ),
        }
    }
    for (lost, service) in old.iter().filter(|(key, _)| !wanted.services.contains_key(**key)) {
        match removed.iter().any(|name| name == service.text("Spec.Name")) {
            true => println!("remove service {lost}"),
            false if project.disabled.contains_key(*lost) || project.services.contains_key(*lost) => {
                println!("keep   service {lost}")
            }
            false => {
                println!("keep   service {lost}, which is not in the files; --remove-orphans removes it")
            }
        }
    }
    Ok(())
}

/// Prints a line for each thing that `down` would remove.
pub async fn down(name: &str, services: &[String], with_volumes: bool, context: &Context) -> Result<()> {
    // A node that is in no cluster has no services.
    let known = project::services(name, context).await.unwrap_or_default();
    let is_meant = |key: &str| services.is_empty() || services.iter().any(|wanted| wanted == key);
    for service in known.iter().map(key).filter(|key| is_meant(key)) {
        println!("remove service {service}");
    }
    if !services.is_empty() {
        return Ok(());
    }
    let networks: Value =
        context.client.json(Call::get("/networks").query(project::of_application(name)?)).await?;
    for network in networks.list("") {
        println!("remove network {}", network.text("Name"));
    }
    if with_volumes {
        let query = Query::new().filters(&[format!("label={LABEL_PROJECT}={name}")])?;
        for node in Nodes::all(context).await? {
            let volumes: Value = node.client.json(Call::get("/volumes").query(query.clone())).await?;
            volumes
                .list("Volumes")
                .iter()
                .for_each(|volume| println!("remove volume  {}", volume.text("Name")));
        }
    }
    Ok(())
}

/// Networks, secrets and configs that are not there yet.
async fn report_new_resources(wanted: &Application, context: &Context) {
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

/// The fields in which two specifications differ.
fn changes(old: &ServiceSpec, new: &ServiceSpec) -> BTreeSet<String> {
    let document = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.task_template.container_spec = Some(normalized_container(&spec));
        spec.task_template.force_update = 0;
        spec.labels.remove(LABEL_HASH);
        // The managers write their own words there.
        spec.task_template.networks.iter_mut().for_each(|network| network.target = String::new());
        spec.endpoint_spec.get_or_insert_default().mode = Default::default();
        serde_json::to_value(spec).unwrap_or_default()
    };
    let mut found = BTreeSet::new();
    compare(&document(old), &document(new), "", &mut found);
    found
}

/// Where two documents differ. The values may be secrets, so only their names are told.
fn compare(old: &Value, new: &Value, path: &str, found: &mut BTreeSet<String>) {
    let (Some(one), Some(other)) = (old.as_object(), new.as_object()) else {
        if old != new {
            found.insert(path.to_owned());
        }
        return;
    };
    let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    for name in names {
        let path = match path {
            "" | "TaskTemplate" | "ContainerSpec" => name.clone(),
            path => format!("{path}.{name}"),
        };
        compare(&old[name.as_str()], &new[name.as_str()], &path, found);
    }
}

fn shown(changes: &BTreeSet<String>, is_built: bool) -> String {
    let mut names: Vec<&str> = changes.iter().map(String::as_str).take(MAX_LISTED_CHANGES).collect();
    if is_built && !names.contains(&"Image") {
        names.insert(0, "Image");
    }
    let more = changes.len().saturating_sub(MAX_LISTED_CHANGES);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{more}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::{ContainerSpec, ServiceMode};

    #[test]
    fn differences_are_named_by_their_fields_and_not_by_values() {
        let spec = |image: &str, replicas| {
            let container = ContainerSpec { image: image.to_owned(), ..ContainerSpec::default() };
            let mut spec =
                ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() };
            spec.task_template.container_spec = Some(container);
            spec
        };
        assert!(changes(&spec("a", 1), &spec("a", 1)).is_empty());
        let found = changes(&spec("a", 1), &spec("b", 2));
        assert_eq!(shown(&found, false), "Image, Mode.Replicated.Replicas");
        assert_eq!(shown(&BTreeSet::new(), true), "Image");
    }
}
