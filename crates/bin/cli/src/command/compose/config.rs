//! `gantry compose config`

use super::{Files, digests, remote};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Args, ValueEnum};
use gantry_compose::{LoadedProject, Project, Request, Skip, Variables, load, raw};
use serde_json::json;
use std::path::PathBuf;

/// Arguments of `gantry compose config`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    list: List,
    /// Format the output
    #[arg(long, value_enum, default_value_t = Format::Yaml)]
    format: Format,
    /// Don't interpolate environment variables
    #[arg(long)]
    no_interpolate: bool,
    /// Don't normalize the Compose model (e.g., add the default network)
    #[arg(long)]
    no_normalize: bool,
    /// Don't resolve file paths
    #[arg(long)]
    no_path_resolution: bool,
    /// Don't check that referenced services, networks and other resources exist
    #[arg(long)]
    no_consistency: bool,
    /// Don't resolve service env files
    #[arg(long)]
    no_env_resolution: bool,
    /// Save to a file instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Pin image tags to digests
    #[arg(long, conflicts_with = "no_interpolate")]
    resolve_image_digests: bool,
    /// Produce an override file with image digests
    #[arg(long, conflicts_with = "no_interpolate")]
    lock_image_digests: bool,
    /// Only validate the configuration, don't print anything
    #[arg(short, long)]
    quiet: bool,
    /// Limit the output to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Flags that print a list instead of the resolved configuration.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct List {
    /// Print the service names, one per line
    #[arg(long = "services", id = "list", value_name = "SERVICES")]
    services: bool,
    /// Print the image names, one per line
    #[arg(long)]
    images: bool,
    /// Print the network names, one per line
    #[arg(long)]
    networks: bool,
    /// Print the volume names, one per line
    #[arg(long)]
    volumes: bool,
    /// Print the model names, one per line
    #[arg(long)]
    models: bool,
    /// Print the profile names, one per line
    #[arg(long)]
    profiles: bool,
    /// Print the Docker Compose config hash of services (comma-separated names, or '*')
    #[arg(long, value_name = "SERVICES")]
    hash: Option<String>,
    /// Print the environment used for interpolation
    #[arg(long)]
    environment: bool,
    /// Print the variables used in the files and their default values
    #[arg(long)]
    variables: bool,
}

/// Output format of `gantry compose config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

/// Validates the Compose files and prints the resolved configuration.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let Arguments { list, format, output, quiet, .. } = arguments;
    let skip = Skip {
        normalization: arguments.no_normalize,
        paths: arguments.no_path_resolution,
        consistency: arguments.no_consistency,
        environment: arguments.no_env_resolution || list.hash.is_some(),
    };
    let request = Request { skip, ..files.request(arguments.services)? };
    let text = if list.variables {
        variables(&request, format, context).await?
    } else if arguments.no_interpolate {
        let raw = remote::with_copies(|here| raw(&request, here), context).await?;
        if format == Format::Json { raw.to_json() } else { raw.to_yaml() }
    } else {
        let LoadedProject { mut project, unset } =
            remote::with_copies(|here| load(&request, here), context).await?;
        remote::warn_unset(&unset, context);
        if arguments.resolve_image_digests || arguments.lock_image_digests {
            digests::pin(&mut project, context).await?;
        }
        if arguments.lock_image_digests {
            project = digests::alone(&project);
        }
        list.render(&project, format)?
    };
    match output {
        _ if quiet => Ok(()),
        Some(file) => std::fs::write(&file, text).map_err(Error::io(format!("write {}", file.display()))),
        None => {
            table::out(&text);
            Ok(())
        }
    }
}

impl List {
    /// If a flag such as `--services` or `--images` is set, renders the corresponding list. Without such a
    /// flag, renders the whole project.
    fn render(&self, project: &Project, format: Format) -> Result<String> {
        if let Some(services) = &self.hash {
            return hashes(project, services);
        }
        Ok(match self {
            List { services: true, .. } => lines(services(project)),
            List { images: true, .. } => lines(
                project.images().chain(project.services.values().flat_map(|it| it.init_images().cloned())),
            ),
            List { networks: true, .. } => lines(project.networks.keys()),
            List { volumes: true, .. } => lines(project.volumes.keys()),
            List { models: true, .. } => lines(project.models.keys()),
            List { profiles: true, .. } => lines(project.profiles()),
            List { environment: true, .. } => environment(&project.variables),
            _ if format == Format::Json => project.to_json(),
            _ => project.to_yaml(),
        })
    }
}

/// Returns the names of the services, without the jobs.
fn services(project: &Project) -> impl Iterator<Item = &str> {
    project.services.iter().filter(|(_, it)| it.triggers.is_none()).map(|(name, _)| name.as_str())
}

fn lines<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| format!("{}\n", name.as_ref())).collect()
}

fn environment(variables: &Variables) -> String {
    lines(variables.iter().map(|(name, value)| format!("{name}={value}")))
}

fn hashes(project: &Project, services: &str) -> Result<String> {
    let chosen: Vec<&str> = match services {
        "*" => self::services(project).collect(),
        names => names.split(',').collect(),
    };
    let line = |name: &str| match project.hash(name) {
        Some(hash) => Ok(format!("{name} {hash}")),
        None if project.disabled.contains_key(name) => {
            Err(Error::invalid(format!("service {name} is not active: enable its profile with --profile")))
        }
        None => Err(Error::invalid(format!("no such service: {name}"))),
    };
    chosen.into_iter().map(line).collect::<Result<Vec<String>>>().map(lines)
}

/// Renders the variables referenced in the Compose files.
async fn variables(request: &Request, format: Format, context: &Context) -> Result<String> {
    let found = remote::with_copies(|here| raw(request, here), context).await?.variables();
    if format == Format::Json {
        let entry = |(name, variable): (&String, &gantry_compose::Variable)| {
            let entry = json!({
                "Name": name,
                "DefaultValue": variable.default,
                "PresenceValue": variable.alternate,
                "Required": variable.required,
            });
            (name.clone(), entry)
        };
        let all: serde_json::Map<_, _> = found.iter().map(entry).collect();
        return Ok(format!("{:#}\n", serde_json::Value::Object(all)));
    }
    let head = ["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"].map(str::to_owned).to_vec();
    let row = |(name, variable): (String, gantry_compose::Variable)| {
        vec![name, variable.required.to_string(), variable.default, variable.alternate]
    };
    Ok(table::align(&std::iter::once(head).chain(found.into_iter().map(row)).collect::<Vec<_>>()))
}
