//! What a configuration needs in a user namespace: the container's own, or that of an engine without root.

use crate::devices;
use gantry_linux::namespace::IdRange;
use gantry_linux::userns::{self, IdMap};
use gantry_runtime::oci;
use std::path::{Path, PathBuf};

const MQUEUE_PATH: &str = "/dev/mqueue";
pub(super) const PING_GROUP_RANGE: &str = "net.ipv4.ping_group_range";
/// The groups that may ping, if the container has all.
pub(super) const ALL_GROUPS: &str = "0 2147483647";

/// Lets a container join the user namespace at a path.
pub(crate) fn enter(config: &mut oci::Spec, shift: &IdMap, path: PathBuf) {
    let mapping = |&(container_id, host_id, size): &IdRange| oci::IdMapping { container_id, host_id, size };
    let linux = config.linux.get_or_insert_default();
    linux.namespaces.push(oci::Namespace { kind: oci::NamespaceKind::User, path: Some(path) });
    linux.uid_mappings = shift.uids.iter().map(mapping).collect();
    linux.gid_mappings = shift.gids.iter().map(mapping).collect();
    fit(config, &shift.gids);
}

/// Whether [`fit`] gives a kernel parameter another value.
pub(crate) fn is_fitted(name: &str, value: &str) -> bool {
    (name, value) == (PING_GROUP_RANGE, ALL_GROUPS)
}

/// Fits a configuration to a user namespace with these groups.
fn fit(config: &mut oci::Spec, gids: &[IdRange]) {
    let linux = config.linux.get_or_insert_default();
    // The kernel accepts only groups that exist there, and compares what they are outside.
    if let Some(range) = linux.sysctl.get_mut(PING_GROUP_RANGE).filter(|range| *range == ALL_GROUPS) {
        let lowest = gids.iter().min_by_key(|(_, outside, _)| outside).map_or(0, |(first, ..)| *first);
        let highest = gids.iter().max_by_key(|(_, outside, _)| outside);
        let highest = highest.map_or(0, |(first, _, count)| first + (count - 1));
        *range = format!("{lowest} {}", highest.min(i32::MAX.unsigned_abs()));
    }
    // Only the owner of an IPC namespace may mount its queues. Those of the host are bound, if it has mounted them.
    if !linux.namespaces.iter().any(|namespace| namespace.kind == oci::NamespaceKind::Ipc)
        && let Some(place) = config.mounts.iter().position(|mount| mount.kind.as_deref() == Some("mqueue"))
    {
        let queues = Path::new(MQUEUE_PATH);
        let bound = super::mounts::bind(MQUEUE_PATH, queues, &["rbind", "nosuid", "noexec", "nodev"]);
        config.mounts.splice(place..=place, queues.is_dir().then_some(bound));
    }
    // Nobody can make nodes there. The runtime binds those that have the same path on the host.
    for device in &linux.devices {
        if let Some(source) = devices::elsewhere(device) {
            config.mounts.push(super::mounts::bind(&device.path, &source, &["bind"]));
        }
    }
}

/// Fits a configuration to the user namespace in which the engine itself runs.
pub(crate) fn fit_to_own(config: &mut oci::Spec) {
    if userns::is_initial() {
        return;
    }
    let text = std::fs::read_to_string("/proc/self/gid_map").unwrap_or_default();
    let range = |line: &str| {
        let mut numbers = line.split_whitespace().map(|word| word.parse().ok());
        Some((numbers.next()??, numbers.next()??, numbers.next()??))
    };
    fit(config, &text.lines().filter_map(range).collect::<Vec<_>>());
}

/// The score that a process can get. Only root of the host can go below its own, and systemd raises that of users' services.
pub(crate) fn oom_score(asked: i32) -> i32 {
    let own = || std::fs::read_to_string("/proc/self/oom_score_adj").ok()?.trim().parse().ok();
    if userns::is_initial() { asked } else { own().map_or(asked, |own: i32| own.max(asked)) }
}
