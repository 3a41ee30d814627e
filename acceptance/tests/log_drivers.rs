//! Tests of log drivers against real receivers, including receiver and daemon outages.

mod faults;
mod formats;
mod plugins;
mod receivers;

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::Suite;
use acceptance::wait;
use jiff::Timestamp;
use serde_json::Value;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let node = || {
        let nodes = Nodes::up(1);
        nodes.import_quick_to_stop(1);
        receivers::make_certificates(&nodes);
        nodes
    };
    suite.add("log_drivers", node, &[formats::CASES, faults::CASES, plugins::CASES]);
}

/// Runs a script in a container. `log` is the driver name followed by space-separated options.
fn run(nodes: &Nodes, flags: &str, log: &str, script: &str) -> String {
    let line = format!("run --network none {flags} {} {IMAGE} sh -c", log_flags(log));
    nodes.docker(1).ok_args(&line.split_whitespace().chain([script]).collect::<Vec<_>>())
}

fn log_flags(log: &str) -> String {
    format!("--log-driver {}", log.split_whitespace().collect::<Vec<_>>().join(" --log-opt "))
}

fn is_now(seconds: f64) -> bool {
    (Timestamp::now().as_second() as f64 - seconds).abs() < 60.0
}

/// Waits for an event of a container, and returns its attributes.
fn await_event(nodes: &Nodes, container: &str, action: &str) -> Value {
    wait::until(&format!("the event {action} of {container}"), WAIT_TIMEOUT, || {
        let filters = format!("--filter container={container} --filter event={action}");
        let line = format!("events --since 1 --until 0s {filters} --format json");
        let found = nodes.docker(1).ok(&line);
        let last = found.lines().last().and_then(|line| serde_json::from_str::<Value>(line).ok());
        last.map(|event| event["Actor"]["Attributes"].clone()).ok_or_else(|| "there is none".to_owned())
    })
}

/// Waits until the log queues of all stopped containers have drained.
fn await_no_queue(nodes: &Nodes) {
    let dir = nodes.playground().nodes[0].data.join("log-queues");
    wait::until("all queues are gone", WAIT_TIMEOUT, || {
        let count = std::fs::read_dir(&dir).expect("the queues").count();
        wait::that(count == 0, format!("there are {count}"))
    });
}
