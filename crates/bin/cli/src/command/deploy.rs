//! `gantry deploy`: builds and runs an application from a directory or Git repository.
//!
//! ```text
//! directory or URL ─► Compose file ─────────────────────────► gantry up --build
//!               └───► existing or generated Dockerfile ─┘ (single-service project)
//! ```

mod checkout;
mod receive;
mod recipe;
mod source;

use super::compose::{Files, compose_file, ports, test_stage, up};
use crate::client::Call;
use crate::command::compose::releases::Origin;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use gantry_endpoints::worker::Checkout;
use recipe::Recipe;
use serde_json::{Value, json};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Service name used when the source has no Compose file.
const SERVICE: &str = "web";
/// Compose file names that `gantry up` recognizes.
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

pub use source::{Source, sources};

/// Returns the Compose file in `dir`, if any.
pub fn compose_file(dir: &Path) -> Option<PathBuf> {
    COMPOSE_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file())
}

/// Arguments of `gantry deploy`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Application name [default: the directory or repository name]
    #[arg(short, long, visible_alias = "project-name", value_name = "NAME")]
    name: Option<String>,
    /// Published port, optionally followed by the container port [default: any free port]
    #[arg(short, long, value_name = "PORT[:PORT]")]
    publish: Option<String>,
    /// Set environment variables
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Number of replicas
    #[arg(long, default_value_t = 1)]
    replicas: u32,
    /// Print the Dockerfile without deploying
    #[arg(long)]
    show_dockerfile: bool,
    /// Build the stage "test" of each Dockerfile first, and deploy only if that succeeds
    #[arg(long, conflicts_with = "receive")]
    test: bool,
    /// Create a Git repository in DIR that deploys on push
    #[arg(long, value_name = "DIR", conflicts_with = "source")]
    receive: Option<String>,
    /// Only print errors and the application URL
    #[arg(short, long)]
    quiet: bool,
    /// Source directory, or Git URL[#BRANCH[:DIR]]
    #[arg(value_name = "DIR|URL", default_value = ".")]
    source: String,
}

/// Builds the source and runs it.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if let Some(dir) = &arguments.receive {
        return receive::prepare(dir, &arguments, context);
    }
    build_and_run(arguments, None, context).await
}

/// Tests, builds and runs a checkout of the Git controller as the application `name`.
pub async fn run_checkout(name: String, checkout: Checkout, context: &Context) -> Result<()> {
    let source = format!("{}/{}", checkout.root.display(), checkout.directory);
    let arguments = Arguments { name: Some(name), replicas: 1, test: true, source, ..Arguments::default() };
    build_and_run(arguments, Some(&checkout), context).await
}

async fn build_and_run(
    mut arguments: Arguments,
    checkout: Option<&Checkout>,
    context: &Context,
) -> Result<()> {
    let source = Source::find(&arguments.source, arguments.name.as_deref())?;
    let variables = checkout.map(|checkout| &checkout.variables);
    let has_file =
        compose_file(&source.dir).is_some() || variables.is_some_and(|it| it.contains_key("COMPOSE_FILE"));
    let text = checkout.map_or(&source.origin, |checkout| &checkout.origin).clone();
    let origin = Origin { text, has_made_file: !has_file, ..Origin::default() };
    if has_file && !arguments.show_dockerfile {
        let alone = [
            ("--publish", arguments.publish.is_some()),
            ("--env", !arguments.env.is_empty()),
            ("--replicas", arguments.replicas != 1),
        ];
        if let Some((flag, _)) = alone.iter().find(|(_, is_given)| *is_given) {
            return Err(Error::invalid(format!(
                "{flag} cannot be used when the source has a Compose file. Set the equivalent option in \
                 the Compose file instead"
            )));
        }
        let files = Files::of_dir(&source.dir, source.name);
        return deploy(files, checkout, &arguments, origin, context).await;
    }
    let recipe = Recipe::find(&source.dir)?;
    if arguments.show_dockerfile {
        table::out(&recipe.dockerfile);
        return Ok(());
    }
    if !arguments.quiet {
        eprintln!("{}: {}", source.name, recipe.kind);
    }
    for name in recipe.copied_secrets(&source.dir) {
        eprintln!(
            "WARNING: the Dockerfile copies {name} into the image along with the rest of the build \
             context. To keep the file out of the image, add the file to .dockerignore"
        );
    }
    for name in recipe.ignored_processes(&source.dir) {
        eprintln!("WARNING: the Procfile's {name:?} process is not started. To run it, add a Compose file");
    }
    arguments.env.extend(variables.into_iter().flatten().map(|(name, value)| format!("{name}={value}")));
    if arguments.publish.is_none() {
        arguments.publish = present_port(&source.name, context).await;
    }
    let file = project(&arguments, &source, &recipe, checkout.is_some_and(|it| it.preview.is_some()))?;
    let files = Files::of_file(file.path(), source.name.clone());
    deploy(files, checkout, &arguments, origin, context).await?;
    report_address(&source.name, context).await
}

