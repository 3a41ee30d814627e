//! Derives the events of deployments, restarts, node losses and backups from two versions of the state.

use crate::application;
use crate::plan_spec::{BACKUP, RESTORE};
use crate::resource::Typed;
use crate::state::State;
use crate::table::Changed;
use crate::team;
use gantry_model::history::{Event, EventStatus, EventType};
use gantry_model::job::is_transient;
use gantry_model::node::{Node, NodeState};
use gantry_model::operation_status::OperationState;
use gantry_model::plan::PlanState;
use gantry_model::service::{LABEL_STACK, Service, UpdateState};
use gantry_model::task::{Task, TaskKind, TaskState};
use gantry_model::team::{owner_labels, team_of};
use gantry_model::time::Time;
use gantry_resources::Resource;
use gantry_resources::application::{Application, DeploymentStatus, service_key};
use gantry_resources::backup_config::BackupConfig;
use gantry_resources::git_repository::{EnvironmentState, GitRepository};
use gantry_resources::release::{Release, ReleaseState};
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A new leader compares the state with an empty one, and so finds what the last leader may have missed. It
/// ignores what is older than this, which the history may have dropped already.
pub const MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

/// Returns what has happened between `old` and `new`. Reads only the objects that have changed.
pub fn between(old: &State, new: &State, now: Timestamp) -> Vec<Event> {
    let mut events = Vec::new();
    for (before, application) in written::<Application>(old, new) {
        events.extend(deployments(new, before, application));
    }
    events.extend(written::<GitRepository>(old, new).filter_map(|(before, it)| failed_commit(before, it)));
    events.extend(written::<BackupConfig>(old, new).filter_map(|(before, it)| state_backup(before, it)));
    events.extend(written::<Release>(old, new).filter_map(|(before, it)| staged_release(new, before?, it)));
    let gone =
        new.resources().changes(old.resources(), Release::KIND).into_iter().filter(|it| it.now.is_none());
    events.extend(gone.filter_map(|it| abandoned_release(it.before?.typed().ok()?, now)));
    // A removal gets the present time, at which its team's name may belong to a new team.
    let has_same_team = |service: &Service| {
        let name = team_of(&service.spec.labels);
        team::created_at(old, name) == team::created_at(new, name)
    };
    let mut removed = Vec::new();
    for Changed { before, now: after } in new.services().changes(old.services()) {
        let before: Option<&Service> = before.map(|it| &**it);
        match after {
            Some(service) => {
                events
                    .extend(update(new, before, service).filter(|it| !is_part_of_release(new, service, it)));
                events.extend([BACKUP, RESTORE].into_iter().filter_map(|name| plan(before, service, name)));
            }
            None => removed.extend(before.filter(|it| !is_transient(&it.spec) && has_same_team(it))),
        }
    }
    events.extend(by_owner(removed).map(|(labels, names)| {
        let about = labels.get(LABEL_STACK).unwrap_or(&names);
        let message = format!("These services were removed: {names}.");
        event(EventType::Deployment, EventStatus::Removed, about, (now, now), message).owned_by(&labels)
    }));
    for Changed { before, now: task } in new.tasks().changes(old.tasks()) {
        let has_ended = before.is_some_and(|it| it.status.state.is_terminal());
        events.extend(task.filter(|_| !has_ended).and_then(|task| restart(new, task)));
    }
    for Changed { before, now: node } in new.nodes().changes(old.nodes()) {
        let is_down = |node: &Node| node.status.state == NodeState::Down;
        if let Some(node) = node.filter(|it| is_down(it) && !before.is_some_and(|it| is_down(it))) {
            events.extend(node_loss(new, node));
        }
    }
    events.retain(|event| now.duration_since(event.end()) < MAX_AGE);
    events.into_iter().map(Event::sanitized).collect()
}

/// Returns the resources of one kind that were written, each with its earlier version.
fn written<'s, R: Resource>(
    old: &'s State,
    new: &'s State,
) -> impl Iterator<Item = (Option<Typed<'s, R>>, Typed<'s, R>)> {
    new.resources().changes(old.resources(), R::KIND).into_iter().filter_map(|change| {
        let now = change.now?.typed::<R>().ok()?;
        let before = change.before.and_then(|it| it.typed::<R>().ok());
        Some((before.filter(|it| it.metadata.id == now.metadata.id), now))
    })
}

