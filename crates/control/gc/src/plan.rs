//! Decides which resources to remove. Performs no I/O.
//!
//! The maximum age is enforced first, then the build cache size, and finally the disk usage limit. Under disk
//! pressure, retained logs are removed first, and then the least recently used resource, regardless of its
//! kind.
//!
//! Handling each kind separately would remove the wrong images. Abandoned containers would keep their old
//! images from being removed, so images in daily use would be evicted instead.

use crate::config::GcSettings as Settings;
use gantry_images::eviction::Part;
use gantry_linux::host::Disk;
use gantry_model::digest::Digest;
use gantry_model::duration::human;
use jiff::Timestamp;
use serde::Serialize;
use std::collections::HashMap;
use std::time::Duration;

/// The default build cache limit is the disk size divided by this value.
const CACHE_DISK_DIVISOR: u64 = 10;
/// Lower bound for the default build cache limit, in bytes.
const MIN_CACHE_LIMIT: u64 = 2 << 30;

/// The kind of a resource. Containers sort first because they must be removed before their images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A container.
    Container,
    /// A volume.
    Volume,
    /// An image.
    Image,
    /// A build cache record.
    BuildCache,
    /// The log of a removed container of a service.
    Log,
}

impl Kind {
    /// All kinds, in sort order.
    pub const ALL: [Kind; 5] = [Kind::Container, Kind::Volume, Kind::Image, Kind::BuildCache, Kind::Log];

    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Container => "container",
            Kind::Volume => "volume",
            Kind::Image => "image",
            Kind::BuildCache => "build-cache",
            Kind::Log => "log",
        }
    }
}

/// The cost of removing a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictionCost {
    /// Can be restored by a pull or a build, or is a log.
    Replaceable,
    /// Exists only on this node, but appears to be temporary.
    Scratch,
    /// The resource appears to be temporary but holds container data. The resource is removed only after it
    /// exceeds its maximum age. Disk pressure never causes its removal.
    Data,
    /// Must be kept, for the given reason.
    Kept(String),
}

/// A resource that uses disk space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// The kind of resource.
    pub kind: Kind,
    /// ID, unique within the kind.
    pub id: String,
    /// Display name.
    pub name: String,
    /// The cost of removing the resource.
    pub eviction_cost: EvictionCost,
    /// Time of last use.
    pub used: Timestamp,
    /// Size in bytes, excluding `parts`.
    pub size: u64,
    /// Content that may be shared with other resources, such as layers.
    pub parts: Vec<Part>,
    /// IDs of the containers that must be removed first.
    pub containers: Vec<String>,
}

/// The reason for removing a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The resource has been unused for at least this long.
    Age(Duration),
    /// The build cache exceeds its size limit.
    CacheSize,
    /// Disk space is low.
    Disk,
}

/// The decision about a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disposition {
    /// Removed in this run.
    Goes(Cause),
    /// Eligible for removal under disk pressure.
    CouldGo,
    /// Kept, for the given reason.
    Stays(String),
}

impl Disposition {
    /// Returns a human-readable reason for the decision.
    pub fn reason(&self) -> String {
        match self {
            Disposition::Goes(Cause::Age(age)) if age.as_secs() == 0 => "not in use".to_owned(),
            Disposition::Goes(Cause::Age(age)) => format!("unused for more than {}", span(*age)),
            Disposition::Goes(Cause::CacheSize) => "the build cache is too large".to_owned(),
            Disposition::Goes(Cause::Disk) => "disk space is low".to_owned(),
            Disposition::CouldGo => "not in use".to_owned(),
            Disposition::Stays(reason) => reason.clone(),
        }
    }
}

/// A resource and the decision about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The resource that was evaluated.
    pub resource: Resource,
    /// Whether the resource is removed or kept.
    pub fate: Disposition,
    /// Bytes freed by removing this resource, assuming that the resources listed before it are removed first.
    /// A shared layer counts only toward the last resource that uses it.
    pub bytes: u64,
}

/// The amount of disk space to reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReclaimTarget {
    /// Free enough space to satisfy the disk usage watermarks. The field is the number of bytes that running
    /// pulls have yet to write. Those bytes count as already used.
    Watermarks(u64),
    /// Everything that is eligible for removal.
    Everything,
}

