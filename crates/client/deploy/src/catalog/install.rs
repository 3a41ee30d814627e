//! Deploys a template, or updates an application that was installed from it.

use super::{Entry, Install};
use crate::context::Context;
use crate::deployment::IfRunning;
use crate::error::{Error, Result};
use crate::template::object_name;
use crate::up::{self, Options, Origin};
use crate::{project, remote, routes};
use gantry_compose::{LoadedProject, Project, Variables};
use gantry_endpoints::applications::{IngressRoute, ListRoutes};
use gantry_model::service::Service;

/// The label with the template's name, on an application's services. Unlike those of containers, their labels
/// change without a restart.
const LABEL_TEMPLATE: &str = "org.gantry.template";
/// The label with the values of the parameters as JSON.
const LABEL_VALUES: &str = "org.gantry.template.values";
/// The label with the names of the parameters that are hostnames, separated by commas.
const LABEL_HOSTNAMES: &str = "org.gantry.template.hostnames";

/// Deploys the Compose file of a template as the application `name`.
pub async fn install(
    entry: &Entry,
    file: &str,
    name: &str,
    options: &Install,
    context: &Context,
) -> Result<()> {
    let values = entry.template.values(&options.values, &installed_values(entry, name, context).await?)?;
    let shown = entry.template.passwords().filter(|it| it.show);
    let origin = Origin {
        text: format!("template {}", entry.name),
        is_template: true,
        allowed_host_access: options.allowed_host_access.clone(),
        shown_passwords: shown.map(|it| (object_name(name, &it.name), it.name.clone())).collect(),
        ..Origin::default()
    };
    let mut project = load(entry, file, name, &values, context)?;
    check_routes_are_free(&project, context).await?;
    // Neither record nor cite a Compose file that does not exist.
    (project.files, project.locations) = Default::default();
    project.dir.clone_from(&origin.text);
    let if_running = if options.replace { IfRunning::Cancel } else { IfRunning::Wait };
    up::run(project, &Options { dry_run: options.dry_run, if_running, ..Options::exact(origin) }, context)
        .await
}

/// Fails if another application has one of the project's routes. Services may share a route on purpose, but a
/// template would get a part of someone else's requests.
async fn check_routes_are_free(project: &Project, context: &Context) -> Result<()> {
    let wanted = Vec::from_iter(project.services.values().flat_map(routes::hosts));
    let all = project::if_in_cluster(context.client.call(ListRoutes {}).await, context).await?;
    let own = project::chosen(&project.name, &[], context).await?;
    let is_taken = |route: &IngressRoute| {
        wanted.iter().any(|it| it.eq_ignore_ascii_case(&route.route))
            && own.iter().all(|service| service.spec.name != route.service)
    };
    all.into_iter().flatten().find(is_taken).map_or(Ok(()), |IngressRoute { route, service, .. }| {
        Err(Error::invalid(format!(
            "{route} is already the address of the service {service}. Choose another hostname"
        )))
    })
}

/// Loads an untrusted template, and records its parameters for the next installation.
fn load(entry: &Entry, file: &str, name: &str, values: &Variables, context: &Context) -> Result<Project> {
    let LoadedProject { mut project, unset } = entry.template.project(file, name, values)?;
    remote::warn_unset_with(&unset, "The template has no parameter for it", context);
    let labels = [
        (LABEL_TEMPLATE, entry.name.clone()),
        (LABEL_VALUES, serde_json::json!(values).to_string()),
        (LABEL_HOSTNAMES, Vec::from_iter(entry.template.hostnames()).join(",")),
    ];
    for service in project.services.values_mut() {
        service
            .deploy
            .get_or_insert_default()
            .labels
            .extend(labels.clone().map(|(key, value)| (key.to_owned(), value)));
    }
    project.volumes.iter_mut().for_each(|(key, volume)| volume.name = object_name(name, key));
    project.networks.iter_mut().for_each(|(key, network)| network.name = object_name(name, key));
    Ok(project)
}

/// Returns the parameters of the application `name`. Fails if it was not installed from `entry`.
async fn installed_values(entry: &Entry, name: &str, context: &Context) -> Result<Variables> {
    let template = entry.name.as_str();
    let label = |service: &Service, key: &str| service.spec.labels.get(key).cloned().unwrap_or_default();
    match project::chosen(name, &[], context).await?.first() {
        None => Ok(Variables::default()),
        Some(service) if label(service, LABEL_TEMPLATE) == template => {
            let mut values: Variables =
                serde_json::from_str(&label(service, LABEL_VALUES)).unwrap_or_default();
            // The value of a parameter that had another type may be the template's own choice.
            let chosen = label(service, LABEL_HOSTNAMES);
            for name in entry.template.hostnames().filter(|name| chosen.split(',').all(|it| it != *name)) {
                values.remove(name);
            }
            Ok(values)
        }
        Some(_) => Err(Error::invalid(format!(
            "application {name} already exists, and was not installed from {template}. Choose another name"
        ))),
    }
}
