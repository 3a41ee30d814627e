//! The time that containers have to end when they are told to, before they are killed: `--timeout` in place of the file's
//! `stop_grace_period`.

use super::containers;
use crate::client::{Call, segment};
use crate::context::Context;
use crate::error::{Error, Result};
use serde_json::json;

/// Gives the running containers of a service another time. Whoever ends them keeps to it.
pub async fn give(service: &str, seconds: Option<i64>, context: &Context) -> Result<()> {
    let Some(seconds) = seconds else { return Ok(()) };
    for container in containers::running(service, context).await? {
        let call = Call::post(format!("/containers/{}/update", segment(&container.id)));
        match container.node.client.execute(call.json(&json!({"GantryStopTimeout": seconds}))).await {
            // It has ended meanwhile.
            Err(error) if error.is_not_found() => {}
            // A node that is down must not keep the other containers from stopping.
            Err(error @ Error::Daemon { status: 500.., .. }) => {
                eprintln!(
                    "WARNING: container {:.12} keeps its own stop timeout: {}",
                    container.id,
                    error.sentence()
                );
            }
            given => given?,
        }
    }
    Ok(())
}
