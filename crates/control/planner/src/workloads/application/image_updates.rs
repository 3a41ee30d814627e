//! Decides when an application's tags are checked, and which new images are deployed
//! (docs/guides/image-updates.md).

use super::operations::{self, IMAGE_UPDATE};
use super::{Submission, is_up_to_date, releases};
use crate::change::Change;
use crate::eligibility::runs_platform;
use crate::error::{self, ValidationError};
use crate::fault::FaultPolicy;
use crate::ids::Ids;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::schedule::{self, Timetable};
use crate::state::State;
use gantry_model::platform::{NodePlatform, Platform};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::time::Time;
use gantry_resources::application::Application;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::image_update::{ImageUpdate, ImageUpdateStatus};
use gantry_resources::release::{MAX_SOURCE_LEN, Release, ReleaseState};
use gantry_resources::{RawResource, Resource, ResourceKey};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const CHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(24);
/// The delay before a failed check is repeated, while a window is open and otherwise.
const RETRY_INTERVALS: (SignedDuration, SignedDuration) =
    (SignedDuration::from_mins(10), SignedDuration::from_hours(1));

/// What a deployment does to the checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub enum Setting {
    /// Leaves them as they are.
    #[default]
    Keep,
    /// Turns them off.
    Off,
    /// Turns them on, and starts one.
    On(ImageUpdate),
}

fn invalid<T>(key: &str, reason: impl std::fmt::Display) -> Result<T, ValidationError> {
    error::spec(format!("x-gantry.image-updates.{key}: {reason}"))
}

fn windows(spec: &ImageUpdate) -> Result<Timetable, ValidationError> {
    let zone = schedule::zone(&spec.zone).or_else(|error| invalid("zone", error))?;
    Timetable::parse(&spec.window, &zone, Timestamp::UNIX_EPOCH).or_else(|error| invalid("window", error))
}

/// Validates the settings.
///
/// # Errors
///
/// Fails if the schedule or the zone is invalid, or the window never opens or has no duration.
pub fn validate(spec: &ImageUpdate, now: Timestamp) -> Result<(), ValidationError> {
    if spec.duration_seconds == 0 {
        return invalid("duration", "expected at least one second");
    }
    windows(spec)?.check(now).or_else(|error| invalid("window", error))
}

/// Returns the change that applies a deployment's setting.
pub(super) fn record(state: &State, submission: &Submission, ids: &mut Ids) -> Option<Change> {
    let name = &submission.name;
    let key = ResourceKey::new(ImageUpdate::KIND, name);
    let stored = state.resources().raw(&key);
    let spec = match &submission.image_updates {
        Setting::Keep => return None,
        Setting::Off => return stored.map(|_| Change::delete(ObjectRef::Resource(key.clone()))),
        Setting::On(spec) => spec,
    };
    let old = state.resources().get::<ImageUpdate>(name).map(|it| it.status.clone()).unwrap_or_default();
    let status = ImageUpdateStatus { images: old.images, ..ImageUpdateStatus::default() };
    let mut new = RawResource::new(ImageUpdate::KIND, name, spec).with_status(&status);
    match stored {
        Some(stored) => new.metadata = stored.metadata.clone(),
        None => new.metadata.id = ids.resource(),
    }
    new.metadata.labels.clone_from(&submission.labels);
    new.metadata.owner = Some(ResourceKey::new(Application::KIND, name));
    Some(if stored.is_some() { Change::replace(new.into()) } else { Change::create(new.into()) })
}

/// Returns the latest successful release, whose tags are checked.
pub fn current_release<'s>(state: &'s State, name: &str) -> Option<&'s Release> {
    let found = releases(state, name).into_iter().rfind(|it| it.status.state == ReleaseState::Succeeded);
    found.map(|it| it.spec)
}

/// Returns whether a retained release has had `image` for the service `key`.
pub fn was_deployed(state: &State, name: &str, key: &str, image: &str) -> bool {
    // A release whose snapshot has failed has changed nothing.
    let has_begun =
        |it: &&Typed<'_, Release>| it.spec.snapshot.as_ref().is_none_or(|it| it.taken_at.is_some());
    releases(state, name).iter().filter(has_begun).any(|it| it.spec.image(key) == Some(image))
}

