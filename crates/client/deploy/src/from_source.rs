//! Builds and runs an application from a directory or Git repository.
//!
//! ```text
//! directory or URL ─► Compose file ─────────────────────────► up
//!               └───► existing or generated Dockerfile ─┘ (single-service project)
//! ```

use super::recipe::Recipe;
use super::source::{Source, compose_file};
use super::up::{self, Origin};
use super::{checkout, load, ports, test_stage};
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::Request;
use gantry_endpoints::docker::InspectService;
use gantry_endpoints::worker::{Checkout, Deployed};
use serde_json::{Value, json};
use std::io::Write;

/// Service name used when the source has no Compose file.
const SERVICE: &str = "web";

/// How to deploy a source. Only `test` and `confirmed` apply to one with a Compose file.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The published port, optionally followed by `:` and the container port.
    pub publish: Option<String>,
    /// Environment variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The number of replicas, if it is not 1.
    pub replicas: Option<u32>,
    /// Whether to build the stage `test` of each Dockerfile first.
    pub test: bool,
    /// See [`up::Options::confirmed`].
    pub confirmed: bool,
}

/// Builds and runs a source.
pub async fn run(source: Source, options: Options, context: &Context) -> Result<()> {
    let has_file = compose_file(&source.dir).is_some();
    let (request, _file) = request(&source, options.clone(), has_file, false, context).await?;
    let mut project = load::read(&request, context).await?;
    let mut origin = Origin { text: source.origin, has_made_file: !has_file, ..Origin::default() };
    if !has_file {
        // Do not record a Compose file that is temporary.
        project.files.clear();
        project.dir.clone_from(&origin.text);
    }
    if options.test {
        test_stage::run(&project, &mut origin.build_log, context).await?;
    }
    let options = up::Options { confirmed: options.confirmed, ..up::Options::exact(origin) };
    up::run(project, &options, context).await?;
    if has_file { Ok(()) } else { report_address(&source.name, context).await }
}

/// Tests, builds and runs a checkout of the Git controller as the application `name`.
pub(crate) async fn run_checkout(name: &str, checkout: &Checkout, context: &Context) -> Result<Deployed> {
    let source = Source::find(&format!("{}/{}", checkout.root.display(), checkout.directory), Some(name))?;
    let context = &Context { build_memory: checkout.build_memory, ..context.clone() };
    let has_file = compose_file(&source.dir).is_some() || checkout.variables.contains_key("COMPOSE_FILE");
    let variables = checkout::variables::public(checkout).into_iter().filter(|_| !has_file);
    let options = Options {
        env: variables.map(|(name, value)| format!("{name}={value}")).collect(),
        ..Options::default()
    };
    let (request, _file) = request(&source, options, has_file, checkout.preview.is_some(), context).await?;
    let deployed = checkout::deploy(&request, checkout, !has_file, context).await?;
    if !has_file {
        report_address(name, context).await?;
    }
    Ok(deployed)
}

/// Returns the request that loads the source's Compose file, or else a temporary one, which it also returns.
async fn request(
    source: &Source,
    mut options: Options,
    has_file: bool,
    is_preview: bool,
    context: &Context,
) -> Result<(Request, Option<tempfile::NamedTempFile>)> {
    let request = load::request(&source.dir, Some(source.name.clone()))?;
    if has_file {
        let alone = [
            ("--publish", options.publish.is_some()),
            ("--env", !options.env.is_empty()),
            ("--replicas", options.replicas.is_some()),
        ];
        if let Some((flag, _)) = alone.iter().find(|(_, is_given)| *is_given) {
            return Err(Error::invalid(format!(
                "{flag} cannot be used when the source has a Compose file. Set the equivalent option in \
                 the Compose file instead"
            )));
        }
        return Ok((request, None));
    }
    let recipe = Recipe::find(&source.dir)?;
    context.progress(format!("{}: {}", source.name, recipe.kind));
    for name in recipe.copied_secrets(&source.dir) {
        context.warn(format!(
            "the Dockerfile copies {name} into the image along with the rest of the build \
             context. To keep the file out of the image, add the file to .dockerignore"
        ));
    }
    for name in recipe.ignored_processes(&source.dir) {
        context
            .warn(format!("the Procfile's {name:?} process is not started. To run it, add a Compose file"));
    }
    if options.publish.is_none() {
        options.publish = present_port(&source.name, context).await;
    }
    let file = project(&options, source, &recipe, is_preview)?;
    Ok((Request { files: vec![file.path().display().to_string()], ..request }, Some(file)))
}

