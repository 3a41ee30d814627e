//! Deploys a template, or updates an application that was installed from it.

use super::built_in::BuiltIn;
use super::template::object_name;
use super::{Entry, Source};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::up::{self, Options, Origin};
use crate::{compose_file, load, project};
use gantry_compose::{Project, Variables};
use serde_json::Value;
use std::path::PathBuf;

/// The number of nodes that an add-on needs to survive the loss of one.
const HA_NODES: i64 = 3;
/// The label with the template's name, on an application's containers.
const LABEL_TEMPLATE: &str = "org.gantry.template";
/// The label with the values of the parameters as JSON, on an application's containers.
const LABEL_VALUES: &str = "org.gantry.template.values";
/// The label with the names of the parameters that are hostnames, separated by commas.
const LABEL_HOSTNAMES: &str = "org.gantry.template.hostnames";

/// A directory in which the user keeps the project of a built-in template.
pub struct ProjectDir {
    /// The directory, which need not exist.
    pub path: PathBuf,
    /// The value of the secret `password`, in place of a random one.
    pub password: Option<String>,
    /// Whether to deploy the project after writing it.
    pub deploys: bool,
}

/// Deploys a template as the application `name`, with the `given` values of its parameters.
pub async fn install(
    entry: &Entry,
    name: &str,
    given: &Variables,
    dir: Option<ProjectDir>,
    context: &Context,
) -> Result<()> {
    let values = entry.template.values(given, &installed_values(entry, name, context).await?)?;
    let shown = entry.template.passwords().filter(|it| it.show);
    let origin = Origin {
        text: format!("template {}", entry.name),
        is_template: matches!(entry.source, Source::File(_)),
        shown_passwords: shown.map(|it| (object_name(name, &it.name), it.name.clone())).collect(),
        ..Origin::default()
    };
    let temporary;
    let mut project = match &entry.source {
        Source::File(file) => load(entry, file, name, &values)?,
        Source::BuiltIn(kind) => {
            let path = match &dir {
                Some(dir) => &dir.path,
                None => {
                    temporary = tempfile::tempdir().map_err(Error::io("create a temporary directory"))?;
                    temporary.path()
                }
            };
            kind.write(name, &values, path)?;
            warn(*kind, &values, context).await?;
            let path = std::path::absolute(path).map_err(Error::io("get the current directory"))?;
            compose_file::read_with(
                &load::request(&path, Some(name.to_owned()))?,
                Variables::default(),
                context,
            )
            .await?
        }
    };
    match dir {
        Some(dir) => deploy_dir(project, dir, origin, context).await?,
        None => {
            // Do not record a Compose file that is temporary.
            project.files.clear();
            project.dir.clone_from(&origin.text);
            up::run(project, &Options::exact(origin), context).await?;
        }
    }
    if let Source::BuiltIn(kind) = entry.source {
        context.output(format!(
            "To connect a service, add this to its Compose file:\n\n    x-gantry:\n      addons: {{{}: {name}}}",
            kind.definition().variable
        ));
    }
    Ok(())
}

/// Loads an untrusted template, and records its parameters for the next installation.
fn load(entry: &Entry, file: &str, name: &str, values: &Variables) -> Result<Project> {
    let mut project = entry.template.project(file, name, values)?;
    let labels = [
        (LABEL_TEMPLATE, entry.name.clone()),
        (LABEL_VALUES, serde_json::json!(values).to_string()),
        (LABEL_HOSTNAMES, Vec::from_iter(entry.template.hostnames()).join(",")),
    ];
    for service in project.services.values_mut() {
        service.labels.extend(labels.clone().map(|(key, value)| (key.to_owned(), value)));
    }
    project.volumes.iter_mut().for_each(|(key, volume)| volume.name = object_name(name, key));
    project.networks.iter_mut().for_each(|(key, network)| network.name = object_name(name, key));
    Ok(project)
}

async fn warn(kind: BuiltIn, values: &Variables, context: &Context) -> Result<()> {
    if kind == BuiltIn::Cassandra {
        context.warn("the Cassandra template has not been tested, and does not enable authentication");
    }
    if values["ha"] == "true" && project::info(context).await?.int("Swarm.Nodes") < HA_NODES {
        context.warn(format!(
            "with fewer than {HA_NODES} nodes, the add-on does not survive the loss of a node"
        ));
    }
    Ok(())
}

async fn deploy_dir(project: Project, dir: ProjectDir, origin: Origin, context: &Context) -> Result<()> {
    let deployed = async {
        // The project does not contain the password, so a later `gantry up` has to find it stored.
        if let Some(password) = dir.password {
            let mut secrets = project.secrets.clone();
            secrets.entry("password".to_owned()).and_modify(|secret| secret.value.0 = Some(password));
            let objects = Project { services: Default::default(), secrets, ..project.clone() };
            project::ensure_cluster(context).await?;
            up::create_objects(&objects, Default::default(), context).await?;
        }
        if dir.deploys { up::run(project, &Options::exact(origin), context).await } else { Ok(()) }
    };
    deployed
        .await
        .inspect_err(|_| context.notice(format!("To try again, run `gantry up` in {}", dir.path.display())))
}

/// Returns the parameters of the application `name`. Fails if it was not installed from `entry`.
async fn installed_values(entry: &Entry, name: &str, context: &Context) -> Result<Variables> {
    let template = entry.name.as_str();
    let label = |service: &Value, key: &str| {
        service.at("Spec.TaskTemplate.ContainerSpec.Labels")[key].as_str().unwrap_or_default().to_owned()
    };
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
        Some(_) if matches!(entry.source, Source::BuiltIn(_)) => {
            Err(Error::invalid(format!("an application named {name} already exists. Choose another name")))
        }
        Some(_) => Err(Error::invalid(format!(
            "application {name} already exists, and was not installed from {template}. Choose another name"
        ))),
    }
}
