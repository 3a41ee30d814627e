//! Removes an application or some of its services. The managers do the work, and the client follows it.

use super::deployment::{Deployments, IfRunning};
use super::report::Report;
use super::{grace_period, preview, project};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::{Operation, Status};
use gantry_compose::Project;
use gantry_compose::application::is_generated;
use gantry_endpoints::applications::{InspectRemoval, RemoveApplication};
use gantry_model::operation_status::OperationState;
use gantry_model::service::Service;
use gantry_model::task_volume::ANONYMOUS_LABEL;
use gantry_resources::application::api::{DeployRequest, ObjectName};
use gantry_resources::removal::{RemovalProgress, RemovalRequest, VolumePolicy, WaitingFor};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// After this time, the client says what the removal is waiting for.
const SLOW_THRESHOLD: Duration = Duration::from_secs(2);
/// How long after the end of the grace period the client stops waiting.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(60);

/// What to remove, and how.
#[derive(Debug, Default)]
pub struct Options<'a> {
    /// The keys of the services to remove, or `None` for the whole application.
    pub services: Option<Vec<String>>,
    /// The volumes to remove too.
    pub volumes: VolumePolicy,
    /// Whether to also remove the data that was set aside, and the application's images.
    pub purge: bool,
    /// The application's project, if it is known. What it declares as external is kept.
    pub project: Option<&'a Project>,
    /// What to do about a running deployment.
    pub if_running: IfRunning,
    /// Overrides the services' stop grace period, in seconds. A negative value waits without a limit.
    pub timeout: Option<i64>,
    /// Whether to only report what would be removed.
    pub dry_run: bool,
}

