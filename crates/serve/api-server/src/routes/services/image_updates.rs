//! The controller for image updates (docs/guides/image-updates.md). It is here because its deployments go
//! through the same admission as a client's.

use super::deploy::{Admission, Source};
use crate::daemon::Daemon;
use crate::routes::jobs::refused;
use gantry_auth::{AuditEvent, Principal};
use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use gantry_planner::State;
use gantry_planner::application::image_updates::{self, Due};
use gantry_rbac::Identity;
use gantry_resources::Resource as _;
use gantry_resources::application::Application;
use gantry_resources::image_update::{CheckedImage, ImageUpdate, ImageUpdateStatus};
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::release::Release;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of applications that are checked at the same time.
const MAX_TASKS: usize = 4;
/// The time limit for checking all tags of an application.
const CHECK_TIMEOUT: Duration = Duration::from_mins(3);
const TAG_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a task is repeated whose result could not be stored.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Checks tags and deploys new images. It runs at most one task for each application.
pub struct ImageUpdateController {
    daemon: Arc<Daemon>,
    tasks: Tasks<String, ()>,
}

impl ImageUpdateController {
    /// Creates the controller for one leadership term.
    pub fn new(daemon: Arc<Daemon>) -> Self {
        Self { daemon, tasks: Tasks::default() }
    }
}

impl Controller for ImageUpdateController {
    const NAME: &'static str = "image-updates";
    type Observation = ();
    type Effect = (String, Due);

    async fn observe(&mut self, _: &Term) -> gantry_cluster::Result<()> {
        self.tasks.take_finished();
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Self::Effect> {
        let mut step = Step { changes: Vec::new(), effects: Vec::new(), wake_at: None };
        let running = Vec::from_iter(self.tasks.running());
        for update in
            state.resources().all::<ImageUpdate>().filter(|it| !running.contains(&&it.metadata.name))
        {
            match image_updates::due(state, update, now) {
                Due::At(time) => step.wake_at = step.wake_at.into_iter().chain(time).min(),
                due => step.effects.push((update.metadata.name.clone(), due)),
            }
        }
        step.effects.sort_by_cached_key(|(name, due)| {
            (
                *due != Due::Deploy,
                state.resources().get::<ImageUpdate>(name).and_then(|it| it.status.checked_at),
            )
        });
        step.effects.truncate(MAX_TASKS.saturating_sub(running.len()));
        step
    }

    async fn apply(&mut self, term: &Term, effects: Vec<Self::Effect>) -> gantry_cluster::Result<()> {
        for (name, due) in effects {
            let (daemon, state) = (Arc::clone(&self.daemon), term.state());
            self.tasks.spawn(name.clone(), async move {
                if let Err(error) = run(&daemon, &state, &name, due).await {
                    tracing::warn!(
                        application = name,
                        cause = chain(&error),
                        "failed to record an image update"
                    );
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            });
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[
            Watched::Resource(ImageUpdate::KIND),
            Watched::Resource(Application::KIND),
            Watched::Resource(Release::KIND),
            Watched::Resource(DisasterRecovery::KIND),
        ]
    }

    async fn notified(&mut self) {
        self.tasks.wait().await;
    }
}

async fn run(daemon: &Daemon, state: &State, name: &str, due: Due) -> gantry_cluster::Result<()> {
    let now = daemon.cluster.now();
    let update = state.resources().get::<ImageUpdate>(name);
    let Some((update, release)) = update.zip(image_updates::current_release(state, name)) else {
        return Ok(());
    };
    let mut status = update.status.clone();
    if due == Due::Check {
        status.images = check(daemon, state, name, release).await;
        // An outage of the registry must not resolve the alert, and raise it again later.
        for (key, image) in status.images.iter_mut().filter(|(_, it)| !it.error.is_empty()) {
            let old = update.status.images.get(key).filter(|old| old.current == image.current);
            old.into_iter()
                .for_each(|old| *image = CheckedImage { error: image.error.clone(), ..old.clone() });
        }
        let has_failed = status.images.values().any(|image| !image.error.is_empty());
        status.failing_since = status.failing_since.or(Some(now.into())).filter(|_| has_failed);
        (status.checked_at, status.release) = (Some(now.into()), release.number);
        if status.images.values().all(|image| image.available.is_empty()) {
            status.error.clear();
        }
    } else if image_updates::due(state, update, now) == Due::Deploy {
        status.error = deploy(daemon, state, name).await.err().map(|error| error.message).unwrap_or_default();
        status.attempted_at = Some(now.into());
    }
    // A deployment in the meantime has asked for a new check.
    let store = |_: &_, stored: &mut ImageUpdateStatus| {
        let is_due = *stored == *update.status;
        if is_due {
            stored.clone_from(&status);
        }
        is_due
    };
    daemon.cluster.update_status::<ImageUpdate>(name, store).await.map(drop)
}

async fn check(
    daemon: &Daemon,
    state: &State,
    name: &str,
    release: &Release,
) -> BTreeMap<String, CheckedImage> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    // Services with the same tag get the same image, even if the tag moves in between.
    let (mut images, mut answers) = (BTreeMap::new(), BTreeMap::new());
    for key in &release.tracked_images {
        let Some((tag, current)) = release.image(key).and_then(|image| image.split_once('@')) else {
            continue;
        };
        let Some(service) = state.service_named(&release.services[key].name) else { continue };
        if let Entry::Vacant(entry) = answers.entry((tag, current)) {
            let auth =
                service.spec.task_template.container_spec.as_ref().and_then(|it| it.pull_auth.as_ref());
            let asked = tokio::time::timeout_at(
                deadline.min(Instant::now() + TAG_TIMEOUT),
                daemon.puller.changed_image(tag, current, auth),
            );
            let answer = asked.await.map_err(|_| "the registry did not answer".to_owned());
            entry.insert(answer.and_then(|it| it.map_err(|error| chain(&error))));
        }
        let mut image =
            CheckedImage { tag: tag.to_owned(), current: current.to_owned(), ..Default::default() };
        match &answers[&(tag, current)] {
            Ok(Some(remote)) if image_updates::can_run(state, service, &remote.platforms) => {
                image.available = remote.digest.to_string();
                let pinned = format!("{tag}@{}", remote.digest);
                image.was_deployed = image_updates::was_deployed(state, name, key, &pinned);
            }
            Ok(Some(_)) => image.error = "the new image lacks the platform of the service's nodes".to_owned(),
            Ok(None) => {}
            Err(error) => image.error.clone_from(error),
        }
        images.insert(key.clone(), image);
    }
    images
}

/// Deploys as root. Only digests change, and the user who has set the window was allowed to change them.
async fn deploy(daemon: &Daemon, state: &State, name: &str) -> Result<(), ApiError> {
    let Some(update) = state.resources().get::<ImageUpdate>(name) else { return Ok(()) };
    let request = image_updates::deployment(state, update).map_err(refused)?;
    let event = AuditEvent::new(
        &daemon.authorizer.audit,
        gantry_auth::Source::this_process(),
        &format!("image update {name}"),
    );
    let principal = Principal::new(&daemon.authorizer, Identity::Root, "image update", event)?;
    let source = Source::Redeploy(update.status.release);
    Admission::new(daemon, &principal, state, name, source, false).deploy(request).await.map(drop)
}
