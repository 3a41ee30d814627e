//! Commits what nodes report in batches: their tasks' statuses, and their own arrival and volumes. The number
//! of commits per second therefore does not depend on the number of nodes.

use crate::backend::ProposeError;
use crate::throttle::Throttle;
use futures_util::future::BoxFuture;
use gantry_planner::{Change, Object};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// The [`weight`] at which a batch stops accepting reports.
const MAX_BATCH_WEIGHT: usize = 2000;
/// The time between two batches under sustained load. A commit costs each manager about a millisecond of CPU
/// time, however little it has.
const INTERVAL: Duration = Duration::from_millis(20);
/// How many batches may follow each other without a pause, so that a quiet cluster gets no delay.
const BURST: u32 = 25;

/// A report's changes and the channel for its result. The result is `None` if a batch with other reports was
/// refused.
type Report = (Arc<[Change]>, oneshot::Sender<Option<Result<(), ProposeError>>>);

/// Commits one batch.
type Propose = Arc<dyn Fn(Vec<Change>) -> BoxFuture<'static, Result<(), ProposeError>> + Send + Sync>;

/// Handle to the report writer. Each agent has at most one report of each kind in flight.
#[derive(Clone)]
pub struct Reports {
    propose: Propose,
    sender: mpsc::UnboundedSender<Report>,
}

impl Reports {
    /// Returns the handle and the writer future, which the caller must spawn.
    pub fn new(propose: Propose) -> (Self, impl Future<Output = ()>) {
        let (sender, waiting) = mpsc::unbounded_channel();
        (Self { propose: Arc::clone(&propose), sender }, write_all(propose, waiting))
    }

    /// Commits a report. It is refused only because of its own changes.
    pub async fn write(&self, changes: Vec<Change>) -> Result<(), ProposeError> {
        let (changes, (answer, answered)) = (Arc::<[Change]>::from(changes), oneshot::channel());
        self.sender.send((Arc::clone(&changes), answer)).map_err(|_| ProposeError::NoLeader)?;
        match answered.await.map_err(|_| ProposeError::NoLeader)? {
            Some(outcome) => outcome,
            None => (self.propose)(changes.to_vec()).await,
        }
    }
}

/// Estimates the size of a change, as a multiple of that of a task's status.
fn weight(change: &Change) -> usize {
    match change {
        Change::Put { object: Object::Node(node), .. } => 10 + node.volumes.as_ref().map_or(0, |it| it.len()),
        _ => 1,
    }
}

async fn write_all(propose: Propose, mut waiting: mpsc::UnboundedReceiver<Report>) {
    let mut throttle = Throttle::new(INTERVAL * BURST, Instant::now());
    while let Some(first) = waiting.recv().await {
        let pause = throttle.delay(Instant::now(), INTERVAL);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let (mut changes, mut answers, mut total, mut next) = (Vec::new(), Vec::new(), 0, Some(first));
        while let Some((more, answer)) = next {
            total += more.iter().map(weight).sum::<usize>();
            changes.extend_from_slice(&more);
            answers.push(answer);
            next = if total < MAX_BATCH_WEIGHT { waiting.try_recv().ok() } else { None };
        }
        let outcome = Some(propose(changes).await)
            .filter(|it| answers.len() == 1 || !matches!(it, Err(ProposeError::Refused(_))));
        for answer in answers {
            drop(answer.send(outcome.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use gantry_model::id::NodeId;
    use gantry_model::node::Node;
    use gantry_planner::State;
    use parking_lot::Mutex;

    fn start() -> (Reports, Arc<Mutex<State>>) {
        let state = Arc::<Mutex<State>>::default();
        let store = Arc::clone(&state);
        let (reports, writer) = Reports::new(Arc::new(move |changes| {
            let mut state = store.lock();
            let index = state.index() + 1;
            let outcome = state.apply(index, jiff::Timestamp::UNIX_EPOCH, &changes);
            Box::pin(std::future::ready(outcome.map_err(ProposeError::Refused)))
        }));
        tokio::spawn(writer);
        (reports, state)
    }

    fn arrival(number: u32) -> Vec<Change> {
        let id = NodeId::parse(&format!("n{number}")).unwrap();
        vec![Change::create(Object::Node(Box::new(Node { id, ..Node::default() })))]
    }

    #[tokio::test]
    async fn reports_share_a_batch_but_not_a_refusal() {
        let (reports, state) = start();
        assert!(join_all((0..100).map(|it| reports.write(arrival(it)))).await.iter().all(Result::is_ok));
        assert_eq!(state.lock().index(), 1);
        let outcomes = join_all([100, 7, 101].map(|it| reports.write(arrival(it)))).await;
        assert!(matches!(outcomes[..], [Ok(()), Err(ProposeError::Refused(_)), Ok(())]), "{outcomes:?}");
        assert_eq!(state.lock().nodes().len(), 102);
    }

    #[tokio::test]
    async fn batches_are_paced_after_a_burst() {
        let ((reports, _), begun) = (start(), Instant::now());
        for number in 0..BURST + 5 {
            reports.write(arrival(number)).await.unwrap();
        }
        assert!(begun.elapsed() >= INTERVAL * 5);
    }
}