impl ReclaimTarget {
    /// Returns the number of bytes to free on `disk`.
    pub fn missing(self, disk: Disk, settings: &Settings) -> u64 {
        let ReclaimTarget::Watermarks(coming) = self else { return u64::MAX };
        let used = disk.used().saturating_add(coming);
        if used > disk.share(settings.high) { used - disk.share(settings.low) } else { 0 }
    }
}

/// Returns a verdict for every resource. The list is ordered as follows:
///
/// 1. Resources to remove now, in removal order.
/// 2. Resources that could be removed if more space were needed.
/// 3. Resources that must be kept.
pub fn decide(
    mut resources: Vec<Resource>,
    disk: Disk,
    demand: ReclaimTarget,
    settings: &Settings,
    now: Timestamp,
) -> Vec<Verdict> {
    let fates = each_by_itself(&mut resources, settings, now);
    let mut line: Vec<(Resource, Disposition)> = resources.into_iter().zip(fates).collect();
    // Logs come first, and keep the order in which they were listed.
    line.sort_by_cached_key(|(it, _)| (it.kind != Kind::Log).then(|| (it.used, it.kind, it.id.clone())));
    limit_cache(
        &mut line,
        settings.build_cache_size.unwrap_or((disk.size / CACHE_DISK_DIVISOR).max(MIN_CACHE_LIMIT)),
    );
    line.sort_by_key(|(_, fate)| match fate {
        Disposition::Goes(_) => 0,
        Disposition::CouldGo => 1,
        Disposition::Stays(_) => 2,
    });
    let mut verdicts = weigh(line);
    let mut missing = demand.missing(disk, settings);
    for verdict in &mut verdicts {
        if verdict.fate == Disposition::CouldGo && missing > 0 {
            verdict.fate = Disposition::Goes(Cause::Disk);
        }
        missing = missing.saturating_sub(verdict.bytes);
    }
    verdicts
}

/// Decides whether to remove each resource, based on its eviction cost and age. Using a container counts as
/// using its image, and an image is never removed before its containers.
fn each_by_itself(resources: &mut [Resource], settings: &Settings, now: Timestamp) -> Vec<Disposition> {
    let containers: HashMap<String, (Timestamp, Disposition)> = resources
        .iter()
        .filter(|resource| resource.kind == Kind::Container)
        .map(|resource| (resource.id.clone(), (resource.used, by_age(resource, settings, now))))
        .collect();
    let fate = |resource: &mut Resource| {
        // A container that the scan missed is still being created.
        let users: Vec<_> = resource.containers.iter().map(|id| containers.get(id)).collect();
        resource.used = users.iter().flatten().map(|(used, _)| *used).fold(resource.used, Timestamp::max);
        if users.iter().any(|user| user.is_none_or(|(_, fate)| matches!(fate, Disposition::Stays(_)))) {
            return Disposition::Stays("in use by a container".to_owned());
        }
        match by_age(resource, settings, now) {
            Disposition::Goes(_) if users.iter().flatten().any(|(_, fate)| *fate == Disposition::CouldGo) => {
                Disposition::CouldGo
            }
            fate => fate,
        }
    };
    resources.iter_mut().map(fate).collect()
}

fn by_age(resource: &Resource, settings: &Settings, now: Timestamp) -> Disposition {
    // The last use can be in the future if the clock was set back.
    let unused = Duration::try_from(now.duration_since(resource.used)).unwrap_or_default();
    let age = match resource.kind {
        Kind::Container => settings.container_age,
        Kind::Volume => settings.volume_age,
        Kind::Image => settings.image_age,
        Kind::BuildCache => settings.build_cache_age,
        // The engine expires logs, even if garbage collection is off.
        Kind::Log => None,
    };
    let least = match (&resource.eviction_cost, age) {
        (EvictionCost::Kept(reason), _) => return Disposition::Stays(reason.clone()),
        (_, Some(age)) if unused >= age => return Disposition::Goes(Cause::Age(age)),
        (EvictionCost::Data, None) => return Disposition::Stays("it contains files".to_owned()),
        (EvictionCost::Data, Some(age)) => age,
        (EvictionCost::Scratch, _) => settings.scratch_min_age,
        (EvictionCost::Replaceable, _) => settings.min_age,
    };
    if unused < least {
        Disposition::Stays(format!("used less than {} ago", span(least)))
    } else {
        Disposition::CouldGo
    }
}

