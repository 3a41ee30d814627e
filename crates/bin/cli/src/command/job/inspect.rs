//! `gantry job inspect`

use super::{list, local};
use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::service::inspect::{Lines, container, placement, resources};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use gantry_endpoints::jobs::InspectJob;
use gantry_model::duration;
use gantry_model::job::{Job, ResidentTrigger};

/// Prints jobs as JSON, or in human-readable form with `--pretty`.
pub async fn run(arguments: KindArgs, context: &Context) -> Result<()> {
    if !arguments.pretty {
        return inspect::typed(arguments, Kind::Job, context).await;
    }
    for name in &arguments.names {
        let job = context.client.call(InspectJob { id: name.clone() }).await?;
        let (mut lines, task) = (settings(&job), job.spec.unwrap_or_default().task_template);
        placement(&mut lines, &task.placement);
        container(&mut lines, &task.container_spec.unwrap_or_default());
        resources(&mut lines, &task.resources);
        table::out(&lines.0);
    }
    Ok(())
}

fn settings(job: &Job) -> Lines {
    let (mut lines, spec) = (Lines::default(), &job.settings);
    lines.add("ID", job.id.as_str());
    lines.add("Name", &job.name);
    lines.add("State", job.state.as_str());
    lines.add("Trouble", list::problem(job));
    lines.add("When", list::when(spec));
    lines.add(" Zone", &spec.zone);
    lines.add(" Last run", list::last(job));
    lines.add(" Next run", local(job.next, &spec.zone));
    lines.add("Overlap", spec.overlap.as_str());
    lines.add("Missed", format!("{}, within {}", spec.missed, duration::format(spec.deadline)));
    lines.add("Retries", format!("{}, initial backoff {}", spec.retries, duration::format(spec.backoff)));
    lines.add(
        "Timeout",
        if spec.timeout.is_zero() { "none".to_owned() } else { duration::format(spec.timeout) },
    );
    lines.add("Priority", spec.priority.to_string());
    lines.add(
        "Shards",
        if spec.each_node { "one on each node".to_owned() } else { spec.shards.len().to_string() },
    );
    lines.add(" Parallel", if spec.parallel == 0 { "all".to_owned() } else { spec.parallel.to_string() });
    lines.add(" Failover", spec.failover.to_string());
    lines.add(" Singleton", spec.singleton.to_string());
    match &spec.resident {
        Some(ResidentTrigger::Stdin) => lines.add("Resident", "stdin"),
        Some(ResidentTrigger::Http { port, path }) => lines.add("Resident", format!("http:{port}{path}")),
        None => {}
    }
    lines.add("History", format!("{} runs, for {}", spec.keep, duration::format(spec.keep_for)));
    lines.add("Webhook", &spec.webhook);
    lines
}
