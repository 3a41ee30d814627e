//! Overrides a service's `stop_grace_period` with the value of `--timeout`.

use super::containers;
use crate::client::{Call, segment};
use crate::context::Context;
use crate::error::{Error, Result};
use serde_json::json;

/// Sets the stop timeout on each of a service's running containers. The timeout is stored on the containers
/// themselves, so every operation that later stops them uses the timeout.
pub async fn give(service: &str, seconds: Option<i64>, context: &Context) -> Result<()> {
    let Some(seconds) = seconds else { return Ok(()) };
    for container in containers::running(service, context).await? {
        let call = Call::post(format!("/containers/{}/update", segment(&container.id)));
        match container.node.client.execute(call.json(&json!({"GantryStopTimeout": seconds}))).await {
            // The container has already been removed.
            Err(error) if error.is_not_found() => {}
            // A node that is down must not keep the other containers from stopping.
            Err(error @ Error::Daemon { status: 500.., .. }) => {
                message!(
                    "WARNING: failed to set the stop timeout of container {:.12}: {}",
                    container.id,
                    error.sentence()
                );
            }
            given => given?,
        }
    }
    Ok(())
}
