//! Adjusts an OCI spec for a container that runs in a user namespace. The namespace belongs either to the
//! container or to a rootless engine.

use crate::devices;
use gantry_linux::namespace::IdRange;
use gantry_linux::userns::{self, IdMap};
use gantry_runtime::oci;
use std::path::{Path, PathBuf};

const MQUEUE_PATH: &str = "/dev/mqueue";
pub(super) const PING_GROUP_RANGE: &str = "net.ipv4.ping_group_range";
/// The `ping_group_range` value that allows all groups.
pub(super) const ALL_GROUPS: &str = "0 2147483647";

/// Configures the container to join the user namespace at `path`.
pub(crate) fn enter(config: &mut oci::Spec, shift: &IdMap, path: PathBuf) {
    let mapping = |&(container_id, host_id, size): &IdRange| oci::IdMapping { container_id, host_id, size };
    let linux = config.linux.get_or_insert_default();
    linux.namespaces.push(oci::Namespace { kind: oci::NamespaceKind::User, path: Some(path) });
    linux.uid_mappings = shift.uids.iter().map(mapping).collect();
    linux.gid_mappings = shift.gids.iter().map(mapping).collect();
    fit(config, &shift.gids);
}

/// Returns whether this sysctl is the default `ping_group_range`, which [`fit`] narrows to the mapped GIDs.
pub(crate) fn is_fitted(name: &str, value: &str) -> bool {
    (name, value) == (PING_GROUP_RANGE, ALL_GROUPS)
}

/// Adjusts a spec for a user namespace with the given GID mappings.
fn fit(config: &mut oci::Spec, gids: &[IdRange]) {
    let linux = config.linux.get_or_insert_default();
    // The kernel accepts only mapped GIDs and compares their host values.
    if let Some(range) = linux.sysctl.get_mut(PING_GROUP_RANGE).filter(|range| *range == ALL_GROUPS) {
        let lowest = gids.iter().min_by_key(|(_, outside, _)| outside).map_or(0, |(first, ..)| *first);
        let highest = gids.iter().max_by_key(|(_, outside, _)| outside);
        let highest = highest.map_or(0, |(first, _, count)| first + (count - 1));
        *range = format!("{lowest} {}", highest.min(i32::MAX.unsigned_abs()));
    }
    // Only the owner of an IPC namespace can mount mqueue, so bind-mount the host's if it exists.
    if !linux.namespaces.iter().any(|namespace| namespace.kind == oci::NamespaceKind::Ipc)
        && let Some(place) = config.mounts.iter().position(|mount| mount.kind.as_deref() == Some("mqueue"))
    {
        let queues = Path::new(MQUEUE_PATH);
        let bound = super::mounts::bind(MQUEUE_PATH, queues, &["rbind", "nosuid", "noexec", "nodev"]);
        config.mounts.splice(place..=place, queues.is_dir().then_some(bound));
    }
    // Device nodes cannot be created in a user namespace. The runtime bind-mounts those with the same host
    // path, so add the rest.
    for device in &linux.devices {
        if let Some(source) = devices::elsewhere(device) {
            config.mounts.push(super::mounts::bind(&device.path, &source, &["bind"]));
        }
    }
}

/// Adjusts a spec for the user namespace of a rootless engine.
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

/// Returns the `oom_score_adj` to use for a container. In rootless mode, the result is at least the engine's
/// own `oom_score_adj`. systemd raises the value for user services such as a rootless engine, and only the
/// host's root user can lower the value again.
pub(crate) fn oom_score(asked: i32) -> i32 {
    let own = || std::fs::read_to_string("/proc/self/oom_score_adj").ok()?.trim().parse().ok();
    if userns::is_initial() { asked } else { own().map_or(asked, |own: i32| own.max(asked)) }
}
