//! `gantry down`: removes an application. The managers do the work, and this command follows it.

use super::containers::Nodes;
use super::deployment::{Deployments, IfRunning, pause, retry_unavailable};
use super::json_progress::{Operation, Status};
use super::report::Report;
use super::{Files, grace_period, images, preview, project, provider};
use crate::client::{Call, image_path};
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_compose::Project;
use gantry_compose::application::is_generated;
use gantry_endpoints::applications::{InspectRemoval, RemoveApplication};
use gantry_resources::application::api::ObjectName;
use gantry_resources::removal::{
    KeptObject, RemovalProgress, RemovalRequest, RemovalState, VolumePolicy, WaitingFor,
};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// After this time, the command says what the removal is waiting for.
const SLOW_THRESHOLD: Duration = Duration::from_secs(2);
/// How long after the end of the grace period the command stops waiting.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `gantry down`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Remove the application's volumes and their data
    #[arg(short, long)]
    volumes: bool,
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Fail if a deployment of the application is in progress, instead of canceling it
    #[arg(long)]
    no_wait_for_others: bool,
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Remove images used by services ("local" removes only images that don't have a custom tag)
    #[arg(long, value_name = "WHICH", value_parser = ["all", "local"])]
    rmi: Option<String>,
    /// Accepted for compatibility; orphaned services are always removed
    #[arg(long, hide = true)]
    remove_orphans: bool,
    /// Show what would be removed without removing it
    #[arg(long)]
    dry_run: bool,
    /// Services to remove [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Arguments {
    /// Returns the arguments that remove the whole application, with or without its volumes.
    pub fn all(volumes: bool) -> Self {
        Self { volumes, ..Self::default() }
    }
}

/// Removes the application, or the named services.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let (name, project) = project::named(files, context).await?;
    let if_running = match arguments.services.is_empty() {
        _ if arguments.no_wait_for_others => IfRunning::Fail,
        true => IfRunning::Cancel,
        false => IfRunning::Wait,
    };
    let request = RemovalRequest {
        services: arguments.services.clone(),
        volumes: if arguments.volumes { VolumePolicy::All } else { VolumePolicy::Keep },
        external: project.iter().flat_map(external_objects).collect(),
        ..RemovalRequest::default()
    };
    if arguments.dry_run {
        let body = RemovalRequest { dry_run: true, ..request };
        let plan = context.client.call(RemoveApplication { name, body }).await?;
        let services = plan.services.into_iter().map(ObjectName::Service);
        services.chain(plan.removed).for_each(|object| preview::print_object(Operation::Remove, &object));
        plan.kept.iter().for_each(|it| println!("keep   {}: in use by {}", it.object, it.user));
        return Ok(());
    }
    remove(&name, request, if_running, arguments.timeout, is_quiet, context).await?;
    let Some(mut project) = project else { return Ok(()) };
    project.services.retain(|key, _| arguments.services.is_empty() || arguments.services.contains(key));
    if let Some(which) = &arguments.rmi {
        remove_images(&project, which == "all", &mut Report::new(is_quiet), context).await?;
    }
    if arguments.services.is_empty() { provider::remove(&project, is_quiet).await } else { Ok(()) }
}

/// Returns the objects that a project declares as external, although it may once have created them.
fn external_objects(project: &Project) -> impl Iterator<Item = ObjectName> {
    let volumes = project.volumes.values().filter(|it| it.external);
    let networks = project.networks.values().filter(|it| it.external);
    let secrets = project.secrets.values().filter(|it| it.external && !is_generated(it));
    let configs = project.configs.values().filter(|it| it.external);
    volumes
        .map(|it| ObjectName::Volume(it.name.clone()))
        .chain(networks.map(|it| ObjectName::Network(it.name.clone())))
        .chain(secrets.map(|it| ObjectName::Secret(it.name.clone())))
        .chain(configs.map(|it| ObjectName::Config(it.name.clone())))
}

