//! Compose provider services: services, such as a cloud database, that are managed by an external executable.
//! Providers are invoked using Docker Compose's protocol
//! (<https://github.com/docker/compose/blob/main/docs/extension.md>).

use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::model::{Provider, Service};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// System-wide directories for Docker CLI plugins.
const PLUGINS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// A JSON message from the provider's standard output.
#[derive(Debug, Deserialize)]
struct Line {
    r#type: String,
    #[serde(default)]
    message: String,
}

/// Output of the provider's optional `metadata` command.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    up: CommandMetadata,
    down: CommandMetadata,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CommandMetadata {
    parameters: Vec<Parameter>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Parameter {
    name: String,
    required: bool,
}

/// Runs the `up` command of each service's provider. The provider returns environment variables, which are
/// added to the services that depend on the provider service. The provider service is then removed from
/// `project`.
pub async fn provide(project: &mut Project, context: &Context) -> Result<()> {
    while let Some((name, provider)) = next(&project.services) {
        let variables = call(&name, &provider, project, "up", context).await?;
        hand_over(project, &name, |_, prefix| {
            variables.iter().map(|(key, value)| (format!("{prefix}{key}"), value.clone())).collect()
        });
    }
    Ok(())
}

/// Applies the same changes to the project as [`provide`], but does not run any provider. The variables that
/// the providers would return are instead copied from the deployed services in `known`.
pub fn as_before<'p>(
    project: &'p Project,
    known: &[gantry_model::service::Service],
) -> Result<Cow<'p, Project>> {
    let mut project = Cow::Borrowed(project);
    while let Some((name, provider)) = next(&project.services) {
        program(&name, &provider, &project)?;
        hand_over(project.to_mut(), &name, |service, prefix| {
            let known = known.iter().filter(|known| super::project::key(known) == service);
            let lines = known.flat_map(|it| &it.spec.task_template.container_spec).flat_map(|it| &it.env);
            let pairs = lines.filter(|line| line.starts_with(prefix)).filter_map(|line| line.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        });
    }
    Ok(project)
}

/// Removes a provider service from the project and adds the provider's variables to each service that depends
/// on it. The `variables` callback receives the dependent service's key and the variable name prefix.
fn hand_over(project: &mut Project, name: &str, variables: impl Fn(&str, &str) -> Vec<(String, String)>) {
    project.services.remove(name);
    let prefix = format!("{}_", name.to_uppercase());
    for (key, service) in &mut project.services {
        if service.depends_on.remove(name).is_some() {
            service
                .environment
                .extend(variables(key, &prefix).into_iter().map(|(key, value)| (key, Some(value))));
        }
    }
}

/// Runs `down` for every provider service.
pub async fn remove(project: &Project, context: &Context) -> Result<()> {
    for (name, service) in project.services.iter().chain(&project.disabled) {
        if let Some(provider) = &service.provider {
            call(name, provider, project, "down", context).await?;
        }
    }
    Ok(())
}

/// Returns a provider service that can be started next. A provider service can start if it does not depend on
/// any other provider service that is still in `services`.
fn next(services: &BTreeMap<String, Service>) -> Option<(String, Provider)> {
    let is_provided = |name: &String| services.get(name).is_some_and(|service| service.provider.is_some());
    let mut provided = services.iter().filter(|(name, _)| is_provided(name));
    let (name, service) = provided.find(|(_, service)| !service.depends_on.keys().any(is_provided))?;
    Some((name.clone(), service.provider.clone()?))
}

/// Runs the provider and returns the variables that it sets.
async fn call(
    name: &str,
    provider: &Provider,
    project: &Project,
    operation: &str,
    context: &Context,
) -> Result<BTreeMap<String, String>> {
    let program = program(name, provider, project)?;
    let start = |arguments: Vec<String>| {
        let mut command = Command::new(&program);
        command.args(["compose"].iter().map(|word| (*word).to_owned()).chain(arguments));
        command.envs(&project.variables).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        command
    };
    let metadata = start(vec!["metadata".to_owned()]).stderr(Stdio::null()).output().await;
    let metadata: Option<Metadata> = metadata
        .ok()
        .filter(|said| said.status.success())
        .and_then(|said| serde_json::from_slice(&said.stdout).ok());
    let known =
        metadata.map(|all| if operation == "up" { all.up } else { all.down }.parameters).unwrap_or_default();
    if let Some(missing) =
        known.iter().find(|known| known.required && !provider.options.contains_key(&known.name))
    {
        let (kind, option) = (&provider.kind, &missing.name);
        return Err(Error::invalid(format!("services.{name}.provider.options: {kind} requires {option:?}")));
    }
    let is_known = |option: &str| known.is_empty() || known.iter().any(|known| known.name == option);
    let options = provider.options.iter().filter(|(option, _)| is_known(option));
    let options =
        options.flat_map(|(option, values)| values.iter().map(move |value| format!("--{option}={value}")));
    let words = ["--project-name", &project.name, operation].map(str::to_owned);
    let failed = |reason: String| {
        Error::Stream(format!("provider {} failed to run {operation} for {name}: {reason}", provider.kind))
    };
    let mut child = start(words.into_iter().chain(options).chain([name.to_owned()]).collect())
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let mut variables = BTreeMap::new();
    if let Some(output) = child.stdout.take() {
        let mut lines = BufReader::new(output).lines();
        while let Some(text) = lines.next_line().await.map_err(|error| failed(error.to_string()))? {
            let line: Line =
                serde_json::from_str(&text).map_err(|_| failed(format!("unexpected output {text:?}")))?;
            match (line.r#type.as_str(), line.message.split_once('=')) {
                ("error", _) => return Err(failed(line.message)),
                ("setenv", Some((key, value))) => drop(variables.insert(key.to_owned(), value.to_owned())),
                ("info", _) => context.progress(format!("{name}: {}", line.message)),
                _ => {}
            }
        }
    }
    let ended = child.wait().await.map_err(|error| failed(error.to_string()))?;
    if ended.success() { Ok(variables) } else { Err(failed(ended.to_string())) }
}

/// Locates a provider's executable, first among the Docker CLI plugins and then on `PATH`.
fn program(name: &str, provider: &Provider, project: &Project) -> Result<PathBuf> {
    let (kind, path) = (&provider.kind, std::env::var_os("PATH").unwrap_or_default());
    let programs =
        || std::env::split_paths(&path).map(|dir| dir.join(kind)).find(|program| program.is_file());
    plugin(kind).or_else(programs).ok_or_else(|| {
        let key = format!("services.{name}.provider.type");
        let place = project.locations.prefix(&key);
        Error::invalid(format!(
            "{place}{key}: provider not found: there is no executable {kind:?} or plugin docker-{kind}"
        ))
    })
}

/// Returns the path of the Docker CLI plugin `name`, if installed.
pub fn plugin(name: &str) -> Option<PathBuf> {
    let own = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let own = own.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".docker")));
    let dirs = own.map(|dir| dir.join("cli-plugins")).into_iter().chain(PLUGINS.map(PathBuf::from));
    dirs.map(|dir| dir.join(format!("docker-{name}"))).find(|program| program.is_file())
}
