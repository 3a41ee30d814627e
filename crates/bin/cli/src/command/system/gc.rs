//! `gantry system gc`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;

/// The daemon's endpoint.
pub const PATH: &str = "/gantry/gc";
/// The fates, in the order in which they are shown.
const DISPOSITIONS: [&str; 3] = ["goes", "could go", "stays"];

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove all that could go, as if the disk were full
    #[arg(short, long)]
    all: bool,
    /// Only say what would be removed
    #[arg(long)]
    dry_run: bool,
    /// List everything with its fate and the reason, and remove nothing
    #[arg(long)]
    explain: bool,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Collects now, by the daemon's rules.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_forecast = arguments.dry_run || arguments.explain;
    let call = if is_forecast { Call::get(PATH) } else { Call::post(PATH) };
    let report: Value = context.client.json(call.query(Query::new().flag("all", arguments.all))).await?;
    let shown =
        report.list("Things").iter().filter(|thing| arguments.explain || thing.text("Fate") == "goes");
    let list = each(shown, if is_forecast { "goes" } else { "removed" });
    if arguments.format.is_some() {
        return list.print(&ListOptions { format: arguments.format.as_deref(), quiet: false });
    }
    if !list.is_empty() {
        list.print(&ListOptions::default())?;
        table::line("");
    }
    let verb = if is_forecast { "Would reclaim" } else { "Reclaimed" };
    let (gone, more) = (bytes(&report, "goes"), bytes(&report, "could go"));
    let hint =
        if more > 0 { format!(" {} more could go: add --all.", units::size(more)) } else { String::new() };
    table::line(&format!("{verb} {}.{hint}\n{}", units::size(gone), disk(&report)));
    Ok(())
}

fn bytes(report: &Value, fate: &str) -> i64 {
    report
        .list("Things")
        .iter()
        .filter(|thing| thing.text("Fate") == fate)
        .map(|thing| thing.int("Size"))
        .sum()
}

/// A line for each thing. `going` is the word for those that go.
fn each<'a>(things: impl Iterator<Item = &'a Value>, going: &str) -> List {
    let columns = [
        ("TYPE", "Type"),
        ("NAME", "Name"),
        ("SIZE", "Size"),
        ("LAST USED", "LastUsed"),
        ("FATE", "Fate"),
        ("WHY", "Why"),
    ];
    let mut list = List::new(&columns, "ID").with_fields(&[("ID", "ID")]);
    for thing in things {
        let fate = Some(thing.text("Fate")).filter(|fate| *fate != "goes").unwrap_or(going);
        list.push([
            ("Type", thing.text("Kind").to_owned()),
            ("ID", thing.text("ID").to_owned()),
            ("Name", units::ellipsis(thing.text("Name"), 64)),
            ("Size", units::size(thing.int("Size"))),
            ("LastUsed", units::ago(Timestamp::now(), units::moment(thing.text("LastUsed")))),
            ("Fate", fate.to_owned()),
            ("Why", thing.text("Why").to_owned()),
        ]);
    }
    list
}

/// A line for each fate, kind and reason; the largest first.
pub fn summary(report: &Value) -> List {
    let mut groups: BTreeMap<(&str, &str, &str), (usize, i64)> = BTreeMap::new();
    for thing in report.list("Things") {
        let (count, size) =
            groups.entry((thing.text("Fate"), thing.text("Kind"), thing.text("Why"))).or_default();
        (*count, *size) = (*count + 1, *size + thing.int("Size"));
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups
        .sort_by_key(|((fate, ..), (_, size))| (DISPOSITIONS.iter().position(|known| known == fate), -size));
    let columns = [("FATE", "Fate"), ("TYPE", "Type"), ("COUNT", "Count"), ("SIZE", "Size"), ("WHY", "Why")];
    let mut list = List::new(&columns, "Type");
    for ((fate, kind, reason), (count, size)) in groups {
        list.push([
            ("Fate", fate.to_owned()),
            ("Type", kind.to_owned()),
            ("Count", count.to_string()),
            ("Size", units::size(size)),
            ("Why", reason.to_owned()),
        ]);
    }
    list
}

/// How full the disk is, and when the daemon acts.
pub fn disk(report: &Value) -> String {
    let (used, size) = (report.int("DiskUsed"), report.int("DiskSize"));
    let rule = match report.flag("Enabled") {
        true => {
            format!("Above {}% the daemon makes room, down to {}%.", report.int("High"), report.int("Low"))
        }
        false => "The daemon collects nothing by itself.".to_owned(),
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
    use serde_json::json;

    #[test]
    fn the_summary_has_a_line_for_each_reason() {
        let thing = |fate: &str, reason: &str, size: i64| json!({"Kind": "image", "Fate": fate, "Why": reason, "Size": size});
        let things = [
            thing("stays", "a", 1),
            thing("stays", "b", 2),
            thing("stays", "b", 3),
            thing("could go", "c", 1),
        ];
        let shape = ListOptions { format: Some("{{.Fate}} {{.Count}} {{.Size}} {{.Why}}"), quiet: false };
        let text = summary(&json!({"Things": things})).render(&shape).unwrap();
        assert_eq!(text, "could go 1 1B c\nstays 2 5B b\nstays 1 1B a\n");
    }
}
