//! `gantry job history`

use super::{find_run, graph, local, took};
use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table::{Column, List, ListOptions};
use clap::Args;
use gantry_endpoints::jobs::{InspectJob, ListJobRuns};
use gantry_model::job::{Attempt, Run, Shard};
use std::collections::BTreeSet;

const RUNS: [Column; 9] = [
    ("JOB", "Job"),
    ("RUN", "Run"),
    ("DUE", "Due"),
    ("CAUSE", "Cause"),
    ("STATE", "State"),
    ("TOOK", "Took"),
    ("SHARDS", "Shards"),
    ("NODE", "Node"),
    ("REASON", "Reason"),
];
const ATTEMPTS: [Column; 8] = [
    ("SHARD", "Shard"),
    ("ATTEMPT", "Attempt"),
    ("NODE", "Node"),
    ("STATE", "State"),
    ("STARTED", "Started"),
    ("TOOK", "Took"),
    ("EXIT", "ExitCode"),
    ("REASON", "Reason"),
];

/// Arguments of `gantry job history`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter by state (succeeded, failed, missed, skipped, …) or cause (schedule, dependency, request)
    #[arg(short, long, conflicts_with_all = ["run", "graph"])]
    filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Show a run together with its downstream runs
    #[arg(long)]
    graph: bool,
    /// Show only the n most recent runs
    #[arg(short = 'n', long, conflicts_with_all = ["run", "graph"])]
    last: Option<usize>,
    /// Only display run numbers
    #[arg(short, long, conflicts_with_all = ["run", "graph"])]
    quiet: bool,
    /// Job name or ID
    job: String,
    /// List the attempts of this run (a run number or "last")
    run: Option<String>,
}

/// Lists a job's runs, newest first.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let job = context.client.call(InspectJob { id: arguments.job.clone() }).await?;
    let zone = &job.settings.zone;
    let list = if arguments.graph {
        let top = find_run(&arguments.job, arguments.run.as_deref().unwrap_or("last"), context).await?;
        runs(&RUNS, graph(&top, context).await?, zone)
    } else if let Some(run) = &arguments.run {
        attempts(&find_run(&arguments.job, run, context).await?, zone)
    } else {
        let request = ListJobRuns {
            id: arguments.job.clone(),
            filters: parse_filters(&arguments.filter)?,
            limit: arguments.last,
        };
        runs(&RUNS[1..], context.client.call(request).await?, zone)
    };
    list.print(&ListOptions { format: arguments.format, quiet: arguments.quiet })
}

fn runs(columns: &[Column], runs: Vec<Run>, zone: &str) -> List {
    let mut list = List::new(columns, "Run").with_fields(&[("STARTED", "Started"), ("ENDED", "Ended")]);
    for run in runs {
        let done = run.shards.iter().filter(|shard| shard.has_succeeded()).count();
        let nodes: BTreeSet<&str> =
            run.attempts().map(|attempt| attempt.node.as_str()).filter(|node| !node.is_empty()).collect();
        let nodes =
            if nodes.len() > 1 { format!("{} nodes", nodes.len()) } else { nodes.into_iter().collect() };
        list.push([
            ("Job", run.job),
            ("Run", run.number.to_string()),
            ("Due", local(Some(run.due), zone)),
            ("Started", local(run.started_at, zone)),
            ("Ended", local(run.ended_at, zone)),
            ("Cause", run.cause.to_string()),
            ("State", run.state.to_string()),
            ("Took", took(run.started_at, run.ended_at)),
            (
                "Shards",
                if run.shards.is_empty() { String::new() } else { format!("{done}/{}", run.shards.len()) },
            ),
            ("Node", nodes),
            ("Reason", run.reason),
        ]);
    }
    list
}

fn attempts(run: &Run, zone: &str) -> List {
    let mut list = List::new(&ATTEMPTS, "Shard");
    let mut row = |shard: &Shard, number: String, state: &str, attempt: &Attempt| {
        list.push([
            ("Shard", shard.name.clone()),
            ("Attempt", number),
            ("Node", attempt.node.clone()),
            ("State", state.to_owned()),
            ("Started", local(attempt.started_at, zone)),
            ("Took", took(attempt.started_at, attempt.ended_at)),
            ("ExitCode", attempt.exit_code.map(|code| code.to_string()).unwrap_or_default()),
            ("Reason", attempt.reason.clone()),
        ]);
    };
    // A run that never started has no shards, but its reason still needs a row.
    for shard in run.shards.iter().chain(run.shards.is_empty().then_some(&Shard::default())) {
        let (state, reason) = match shard.done_in {
            Some(earlier) => ("succeeded", format!("in run {earlier}")),
            None => (if run.state.has_ended() { run.state.as_str() } else { "waiting" }, run.reason.clone()),
        };
        if shard.attempts.is_empty() {
            row(shard, String::new(), state, &Attempt { reason, ..Attempt::default() });
        }
        for (number, attempt) in (1..).zip(&shard.attempts) {
            row(shard, format!("{number}"), attempt.state.as_str(), attempt);
        }
    }
    list
}