/// Returns the application's current published port, so that a redeployment can reuse it.
async fn present_port(name: &str, context: &Context) -> Option<String> {
    let service = context.client.call(InspectService { id: format!("{name}_{SERVICE}") }).await.ok()?;
    let port = service.endpoint.ports.first()?.published_port;
    (port > 0).then(|| port.to_string())
}

/// Writes a temporary single-service Compose file as JSON, which is valid YAML.
fn project(
    options: &Options,
    source: &Source,
    recipe: &Recipe,
    is_preview: bool,
) -> Result<tempfile::NamedTempFile> {
    // If the user sets `PORT`, the published port must forward to it.
    let told = options.env.iter().rev().find_map(|variable| variable.strip_prefix("PORT=")?.parse().ok());
    let own = told.unwrap_or(recipe.port);
    let (published, target) =
        match options.publish.as_deref().map(|text| text.split_once(':').unwrap_or((text, ""))) {
            None => (String::new(), own),
            Some((published, target)) => {
                let number = |text: &str| {
                    let bad = || {
                        Error::invalid(format!(
                            "--publish {text:?}: expected a port, such as 8080 or 8080:3000"
                        ))
                    };
                    text.parse::<u16>().map_err(|_| bad())
                };
                (number(published)?.to_string(), if target.is_empty() { own } else { number(target)? })
            }
        };
    let mut port = json!({"target": target});
    if !published.is_empty() {
        port["published"] = published.into();
    }
    let mut environment = serde_json::Map::from_iter([("PORT".to_owned(), Value::from(target.to_string()))]);
    for variable in &options.env {
        let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
        environment.insert(name.to_owned(), value.replace('$', "$$").into());
    }
    let mut build = json!({"context": source.dir});
    if !recipe.is_own {
        build["dockerfile_inline"] = recipe.dockerfile.replace('$', "$$").into();
    }
    let mut service = json!({
        "build": build,
        "ports": [port],
        "environment": environment,
        "scale": options.replicas.unwrap_or(1),
        "restart": "always",
        "init": true,
        "x-gantry": {"lifecycle": "swarm"},
    });
    if is_preview {
        // The preview's own hostname replaces this one.
        service["x-gantry"]["host"] = SERVICE.into();
    }
    let text = json!({"services": {SERVICE: service}}).to_string();
    let failed = |operation| Error::io(operation);
    let mut file =
        tempfile::Builder::new().suffix(".yaml").tempfile().map_err(failed("create a Compose file"))?;
    file.write_all(text.as_bytes()).map_err(failed("write a Compose file"))?;
    Ok(file)
}

/// Reports the application's URLs.
async fn report_address(name: &str, context: &Context) -> Result<()> {
    let service = context.client.call(InspectService { id: format!("{name}_{SERVICE}") }).await?;
    let node = ports::host(context).await?;
    for port in service.endpoint.ports {
        context.output(format!("http://{node}:{}", port.published_port));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_leads_to_where_the_program_is_told_to_listen() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("Dockerfile"), "FROM a").unwrap();
        let source = Source { dir: dir.path().to_owned(), name: "app".to_owned(), origin: String::new() };
        let recipe = Recipe::find(&source.dir).unwrap();
        for (env, publish, target) in [
            ("A=1", None, 8080),
            ("PORT=90", None, 90),
            ("PORT=90", Some("1"), 90),
            ("PORT=90", Some("1:2"), 2),
        ] {
            let options = Options {
                env: vec![env.to_owned()],
                publish: publish.map(str::to_owned),
                ..Options::default()
            };
            let file = project(&options, &source, &recipe, false).unwrap();
            let file: Value = serde_json::from_reader(file.reopen().unwrap()).unwrap();
            assert_eq!(file["services"][SERVICE]["ports"][0]["target"], target, "{options:?}");
        }
    }
}
