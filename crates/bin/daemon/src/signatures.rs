//! Reports the signature policy to operators: whether it is enabled, whether it is readable, and which pulls
//! it rejected.

use crate::settings::RegistryAccess;
use gantry_engine::{Engine, Event};
use gantry_images::signature::{Policy, Refusal};
use gantry_model::error::chain;
use tokio::sync::mpsc;

/// Spawns a task that logs rejected pulls and publishes them as events until all senders are dropped.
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

/// Returns the policy's entry in the `/info` security options. Clients split entries at commas and display
/// only the `profile` field.
pub fn option(reach: &RegistryAccess) -> Option<String> {
    let path = reach.signature_policy.as_ref()?.to_string_lossy().replace(',', "%2C");
    Some(format!("name=signatures,profile={path}"))
}

/// Returns a warning if the policy is unreadable, which blocks all pulls.
pub fn warning(reach: &RegistryAccess) -> Option<String> {
    let error = Policy::read(reach.signature_policy.as_ref()?).err()?;
    Some(format!("No image can be pulled: {}", chain(&error)))
}
