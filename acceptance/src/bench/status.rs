//! Measures `gantry status` and `gantry service ls` with 1,000 services on three nodes. Half of the services
//! are unschedulable and raise an alert; the rest have no replicas.

use super::{api, median_ms, table, timed};
use crate::nodes::{IMAGE, Nodes};
use crate::wait;
use serde_json::json;
use std::time::Duration;

const SERVICES: usize = 1000;
const ROUNDS: usize = 50;

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = Nodes::up(3);
    for number in 0..SERVICES {
        let template = json!({"ContainerSpec": {"Image": IMAGE}, "Placement": {"Constraints": ["node.labels.gpu==yes"]}});
        let mode = json!({"Replicated": {"Replicas": number % 2}});
        let service = json!({"Name": format!("s{number}"), "TaskTemplate": template, "Mode": mode});
        api::call(nodes.docker(1).socket(), "POST", "/services/create", &service)?;
    }
    let gantry = nodes.cli(1);
    wait::until("all alerts fire", Duration::from_secs(120), || {
        let count = gantry.ok("alert ls -q").matches("TasksMissing/").count();
        wait::that(count == SERVICES / 2, format!("{count} do"))
    });
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (side, (line, code)) in [("status", 2), ("service ls", 0)].into_iter().enumerate() {
            times[side].push(timed(|| {
                let output = gantry.try_run(line.split(' '));
                wait::that(
                    output.code == code,
                    format!("gantry {line}: exit code {}: {}", output.code, output.err),
                )
            })?);
        }
    }
    let [status, list] = times.map(|mut times| median_ms(&mut times));
    let row = vec![format!("{status:.1}"), format!("{list:.1}"), format!("{:.2}", status / list)];
    table(&["gantry status, ms", "gantry service ls, ms", "ratio (goal: 1)"], &[row]);
    Ok(())
}
