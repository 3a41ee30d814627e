//! `gantry load`

use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::{self, ProgressOutput};
use clap::Args;
use gantry_endpoints::docker::LoadImages;
use std::path::PathBuf;

/// Arguments of `gantry load`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Read from tar archive file, instead of STDIN
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Load only the given platform variants, separated by commas (e.g., linux/amd64,linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub platform: Vec<String>,
    /// Suppress the load output
    #[arg(short, long)]
    pub quiet: bool,
}

/// Loads images from an archive.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let quiet = Some(arguments.quiet || !crate::terminal::stdout_is_terminal());
    let call = Call::from(LoadImages { quiet, platform: super::save::platforms(&arguments.platform)? });
    let call = match &arguments.input {
        Some(path) => {
            let file =
                tokio::fs::File::open(path).await.map_err(Error::io(format!("open {}", path.display())))?;
            call.stream(file, "application/x-tar")
        }
        None if crate::terminal::stdin_is_terminal() => {
            return Err(Error::invalid("requested load from stdin, but stdin is empty"));
        }
        None => call.stream(tokio::io::stdin(), "application/x-tar"),
    };
    progress::follow(call, ProgressOutput::Stdout, context).await
}
