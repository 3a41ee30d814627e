//! The plans of the service with a volume per slot: what users ask for, and what nodes do for each step.

use super::machine::Directory;
use super::{Model, PER_SLOT};
use crate::world::node;
use gantry_model::id::NodeId;
use gantry_model::plan::{
    Action, BackupSource, OperationKind, OperationOutput, Plan, PlanCommand, PlanRequest, PlanState,
};
use gantry_model::task::{Task, TaskContainerStatus, TaskState, TaskStatus};
use gantry_planner::{Change, backup, plans};
use std::sync::Arc;

/// The labels that make the service stateful.
pub const LABELS: [(&str, &str); 4] = [
    ("gantry.stateful", "true"),
    ("gantry.backup.schedule", ""),
    ("gantry.plan.restart", r#"{"phases": [{"steps": ["restart"]}]}"#),
    (
        "gantry.plan.repair",
        r#"{"phases": [{"steps": [{"job": "check"}, "stop", {"job": {"command": "fix", "volumes": true}}, "start"]}]}"#,
    ),
];

/// The labels that make its backups dumps.
pub const DUMP_LABELS: [(&str, &str); 2] =
    [("gantry.backup.command", "dump"), ("gantry.backup.restore-command", "load")];

impl Model {
    pub(super) fn confirm_backups(&mut self) {
        self.emptied = None;
        self.request(&PlanRequest::ConfirmBackups);
    }

    /// Checks that a load that has failed is being undone, or has been.
    pub(super) fn check_load(&self) {
        let Some(plan) = self.service(PER_SLOT).and_then(|it| it.plan("restore").cloned()) else { return };
        let is_partial = plan.steps.iter().any(|step| {
            matches!(&step.action, Action::Execute(OperationKind::Load { restore, .. }) if self.partly_loaded.contains(restore))
        });
        let has_undo =
            plan.steps.iter().any(|it| matches!(it.action, Action::Execute(OperationKind::Revert(_))));
        if is_partial
            && (plan.state == PlanState::Failed && !has_undo || plan.message.ends_with("previous data"))
        {
            self.fail(&format!("a part of a dump remains after {plan:?}"));
        }
    }

    /// Sends a request, which the managers may reject.
    pub(super) fn request(&mut self, request: &PlanRequest) {
        if let Ok(changes) = plans::apply(&self.world.state, &self.names[PER_SLOT], request, self.world.now) {
            self.world.apply(&changes);
        }
    }

    pub(super) fn control(&mut self, plan: &str, command: PlanCommand) {
        self.request(&PlanRequest::Control(plan.into(), command));
    }

    /// Replaces a member in a healthy cluster. Gantry does not fence a member on an unreachable node.
    pub(super) fn replace_member(&mut self, slot: u64, number: usize) {
        (1..=self.machines.len()).for_each(|number| self.repair(number));
        self.request(&PlanRequest::Replace(slot, Some(node(number).to_string())));
        for _ in 0..300 {
            let service = self.service(PER_SLOT).expect("the service");
            if !service.plan("replace").is_some_and(Plan::is_unfinished) {
                return;
            }
            self.seconds(1);
        }
        self.fail("the member was not replaced");
    }

    /// Runs the steps that are assigned to a node, except jobs, which have a container.
    pub(super) fn run_steps(&mut self, node: &NodeId) {
        let tasks = self.world.state.tasks_of_node(node).filter(|task| !task.status.state.is_terminal());
        for task in tasks.map(Arc::clone).collect::<Vec<Arc<Task>>>() {
            let Some(operation) = task.operation.as_ref().filter(|_| task.plan_job().is_none()) else {
                continue;
            };
            let is_done = task.desired_state == TaskState::Complete
                && match operation.host.is_empty() {
                    true => self.run_on_data(node, operation),
                    false => self.run_step(node, task.slot, &operation.kind),
                };
            let state = if is_done { TaskState::Complete } else { TaskState::Failed };
            let output =
                matches!(operation.kind, OperationKind::Load { .. }).then_some(OperationOutput::CopiedAside);
            let container_status = output.map(|_| TaskContainerStatus { output, ..Default::default() });
            let status = TaskStatus { state, container_status, ..TaskStatus::default() };
            self.world.apply(&[Change::Status { task: task.id.clone(), status }]);
        }
    }

    fn run_step(&mut self, node: &NodeId, slot: u64, kind: &OperationKind) -> bool {
        let (name, machine) = (format!("slot-{slot}"), &self.machines[node]);
        let needs_stop = matches!(
            kind,
            OperationKind::Backup(BackupSource { command: None, .. })
                | OperationKind::Swap(_)
                | OperationKind::Revert(_)
                | OperationKind::ClearVolumes
        );
        if needs_stop && machine.is_written(&name) {
            self.fail(&format!("{kind:?} works on {name} while a container writes to it"));
        }
        let service = self.service(PER_SLOT).expect("the service");
        let is_alone = service.members.len() == 1;
        match kind {
            OperationKind::ClearVolumes if is_alone => {
                let latest = backup::history(&self.world.state, &service).and_then(|it| it.latest());
                self.emptied = latest.map(|_| service.spec.name.clone());
            }
            OperationKind::Backup(_) if self.emptied.as_ref() == Some(&service.spec.name) => {
                self.fail("empty data is backed up in place of the data that was lost")
            }
            OperationKind::Swap(_) | OperationKind::Load { .. } => self.emptied = None,
            OperationKind::Revert(id) => drop(self.partly_loaded.remove(id)),
            _ => {}
        }
        let has_failed = matches!(kind, OperationKind::Load { .. }) && self.rng.roll(2) == 0;
        let found = self.machines.get_mut(node).expect("a machine").volumes.get_mut(&name);
        let (volume, rows): (&mut Directory, u64) = match (kind, found, self.saved.get(&name)) {
            (OperationKind::ClearVolumes, Some(volume), _) => (volume, 0),
            (OperationKind::Swap(id), Some(volume), Some(rows)) => {
                self.set_aside.insert((name.clone(), id.clone()), volume.rows);
                (volume, *rows)
            }
            (OperationKind::Load { restore, .. }, Some(volume), rows) => {
                self.set_aside.entry((name.clone(), restore.clone())).or_insert(volume.rows);
                self.partly_loaded.remove(restore);
                self.partly_loaded.extend((has_failed && is_alone).then(|| restore.clone()));
                (volume, rows.map_or(0, |rows| if has_failed { rows / 2 } else { *rows }))
            }
            (OperationKind::Revert(id), Some(volume), _) => {
                let Some(rows) = self.set_aside.remove(&(name.clone(), id.clone())) else { return true };
                (volume, rows)
            }
            (OperationKind::Backup(_), Some(volume), _) => {
                self.saved.insert(name, volume.rows);
                return true;
            }
            (OperationKind::Download(..), _, saved) => return saved.is_some(),
            _ => return !needs_stop,
        };
        volume.rows = rows;
        self.acknowledged.insert(name, rows);
        !has_failed
    }
}
