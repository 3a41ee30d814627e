//! Detects the start and end of leadership terms and provides the built-in controllers.

mod autoscaler;
mod ca_rotation;
mod images;
mod members;
mod nodes;
mod notify;
mod placement;
mod resources;
mod webhooks;

use crate::controller::{Controllers, Term};
use crate::manager::Manager;
use std::time::Duration;

/// Leadership polling interval. Leadership expires by timeout, so there is no event to wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Registers the built-in controllers.
pub fn register(controllers: &Controllers) {
    controllers.register(placement::Placement::new);
    controllers.register(|_| images::ImageCopies);
    controllers.register(nodes::NodeHealth::new);
    controllers.register(notify::Notifier::new);
    controllers.register(autoscaler::Autoscalers::new);
    controllers.register(|_| webhooks::JobWebhooks::default());
    controllers.register(members::MembershipController::new);
    controllers.register(|_| ca_rotation::CaRotation);
    controllers.register(|_| resources::ResourceCollector::default());
}

/// Runs the controllers whenever this manager is the leader. Returns when the manager stops.
pub async fn run(manager: Manager, controllers: Controllers) {
    let stopped = manager.stopped();
    loop {
        while !manager.store.leads() {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = stopped.cancelled() => return,
            }
        }
        // A new leader has every committed entry in its log, but may not have applied them all. The empty
        // batch acts as a barrier for all earlier entries.
        match manager.store.propose(Vec::new()).await {
            Ok(index) => manager.sessions.leads_from(index),
            Err(_) => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        }
        tracing::info!(node = %manager.store.id(), "this manager is now the swarm leader");
        controllers.run(Term::new(manager.clone()), term_end(&manager)).await;
        manager.sessions.close_all();
        manager.assignments.clear();
        manager.images.clear();
        manager.store.clocks().clear();
        if stopped.is_cancelled() {
            return;
        }
        tracing::info!(node = %manager.store.id(), "this manager is no longer the swarm leader");
    }
}

/// Returns when the current term is over, or the manager stops.
async fn term_end(manager: &Manager) {
    // Compare terms too: another manager may have been leader between two polls and granted leases.
    let election = manager.store.log_state().term;
    let lost = async {
        while manager.store.leads() && manager.store.log_state().term == election {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    manager.stopped().run_until_cancelled(lost).await;
}
