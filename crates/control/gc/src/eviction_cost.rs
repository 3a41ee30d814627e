//! Pure functions that classify containers, volumes and images by the cost of losing them.
//!
//! Docker never removes anything automatically, so users expect resources to persist. A resource that exists
//! only on this node is therefore kept if there is any sign that it matters: a user-assigned name, or more
//! than a day of use.

use crate::config::{ExtraTarget, GcSettings as Settings};
use crate::plan::EvictionCost;
use gantry_compose::application::LABEL_PROJECT;
use gantry_engine::{ContainerView, Contents, VolumeGcInfo};
use gantry_executor::LABEL_TASK_ID;
use gantry_images::eviction::ImageUsage;
use gantry_model::container::{ContainerStatus, IpcMode, NetworkMode, PidMode, RestartPolicy, Spec};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// Resources used for longer than this are not considered temporary.
const SHORT_LIVED_THRESHOLD: SignedDuration = SignedDuration::from_hours(24);
/// Label that protects a resource regardless of the settings.
const LABEL_KEEP: &str = "gantry.keep";
/// Labels that show that another component manages a container. Each label is paired with the message that
/// explains why the container is kept.
const OWNER_LABELS: [(&str, &str); 3] = [
    (LABEL_TASK_ID, "it belongs to a service"),
    (gantry_executor::LABEL_FUNCTION_HOST, "it belongs to a service"),
    (LABEL_PROJECT, "it belongs to a Compose project"),
];

/// Checks a list of (condition, reason) pairs for keeping a resource. If any condition is true, returns
/// `Kept` with the first matching reason. If no condition is true, returns the default cost `worth`.
fn unless<const N: usize>(reasons: [(bool, &str); N], worth: EvictionCost) -> EvictionCost {
    reasons
        .into_iter()
        .find(|(holds, _)| *holds)
        .map_or(worth, |(_, reason)| EvictionCost::Kept(reason.to_owned()))
}

fn by_label(labels: &BTreeMap<String, String>, settings: &Settings) -> Option<EvictionCost> {
    let has = |wanted: &&str| match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(*wanted),
    };
    let label = settings.keep_labels.iter().map(String::as_str).chain([LABEL_KEEP]).find(has)?;
    Some(EvictionCost::Kept(format!("it has the label {label}")))
}

fn has_served(from: Timestamp, to: Timestamp) -> bool {
    to.duration_since(from) > SHORT_LIVED_THRESHOLD
}

/// Returns the names or IDs of the containers that `spec` needs in order to start.
pub fn dependencies(spec: &Spec) -> impl Iterator<Item = &str> {
    let joined = [
        if let NetworkMode::Container(other) = &spec.network { Some(other) } else { None },
        if let PidMode::Container(other) = &spec.pid { Some(other) } else { None },
        if let Some(IpcMode::Container(other)) = &spec.ipc { Some(other) } else { None },
    ];
    let linked = spec.links.iter().map(|link| &link.container);
    let givers = spec.volumes_from.iter().map(|from| &from.container);
    joined.into_iter().flatten().chain(linked).chain(givers).map(String::as_str)
}

/// Classifies a container. `is_company` means that another container depends on it.
pub fn container(view: &ContainerView, is_company: bool, settings: &Settings) -> EvictionCost {
    let (status, labels) = (view.state.status, &view.spec.program.labels);
    if !matches!(status, ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Dead) {
        return EvictionCost::Kept(format!("it is {}", status.as_str()));
    }
    if let Some((_, reason)) = OWNER_LABELS.iter().find(|(label, _)| labels.contains_key(*label)) {
        return EvictionCost::Kept((*reason).to_owned());
    }
    let is_careful = !settings.also.contains(&ExtraTarget::Containers);
    let reasons = [
        (view.spec.restart != RestartPolicy::No, "it has a restart policy"),
        (is_company, "another container refers to it"),
        (is_careful && !view.is_unnamed, "it has a name"),
        (is_careful && has_served(view.created, view.last_use()), "it was in use for more than a day"),
    ];
    by_label(labels, settings).unwrap_or_else(|| unless(reasons, EvictionCost::Scratch))
}

