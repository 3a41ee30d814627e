//! `gantry fault ls` and `gantry fault ps`

use super::warn;
use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_endpoints::faults::{ActiveInjections, ListFaults, ListInjections};
use gantry_model::duration;
use gantry_model::fault::{Fault, Injection, Policy, Schedule, Settings};
use jiff::Timestamp;
use std::time::Duration;

/// Arguments of `ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter by name, label or state (waiting, running, recovering, done, stopped)
    #[arg(short, long)]
    filter: Vec<String>,
    #[command(flatten)]
    listing: ListOptions,
}

/// Arguments of `ps`.
#[derive(Debug, Args)]
pub struct Injections {
    #[command(flatten)]
    listing: ListOptions,

    /// Faults to show [default: all]
    #[arg(value_name = "FAULT")]
    names: Vec<String>,
}

/// Lists faults.
pub async fn faults(arguments: Arguments, context: &Context) -> Result<()> {
    let faults = context.client.call(ListFaults { filters: parse_filters(&arguments.filter)? }).await?;
    let columns = [
        ("NAME", "Name"),
        ("EFFECT", "Effect"),
        ("TARGET", "Target"),
        ("WHEN", "When"),
        ("STATE", "State"),
        ("END", "End"),
    ];
    let mut list = List::new(&columns, "Name").with_fields(&[("ID", "ID"), ("LABELS", "Labels")]);
    for Fault { id, spec, ends_at, state, .. } in faults {
        list.push([
            ("ID", id.to_string()),
            ("Labels", table::labels(&spec.labels)),
            ("Effect", effect(&spec.settings)),
            ("Target", target(&spec.settings)),
            ("When", spec.policy().map(|policy| when(&policy.schedule)).unwrap_or_default()),
            ("State", state.to_string()),
            ("End", end(ends_at)),
            ("Name", spec.name),
        ]);
    }
    list.print(&arguments.listing)
}

/// Lists injections.
pub async fn injections(arguments: Injections, context: &Context) -> Result<()> {
    let ActiveInjections { mut injections, warnings } = context.client.call(ListInjections {}).await?;
    warn(&warnings);
    injections.retain(|one| arguments.names.is_empty() || arguments.names.contains(&one.name));
    injections
        .sort_by(|a, b| a.name.cmp(&b.name).then_with(|| units::natural(&a.victim.name, &b.victim.name)));
    let columns = [
        ("FAULT", "Fault"),
        ("VICTIM", "Victim"),
        ("NODE", "Node"),
        ("EFFECT", "Effect"),
        ("ROUND", "Round"),
        ("END", "End"),
    ];
    let mut list = List::new(&columns, "Victim");
    for Injection { name, settings, round, victim, ends_at, node, .. } in injections {
        let (effect, round, end) = (effect(&settings), round.to_string(), end(ends_at));
        list.push([
            ("Fault", name),
            ("Victim", victim.name),
            ("Node", node),
            ("Effect", effect),
            ("Round", round),
            ("End", end),
        ]);
    }
    list.print(&arguments.listing)
}

/// Describes a fault's effect.
pub fn effect(settings: &Settings) -> String {
    Policy::from_settings(settings).map(|policy| policy.effect.to_string()).unwrap_or_default()
}

/// Formats a fault's target for display. If the fault has a network peer, the format is `TARGET ↔ PEER`.
/// Otherwise, the format is `TARGET`.
pub fn target(settings: &Settings) -> String {
    let terms = |key: &str| settings.0.get(key).map(|terms| terms.join(","));
    [terms("target"), terms("peer")].into_iter().flatten().collect::<Vec<_>>().join(" ↔ ")
}

/// Describes a fault's schedule.
pub fn when(schedule: &Schedule) -> String {
    let [length, every, duration] =
        [schedule.length, schedule.every, schedule.duration].map(duration::format);
    if schedule.every >= schedule.duration {
        length
    } else {
        format!("{length} every {every}, for {duration}")
    }
}

fn end(time: Timestamp) -> String {
    let now = Timestamp::now();
    match u64::try_from(time.as_second() - now.as_second()) {
        Ok(seconds) if time > now => format!("in {}", duration::format(Duration::from_secs(seconds))),
        _ => units::ago(now, Some(time)),
    }
}