/// Evicts the oldest build cache records until the rest fit in `most` bytes. Layers shared with an image do
/// not count.
fn limit_cache(line: &mut [(Resource, Disposition)], most: u64) {
    let mut counted: HashMap<Digest, u64> = HashMap::new();
    counted.extend(
        line.iter()
            .filter(|(resource, _)| resource.kind == Kind::Image)
            .flat_map(|(resource, _)| resource.parts.clone()),
    );
    let mut size = 0_u64;
    let cache = line.iter_mut().rev().filter(|(resource, fate)| {
        resource.kind == Kind::BuildCache && !matches!(fate, Disposition::Goes(_))
    });
    for (resource, fate) in cache {
        let new = resource.parts.iter().filter(|(digest, size)| counted.insert(*digest, *size).is_none());
        let own = new.map(|(_, size)| *size).fold(resource.size, u64::saturating_add);
        size = size.saturating_add(own);
        if size > most && *fate == Disposition::CouldGo {
            *fate = Disposition::Goes(Cause::CacheSize);
        }
    }
}

/// Computes the bytes freed by each removal.
fn weigh(line: Vec<(Resource, Disposition)>) -> Vec<Verdict> {
    let mut last_owners: HashMap<Digest, usize> = HashMap::new();
    for (place, (resource, _)) in line.iter().enumerate() {
        last_owners.extend(resource.parts.iter().map(|(digest, _)| (*digest, place)));
    }
    let verdict = |(place, (resource, fate)): (usize, (Resource, Disposition))| {
        let own = resource.parts.iter().filter(|(digest, _)| last_owners.get(digest) == Some(&place));
        Verdict { bytes: own.map(|(_, size)| *size).fold(resource.size, u64::saturating_add), resource, fate }
    };
    line.into_iter().enumerate().map(verdict).collect()
}

