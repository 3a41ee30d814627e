//! `gantry save`

use crate::client::{Call, frames};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::output_file::write_out;
use clap::Args;
use gantry_endpoints::docker::SaveImages;
use gantry_model::platform::Platform;
use std::path::{Path, PathBuf};

/// Arguments of `gantry save`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Write to a file, instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Save only the given platform variants, separated by commas (e.g., linux/amd64,linux/arm64)
    #[arg(long, value_delimiter = ',')]
    platform: Vec<String>,
    /// Image names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

/// Writes images as a tar archive.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let request = SaveImages {
        names: arguments.images,
        platform: platforms(&arguments.platform)?,
        ..Default::default()
    };
    to_file_or_stdout(context, request.into(), arguments.output.as_deref()).await
}

/// Encodes platforms as the API's `platform` parameters.
pub fn platforms(texts: &[String]) -> Result<Vec<String>> {
    let parsed =
        texts.iter().map(|text| Platform::parse(text).map_err(|error| Error::invalid(error.to_string())));
    parsed.map(|platform| Ok(serde_json::json!(platform?).to_string())).collect()
}

/// Sends a request and writes the response body to a file or stdout. Fails if no file is given and stdout is
/// a terminal.
pub async fn to_file_or_stdout(context: &Context, call: Call, output: Option<&Path>) -> Result<()> {
    if output.is_none() && crate::terminal::stdout_is_terminal() {
        return Err(Error::invalid("cowardly refusing to save to a terminal. Use the -o flag or redirect"));
    }
    let response = context.client.send(call).await?;
    write_out(frames::reader(response), output).await
}
