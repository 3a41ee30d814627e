//! Jobs on three nodes, with `gantry job` and the stock client.

mod chaos;
mod failures;
mod records;
mod runs;
mod schedules;

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::CommandOutput;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::Suite;
use acceptance::wait;
use gantry_model::job::{AttemptState, Run};

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add(
        "jobs",
        || with_sample(Nodes::up(3)),
        &[schedules::CASES, runs::CASES, records::CASES, failures::CASES],
    );
    suite.add("jobs", || (), &[records::STANDALONE_CASES, chaos::CASES]);
}

/// Imports the sample image on every node, so that none depends on the first node's registry.
fn with_sample(nodes: Nodes) -> Nodes {
    (1..=nodes.all().len()).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

/// Splits a command line on whitespace, honoring single quotes.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    parts
        .flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
        .collect()
}

/// Runs `gantry job …` on the first node.
fn job(nodes: &Nodes, line: &str) -> CommandOutput {
    nodes.gantry(1, &words(&format!("job {line}")))
}

/// Runs `gantry job …` on the first node. Panics on failure.
fn ok(nodes: &Nodes, line: &str) -> String {
    nodes.cli(1).ok_args(&words(&format!("job {line}")))
}

fn create(nodes: &Nodes, name: &str, flags: &str, script: &str) {
    ok(nodes, &format!("create -d --no-resolve-image --name {name} {flags} {IMAGE} sh -c '{script}'"));
}

/// Waits until a job's runs, oldest first, satisfy `holds`.
fn runs(nodes: &Nodes, name: &str, what: &str, holds: impl Fn(&[Run]) -> bool) -> Vec<Run> {
    wait::until(what, WAIT_TIMEOUT * 2, || {
        let listed = nodes.docker(1).get(&format!("gantry/jobs/{name}/runs"))?;
        let mut runs: Vec<Run> = serde_json::from_value(listed.clone()).map_err(|e| e.to_string())?;
        runs.reverse();
        if holds(&runs) { Ok(runs) } else { Err(listed.to_string()) }
    })
}

/// Waits until the first runs of a job have these states.
fn begins(nodes: &Nodes, name: &str, states: &str) -> Vec<Run> {
    let text = |runs: &[Run]| runs.iter().map(|run| run.state.as_str()).collect::<Vec<_>>().join(" ");
    runs(nodes, name, &format!("the runs of {name} are: {states}"), |runs| text(runs).starts_with(states))
}

/// Waits until `count` attempts of a job's latest run are in `state`.
fn attempts(nodes: &Nodes, name: &str, count: usize, state: AttemptState) -> Run {
    let holds = |run: &Run| run.attempts().filter(|attempt| attempt.state == state).count() == count;
    let mut runs =
        runs(nodes, name, &format!("{count} attempts are {state}"), |runs| runs.last().is_some_and(holds));
    runs.swap_remove(runs.len() - 1)
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}
