//! Fault injection on three nodes (docs/guides/fault-injection.md). Each fault is measured from a neighboring
//! container or from inside the target.

mod cleanup;
mod packets;
mod policies;
mod processes;

use acceptance::cluster::{WAIT_TIMEOUT, up_with_image};
use acceptance::container::Container;
use acceptance::nodes::Nodes;
use acceptance::suite::Suite;
use acceptance::wait;
use gantry_model::fault::{FaultEvent, Report};

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let up = || {
        let nodes = up_with_image(3);
        (2..=3).for_each(|number| nodes.import_quick_to_stop(number));
        nodes
    };
    suite.add("game_day", up, &[packets::CASES, processes::CASES, policies::CASES, cleanup::CASES]);
}

/// Runs `gantry fault …` on the first node. Panics on failure.
fn fault(nodes: &Nodes, line: &str) -> String {
    nodes.cli(1).ok(&format!("fault {line}"))
}

fn report(nodes: &Nodes, node: usize, name: &str) -> Result<Report, String> {
    serde_json::from_value(nodes.docker(node).get(&format!("gantry/faults/{name}/report"))?)
        .map_err(|error| error.to_string())
}

/// Waits until `pick` matches the expected number of entries in a fault's record, and returns the picked
/// values.
fn noted(
    nodes: &Nodes,
    name: &str,
    count: usize,
    pick: impl Fn(&FaultEvent) -> Option<&String>,
) -> Vec<String> {
    wait::until(&format!("the record of {name} grows"), WAIT_TIMEOUT, || {
        let entries = report(nodes, 1, name)?.entries;
        let picked: Vec<String> = entries.iter().filter_map(|entry| pick(&entry.what).cloned()).collect();
        if picked.len() >= count { Ok(picked) } else { Err(format!("{entries:?}")) }
    })
}

fn victim(what: &FaultEvent) -> Option<&String> {
    if let FaultEvent::Began { victim, .. } = what { Some(victim) } else { None }
}

fn why_ended(what: &FaultEvent) -> Option<&String> {
    if let FaultEvent::Ended { detail, .. } = what { Some(detail) } else { None }
}

fn why_not(what: &FaultEvent) -> Option<&String> {
    if let FaultEvent::HeldBack { detail, .. } | FaultEvent::Failed { detail, .. } = what {
        Some(detail)
    } else {
        None
    }
}

/// Creates a five-minute fault and waits until it affects `count` targets.
fn inject(nodes: &Nodes, name: &str, count: usize, flags: &str) -> Vec<String> {
    fault(nodes, &format!("create {name} --detach --for 5m {flags}"));
    noted(nodes, name, count, victim)
}

/// Runs `measure` while a fault is injected into the container `victim`.
fn during<T>(nodes: &Nodes, flags: &str, measure: impl FnOnce() -> T) -> T {
    inject(nodes, "one", 1, &format!("--target container=victim {flags}"));
    let measured = measure();
    fault(nodes, "rm one");
    measured
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}
