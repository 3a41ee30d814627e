//! `gantry job run`

use super::{logs, took};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::jobs::{InspectJobRun, JobRunGraph, JobRunLogs, RunJob};
use gantry_model::job::{Run, RunId, RunState};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a run must wait for the same reason before that is printed.
const REASON_DELAY: Duration = Duration::from_millis(200);

/// Arguments of `gantry job run`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Do not run downstream jobs
    #[arg(long, conflicts_with = "failed")]
    no_downstream: bool,
    /// Print the run number and exit without waiting
    #[arg(short, long)]
    detach: bool,
    /// Resume a failed run, retrying only the shards and downstream jobs that did not succeed
    #[arg(long)]
    failed: bool,
    /// Suppress container output
    #[arg(short, long)]
    quiet: bool,
    /// Job name or ID
    job: String,
    /// Run number to resume with --failed [default: the last run]
    #[arg(requires = "failed")]
    run: Option<u64>,
}

impl Arguments {
    /// Returns the arguments that start one run of `job`.
    pub fn new(job: String, detach: bool) -> Self {
        Self { job, detach, ..Self::default() }
    }
}

/// Starts a job run and streams its logs. Then streams the logs of the runs that depend on it. If any of
/// these runs fails, the command exits with the exit code of the first failed run.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let request = RunJob {
        id: arguments.job.clone(),
        alone: arguments.no_downstream,
        failed: arguments.failed,
        run: arguments.run,
    };
    let runs = context.client.call(request).await?;
    if arguments.detach {
        runs.iter().for_each(|run| table::line(&run.number.to_string()));
        return Ok(());
    }
    tokio::select! {
        result = follow_all(runs, arguments.quiet, context) => result,
        _ = tokio::signal::ctrl_c() => {
            eprintln!("\nThe run continues in the background. Use `gantry job stop {}` to stop it.", arguments.job);
            Err(Error::Exit(130))
        }
    }
}

/// Streams the logs of the given runs and their downstream runs. Runs that execute concurrently are displayed
/// one after another.
async fn follow_all(mut left: Vec<Run>, quiet: bool, context: &Context) -> Result<()> {
    let mut seen: BTreeSet<RunId> = left.iter().map(|run| run.id.clone()).collect();
    let (mut code, mut blocked) = (0, Vec::new());
    while let Some(run) = left.pop() {
        let output = async {
            let request = JobRunLogs { follow: true, names: true, ..JobRunLogs::default() };
            // The exit code must still be that of the run, or a script may repeat a job that succeeded.
            if !quiet && let Err(error) = logs::print(&run, request, context).await? {
                context.warn(format!(
                    "{error}. The run continues. See `gantry job logs {} {}` for its output",
                    run.job, run.number
                ));
            }
            Ok(())
        };
        let ((), run) = tokio::try_join!(output, ended(&run, context))?;
        say(&run);
        if code == 0 && !matches!(run.state, RunState::Succeeded | RunState::Skipped) {
            let mut failed = run.shards.iter().filter_map(|shard| shard.attempts.last()?.exit_code);
            code = failed.find(|code| (1..=255).contains(code)).unwrap_or(1);
        }
        for next in followers(&run, context).await? {
            blocked.retain(|other: &Run| other.id != next.id);
            if next.state == RunState::Blocked {
                blocked.push(next);
            } else if seen.insert(next.id.clone()) {
                left.insert(0, next);
            }
        }
    }
    blocked.iter().for_each(say);
    Error::exit(code)
}

/// Returns the runs that directly depend on `run`, which must have finished. Before returning, waits until
/// the managers have decided whether each dependent run can start.
async fn followers(run: &Run, context: &Context) -> Result<Vec<Run>> {
    let mut watch = context.client.watch(JobRunGraph { id: run.job.clone(), run: run.number.to_string() });
    let decided = watch.find(|mut runs| {
        runs.retain(|next| next.needs.iter().any(|need| need.job == run.job && need.run == run.number));
        runs.iter().all(|next| next.state != RunState::Blocked || !next.reason.is_empty()).then_some(runs)
    });
    decided.await
}

/// Waits for a run to finish, printing the reason for any delay.
pub async fn ended(run: &Run, context: &Context) -> Result<Run> {
    let mut watch = context.client.watch(InspectJobRun { id: run.job.clone(), run: run.number.to_string() });
    let (mut now, mut said): (Run, _) = (watch.next().await?, String::new());
    let mut since = tokio::time::Instant::now();
    while !now.state.has_ended() {
        let is_new = !now.reason.is_empty() && now.reason != said && now.state != RunState::Stopping;
        tokio::select! {
            next = watch.next() => {
                if std::mem::replace(&mut now, next?).reason != now.reason {
                    since = tokio::time::Instant::now();
                }
            }
            () = tokio::time::sleep_until(since + REASON_DELAY), if is_new => {
                eprintln!("{}: run {}: {}", now.job, now.number, now.reason);
                said.clone_from(&now.reason);
            }
        }
    }
    Ok(now)
}

fn say(run: &Run) {
    let part =
        |before: &str, text: &str| if text.is_empty() { String::new() } else { format!("{before}{text}") };
    let took = part(" after ", &took(run.started_at, run.ended_at));
    eprintln!("{}: run {} {}{took}{}", run.job, run.number, run.state, part(": ", &run.reason));
}
