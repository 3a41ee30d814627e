//! External scheduler sessions on this manager.

use gantry_http_server::ApiError;
use gantry_planner::offer::Session;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Mutex as Lock;

/// The sessions on this manager, keyed by scheduler name.
#[derive(Debug, Default)]
pub struct Subscriptions(Mutex<HashMap<String, Weak<Lock<Session>>>>);

impl Subscriptions {
    /// Returns a scheduler's session, or a conflict error if it is not subscribed.
    pub fn get(&self, scheduler: &str) -> Result<Arc<Lock<Session>>, ApiError> {
        let session = self.0.lock().get(scheduler).and_then(Weak::upgrade);
        session.ok_or_else(|| {
            ApiError::conflict(format!("scheduler {scheduler} has no subscription on this manager"))
        })
    }

    /// Registers a scheduler's session. If the scheduler already has a session, the new session replaces it,
    /// because the old connection may have failed without the manager noticing.
    pub fn replace(&self, scheduler: &str, session: &Arc<Lock<Session>>) {
        let mut all = self.0.lock();
        all.retain(|_, session| session.strong_count() > 0);
        all.insert(scheduler.to_owned(), Arc::downgrade(session));
    }
}
