//! `gantry system gc`

use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List};
use crate::units;
use clap::Args;
use gantry_endpoints::node::{GcDecision, GcEntry, GcReport, PreviewGc, RunGc};
use jiff::Timestamp;
use std::collections::BTreeMap;

/// Arguments of `gantry system gc`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove everything that is reclaimable, as if the disk were full
    #[arg(short, long)]
    all: bool,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Show why each object would be kept or removed, without removing anything
    #[arg(long)]
    explain: bool,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Runs or previews garbage collection under the daemon's policy.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_forecast = arguments.dry_run || arguments.explain;
    let (client, all) = (&context.client, arguments.all);
    let report =
        if is_forecast { client.call(PreviewGc { all }).await? } else { client.call(RunGc { all }).await? };
    let shown =
        report.entries.iter().filter(|entry| arguments.explain || entry.decision == GcDecision::Remove);
    let list = each(shown, if is_forecast { "remove" } else { "removed" });
    if arguments.format.is_some() {
        return list.print_as(arguments.format.as_deref());
    }
    if !list.is_empty() {
        list.print_as(None)?;
        table::line("");
    }
    let verb = if is_forecast { "Would reclaim" } else { "Reclaimed" };
    let (gone, more) = (bytes(&report, GcDecision::Remove), bytes(&report, GcDecision::Removable));
    let hint = if more > 0 {
        format!(" Use --all to reclaim another {}.", units::size(more))
    } else {
        String::new()
    };
    table::line(&format!("{verb} {}.{hint}\n{}", units::size(gone), disk(&report)));
    Ok(())
}

fn bytes(report: &GcReport, decision: GcDecision) -> i64 {
    report
        .entries
        .iter()
        .filter(|entry| entry.decision == decision)
        .map(|entry| entry.size.cast_signed())
        .sum()
}

/// Builds a table with one row per object. If an object is selected for removal, its DECISION column shows
/// the text `going`.
fn each<'a>(entries: impl Iterator<Item = &'a GcEntry>, going: &str) -> List {
    let columns = [
        ("TYPE", "Type"),
        ("NAME", "Name"),
        ("SIZE", "Size"),
        ("LAST USED", "LastUsed"),
        ("DECISION", "Decision"),
        ("REASON", "Reason"),
    ];
    let mut list = List::new(&columns, "ID").with_fields(&[("ID", "ID")]);
    for entry in entries {
        let decision =
            if entry.decision == GcDecision::Remove { going.to_owned() } else { entry.decision.to_string() };
        list.push([
            ("Type", entry.kind.clone()),
            ("ID", entry.id.clone()),
            ("Name", units::ellipsis(&entry.name, 64)),
            ("Size", units::size(entry.size.cast_signed())),
            ("LastUsed", units::ago(Timestamp::now(), Some(entry.last_used))),
            ("Decision", decision),
            ("Reason", entry.reason.clone()),
        ]);
    }
    list
}

/// Builds a summary table that groups objects by decision (keep or remove), kind and reason. Rows are sorted
/// by decision, then by descending size.
pub fn summary(report: &GcReport) -> List {
    let mut groups: BTreeMap<(GcDecision, &str, &str), (usize, i64)> = BTreeMap::new();
    for entry in &report.entries {
        let (count, size) = groups.entry((entry.decision, &entry.kind, &entry.reason)).or_default();
        (*count, *size) = (*count + 1, *size + entry.size.cast_signed());
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((decision, ..), (_, size))| (*decision, -size));
    let columns = [
        ("DECISION", "Decision"),
        ("TYPE", "Type"),
        ("COUNT", "Count"),
        ("SIZE", "Size"),
        ("REASON", "Reason"),
    ];
    let mut list = List::new(&columns, "Type");
    for ((decision, kind, reason), (count, size)) in groups {
        list.push([
            ("Decision", decision.to_string()),
            ("Type", kind.to_owned()),
            ("Count", count.to_string()),
            ("Size", units::size(size)),
            ("Reason", reason.to_owned()),
        ]);
    }
    list
}

/// Describes disk usage and the garbage collection thresholds.
pub fn disk(report: &GcReport) -> String {
    let (used, size) = (report.disk_used.cast_signed(), report.disk_size.cast_signed());
    let rule = match report.enabled {
        true => {
            format!(
                "Garbage collection starts when disk usage exceeds {}% and stops when usage falls to {}%.",
                report.high, report.low
            )
        }
        false => "Automatic garbage collection is disabled.".to_owned(),
    };
    format!(
        "The disk is {}% full: {} of {}. {rule}",
        used / (size / 100).max(1),
        units::size(used),
        units::size(size)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ListOptions;

    #[test]
    fn the_summary_has_a_line_for_each_reason() {
        let entry = |decision, reason: &str, size| GcEntry {
            kind: "image".into(),
            id: String::new(),
            name: String::new(),
            size,
            last_used: Timestamp::UNIX_EPOCH,
            decision,
            reason: reason.into(),
        };
        let entries = vec![
            entry(GcDecision::Keep, "a", 1),
            entry(GcDecision::Keep, "b", 2),
            entry(GcDecision::Keep, "b", 3),
            entry(GcDecision::Removable, "c", 1),
        ];
        let shape = ListOptions {
            format: Some("{{.Decision}} {{.Count}} {{.Size}} {{.Reason}}".into()),
            quiet: false,
        };
        let report = GcReport { enabled: true, disk_size: 0, disk_used: 0, high: 0, low: 0, entries };
        let text = summary(&report).render(&shape).unwrap();
        assert_eq!(text, "reclaimable 1 1B c\nkeep 2 5B b\nkeep 1 1B a\n");
    }
}
