//! Creates the steps of each kind of plan.

use crate::draft::Draft;
use crate::index::is_live;
use crate::orchestrator::slot::slots_of;
use crate::orchestrator::update::is_as_wanted;
use crate::plan_spec::{DEPLOY, PhaseSpec, SCALE, StatefulSpec, StepSpec, UPDATE};
use crate::state::State;
use crate::status::answers;
use crate::{member, volume};
use gantry_model::id::NodeId;
use gantry_model::member::{Member, PRIMARY, StartReason};
use gantry_model::plan::{Action, MemberHook, OperationKind, Plan, PlanState, Step, StepState};
use gantry_model::service::Service;
use gantry_model::task::SlotKey;
use gantry_model::time::Time;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A list of steps under construction.
pub struct Steps<'s> {
    service: &'s Service,
    pub all: Vec<Step>,
}

impl<'s> Steps<'s> {
    pub fn new(service: &'s Service) -> Self {
        Self { service, all: Vec::new() }
    }

    /// Adds a phase with several steps for one replica.
    pub fn for_replica(&mut self, name: &str, slot: u64, actions: impl IntoIterator<Item = Action>) {
        let phase = format!("{name} {}", member::name(self.service, slot)).trim_start().to_owned();
        let step = |action| Step { phase: phase.clone(), slot, action, state: StepState::Pending };
        self.all.extend(actions.into_iter().map(step));
    }

    /// Adds a phase with the same step for several replicas.
    pub fn for_each(&mut self, phase: &str, slots: impl IntoIterator<Item = u64>, action: &Action) {
        let step =
            |slot| Step { phase: phase.to_owned(), slot, action: action.clone(), state: StepState::Pending };
        self.all.extend(slots.into_iter().map(step));
    }
}

/// Begins a new run of a plan.
pub fn start(plan: &mut Plan, steps: Vec<Step>, now: Time) {
    (plan.state, plan.steps, plan.started_at) = (PlanState::Running, steps, Some(now));
    (plan.failures, plan.step_started_at, plan.task_id) = (0, None, None);
    plan.message.clear();
    plan.warning.clear();
}

fn hook(spec: &StatefulSpec, hook: MemberHook) -> Option<Action> {
    spec.hooks.contains_key(&hook).then_some(Action::Hook(hook))
}

/// Returns a service's slots in the order in which to disrupt them. The primary goes last, so that it changes
/// only once.
pub fn in_order(state: &State, service: &Service) -> Vec<u64> {
    let (mut slots, roles) = (Vec::from_iter(member::slots(state, service)), member::roles(state, service));
    slots.sort_by_key(|slot| (roles.get(slot) == Some(&PRIMARY), Reverse(*slot)));
    slots
}

/// Returns the replica for work that any replica can do: the primary, or else the first one that is ready.
pub fn any(state: &State, service: &Service) -> Option<u64> {
    let (slots, ready) = (in_order(state, service), member::ready(state, service));
    slots.iter().rfind(|slot| ready.contains_key(slot)).or(slots.last()).copied()
}

/// Returns the name and steps of the plan that makes the members match the spec, or `None` if they do.
/// `interrupted` is the unfinished plan for the previous spec.
pub fn rollout(
    draft: &Draft<'_>,
    service: &Service,
    spec: &StatefulSpec,
    interrupted: Option<&Plan>,
) -> Option<(&'static str, Vec<Step>)> {
    let (state, replicas) = (&draft.state, service.replicas()?);
    let (ready, mut steps) = (member::ready(state, service), Steps::new(service));
    let outdated = outdated(draft, service, replicas);
    // Members that are down go first and together, because the new spec may be what lets them form a quorum.
    let (down, up): (Vec<u64>, Vec<u64>) = outdated.iter().partition(|slot| {
        let node = service.member(**slot).map(|member| &member.node_id);
        !ready.contains_key(slot) && node.is_some_and(|node| node.is_empty() || answers(state, node))
    });
    steps.for_each("update unavailable members", down, &Action::Update);
    for member in service.members.iter().rev().filter(|member| member.slot > replicas) {
        let before =
            hook(spec, MemberHook::BeforeLeave).filter(|_| member.start_reason == StartReason::Restart);
        let actions = [before, Some(Action::Stop), hook(spec, MemberHook::AfterLeave), Some(Action::Remove)];
        steps.for_replica("remove", member.slot, actions.into_iter().flatten());
    }
    steps.for_each("update", up, &Action::Update);

    let missing: Vec<u64> = (1..=replicas).filter(|slot| service.member(*slot).is_none()).collect();
    let is_deploying = service.members.is_empty() || interrupted.is_some_and(|plan| plan.name == DEPLOY);
    if steps.all.is_empty() && missing.is_empty() && !is_deploying {
        return None;
    }
    let (reason, first) = first_members(state, service, spec, &missing);
    steps.for_each("start", first.iter().copied(), &Action::Add(reason));
    let is_starting =
        |member: &&Member| member.slot <= replicas && member.start_reason != StartReason::Restart;
    let starting = service.members.iter().filter(is_starting).map(|member| member.slot);
    let awaited: BTreeSet<u64> =
        starting.chain(outdated.iter().copied()).chain(first.iter().copied()).collect();
    steps.for_each("wait", awaited, &Action::Wait);
    for slot in missing.into_iter().filter(|slot| !first.contains(slot)) {
        steps.for_replica("add", slot, join(state, service, spec, slot));
    }
    let bootstrap = Action::Hook(MemberHook::AfterBootstrap);
    let is_owed = |step: &Step| step.action == bootstrap && step.state == StepState::Pending;
    if !first.is_empty() && reason == StartReason::Bootstrap
        || interrupted.is_some_and(|it| it.steps.iter().any(is_owed))
    {
        steps.for_each("initialize", hook(spec, MemberHook::AfterBootstrap).map(|_| 1), &bootstrap);
    }
    let name = match () {
        () if is_deploying => DEPLOY,
        () if outdated.is_empty() => SCALE,
        () => UPDATE,
    };
    Some((name, steps.all))
}