async fn deploy(
    files: Files,
    checkout: Option<&Checkout>,
    arguments: &Arguments,
    origin: Origin,
    context: &Context,
) -> Result<()> {
    let mut project = match checkout {
        Some(checkout) => compose_file::read_with(files, checkout.variables.clone(), context).await?,
        None => super::compose::project::read(files, Vec::new(), context).await?,
    };
    checkout.map_or(Ok(()), |checkout| checkout::adapt(&mut project, checkout))?;
    if origin.has_made_file || checkout.is_some() {
        // Do not record a Compose file that is temporary.
        project.files.clear();
        project.dir.clone_from(&origin.text);
    }
    if arguments.test {
        test_stage::run(&project, arguments.quiet, context).await?;
    }
    up::deploy_project(project, arguments.quiet, origin, context).await
}

/// Returns the application's current published port, so that a redeployment can reuse it.
async fn present_port(name: &str, context: &Context) -> Option<String> {
    let service: Value = context.client.get(format!("/services/{name}_{SERVICE}")).await.ok()?;
    let port = service.list("Endpoint.Ports").first()?.int("PublishedPort");
    (port > 0).then(|| port.to_string())
}

/// Writes a temporary single-service Compose file as JSON, which is valid YAML.
fn project(
    arguments: &Arguments,
    source: &Source,
    recipe: &Recipe,
    is_preview: bool,
) -> Result<tempfile::NamedTempFile> {
    // If the user sets `PORT`, the published port must forward to it.
    let told = arguments.env.iter().rev().find_map(|variable| variable.strip_prefix("PORT=")?.parse().ok());
    let own = told.unwrap_or(recipe.port);
    let (published, target) =
        match arguments.publish.as_deref().map(|text| text.split_once(':').unwrap_or((text, ""))) {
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
    for variable in &arguments.env {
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
        "scale": arguments.replicas,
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

/// Prints the application's URLs.
async fn report_address(name: &str, context: &Context) -> Result<()> {
    let service: Value = context.client.json(Call::get(format!("/services/{name}_{SERVICE}"))).await?;
    let node = ports::host(context).await?;
    for port in service.list("Endpoint.Ports") {
        table::line(&format!("http://{node}:{}", port.int("PublishedPort")));
    }
    Ok(())
}

/// Returns the application name that `gantry deploy` would use for the current directory. Returns `None` if
/// Compose `files` were specified or the directory contains no project.
pub fn name_here(files: &[String]) -> Option<String> {
    let dir = std::env::current_dir().ok().filter(|_| files.is_empty())?;
    Some(name_of(&dir)).filter(|name| !name.is_empty() && recipe::is_project(&dir))
}

/// Derives an application name from a directory or repository path.
fn name_of(path: &Path) -> String {
    let name = path.file_name().map(|name| name.to_string_lossy().to_lowercase()).unwrap_or_default();
    let is_part =
        |letter: &char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, '_' | '-');
    let name: String = name.trim_end_matches(".git").chars().filter(is_part).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_leads_to_where_the_program_is_told_to_listen() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("Dockerfile"), "FROM a").unwrap();
        let source = Source::find(&dir.path().display().to_string(), Some("app")).unwrap();
        let recipe = Recipe::find(&source.dir).unwrap();
        for (words, target) in
            [("-q", 8080), ("-e PORT=90", 90), ("-e PORT=90 -p 1", 90), ("-e PORT=90 -p 1:2", 2)]
        {
            let arguments =
                crate::command::parse(words.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap();
            let file: Value = serde_json::from_reader(
                project(&arguments, &source, &recipe, false).unwrap().reopen().unwrap(),
            )
            .unwrap();
            assert_eq!(file["services"][SERVICE]["ports"][0]["target"], target, "{words}");
        }
    }

    #[test]
    fn an_application_is_called_like_its_directory() {
        for (path, name) in [("/home/me/My.Shop", "myshop"), ("shop.git", "shop"), ("_x", "x"), ("/", "")] {
            assert_eq!(name_of(Path::new(path)), name, "{path}");
        }
    }
}
