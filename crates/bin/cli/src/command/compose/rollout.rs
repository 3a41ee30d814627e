//! A rollout makes and changes the services of an application, each in its turn, and follows them until all run or have failed.

use super::change::send;
use super::deployment::{Deployment, Failure};
use super::project::{self, key};
use super::report::Report;
use super::service_status::ServiceStatus;
use crate::client::Call;
use crate::command::service::converge;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::{Locations, Project};
use gantry_model::service::ServiceSpec;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A container that no node can run for so long will not run soon.
const UNSCHEDULABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// So long everything must run before it counts as running.
const STABLE_PERIOD: Duration = Duration::from_millis(150);
/// After this time without a result, more is said about what takes so long.
const SLOW_THRESHOLD: Duration = Duration::from_secs(2);
/// The managers are asked ever less often, the longer it takes: first after the shorter of these times.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

/// How a deployment goes.
#[derive(Debug, Default)]
pub struct RolloutOptions {
    /// Services that are replaced even if they have not changed.
    pub forced: BTreeSet<String>,
    /// Whether nothing is shown but errors.
    pub is_quiet: bool,
    /// After so many seconds it is given up.
    pub limit: Option<u64>,
    /// So many seconds containers have to end, in place of what the services say.
    pub grace: Option<i64>,
    /// Services that were changed before.
    pub changed: BTreeSet<String>,
    /// Where the services stand in files, if there are any.
    pub locations: Locations,
    /// The names of the networks in those files, by their keys.
    pub networks: BTreeMap<String, String>,
}

impl RolloutOptions {
    /// The usual course for a project.
    pub fn for_project(project: &Project) -> RolloutOptions {
        let networks = project.networks.iter().map(|(key, network)| (key.clone(), network.name.clone()));
        RolloutOptions {
            locations: project.locations.clone(),
            networks: networks.collect(),
            ..RolloutOptions::default()
        }
    }

    /// Says what a refusal of the daemon is about: the line of the file, if there is one.
    pub fn locate(&self, service: &str, error: Error) -> Error {
        let key = self.locations.key_for_message(service, &error.sentence());
        match self.locations.find(&key) {
            Some(place) => error.about(&format!("{place}: {key}")),
            None => error.about(&format!("service {service}")),
        }
    }

    /// The same for a refusal of the network with this name.
    pub fn locate_network(&self, name: &str, error: Error) -> Error {
        let key =
            self.networks.iter().find(|(_, known)| *known == name).map(|(key, _)| format!("networks.{key}"));
        match key.and_then(|key| Some((self.locations.find(&key)?, key))) {
            Some((place, key)) => error.about(&format!("{place}: {key}")),
            None => error.about(&format!("network {name}")),
        }
    }
}

/// Waits until services run that were changed already.
pub async fn wait(name: &str, changed: BTreeSet<String>, is_quiet: bool, context: &Context) -> Result<()> {
    let deployment = Deployment::at_once(changed.iter().cloned());
    let course = RolloutOptions { is_quiet, changed, ..RolloutOptions::default() };
    deploy(name, deployment, &BTreeMap::new(), &course, context).await.map(drop)
}