fn event(
    r#type: EventType,
    status: EventStatus,
    about: &str,
    (time, end): (Timestamp, Timestamp),
    message: String,
) -> Event {
    Event {
        time,
        ended_at: Some(end.max(time)),
        r#type,
        status,
        about: about.to_owned(),
        message,
        ..Event::default()
    }
}

/// Groups services by team and application. Returns the labels of each group, and the names of its services.
fn by_owner<'s>(
    services: impl IntoIterator<Item = &'s Service>,
) -> impl Iterator<Item = (BTreeMap<String, String>, String)> {
    let mut groups = BTreeMap::<_, BTreeSet<&str>>::new();
    for Service { spec, .. } in services {
        groups.entry(owner_labels(&spec.labels)).or_default().insert(&spec.name);
    }
    groups.into_iter().map(|(labels, names)| (labels, Vec::from_iter(names).join(", ")))
}

/// Returns the deployments that have ended since `before`, or without it, the last one that has ended.
pub fn deployments(
    state: &State,
    before: Option<Typed<'_, Application>>,
    application: Typed<'_, Application>,
) -> Vec<Event> {
    let last_ended = |it: Typed<'_, Application>| {
        it.status.deployments.iter().rfind(|it| it.state.has_ended()).map_or(0, |it| it.generation)
    };
    let known = before.map_or(last_ended(application).saturating_sub(1), last_ended);
    let new =
        application.status.deployments.iter().filter(|it| it.state.has_ended() && it.generation > known);
    new.filter_map(|it| deployment(state, application, it)).collect()
}

/// Returns whether an update has promoted or aborted a staged release, which has an event of its own.
fn is_part_of_release(state: &State, service: &Service, update: &Event) -> bool {
    let last = service.spec.labels.get(LABEL_STACK).and_then(|name| application::releases(state, name).pop());
    last.is_some_and(|it| {
        it.status.staged_services.contains(service_key(&service.spec))
            || it.metadata.updated_at.is_some_and(|time| update.time <= time.timestamp())
    })
}

/// Returns an event for a release that was removed with its application while it was staged.
fn abandoned_release(release: Typed<'_, Release>, now: Timestamp) -> Option<Event> {
    let Typed { metadata, spec, status, .. } = release;
    let name = metadata.labels.get(LABEL_STACK).filter(|_| status.state == ReleaseState::Staged)?;
    let message = format!("Release {} of {name} was removed before its promotion.", spec.number);
    let period = (metadata.created_at?.timestamp(), now);
    let event = event(EventType::Deployment, EventStatus::Canceled, name, period, message);
    Some(Event { release: Some(spec.number), ..event }.owned_by(&metadata.labels))
}

/// Returns the deployment of a release whose blue-green or canary updates have just ended.
fn staged_release(state: &State, before: Typed<'_, Release>, release: Typed<'_, Release>) -> Option<Event> {
    let has_ended = before.status.state == ReleaseState::Staged && release.status.state.is_final();
    let name = release.metadata.labels.get(LABEL_STACK).filter(|_| has_ended)?;
    let application = state.resources().get::<Application>(name)?;
    let own = application.status.deployments.iter().find(|it| it.release == Some(release.spec.number))?;
    let event = deployment(state, application, own)?;
    Some(Event { ended_at: event.ended_at.max(release.metadata.updated_at.map(Time::timestamp)), ..event })
}

