//! Orchestrators create and stop a service's tasks. Each service mode has its own orchestrator, and every
//! orchestrator groups tasks into slots.

mod container;
mod evict;
mod gate;
mod global;
mod job;
pub mod plans;
mod reap;
mod replicated;
mod restart;
mod slot;
mod staged;
mod stateful;
mod update;

pub use container::is_container_replaced;
pub use evict::evict;
pub use gate::open_gates;
pub use reap::{mark_orphans, reap_attachments, reap_removed_service};
pub(crate) use slot::{can_refill, start_stopped};
pub use staged::promote;

use crate::constraint::Constraints;
use crate::draft::Draft;
use gantry_model::job::is_transient;
use gantry_model::service::{Service, ServiceMode};
use std::sync::Arc;

/// Reconciles a service's tasks with its spec.
pub fn orchestrate(draft: &mut Draft<'_>, service: &Arc<Service>) {
    if staged::end_if_abandoned(draft, service) {
        return;
    }
    if is_transient(&service.spec) {
        return reap::reap_persistent(draft, &service.id);
    }
    crate::live_migration::reconcile(draft, &service.id);
    // Validation rejects invalid constraints. If one was stored anyway, no node can match it.
    let Ok(constraints) = Constraints::from_placement(&service.spec.task_template.placement) else {
        return;
    };
    match service.spec.mode {
        _ if draft.state.settings(&service.id).stateful.is_some() => stateful::stateful(draft, service),
        ServiceMode::Replicated { replicas } => {
            let replicas = service.replicas().unwrap_or(replicas);
            match service.staged_update.as_deref().filter(|_| !service.spec.is_stopped()) {
                Some(update) => staged::advance(draft, service, update, replicas, &constraints),
                None => replicated::replicated(draft, service, replicas, &constraints),
            }
        }
        ServiceMode::Global => global::global(draft, service, &constraints),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            job::replicated_job(draft, service, max_concurrent, total_completions, &constraints);
        }
        ServiceMode::GlobalJob => job::global_job(draft, service, &constraints),
    }
    plans::reconcile(draft, &service.id);
    reap::reap_history(draft, service);
}
