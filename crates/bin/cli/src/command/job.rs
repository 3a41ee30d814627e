//! `gantry job`: manages scheduled and on-demand jobs.

mod control;
mod create;
mod history;
mod inspect;
mod list;
mod logs;
mod next;
pub mod run;
mod settings;
mod update;

use crate::command::each::call_each;
use crate::command::inspect::KindArgs;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_endpoints::jobs::{InspectJobRun, JobRunGraph, PauseJob, ResumeJob};
use gantry_model::duration;
use gantry_model::job::Run;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

/// Subcommands of `gantry job`.
#[derive(Debug, Subcommand)]
pub enum Job {
    /// Create a job
    #[command(mut_args = settings::for_jobs)]
    Create(Box<create::Arguments>),
    /// List the runs of a job, or the attempts of one run
    History(history::Arguments),
    /// Display detailed information on one or more jobs
    Inspect(KindArgs),
    /// Fetch the logs of a run
    Logs(logs::Arguments),
    /// List jobs
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// List a job's upcoming run times, or preview a schedule
    Next(next::Arguments),
    /// Pause automatic runs of one or more jobs
    Pause(control::Names),
    /// Resume one or more paused jobs
    Resume(control::Names),
    /// Remove one or more jobs and their history
    #[command(visible_alias = "remove")]
    Rm(control::Remove),
    /// Run a job and its downstream jobs now
    Run(run::Arguments),
    /// Stop a job's active runs
    Stop(control::Stop),
    /// Update a job (an empty value resets a setting)
    #[command(mut_args = settings::for_jobs)]
    Update(Box<update::Arguments>),
}

impl Job {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Job::Create(arguments) => create::run(*arguments, context).await,
            Job::History(arguments) => history::run(arguments, context).await,
            Job::Inspect(arguments) => inspect::run(arguments, context).await,
            Job::Logs(arguments) => logs::run(arguments, context).await,
            Job::Ls(arguments) => list::run(arguments, context).await,
            Job::Next(arguments) => next::run(arguments, context).await,
            Job::Pause(arguments) => call_each(&arguments.jobs, |id| PauseJob { id }, context).await,
            Job::Resume(arguments) => call_each(&arguments.jobs, |id| ResumeJob { id }, context).await,
            Job::Rm(arguments) => control::remove(arguments, context).await,
            Job::Run(arguments) => run::run(arguments, context).await,
            Job::Stop(arguments) => control::stop(arguments, context).await,
            Job::Update(arguments) => update::run(*arguments, context).await,
        }
    }
}

/// Returns a run and the runs connected to it by dependencies.
async fn graph(run: &Run, context: &Context) -> Result<Vec<Run>> {
    context.client.call(JobRunGraph { id: run.job.clone(), run: run.number.to_string() }).await
}

/// Fetches one run of `job`. `run` is either a run number or `last` for the most recent run.
async fn find_run(job: &str, run: &str, context: &Context) -> Result<Run> {
    context.client.call(InspectJobRun { id: job.into(), run: run.into() }).await
}

/// Formats a timestamp in a job's time zone. Returns an empty string for `None`.
pub(super) fn local(time: Option<Timestamp>, zone: &str) -> String {
    let zone = TimeZone::get(zone).unwrap_or(TimeZone::UTC);
    time.map(|time| time.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S %Z").to_string())
        .unwrap_or_default()
}

/// Formats the time elapsed from `started` to `ended`, or to the current time if `ended` is `None`.
fn took(started: Option<Timestamp>, ended: Option<Timestamp>) -> String {
    let Some(started) = started else { return String::new() };
    let millis = ended.unwrap_or_else(Timestamp::now).as_millisecond() - started.as_millisecond();
    let step = if millis < 1000 {
        1
    } else if millis < 60_000 {
        100
    } else {
        1000
    };
    duration::format(Duration::from_millis((millis.max(0) / step * step).unsigned_abs()))
}
