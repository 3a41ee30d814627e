//! `gantry system gc`

use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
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
    let shown = report.things.iter().filter(|thing| arguments.explain || thing.fate == GcDecision::Remove);
    let list = each(shown, if is_forecast { "remove" } else { "removed" });
    if arguments.format.is_some() {
        return list.print(&ListOptions { format: arguments.format.as_deref(), quiet: false });
    }
    if !list.is_empty() {
        list.print(&ListOptions::default())?;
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

fn bytes(report: &GcReport, fate: GcDecision) -> i64 {
    report.things.iter().filter(|thing| thing.fate == fate).map(|thing| thing.size.cast_signed()).sum()
}

/// Builds a table with one row per object. If an object is selected for removal, its DECISION column shows
/// the text `going`.
fn each<'a>(things: impl Iterator<Item = &'a GcEntry>, going: &str) -> List {
    let columns = [
        ("TYPE", "Type"),
        ("NAME", "Name"),
        ("SIZE", "Size"),
        ("LAST USED", "LastUsed"),
        ("DECISION", "Fate"),
        ("REASON", "Why"),
    ];
    let mut list = List::new(&columns, "ID").with_fields(&[("ID", "ID")]);
    for thing in things {
        let fate = if thing.fate == GcDecision::Remove { going.to_owned() } else { thing.fate.to_string() };
        list.push([
            ("Type", thing.kind.clone()),
            ("ID", thing.id.clone()),
            ("Name", units::ellipsis(&thing.name, 64)),
            ("Size", units::size(thing.size.cast_signed())),
            ("LastUsed", units::ago(Timestamp::now(), Some(thing.last_used))),
            ("Fate", fate),
            ("Why", thing.reason.clone()),
        ]);
    }
    list
}

/// Builds a summary table that groups objects by decision (keep or remove), kind and reason. Rows are sorted
/// by decision, then by descending size.
pub fn summary(report: &GcReport) -> List {
    let mut groups: BTreeMap<(GcDecision, &str, &str), (usize, i64)> = BTreeMap::new();
    for thing in &report.things {
        let (count, size) = groups.entry((thing.fate, &thing.kind, &thing.reason)).or_default();
        (*count, *size) = (*count + 1, *size + thing.size.cast_signed());
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((fate, ..), (_, size))| (*fate, -size));
    let columns =
        [("DECISION", "Fate"), ("TYPE", "Type"), ("COUNT", "Count"), ("SIZE", "Size"), ("REASON", "Why")];
    let mut list = List::new(&columns, "Type");
    for ((fate, kind, reason), (count, size)) in groups {
        list.push([
            ("Fate", fate.to_string()),
            ("Type", kind.to_owned()),
            ("Count", count.to_string()),
            ("Size", units::size(size)),
            ("Why", reason.to_owned()),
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

    #[test]
    fn the_summary_has_a_line_for_each_reason() {
        let thing = |fate, reason: &str, size| GcEntry {
            kind: "image".into(),
            id: String::new(),
            name: String::new(),
            size,
            last_used: Timestamp::UNIX_EPOCH,
            fate,
            reason: reason.into(),
        };
        let things = vec![
            thing(GcDecision::Keep, "a", 1),
            thing(GcDecision::Keep, "b", 2),
            thing(GcDecision::Keep, "b", 3),
            thing(GcDecision::Removable, "c", 1),
        ];
        let shape = ListOptions { format: Some("{{.Fate}} {{.Count}} {{.Size}} {{.Why}}"), quiet: false };
        let report = GcReport { enabled: true, disk_size: 0, disk_used: 0, high: 0, low: 0, things };
        let text = summary(&report).render(&shape).unwrap();
        assert_eq!(text, "reclaimable 1 1B c\nkeep 2 5B b\nkeep 1 1B a\n");
    }
}
