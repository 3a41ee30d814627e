//! A term: one uninterrupted period in which this manager is the leader.

use crate::error::{Error, Result};
use crate::manager::Manager;
use gantry_model::id::NodeId;
use gantry_planner::{Ids, State};
use jiff::SignedDuration;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OnceCell, watch};

/// How long a new leader waits for the first heartbeats of the other managers.
const CLOCK_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it checks for them.
const CLOCK_SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// What controllers know about the current term. Clones are handles to the same term.
#[derive(Clone)]
pub struct Term {
    pub(crate) manager: Manager,
    /// When the term began.
    pub(crate) since: Instant,
    clock_sync: Arc<OnceCell<()>>,
}

impl Term {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager, since: Instant::now(), clock_sync: Arc::default() }
    }

    /// Returns the current state.
    pub fn state(&self) -> Arc<State> {
        self.manager.store.read()
    }

    /// Returns a randomly seeded source of ids, for one plan.
    ///
    /// # Errors
    ///
    /// Fails if the kernel provides no random bytes.
    pub fn ids(&self) -> Result<Ids> {
        crate::identity::random().map(Ids::new).map_err(|error| Error::from_cause("generate ids", &error))
    }

    /// Returns once the cluster's time is reliable enough to start jobs by it.
    pub(crate) async fn clocks_synced(&self) {
        self.clock_sync.get_or_init(|| self.learn_time()).await;
    }

    /// Waits for the clocks of the other managers, if there are jobs. This one's may have changed since it was recorded, in a
    /// reboot for example. Those that are not heard go on from their records, whatever happens to this clock later.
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

/// Tells a controller about batches that were applied since it last observed.
pub struct StoreWatch(pub(super) watch::Receiver<u64>);

impl StoreWatch {
    /// Waits for such a batch.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            // The store has stopped, so the term is about to end.
            std::future::pending().await
        }
    }
}