/// Returns `Kept` if the volume must be kept regardless of its contents.
pub fn kept_volume(stock: &VolumeGcInfo, settings: &Settings) -> Option<EvictionCost> {
    // Check the name too, because users can put Docker's anonymous-volume label on a named volume.
    let is_anonymous =
        stock.volume.anonymous && gantry_model::id::ContainerId::parse(&stock.volume.name).is_ok();
    let reasons = [(!is_anonymous, "it has a name"), (!stock.containers.is_empty(), "in use by a container")];
    let kept = Some(unless(reasons, EvictionCost::Scratch)).filter(|worth| *worth != EvictionCost::Scratch);
    kept.or_else(|| by_label(&stock.volume.labels, settings))
}

/// Classifies an anonymous volume that no container uses.
pub fn volume(stock: &VolumeGcInfo, contents: Contents, settings: &Settings) -> EvictionCost {
    let (created, released) = (stock.volume.created, stock.volume.released);
    let is_careful = !settings.also.contains(&ExtraTarget::Volumes);
    match contents {
        Contents::Elsewhere => EvictionCost::Kept("its data is stored externally".to_owned()),
        Contents::Empty => EvictionCost::Scratch,
        Contents::Files(_) => {
            let reasons = [
                // Without a release time, the idle time is unknown.
                (
                    released.is_none(),
                    "the volume contains files, and the time when the volume was last used is unknown",
                ),
                (
                    is_careful && released.is_some_and(|released| has_served(created, released)),
                    "it contains files and was in use for more than a day",
                ),
            ];
            unless(reasons, EvictionCost::Data)
        }
    }
}

/// Classifies an image.
pub fn image(stocked: &ImageUsage, settings: &Settings) -> EvictionCost {
    let (image, remote) = (&stocked.image, &stocked.image.record.remote);
    let is_replaceable = !remote.is_empty() && image.repo_tags.iter().all(|tag| remote.contains(tag));
    let is_careful = !is_replaceable && !settings.also.contains(&ExtraTarget::Images);
    let reasons = [
        (stocked.is_busy, "in use by a build, pull or push"),
        (stocked.is_sibling, "it is a platform variant of another image"),
        (
            is_careful && !image.is_dangling(),
            "the image's tag is not known to exist in a registry, so pulling the image again may be \
             impossible",
        ),
        (is_careful && image.record.parent.is_some(), "it was committed from a container"),
    ];
    let labels = image.config.config.as_ref().and_then(|config| config.labels.as_ref());
    let worth = if is_replaceable { EvictionCost::Replaceable } else { EvictionCost::Scratch };
    labels.and_then(|labels| by_label(labels, settings)).unwrap_or_else(|| unless(reasons, worth))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_engine::VolumeView;

    fn left(after_hours: Option<i64>) -> VolumeGcInfo {
        let created = Timestamp::UNIX_EPOCH;
        let volume = VolumeView {
            name: "a".repeat(64),
            driver: "local".to_owned(),
            mountpoint: "/nowhere".into(),
            is_global: false,
            status: BTreeMap::new(),
            created,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            anonymous: true,
            released: after_hours.map(|hours| created + SignedDuration::from_hours(hours)),
        };
        VolumeGcInfo { volume, containers: Vec::new() }
    }

    #[test]
    fn of_volumes_with_files_only_those_of_a_brief_job_may_go() {
        let (careful, files) = (Settings::default(), Contents::Files(1));
        let bold = Settings { also: vec![ExtraTarget::Volumes], ..Settings::default() };
        assert_eq!(volume(&left(Some(1)), files, &careful), EvictionCost::Data);
        assert!(matches!(volume(&left(Some(25)), files, &careful), EvictionCost::Kept(_)));
        assert_eq!(volume(&left(Some(25)), files, &bold), EvictionCost::Data);
        assert_eq!(volume(&left(Some(25)), Contents::Empty, &careful), EvictionCost::Scratch);
        assert!(matches!(volume(&left(None), files, &bold), EvictionCost::Kept(_)));
        assert!(matches!(volume(&left(Some(1)), Contents::Elsewhere, &bold), EvictionCost::Kept(_)));
    }

    #[test]
    fn a_name_or_a_label_keeps_a_volume() {
        let settings = Settings { keep_labels: vec!["tier=db".to_owned()], ..Settings::default() };
        let is_kept = |name: &str, key: &str, value: &str| {
            let mut stock = left(Some(1));
            stock.volume.name = name.to_owned();
            stock.volume.labels.insert(key.to_owned(), value.to_owned());
            kept_volume(&stock, &settings).is_some()
        };
        let id = "a".repeat(64);
        assert!(is_kept("data", "tier", "web") && is_kept(&id, "tier", "db") && is_kept(&id, LABEL_KEEP, ""));
        assert!(!is_kept(&id, "tier", "web"));
    }
}
