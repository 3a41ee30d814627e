//! `gantry import`

use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::{self, ProgressOutput};
use clap::Args;
use gantry_endpoints::docker::ImportImage;
use gantry_model::reference::Reference;

/// Arguments of `gantry import`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Apply Dockerfile instruction to the created image
    #[arg(short, long)]
    change: Vec<String>,
    /// Set commit message for imported image
    #[arg(short, long)]
    message: Option<String>,
    /// Set platform if server is multi-platform capable
    #[arg(long)]
    platform: Option<String>,
    /// File, URL, or - for STDIN
    #[arg(value_name = "file|URL|-")]
    source: String,
    /// Name of the image
    #[arg(value_name = "REPOSITORY[:TAG]")]
    reference: Option<String>,
}

/// Creates a single-layer image from a tar archive.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_url = arguments.source.contains("://");
    let reference = arguments
        .reference
        .as_deref()
        .map(Reference::parse)
        .transpose()
        .map_err(|e| Error::invalid(e.to_string()))?;
    let call = Call::from(ImportImage {
        source: if is_url { &arguments.source } else { "-" }.to_owned(),
        repo: reference.as_ref().map(Reference::familiar_name),
        tag: reference.as_ref().and_then(Reference::tag).map(str::to_owned),
        message: arguments.message,
        platform: arguments.platform,
        changes: arguments.change,
    });
    let call = match arguments.source.as_str() {
        _ if is_url => call,
        "-" => call.stream(tokio::io::stdin(), "application/x-tar"),
        path => {
            let file = tokio::fs::File::open(path).await.map_err(Error::io(format!("open {path}")))?;
            call.stream(file, "application/x-tar")
        }
    };
    progress::follow(call, ProgressOutput::Stdout, context).await
}
