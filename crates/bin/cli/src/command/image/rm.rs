//! `gantry rmi`

use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::RemoveImage;

/// Arguments of `gantry rmi`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Force removal of the image
    #[arg(short, long)]
    force: bool,
    /// Do not delete untagged parents
    #[arg(long)]
    no_prune: bool,
    /// Image names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

/// Removes each image.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    each(&arguments.images, async |name| {
        let request = RemoveImage { name: name.into(), force: arguments.force, noprune: arguments.no_prune };
        match context.client.call(request).await {
            Err(error) if arguments.force && error.is_not_found() => eprintln!("{}", error.sentence()),
            answer => {
                for change in answer? {
                    match change.deleted {
                        Some(id) => table::line(&format!("Deleted: {id}")),
                        None => table::line(&format!("Untagged: {}", change.untagged.unwrap_or_default())),
                    }
                }
            }
        }
        Ok(None)
    })
    .await
}
