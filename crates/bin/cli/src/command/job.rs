//! `gantry job …`

mod control;
mod create;
mod history;
mod inspect;
mod list;
mod logs;
mod next;
mod run;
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

/// Management of jobs.
#[derive(Debug, Subcommand)]
pub enum Job {
    /// Create a job
    #[command(mut_args = settings::for_jobs)]
    Create(Box<create::Arguments>),
    /// List the runs of a job, or the attempts of one run
    History(history::Arguments),
    /// Display detailed information on one or more jobs
    Inspect(KindArgs),
    /// Fetch the log of a run
    Logs(logs::Arguments),
    /// List jobs
    #[command(visible_alias = "list")]
    Ls(list::Arguments),
    /// List the next times of a job, or try a schedule
    Next(next::Arguments),
    /// Start no more runs of one or more jobs, except on request
    Pause(control::Names),
    /// Let one or more paused jobs run again
    Resume(control::Names),
    /// Remove one or more jobs with their history
    #[command(visible_alias = "remove")]
    Rm(control::Remove),
    /// Run a job now, and the jobs that follow it
    Run(run::Arguments),
    /// Stop the open runs of a job
    Stop(control::Stop),
    /// Change a job; an empty value takes a setting back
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

/// A run and those that it is connected with by dependencies.
async fn graph(run: &Run, context: &Context) -> Result<Vec<Run>> {
    context.client.call(JobRunGraph { id: run.job.clone(), run: run.number.to_string() }).await
}

/// A run by its number, or `last`.
async fn find_run(job: &str, run: &str, context: &Context) -> Result<Run> {
    context.client.call(InspectJobRun { id: job.into(), run: run.into() }).await
}

/// A time on the clocks of a job's zone.
pub(super) fn local(time: Option<Timestamp>, zone: &str) -> String {
    let zone = TimeZone::get(zone).unwrap_or(TimeZone::UTC);
    time.map(|time| time.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S %Z").to_string())
        .unwrap_or_default()
}

/// How long something took, or has taken so far.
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
