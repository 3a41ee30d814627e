//! The endpoints behind `gantry down`: admission of a removal, its progress, and each node's part of it.

use super::deploy::{check_name, common_labels, out_of_sequence};
use super::dry_run::random;
use crate::daemon::{Daemon, Shared};
use crate::routes::images::prune_unneeded;
use crate::routes::jobs::refused;
use crate::routes::secrets::certificate_user;
use crate::routes::settings::{missing, state};
use crate::routes::volumes::{shown_user, unknown_users};
use gantry_api::volume::VolumeList;
use gantry_auth::resource::{Resource, kind_of_data, require_for_resource};
use gantry_auth::{Principal, admission};
use gantry_cluster::ErrorKind;
use gantry_endpoints::applications::{InspectRemoval, RemoveApplication};
use gantry_endpoints::internal::CleanUpNode;
use gantry_engine::{ContainerView, RemoveOptions, VolumeView};
use gantry_executor::LABEL_SERVICE_ID;
use gantry_executor::faults::nodes::NodeRequest;
use gantry_http_server::ApiError;
use gantry_images::Image;
use gantry_model::id::ResourceId;
use gantry_model::secret::DataSpec;
use gantry_model::task_volume::is_set_aside;
use gantry_model::team::{COPY_APPLICATION_LABEL, TEAM_LABEL, set_team, team_of};
use gantry_planner::application::removal::{self, Submission};
use gantry_planner::application::{self};
use gantry_planner::history;
use gantry_planner::resource::Typed;
use gantry_planner::usage::Scope;
use gantry_planner::validate::ValidationError;
use gantry_planner::{State, kinds};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::Resource as _;
use gantry_resources::application::api::ObjectName;
use gantry_resources::application::{Application, LABEL_PROJECT, LABEL_STACK};
use gantry_resources::removal::{
    KeptObject, NodeCleanup, NodeCleanupResult, Purge, Removal, RemovalProgress, RemovalRequest,
    RemovalStatus, Selector, VolumePolicy,
};
use http::Method;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The label that marks the containers of `compose run`.
const LABEL_ONE_OFF: &str = "com.docker.compose.oneoff";
/// Docker's default stop timeout, in seconds.
const DEFAULT_GRACE_PERIOD: u64 = 10;
/// How long a node waits for its agent to remove the containers of ended tasks, before it tries that itself.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a dry run waits for the volumes of a node.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub async fn submit(
    daemon: Shared,
    principal: Principal,
    RemoveApplication { name, body: request }: RemoveApplication,
) -> Result<RemovalProgress, ApiError> {
    check_name(&name)?;
    let (state, now) = (state(&daemon).await?, daemon.cluster.now());
    let mut submission = admit(&daemon, &principal, &state, &name, &request)?;
    principal.audit_event.is_about("remove", Application::KIND, &name);
    let (services, generation) = (&submission.spec.services, submission.generation);
    let specs =
        services.keys().filter_map(|id| state.service(id)?.spec.task_template.container_spec.as_ref());
    let periods = specs.filter_map(|it| u64::try_from(it.stop_grace_period? / 1_000_000_000).ok());
    let grace_period = periods.fold(DEFAULT_GRACE_PERIOD, u64::max);
    let mut progress = RemovalProgress {
        services: services.values().cloned().collect(),
        state: gantry_model::operation_status::OperationState::Succeeded,
        ..Default::default()
    };

    let changes = removal::submit(&state, &Submission { replace: true, ..submission.clone() }, now);
    let after = match changes {
        Err(ValidationError::OutOfSequence) => return Err(out_of_sequence(&state, &name, generation)),
        changes => state.preview(now, &changes.map_err(refused)?).map_err(refused)?,
    };
    let mut certificates = BTreeSet::new();
    submission.spec.secrets.retain(|id| {
        let found = state.secret(id).and_then(|it| Some((it, certificate_user(&after, it, now)?.0)));
        let kept = found.map(|(it, user)| KeptObject {
            object: ObjectName::Secret(it.spec.name.clone()),
            user: Some(user.to_string()),
        });
        kept.map(|kept| certificates.insert(kept)).is_none()
    });
    let spec = &submission.spec;
    if request.dry_run {
        let planned = removal::preview(&after, spec, list_volumes(&daemon, &state, spec).await, now);
        (progress.removed, progress.kept) = (planned.removed, planned.kept);
    } else if daemon.cluster.is_inactive() {
        // Without a cluster there are no services, but volumes may remain.
        let cleanup = NodeCleanup { volumes: spec.volumes.clone(), ..NodeCleanup::default() };
        NodeCleanupResult { removed: progress.removed, kept: progress.kept } =
            clean(&daemon, &cleanup).await?;
    } else {
        // A repeated `down` follows the removal that is still waiting.
        let is_repeated = |it: &Typed<'_, Removal>| {
            generation == 0
                && spec.services.is_empty()
                && it.spec.containers == spec.containers
                && (spec.volumes.is_none() || it.spec.volumes == spec.volumes)
                && (spec.purge.is_none() || it.spec.purge == spec.purge)
                && spec.networks.is_subset(&it.spec.networks)
                && spec.secrets.is_subset(&it.spec.secrets)
                && spec.configs.is_subset(&it.spec.configs)
        };
        let earlier = removal::unfinished(&state, &name).find(is_repeated).map(|it| it.metadata.name.clone());
        let removal = earlier.clone().unwrap_or_else(|| submission.name());
        if earlier.is_none() {
            await_history(&daemon, &name).await;
            daemon.cluster.remove_application(submission).await.map_err(|error| match error.kind {
                ErrorKind::OutOfSequence => out_of_sequence(&state, &name, generation),
                _ => error.into(),
            })?;
        }
        let state = daemon.cluster.known_state().unwrap_or_default();
        let stored =
            state.resources().get::<Removal>(&removal).ok_or_else(|| missing::<Removal>(&removal))?;
        progress = RemovalProgress { grace_period, ..removal::progress(&state, stored) };
    }
    progress.kept.append(&mut certificates);
    Ok(for_client(&principal, progress))
}

