//! Cluster alerts, evaluated on managers: unreachable nodes and managers, broken network paths, missing tasks
//! and failing jobs.

use super::crash_loops::CrashLoops;
use super::rules::Rules;
use super::{Alert, Alerts, ServiceCounts, Severity, certificates};
use crate::Monitor;
use gantry_cluster::Cluster;
use gantry_model::duration;
use gantry_model::image_transfer::DistributedImage;
use gantry_model::job::{JobProblem, JobProblemKind, Run, RunState};
use gantry_model::node::{Availability, Node, NodeState, Reachability};
use gantry_model::operation_status::OperationState;
use gantry_model::service::{Service, ServiceMode, ServiceStatus, UpdateState};
use gantry_model::task::{Task, TaskState};
use gantry_model::time::Time;
use gantry_planner::State;
use gantry_planner::assignment::serves;
use gantry_planner::job::{failed_runs, invalid_schedules, problems};
use gantry_planner::status::{is_up_to_date, latest_tasks, service_status};
use gantry_resources::application::{Application, LABEL_STACK, service_key};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long the alert for an automatic rollback stays active, in seconds.
const ROLLBACK_WINDOW_SECS: i64 = 3600;
/// The maximum number of job alerts. A cluster without free capacity may have thousands of late jobs.
const MAX_JOB_ALERTS: usize = 100;

/// Evaluates the rules that need a manager.
pub(super) fn evaluate(monitor: &Monitor, rules: &Rules) -> Vec<Alert> {
    let Monitor { cluster, settings, .. } = monitor;
    let mut alerts = evaluate_cluster(cluster, &monitor.alerts, settings.serves_https, rules);
    // Only this manager knows its own settings, so the alert belongs to the node.
    if let Some(state) = cluster.known_state().filter(|_| cluster.has_leader() && !cluster.is_leader()) {
        alerts.extend(certificates::settings_mismatch(&state, settings.has_dns_provider, &monitor.name));
    }
    alerts.retain(|alert| rules.has(&alert.rule));
    alerts
}

/// Evaluates the cluster rules, whether or not they are turned on. Returns no alerts unless this node is a
/// manager. Blocking.
pub fn evaluate_cluster(cluster: &Cluster, known: &Alerts, serves_https: bool, rules: &Rules) -> Vec<Alert> {
    let nodes = cluster.known_nodes();
    let Some(state) = cluster.known_state() else { return Vec::new() };
    let now = Timestamp::now();
    let mut alerts = managers(&nodes, cluster.majority(), &cluster.info().error);
    // Without a leader, this manager's view of the cluster is stale.
    if alerts.iter().all(|alert| alert.rule != "NoLeader") {
        alerts.extend(nodes.iter().filter_map(lost));
        alerts.extend(nodes.iter().filter_map(|node| incomplete_drain(&state, node)));
        alerts.extend(nodes.iter().flat_map(|node| paths(&state, node)));
        alerts.extend(nodes.iter().filter_map(clock));
        alerts.extend(nodes.iter().filter_map(other_hostname));
        let mut routes = known.routes.lock();
        let of_routes = routes.evaluate(&state).into_iter().chain(routes.unreachable(&state, cluster.now()));
        alerts.extend(of_routes.map(|it| it.of_service(&state)));
        alerts.extend(known.certificates.lock().evaluate(
            &state,
            serves_https,
            now,
            rules.limits.certificate_expires,
        ));
        alerts.extend(invalid_resources(&state));
        alerts.extend(super::channels::evaluate(&state));
        alerts.extend(super::git::evaluate(&state));
        alerts.extend(super::image_updates::evaluate(&state));
        alerts.extend(super::volumes::evaluate(&state, cluster.now()));
        alerts.extend(super::plans::evaluate(&state, cluster.now()));
        alerts.extend(cluster.known_distributed_images().iter().filter_map(image_at_risk));
        alerts.extend(super::fleet::evaluate(&state));
        alerts.extend(super::subnets::of_cluster(&state));
        alerts.extend(invalid_services(&state));
        alerts.extend(jobs(&state, cluster.now()).into_iter().map(|it| it.of_service(&state)));
        let mut loops = known.crash_loops.lock();
        loops.observe(&state, cluster.now());
        let mut counts = ServiceCounts::default();
        for service in state.persistent_services() {
            let status = service_status(&state, service);
            let is_stopped = service.spec.is_stopped();
            counts.all += usize::from(!is_stopped);
            counts.stopped += usize::from(is_stopped);
            counts.complete += usize::from(
                !is_stopped && status.running_tasks + status.finished_tasks >= status.desired_tasks,
            );
            let own = service_alert(&state, service, &status, &loops, rules, now);
            alerts.extend(own.into_iter().map(|it| it.owned_by(&service.spec.labels)));
        }
        *known.service_counts.lock() = Some(counts);
    }
    alerts.iter_mut().for_each(|alert| alert.is_of_cluster = true);
    alerts
}

