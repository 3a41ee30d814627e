//! `gantry job create`

use super::settings::{JobSettings, with_flags};
use crate::command::service::create;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_deploy::project::ensure_cluster;
use gantry_model::job::{JobSpec, is_transient};
use gantry_model::service::ServiceMode;

/// Arguments of `gantry job create`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Arguments {
    #[command(flatten)]
    settings: JobSettings,
    /// Run one shard on every node
    #[arg(long, help_heading = "Runs", conflicts_with_all = ["shards", "replicas", "mode"])]
    each_node: bool,
    #[command(flatten, next_help_heading = "Containers")]
    service: create::Arguments,
}

/// Creates a job and prints its ID, initializing a single-node cluster if necessary.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut spec = create::spec(&arguments.service)?;
    if arguments.each_node {
        spec.mode = ServiceMode::Global;
    }
    ensure_cluster(context).await?;
    arguments.settings.apply(&mut spec, context).await.map_err(with_flags)?;
    if is_transient(&spec) && spec.task_template.restart_policy.is_some() {
        return Err(Error::invalid(
            "the --restart-* flags have no effect on a job. To retry after a failure, use --retries and \
             --backoff",
        ));
    }
    let job = JobSpec::from_service(&spec).map_err(|error| Error::invalid(error.to_string()))?;
    create::create(spec, &arguments.service, context).await.map_err(with_flags)?;
    // Catch the common mistake of putting --schedule after the image, where it becomes a container argument.
    if job.is_some_and(|job| job.schedule.is_empty() && job.after.is_empty()) {
        eprintln!(
            "The job has neither --schedule nor --after, so it runs only when you start it with `gantry \
             job run`."
        );
    }
    Ok(())
}