/// Formats a duration for use in a sentence. Long durations are given in days, as in the settings.
fn span(duration: Duration) -> String {
    match duration.as_secs() / (24 * 3600) {
        days @ 2.. => format!("{days} days"),
        _ => human(duration).to_lowercase().replace("about ", ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;
    const NOW: i64 = 1000 * DAY;

    fn resource(kind: Kind, id: &str, eviction_cost: EvictionCost, unused: i64) -> Resource {
        let used = Timestamp::from_second(NOW - unused).unwrap();
        let (id, name) = (id.to_owned(), id.to_owned());
        Resource { kind, id, name, eviction_cost, used, size: 30, parts: Vec::new(), containers: Vec::new() }
    }

    fn image(id: &str, unused: i64) -> Resource {
        resource(Kind::Image, id, EvictionCost::Replaceable, unused)
    }

    fn decided(
        resources: &[Resource],
        used: u64,
        demand: ReclaimTarget,
        settings: &Settings,
    ) -> Vec<Verdict> {
        let disk = Disk { size: 1000, free: 1000 - used };
        decide(resources.to_vec(), disk, demand, settings, Timestamp::from_second(NOW).unwrap())
    }

    fn names(verdicts: &[Verdict]) -> String {
        let going = verdicts.iter().filter(|verdict| matches!(verdict.fate, Disposition::Goes(_)));
        going.map(|verdict| verdict.resource.id.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// Returns the resources removed from a 1000-byte disk with default settings.
    fn going(resources: &[Resource], used: u64) -> String {
        names(&decided(resources, used, ReclaimTarget::Watermarks(0), &Settings::default()))
    }

    #[test]
    fn above_the_high_mark_the_longest_unused_go_until_the_low_one() {
        let resources = [image("b", 3 * DAY), image("a", 4 * DAY), image("c", 2 * DAY), image("d", DAY)];
        assert_eq!(going(&resources, 850), "");
        assert_eq!(going(&resources, 851), "a b");
        assert_eq!(going(&resources, 880), "a b c");
        assert_eq!(
            names(&decided(&resources, 700, ReclaimTarget::Watermarks(160), &Settings::default())),
            "a b"
        );
        assert_eq!(
            names(&decided(&resources, 0, ReclaimTarget::Everything, &Settings::default())),
            "a b c d"
        );
    }

    #[test]
    fn what_is_old_goes_from_an_empty_disk_and_counts_on_a_full_one() {
        let resources = [image("old", 91 * DAY), image("a", 2 * DAY), image("b", DAY)];
        assert_eq!(going(&resources, 100), "old");
        assert_eq!(going(&resources, 860), "old a");
        let never = Settings { image_age: None, ..Settings::default() };
        assert_eq!(names(&decided(&resources, 100, ReclaimTarget::Watermarks(0), &never)), "");
    }

    #[test]
    fn a_full_disk_takes_nothing_that_is_young_kept_or_has_data() {
        let resources = [
            image("young", HOUR - 1),
            image("of-a-clock-that-was-set-back", -200 * DAY),
            resource(Kind::Container, "of-today", EvictionCost::Scratch, DAY - 1),
            resource(Kind::Volume, "database", EvictionCost::Data, 29 * DAY),
            resource(Kind::Volume, "named", EvictionCost::Kept("it has a name".to_owned()), 900 * DAY),
        ];
        assert_eq!(going(&resources, 1000), "");
        assert_eq!(going(&[resource(Kind::Volume, "left", EvictionCost::Data, 30 * DAY)], 0), "left");
    }

    #[test]
    fn a_forgotten_container_and_its_image_go_before_an_image_of_yesterday() {
        let pinned =
            |id: &str, by: &str| Resource { containers: vec![by.to_owned()], ..image(id, 200 * DAY) };
        let resources = [
            image("yesterday", DAY),
            pinned("its-image", "forgotten"),
            resource(Kind::Container, "forgotten", EvictionCost::Scratch, 9 * DAY),
            pinned("served", "runs"),
            resource(Kind::Container, "runs", EvictionCost::Kept("it runs".to_owned()), 300 * DAY),
            pinned("begun", "not-yet-listed"),
        ];
        assert_eq!(going(&resources, 100), "");
        assert_eq!(going(&resources, 860), "forgotten its-image");
        assert_eq!(going(&resources, 1000), "forgotten its-image yesterday");
    }

    #[test]
    fn a_common_layer_is_gained_with_its_last_owner_only() {
        let on_base = |id: &str, unused| Resource {
            size: 1,
            parts: vec![(Digest::from_content(b"base"), 100)],
            ..image(id, unused)
        };
        let resources = [on_base("a", 4 * DAY), on_base("b", 3 * DAY), image("c", 2 * DAY)];
        assert_eq!(going(&resources, 860), "a b");
        let resources = [on_base("a", 4 * DAY), on_base("young", 0), image("c", 2 * DAY)];
        let verdicts = decided(&resources, 860, ReclaimTarget::Watermarks(0), &Settings::default());
        assert_eq!(names(&verdicts), "a c");
        assert_eq!(verdicts.iter().map(|verdict| verdict.bytes).collect::<Vec<_>>(), [1, 30, 101]);
    }

    #[test]
    fn the_build_cache_keeps_its_newest_parts() {
        let part = |id: &str, unused| resource(Kind::BuildCache, id, EvictionCost::Replaceable, unused);
        let layer = vec![(Digest::from_content(b"layer"), 500)];
        let resources = [
            part("a", 4 * DAY),
            part("b", 3 * DAY),
            part("c", 2 * DAY),
            Resource { size: 0, parts: layer.clone(), ..part("of-an-image", DAY) },
            Resource { parts: layer, ..image("image", 5 * DAY) },
        ];
        let settings = Settings { build_cache_size: Some(60), ..Settings::default() };
        assert_eq!(names(&decided(&resources, 0, ReclaimTarget::Watermarks(0), &settings)), "a");
    }
}