fn image_at_risk(
    DistributedImage { image, services, nodes, lacks_copies, error, .. }: &DistributedImage,
) -> Option<Alert> {
    let service = services.first().filter(|_| *lacks_copies)?;
    let alert = Alert::new("ImageAtRisk", Severity::Warning, image).after(120);
    Some(match nodes.first() {
        None => alert
            .summary(format!("No available node has an image that service {service} or its rollback needs."))
            .advice("Bring back a node that had the image, or build and deploy it again".to_owned()),
        Some(node) => alert
            .summary(
                format!(
                    "Only node {node} has an image that service {service} or its rollback needs. {error}"
                )
                .trim_end()
                .to_owned(),
            )
            .advice("Do not remove that node yet. See `gantry image status`".to_owned()),
    })
}

fn invalid_resources(state: &State) -> impl Iterator<Item = Alert> {
    gantry_planner::kinds::invalid(state).map(|(key, error)| {
        let summary = format!("The stored {key} is invalid and has no effect: {error}.");
        let advice =
            format!("Update or remove the resource. For details, run `gantry resource inspect {key}`");
        Alert::new("InvalidResource", Severity::Critical, key.to_string()).summary(summary).advice(advice)
    })
}

fn invalid_services(state: &State) -> impl Iterator<Item = Alert> {
    let labels = state.invalid_labels().map(|(service, error)| (service, error.to_string()));
    labels.chain(invalid_schedules(state)).take(MAX_JOB_ALERTS).map(|(service, error)| {
        let name = &service.spec.name;
        let summary = format!("The stored labels of service {name} are invalid: {error}.");
        let advice =
            format!("Update or remove the service. For details, run `gantry service inspect {name}`");
        Alert::new("InvalidResource", Severity::Critical, format!("service {name}"))
            .owned_by(&service.spec.labels)
            .summary(summary)
            .advice(advice)
    })
}

/// Returns the number of recent task failures per service. The list is empty unless this node is a manager.
pub fn failures(monitor: &Monitor) -> Vec<(String, usize)> {
    let Some(state) = monitor.cluster.known_state() else { return Vec::new() };
    let loops = monitor.alerts.crash_loops.lock();
    state
        .persistent_services()
        .map(|service| (service.spec.name.clone(), loops.failures(&service.id)))
        .collect()
}

fn other_hostname(node: &Node) -> Option<Alert> {
    let (name, reported) = (name(node), &node.description.reported_hostname);
    (!reported.is_empty() && node.spec.name.is_empty()).then(|| {
        Alert::new("NodeNameDiffers", Severity::Warning, name)
            .summary(format!(
                "Node {name} reports the hostname {reported:?}. Another node has that name, or it is a worker, which \
                 cannot rename itself."
            ))
            .advice(format!("If you expect this, choose or confirm its name: `gantry node update --name {name} {name}`"))
    })
}

fn name(node: &Node) -> &str {
    &node.description.hostname
}

