//! `docker buildx` without the plugin: the commands that scripts and libraries use with the default builder.

use crate::command::build;
use crate::command::builder::Builder;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::name::BUILDX_VERSION;
use crate::table::{self, List};
use clap::{Args, Subcommand};
use gantry_endpoints::images::InspectBuilder;
use serde_json::{Map, json};

/// Buildx's name for a builder that is part of the daemon.
const DRIVER: &str = "docker";

/// Arguments of `docker buildx`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Builder to use
    #[arg(long, global = true)]
    builder: Option<String>,
    #[command(subcommand)]
    command: Buildx,
}

#[derive(Debug, Subcommand)]
enum Buildx {
    /// Build an image from a Dockerfile
    #[command(alias = "b")]
    Build(Box<build::Arguments>),
    #[command(flatten)]
    Cache(Builder),
    /// Show the daemon's builder
    Inspect {
        /// Has no effect, because the builder runs whenever the daemon does
        #[arg(long = "bootstrap")]
        _bootstrap: bool,
        /// Name of the builder
        name: Option<String>,
    },
    /// List builders
    Ls {
        /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
        #[arg(long)]
        format: Option<String>,
    },
    /// Select a builder
    Use {
        /// Name of the builder
        name: String,
    },
    /// Show the version of Buildx that these commands are compatible with
    Version,
    #[command(external_subcommand)]
    Other(Vec<String>),
}

/// Runs the command.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    check_builder(arguments.builder.as_deref(), context)?;
    match arguments.command {
        Buildx::Build(arguments) => Box::pin(build::run(*arguments, context)).await,
        Buildx::Cache(command) => command.run(context).await,
        Buildx::Inspect { name, .. } => {
            check_builder(name.as_deref(), context)?;
            inspect(context).await
        }
        Buildx::Ls { format } => list(format.as_deref(), context).await,
        Buildx::Use { name } => check_builder(Some(&name), context),
        Buildx::Version => {
            table::line(&format!(
                "github.com/docker/buildx v{BUILDX_VERSION} gantry-{}",
                env!("CARGO_PKG_VERSION")
            ));
            Ok(())
        }
        Buildx::Other(words) => Err(Error::Stream(format!(
            "buildx {} is not built in, and the Buildx plugin is not installed. Install the package \
             docker-buildx",
            words.first().map_or("", String::as_str)
        ))),
    }
}

/// Rejects any builder but the daemon's, which has the name of the current context.
fn check_builder(name: Option<&str>, context: &Context) -> Result<()> {
    match name {
        Some(name) if name != context.name => Err(Error::Stream(format!(
            "no builder {name:?} found. Use the builder {:?}, or install the package docker-buildx",
            context.name
        ))),
        _ => Ok(()),
    }
}

async fn inspect(context: &Context) -> Result<()> {
    let (name, builder) = (&context.name, context.client.call(InspectBuilder {}).await?);
    table::line(&format!("Name:   {name}\nDriver: {DRIVER}\n\nNodes:"));
    for (label, value) in [
        ("Name:", name.as_str()),
        ("Endpoint:", name),
        ("Status:", "running"),
        ("BuildKit version:", &builder.version),
        ("Platforms:", &builder.platforms.join(", ")),
    ] {
        table::line(&format!("{label:<18}{value}"));
    }
    Ok(())
}

async fn list(format: Option<&str>, context: &Context) -> Result<()> {
    let (name, builder) = (&context.name, context.client.call(InspectBuilder {}).await?);
    let node = json!({
        "Name": name,
        "Endpoint": name,
        "Status": "running",
        "Version": builder.version,
        "Platforms": builder.platforms,
    });
    // Buildx has different fields in templates and in JSON, so the row contains both.
    let row = [
        ("Name", json!(name)),
        ("DriverEndpoint", json!(DRIVER)),
        ("Status", json!("running")),
        ("Buildkit", json!(builder.version)),
        ("Platforms", json!(builder.platforms.join(", "))),
        ("Current", json!(true)),
        ("Driver", json!(DRIVER)),
        ("Dynamic", json!(false)),
        ("Nodes", json!([node])),
    ];
    let columns = [
        ("NAME/NODE", "Name"),
        ("DRIVER/ENDPOINT", "DriverEndpoint"),
        ("STATUS", "Status"),
        ("BUILDKIT", "Buildkit"),
        ("PLATFORMS", "Platforms"),
    ];
    let mut list = List::new(&columns, "Name");
    list.push_object(Map::from_iter(row.map(|(key, value)| (key.to_owned(), value))));
    list.print_as(format)
}
