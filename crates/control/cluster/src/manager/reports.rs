//! Commits agent reports in batches. While a batch is being committed, new reports are collected for the next
//! batch. The number of commits per second therefore depends on store latency and not on the number of nodes.

use crate::backend::ProposeError;
use crate::store::Store;
use gantry_planner::Change;
use tokio::sync::{mpsc, oneshot};

/// Number of changes at which a batch stops accepting reports.
const MAX_BATCH_CHANGES: usize = 2000;

/// A report's changes and the channel for its result.
type Report = (Vec<Change>, oneshot::Sender<Result<(), ProposeError>>);

/// Handle to the report writer. Each agent has at most one report in flight.
#[derive(Clone)]
pub struct Reports(mpsc::UnboundedSender<Report>);

impl Reports {
    /// Returns the handle and the writer future, which the caller must spawn.
    pub fn new(store: Store) -> (Self, impl Future<Output = ()>) {
        let (sender, waiting) = mpsc::unbounded_channel();
        (Self(sender), write_all(store, waiting))
    }

    /// Commits task statuses. The store never rejects status changes, so one report cannot fail the rest of
    /// its batch.
    pub async fn write(&self, statuses: Vec<Change>) -> Result<(), ProposeError> {
        let (answer, answered) = oneshot::channel();
        self.0.send((statuses, answer)).map_err(|_| ProposeError::NoLeader)?;
        answered.await.unwrap_or(Err(ProposeError::NoLeader))
    }
}

async fn write_all(store: Store, mut waiting: mpsc::UnboundedReceiver<Report>) {
    while let Some((mut changes, first)) = waiting.recv().await {
        let mut answers = vec![first];
        while changes.len() < MAX_BATCH_CHANGES
            && let Ok((more, answer)) = waiting.try_recv()
        {
            changes.extend(more);
            answers.push(answer);
        }
        let outcome = store.propose(changes).await.map(drop);
        for answer in answers {
            drop(answer.send(outcome.clone()));
        }
    }
}
