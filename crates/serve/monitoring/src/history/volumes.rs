//! Measures the volumes of running containers. This walks every file, so it runs on its own schedule.

use super::SAMPLE_INTERVAL;
use crate::Monitor;
use gantry_model::container::ContainerStatus;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Limits measuring to 1/N of wall-clock time. For example, a three-second scan runs every ten minutes.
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
