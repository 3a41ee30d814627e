//! Emits events when devices are added or removed. Changes are detected by polling. A device depends on both
//! its spec file and its device nodes, so watching only one of the two would miss changes.

use super::Devices;
use crate::claims::Device;
use crate::context::{Context, blocking};
use crate::events::Event;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

fn scan(context: &Context) -> Vec<Device> {
    Devices::read(&context.config.device_dirs).present().collect()
}

/// Spawns a task that publishes device changes until the engine closes.
pub(crate) fn begin(context: Arc<Context>) {
    let mut known = scan(&context);
    gantry_task::spawn(async move {
        while context.closing.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            let own = Arc::clone(&context);
            let Ok(now) = blocking("scanning for devices", move || Ok(scan(&own))).await else { return };
            known.iter().filter(|old| !now.contains(old)).for_each(|old| report_loss(&context, old));
            for new in now.iter().filter(|new| !known.contains(new)) {
                context.publish(Event::local("device", "add", &new.name).with("name", &new.name));
            }
            known = now;
        }
    });
}

fn report_loss(context: &Context, device: &Device) {
    let mut claims = context.claims.all();
    claims.retain(|claim| claim.shared.iter().chain(&claim.reserved).any(|held| held.overlaps(device)));
    let containers = claims.into_iter().map(|claim| claim.holder).collect::<Vec<_>>().join(",");
    tracing::warn!(device = device.name, containers, "device disappeared");
    let event = Event::local("device", "remove", &device.name).with("name", &device.name);
    context.publish(event.with("containers", containers));
}
