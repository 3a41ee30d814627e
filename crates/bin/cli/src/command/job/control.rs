//! `gantry job pause`, `resume`, `stop` and `rm`

use super::run;
use crate::command::each::each;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::jobs::{RemoveJob, StopJob};

/// Arguments of `pause` and `resume`.
#[derive(Debug, Args)]
pub struct Names {
    /// Job names or IDs
    #[arg(required = true, value_name = "JOB")]
    pub jobs: Vec<String>,
}

/// Arguments of `rm`.
#[derive(Debug, Args)]
pub struct Remove {
    /// Remove a job even if other jobs depend on it
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    names: Names,
}

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Do not wait for the containers to exit
    #[arg(short, long)]
    detach: bool,
    /// Job name or ID
    job: String,
    /// Run number [default: all active runs]
    run: Option<u64>,
}

/// Removes the given jobs. A job cannot be removed while another job depends on it, so failed removals are
/// retried after the other jobs have been removed.
pub async fn remove(arguments: Remove, context: &Context) -> Result<()> {
    let remove = async |name: &str| {
        context.client.call(RemoveJob { id: name.into(), force: arguments.force }).await?;
        Ok::<_, Error>(Some(name.to_owned()))
    };
    let mut left = arguments.names.jobs;
    loop {
        let before = left.len();
        for name in std::mem::take(&mut left) {
            match remove(&name).await {
                Ok(_) => table::line(&name),
                Err(_) => left.push(name),
            }
        }
        if left.len() == before {
            return each(&left, remove).await;
        }
    }
}

/// Stops a job's active runs and prints their run numbers.
pub async fn stop(arguments: Stop, context: &Context) -> Result<()> {
    let runs = context.client.call(StopJob { id: arguments.job.clone(), run: arguments.run }).await?;
    if runs.is_empty() {
        eprintln!("job {} has no matching active run", arguments.job);
    }
    for stopped in runs {
        if !arguments.detach {
            run::ended(&stopped, context).await?;
        }
        table::line(&stopped.number.to_string());
    }
    Ok(())
}