/// Returns the alerts for a missing leader or unreachable managers. `majority` is the Raft quorum size, or
/// `None` with etcd. `trouble` is the store's current error.
fn managers(nodes: &[Node], majority: Option<usize>, trouble: &str) -> Vec<Alert> {
    let all: Vec<&Node> = nodes.iter().filter(|node| node.manager_status.is_some()).collect();
    let status = |node: &Node| node.manager_status.clone().unwrap_or_default();
    let silent: Vec<&str> = all
        .iter()
        .filter(|node| status(node).reachability == Some(Reachability::Unreachable))
        .map(|node| name(node))
        .collect();
    if !all.is_empty() && !all.iter().any(|node| status(node).leader) {
        let (reason, remedy) = match majority {
            Some(majority) => (
                format!("quorum requires {majority} of {} managers", all.len()),
                "Restart the other managers. If those managers are permanently lost, run `gantry swarm \
                 repair`",
            ),
            None => (
                format!(
                    "no manager holds the lease in etcd{}{trouble}",
                    if trouble.is_empty() { "" } else { ": " }
                ),
                "Check that etcd is healthy. To see the store status, run this command on each manager: \
                 `gantry swarm store inspect`",
            ),
        };
        let reason = reason.trim_end_matches('.');
        let summary = format!(
            "The managers have no leader: {reason}. Containers keep running, but the cluster cannot accept \
             changes."
        );
        return vec![
            Alert::new("NoLeader", Severity::Critical, "managers").summary(summary).advice(remedy).after(10),
        ];
    }
    if silent.is_empty() {
        return Vec::new();
    }
    let left = all.len() - silent.len();
    let more = match left.saturating_sub(majority.unwrap_or(1)) {
        0 => "If one more manager is lost, the cluster cannot accept changes".to_owned(),
        more => format!("The cluster can tolerate losing {more} more of its managers"),
    };
    let summary = format!("The other managers cannot reach {}. {more}.", silent.join(", "));
    let advice =
        "Restart the unreachable manager, or make another node a manager with `gantry node promote NODE`";
    vec![
        Alert::new("ManagerLost", Severity::Critical, silent.join(", "))
            .summary(summary)
            .advice(advice)
            .after(10),
    ]
}

fn lost(node: &Node) -> Option<Alert> {
    if node.status.state != NodeState::Down {
        return None;
    }
    let reason =
        if node.status.message.is_empty() { String::new() } else { format!(" ({})", node.status.message) };
    let summary = format!("Node {} is not responding{reason}.", name(node));
    let advice = "Gantry reschedules the node's tasks, except for tasks that use volumes. Check that the machine is up, then check its daemon with `systemctl status gantry`";
    Some(
        Alert::new("NodeDown", Severity::Critical, name(node))
            .summary(summary)
            .advice(advice)
            .since(node.status.since),
    )
}

/// Returns an alert if a draining node is still running one-off tasks. A drain waits for these tasks to
/// finish. If such a task never exits, for example a server with `restart: "no"`, the drain never completes.
fn incomplete_drain(state: &State, node: &Node) -> Option<Alert> {
    if node.availability() != Availability::Drain {
        return None;
    }
    let running =
        state.tasks_of_node(&node.id).filter(|task| task.spec.lifecycle.is_one_off() && serves(state, task));
    let services: BTreeSet<&str> = running.map(|task| task.service_name.as_str()).collect();
    let (node, services) = (name(node), Vec::from_iter(services).join(", "));
    (!services.is_empty()).then(|| {
        Alert::new("DrainIncomplete", Severity::Warning, node)
            .summary(format!(
                "Node {node} is drained, but these one-off services still run there: {services}."
            ))
            .advice(
                "Before you shut the node down, wait for these services to finish, or stop them: `gantry \
                 compose stop SERVICE`",
            )
    })
}

fn paths(state: &State, node: &Node) -> impl Iterator<Item = Alert> {
    node.paths.iter().map(|path| {
        let peer = state.nodes().get(path.peer.as_str()).map_or(&*path.peer, |peer| &peer.description.hostname);
        let about = if path.peer == node.id.as_str() { peer.to_owned() } else { format!("{} – {peer}", name(node)) };
        let advice = "Containers on these nodes cannot reach each other. On both nodes, check the firewall and routes with `gantry doctor`";
        Alert::new("PathBroken", Severity::Critical, about).summary(&path.detail).advice(advice).after(10)
    })
}

