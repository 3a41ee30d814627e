//! Alerts for node pools, and for cluster-wide upgrades and reboots.

use super::{Alert, Severity};
use gantry_model::operation_status::OperationState;
use gantry_planner::State;
use gantry_resources::node_pool::{MachinePhase, NodePool};
use gantry_resources::node_rollout::NodeRollout;

pub(super) fn evaluate(state: &State) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for pool in state.resources().all::<NodePool>() {
        let (name, status) = (&pool.metadata.name, pool.status);
        let advice = || format!("See `gantry node pool ps {name}`, and the leader's daemon log");
        // A failed creation stops mattering once the pool no longer tries.
        let is_backing_off = status.backoff_until.is_some();
        let errors = [Some(&status.list_error), is_backing_off.then_some(&status.create_error)];
        if let Some(error) = errors.into_iter().flatten().find(|error| !error.is_empty()) {
            let summary = format!("Node pool {name} cannot grow: {error}.");
            alerts
                .push(Alert::new("NodePoolFails", Severity::Warning, name).summary(summary).advice(advice()));
        }
        for (machine, it) in status.machines.iter().filter(|(_, it)| !it.message.is_empty()) {
            let summary =
                format!("Machine {machine} of node pool {name} has not been deleted: {}.", it.message);
            let alert = Alert::new("MachineNotDeleted", Severity::Warning, machine).summary(summary);
            // An idle node that holds data is normal.
            let is_kept = it.phase == MachinePhase::Running && it.unhealthy_since.is_none();
            alerts.extend(
                (!is_kept || pool.metadata.deleted_at.is_some()).then(|| alert.advice(advice()).after(600)),
            );
        }
    }
    for rollout in
        state.resources().all::<NodeRollout>().filter(|it| it.status.state == OperationState::Failed)
    {
        let (action, message) = (rollout.spec.action.name(), &rollout.status.message);
        let advice = format!(
            "Fix the cause and repeat `gantry cluster {action}` with --resume, or run `gantry cluster cancel`"
        );
        let alert = Alert::new("NodeRolloutFailed", Severity::Warning, action);
        alerts.push(alert.summary(format!("The cluster {action} has stopped: {message}.")).advice(advice));
    }
    alerts
}
