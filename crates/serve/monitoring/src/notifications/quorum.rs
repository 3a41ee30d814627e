//! Reports the loss of quorum, while there is no leader to do that.

use super::{deliver, secret};
use crate::Monitor;
use gantry_cluster::controller::Tasks;
use gantry_model::id::ResourceId;
use gantry_planner::history::AlertReport;
use gantry_planner::notification::Message;
use gantry_resources::channel::Channel;
use std::sync::Arc;
use std::time::Duration;

const RULE: &str = "NoLeader";
/// The time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// How many evaluations tell the new leader about the loss, in case one report does not arrive.
const REPORTS: u32 = 2;

/// The latest loss of quorum that this manager has seen.
#[derive(Default)]
pub struct QuorumLoss {
    /// The alert, and how often the new leader is still told about it.
    alert: Option<(AlertReport, u32)>,
    sending: Tasks<ResourceId>,
}

impl QuorumLoss {
    /// Takes the alerts of an evaluation. When `NoLeader` begins to fire, sends it to the channels that this
    /// manager knows. When it has ended, returns it for the new leader, which records and resolves it.
    pub fn observe(&mut self, monitor: &Arc<Monitor>, reports: &[AlertReport]) -> Option<AlertReport> {
        if let Some(report) = reports.iter().find(|it| it.event.rule == RULE && it.pending_seconds == 0) {
            if self.alert.as_ref().is_none_or(|(known, _)| known.event.time != report.event.time) {
                self.alert = Some((AlertReport { is_sent: true, ..report.clone() }, REPORTS));
                self.send(monitor, report);
            }
            return None;
        }
        let (report, left) = self.alert.take_if(|_| monitor.cluster.has_leader())?;
        self.sending = Tasks::default();
        self.alert = (left > 1).then(|| (report.clone(), left - 1));
        Some(report)
    }

    fn send(&mut self, monitor: &Arc<Monitor>, AlertReport { event, .. }: &AlertReport) {
        self.sending = Tasks::default();
        let Some(state) = monitor.cluster.known_state().filter(|state| !state.is_recovering()) else {
            return;
        };
        let silences = gantry_planner::silence::all(&state);
        if silences.values().any(|it| it.matches(RULE, &event.about) && !it.is_expired(monitor.cluster.now()))
        {
            return;
        }
        for channel in state.resources().all::<Channel>().filter(|it| it.spec.selects(it.metadata, event)) {
            let (monitor, state, message) =
                (Arc::clone(monitor), Arc::clone(&state), Message::new(channel, vec![event.clone()]));
            self.sending.spawn(channel.metadata.id.clone(), async move {
                loop {
                    let error = deliver(&monitor, &message, secret(&state, &message.channel)).await.error;
                    if error.is_empty() {
                        return;
                    }
                    tracing::warn!(
                        channel = message.metadata.name,
                        error,
                        "failed to report the loss of quorum"
                    );
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            });
        }
    }
}
