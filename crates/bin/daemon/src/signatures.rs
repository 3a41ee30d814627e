//! What an operator sees of the signature policy: that it is in force, that it can't be read, and what it has refused.

use crate::settings::RegistryAccess;
use gantry_engine::{Engine, Event};
use gantry_images::signature::{Policy, Refusal};
use gantry_model::error::chain;
use tokio::sync::mpsc;

/// Turns refusals into events and lines of the log, as long as somebody can send any.
pub fn report_refusals(engine: Engine) -> mpsc::Sender<Refusal> {
    let (sender, mut refusals) = mpsc::channel(16);
    gantry_task::spawn(async move {
        while let Some(Refusal { image, reason }) = refusals.recv().await {
            tracing::warn!(image, reason, "the signature policy has stopped a pull");
            engine
                .publish(Event::local("image", "refuse", &image).with("name", &image).with("reason", reason));
        }
    });
    sender
}

/// The policy among the security options of `/info`. Clients split them at commas, and show only a `profile`.
pub fn option(reach: &RegistryAccess) -> Option<String> {
    let path = reach.signature_policy.as_ref()?.to_string_lossy().replace(',', "%2C");
    Some(format!("name=signatures,profile={path}"))
}

/// Why nothing can be pulled.
pub fn warning(reach: &RegistryAccess) -> Option<String> {
    let error = Policy::read(reach.signature_policy.as_ref()?).err()?;
    Some(format!("No image can be pulled: {}", chain(&error)))
}
