//! `gantry compose updates`: shows the result of the latest check for new images.

use super::Files;
use crate::client::Stored;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::List;
use crate::units;
use clap::Args;
use gantry_deploy::{project, releases};
use gantry_resources::application::LABEL_STACK;
use gantry_resources::image_update::ImageUpdate;

/// Arguments of `gantry compose updates`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Lists the images that follow a tag.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let found = context.resources::<ImageUpdate>(&[format!("label={LABEL_STACK}={name}")]).await?;
    let Some(Stored { spec, status, .. }) = found.into_iter().find(|it| it.metadata.name == name) else {
        return Err(Error::invalid(format!(
            "image updates are off for {name}. To turn them on, add `x-gantry: {{image-updates: true}}` at the top level of \
             its Compose file, and run `gantry up`"
        )));
    };

    let last = releases::all(&name, context).await?.pop().filter(|it| it.spec.number != status.release);
    let services = project::services(&name, context).await?;
    let columns = [
        ("SERVICE", "Service"),
        ("IMAGE", "Image"),
        ("CURRENT", "Current"),
        ("AVAILABLE", "Available"),
        ("CHECKED", "Checked"),
        ("STATUS", "Status"),
    ];
    let mut list = List::new(&columns, "Service");
    let short = |digest: &str| digest.trim_start_matches("sha256:").chars().take(12).collect::<String>();
    for (key, image) in &status.images {
        // A release that is running or has failed may have changed the image.
        let service = services.iter().find(|it| project::key(it) == key);
        let deployed = service.and_then(|it| it.spec.task_template.image().split_once('@'));
        let release =
            last.as_ref().filter(|it| it.spec.image(key).is_some_and(|it| !it.ends_with(&image.current)));
        let state = match image {
            _ if let Some(release) = release.filter(|it| !it.status.state.is_final()) => {
                format!("deploying release {}", release.spec.number)
            }
            _ if status.checked_at.is_none() => "checking".to_owned(),
            it if !it.error.is_empty() => format!("check failed: {}", it.error),
            it if it.available.is_empty() => "up to date".to_owned(),
            it if let Some(release) = release.filter(|_| it.was_deployed) => {
                format!(
                    "skipped: release {} {}: {}",
                    release.spec.number,
                    release.status.state.as_str(),
                    release.status.reason
                )
            }
            it if it.was_deployed => "skipped: an earlier release had this image".to_owned(),
            _ if !status.error.is_empty() => format!("not deployed: {}", status.error),
            _ if spec.window.is_empty() => "available".to_owned(),
            _ => format!("waiting for the window {} ({})", spec.window, spec.zone),
        };
        list.push([
            ("Service", key.clone()),
            ("Image", image.tag.clone()),
            ("Current", short(deployed.map_or(&image.current, |(_, digest)| digest))),
            ("Available", short(&image.available)),
            ("Checked", units::since(status.checked_at)),
            ("Status", state.replace(char::is_control, " ")),
        ]);
    }
    match status.checked_at {
        None if status.images.is_empty() => context.warn("the first check has not finished"),
        Some(_) if status.images.is_empty() => {
            context.warn("no service has an image that follows a tag in a registry")
        }
        _ => {}
    }
    list.print_as(arguments.format.as_deref())
}