fn deployment(
    state: &State,
    Typed { metadata, spec, status, .. }: Typed<'_, Application>,
    deployment: &DeploymentStatus,
) -> Option<Event> {
    let DeploymentStatus { user, started_at, release, changed, .. } = deployment;
    let name = &metadata.name;
    let source = release.and_then(|it| state.resources().get::<Release>(&format!("{name}.release-{it}")));
    let origin = match source.map(|it| &it.spec.source).filter(|it| !it.is_empty()) {
        Some(source) => format!("by {user} from {source}"),
        None => format!("by {user}"),
    };
    let subject = match release {
        // Its source is `release NUMBER: SOURCE`.
        Some(_) if let Some(rollback) = source.filter(|it| it.spec.is_rollback) => {
            format!(
                "The rollback of {name} to {} by {user}",
                rollback.spec.source.split(':').next().unwrap_or_default()
            )
        }
        Some(number) => format!("The deployment of release {number} of {name} {origin}"),
        None => format!("A deployment of {name} {origin}"),
    };
    let services = || application::services(state, name);
    let is_staged =
        source.is_some_and(|it| !it.status.state.is_final()) && services().any(|it| it.awaits_promotion());
    let stopped = services().filter(|it| it.spec.is_stopped()).map(|it| service_key(&it.spec));
    let stopped =
        Vec::from_iter(stopped.filter(|key| release.is_none() && changed.iter().any(|it| it == key)));
    let (result, message) = match deployment.state {
        OperationState::Succeeded if is_staged => return None,
        OperationState::Succeeded if source.is_some_and(|it| it.status.state == ReleaseState::Aborted) => {
            (EventStatus::Canceled, format!("{subject} was aborted before its promotion."))
        }
        OperationState::Succeeded if !stopped.is_empty() => (
            EventStatus::Stopped,
            format!("These services of {name} were stopped by {user}: {}.", stopped.join(", ")),
        ),
        OperationState::Succeeded if !changed.is_empty() => {
            let changed = Vec::from_iter(changed.iter().map(String::as_str)).join(", ");
            (EventStatus::Succeeded, format!("{subject} has succeeded. Changed services: {changed}."))
        }
        // A script may run `gantry up` every minute.
        OperationState::Succeeded if spec.remove_first.is_empty() && spec.remove_last.is_empty() => {
            return None;
        }
        OperationState::Succeeded => (EventStatus::Succeeded, format!("{subject} has succeeded.")),
        OperationState::Canceled => {
            (EventStatus::Canceled, format!("{subject} has ended: {}.", deployment.reason()))
        }
        _ => (
            EventStatus::Failed,
            format!("{subject} has failed: {}.", deployment.reason().trim_end_matches('.')),
        ),
    };
    let next = status.deployments.iter().find(|it| it.generation > deployment.generation);
    let end = next.map(|it| it.started_at).or(metadata.updated_at.map(Time::timestamp))?;
    let task = deployment.failures.iter().map(|it| &it.task).find(|it| !it.is_empty());
    let advice = match task.and_then(|it| state.task(it)) {
        Some(task) => log_advice(task, end),
        None if result == EventStatus::Failed => {
            format!("Check the services with `gantry stack ps --no-trunc {name}`")
        }
        None => String::new(),
    };
    let event = event(EventType::Deployment, result, name, (*started_at, end), message);
    Some(Event { release: *release, advice, ..event }.owned_by(&metadata.labels))
}

/// A commit whose tests or build have failed never becomes a deployment of its application.
fn failed_commit(
    before: Option<Typed<'_, GitRepository>>,
    repository: Typed<'_, GitRepository>,
) -> Option<Event> {
    let name = &repository.metadata.name;
    let failure = |it: Typed<'_, GitRepository>| {
        let branch = it.status.environments.iter().find(|it| it.application == *name)?;
        let time = branch.updated_at.filter(|_| branch.state == EnvironmentState::Failed)?;
        Some((time.timestamp(), branch.short_commit().to_owned()))
    };
    let (time, commit) = failure(repository).filter(|it| before.and_then(failure).as_ref() != Some(it))?;
    let message = format!("Commit {commit} was not deployed as {name}.");
    let event = event(EventType::Deployment, EventStatus::Failed, name, (time, time), message);
    let advice = format!("See why with `gantry git logs {name}`");
    Some(Event { advice, ..event }.owned_by(&repository.metadata.labels))
}

/// Returns the result of a service's update, unless it is a part of an application's deployment.
fn update(state: &State, before: Option<&Service>, service: &Service) -> Option<Event> {
    let status = service.update_status.as_ref().filter(|_| !service.awaits_promotion())?;
    let (name, started_at) = (&service.spec.name, status.started_at?);
    let application =
        service.spec.labels.get(LABEL_STACK).and_then(|it| state.resources().get::<Application>(it));
    if before.is_some_and(|it| it.update_status == service.update_status)
        || application
            .is_some_and(|it| it.status.running().is_some() || Some(started_at) <= it.metadata.updated_at)
    {
        return None;
    }
    let (result, words) = match status.state {
        UpdateState::Updating | UpdateState::RollbackStarted => return None,
        UpdateState::Completed => (EventStatus::Succeeded, "was updated"),
        // Only an automatic rollback leaves no previous spec.
        UpdateState::RollbackCompleted if service.previous_spec.is_some() => {
            (EventStatus::Succeeded, "was rolled back")
        }
        UpdateState::RollbackCompleted => (EventStatus::Failed, "has failed to update, and was rolled back"),
        UpdateState::Paused | UpdateState::RollbackPaused => (EventStatus::Failed, "has failed to update"),
    };
    let period = (started_at.timestamp(), status.completed_at.or(service.updated_at)?.timestamp());
    let mut event = event(EventType::Deployment, result, name, period, format!("Service {name} {words}."));
    if result == EventStatus::Failed {
        event.advice = format!("See why with `gantry service ps --no-trunc {name}`");
    }
    Some(event.owned_by(&service.spec.labels))
}

