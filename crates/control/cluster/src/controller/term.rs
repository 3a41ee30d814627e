//! A term: one uninterrupted period in which this manager is the leader.

use crate::error::{Error, Result};
use crate::manager::Manager;
use gantry_model::id::NodeId;
use gantry_planner::history::AlertReport;
use gantry_planner::{Change, Ids, State};
use jiff::SignedDuration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// How long a new leader waits for the first heartbeats of the other managers.
const CLOCK_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// Polling interval while waiting for the other managers' heartbeats.
const CLOCK_SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// A controller's handle to the current leadership term. Clones refer to the same term.
#[derive(Clone)]
pub struct Term {
    pub(crate) manager: Manager,
    /// When the term began.
    pub(crate) since: Instant,
    clock_sync: Arc<OnceCell<()>>,
}

impl Term {
    pub(crate) fn new(manager: Manager) -> Self {
        // Those of an earlier term may have ended long ago.
        manager.alerts.lock().clear();
        Self { manager, since: Instant::now(), clock_sync: Arc::default() }
    }

    /// Returns the current state.
    pub fn state(&self) -> Arc<State> {
        self.manager.store.read()
    }

    /// Writes one batch, for a controller's task that has results while it runs.
    ///
    /// # Errors
    ///
    /// Fails if the store rejects the batch, or the term has ended.
    pub async fn write(&self, changes: Vec<Change>) -> Result<()> {
        self.manager.store.propose(changes).await?;
        Ok(())
    }

    /// Returns a randomly seeded ID generator for one plan.
    ///
    /// # Errors
    ///
    /// Fails if the system random number generator fails.
    pub fn ids(&self) -> Result<Ids> {
        crate::identity::random().map(Ids::new).map_err(|error| Error::from_cause("generate IDs", &error))
    }

    /// Returns the alerts that nodes have reported since the last call.
    pub fn take_alert_reports(&self) -> BTreeMap<NodeId, Vec<AlertReport>> {
        std::mem::take(&mut self.manager.alerts.lock())
    }

    /// Runs `work` on a blocking thread, as everything must that reads all nodes or services.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T> {
        let term = self.clone();
        let done = gantry_task::spawn_blocking(move || work(&term)).await;
        done.map_err(|error| Error::from_cause("read the cluster state", &error))
    }

    /// Waits until the cluster time is reliable enough for scheduling jobs.
    pub(crate) async fn clocks_synced(&self) {
        self.clock_sync.get_or_init(|| self.learn_time()).await;
    }

    /// Waits for clock readings from the other managers, if the cluster has any jobs. The stored clock skews
    /// may be outdated, for example if the local clock changed across a reboot.
    ///
    /// If a manager does not report in time, its reading is estimated as the cluster time plus its stored
    /// skew. Later changes to the local clock do not affect the estimate.
    async fn learn_time(&self) {
        let store = &self.manager.store;
        let is_unheard = |id: &NodeId| id != store.id() && store.clocks().ahead(id).is_none();
        let has_to_wait = || !store.read().jobs().is_empty() && store.reachable().iter().any(is_unheard);
        while has_to_wait() && self.since.elapsed() < CLOCK_SYNC_TIMEOUT {
            tokio::time::sleep(CLOCK_SYNC_INTERVAL).await;
        }
        let (state, now) = (store.read(), store.now());
        for node in store.voters().into_iter().filter(is_unheard).filter_map(|id| state.node(&id)) {
            store.clocks().record(
                &node.id,
                now.checked_add(SignedDuration::from_millis(node.clock_skew)).unwrap_or(now),
            );
        }
    }
}
