//! `gantry compose config`

use super::{Files, digests, remote, warn};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Args, ValueEnum};
use gantry_compose::{LoadedProject, Project, Request, Skip, Variables, load, raw};
use serde_json::json;
use std::path::PathBuf;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    list: List,
    /// Format of the output
    #[arg(long, value_enum, default_value_t = Format::Yaml)]
    format: Format,
    /// Leave variables as they are
    #[arg(long)]
    no_interpolate: bool,
    /// Leave out what follows from the whole application, such as the default network
    #[arg(long)]
    no_normalize: bool,
    /// Leave relative paths relative
    #[arg(long)]
    no_path_resolution: bool,
    /// Accept references to services, networks and others that do not exist
    #[arg(long)]
    no_consistency: bool,
    /// Leave the files of env_file unread
    #[arg(long)]
    no_env_resolution: bool,
    /// Write to a file
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Add to the images the digests that their registries know now
    #[arg(long, conflicts_with = "no_interpolate")]
    resolve_image_digests: bool,
    /// Print only the images with these digests, as a file that can stand behind the others
    #[arg(long, conflicts_with = "no_interpolate")]
    lock_image_digests: bool,
    /// Print nothing but errors
    #[arg(short, long)]
    quiet: bool,
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// What to list in place of the files' meaning.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct List {
    /// List the services
    #[arg(long = "services", id = "list", value_name = "SERVICES")]
    services: bool,
    /// List the images
    #[arg(long)]
    images: bool,
    /// List the networks
    #[arg(long)]
    networks: bool,
    /// List the volumes
    #[arg(long)]
    volumes: bool,
    /// List the language models
    #[arg(long)]
    models: bool,
    /// List the profiles
    #[arg(long)]
    profiles: bool,
    /// List services with the hash that docker compose gives their containers: names with commas, or '*'
    #[arg(long, value_name = "SERVICES")]
    hash: Option<String>,
    /// List the variables that the files can use, with their values
    #[arg(long)]
    environment: bool,
    /// List the variables that the files do use
    #[arg(long)]
    variables: bool,
}

/// A format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

/// Checks the files and prints them.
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
        warn(&unset);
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
    /// The chosen list; without a choice the whole application.
    fn render(&self, project: &Project, format: Format) -> Result<String> {
        if let Some(services) = &self.hash {
            return hashes(project, services);
        }
        Ok(match self {
            List { services: true, .. } => lines(project.services.keys()),
            List { images: true, .. } => lines(project.images()),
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

fn lines<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| format!("{}\n", name.as_ref())).collect()
}

fn environment(variables: &Variables) -> String {
    lines(variables.iter().map(|(name, value)| format!("{name}={value}")))
}

fn hashes(project: &Project, services: &str) -> Result<String> {
    let chosen: Vec<&str> = match services {
        "*" => project.services.keys().map(String::as_str).collect(),
        names => names.split(',').collect(),
    };
    let line = |name: &str| match project.hash(name) {
        Some(hash) => Ok(format!("{name} {hash}")),
        None if project.disabled.contains_key(name) => {
            Err(Error::invalid(format!("service {name} is not active: choose its profile with --profile")))
        }
        None => Err(Error::invalid(format!("no such service: {name}"))),
    };
    chosen.into_iter().map(line).collect::<Result<Vec<String>>>().map(lines)
}

/// The variables that stand in the files.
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
