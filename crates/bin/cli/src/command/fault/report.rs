//! `gantry fault report`

use super::{list, warn};
use crate::command::inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::faults::GetFaultReport;
use gantry_model::duration;
use gantry_model::fault::{Entry, FaultEvent, Report, RequestCounts};
use std::time::Duration;

/// Arguments of `gantry fault report`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Fault names or IDs
    #[arg(value_name = "FAULT", required = true)]
    names: Vec<String>,
}

/// Prints fault reports. Fails if any fault's expectations were not met.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let reports = fetch(&arguments.names, context).await?;
    finish(&reports, arguments.format.as_deref(), |report| report.entries.iter().filter_map(line).collect())
}

/// Fetches the reports of the named faults concurrently.
pub async fn fetch(names: &[String], context: &Context) -> Result<Vec<Report>> {
    futures_util::future::try_join_all(
        names.iter().map(|name| context.client.call(GetFaultReport { name: name.clone() })),
    )
    .await
}

/// Prints the reports, calling `lines` to get the rows of each report's event table. Fails if any report has
/// an unmet expectation.
pub fn finish(
    reports: &[Report],
    format: Option<&str>,
    lines: impl Fn(&Report) -> Vec<Vec<String>>,
) -> Result<()> {
    reports.iter().for_each(|report| warn(&report.warnings));
    if format.is_some() {
        let values: Vec<_> = reports.iter().filter_map(|report| serde_json::to_value(report).ok()).collect();
        inspect::print(&values, &[], format)?;
    } else {
        let texts: Vec<String> = reports.iter().map(|report| text(report, &lines(report))).collect();
        table::out(&texts.join("\n"));
    }
    Error::exit(i64::from(reports.iter().any(|report| !report.unmet.is_empty())))
}

fn text(report: &Report, lines: &[Vec<String>]) -> String {
    let (spec, state) = (&report.fault.spec, report.fault.state);
    let when = spec.policy().map(|policy| list::when(&policy.schedule)).unwrap_or_default();
    let head = format!(
        "{}: {} on {}, {when}: {state}\n",
        spec.name,
        list::effect(&spec.settings),
        list::target(&spec.settings)
    );
    let verdict = match report.unmet.as_slice() {
        [] if state.is_over() && spec.policy().is_ok_and(|policy| policy.expects()) => "PASSED\n".to_owned(),
        [] if state.is_over() => {
            "DONE: no expectations are set, so there is no pass or fail result. To get a result, set max-failed, max-answer-time or recovery\n".to_owned()
        }
        unmet => unmet.iter().map(|reason| format!("FAILED: {reason}\n")).collect(),
    };
    let requests = report.requests.iter().flat_map(|row| {
        let phases = [("in rounds", &row.in_rounds), ("otherwise", &row.otherwise)];
        phases
            .into_iter()
            .filter(|(_, tally)| tally.count > 0)
            .map(|(when, tally)| requests(&row.subject, when, tally))
    });
    let health = report.health.iter().map(|row| {
        let counts = [row.desired, row.lowest, row.last].map(|count| count.to_string());
        [std::slice::from_ref(&row.subject), &counts[..], &[seconds(row.seconds_short.round())]].concat()
    });
    let parts = [
        head,
        titled(&["TIME", "NODE", "EVENT"], lines.iter().cloned()),
        titled(&["REQUESTS TO", "WHEN", "COUNT", "FAILED", "MEAN", "SLOWEST"], requests),
        titled(&["HEALTH OF", "DESIRED", "LOWEST", "LAST", "DEGRADED FOR"], health),
        verdict,
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Renders a table, or an empty string if there are no rows.
fn titled(titles: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let all: Vec<Vec<String>> =
        [titles.iter().map(ToString::to_string).collect()].into_iter().chain(rows).collect();
    if all.len() > 1 { table::align(&all) } else { String::new() }
}

fn requests(subject: &str, when: &str, tally: &RequestCounts) -> Vec<String> {
    vec![
        subject.to_owned(),
        when.to_owned(),
        tally.count.to_string(),
        format!("{} ({})", tally.failed, tally.failed_percent()),
        seconds(tally.seconds / tally.count as f64),
        if tally.slowest > 0.0 { seconds(tally.slowest) } else { "-".to_owned() },
    ]
}

/// Formats a duration that is given in seconds. Durations below one second are rounded to the nearest 0.1 ms.
/// Longer durations are rounded to the nearest millisecond.
fn seconds(seconds: f64) -> String {
    let step = if seconds < 1.0 { 100 } else { 1000 };
    duration::format(Duration::from_micros(
        ((seconds * 1e6 / step as f64).round() as u64).saturating_mul(step),
    ))
}

/// Returns the table row for a report entry. The row holds the time, the node and a description. If the entry
/// is internal and is not shown to the user, returns `None`.
pub fn line(entry: &Entry) -> Option<Vec<String>> {
    let sentence = match &entry.what {
        FaultEvent::Began { round, victim, detail } => {
            format!("round {round}: injected into {victim}: {detail}")
        }
        FaultEvent::Ended { victim, detail } => format!("fault cleared on {victim}: {detail}"),
        FaultEvent::Failed { victim, detail } => format!("fault injection failed on {victim}: {detail}"),
        FaultEvent::HeldBack { round, detail } => format!("round {round} held back: {detail}"),
        FaultEvent::Watching => format!("leader {} is now monitoring health and requests", entry.node),
        FaultEvent::ProbeFailed { subject, detail } => format!("request to {subject} failed: {detail}"),
        FaultEvent::Stopped => "fault stopped".to_owned(),
        FaultEvent::Health { subject, healthy, desired } => {
            format!("{subject}: {healthy} of {desired} healthy")
        }
        FaultEvent::Closed | FaultEvent::Requests { .. } => return None,
    };
    Some(vec![format!("{:.1}", entry.time), entry.node.clone(), sentence])
}