/// Gives the history time to record the last deployment, which a script may remove as soon as it has failed.
async fn await_history(daemon: &Daemon, name: &str) {
    let cluster = &daemon.cluster;
    let is_behind =
        || cluster.known_state().is_some_and(|state| history::is_behind(&state, name, cluster.now()));
    let Some(mut changes) = cluster.watch_state() else { return };
    let recorded = async { while is_behind() && changes.changed().await.is_ok() {} };
    drop(tokio::time::timeout(HISTORY_TIMEOUT, recorded).await);
}

/// Asks the nodes that are up which of their volumes a removal would delete and keep.
async fn list_volumes(daemon: &Daemon, state: &State, spec: &Removal) -> RemovalStatus {
    let Some(selector) = &spec.volumes else { return RemovalStatus::default() };
    let request = NodeRequest { method: Method::GET, target: "/volumes", timeout: LIST_TIMEOUT };
    let (lists, _) = request.ask_all::<VolumeList>(&daemon.cluster, state).await;
    let local = lists.into_values().flat_map(|list| list.volumes).filter(|it| it.cluster_volume.is_none());
    let volumes = local.map(|it| (it.name, it.labels.unwrap_or_default()));
    let (own, kept) = selector.partition(&spec.mounted, volumes);
    RemovalStatus { removed: own.into_iter().map(ObjectName::Volume).collect(), kept, ..Default::default() }
}

