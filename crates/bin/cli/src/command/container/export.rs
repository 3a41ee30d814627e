//! `gantry export`

use crate::client::Call;
use crate::command::container::path;
use crate::command::image::save::to_file_or_stdout;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use std::path::{Path, PathBuf};

/// Arguments of `gantry export`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Write to a file, instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Container name or ID
    container: String,
}

/// Writes a container's file system as a tar archive.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    export(&arguments.container, arguments.output.as_deref(), context).await
}

/// Exports the filesystem of container `name` to `output`, or to standard output if `None`.
pub async fn export(name: &str, output: Option<&Path>, context: &Context) -> Result<()> {
    to_file_or_stdout(context, Call::get(path(name, "/export")), output).await
}