/// Returns the remaining members whose tasks do not match the spec, in update order.
fn outdated(draft: &Draft<'_>, service: &Service, replicas: u64) -> Vec<u64> {
    if !service.is_updating() {
        return Vec::new();
    }
    let slots = slots_of(draft, &service.id);
    let is_outdated = |number: &u64| {
        slots.get(&SlotKey::Replica(*number)).filter(|_| *number <= replicas).is_some_and(|slot| {
            let mut tasks = slot.tasks().iter().filter(|task| is_live(task)).chain(slot.current());
            tasks.any(|task| !is_as_wanted(draft, service, task))
        })
    };
    in_order(&draft.state, service).into_iter().filter(is_outdated).collect()
}

/// Returns the members of a new service that start together, and why they start. The others join one by one.
fn first_members(
    state: &State,
    service: &Service,
    spec: &StatefulSpec,
    slots: &[u64],
) -> (StartReason, Vec<u64>) {
    if !service.members.is_empty() {
        return (StartReason::Join, Vec::new());
    }
    // Members with data must not wait for each other: RabbitMQ's first node waits for the one that stopped
    // last.
    let with_data: Vec<u64> =
        slots.iter().copied().filter(|slot| volume::has_data(state, service, *slot)).collect();
    match () {
        () if !with_data.is_empty() => (StartReason::Restart, with_data),
        () if !spec.seeds.is_empty() => (StartReason::Join, Vec::new()),
        () if spec.is_ordered => (StartReason::Bootstrap, vec![1]),
        () => (StartReason::Bootstrap, slots.to_vec()),
    }
}

fn join(state: &State, service: &Service, spec: &StatefulSpec, slot: u64) -> impl Iterator<Item = Action> {
    // The data of a member that has left the database's cluster would keep it from joining again.
    let has_left =
        spec.hooks.contains_key(&MemberHook::BeforeLeave) || spec.hooks.contains_key(&MemberHook::AfterLeave);
    let is_stale = has_left && volume::has_data(state, service, slot);
    let actions = [
        Some(Action::Add(StartReason::Join)),
        is_stale.then_some(Action::Execute(OperationKind::ClearVolumes)),
        hook(spec, MemberHook::BeforeJoin),
        Some(Action::Start(is_stale.then_some(StartReason::Join))),
        Some(Action::Wait),
    ];
    actions.into_iter().flatten()
}

/// Returns the steps that replace a member. It is held from the first step on, because an etcd member that
/// starts between the two hooks stores the wrong ID.
pub fn replace(service: &Service, spec: &StatefulSpec, slot: u64, node: Option<NodeId>) -> Vec<Step> {
    let actions = [
        Some(Action::Stop),
        hook(spec, MemberHook::AfterLeave),
        Some(Action::Reassign(node)),
        Some(Action::Execute(OperationKind::ClearVolumes)),
        hook(spec, MemberHook::BeforeJoin),
        Some(Action::Start(Some(StartReason::Replace))),
        Some(Action::Wait),
    ];
    let mut steps = Steps::new(service);
    steps.for_replica("replace", slot, actions.into_iter().flatten());
    steps.all
}

/// Returns the steps of a user's plan.
pub fn phases(state: &State, service: &Service, phases: &[PhaseSpec]) -> Vec<Step> {
    let mut steps = Steps::new(service);
    phases.iter().for_each(|phase| add_phase(state, &mut steps, phase));
    steps.all
}

fn add_phase(state: &State, steps: &mut Steps<'_>, phase: &PhaseSpec) {
    let (service, roles) = (steps.service, member::roles(state, steps.service));
    let slots = match phase.members.as_deref() {
        None | Some("all") => in_order(state, service),
        Some("any") => Vec::from_iter(any(state, service)),
        Some(role) => {
            in_order(state, service).into_iter().filter(|slot| roles.get(slot) == Some(&role)).collect()
        }
    };
    let actions = |step: &StepSpec| match step {
        StepSpec::Stop => vec![Action::Stop],
        StepSpec::Start => vec![Action::Start(None), Action::Wait],
        StepSpec::Restart => vec![Action::Stop, Action::Start(None), Action::Wait],
        StepSpec::Wait => vec![Action::Wait],
        StepSpec::Run(command) => vec![Action::Execute(OperationKind::Run(command.clone()))],
        StepSpec::RunOnPeer(command) => vec![Action::RunOnPeer(command.clone())],
        StepSpec::Job(job) => vec![Action::Execute(OperationKind::Job(job.clone()))],
    };
    if slots.is_empty() {
        // No replica has slot 0, so this step fails. The plan must not succeed without having done anything.
        let phase = format!("select {}", phase.members.as_deref().unwrap_or("all"));
        steps.for_each(&phase, [0], &Action::Wait);
    }
    for slot in slots {
        steps.for_replica(&phase.name, slot, phase.steps.iter().flat_map(actions));
    }
}