/// Returns the latest release if it is an image update that has failed.
pub fn failed_release<'s>(state: &'s State, name: &str) -> Option<Typed<'s, Release>> {
    releases(state, name)
        .pop()
        .filter(|it| it.spec.source.starts_with(IMAGE_UPDATE) && it.status.state == ReleaseState::Failed)
}

/// Returns [`Release::refreshed_at`] for a new release. `now` is set if it is a redeployment.
pub fn refresh_times(state: &State, name: &str, new: &Release, now: Option<Time>) -> BTreeMap<String, Time> {
    let earlier = releases(state, name);
    let time = |key: &String| {
        let mut same = earlier.iter().filter(|it| it.spec.image(key) == new.image(key)).peekable();
        match same.peek() {
            Some(_) => same.find_map(|it| it.spec.refreshed_at.get(key).copied()),
            None => now,
        }
    };
    new.tracked_images.iter().filter_map(|key| Some((key.clone(), time(key)?))).collect()
}

/// Returns whether an image with these platforms can replace the service's tasks on their nodes. A registry
/// often gets the platforms of a new version one after another.
pub fn can_run(state: &State, service: &Service, platforms: &[Platform]) -> bool {
    let convert = |it: &Platform| NodePlatform { architecture: it.architecture.clone(), os: it.os.clone() };
    let platforms = Vec::from_iter(platforms.iter().map(convert));
    let tasks = state.tasks_of_service(&service.id).filter(|task| !task.status.state.is_terminal());
    // A service without platforms may run under emulation.
    service.spec.task_template.placement.platforms.is_empty()
        || tasks.filter_map(|task| state.node(&task.node_id)).all(|node| runs_platform(node, &platforms))
}

/// What is due for an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// A check of the tags.
    Check,
    /// The deployment of the new images.
    Deploy,
    /// Nothing until this time, or until the application changes.
    At(Option<Timestamp>),
}

/// Returns what is due for an application.
pub fn due(state: &State, update: Typed<'_, ImageUpdate>, now: Timestamp) -> Due {
    let name = &update.metadata.name;
    let is_idle = super::status(state, name).running().is_none() && !state.is_recovering();
    match current_release(state, name).filter(|_| is_idle) {
        Some(release) => next(update.spec, update.status, release.number, now),
        None => Due::At(None),
    }
}

fn next(spec: &ImageUpdate, status: &ImageUpdateStatus, release: u64, now: Timestamp) -> Due {
    let Some(checked_at) = status.checked_at.filter(|_| status.release == release).map(|it| it.timestamp())
    else {
        return Due::Check;
    };
    let (times, duration) = (windows(spec).ok(), SignedDuration::from_secs(spec.duration_seconds.into()));
    let opens_after = |time| times.as_ref()?.next(time);
    let opened_at = opens_after(now - duration).filter(|start| *start <= now);
    let has_failed = status.images.values().any(|it| !it.error.is_empty());
    let retry = if opened_at.is_some() { RETRY_INTERVALS.0 } else { RETRY_INTERVALS.1 };
    let next_check = checked_at + if has_failed { retry } else { CHECK_INTERVAL };
    match opened_at {
        // A tag may have been withdrawn since the last daily check.
        _ if next_check <= now || opened_at.is_some_and(|start| checked_at < start) => Due::Check,
        Some(start)
            if status.attempted_at.is_none_or(|it| it.timestamp() < start) && !digests(status).is_empty() =>
        {
            Due::Deploy
        }
        // Another window may have opened before this one closes.
        _ => Due::At(
            [Some(next_check), opens_after(now), opened_at.map(|it| it + duration)]
                .into_iter()
                .flatten()
                .min(),
        ),
    }
}

fn digests(status: &ImageUpdateStatus) -> BTreeMap<String, String> {
    let new = status
        .images
        .iter()
        .filter(|(_, it)| !it.available.is_empty() && !it.was_deployed && it.error.is_empty());
    new.map(|(key, image)| (key.clone(), image.available.clone())).collect()
}

