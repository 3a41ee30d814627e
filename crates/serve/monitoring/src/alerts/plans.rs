//! Alerts for plans, backups, members, and drains that the disruption budget blocks.

use super::{Alert, Severity};
use gantry_model::duration;
use gantry_model::member::MemberProblem;
use gantry_model::plan::{PlanState, PlanView};
use gantry_model::service::Service;
use gantry_model::time::Time;
use gantry_planner::plan_spec::{BACKUP, CHECK, RESTORE, VERIFY, next_state_backup};
use gantry_planner::{State, backup, member, plans};
use gantry_resources::backup_config::{self, BackupConfig};
use jiff::Timestamp;
use std::time::Duration;

/// How long a step may wait before the plan counts as stalled.
const STALLED_AFTER: Duration = Duration::from_mins(10);
/// How long after its scheduled time a backup counts as overdue.
const OVERDUE_AFTER: Duration = Duration::from_hours(1);
/// How long the disruption budget may delay a drain, in seconds. Draining several nodes at once takes turns.
const DRAIN_PENDING_SECS: u64 = 60;
/// How long a member may report a problem, in seconds. A failover blocks commits for a moment.
const PROBLEM_PENDING_SECS: u64 = 10;

pub fn evaluate(state: &State, now: Timestamp) -> Vec<Alert> {
    let mut alerts = Vec::from_iter(recovery(state).or_else(|| state_backup(state, now.into())));
    for service in state.persistent_services().filter(|service| !service.plans.is_empty()) {
        let mut own =
            Vec::from_iter(plans::views(service).filter_map(|view| of_plan(service, view, now.into())));
        own.extend(of_data(state, service));
        own.extend(of_members(state, service));
        own.extend(member::blocked_drains(state, service).next().map(|(_, reason)| {
            let name = &service.spec.name;
            Alert::new("DrainBlocked", Severity::Warning, name)
                .summary(format!("Service {name} still runs on a drained node: {reason}."))
                .advice(format!(
                    "Do not shut the node down yet. Check the other members with `gantry member ls {name}`"
                ))
                .after(DRAIN_PENDING_SECS)
        }));
        alerts.extend(own.into_iter().map(|it| it.owned_by(&service.spec.labels)));
    }
    alerts
}

fn of_plan(service: &Service, PlanView { plan, step, .. }: PlanView, now: Time) -> Option<Alert> {
    let (owner, name, message) = (&service.spec.name, &plan.name, plan.message.trim_end_matches('.'));
    let is_older = |since: Option<Time>, age| since.is_some_and(|since| since.after(age) <= now);
    let inspect = format!("Run `gantry plan inspect {owner} {name}`");
    let alert = match plan.state {
        PlanState::Failed if name == BACKUP => Alert::new("BackupFailed", Severity::Critical, owner)
            .summary(format!("The backup of service {owner} has failed: {message}."))
            .advice(format!("Fix the cause, then run `gantry backup create {owner}`")),
        PlanState::Failed if name == CHECK => Alert::new("BackupCheckFailed", Severity::Critical, owner)
            .summary(format!("The backups of service {owner} may not be restorable: {message}."))
            .advice(format!(
                "If the repository is damaged, rename it in the destination and run `gantry backup create {owner}`. \
                 Otherwise fix the cause. Then run `gantry backup check {owner}`"
            )),
        PlanState::Failed if name == VERIFY => Alert::new("BackupVerifyFailed", Severity::Critical, owner)
            .summary(format!("A backup of service {owner} has failed its verification: {message}."))
            .advice(format!("Fix the cause, take a new backup if necessary, and run `gantry backup verify {owner}`")),
        _ if service.spec.is_stopped() => return None,
        _ if name == BACKUP && plan.task_id.is_none() && is_older(plan.due_since, OVERDUE_AFTER) => {
            Alert::new("BackupOverdue", Severity::Critical, owner)
                .since(plan.due_since)
                .summary(format!("The backup of service {owner} is overdue. Its plan is {}.", plan.state))
                .advice(inspect)
        }
        PlanState::Failed => Alert::new("PlanFailed", Severity::Warning, format!("{owner}/{name}"))
            .summary(format!("Plan {name} of service {owner} has failed at {message}."))
            .advice(match name == RESTORE && !plan.is_unfinished() {
                true => format!("Fix the cause and restore again, or dismiss this with `gantry plan cancel {owner} {name}`"),
                false => format!("Fix the cause, then run `gantry plan retry {owner} {name}`. You can also skip the step"),
            }),
        PlanState::Running if plan.task_id.is_none() && is_older(plan.step_started_at, STALLED_AFTER) => {
            let age = duration::format(STALLED_AFTER);
            Alert::new("PlanStalled", Severity::Warning, format!("{owner}/{name}"))
                .since(plan.step_started_at)
                .summary(format!(
                    "Plan {name} of service {owner} has been waiting for {age} at {step}: {message}."
                ))
                .advice(inspect)
        }
        _ => return None,
    };
    Some(alert)
}