/// Makes and changes services, each in its turn, and waits until all of them run. Returns those that were changed.
pub async fn deploy(
    name: &str,
    mut deployment: Deployment,
    wanted: &BTreeMap<String, ServiceSpec>,
    course: &RolloutOptions,
    context: &Context,
) -> Result<BTreeSet<String>> {
    let mut report = Report::new(course.is_quiet);
    let (mut changed, begun) = (course.changed.clone(), Instant::now());
    let mut is_proved = false;
    let mut homeless: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        let services = project::services(name, context).await?;
        let down = down(&services, context).await?;
        for host in down.values() {
            report.say(host, "is down: its containers start when it is back", true);
        }
        let mut seen = poll_statuses(&services, &down, name, context).await?;
        // How an earlier update ended does not matter any more.
        seen.iter_mut()
            .filter(|(name, _)| !changed.contains(*name))
            .for_each(|(_, state)| state.verdict = None);
        homeless.retain(|name, _| seen.get(name).is_some_and(ServiceStatus::is_unschedulable));
        for (name, state) in seen.iter_mut().filter(|(_, state)| state.is_unschedulable()) {
            if homeless.entry(name.clone()).or_insert_with(Instant::now).elapsed() > UNSCHEDULABLE_TIMEOUT {
                state.give_up_without_nodes();
            }
        }
        report_progress(&deployment, &seen, begun.elapsed() > SLOW_THRESHOLD, &mut report);
        if deployment.is_over(&seen) {
            let failures = deployment.failures(&seen);
            if !failures.is_empty() {
                drop(report);
                return Err(explain(failures, &deployment, &seen, &changed, course, context).await);
            }
            // If nothing was changed, there is nothing to prove, and every node knows the containers.
            if changed.is_empty() || is_proved {
                return Ok(changed);
            }
            // A program that can't work usually ends at once. Updates watch their containers themselves.
            let (_, known) = tokio::join!(tokio::time::sleep(STABLE_PERIOD), converge::settled(context));
            known?;
            is_proved = true;
            continue;
        }
        let due = deployment.next(&seen);
        for name in &due {
            let Some(spec) = wanted.get(name) else { continue };
            let known = services.iter().find(|service| service.text("Spec.Name") == spec.name);
            // What has failed is tried again now, because somebody may have removed the cause.
            let has_failed = seen.get(name).is_some_and(|state| state.has_failed() || state.has_gone(spec));
            let is_forced = course.forced.contains(name) || has_failed || deployment.follows(name, &changed);
            let sent = send(spec.clone(), known, is_forced, course.grace, context).await;
            if sent.map_err(|error| course.locate(name, error))? {
                changed.insert(name.clone());
                homeless.remove(name);
            }
        }
        if course.limit.is_some_and(|limit| begun.elapsed().as_secs() >= limit) {
            let late = wanted.keys().filter(|name| !seen.get(*name).is_some_and(ServiceStatus::is_settled));
            let late: Vec<&str> = late.map(String::as_str).collect();
            return Err(Error::Stream(format!("not everything runs in time: {}", late.join(", "))));
        }
        is_proved = false;
        if due.is_empty() {
            let [shortest, longest] = POLL_INTERVALS;
            tokio::time::sleep((begun.elapsed() / 10).clamp(shortest, longest)).await;
        }
    }
}

/// The host names of nodes that are down, by their ids, if that matters to a service with a container on each node.
async fn down(services: &[Value], context: &Context) -> Result<BTreeMap<String, String>> {
    if !services.iter().any(is_everywhere) {
        return Ok(BTreeMap::new());
    }
    let nodes: Value = context.client.get("/nodes").await?;
    let down = nodes.list("").iter().filter(|node| node.text("Status.State") == "down");
    Ok(down.map(|node| (node.text("ID").to_owned(), node.text("Description.Hostname").to_owned())).collect())
}

fn is_everywhere(service: &Value) -> bool {
    !service.at("Spec.Mode.Global").is_null()
}

/// The state of all services of an application, by their keys. Nobody waits for containers on nodes that are down.
async fn poll_statuses(
    services: &[Value],
    down: &BTreeMap<String, String>,
    name: &str,
    context: &Context,
) -> Result<BTreeMap<String, ServiceStatus>> {
    if services.is_empty() {
        return Ok(BTreeMap::new());
    }
    let tasks: Value = context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
    let of = |service: &Value| {
        let is_lost = |task: &Value| is_everywhere(service) && down.contains_key(task.text("NodeID"));
        let own = tasks.list("").iter().filter(|task| task.text("ServiceID") == service.text("ID"));
        let own = own.filter(|task| !is_lost(task));
        ServiceStatus::new(service, &own.collect::<Vec<_>>())
    };
    Ok(services.iter().map(|service| (key(service).to_owned(), of(service))).collect())
}

