//! Compares `docker ps` on a scoped socket and on the main socket, in a cluster with 1,000 users and 10,000
//! grants.

use super::{api, median_ms, table, timed};
use crate::nodes::{IMAGE, Nodes};
use serde_json::{Value, json};
use std::path::Path;

const ROUNDS: usize = 200;
const CONTAINERS: usize = 100;

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = Nodes::up(1);
    nodes.import_quick_to_stop(1);
    let own = nodes.docker(1);
    nodes.cli(1).ok("user create admin --grant administrator");
    // Every change reloads all rules, so add the grants last.
    for user in 0..1000 {
        let count = if user < 990 { 0 } else { 1000 };
        let grants: Vec<String> = (0..count).map(|one| format!("deployer,label=team={user}-{one}")).collect();
        own.call("POST", "gantry/users", &json!({"Name": format!("user{user}"), "Grants": grants}))?;
    }
    nodes.cli(1).ok("team create a");
    (0..CONTAINERS).for_each(|_| drop(own.ok(&format!("create --label gantry.team=a {IMAGE}"))));
    let scoped = own.at(Path::new(&nodes.cli(1).ok("socket create --only read,team=a")));
    let mut times = [(); 4].map(|()| Vec::new());
    for _ in 0..ROUNDS {
        for (side, docker) in [own, &scoped].into_iter().enumerate() {
            times[side].push(timed(|| {
                crate::wait::that(docker.ok("ps -a").lines().count() > CONTAINERS, "some are missing")
            })?);
            times[2 + side]
                .push(timed(|| api::call(docker.socket(), "GET", "/containers/json?all=1", &Value::Null))?);
        }
    }
    let [ps, ps_scoped, list, list_scoped] = times.map(|mut times| median_ms(&mut times));
    let row = |what: &str, own: f64, scoped: f64| {
        vec![what.to_owned(), format!("{own:.2}"), format!("{scoped:.2}"), format!("{:.2}", scoped / own)]
    };
    let rows =
        [row("docker ps, ms (goal: 1.1)", ps, ps_scoped), row("the request alone, ms", list, list_scoped)];
    table(&["100 containers", "own socket", "scoped socket", "ratio"], &rows);
    Ok(())
}