fn clock(node: &Node) -> Option<Alert> {
    let span = duration::format(Duration::from_secs((node.clock_skew.unsigned_abs() + 500) / 1000));
    let side = if node.clock_skew > 0 { "ahead of" } else { "behind" };
    let summary = format!("The clock of node {} is {span} {side} the cluster time.", name(node));
    let advice = "Logs and processes on the node have the wrong time. Jobs still start on schedule. To enable time synchronization, run `timedatectl set-ntp true`";
    (node.clock_skew != 0).then(|| {
        Alert::new("ClockSkew", Severity::Warning, name(node)).summary(summary).advice(advice).after(10)
    })
}

fn jobs(state: &State, now: Timestamp) -> Vec<Alert> {
    let mut found = problems(state, now);
    found.sort_by_key(|(_, trouble)| trouble.kind);
    let alert = |(name, JobProblem { kind, detail }): (String, JobProblem)| {
        let (rule, severity, advice) = match kind {
            JobProblemKind::Failing => ("JobFails", Severity::Critical, "Check its logs: `gantry job logs"),
            JobProblemKind::Stuck => (
                "JobStuck",
                Severity::Warning,
                "To check the job's runs and settings, run `gantry job inspect --pretty",
            ),
            JobProblemKind::Late => {
                ("JobLate", Severity::Warning, "To see why the job is waiting, run `gantry job history")
            }
        };
        let since = if kind == JobProblemKind::Failing { failing_since(state, &name) } else { None };
        Alert::new(rule, severity, &name)
            .since(since)
            .summary(format!("Job {name} is {kind}: {detail}."))
            .advice(format!("{advice} {name}`"))
    };
    let failed = failed_runs(state).into_iter().map(|run| failed_run(&run));
    found.into_iter().map(alert).chain(failed).take(MAX_JOB_ALERTS).collect()
}

/// Returns when a job started failing, which is the end time of its earliest known failed run since the last
/// success.
fn failing_since(state: &State, name: &str) -> Option<Timestamp> {
    let runs = state.runs_of(&state.service_named(name)?.id);
    let recent = runs.iter().rev().take_while(|run| run.state != RunState::Succeeded);
    recent.filter(|run| run.state.is_failure()).filter_map(|run| run.ended_at).min()
}

fn failed_run(run: &Run) -> Alert {
    let Run { job, number, state, reason, .. } = run;
    Alert::new("JobRunFailed", Severity::Warning, job)
        .summary(format!("Run {number} of job {job} ended with status {}: {reason}.", state.as_str()))
        .advice(format!(
            "This alert resolves after the next successful run. Check the log: `gantry job logs {job} \
             {number}`"
        ))
        .since(run.ended_at)
}

/// Returns an alert if a service in a Swarm job mode has a failed task that will not be restarted.
fn failed_job_service(state: &State, service: &Service) -> Option<Alert> {
    if !service.spec.mode.is_job() {
        return None;
    }
    let task = latest_tasks(state, service).into_iter().find(|task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.desired_state == TaskState::Shutdown
            && is_up_to_date(service, task)
    })?;
    let name = &service.spec.name;
    let summary = format!("Job {name} has failed: {}.", task.status.err.trim_end_matches('.'));
    let advice = format!("Update or remove the job. Check its logs: `gantry service logs --tail 50 {name}`");
    Some(
        Alert::new("JobRunFailed", Severity::Warning, name)
            .summary(summary)
            .advice(advice)
            .since(task.ended_at),
    )
}

/// Returns the most severe alert about a service's tasks. If an update of the service failed, also returns an
/// alert about the update. The two alerts are separate so that an outage is still reported when the update
/// alert is silenced.
fn service_alert(
    state: &State,
    service: &Service,
    status: &ServiceStatus,
    loops: &CrashLoops,
    rules: &Rules,
    now: Timestamp,
) -> Vec<Alert> {
    // The state of a container on an unreachable node is unknown.
    let is_known = |task: &&Arc<Task>| {
        task.status.state != TaskState::Running || task.status.condition.is_some() || serves(state, task)
    };
    let tasks: Vec<&Arc<Task>> = state.tasks_of_service(&service.id).filter(is_known).collect();
    let reason = reason(&tasks);
    let found = [
        update(state, service, &reason, now),
        loops.alert(state, service, rules.limits.task_fails),
        failed_job_service(state, service),
        missing(state, service, status, &reason, rules.limits.tasks_missing),
        runs_nowhere(state, service, status, rules.limits.tasks_missing),
    ];
    let mut found = found.into_iter().flatten().filter(|alert| rules.has(&alert.rule)).peekable();
    let update = found.next_if(|alert| matches!(&*alert.rule, "UpdateRolledBack" | "UpdateFailed"));
    update.into_iter().chain(found.next()).collect()
}

