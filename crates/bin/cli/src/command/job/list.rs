//! `gantry job ls`

use super::local;
use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_endpoints::jobs::ListJobs;
use gantry_model::job::{Condition, Dependency, Job, JobSpec};
use jiff::Timestamp;

/// Arguments of `gantry job ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter by id, name, label, state (idle, waiting, running, paused, stopped) or trouble (failing, stuck,
    /// late)
    #[arg(short, long)]
    filter: Vec<String>,
    #[command(flatten)]
    listing: ListOptions,
}

/// Lists jobs.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut jobs = context.client.call(ListJobs { filters: parse_filters(&arguments.filter)? }).await?;
    jobs.sort_by(|a, b| units::natural(&a.name, &b.name));
    let columns = [
        ("NAME", "Name"),
        ("WHEN", "When"),
        ("STATE", "State"),
        ("LAST RUN", "Last"),
        ("NEXT RUN", "Next"),
        ("PROBLEM", "Trouble"),
    ];
    let mut list = List::new(&columns, "ID").with_fields(&[("ID", "ID")]);
    for job in &jobs {
        list.push([
            ("ID", job.id.to_string()),
            ("Name", job.name.clone()),
            ("When", when(&job.settings)),
            ("State", job.state.to_string()),
            ("Last", last(job)),
            ("Next", local(job.next, &job.settings.zone)),
            ("Trouble", problem(job)),
        ]);
    }
    list.print(&arguments.listing)
}

/// Describes a job's triggers.
pub fn when(spec: &JobSpec) -> String {
    let named = |Dependency { job, on }: &Dependency| {
        if *on == Condition::Success { job.clone() } else { format!("{job}:{on}") }
    };
    match (spec.schedule.as_str(), spec.after.iter().map(named).collect::<Vec<_>>().join(", ").as_str()) {
        ("", "") => "on request".to_owned(),
        (schedule, "") => schedule.to_owned(),
        ("", after) => format!("after {after}"),
        (schedule, after) => format!("{schedule}; after {after}"),
    }
}

/// Describes the outcome and age of a job's last run.
pub fn last(job: &Job) -> String {
    let told =
        job.last.as_ref().map(|run| format!("{} {}", run.state, units::ago(Timestamp::now(), run.ended_at)));
    told.unwrap_or_default().to_lowercase()
}

/// Describes a job's current problem, or returns an empty string if it has none.
pub fn problem(job: &Job) -> String {
    job.trouble.as_ref().map(|trouble| format!("{}: {}", trouble.kind, trouble.detail)).unwrap_or_default()
}
