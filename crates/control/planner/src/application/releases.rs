//! Records releases and removes data that no release needs.

use super::Submission;
use crate::change::Change;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::{State, upgrade};
use crate::usage;
use gantry_model::http_ingress::CERTIFICATE_LABEL;
use gantry_model::id::ResourceId;
use gantry_resources::application::{
    Application, DeploymentState, LABEL_STACK, is_part_of, without_added_labels,
};
use gantry_resources::release::{Release, ReleaseStatus};
use gantry_resources::{RawResource, Resource, ResourceKey};

/// Maximum number of releases to keep. The limit applies separately to successful and unsuccessful releases,
/// so failures never cause a successful release to be pruned.
const MAX_RELEASES: usize = 10;

/// Returns the releases of an application, oldest first.
pub fn releases<'s>(state: &'s State, name: &str) -> Vec<Typed<'s, Release>> {
    let all = state.resources().all::<Release>();
    let mut own: Vec<_> = all.filter(|release| is_part_of(&release.metadata.labels, name)).collect();
    own.sort_by_key(|release| release.spec.number);
    own
}

fn application_of(release: Typed<'_, Release>) -> &str {
    release.metadata.labels.get(LABEL_STACK).map_or("", String::as_str)
}

fn has_succeeded(release: &Typed<'_, Release>) -> bool {
    release.status.state == DeploymentState::Succeeded
}

fn removal(release: &Typed<'_, Release>) -> Change {
    Change::delete(ObjectRef::Resource(release.raw.key()))
}

/// Records a release and returns its number. If the latest release succeeded and has the same services,
/// returns that release's number without recording a new release.
pub(super) fn record(
    state: &State,
    submission: &Submission,
    new: &Release,
    id: &ResourceId,
    changes: &mut Vec<Change>,
) -> u64 {
    let (name, all) = (&submission.name, releases(state, &submission.name));
    if let Some(last) = all.last().filter(|last| has_succeeded(last) && has_same_services(last.spec, new)) {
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
    let has = |(key, wanted)| {
        stored.services.get(key).is_some_and(|spec| without_added_labels(spec, wanted) == *wanted)
    };
    stored.services.len() == new.services.len() && new.services.iter().all(has)
}

/// Returns the changes that record each finished deployment's result in its release. The changes also remove
/// successful releases beyond the retention limit.
pub(super) fn finish(state: &State) -> Vec<Change> {
    let unfinished =
        state.resources().all::<Release>().filter(|release| release.status.state == DeploymentState::Running);
    let finish = |release: Typed<'_, Release>| {
        if upgrade::is_number_taken(state, release.raw) {
            return vec![removal(&release)];
        }
        let application = state.resources().get::<Application>(application_of(release));
        let mut deployments =
            application.iter().flat_map(|application| application.status.deployments.iter().rev());
        let status = match deployments.find(|deployment| deployment.release == Some(release.spec.number)) {
            Some(deployment) => ReleaseStatus { state: deployment.state, reason: deployment.reason() },
            None => ReleaseStatus {
                state: DeploymentState::Cancelled,
                reason: "the deployment that created this release no longer exists".to_owned(),
            },
        };
        if status.state == DeploymentState::Running {
            return Vec::new();
        }
        let mut changes = vec![Change::replace(release.raw.with_status(&status).into())];
        if status.state == DeploymentState::Succeeded {
            let all = releases(state, application_of(release));
            changes
                .extend(all.iter().rev().filter(|it| has_succeeded(it)).skip(MAX_RELEASES - 1).map(removal));
        }
        changes
    };
    unfinished.flat_map(finish).collect()
}

/// Returns the changes that delete an application's unused secrets and configs. An object is deleted only if
/// the application lists it as removable and no service, rollback spec or release refers to it.
pub(super) fn remove_unused_data(state: &State, name: &str, application: &Application) -> Vec<Change> {
    let secrets = application.removable_secrets.iter().filter_map(|id| state.secret(id));
    // Keep certificates: any route may use one, and the planner cannot read their hostnames.
    let secrets = secrets.filter(|secret| {
        !secret.spec.labels.contains_key(CERTIFICATE_LABEL) && usage::secret(state, secret).next().is_none()
    });
    let key_config = upgrade::needed_key_config(state, name);
    let configs = application.removable_configs.iter().filter_map(|id| state.config(id));
    let configs = configs.filter(|config| {
        key_config.as_ref() != Some(&config.spec.name) && usage::config(state, config).next().is_none()
    });
    let secrets = secrets.map(|secret| ObjectRef::Secret(secret.id.clone()));
    secrets.chain(configs.map(|config| ObjectRef::Config(config.id.clone()))).map(Change::delete).collect()
}
