//! Writes the agents' reports. Those that come while a batch is on its way go into the next one together. So the number of
//! batches depends on the speed of the store, and not on the number of nodes.

use crate::backend::ProposeError;
use crate::store::Store;
use gantry_planner::Change;
use tokio::sync::{mpsc, oneshot};

/// A batch takes no more reports once it has so many changes.
const MAX_BATCH_CHANGES: usize = 2000;

/// The changes of one report, and who waits for them.
type Report = (Vec<Change>, oneshot::Sender<Result<(), ProposeError>>);

/// The way to the writer. Each agent has one report on its way at a time.
#[derive(Clone)]
pub struct Reports(mpsc::UnboundedSender<Report>);

impl Reports {
    /// Also returns the writer, which has to be run.
    pub fn new(store: Store) -> (Self, impl Future<Output = ()>) {
        let (sender, waiting) = mpsc::unbounded_channel();
        (Self(sender), write_all(store, waiting))
    }

    /// Writes the statuses of tasks. The store never refuses those, so no report can spoil the others of its batch.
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