/// Checks the principal's permissions, and selects what it may delete.
fn admit(
    daemon: &Daemon,
    principal: &Principal,
    state: &State,
    name: &str,
    request: &RemovalRequest,
) -> Result<Submission, ApiError> {
    let verb = if request.services.is_none() { Verb::Delete } else { Verb::Read };
    admission::application::require(principal, state, name, verb)?;
    let services: Vec<&Labels> = application::services(state, name).map(|it| &it.spec.labels).collect();
    let mut labels = match state.resources().get::<Application>(name) {
        Some(stored) if services.is_empty() => stored.metadata.labels.clone(),
        _ => common_labels(&services),
    };
    labels.insert(LABEL_STACK.to_owned(), name.to_owned());
    let stored = application::owner_labels(state, name).map(team_of);
    labels.extend(stored.or(request.team.as_deref()).map(|team| (TEAM_LABEL.to_owned(), team.to_owned())));
    if services.is_empty() {
        admission::application::claim(principal, Verb::Delete, name, &mut labels)?;
    }
    let team = team_of(&labels).to_owned();
    set_team(&mut labels, &team);
    let may_delete = |kind, name: &str, labels: &Labels| {
        let spec = DataSpec { name: name.to_owned(), labels: labels.clone(), ..DataSpec::default() };
        let kind = if kind == Kind::Network { kind } else { kind_of_data(kind, &spec) };
        principal.may(&Operation::new(Verb::Delete, kind, name, labels))
    };
    let mut submission = Submission::new(state, name, labels, request, may_delete).map_err(refused)?;
    submission.id = ResourceId::from_random(random()?);
    for service in submission.spec.services.keys().filter_map(|id| state.service(id)) {
        admission::resource(&daemon.authorizer, principal, Verb::Delete, &Resource::service(service))?;
    }
    // Nodes act later, without the client, so its permissions are turned into names and labels.
    let selector = |kind, label: &str, separator: char| {
        let completed = |prefix: String| {
            let labels = [(label, name), (TEAM_LABEL, &team)];
            let mut labels = Labels::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
            principal.claim(Verb::Delete, kind, &format!("{prefix}*"), &mut labels)?;
            set_team(&mut labels, &team);
            Ok::<_, ApiError>(Selector { labels, prefix, ..Selector::default() })
        };
        completed(String::new()).or_else(|_| completed(format!("{name}{separator}")))
    };
    if request.volumes != VolumePolicy::Keep {
        submission.select_volumes(state, request, selector(Kind::Volume, LABEL_PROJECT, '_')?);
    }
    if request.purge && submission.is_whole && request.volumes == VolumePolicy::All {
        let copies = selector(Kind::Volume, COPY_APPLICATION_LABEL, '_')?;
        let images = selector(Kind::Image, LABEL_STACK, '-')?;
        submission.spec.purge = Some(Purge { copies, images });
    }
    submission.spec.containers =
        selector(Kind::Container, LABEL_PROJECT, '-').ok().filter(|_| submission.is_whole);
    for selector in submission.spec.containers.iter_mut() {
        selector.labels.insert(LABEL_ONE_OFF.to_owned(), "True".to_owned());
    }
    Ok(submission)
}

pub async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectRemoval { name }: InspectRemoval,
) -> Result<RemovalProgress, ApiError> {
    let state = state(&daemon).await?;
    let stored = state.resources().get::<Removal>(&name).ok_or_else(|| missing::<Removal>(&name))?;
    require_for_resource(
        &principal,
        Verb::Read,
        kinds::find(Removal::KIND).map_err(refused)?,
        stored.metadata,
    )?;
    Ok(for_client(&principal, removal::progress(&state, stored)))
}

/// Hides the names of other teams' services.
fn for_client(principal: &Principal, progress: RemovalProgress) -> RemovalProgress {
    let shown =
        |kept: KeptObject| KeptObject { user: kept.user.map(|user| shown_user(principal, user)), ..kept };
    RemovalProgress { kept: progress.kept.into_iter().map(shown).collect(), ..progress }
}

pub async fn clean_up(
    daemon: Shared,
    CleanUpNode { body }: CleanUpNode,
) -> Result<NodeCleanupResult, ApiError> {
    // A leader that disconnects must not leave a volume without its record.
    let cleaned = gantry_task::spawn(async move { clean(&daemon, &body).await }).await;
    cleaned.map_err(|error| ApiError::internal(format!("failed to clean up: {error}")))?
}

