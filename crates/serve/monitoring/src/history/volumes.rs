//! Measures the size of volumes mounted by running containers. This requires visiting every file, so it is
//! scheduled separately from other sampling.

use super::SAMPLE_INTERVAL;
use crate::Monitor;
use gantry_model::container::ContainerStatus;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Limits the share of wall-clock time spent on volume scans. A value of 200 means that scans take at most
/// 1/200 of the time. For example, a scan that takes three seconds runs every ten minutes.
const DUTY_CYCLE_DIVISOR: u32 = 200;

/// Measures volume sizes until `stop` is canceled. Newly mounted volumes are measured without waiting for the
/// next full scan.
pub async fn measure_volumes(monitor: Arc<Monitor>, stop: CancellationToken) {
    let known = || monitor.history.volumes.lock();
    let mut due = Instant::now();
    while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
        let mut names = in_use(&monitor);
        known().retain(|name, _| names.contains(name));
        let begun = Instant::now();
        if begun < due {
            names.retain(|name| !known().contains_key(name));
        }
        let Some(sizes) = stop.run_until_cancelled(sizes(&monitor, names)).await else { return };
        known().extend(sizes);
        due = due.max(begun) + begun.elapsed() * DUTY_CYCLE_DIVISOR;
    }
}

fn in_use(monitor: &Monitor) -> BTreeSet<String> {
    let all = monitor.engine.containers.each();
    let mounts =
        all.filter(|view| view.state.status == ContainerStatus::Running).flat_map(|view| view.mounts);
    mounts.filter(|mount| mount.r#type == "volume").map(|mount| mount.name).collect()
}

async fn sizes(monitor: &Monitor, names: BTreeSet<String>) -> HashMap<String, u64> {
    let mut sizes = HashMap::new();
    for name in names {
        if let Some(size) = monitor.engine.volumes.plain_size(&name).await {
            sizes.insert(name, size);
        }
    }
    sizes
}
