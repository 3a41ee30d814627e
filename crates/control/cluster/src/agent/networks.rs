//! Reconciles this node's networks with its assignment. Reconciliation runs concurrently with task startup,
//! so a task never waits for network changes that it does not need.

use super::Agent;
use std::time::Duration;

/// Delay before retrying a failed reconciliation.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Reconciles this node's networks each time the worker applies an assignment, until the agent stops.
/// Assignments that arrive during a pass are handled together in the next pass.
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
                    tracing::error!(%error, "failed to set up swarm networks on this node; retrying");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(RETRY_DELAY) => {}
                () = agent.shared.stop.cancelled() => return,
            }
        }
    }
}
