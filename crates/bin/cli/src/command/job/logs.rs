//! `gantry job logs`

use super::{find_run, run_path};
use crate::client::{Call, Query, frames};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use gantry_model::job::Run;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Follow the output until the run ends
    #[arg(short, long)]
    follow: bool,
    /// Do not put shard, attempt and node before the lines
    #[arg(long)]
    raw: bool,
    /// Only the shard with this name, repeatable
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
    /// Job
    job: String,
    /// Number of a run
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
    let query = Query::new()
        .flag("follow", arguments.follow)
        .flag("names", !arguments.raw)
        .flag("timestamps", arguments.timestamps)
        .option("since", since)
        .set("tail", arguments.tail);
    print(&run, arguments.shard.iter().fold(query, |query, shard| query.set("shard", shard)), context).await
}

/// Copies the output of a run to that of this program.
pub async fn print(run: &Run, query: Query, context: &Context) -> Result<()> {
    let call = Call::get(run_path(run, "/logs")).query(query.set("stdout", 1).set("stderr", 1));
    let reader = frames::reader(context.client.send(call).await?);
    frames::copy_framed(reader, tokio::io::stdout(), tokio::io::stderr())
        .await
        .map_err(Error::printing("read the log"))
}
