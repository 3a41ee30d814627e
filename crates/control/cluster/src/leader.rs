//! The leader's own work, from the start of its leadership to the end: make plans, scale services, watch
//! the nodes' heartbeats, and keep the store's membership as the operator wants it. No loop takes data from what woke it;
//! each one reads the store.

mod autoscaler;
mod members;
mod nodes;
mod notify;
mod plan;
mod webhooks;

use crate::manager::Manager;
use gantry_model::id::NodeId;
use jiff::SignedDuration;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often to check who leads. Leadership ends when a time has passed, so there is no event to wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new leader waits for the first heartbeats of the other managers.
const CLOCK_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// One term of leadership, for the loops in it.
#[derive(Clone)]
struct Term {
    manager: Manager,
    /// When the term began.
    since: Instant,
    /// Cancelled when the term ends.
    end: CancellationToken,
}

impl Term {
    /// Waits for the clocks of the other managers, if there are jobs. This one's may have changed since it was recorded, in a
    /// reboot for example. Those that are not heard go on from their records, whatever happens to this clock later.
    async fn learn_time(&self) {
        let store = &self.manager.store;
        let is_unheard = |id: &NodeId| id != store.id() && store.clocks().ahead(id).is_none();
        let has_to_wait = || !store.read().jobs().is_empty() && store.reachable().iter().any(is_unheard);
        while has_to_wait() && self.since.elapsed() < CLOCK_SYNC_TIMEOUT && self.pause(POLL_INTERVAL).await {}
        let (state, now) = (store.read(), store.now());
        for node in store.voters().into_iter().filter(is_unheard).filter_map(|id| state.node(&id)) {
            store.clocks().record(
                &node.id,
                now.checked_add(SignedDuration::from_millis(node.clock_skew)).unwrap_or(now),
            );
        }
    }

    /// Waits. Returns false if the term ended meanwhile.
    async fn pause(&self, span: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(span) => true,
            () = self.end.cancelled() => false,
        }
    }
}

/// Waits for leadership, then runs the leader's loops, until the manager stops.
pub async fn run(manager: Manager) {
    let stopped = manager.stopped();
    loop {
        while !manager.store.leads() {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = stopped.cancelled() => return,
            }
        }
        // A new leader has every committed entry in its log, but may not have applied all of them yet. Once
        // this empty batch is applied, so are the entries before it.
        match manager.store.propose(Vec::new()).await {
            Ok(index) => manager.sessions.leads_from(index),
            Err(_) => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        }
        tracing::info!(node = %manager.store.id(), "this manager leads the swarm");
        lead(&manager, &stopped).await;
        manager.sessions.close_all();
        manager.assignments.clear();
        manager.store.clocks().clear();
        if stopped.is_cancelled() {
            return;
        }
        tracing::info!(node = %manager.store.id(), "this manager leads the swarm no more");
    }
}

async fn lead(manager: &Manager, stopped: &CancellationToken) {
    let term = Term { manager: manager.clone(), since: Instant::now(), end: stopped.child_token() };
    // Another manager may have led between two looks, and given out leases.
    let election = manager.store.log_state().term;
    let watcher = async {
        let goes_on = || manager.store.leads() && manager.store.log_state().term == election;
        while goes_on() && term.pause(POLL_INTERVAL).await {}
        term.end.cancel();
    };
    tokio::join!(
        watcher,
        async {
            term.learn_time().await;
            tokio::join!(plan::run(term.clone()), nodes::run(term.clone()))
        },
        notify::run(term.clone()),
        autoscaler::run(term.clone()),
        webhooks::run(term.clone()),
        members::run(term.clone())
    );
}