/// Starts a removal and follows it. `timeout` overrides the services' stop grace period, in seconds.
pub async fn remove(
    name: &str,
    request: RemovalRequest,
    if_running: IfRunning,
    timeout: Option<i64>,
    is_quiet: bool,
    context: &Context,
) -> Result<()> {
    let body = RemovalRequest { replace: if_running == IfRunning::Cancel, ..request };
    let is_meant = |key: &str| body.services.is_empty() || body.services.iter().any(|it| it == key);
    grace_period::give(name, is_meant, timeout, context).await?;
    let submit =
        async || context.client.call(RemoveApplication { name: name.into(), body: body.clone() }).await;
    let first = Deployments::new(name, is_quiet, context).when_due(if_running, submit).await?;
    let mut report = Report::new(is_quiet);
    if first.services.is_empty() {
        report.say(name, "not running", true);
    }
    for key in &first.services {
        report.say(key, "stopping", false);
        Operation::Remove.report(Status::Working, "Service", key);
    }
    // A negative timeout waits for the containers without a limit.
    let grace_period = timeout.map_or(first.grace_period, |it| u64::try_from(it).unwrap_or(u64::MAX));
    let deadline = Duration::from_secs(grace_period).saturating_add(OVERDUE_TIMEOUT);
    let last = follow(first.clone(), deadline, &mut report, context).await?;
    for key in first.services.iter().filter(|_| last.waiting.iter().all(|it| it.tasks.is_empty())) {
        report.say(key, "removed", true);
        Operation::Remove.report(Status::Done, "Service", key);
    }
    for object in &last.removed {
        if let ObjectName::Volume(_) = object {
            report.say(&object.to_string(), "removed", true);
        }
        Operation::Remove.report_object(object);
    }
    drop(report);
    for KeptObject { object, user } in first.kept.union(&last.kept) {
        message!("{object} was not removed because it is in use by {user}");
    }
    let waiting = last.waiting.iter().map(|it| format!("node {} {}", it.node, describe(it)));
    let waiting = Vec::from_iter(waiting).join("; ");
    match last.state {
        RemovalState::Finished => Ok(()),
        // Containers on a node that is down get no traffic, but data that still exists must not be reported
        // as deleted.
        RemovalState::Blocked if last.waiting.iter().all(|it| it.volumes.is_empty()) => {
            message!("WARNING: {waiting}. The removal continues when the node returns");
            Ok(())
        }
        RemovalState::Blocked | RemovalState::Running => Err(Error::Stream(format!(
            "the removal of {name} has not finished: {waiting}. The managers continue it. To see its \
             progress, run this command again"
        ))),
    }
}

/// Polls a removal until it has finished, needs a node that is down, or has made no progress for `deadline`.
async fn follow(
    mut progress: RemovalProgress,
    deadline: Duration,
    report: &mut Report,
    context: &Context,
) -> Result<RemovalProgress> {
    let (begun, mut changed_at, mut shown) = (Instant::now(), Instant::now(), BTreeSet::new());
    while progress.state == RemovalState::Running && changed_at.elapsed() < deadline {
        let (polled_at, name) = (Instant::now(), &progress.name);
        let next = match retry_unavailable(async || {
            context.client.call(InspectRemoval { name: name.clone() }).await
        })
        .await
        {
            Err(error) if error.is_not_found() => {
                return Err(Error::Stream(format!("removal {name} was canceled, or its result has expired")));
            }
            next => next?,
        };
        if next.waiting != progress.waiting {
            changed_at = Instant::now();
        }
        progress = next;
        let is_slow = |it: &&WaitingFor| !it.tasks.is_empty() || !it.error.is_empty();
        for waiting in progress.waiting.iter().filter(is_slow).filter(|_| begun.elapsed() > SLOW_THRESHOLD) {
            report.say(&format!("node {}", waiting.node), &describe(waiting), false);
            shown.insert(waiting.node.clone());
        }
        for node in shown.extract_if(.., |node| progress.waiting.iter().all(|it| it.node != *node)) {
            report.say(&format!("node {node}"), "done", true);
        }
        if progress.state == RemovalState::Running {
            pause(begun, polled_at).await;
        }
    }
    Ok(progress)
}

/// Describes what remains on a node, as in "is down, and still has task shop_web.1".
fn describe(WaitingFor { is_down, tasks, volumes, error, .. }: &WaitingFor) -> String {
    let tasks = tasks.iter().map(|task| format!("task {task}"));
    let left =
        Vec::from_iter(tasks.chain(volumes.iter().map(|volume| format!("volume {volume}")))).join(", ");
    match (is_down, error.is_empty()) {
        (true, _) => format!("is down, and still has {left}"),
        (false, false) => format!("could not be cleaned up: {error}"),
        (false, true) if left.is_empty() => "is being cleaned up".to_owned(),
        (false, true) => format!("still has {left}"),
    }
}

/// Removes the services' images from all nodes, skipping images that are still in use.
async fn remove_images(project: &Project, all: bool, report: &mut Report, context: &Context) -> Result<()> {
    let services = project.services.iter().filter(|(_, service)| all || service.image.is_empty());
    let names: BTreeSet<String> = services.map(|(key, _)| images::name(project, key)).collect();
    for node in Nodes::all(context).await? {
        for name in &names {
            match node.client.execute(Call::delete(format!("/images/{}", image_path(name)))).await {
                Err(error) if error.is_not_found() => {}
                Err(error @ Error::Daemon { status: 409, .. }) => {
                    message!("image {name} was not removed: {}", error.sentence());
                }
                removed => {
                    removed?;
                    report.say(&format!("image {name}"), "removed", true);
                    Operation::Remove.report_completed("Image", name);
                }
            }
        }
    }
    Ok(())
}
