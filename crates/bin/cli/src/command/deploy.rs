//! `gantry deploy`: builds and runs an application from a directory or Git repository.

mod receive;

use super::prompt;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_deploy::from_source::{self, Options};
use gantry_deploy::recipe::{self, Recipe};
use gantry_deploy::source::{Source, name_of};

/// Arguments of `gantry deploy`.
#[derive(Debug, Args)]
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
    /// Don't ask for confirmation if a mount point would get empty or older data
    #[arg(short, long, conflicts_with = "receive")]
    yes: bool,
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
    let Arguments { name, publish, env, replicas, test, yes: confirmed, source, .. } = arguments;
    let source = Source::find(&source, name.as_deref())?;
    if arguments.show_dockerfile {
        table::out(&Recipe::find(&source.dir)?.dockerfile);
        return Ok(());
    }
    let replicas = Some(replicas).filter(|count| *count != 1);
    let options = Options { publish, env, replicas, test, confirmed };
    let context = context.quiet(arguments.quiet);
    let run = async |confirmed| {
        from_source::run(source.clone(), Options { confirmed, ..options.clone() }, &context).await
    };
    prompt::with_confirmation(confirmed, run).await
}

/// Returns the application name that `gantry deploy` would use for the current directory. Returns `None` if
/// Compose `files` were specified or the directory contains no project.
pub fn name_here(files: &[String]) -> Option<String> {
    let dir = std::env::current_dir().ok().filter(|_| files.is_empty())?;
    Some(name_of(&dir)).filter(|name| !name.is_empty() && recipe::is_project(&dir))
}
