//! Makes this node's networks match its assignment, in parallel to the tasks. So a task does not wait for
//! changes that only other tasks need.

use super::Agent;
use std::time::Duration;

/// Pause before a failed attempt is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Follows the worker until the agent stops. Changes that arrive during an attempt are applied together
/// afterwards.
pub async fn run(agent: Agent) {
    let mut followed = agent.shared.followed.subscribe();
    // The worker may have published an index before this task subscribed.
    followed.mark_changed();
    loop {
        tokio::select! {
            changed = followed.changed() => if changed.is_err() { return },
            () = agent.shared.stop.cancelled() => return,
        }
        loop {
            let index = *followed.borrow_and_update();
            match agent.shared.config.executor.follow_overlay().await {
                Ok(()) => {
                    agent.shared.networked.send_replace(index);
                    break;
                }
                Err(error) => {
                    tracing::error!(%error, "making the swarm's networks on this node failed; trying again");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(RETRY_DELAY) => {}
                () = agent.shared.stop.cancelled() => return,
            }
        }
    }
}
