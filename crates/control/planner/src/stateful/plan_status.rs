//! Describes how far the plans of a service have come.

use crate::member;
use crate::plan_spec::RESTORE;
use crate::state::State;
use gantry_model::plan::{Action, Plan, PlanState, Step, Target};
use gantry_model::service::Service;
use gantry_resources::application::{Application, LABEL_STACK};

/// Returns the version of a service that its members must reach.
pub fn target(service: &Service) -> Target {
    Target { spec_version: service.spec_version, replicas: service.replicas().unwrap_or_default() }
}

/// Returns whether a plan can end now without leaving a member half added or half removed.
pub fn is_interruptible(plan: &Plan) -> bool {
    let Some(index) = plan.current() else { return true };
    let step = &plan.steps[index];
    let begins_phase = index == 0 || plan.steps[index - 1].phase != step.phase;
    match step.action {
        Action::Add(_) => true,
        Action::Update | Action::Wait => !plan.is_busy(),
        _ => begins_phase && !plan.is_busy(),
    }
}

/// Describes a plan's current step, such as `stop db-2`. Returns an empty string if the plan has ended.
pub fn describe(service: &Service, plan: &Plan) -> String {
    let step = plan.current().filter(|_| plan.is_unfinished()).map(|index| &plan.steps[index]);
    let text = |step: &Step| match step.slot {
        // The phase has selected no replica.
        0 => step.phase.clone(),
        slot => format!("{} {}", step.action, member::name(service, slot)),
    };
    step.map(text).unwrap_or_default()
}

/// The progress of a stateful service toward its spec.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Rollout {
    /// The members match the spec.
    #[default]
    Done,
    /// The rollout is at the described step.
    Running(String),
    /// The rollout has stopped for this reason.
    Failed(String),
}

/// Returns the progress of the plan that deploys, updates or scales a service.
pub fn rollout(service: &Service) -> Rollout {
    if !service.spec.is_stateful() || service.spec.is_stopped() {
        return Rollout::Done;
    }
    match service.plans.iter().find(|plan| plan.target.is_some() && plan.is_unfinished()) {
        Some(plan)
            if plan.state == PlanState::Failed
                && (plan.target == Some(target(service)) || !is_interruptible(plan)) =>
        {
            let (name, service) = (&plan.name, &service.spec.name);
            Rollout::Failed(format!(
                "{}. To continue, run `gantry plan retry {service} {name}`",
                plan.message
            ))
        }
        Some(plan) if plan.state == PlanState::Paused => {
            Rollout::Running(format!("plan {} is paused", plan.name))
        }
        Some(plan) if plan.message.is_empty() => {
            Rollout::Running(format!("plan {}: {}", plan.name, describe(service, plan)))
        }
        Some(plan) => {
            Rollout::Running(format!("plan {}: {}: {}", plan.name, describe(service, plan), plan.message))
        }
        None if service.members.len() as u64 != target(service).replicas => {
            Rollout::Running(if service.members.is_empty() { "starting" } else { "scaling" }.to_owned())
        }
        None => Rollout::Done,
    }
}

/// Returns whether a restore is under way, so that some replicas may have restored data and others not.
pub fn is_restoring(service: &Service) -> bool {
    let plan = service.plan(RESTORE).filter(|plan| plan.is_unfinished());
    plan.is_some_and(|plan| plan.state != PlanState::Failed || !plan.held.is_empty())
}

/// Returns whether a rollback is replacing the data of a service's application.
pub fn is_rolling_back_data(state: &State, service: &Service) -> bool {
    let application =
        service.spec.labels.get(LABEL_STACK).and_then(|it| state.resources().get::<Application>(it));
    application.and_then(|it| it.status.running()).is_some_and(|deployment| deployment.stage.replaces_data())
}

/// Returns the plan that keeps a replica stopped or runs an operation, as in `plan backup of service db`.
pub fn busy_plan(service: &Service) -> Option<String> {
    let plan = service.plans.iter().find(|plan| plan.is_busy())?;
    Some(format!("plan {} of service {}", plan.name, service.spec.name))
}
