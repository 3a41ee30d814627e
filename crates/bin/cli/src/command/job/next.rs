//! `gantry job next`

use crate::context::Context;
use crate::error::Result;
use crate::table::List;
use crate::units;
use clap::Args;
use gantry_endpoints::jobs::{InspectJob, NextJobTimes, PreviewSchedule};
use gantry_model::job::JobState;
use jiff::Timestamp;

/// Arguments of `gantry job next`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Number of run times to list
    #[arg(short = 'n', long, default_value_t = 10)]
    count: usize,
    /// List run times after this time (e.g., 2027-03-27) [default: now]
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Preview this schedule instead of a job's (repeatable)
    #[arg(short, long, conflicts_with = "job")]
    schedule: Vec<String>,
    /// Time zone for --schedule [default: UTC]
    #[arg(long, visible_alias = "timezone", conflicts_with = "job")]
    zone: Option<String>,
    /// Job name or ID
    #[arg(required_unless_present = "schedule")]
    job: Option<String>,
}

/// Lists upcoming run times, noting daylight saving time transitions.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let from = arguments.from.map(|text| units::parse_since(&text, Timestamp::now())).transpose()?;
    let count = Some(arguments.count);
    let times = match &arguments.job {
        Some(job) => {
            let state = context.client.call(InspectJob { id: job.clone() }).await?.state;
            if matches!(state, JobState::Paused | JobState::Stopped) {
                eprintln!("job {job} is {state}, so it will not run at these times");
            }
            context.client.call(NextJobTimes { id: job.clone(), count, from }).await?
        }
        None => {
            let (schedule, zone) = (arguments.schedule.join(";"), arguments.zone);
            context.client.call(PreviewSchedule { schedule, zone, count, from }).await?
        }
    };
    let mut list = List::new(&[("TIME", "Local"), ("UTC", "At"), ("NOTE", "Note")], "At");
    for time in &times {
        list.push([("Local", time.local.clone()), ("At", time.at.to_string()), ("Note", time.note.clone())]);
    }
    list.print_as(arguments.format.as_deref())?;
    if times.len() < arguments.count {
        eprintln!("no {}runs are scheduled", if times.is_empty() { "" } else { "further " });
    }
    Ok(())
}
