//! Expires the snapshots that `gantry up --snapshot` has taken. The managers limit their number.

use crate::{Collector, GcError, GcSettings, measure_settled, min_free_bytes, watermarks};
use gantry_engine::{Event, Filters, VolumeView};
use gantry_model::task_volume::{SNAPSHOT_LABEL, SNAPSHOT_SOURCE_LABEL, snapshot_id};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// Deletes the snapshots that are too old or useless, and then the oldest ones while space is short.
pub(crate) async fn expire(gc: &Collector, settings: &GcSettings) -> Result<(), GcError> {
    let store = &gc.node.engine.volumes;
    // A rollback needs all volumes of a snapshot, so they go together.
    let mut snapshots: BTreeMap<String, Vec<VolumeView>> = BTreeMap::new();
    for volume in store.list(&Filters::from([("label".to_owned(), vec![SNAPSHOT_LABEL.to_owned()])]))? {
        if let Some(id) = snapshot_id(&volume.name) {
            snapshots.entry(id.to_owned()).or_default().push(volume);
        }
    }
    let has_no_source = |volume: &VolumeView| {
        volume
            .labels
            .get(SNAPSHOT_SOURCE_LABEL)
            .is_some_and(|it| !it.starts_with('/') && store.get(it).is_err())
    };
    for (id, volumes) in snapshots {
        let age = Duration::try_from(Timestamp::now().duration_since(volumes[0].created)).unwrap_or_default();
        let disk = measure_settled(gc).await?;
        // The deployment that a new snapshot protects may still be running.
        let is_short = disk.free < min_free_bytes(disk, settings)
            || age >= settings.min_age && watermarks(gc).missing(disk, settings) > 0;
        let reason = match () {
            () if settings.snapshot_age.is_some_and(|limit| age >= limit) => "it has expired",
            () if volumes.iter().any(has_no_source) => "one of its volumes was moved or removed",
            () if is_short => "disk space is short",
            () => continue,
        };
        for volume in &volumes {
            // A container may have mounted it.
            if store.remove(&volume.name, false).await.is_ok() {
                let application = volume.labels.get(SNAPSHOT_LABEL).map_or("", String::as_str);
                let message = format!("deleted snapshot {id} of application {application}, because {reason}");
                tracing::info!(volume = volume.name, "{message}");
                gc.node
                    .engine
                    .publish(Event::local("volume", "expire", &volume.name).with("message", message));
            }
        }
    }
    Ok(())
}