async fn clean(daemon: &Daemon, cleanup: &NodeCleanup) -> Result<NodeCleanupResult, ApiError> {
    remove_containers(daemon, cleanup).await?;
    let (volumes, mut result) = (&daemon.engine.volumes, NodeCleanupResult::default());
    let Some(selector) = &cleanup.volumes else { return Ok(result) };
    let (all, _) = volumes.list_all(&Default::default()).await?;
    // The managers know no names of copies, so a node that has been down goes by their age.
    let until = cleanup.snapshot.as_ref().map(|it| it.taken_at.timestamp());
    let is_purged = |it: &VolumeView| {
        is_set_aside(&it.name)
            && cleanup.purge.as_ref().is_some_and(|purge| purge.copies.matches(&it.name, &it.labels))
            && until.is_none_or(|until| it.created <= until)
    };
    let copies = Vec::from_iter(all.iter().filter(|it| is_purged(it)).map(|it| it.name.clone()));
    let (own, kept) = selector.partition(&cleanup.mounted, all.into_iter().map(|it| (it.name, it.labels)));
    result.kept = kept;
    for name in own.into_iter().chain(copies) {
        let id = volumes.id(&name).await.unwrap_or_default();
        if cleanup
            .snapshot
            .as_ref()
            .filter(|_| !is_set_aside(&name))
            .is_some_and(|it| it.volumes.get(&name).is_none_or(|known| !known.is_empty() && *known != id))
        {
            continue;
        }
        let mut user = volumes.check_unused(&name).err().map(|_| "a container".to_owned());
        if user.is_none() {
            let users = daemon.cluster.release_volumes(&[name.clone()].into(), Scope::Current).await;
            user =
                users.map_err(|error| unknown_users(&format!("remove volume {name}"), &error))?.remove(&name);
        }
        if user.is_some() {
            result.kept.insert(KeptObject { object: ObjectName::Volume(name), user });
        } else {
            volumes.remove(&name, true).await?;
            result.removed.insert(ObjectName::Volume(name));
        }
    }
    daemon.cluster.report_volumes().await;
    if let Some(Purge { images, .. }) = cleanup.purge.clone() {
        let own = format!("{}-", images.labels.get(LABEL_STACK).map_or("", String::as_str));
        let is_selected = move |image: &Image, labels: &Labels| {
            // A permission for some names does not cover an image without one.
            let name = image.repo_tags.first().map_or("", String::as_str);
            images.matches(name, labels) && image.repo_tags.iter().all(|tag| tag.starts_with(&own))
        };
        prune_unneeded(daemon, false, until, is_selected).await?;
    }
    Ok(result)
}

/// Removes the one-off containers, and waits until the containers of the services' tasks are gone.
async fn remove_containers(daemon: &Daemon, cleanup: &NodeCleanup) -> Result<(), ApiError> {
    let containers = &daemon.engine.containers;
    let is_of_task = |it: &ContainerView| {
        let service = it.spec.program.labels.get(LABEL_SERVICE_ID);
        service.is_some_and(|service| cleanup.services.iter().any(|id| id.as_str() == service))
    };
    let is_one_off = |it: &ContainerView| {
        cleanup
            .containers
            .as_ref()
            .is_some_and(|selector| selector.matches(&it.name, &it.spec.program.labels))
            && cleanup.snapshot.as_ref().is_none_or(|snapshot| it.created <= snapshot.taken_at.timestamp())
    };
    // The managers forget an ended task of a service that was deleted earlier before its container is gone.
    let project = cleanup.containers.as_ref().and_then(|selector| selector.labels.get(LABEL_PROJECT));
    let has_ended = |it: &ContainerView| {
        let labels = &it.spec.program.labels;
        let is_own = project.is_some() && labels.get(LABEL_PROJECT) == project;
        is_own && labels.contains_key(LABEL_SERVICE_ID) && it.state.pid == 0
    };
    let begun = Instant::now();
    while begun.elapsed() < AGENT_TIMEOUT
        && containers.list().iter().any(|it| is_of_task(it) || has_ended(it))
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for view in containers.list().into_iter().filter(|it| is_of_task(it) || is_one_off(it)) {
        let options = RemoveOptions { force: true, volumes: !is_of_task(&view), link: false };
        if let Err(error) = containers.remove(view.id.as_str(), options).await
            && containers.get(view.id.as_str()).is_ok()
        {
            let cause = gantry_model::error::chain(&error);
            return Err(ApiError::internal(format!("failed to remove container {}: {cause}", view.name)));
        }
    }
    Ok(())
}
