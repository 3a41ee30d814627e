//! Measures starting a container with a plugin volume. Both engines use the example plugin from
//! docs/guides/plugins.md.

use super::docker_comparison::Pair;
use super::{api, median_ms, timed};
use crate::children::ChildGuard;
use crate::{plugin, wait};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROUNDS: usize = 30;
/// The only directory in which Docker discovers plugin sockets.
const DIR: &str = "/run/docker/plugins";

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let (pair, name) = (Pair::start()?, format!("gantry-bench-{}", std::process::id()));
    let (socket, store) = (Path::new(DIR).join(format!("{name}.sock")), tempfile::tempdir());
    let store = store.map_err(|e| format!("make a folder: {e}"))?;
    let mut command = Command::new("/usr/bin/python3");
    command.arg("-B").arg(plugin::examples().join("volume.py")).arg(&socket).arg(store.path());
    let _plugin = ChildGuard(vec![command.spawn().map_err(|e| format!("start the plug-in: {e}"))?]);
    wait::until("the plug-in listens", Duration::from_secs(20), || wait::that(socket.exists(), "no socket"));
    let measured = measure(&pair, &name);
    std::fs::remove_file(&socket).map_err(|e| format!("remove {}: {e}", socket.display()))?;
    pair.print(&[("create and start over the API, ms", measured?)], "0.2 at most");
    Ok(())
}

fn measure(pair: &Pair, driver: &str) -> Result<[f64; 2], String> {
    let host = json!({ "Binds": ["data:/data"], "VolumeDriver": driver });
    let config = json!({ "Image": "bench:1", "Cmd": ["/bin/sleep", "3600"], "HostConfig": host });
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (side, times) in pair.sides.iter().zip(&mut times) {
            let ask = |method, path, body| api::call(side.socket(), method, path, body);
            times.push(timed(|| {
                ask("POST", "/containers/create?name=user", &config)?;
                ask("POST", "/containers/user/start", &Value::Null)
            })?);
            ask("DELETE", "/containers/user?force=1", &Value::Null)?;
        }
    }
    Ok(times.map(|mut times| median_ms(&mut times)))
}