fn plan(before: Option<&Service>, service: &Service, name: &str) -> Option<Event> {
    let (plan, owner) = (service.plan(name)?, &service.spec.name);
    if before
        .and_then(|it| it.plan(name))
        .is_some_and(|it| (it.state, it.started_at) == (plan.state, plan.started_at))
    {
        return None;
    }
    let (status, end, result) = match plan.state {
        PlanState::Complete => (EventStatus::Succeeded, plan.succeeded_at, "has succeeded".to_owned()),
        PlanState::Failed => (
            EventStatus::Failed,
            service.updated_at,
            format!("has failed: {}", plan.message.trim_end_matches('.')),
        ),
        _ => return None,
    };
    let (period, message) = (
        (plan.started_at?.timestamp(), end?.timestamp()),
        format!("The {name} of service {owner} {result}."),
    );
    // The rule keeps a restore apart from the backups around it.
    let event = Event { rule: name.to_owned(), ..event(EventType::Backup, status, owner, period, message) };
    Some(event.owned_by(&service.spec.labels))
}

fn state_backup(before: Option<Typed<'_, BackupConfig>>, config: Typed<'_, BackupConfig>) -> Option<Event> {
    let time = config
        .status
        .attempted_at
        .filter(|at| before.is_none_or(|it| it.status.attempted_at != Some(*at)))?;
    let (status, result) = match config.status.error.trim_end_matches('.') {
        "" => (EventStatus::Succeeded, "has succeeded".to_owned()),
        error => (EventStatus::Failed, format!("has failed: {error}")),
    };
    let message = format!("The backup of the cluster state {result}.");
    Some(event(EventType::Backup, status, "cluster state", (time.timestamp(), time.timestamp()), message))
}

fn restart(state: &State, task: &Task) -> Option<Event> {
    let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let service =
        state.service(&task.service_id).filter(|_| has_failed && task.kind() == TaskKind::Replica)?;
    let time = task.ended_at.filter(|_| !service.has_stopped(task))?.timestamp();
    let (name, node, error) =
        (&service.spec.name, state.hostname(&task.node_id), task.status.err.trim_end_matches('.'));
    let message = format!("A container of service {name} has failed on node {node}: {error}.");
    let event = event(EventType::Restart, EventStatus::Failed, name, (time, time), message);
    Some(Event { advice: log_advice(task, time), ..event }.owned_by(&service.spec.labels))
}

/// Returns a command that shows why a task has failed by `end`, and that works after the task is gone.
fn log_advice(task: &Task, end: Timestamp) -> String {
    /// Allows for the difference between the clocks of the cluster and of a node.
    const MARGIN: SignedDuration = SignedDuration::from_secs(2);
    let (since, until) = (task.created_at.map_or(end, Time::timestamp) - MARGIN, end + MARGIN);
    let name = &task.service_name;
    format!("Check the log with `gantry service logs --since {since:.0} --until {until:.0} --tail 50 {name}`")
}

/// Returns an event for each application that had containers on a node. The cluster has the alert.
fn node_loss(state: &State, node: &Node) -> Vec<Event> {
    let Some(since) = node.status.since else { return Vec::new() };
    let (name, time) = (&node.description.hostname, since.timestamp());
    let running = state.tasks_of_node(&node.id).filter(|task| task.status.state == TaskState::Running);
    let services = running.filter_map(|task| state.service(&task.service_id)).map(|it| &**it);
    let lost = by_owner(services).map(|(labels, names)| {
        let message = format!("Node {name} has stopped responding. It ran containers of {names}.");
        event(EventType::Node, EventStatus::Failed, name, (time, time), message).owned_by(&labels)
    });
    lost.collect()
}
