//! Tracks the observed status of local tasks and which statuses the leader has yet to acknowledge.

use gantry_model::id::TaskId;
use gantry_model::task::{Task, TaskState, TaskStatus, TaskVolume};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Delay before reporting a task state that precedes `Ready`. If the task advances within this time, the
/// early state is never reported.
///
/// The managers do not act on these early states, and each report adds an entry to the replicated log.
const TRANSIENT_STATE_DELAY: Duration = Duration::from_millis(100);

/// Status reports for all tasks on this node.
pub struct Reports {
    inner: Mutex<Inner>,
    unsent: Notify,
    changes: watch::Sender<u64>,
    /// Tasks whose volumes have been recorded by the leader.
    recorded: watch::Sender<BTreeSet<TaskId>>,
}

struct Inner {
    known: BTreeMap<TaskId, TaskStatus>,
    unsent: BTreeSet<TaskId>,
}

impl Reports {
    /// Creates a tracker seeded with the statuses persisted before a restart.
    pub fn new(known: BTreeMap<TaskId, TaskStatus>) -> Self {
        Self {
            inner: Mutex::new(Inner { known, unsent: BTreeSet::new() }),
            unsent: Notify::new(),
            changes: watch::Sender::new(0),
            recorded: watch::Sender::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Returns the last observed status of a task.
    pub fn get(&self, task: &TaskId) -> Option<TaskStatus> {
        self.lock().known.get(task).cloned()
    }

    /// Records a task's status. If the new state precedes the recorded state, ignores the status. If the two
    /// states are equal, keeps the recorded timestamp.
    pub fn put(&self, task: &TaskId, mut status: TaskStatus) {
        {
            let mut inner = self.lock();
            if let Some(known) = inner.known.get(task) {
                if known.state > status.state {
                    return;
                }
                if known.state == status.state {
                    status.timestamp = known.timestamp;
                }
            }
            inner.known.insert(task.clone(), status);
            inner.unsent.insert(task.clone());
        }
        self.unsent.notify_one();
        self.changes.send_modify(|count| *count += 1);
    }

    /// Drops the status of a task that was removed from the cluster.
    pub fn forget(&self, task: &TaskId) {
        {
            let mut inner = self.lock();
            inner.known.remove(task);
            inner.unsent.remove(task);
        }
        self.recorded.send_if_modified(|tasks| tasks.remove(task));
        self.changes.send_modify(|count| *count += 1);
    }

    /// Drops the status of every task not in `tasks`.
    pub fn retain(&self, tasks: &BTreeSet<TaskId>) {
        let mut inner = self.lock();
        inner.known.retain(|task, _| tasks.contains(task));
        inner.unsent.retain(|task| tasks.contains(task));
    }

    /// Returns a copy of all statuses for persistence.
    pub fn all(&self) -> BTreeMap<TaskId, TaskStatus> {
        self.lock().known.clone()
    }

    /// Marks all task statuses to be sent again. After a leader change, the new leader may be missing
    /// statuses that were sent earlier.
    pub fn resend(&self) {
        {
            let mut inner = self.lock();
            inner.unsent = inner.known.keys().cloned().collect();
        }
        self.unsent.notify_one();
    }

    /// Waits until there are unsent reports, then drains and returns them.
    pub async fn take(&self) -> Vec<(TaskId, TaskStatus)> {
        loop {
            self.until_unsent(TaskState::New).await;
            let _lasts =
                tokio::time::timeout(TRANSIENT_STATE_DELAY, self.until_unsent(TaskState::Ready)).await;
            let mut inner = self.lock();
            let unsent = std::mem::take(&mut inner.unsent).into_iter();
            let taken: Vec<_> = unsent
                .filter_map(|task| inner.known.get(&task).cloned().map(|status| (task, status)))
                .collect();
            if !taken.is_empty() {
                return taken;
            }
        }
    }

    /// Waits for an unsent report in `state` or a later state.
    async fn until_unsent(&self, state: TaskState) {
        let is_there = || {
            let inner = self.lock();
            inner.unsent.iter().filter_map(|task| inner.known.get(task)).any(|status| status.state >= state)
        };
        while !is_there() {
            self.unsent.notified().await;
        }
    }

    /// Records that the leader has committed these reports.
    pub fn confirm(&self, reports: &[(TaskId, TaskStatus)]) {
        let inner = self.lock();
        for (task, status) in reports {
            if !status.volumes().is_empty() && inner.known.contains_key(task) {
                self.recorded.send_if_modified(|tasks| tasks.insert(task.clone()));
            }
        }
    }

    /// Waits until the managers have stored the name and ID of every volume that the task reported.
    pub async fn volumes_recorded(&self, task: &Task) {
        let is_known =
            |own: &TaskVolume| task.volumes.iter().any(|it| it.name == own.name && it.id == own.id);
        if self.get(&task.id).is_some_and(|status| !status.volumes().iter().all(is_known)) {
            // Cannot fail: `self` holds the sender.
            drop(self.recorded.subscribe().wait_for(|tasks| tasks.contains(&task.id)).await);
        }
    }

    /// Requeues reports that could not be sent.
    pub fn give_back(&self, reports: Vec<(TaskId, TaskStatus)>) {
        self.lock().unsent.extend(reports.into_iter().map(|(task, _)| task));
    }

    /// Subscribes to a counter that increments on every change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(state: TaskState) -> TaskStatus {
        TaskStatus { state, ..TaskStatus::default() }
    }

    #[test]
    fn a_state_that_is_observed_again_is_as_old_as_it_was() {
        let reports = Reports::new(BTreeMap::new());
        let task = TaskId::from_random([1; 17]);
        let at = |second, state| {
            let time = jiff::Timestamp::from_second(second).expect("a time");
            TaskStatus { timestamp: Some(time.into()), ..status(state) }
        };
        reports.put(&task, at(1, TaskState::Running));
        reports.put(&task, at(2, TaskState::Running));
        assert_eq!(reports.get(&task), Some(at(1, TaskState::Running)));
        reports.put(&task, at(3, TaskState::Failed));
        assert_eq!(reports.get(&task), Some(at(3, TaskState::Failed)));
    }

    #[tokio::test]
    async fn a_preparation_is_told_only_if_it_lasts() {
        use futures_util::FutureExt as _;
        let (reports, task) = (Reports::new(BTreeMap::new()), TaskId::from_random([1; 17]));
        reports.put(&task, status(TaskState::Preparing));
        assert_eq!(reports.take().now_or_never(), None);
        assert_eq!(reports.take().await, [(task.clone(), status(TaskState::Preparing))]);
        reports.put(&task, status(TaskState::Ready));
        assert_eq!(reports.take().now_or_never(), Some(vec![(task, status(TaskState::Ready))]));
    }

    #[tokio::test]
    async fn a_report_never_goes_backwards_and_an_unsent_one_is_kept() {
        let reports = Reports::new(BTreeMap::new());
        let task = TaskId::from_random([1; 17]);
        reports.put(&task, status(TaskState::Running));
        reports.put(&task, status(TaskState::Starting));
        let taken = reports.take().await;
        assert_eq!(taken, vec![(task.clone(), status(TaskState::Running))]);
        reports.put(&task, status(TaskState::Failed));
        reports.give_back(taken);
        assert_eq!(reports.take().await, vec![(task.clone(), status(TaskState::Failed))]);
        reports.resend();
        assert_eq!(reports.take().await.len(), 1);
        reports.forget(&task);
        assert_eq!(reports.all(), BTreeMap::new());
    }
}