fn update(state: &State, service: &Service, reason: &str, now: Timestamp) -> Option<Alert> {
    let name = &service.spec.name;
    let update = service.update_status.as_ref().filter(|_| !service.awaits_promotion())?;
    let seconds = |at: Time| now.as_second() - at.timestamp().as_second();
    match update.state {
        UpdateState::Paused | UpdateState::RollbackPaused => {
            let summary = format!("The update of {name} is paused: {}.{reason}", update.message);
            let advice = if service.lifecycle().is_compose() {
                "Fix the cause and run `gantry up`. Alternatively, if the application's data is still compatible with the previous version, run `gantry rollback`".to_owned()
            } else {
                format!(
                    "Update the service again, or roll back to the previous version with `gantry service \
                     rollback {name}`"
                )
            };
            Some(
                Alert::new("UpdateFailed", Severity::Critical, name)
                    .summary(summary)
                    .advice(advice)
                    .since(update.started_at),
            )
        }
        // Only an automatic rollback leaves no previous spec. A manual rollback needs no alert.
        UpdateState::RollbackCompleted
            if service.previous_spec.is_none()
                && !was_deployed_since(state, service, update.completed_at)
                && update.completed_at.is_some_and(|at| seconds(at) < ROLLBACK_WINDOW_SECS) =>
        {
            let summary = format!("The last update of {name} failed and was rolled back.{reason}");
            let advice = format!("See why the new version failed: `gantry service ps --no-trunc {name}`");
            Some(
                Alert::new("UpdateRolledBack", Severity::Warning, name)
                    .summary(summary)
                    .advice(advice)
                    .since(update.completed_at),
            )
        }
        _ => None,
    }
}

/// Returns whether the service was part of a successful deployment that started after `time`.
fn was_deployed_since(state: &State, service: &Service, time: Option<Time>) -> bool {
    let application =
        service.spec.labels.get(LABEL_STACK).and_then(|name| state.resources().get::<Application>(name));
    application.iter().flat_map(|it| &it.status.deployments).any(|deployment| {
        deployment.state == OperationState::Succeeded
            && Some(deployment.started_at.into()) > time
            && deployment.applied.contains(service_key(&service.spec))
    })
}

/// Returns an alert if a global service has no eligible nodes and therefore no desired tasks.
fn runs_nowhere(state: &State, service: &Service, status: &ServiceStatus, timeout: u64) -> Option<Alert> {
    let name = &service.spec.name;
    let has_finished =
        || latest_tasks(state, service).iter().any(|task| task.status.state == TaskState::Complete);
    let is_nowhere =
        service.spec.mode == ServiceMode::Global && status.desired_tasks == 0 && !service.spec.is_stopped();
    (is_nowhere && !has_finished()).then(|| {
        Alert::new("TasksMissing", Severity::Warning, name)
            .summary(format!(
                "Global service {name} is not running on any node, because no active node meets the \
                 service's placement constraints."
            ))
            .advice(format!(
                "Compare the service's placement constraints with the nodes that `gantry node ls` lists. \
                 To see the constraints, run `gantry service inspect --pretty {name}`"
            ))
            .after(timeout)
    })
}

