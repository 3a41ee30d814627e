//! Records releases and removes data that no release needs.

use super::{Submission, is_up_to_date};
use crate::change::Change;
use crate::index::is_live;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::staging::stable_service;
use crate::state::State;
use crate::{status, usage};
use gantry_model::http_ingress::CERTIFICATE_LABEL;
use gantry_model::id::ResourceId;
use gantry_model::operation_status::OperationState;
use gantry_model::service::{Service, ServiceSpec};
use gantry_resources::application::{Application, Component, LABEL_STACK, Recreate, is_part_of};
use gantry_resources::release::{Release, ReleaseState, ReleaseStatus};
use gantry_resources::{RawResource, Resource, ResourceKey};
use std::collections::BTreeSet;

/// Maximum number of releases to keep. The limit applies separately to successful and unsuccessful releases,
/// so failures never cause a successful release to be pruned.
const MAX_RELEASES: usize = 10;

/// Returns the releases of an application, oldest first.
pub fn releases<'s>(state: &'s State, name: &str) -> Vec<Typed<'s, Release>> {
    let alike = state.indexes.releases.get(name).iter().filter_map(|it| state.resources().get::<Release>(it));
    let mut own: Vec<_> = alike.filter(|release| is_part_of(&release.metadata.labels, name)).collect();
    own.sort_by_key(|release| release.spec.number);
    own
}

fn application_of(release: Typed<'_, Release>) -> &str {
    release.metadata.labels.get(LABEL_STACK).map_or("", String::as_str)
}

fn has_succeeded(release: &Typed<'_, Release>) -> bool {
    release.status.state == ReleaseState::Succeeded
}

fn removal(release: &Typed<'_, Release>) -> Change {
    Change::delete(ObjectRef::Resource(release.raw.key()))
}

/// Records a release and returns its number. If the latest release succeeded or is staged, and has the same
/// services, returns that release's number without recording a new release. That release takes over the new
/// Compose file, which may differ in comments or variables.
pub(super) fn record(
    state: &State,
    submission: &Submission,
    new: &Release,
    id: &ResourceId,
    changes: &mut Vec<Change>,
) -> u64 {
    let (name, all) = (&submission.name, releases(state, &submission.name));
    // A release has one snapshot, and a container that runs again may migrate the data with a changed script.
    let runs_again = |it: &Component| {
        it.recreate == Recreate::Always
            || state.service_named(&it.spec.name).is_some_and(|old| super::needs_start(state, old))
    };
    let needs_snapshot = new.snapshot.is_some() && submission.spec.services.values().any(runs_again);
    if let Some(last) = all.last().filter(|last| has_same_services(last.spec, new))
        && !needs_snapshot
        && submission.spec.restored_snapshot.is_none()
        && matches!(status_of(state, *last).state, ReleaseState::Succeeded | ReleaseState::Staged)
    {
        let mut edited = Release { tracked_images: new.tracked_images.clone(), ..last.spec.clone() };
        // The commit of a deployment that changes nothing runs too.
        if !new.commit.is_empty() {
            edited.commit.clone_from(&new.commit);
        }
        edited.files.compose = new.files.compose.clone().or(edited.files.compose);
        if edited != *last.spec {
            changes.push(Change::replace(last.raw.with_spec(&edited).into()));
        }
        return last.spec.number;
    }
    // The new release may still fail, so successful releases are not pruned until `finish`.
    changes
        .extend(all.iter().rev().filter(|release| !has_succeeded(release)).skip(MAX_RELEASES).map(removal));

    let mut number = all.last().map_or(1, |last| last.spec.number.wrapping_add(1));
    let key = |number| ResourceKey::new(Release::KIND, &format!("{name}.release-{number}"));
    // A release that no longer parses still occupies its name.
    while state.resources().raw(&key(number)).is_some() {
        number = number.wrapping_add(1);
    }
    let mut resource = RawResource::new(Release::KIND, &key(number).name, &Release { number, ..new.clone() });
    let metadata = &mut resource.metadata;
    (metadata.id, metadata.labels) = (id.clone(), submission.labels.clone());
    metadata.owner = Some(ResourceKey::new(Application::KIND, name));
    changes.push(Change::create(resource.with_status(&ReleaseStatus::default()).into()));
    number
}

fn has_same_services(stored: &Release, new: &Release) -> bool {
    stored.faults == new.faults && stored.services == new.services
}

/// Returns the changes that bring the status of an application's unfinished releases up to date. The changes
/// also remove successful releases beyond the retention limit.
pub(super) fn finish(state: &State, name: &str) -> Vec<Change> {
    let all = releases(state, name);
    let unfinished = all.iter().copied().filter(|release| !release.status.state.is_final());
    let finish = |release: Typed<'_, Release>| {
        let status = status_of(state, release);
        if status == *release.status {
            return Vec::new();
        }
        let mut changes = vec![Change::replace(release.raw.with_status(&status).into())];
        if status.state == ReleaseState::Succeeded {
            changes
                .extend(all.iter().rev().filter(|it| has_succeeded(it)).skip(MAX_RELEASES - 1).map(removal));
        }
        changes
    };
    unfinished.flat_map(finish).collect()
}

