//! Adapts services to a single-node cluster. If a scheduling rule would leave a task pending, the rule is
//! relaxed and a warning is reported. The result matches `docker compose`, which starts every container
//! regardless of scheduling rules.

use super::{Diagnostics, ServiceContext};
use gantry_model::http_ingress::is_scaled;
use gantry_model::job::is_job;
use gantry_model::service::{ServiceMode, ServiceSpec, TaskResources};
use gantry_resources::constraint::Constraints;

/// Relaxes the scheduling rules of a finished spec. Does nothing in a multi-node cluster.
pub fn apply(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    if subject.facts.has_other_nodes {
        return;
    }
    relax_placement(subject, spec, notes);
    // The job queue and the autoscaler rely on reservations and have no Compose equivalent.
    if !is_job(spec) && !is_scaled(spec) {
        relax_memory_reservation(subject, spec, notes);
    }
}

/// Drops the placement rules that the cluster's only node cannot satisfy. Rules that the node satisfies are
/// kept. If more nodes join later, a service that is pinned to this node therefore stays with its data.
fn relax_placement(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    let placement = &mut spec.task_template.placement;
    if let Some(node) = &subject.facts.only_node {
        placement.constraints.retain(|text| {
            // Keep malformed constraints so that the manager reports them.
            let is_unmet =
                Constraints::parse(std::slice::from_ref(text)).is_ok_and(|parsed| !parsed.met_by(node));
            if is_unmet {
                let reason =
                    format!("{text:?} is ignored, because the cluster has only one node and that node does not meet this constraint");
                notes.ignore(subject.path("deploy.placement.constraints"), reason);
            }
            !is_unmet
        });
    }
    if let ServiceMode::Replicated { replicas } = spec.mode
        && (1..replicas).contains(&placement.max_replicas)
    {
        placement.max_replicas = 0;
        let reason = format!(
            "ignored, because the cluster has only one node and that node must run all {replicas} replicas"
        );
        notes.ignore(subject.path("deploy.placement.max_replicas_per_node"), reason);
    }
}

/// Replaces the service's memory reservation with a soft memory limit on the container. The scheduler ignores
/// soft limits, so the task starts even if the node lacks that much free memory.
fn relax_memory_reservation(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    let template = &mut spec.task_template;
    let reservations = &mut template.resources.reservations;
    let Some(reserved) = reservations.as_mut().filter(|reserved| reserved.memory_bytes > 0) else { return };
    let Some(container) = &mut template.container_spec else { return };
    container.host.get_or_insert_default().resources.memory_reservation =
        std::mem::take(&mut reserved.memory_bytes);
    if *reserved == TaskResources::default() {
        *reservations = None;
    }
    let key = if subject.service.mem_reservation.0 > 0 {
        "mem_reservation"
    } else {
        "deploy.resources.reservations.memory"
    };
    notes.ignore(
        subject.path(key),
        "on a single machine, this setting is only a soft limit and does not reserve memory",
    );
}
