//! Reports the signature policy to operators: whether it is enabled, whether it is readable, and which pulls
//! it rejected.

use crate::settings::RegistryAccess;
use gantry_engine::{Engine, Event};
use gantry_images::signature::{Policy, Refusal};
use gantry_model::error::chain;
use tokio::sync::mpsc;

/// Spawns a task that logs each rejected pull and publishes an event for the rejection. Returns the sender
/// for reporting rejections. The task exits when all clones of the sender are dropped.
pub fn report_refusals(engine: Engine) -> mpsc::Sender<Refusal> {
    let (sender, mut refusals) = mpsc::channel(16);
    gantry_task::spawn(async move {
        while let Some(Refusal { image, reason }) = refusals.recv().await {
            tracing::warn!(image, reason, "the signature policy rejected a pull");
            engine
                .publish(Event::local("image", "refuse", &image).with("name", &image).with("reason", reason));
        }
    });
    sender
}

/// Returns the signature policy's entry for the `SecurityOptions` list in `GET /info`.
///
/// The policy path is reported in the `profile` field, the only field that clients display. Commas in the
/// path are escaped because clients split the entry at commas.
pub fn option(reach: &RegistryAccess) -> Option<String> {
    let path = reach.signature_policy.as_ref()?.to_string_lossy().replace(',', "%2C");
    Some(format!("name=signatures,profile={path}"))
}

/// Returns a warning if the policy is unreadable, which blocks all pulls.
pub fn warning(reach: &RegistryAccess) -> Option<String> {
    let error = Policy::read(reach.signature_policy.as_ref()?).err()?;
    Some(format!("No image can be pulled: {}", chain(&error)))
}