/// Starts a removal and follows it. Fails if data remains on a node that is down, or if the removal stops
/// making progress. The managers continue it in both cases.
pub async fn run(name: &str, options: Options<'_>, context: &Context) -> Result<()> {
    let Options { services, volumes, purge, project, if_running, timeout, dry_run } = options;
    let external = project.into_iter().flat_map(external_objects).collect();
    let declared = project.iter().flat_map(|it| it.volumes.values()).filter(|it| !it.external);
    let (declared_volumes, replace) =
        (declared.map(|it| it.name.clone()).collect(), if_running == IfRunning::Cancel);
    let team = project.and_then(gantry_compose::application::team);
    let body =
        RemovalRequest { team, services, volumes, purge, external, declared_volumes, replace, dry_run };
    if dry_run {
        let plan = context.client.call(RemoveApplication { name: name.into(), body }).await?;
        let services = plan.services.into_iter().map(ObjectName::Service);
        services
            .chain(plan.removed)
            .for_each(|object| preview::report_object(Operation::Remove, &object, context));
        plan.kept.iter().for_each(|it| context.output(format!("keep   {}: {}", it.object, it.reason())));
        return Ok(());
    }
    let is_meant = |key: &str| body.services.as_ref().is_none_or(|keys| keys.iter().any(|it| it == key));
    grace_period::give(name, is_meant, timeout, context).await?;
    let submit =
        async || context.client.call(RemoveApplication { name: name.into(), body: body.clone() }).await;
    let first = Deployments::new(name, context).when_due(if_running, submit).await?;
    let mut report = Report::new(context);
    if first.services.is_empty() {
        report.say(name, "not running", true);
    }
    for key in &first.services {
        report.say(key, "stopping", false);
        Operation::Remove.report(Status::Working, "Service", key, context);
    }
    let grace_period = timeout.map_or(first.grace_period, |it| u64::try_from(it).unwrap_or(u64::MAX));
    let deadline = Duration::from_secs(grace_period).saturating_add(OVERDUE_TIMEOUT);
    let last = follow(first.clone(), deadline, &mut report, context).await?;
    for key in first.services.iter().filter(|_| last.waiting.iter().all(|it| it.tasks.is_empty())) {
        report.say(key, "removed", true);
        Operation::Remove.report(Status::Done, "Service", key, context);
    }
    for object in &last.removed {
        // Generated passwords go with the volumes, and cannot be recreated either.
        if matches!(object, ObjectName::Volume(_))
            || matches!((object, volumes), (ObjectName::Secret(_), VolumePolicy::All))
        {
            report.say(&object.to_string(), "removed", true);
        }
        Operation::Remove.report_object(object, context);
    }
    drop(report);
    for kept in first.kept.union(&last.kept) {
        context.warn(format!("{} was not removed because {}", kept.object, kept.reason()));
    }
    let waiting = last.waiting.iter().map(|it| format!("node {} {}", it.node, it.step().message));
    let waiting = Vec::from_iter(waiting).join("; ");
    match last.state {
        OperationState::Succeeded => Ok(()),
        // Containers on a node that is down get no traffic, but data that still exists must not be reported
        // as deleted.
        OperationState::Blocked if last.waiting.iter().all(|it| it.volumes.is_empty()) => {
            context.warn(format!("{waiting}. The removal continues when the node returns"));
            Ok(())
        }
        _ => Err(Error::Stream(format!(
            "the removal of {name} has not finished: {waiting}. The managers continue it. To see its \
             progress, run this command again"
        ))),
    }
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

/// Follows a removal until it has finished, needs a node that is down, or has made no progress for
/// `deadline`.
async fn follow(
    mut progress: RemovalProgress,
    deadline: Duration,
    report: &mut Report,
    context: &Context,
) -> Result<RemovalProgress> {
    let (begun, mut changed_at, mut shown) = (Instant::now(), Instant::now(), BTreeSet::new());
    let mut watch = context.client.watch(InspectRemoval { name: progress.name.clone() });
    while progress.state == OperationState::Running && changed_at.elapsed() < deadline {
        // A removal that has become slow is reported even if nothing changes.
        let next = match tokio::time::timeout(SLOW_THRESHOLD, watch.next()).await {
            Ok(Err(error)) if error.is_not_found() => {
                let name = progress.name;
                return Err(Error::Stream(format!("removal {name} was canceled, or its result has expired")));
            }
            next => next.unwrap_or_else(|_| Ok(progress.clone()))?,
        };
        if next.waiting != progress.waiting {
            changed_at = Instant::now();
        }
        progress = next;
        let is_slow = |it: &&WaitingFor| !it.tasks.is_empty() || !it.error.is_empty();
        for waiting in progress.waiting.iter().filter(is_slow).filter(|_| begun.elapsed() > SLOW_THRESHOLD) {
            let step = waiting.step();
            report.say(&step.name, &step.message, false);
            shown.insert(waiting.node.clone());
        }
        for node in shown.extract_if(.., |node| progress.waiting.iter().all(|it| it.node != *node)) {
            report.say(&format!("node {node}"), "done", true);
        }
    }
    Ok(progress)
}

/// Implements `--renew-anon-volumes`. Removes every service that mounts an anonymous volume, either directly
/// or through `volumes_from`, and removes those volumes. The deployment that follows recreates both the
/// services and the volumes.
pub(crate) async fn remove_anonymous_volumes(
    name: &str,
    request: &DeployRequest,
    timeout: Option<i64>,
    context: &Context,
) -> Result<()> {
    let is_deployed = |service: &Service| request.services.contains_key(project::key(service));
    let has_anonymous = |service: &Service| {
        let mut options = service.spec.task_template.mounts().iter().flat_map(|mount| &mount.volume_options);
        options.any(|it| it.labels.contains_key(ANONYMOUS_LABEL))
    };
    let services = project::services(name, context).await?;
    let (mut chosen, mut others): (Vec<_>, Vec<_>) =
        services.into_iter().partition(|service| is_deployed(service) && has_anonymous(service));
    while let Some(index) =
        others.iter().position(|other| chosen.iter().any(|owner| has_volumes_from(other, owner)))
    {
        let other = others.swap_remove(index);
        if !is_deployed(&other) && !request.remove_first.contains(&other.spec.name) {
            return Err(Error::invalid(format!(
                "cannot renew the anonymous volumes of {name} because service {} also mounts those volumes \
                 through volumes_from. Either add that service to this command, or remove that service \
                 first",
                project::key(&other)
            )));
        }
        chosen.push(other);
    }
    if chosen.is_empty() {
        return Ok(());
    }
    let services = Some(chosen.iter().map(|service| project::key(service).to_owned()).collect());
    let options = Options { services, volumes: VolumePolicy::Anonymous, timeout, ..Options::default() };
    run(name, options, &context.quiet(true)).await
}

fn has_volumes_from(service: &Service, owner: &Service) -> bool {
    let sources = service
        .spec
        .task_template
        .container_spec
        .iter()
        .flat_map(|it| &it.host)
        .flat_map(|it| &it.volumes_from);
    let mut services = sources.filter_map(|source| source.strip_prefix("service:")?.split(':').next());
    services.any(|name| name == owner.spec.name)
}
