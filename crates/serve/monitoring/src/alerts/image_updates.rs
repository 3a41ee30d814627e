//! The alerts for new images behind an application's tags.

use super::{Alert, Severity};
use gantry_planner::State;
use gantry_planner::application::image_updates::failed_release;
use gantry_resources::image_update::ImageUpdate;
use jiff::SignedDuration;
use std::collections::BTreeSet;

/// How long the checks must have failed. A pending alert would keep a new leader's alerts unsettled that
/// long.
const FAILURE_PERIOD: SignedDuration = SignedDuration::from_hours(1);

pub fn evaluate(state: &State) -> impl Iterator<Item = Alert> {
    state.resources().all::<ImageUpdate>().flat_map(|update| {
        let (name, status) = (&update.metadata.name, update.status);
        let details = format!("For details, run `gantry compose -p {name} updates`");
        let new = status.images.values().filter(|it| !it.available.is_empty() && !it.was_deployed);
        let tags = Vec::from_iter(BTreeSet::from_iter(new.map(|it| it.tag.as_str()))).join(", ");
        let available = (!tags.is_empty()).then(|| {
            Alert::new("ImageUpdateAvailable", Severity::Warning, name)
                .summary(format!("New images are available for {name}: {tags}."))
                .advice(format!("To deploy them now, run `gantry up --pull always`. {details}"))
        });
        let failure = |summary: String| {
            Alert::new("ImageUpdateFails", Severity::Warning, name).summary(summary).advice(details.clone())
        };
        let period = status.failing_since.zip(status.checked_at);
        let is_lasting = period.is_some_and(|(first, last)| {
            last.timestamp().duration_since(first.timestamp()) >= FAILURE_PERIOD
        });
        let failed = match status.images.values().find(|it| is_lasting && !it.error.is_empty()) {
            _ if !status.error.is_empty() => Some(failure(format!(
                "The new images of {name} were not deployed: {}.",
                status.error.trim_end_matches('.')
            ))),
            _ if let Some(release) = failed_release(state, name) => Some(failure(format!(
                "Release {} of {name}, an image update, has failed: {}.",
                release.spec.number,
                release.status.reason.trim_end_matches('.')
            ))),
            Some(image) => Some(failure(format!(
                "The tag {} of {name} cannot be checked: {}.",
                image.tag,
                image.error.trim_end_matches('.')
            ))),
            None => None,
        };
        available.into_iter().chain(failed).map(move |alert| alert.owned_by(&update.metadata.labels))
    })
}