/// Returns the alerts for what the members report, and for members that share a node.
fn of_members(state: &State, service: &Service) -> Vec<Alert> {
    let (name, mut alerts) = (&service.spec.name, Vec::new());
    for (slot, report) in member::reports(state, service) {
        let member = member::name(service, slot);
        for (problem, text) in &report.problems {
            let (severity, advice) = match problem {
                MemberProblem::CommitsBlocked => {
                    (Severity::Critical, format!("Bring a replica back. See `gantry member ls {name}`"))
                }
                MemberProblem::ReplicaLagging => (
                    Severity::Warning,
                    format!("If it does not catch up, run `gantry member replace {name} {member}`"),
                ),
                MemberProblem::ArchiveFailing => (
                    Severity::Critical,
                    format!("Check the backup destination. `gantry service logs {name}` has the cause"),
                ),
                MemberProblem::ArchiveGap => (
                    Severity::Warning,
                    format!("To dismiss this once archiving works, run `gantry backup create {name}`"),
                ),
            };
            let alert = Alert::new(problem.as_str(), severity, format!("{name}/{member}")).advice(advice);
            alerts.push(
                alert
                    .summary(format!("Member {member} of service {name}: {text}."))
                    .after(PROBLEM_PENDING_SECS),
            );
        }
    }
    let shared = member::shared_node(state, service).filter(|_| !service.spec.is_stopped());
    alerts.extend(shared.map(|(node, members)| {
        let (members, node) = (members.join(" and "), state.hostname(node));
        Alert::new("MembersShareNode", Severity::Warning, name)
            .summary(format!(
                "Members {members} of service {name} are on node {node}, and would fail together."
            ))
            .advice("Move the volumes of one of them to another node with `gantry volume move`")
            .after(PROBLEM_PENDING_SECS)
    }));
    alerts
}

/// Returns an alert if a service's data is not what its backups had.
fn of_data(state: &State, service: &Service) -> Option<Alert> {
    let name = service.plan(BACKUP).filter(|_| !state.is_recovering()).map(|_| &service.spec.name)?;
    if let Some(reason) = backup::pause_reason(state, service) {
        let alert = Alert::new("BackupPaused", Severity::Critical, name);
        let summary = format!("The backups of service {name} are paused, because {reason}.");
        return Some(alert.summary(summary).advice(backup::pause_remedy(state, service)));
    }
    let latest = backup::history(state, service)?.latest()?;
    let (before, bytes) = (latest.shrunk_from?, latest.bytes);
    Some(
        Alert::new("BackupShrunk", Severity::Critical, name)
            .since(Some(latest.time))
            .summary(format!("The backups of service {name} have shrunk from {before} to {bytes} bytes."))
            .advice(format!(
                "The earlier backups are kept. Check the service's data and its backup command, then run `gantry \
                 backup create {name}`. If the data has shrunk on purpose, run `gantry backup confirm {name}`"
            )),
    )
}

fn recovery(state: &State) -> Option<Alert> {
    let alert =
        state.is_recovering().then(|| Alert::new("RecoveryUnconfirmed", Severity::Critical, "cluster"))?;
    let summary =
        "The cluster was recovered. Its backups, jobs, Git deployments and notifications are paused.";
    Some(alert.summary(summary).advice(backup::RECOVERY_REMEDY))
}

fn state_backup(state: &State, now: Time) -> Option<Alert> {
    const SUBJECT: &str = "cluster state";
    let config =
        state.resources().get::<BackupConfig>(backup_config::NAME).filter(|it| !it.spec.read_only)?;
    if !config.status.error.is_empty() {
        let summary = format!("The backup of the cluster state has failed: {}.", config.status.error);
        let advice = "Fix the cause. The backup is retried every five minutes";
        return Some(Alert::new("BackupFailed", Severity::Critical, SUBJECT).summary(summary).advice(advice));
    }
    let due = Some(next_state_backup(config.spec, config.status)?.into()).max(config.metadata.updated_at)?;
    (due.after(OVERDUE_AFTER) <= now).then(|| {
        Alert::new("BackupOverdue", Severity::Critical, SUBJECT)
            .since(Some(due))
            .summary("The backup of the cluster state is overdue.")
            .advice(
                "Check that the cluster has a leader, and that the leader can reach the backup destination",
            )
    })
}