/// Returns the status that a release should have.
fn status_of(state: &State, release: Typed<'_, Release>) -> ReleaseStatus {
    let application = state.resources().get::<Application>(application_of(release));
    let mut deployments = application.iter().flat_map(|it| it.status.deployments.iter().rev());
    let deployment = deployments.find(|deployment| deployment.release == Some(release.spec.number));
    match (release.status.state, deployment.map(|it| (it.state, it.reason()))) {
        (own, _) if own.is_final() => release.status.clone(),
        (_, Some((OperationState::Running | OperationState::Blocked, _))) => release.status.clone(),
        (ReleaseState::Staged, _) | (_, Some((OperationState::Succeeded, _))) => {
            staged_status(state, release)
        }
        (_, Some((OperationState::Failed, reason))) => ended(ReleaseState::Failed, reason),
        (_, Some((OperationState::Canceled, reason))) => ended(ReleaseState::Canceled, reason),
        (_, None) => {
            let reason = "the deployment that created this release no longer exists";
            ended(ReleaseState::Canceled, reason.to_owned())
        }
    }
}

fn ended(state: ReleaseState, reason: String) -> ReleaseStatus {
    ReleaseStatus { state, reason, ..ReleaseStatus::default() }
}

/// Returns the status of a deployed release, which depends on its blue-green and canary updates.
fn staged_status(state: &State, release: Typed<'_, Release>) -> ReleaseStatus {
    let (mut staged_services, mut reasons) = (BTreeSet::new(), Vec::new());
    let mut has_own_update = false;
    for (key, released) in &release.spec.services {
        let was_staged = release.status.staged_services.contains(key);
        let service = state.service_named(&released.name);
        let staged = service.and_then(|service| service.staged_update.as_ref());
        let runs = |stored: &ServiceSpec| has_version(state, stored, released);
        if !was_staged && staged.is_none() {
            continue;
        }
        // The stable version is the release's if another update was staged right after the promotion.
        if staged.is_some_and(|staged| runs(&staged.stable_spec)) {
            if was_staged && service.is_some_and(|service| has_outdated_stable_task(state, service)) {
                reasons.push(format!("service {key}: update promoted, but old tasks are still running"));
                staged_services.insert(key.clone());
            }
            continue;
        }
        let Some(service) = service.filter(|service| runs(&service.spec)) else {
            if was_staged {
                let reason = format!("service {key}: the update was aborted, rolled back or replaced");
                return ended(ReleaseState::Aborted, reason);
            }
            continue;
        };
        let update = service.update_status.as_ref().filter(|update| !update.state.is_completed());
        if staged.is_some() || update.is_some() {
            reasons.push(format!("service {key}: {}", update.map_or("stopped", |update| &update.message)));
            staged_services.insert(key.clone());
            has_own_update = true;
        }
    }
    if staged_services.is_empty() {
        return ended(ReleaseState::Succeeded, String::new());
    }
    // A later release can have the same candidate. Promoting it must not make both releases succeed.
    let supersedes = |other: &Typed<'_, Release>| {
        has_own_update
            && other.spec.number > release.spec.number
            && matches!(status_of(state, *other).state, ReleaseState::Staged | ReleaseState::Succeeded)
    };
    match releases(state, application_of(release)).into_iter().find(supersedes) {
        Some(later) => ended(ReleaseState::Aborted, format!("replaced by release {}", later.spec.number)),
        None => ReleaseStatus { state: ReleaseState::Staged, reason: reasons.join("; "), staged_services },
    }
}

/// Returns whether the stable version of a staged update has yet to replace a task of an earlier version.
fn has_outdated_stable_task(state: &State, service: &Service) -> bool {
    let Some(staged) = &service.staged_update else { return false };
    let stable = stable_service(service, staged);
    state
        .tasks_of_service(&service.id)
        .any(|task| is_live(task) && !service.is_candidate(task) && !status::is_up_to_date(&stable, task))
}

/// Returns whether `stored` runs the same containers as `released`. Users can stop a service, scale it and
/// change its canary weight while it awaits promotion, so none of that counts.
fn has_version(state: &State, stored: &ServiceSpec, released: &ServiceSpec) -> bool {
    let [stored, released] = [stored, released].map(|spec| {
        let (networks, mut task_template) = (spec.networks.clone(), spec.task_template.clone());
        task_template.placement.is_stopped = false;
        ServiceSpec { task_template, networks, ..stored.clone() }
    });
    is_up_to_date(state, &stored, &released)
}

/// Returns the changes that delete the application's secrets and configs that no service, rollback spec or
/// release refers to.
pub(super) fn remove_unused_data(state: &State, name: &str) -> Vec<Change> {
    // Most are used by the application itself, which is much cheaper to find out than who else uses them.
    let containers = || super::services(state, name).flat_map(|it| &it.spec.task_template.container_spec);
    let secrets = state.indexes.application_secrets.get(name).iter().filter_map(|id| state.secret(id));
    // Keep certificates: any route may use one, and the planner cannot read their hostnames.
    let secrets = secrets.filter(|secret| {
        secret.application.as_deref() == Some(name)
            && !secret.generated
            && !secret.spec.labels.contains_key(CERTIFICATE_LABEL)
            && !containers().flat_map(|it| &it.secrets).any(|it| it.secret_id == secret.id)
            && usage::secret(state, secret).next().is_none()
            && crate::cluster_volume::secret_user(state, secret).is_none()
    });
    let configs = state.indexes.application_configs.get(name).iter().filter_map(|id| state.config(id));
    let configs = configs.filter(|config| {
        config.application.as_deref() == Some(name)
            && !containers().flat_map(|it| &it.configs).any(|it| it.config_id == config.id)
            && usage::config(state, config).next().is_none()
    });
    let secrets = secrets.map(|secret| ObjectRef::Secret(secret.id.clone()));
    secrets.chain(configs.map(|config| ObjectRef::Config(config.id.clone()))).map(Change::delete).collect()
}
