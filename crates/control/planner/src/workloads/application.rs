//! Application deployments and releases.
//!
//! The API server admits a deployment, and the leader stores it with [`submit`]. From then on, [`Deployer`]
//! depends only on the store, so the deployment survives client disconnects and leader changes.

pub mod data;
mod deployer;
pub mod faults;
pub mod image_updates;
pub mod objects;
pub mod operations;
pub mod order;
pub mod ports;
pub mod references;
mod releases;
pub mod removal;
mod rollout;
pub(crate) mod service_state;
pub mod snapshot;
pub mod transfer;

pub use deployer::Deployer;
pub use faults::new_faults;
pub use releases::releases;
pub use rollout::with_progress;

use crate::change::Change;
use crate::error::ValidationError;
use crate::ids::Ids;
use crate::state::State;
use crate::volume::pin;
use gantry_model::digest::Digest;
use gantry_model::id::ResourceId;
use gantry_model::service::{Service, ServiceSpec};
use gantry_resources::application::{
    Application, ApplicationStatus, DeploymentStatus, SecretKey, Stage, is_unchanged,
};
use gantry_resources::git_repository::GitRepository;
use gantry_resources::release::Release;
use gantry_resources::{RawResource, Resource, ResourceKey};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of deployments kept in an application's status.
const MAX_DEPLOYMENTS: usize = 4;

/// A deployment that has passed admission.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Submission {
    /// The name of the application.
    pub name: String,
    /// Labels for a newly created application or release. Access control uses them to determine who can read
    /// the resource.
    pub labels: BTreeMap<String, String>,
    /// The application's generation when the client read it.
    pub generation: u64,
    /// Whether a running deployment is canceled, instead of being a conflict.
    pub replace: bool,
    /// The networks, secrets and configs that the deployment creates or uses.
    pub objects: Vec<objects::Claim>,
    /// The application's volumes, which may include some that no service mounts.
    pub volumes: std::collections::BTreeSet<String>,
    /// The submitting user.
    pub user: String,
    /// The desired application spec.
    pub spec: Application,
    /// The release to record. Its number is assigned when it is stored.
    pub release: Option<Release>,
    /// What becomes of the checks for new images.
    pub image_updates: image_updates::Setting,
    /// Where the deployment came from. The origin determines which node must run the services that have bind
    /// mounts.
    pub origin: pin::Origin,
    /// IDs for a new application and a new release.
    pub ids: [ResourceId; 2],
}

/// Returns the services and jobs of an application.
pub fn services<'s>(state: &'s State, name: &'s str) -> impl Iterator<Item = &'s Arc<Service>> {
    state.services_of_stack(name)
}

/// Returns the status of an application, which is empty if the application does not exist.
pub fn status(state: &State, name: &str) -> ApplicationStatus {
    state.resources().get::<Application>(name).map(|it| it.status.clone()).unwrap_or_default()
}

/// Returns the labels that say which team an application, a stack or a Git repository of this name belongs
/// to.
pub fn owner_labels<'s>(state: &'s State, name: &'s str) -> Option<&'s BTreeMap<String, String>> {
    let stored = |kind| Some(&state.resources().raw(&ResourceKey::new(kind, name))?.metadata.labels);
    let of_service = services(state, name).next().map(|service| &service.spec.labels);
    of_service.or_else(|| stored(Application::KIND)).or_else(|| stored(GitRepository::KIND))
}

/// Returns whether deploying the spec `wanted` would leave the service unchanged.
pub fn is_up_to_date(state: &State, stored: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    is_unchanged(stored, wanted, |target| references::network_id(state, target))
}

/// Returns whether a deployment must start an unchanged service because a container exited or was stopped.
pub fn needs_start(state: &State, service: &Service) -> bool {
    service_state::ServiceState::new(state, service, false, false).needs_start()
}

/// Returns an application's secret key, or an empty key if it has none.
pub fn secret_key(state: &State, name: &str) -> SecretKey {
    match state.resources().get::<Application>(name) {
        Some(application) => application.spec.secret_key.clone(),
        None => SecretKey::default(),
    }
}

/// Returns the changes that start a deployment with the next generation number, and create its objects.
///
/// # Errors
///
/// Returns [`ValidationError::OutOfSequence`] if another deployment is running or was submitted since the
/// client read the application, or if a removal is in the way. Also fails if an object cannot be created, or
/// bind mounts cannot be pinned.
pub fn submit(
    state: &State,
    submission: &Submission,
    now: Timestamp,
) -> Result<Vec<Change>, ValidationError> {
    let Submission { name, labels, generation, user, ids: [id, release_id], .. } = submission;
    let mut status = status(state, name);
    if !status.accepts(*generation, submission.replace)
        || removal::conflict(state, name, &submission.spec, &submission.objects).is_some()
    {
        return Err(ValidationError::OutOfSequence);
    }
    status.cancel(user);
    let mut spec = submission.spec.clone();
    if let Some(key) = Some(secret_key(state, name)).filter(|key| !key.0.is_empty()) {
        spec.secret_key = key;
    }
    if let Some(old) = state.resources().get::<Application>(name).filter(|_| spec.project_files.is_empty()) {
        spec.project_files.clone_from(&old.spec.project_files);
    }
    // Write the pins in the same batch, so no task is placed before they exist.
    let mut ids = Ids::new(*Digest::from_content(id.as_str().as_bytes()).as_bytes());
    let pins = pin::plan(state, name, &spec, &submission.origin, now, &mut ids);
    let mut changes = pins.map_err(|error| ValidationError::Precondition(error.to_string()))?.changes;
    let (mut next, volumes) = (state.clone(), &removal::named_volumes(&spec) | &submission.volumes);
    for claim in &submission.objects {
        let change = Vec::from_iter(claim.change(&next, name, &volumes, now)?);
        next = next.preview(now, &change)?;
        changes.extend(change);
    }
    changes.extend(removal::spare(state, &submission.objects));
    changes.extend(image_updates::record(state, submission, &mut ids));
    let release = submission
        .release
        .as_ref()
        .map(|new| releases::record(state, submission, new, release_id, &mut changes));
    // If nothing has changed, the latest release is deployed again, and it has its snapshot or none.
    let is_new = releases(state, name).iter().all(|old| Some(old.spec.number) != release);
    let stage = match submission.release.as_ref().and_then(|it| it.snapshot.as_ref()) {
        _ if spec.restored_snapshot.is_some() => Stage::CopyData,
        Some(_) if is_new => Stage::Snapshot,
        _ => Stage::ReleasePorts,
    };
    let deployment = DeploymentStatus {
        stage,
        generation: generation + 1,
        user: user.clone(),
        started_at: now,
        release,
        ..DeploymentStatus::default()
    };
    status.deployments.push(deployment);
    status.deployments.drain(..status.deployments.len().saturating_sub(MAX_DEPLOYMENTS));

    let mut new = RawResource::new(Application::KIND, name, &spec).with_status(&status);
    // Overwrite an unparsable stored value so that it cannot block deployments.
    let stored = state.resources().raw(&ResourceKey::new(Application::KIND, name));
    match stored {
        Some(stored) => new.metadata = stored.metadata.clone(),
        None => {
            crate::team::limits::check_resource(state, Application::KIND, labels)?;
            new.metadata.id = id.clone();
        }
    }
    if stored.is_none() || release.is_some() {
        new.metadata.labels.clone_from(labels);
    }
    changes.push(if stored.is_some() { Change::replace(new.into()) } else { Change::create(new.into()) });
    Ok(changes)
}