/// Returns the deployment of the new images.
///
/// # Errors
///
/// Fails unless the checked release runs unchanged, and only failed image updates have followed it. That way
/// no manual change is undone.
pub fn deployment(state: &State, update: Typed<'_, ImageUpdate>) -> Result<DeployRequest, ValidationError> {
    let (name, number) = (&update.metadata.name, update.status.release);
    let is_failed_update = |it: &Typed<'_, Release>| {
        it.spec.source.starts_with(IMAGE_UPDATE)
            && it.status.state.is_final()
            && it.status.state != ReleaseState::Succeeded
    };
    let (all, digests) = (releases(state, name), digests(update.status));
    let failed = Vec::from_iter(all.iter().rev().take_while(|it| is_failed_update(it)));
    let is_deployed = |spec: &ServiceSpec| {
        state.service_named(&spec.name).is_some_and(|it| is_up_to_date(state, &it.spec, spec))
    };
    // A service that a failed update has changed may get a newer image, but never its older one.
    let can_update = |(key, spec): (&String, &ServiceSpec)| {
        is_deployed(spec)
            || digests.contains_key(key)
                && failed.iter().filter_map(|it| it.spec.services.get(key)).any(is_deployed)
    };
    let last = all.iter().rev().nth(failed.len()).map(|it| it.spec);
    let Some(release) = last.filter(|it| it.number == number && it.services.iter().all(can_update)) else {
        return Err(ValidationError::Precondition(format!(
            "release {number} was stopped or changed, or a later one has not succeeded. Run `gantry up --pull always` or `gantry rollback`"
        )));
    };
    let mut request = operations::restore(state, name, release);
    // Services outside the release, such as those of other profiles, stay.
    request.other_services.extend(request.remove_first.drain(..).chain(request.remove_last.drain(..)));
    operations::set_digests(&mut request, &digests)?;
    request.faults.retain(|fault| {
        state.resources().get::<FaultPolicy>(&fault.name).is_some_and(|it| it.spec.spec == *fault)
    });
    let mut source = format!("{IMAGE_UPDATE}: {}", operations::original_source(&release.source));
    source.truncate(source.floor_char_boundary(MAX_SOURCE_LEN));
    Ok(DeployRequest { release_source: Some(source), snapshot: update.spec.snapshot, ..request })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_resources::image_update::CheckedImage;

    fn at(time: &str) -> Timestamp {
        format!("2027-01-{time}:00Z").parse().unwrap()
    }

    fn checked(time: &str, image: CheckedImage) -> ImageUpdateStatus {
        let images = [("web".to_owned(), image)].into();
        ImageUpdateStatus { checked_at: Some(at(time).into()), release: 1, images, ..Default::default() }
    }

    fn new_image() -> CheckedImage {
        CheckedImage { available: "sha256:2".to_owned(), ..CheckedImage::default() }
    }

    #[test]
    fn without_a_window_tags_are_checked_daily_and_after_each_release() {
        let (spec, status) = (ImageUpdate::default(), checked("08T12:00", new_image()));
        assert_eq!(next(&spec, &status, 1, at("08T13:00")), Due::At(Some(at("09T12:00"))));
        assert_eq!(next(&spec, &status, 1, at("09T12:00")), Due::Check);
        assert_eq!(next(&spec, &status, 2, at("08T13:00")), Due::Check);
        let failed =
            checked("08T12:00", CheckedImage { error: "timeout".to_owned(), ..CheckedImage::default() });
        assert_eq!(next(&spec, &failed, 1, at("08T12:01")), Due::At(Some(at("08T13:00"))));
    }

    #[test]
    fn a_new_image_is_deployed_once_in_a_window_after_a_fresh_check() {
        let spec =
            ImageUpdate { window: "03:00".into(), zone: "Europe/Berlin".into(), ..ImageUpdate::default() };
        let due = |status: &ImageUpdateStatus, time| next(&spec, status, 1, at(time));
        let (earlier, fresh) = (checked("08T12:00", new_image()), checked("09T02:00", new_image()));
        assert_eq!(due(&earlier, "09T01:59"), Due::At(Some(at("09T02:00"))));
        assert_eq!(due(&earlier, "09T02:00"), Due::Check);
        assert_eq!(due(&fresh, "09T02:59"), Due::Deploy);
        assert_eq!(due(&fresh, "09T03:00"), Due::At(Some(at("10T02:00"))));
        let attempted = ImageUpdateStatus { attempted_at: fresh.checked_at, ..fresh };
        let rolled_back = checked("09T02:00", CheckedImage { was_deployed: true, ..new_image() });
        for status in [attempted, rolled_back] {
            assert_eq!(due(&status, "09T02:30"), Due::At(Some(at("09T03:00"))));
        }
    }
}