fn report_progress(
    deployment: &Deployment,
    seen: &BTreeMap<String, ServiceStatus>,
    is_long: bool,
    report: &mut Report,
) {
    let unsent = deployment.left_out();
    for name in deployment.services() {
        let waits = deployment.waits_for(name, seen);
        match seen.get(name) {
            _ if !waits.is_empty() => report.say(name, &format!("waits for {}", waits.join(", ")), false),
            // This is the state of its old version.
            _ if unsent.contains(&name.as_str()) => {}
            Some(state) if is_long && state.preparing > 0 => {
                let text = format!("{}, {} get their image", state.words(), state.preparing);
                report.say(name, &text, false);
            }
            Some(state) if is_long && state.is_held_up() && !state.is_settled() => {
                report.say(name, &format!("{}: {}", state.words(), state.lacks), false);
            }
            Some(state) => report.say(name, &state.words(), state.is_settled()),
            None => {}
        }
    }
}

/// Why services do not run, after what their containers wrote last.
async fn explain(
    failures: Vec<Failure>,
    deployment: &Deployment,
    seen: &BTreeMap<String, ServiceStatus>,
    changed: &BTreeSet<String>,
    course: &RolloutOptions,
    context: &Context,
) -> Error {
    let failed: BTreeSet<String> = failures.iter().map(|failure| failure.service.clone()).collect();
    let mut reasons = Vec::new();
    for Failure { service, reason, task } in failures {
        if let Ok(words) = project::log_tail(&task, context).await
            && !words.trim().is_empty()
        {
            words.lines().for_each(|line| eprintln!("{service} | {line}"));
        }
        let reason = if reason.is_empty() { "it does not run" } else { &reason };
        let place = course.locations.prefix(&course.locations.key_for_message(&service, reason));
        reasons.push(format!("{place}service {service}: {reason}"));
    }
    let runs = |name: &&str| seen.get(*name).is_some_and(|state| state.running > 0);
    let (old, missing): (Vec<&str>, Vec<&str>) = deployment.left_out().into_iter().partition(runs);
    for (what, names) in [("not started", missing), ("not changed", old)] {
        if !names.is_empty() {
            reasons.push(format!("{what}, because they need it: {}", names.join(", ")));
        }
    }
    let returned =
        |name: &String| seen.get(name).is_some_and(|state| state.verdict.is_some() && state.running > 0);
    let new: Vec<&str> = changed.difference(&failed).map(String::as_str).collect();
    if !new.is_empty() && failed.iter().any(returned) {
        let new = new.join(", ");
        reasons.push(format!(
            "these run in their new version: {new}. `gantry rollback` takes all to the last release"
        ));
    }
    Error::Stream(reasons.join("\n"))
}

/// What a deployment has done, in a few words. `before` are the services that it has found, and `removed` the names of some.
pub fn summary(changed: &BTreeSet<String>, before: &[Value], removed: &[String]) -> String {
    /// More services are counted.
    const MAX_LISTED_SERVICES: usize = 5;
    let was_there = |name: &&str| before.iter().any(|service| key(service) == *name);
    let (updated, created): (Vec<&str>, Vec<&str>) = changed.iter().map(String::as_str).partition(was_there);
    let told = |(what, names): (&str, Vec<&str>)| match names.len() {
        0 => None,
        1..=MAX_LISTED_SERVICES => Some(format!("{what} {}", names.join(", "))),
        count => Some(format!("{what} {count} services")),
    };
    let gone = before.iter().filter(|service| removed.iter().any(|name| name == service.text("Spec.Name")));
    let parts = [("created", created), ("updated", updated), ("removed", gone.map(key).collect())];
    let parts: Vec<String> = parts.into_iter().filter_map(told).collect();
    if parts.is_empty() { "nothing has changed".to_owned() } else { parts.join("; ") }
}
