//! The alert for a channel that cannot deliver its messages.

use super::{Alert, Severity};
use gantry_planner::State;
use gantry_resources::channel::{Channel, FAILURE_RULE, is_scoped};

/// How long the attempts must have failed, in seconds.
const PENDING_SECS: u64 = 60;

pub fn evaluate(state: &State) -> impl Iterator<Item = Alert> {
    state.resources().all::<Channel>().filter_map(|channel| {
        let (name, labels) = (&channel.metadata.name, &channel.metadata.labels);
        let (since, last) = channel.status.failing_since.zip(channel.status.last_delivery.as_ref())?;
        let alert = Alert::new(FAILURE_RULE, Severity::Warning, name)
            .summary(format!(
                "Channel {name} cannot deliver its messages: {}.",
                last.error.trim_end_matches('.')
            ))
            .advice(format!("Fix the cause or the channel's settings, then run `gantry channel test {name}`"))
            .since(Some(since))
            .after(PENDING_SECS);
        Some(if is_scoped(labels) { alert.owned_by(labels) } else { alert })
    })
}
