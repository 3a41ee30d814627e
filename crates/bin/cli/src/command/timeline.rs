//! `gantry timeline`: shows the history of an application or of the cluster.

use crate::context::Context;
use crate::error::Result;
use crate::table::List;
use crate::units;
use clap::Args;
use gantry_endpoints::monitoring::{GetTimeline, Timeline};
use gantry_model::duration;
use gantry_model::history::{Event, EventType};
use jiff::Timestamp;
use std::time::Duration;

/// Arguments of `gantry timeline`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Show events since a timestamp or relative time (e.g., 12h)
    #[arg(long)]
    since: Option<String>,
    /// Number of events to show from the end
    #[arg(short = 'n', long, default_value_t = 100, value_name = "NUMBER")]
    tail: usize,
    /// Show only events of this type (repeatable)
    #[arg(long = "type", value_name = "TYPE")]
    #[arg(value_parser = ["alert", "backup", "deployment", "node", "restart"])]
    types: Vec<String>,
    /// Show events before a timestamp or relative time (e.g., 42m)
    #[arg(long)]
    until: Option<String>,
    /// An application, which may have been removed, or a service or node [default: the whole cluster]
    application: Option<String>,
}

/// Prints the events, oldest first.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let Arguments { format, since, tail, types, until, application } = arguments;
    let bound = |text: Option<String>| text.map(|it| units::parse_since(&it, Timestamp::now())).transpose();
    let request =
        GetTimeline { application, since: bound(since)?, until: bound(until)?, types, limit: Some(tail) };
    let Timeline { events, omitted } = context.client.call(request).await?;
    if omitted > 0 {
        eprintln!("{omitted} earlier events are not shown. Use --tail, --since or --until to see them.");
    }
    rows(events).print_as(format.as_deref())
}

fn rows(events: Vec<Event>) -> List {
    let columns = [
        ("TIME", "Time"),
        ("DURATION", "Duration"),
        ("EVENT", "_event"),
        ("STATUS", "Status"),
        ("ABOUT", "About"),
        ("MESSAGE", "_message"),
    ];
    let fields = [
        ("ENDED AT", "EndedAt"),
        ("TYPE", "Type"),
        ("RULE", "Rule"),
        ("SEVERITY", "Severity"),
        ("NODE", "Node"),
        ("TEAM", "Team"),
        ("APPLICATION", "Application"),
        ("RELEASE", "Release"),
        ("MESSAGE", "Message"),
        ("ADVICE", "Advice"),
        ("REPEATS", "Repeats"),
    ];
    let mut list = List::new(&columns, "About").with_fields(&fields);
    for event in events {
        let Event { time, ended_at, r#type, repeats, .. } = event;
        let seconds =
            ended_at.map(|end| end.duration_since(time).as_secs().unsigned_abs()).filter(|it| *it > 0);
        let count =
            if repeats > 0 { format!(" ({} times)", repeats.saturating_add(1)) } else { String::new() };
        let name =
            if r#type == EventType::Alert { format!("alert {}", event.rule) } else { r#type.to_string() };
        list.push([
            ("Time", format!("{time:.0}")),
            ("EndedAt", ended_at.map(|end| format!("{end:.0}")).unwrap_or_default()),
            ("Duration", seconds.map(|it| duration::format(Duration::from_secs(it))).unwrap_or_default()),
            ("Type", r#type.to_string()),
            ("_event", name),
            ("Status", event.status.to_string()),
            ("Rule", event.rule),
            ("Severity", event.severity.map(|it| it.to_string()).unwrap_or_default()),
            ("About", event.about),
            ("Node", event.node),
            ("Team", event.team),
            ("Application", event.application),
            ("Release", event.release.map(|it| it.to_string()).unwrap_or_default()),
            ("_message", format!("{}{count}", event.message)),
            ("Message", event.message),
            ("Advice", event.advice),
            ("Repeats", repeats.to_string()),
        ]);
    }
    list
}
