//! `gantry audit`

use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::template::Template;
use crate::units;
use clap::Args;
use gantry_endpoints::auth::ReadAuditLog;
use gantry_rbac::audit::AuditEntry;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// Interval between polls with `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How far each poll reaches back into the time range of the previous poll.
///
/// The overlap is needed because a newly logged entry can have an old timestamp. The timestamp is the time at
/// which the request started, and it comes from the clock of the node that logged the entry.
const OVERLAP: SignedDuration = SignedDuration::from_secs(60);
/// Maximum number of entries requested per poll.
const MAX_LINES: usize = 100_000;

/// Arguments of `gantry audit`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter entries by user, verb, kind, name, node or outcome ("done", "failed", "refused", "begun")
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Only show requests by this user
    #[arg(short, long)]
    user: Option<String>,
    /// Only show denied requests
    #[arg(long)]
    refused: bool,
    /// Show entries since a timestamp (e.g. 2027-01-02T13:23:37Z) or relative time (e.g. 42m, 7d)
    #[arg(long)]
    since: Option<String>,
    /// Show entries until a timestamp or relative time
    #[arg(long, conflicts_with = "follow")]
    until: Option<String>,
    /// Number of entries to show from the end of the log
    #[arg(short = 'n', long, default_value_t = 100, value_name = "COUNT")]
    tail: usize,
    /// Follow the log (long-running requests appear again when they complete)
    #[arg(short, long)]
    follow: bool,
    /// Only show entries from the connected node
    #[arg(long)]
    local: bool,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Prints the audit log of all nodes.
pub async fn run(mut arguments: Arguments, context: &Context) -> Result<()> {
    arguments.filter.extend(arguments.user.iter().map(|user| format!("user={user}")));
    arguments.filter.extend(arguments.refused.then(|| "outcome=refused".to_owned()));
    if let Some(format) = &arguments.format {
        Template::parse(format)?;
    }
    let mut warned = BTreeSet::new();
    let time = |text: &Option<String>| {
        text.as_deref().map(|text| units::parse_since(text, Timestamp::now())).transpose()
    };
    let (since, until) = (time(&arguments.since)?, time(&arguments.until)?);
    let filters = parse_filters(&arguments.filter)?;
    let mut ask = async |since, until, most| {
        let request = ReadAuditLog {
            since,
            until,
            limit: Some(most),
            filters: filters.clone(),
            local: arguments.local,
        };
        let excerpt = context.client.call(request).await?;
        let news = excerpt.warnings.into_iter().filter(|warning| warned.insert(warning.clone()));
        news.for_each(|warning| eprintln!("WARNING: some entries are missing: {warning}"));
        Result::<_>::Ok(excerpt.lines)
    };
    let lately = || Some((Timestamp::now() - OVERLAP).to_string());
    let key = |line: &AuditEntry| (line.time, line.node.clone(), line.status);
    let mut seen: BTreeSet<_> = if arguments.follow {
        ask(lately(), None, MAX_LINES).await?.iter().map(key).collect()
    } else {
        BTreeSet::new()
    };
    let lines = ask(since, until, arguments.tail).await?;
    let shape = ListOptions { format: arguments.format.clone(), quiet: false };
    list(&lines).print(&shape)?;
    seen.extend(lines.iter().map(key));
    let has_head = shape.format.as_ref().is_none_or(|format| format.starts_with("table"));
    if !arguments.follow {
        return Ok(());
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut lines = ask(lately(), None, MAX_LINES).await?;
        lines.retain(|line| seen.insert(key(line)));
        seen.retain(|(time, ..)| *time > Timestamp::now() - OVERLAP * 2);
        list(&lines).render(&shape)?.lines().skip(has_head.into()).for_each(table::line);
    }
}

fn list(lines: &[AuditEntry]) -> List {
    let columns = [
        ("TIME", "_Time"),
        ("NODE", "Node"),
        ("USER", "User"),
        ("FROM", "From"),
        ("ACTION", "_Act"),
        ("OUTCOME", "Outcome"),
        ("REQUEST", "_Request"),
    ];
    let more = [
        ("TIME", "Time"),
        ("BY", "By"),
        ("DETAIL", "Detail"),
        ("VERB", "Verb"),
        ("KIND", "Kind"),
        ("NAME", "Name"),
        ("REQUEST", "Request"),
        ("STATUS", "Status"),
    ];
    let mut list = List::new(&columns, "Time").with_fields(&more);
    for line in lines {
        let mut row = serde_json::json!(line).as_object().cloned().unwrap_or_default();
        let operation = [&line.verb, &line.kind, &line.name, &line.detail].map(String::as_str).join(" ");
        // Truncate full IDs to keep the table narrow.
        let parts = line
            .request
            .split('/')
            .map(|part| if part.len() == 64 { part.get(..12).unwrap_or(part) } else { part });
        row.insert("Detail".to_owned(), line.detail.clone().into());
        row.insert("_Time".to_owned(), format!("{:.0}", line.time).into());
        row.insert("_Act".to_owned(), crate::units::ellipsis(operation.trim(), 60).into());
        row.insert("_Request".to_owned(), parts.collect::<Vec<_>>().join("/").into());
        list.push_object(row);
    }
    list
}
