//! `gantry job logs`

use super::find_run;
use crate::client::frames::{self, CopyError};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use gantry_endpoints::jobs::JobRunLogs;
use gantry_model::job::Run;

/// Arguments of `gantry job logs`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Follow the output until the run ends
    #[arg(short, long)]
    follow: bool,
    /// Do not prefix lines with the shard, attempt and node
    #[arg(long)]
    raw: bool,
    /// Only show logs from this shard (repeatable)
    #[arg(long, value_name = "NAME")]
    shard: Vec<String>,
    /// Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)
    #[arg(long)]
    since: Option<String>,
    /// Number of lines to show from the end of each attempt
    #[arg(short = 'n', long, default_value = "all")]
    tail: String,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// Job name or ID
    job: String,
    /// Run number
    #[arg(default_value = "last")]
    run: String,
}

/// Prints the log of a run.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let run = find_run(&arguments.job, &arguments.run, context).await?;
    if run.attempts().all(|attempt| attempt.started_at.is_none()) && !run.reason.is_empty() {
        eprintln!("run {} has no log: {}", run.number, run.reason);
    }
    let since = arguments.since.map(|text| units::parse_since(&text, jiff::Timestamp::now())).transpose()?;
    let options = JobRunLogs {
        follow: arguments.follow,
        names: !arguments.raw,
        timestamps: arguments.timestamps,
        since,
        tail: Some(arguments.tail),
        shard: arguments.shard,
        ..JobRunLogs::default()
    };
    print(&run, options, context).await?
}

/// Streams a run's logs to standard output and standard error. The outer error is a failure to write
/// them, and the inner one a failure to get them from the daemon.
pub async fn print(run: &Run, options: JobRunLogs, context: &Context) -> Result<Result<()>> {
    let (id, run) = (run.job.clone(), run.number.to_string());
    let request = JobRunLogs { id, run, stdout: true, stderr: true, ..options };
    let reader = match context.client.send(request).await {
        Ok(response) => frames::reader(response),
        Err(error) => return Ok(Err(error)),
    };
    match frames::copy_framed(reader, tokio::io::stdout(), tokio::io::stderr()).await {
        Ok(()) => Ok(Ok(())),
        Err(CopyError::Read(error)) => Ok(Err(Error::io("read the log")(error))),
        Err(CopyError::Write(error)) => Err(Error::printing("write the log")(error)),
    }
}
