//! `gantry create`

use crate::command::container::settings::Settings;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::ProgressOutput;
use crate::table;
use clap::Args;
use gantry_api::container::CreateBody;
use gantry_endpoints::docker::CreateContainer;

/// Arguments of `gantry create`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    settings: Settings,
}

/// Creates a container and prints its ID.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let settings = arguments.settings;
    let request = settings.request(true).map_err(|e| e.with_status(125))?;
    let id = create(&settings, &request, context).await.map_err(|e| e.with_status(1))?;
    table::line(&id);
    Ok(())
}

/// Creates a container, pulling its image according to `--pull`, and returns its ID.
pub async fn create(settings: &Settings, request: &CreateBody, context: &Context) -> Result<String> {
    let host = &request.host_config;
    let mounts = host.mounts.iter().filter(|it| it.r#type == "bind").map(|it| it.source.as_str());
    host.binds
        .iter()
        .filter_map(|it| it.split(':').next())
        .chain(mounts)
        .for_each(|it| context.check_bind_source(it));
    let Some(path) = &settings.cidfile else { return pull_and_create(settings, request, context).await };
    reserve_id_file(path)?;
    let id = pull_and_create(settings, request, context).await.inspect_err(|_| {
        // The empty file would make the next attempt fail. The original error matters more than this one.
        let _ = std::fs::remove_file(path);
    })?;
    std::fs::write(path, &id).map_err(Error::io(format!("write the container ID to {}", path.display())))?;
    Ok(id)
}

async fn pull_and_create(settings: &Settings, request: &CreateBody, context: &Context) -> Result<String> {
    match settings.pull.as_str() {
        "always" => pull_for_run(settings, context).await?,
        "missing" | "never" => {}
        other => {
            return Err(Error::invalid(format!(
                "invalid pull option: '{other}': must be one of \"always\", \"missing\" or \"never\""
            )));
        }
    }
    let send = async || {
        let (name, platform) = (settings.name.clone(), settings.platform.clone());
        context.client.call(CreateContainer { name, platform, body: request.clone() }).await
    };
    let answer = match send().await {
        Err(error) if settings.pull == "missing" && error.is_missing_image() => {
            if !settings.quiet {
                eprintln!(
                    "Unable to find image '{}' locally",
                    crate::command::image::with_tag(settings.image())
                );
            }
            pull_for_run(settings, context).await?;
            send().await?
        }
        result => result?,
    };
    for warning in &answer.warnings {
        eprintln!("WARNING: {warning}");
    }
    Ok(answer.id)
}

/// Creates the `--cidfile`. Fails if the file already exists, because it may belong to another container.
fn reserve_id_file(path: &std::path::Path) -> Result<()> {
    std::fs::OpenOptions::new().write(true).create_new(true).open(path).map(drop).map_err(|source| {
        Error::Io {
            operation: format!(
                "create the container ID file {} (make sure the other container isn't running, or delete \
                 the file)",
                path.display()
            ),
            source,
        }
    })
}

async fn pull_for_run(settings: &Settings, context: &Context) -> Result<()> {
    let call = context.pull_request(settings.image(), settings.platform.as_deref(), None)?;

    let show = if settings.quiet { ProgressOutput::Nothing } else { ProgressOutput::Stderr };
    crate::progress::follow(call, show, context).await
}