fn missing(
    state: &State,
    service: &Service,
    status: &ServiceStatus,
    reason: &str,
    timeout: u64,
) -> Option<Alert> {
    let name = &service.spec.name;
    let (running, replicas) = (status.running_tasks, status.desired_tasks - status.finished_tasks);
    if service.spec.mode.is_job() || running >= replicas {
        return None;
    }
    let severity = if running == 0 { Severity::Critical } else { Severity::Warning };
    let latest = latest_tasks(state, service);
    let has_exited =
        latest.iter().any(|task| task.status.state == TaskState::Complete) && status.finished_tasks == 0;
    let reason =
        if has_exited { " Reason: a container exited with code 0 and will not be restarted" } else { reason };
    let holder = service.plans.iter().find(|plan| !plan.held.is_empty());
    let held = holder.map(|plan| format!(" Reason: plan {} has stopped them", plan.name));
    let summary = format!(
        "Service {name} has {running} of {replicas} containers ready.{}",
        held.as_deref().unwrap_or(reason)
    );
    // Skip the delay if the problem cannot resolve itself.
    let needs_user = latest.iter().any(|task| task.is_stopped_by_user() || task.is_paused());
    let timeout = if needs_user || has_exited { 0 } else { timeout };
    let advice = if let Some(plan) = holder {
        format!("See what the plan is waiting for: `gantry plan inspect {name} {}`", plan.name)
    } else if latest.iter().any(|task| task.is_unhealthy()) {
        format!(
            "A container is unhealthy and will not be restarted automatically. Check its log: `gantry \
             service logs --tail 50 {name}`"
        )
    } else if latest.iter().any(|task| task.is_paused()) {
        "To resume the paused container, go to the application's directory and run `gantry compose unpause`"
            .to_owned()
    } else if (has_exited || latest.iter().any(|task| task.status.state == TaskState::Failed))
        && service.lifecycle().is_compose()
    {
        format!(
            "Check the service's log with `gantry service logs --tail 50 {name}`, fix the cause, and run \
             `gantry up`"
        )
    } else if latest.iter().any(|task| task.is_stopped_by_user()) {
        "To start the service again, run `gantry compose start` in the application's directory".to_owned()
    } else {
        format!("See why the remaining tasks are not ready: `gantry service ps --no-trunc {name}`")
    };
    let absent = latest
        .into_iter()
        .filter(|task| !matches!(task.status.state, TaskState::Running | TaskState::Complete));
    let since = absent.filter_map(|task| task.ended_at.or(task.created_at)).min();
    Some(
        Alert::new("TasksMissing", severity, name)
            .summary(summary)
            .advice(advice)
            .since(since)
            .after(timeout),
    )
}

/// Formats the most recent task error for appending to an alert summary. Returns an empty string if no task
/// has an error.
fn reason(tasks: &[&Arc<Task>]) -> String {
    let told = tasks.iter().filter(|task| !task.status.err.is_empty());
    let newest = told.max_by_key(|task| task.status.timestamp);
    newest.map(|task| format!(" Reason: {}", task.status.err.trim_end_matches('.'))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::routes::tests::with_services;

    #[test]
    fn only_an_automatic_rollback_raises_an_alert_and_it_hides_no_other() {
        let (state, now) = (with_services(&[("web", &[])]), Timestamp::UNIX_EPOCH);
        let mut web = Service::clone(state.service_named("web").unwrap());
        web.update_status = Some(gantry_model::service::UpdateStatus {
            state: UpdateState::RollbackCompleted,
            started_at: None,
            completed_at: Some(now.into()),
            message: String::new(),
        });
        let rules = |web: &Service| {
            let status = service_status(&state, web);
            let alerts = service_alert(&state, web, &status, &CrashLoops::default(), &Rules::default(), now);
            Vec::from_iter(alerts.into_iter().map(|alert| alert.rule))
        };
        assert_eq!(rules(&web), ["UpdateRolledBack", "TasksMissing"]);
        web.previous_spec = Some(Box::new(web.spec.clone()));
        assert_eq!(rules(&web), ["TasksMissing"]);
    }

    #[test]
    fn stored_labels_that_do_not_parse_raise_an_alert() {
        let state = with_services(&[
            ("good", &[("gantry.job.schedule", "@daily")]),
            ("report", &[("gantry.job.schedule", "@daily"), ("gantry.job.retries", "many")]),
        ]);
        let alerts: Vec<Alert> = invalid_services(&state).collect();
        assert_eq!(Vec::from_iter(alerts.iter().map(|alert| alert.about.as_str())), ["service report"]);
        assert!(alerts[0].summary.contains("gantry.job.retries"), "{}", alerts[0].summary);
    }
}
