//! Accessors for the members and plans of services and tasks.

use crate::http_ingress::all_labels;
use crate::member::{self, Member};
use crate::plan::{JobStep, OperationKind, Plan};
use crate::service::{Service, ServiceSpec};
use crate::task::{Task, TaskKind};

impl ServiceSpec {
    /// Returns whether a feature is enabled by `label` or by a setting below it. `label=false` disables it.
    pub fn enables(&self, label: &str) -> bool {
        let is_own =
            |key: &str| key.strip_prefix(label).is_some_and(|it| it.is_empty() || it.starts_with('.'));
        let switch = || all_labels(self).filter(|(key, _)| *key == label).last();
        all_labels(self).any(|(key, _)| is_own(key)) && switch().is_none_or(|(_, value)| value != "false")
    }

    /// Returns whether the service's replicas are members.
    pub fn is_stateful(&self) -> bool {
        self.enables(member::LABEL)
    }
}

impl Service {
    /// Returns the member in `slot`.
    pub fn member(&self, slot: u64) -> Option<&Member> {
        self.members.binary_search_by_key(&slot, |member| member.slot).ok().map(|index| &self.members[index])
    }

    /// Returns the plan with this name.
    pub fn plan(&self, name: &str) -> Option<&Plan> {
        self.plans.iter().find(|plan| plan.name == name)
    }

    /// Returns the plan that keeps the replica in `slot` from starting.
    pub fn holder(&self, slot: u64) -> Option<&Plan> {
        self.plans.iter().find(|plan| plan.held.contains(&slot))
    }
}

impl Task {
    /// Returns whether the task is a call or a step of a plan. Such a task is not a replica, and works in a
    /// replica's container unless it is a [`Self::plan_job`].
    pub fn borrows_container(&self) -> bool {
        matches!(self.kind(), TaskKind::Call | TaskKind::PlanStep | TaskKind::PlanJob)
    }

    /// If the task runs a plan's job in its own container, returns the job.
    pub fn plan_job(&self) -> Option<&JobStep> {
        match &self.operation.as_ref()?.kind {
            OperationKind::Job(job) => Some(job),
            _ => None,
        }
    }

    /// Returns whether the task uses resources that a member or a scheduler has reserved, and therefore adds
    /// nothing to its node's load.
    pub fn is_on_reservation(&self) -> bool {
        self.member.is_some() || self.reservation().is_some()
    }

    /// Returns the name of the scheduler's reservation that the task runs on.
    pub fn reservation(&self) -> Option<&str> {
        crate::offer::reservation_of(&self.service_labels)
    }

    /// Returns the role that the task's health check reports. Nodes are not trusted to have validated it.
    pub fn role(&self) -> Option<&str> {
        Some(self.status.container_status.as_ref()?.role.as_str()).filter(|role| member::is_valid_role(role))
    }
}
