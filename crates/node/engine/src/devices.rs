//! Host device discovery and access to container cgroups.

use crate::error::{Error, Result, invalid, io, parameter};
use gantry_linux::cgroup::{Cgroup, CgroupError, Hierarchies, Layout};
use gantry_linux::userns::IdMap;
use gantry_model::container::{DeviceMapping, Spec};
use gantry_runtime::oci;
use rustix::fs::{FileType, Stat};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Returns a container's devices with their cgroup permissions.
pub(crate) fn for_spec(spec: &Spec) -> Result<Vec<(oci::Device, String)>> {
    let mut list = Vec::new();
    if spec.security.privileged {
        list.extend(all_devices()?);
    }
    list.extend(mapped(spec)?);
    Ok(list)
}

/// Returns the devices of a privileged container that has a user namespace. Its devices are bind mounts that
/// keep the host's permissions, so those that it could not reach or open are left out.
pub(crate) fn for_user_namespace(spec: &Spec, shift: &IdMap) -> Result<Vec<(oci::Device, String)>> {
    let mut list = all_devices()?;
    list.retain(|(device, _)| is_accessible(Path::new(&device.path), shift));
    list.extend(mapped(spec)?);
    Ok(list)
}

/// Returns whether any user of a user namespace may read or write a file on the host.
fn is_accessible(path: &Path, shift: &IdMap) -> bool {
    let has = |ranges: &[gantry_linux::namespace::IdRange], id: u32| {
        ranges.iter().any(|(_, first, count)| id.checked_sub(*first).is_some_and(|offset| offset < *count))
    };
    let allows = |path: &Path, bits: u32| {
        path.metadata().is_ok_and(|file| {
            file.mode() & bits != 0
                || has(&shift.uids, file.uid())
                || (has(&shift.gids, file.gid()) && file.mode() & (bits << 3) != 0)
        })
    };
    allows(path, 0o6) && path.ancestors().skip(1).all(|dir| allows(dir, 0o1))
}

/// Returns the devices requested with `--device`.
///
/// As in Docker, a missing device is not an error if the container is privileged and the host and container
/// paths are equal. A privileged container gets all host devices at their original paths anyway.
pub(crate) fn mapped(spec: &Spec) -> Result<Vec<(oci::Device, String)>> {
    let mut list = Vec::new();
    for mapping in &spec.resources.devices {
        let (source, target) = (&mapping.path_on_host, &mapping.path_in_container);
        let is_optional = spec.security.privileged && (target.is_empty() || target == source);
        if !is_optional || Path::new(source).exists() {
            list.extend(one(mapping)?);
        }
    }
    Ok(list)
}

/// Resolves a `--device` mapping, which names a device node or a directory of them.
pub(crate) fn one(mapping: &DeviceMapping) -> Result<Vec<(oci::Device, String)>> {
    let access = if mapping.cgroup_permissions.is_empty() { "rwm" } else { &mapping.cgroup_permissions };
    if !access.chars().all(|c| "rwm".contains(c)) {
        return Err(parameter(format!("invalid device mode: {access}")));
    }
    let source = Path::new(&mapping.path_on_host);
    let inside =
        if mapping.path_in_container.is_empty() { &mapping.path_on_host } else { &mapping.path_in_container };
    // Follow symlinks such as /dev/cdrom.
    let real = source.canonicalize().map_err(|error| {
        invalid(
            format!(
                "error gathering device information while adding custom device {:?}",
                mapping.path_on_host
            ),
            error,
        )
    })?;
    if real.is_dir() {
        let nodes = nodes_below(&real)?;
        let under = |path: &PathBuf| {
            let rest = path.strip_prefix(&real).unwrap_or(path);
            Path::new(inside).join(rest).to_string_lossy().into_owned()
        };
        return Ok(nodes
            .iter()
            .filter_map(|path| device(path, &under(path)))
            .map(|device| (device, access.to_owned()))
            .collect());
    }
    let device = device(&real, inside).ok_or_else(|| {
        parameter(format!(
            "error gathering device information while adding custom device {:?}: not a device node",
            mapping.path_on_host
        ))
    })?;
    Ok(vec![(device, access.to_owned())])
}

/// Builds the OCI device entry that exposes the host device `path` at the container path `inside`. Returns
/// `None` if `path` is not a device.
pub(crate) fn device(path: &Path, inside: &str) -> Option<oci::Device> {
    let stat: Stat = rustix::fs::stat(path).ok()?;
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::CharacterDevice => "c",
        FileType::BlockDevice => "b",
        _ => return None,
    };
    Some(oci::Device {
        kind: kind.to_owned(),
        path: inside.to_owned(),
        major: Some(i64::from(rustix::fs::major(stat.st_rdev))),
        minor: Some(i64::from(rustix::fs::minor(stat.st_rdev))),
        file_mode: Some(stat.st_mode & 0o7777),
        uid: Some(stat.st_uid),
        gid: Some(stat.st_gid),
    })
}

/// Returns a device's host path if it differs from the path in the container.
pub(crate) fn elsewhere(wanted: &oci::Device) -> Option<PathBuf> {
    let numbers = |device: &oci::Device| (device.kind.clone(), device.major, device.minor);
    let is_it = |path: &Path| device(path, "").is_some_and(|there| numbers(&there) == numbers(wanted));
    if is_it(Path::new(&wanted.path)) {
        return None;
    }
    nodes_below(Path::new("/dev")).ok()?.into_iter().find(|path| is_it(path))
}

/// Returns all host devices for a privileged container, except those that every container gets by default.
fn all_devices() -> Result<Vec<(oci::Device, String)>> {
    const DEFAULT_DEVICES: [&str; 8] =
        ["null", "zero", "full", "random", "urandom", "tty", "console", "ptmx"];
    let nodes = nodes_below(Path::new("/dev"))?;
    let wanted = nodes.into_iter().filter(|path| {
        let name = path.strip_prefix("/dev").unwrap_or(path);
        !DEFAULT_DEVICES.iter().any(|own| name == Path::new(own))
            && !["pts", "shm", "mqueue", "fd"].iter().any(|dir| name.starts_with(dir))
    });
    Ok(wanted
        .filter_map(|path| device(&path, &path.to_string_lossy()))
        .map(|device| (device, "rwm".to_owned()))
        .collect())
}

/// Recursively lists the device nodes in a host directory.
fn nodes_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut nodes = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = std::fs::read_dir(&dir).map_err(io("list devices in", &dir))?;
        for entry in entries.flatten() {
            let Ok(kind) = entry.file_type() else { continue };
            if kind.is_dir() {
                dirs.push(entry.path());
            } else if kind.is_char_device() || kind.is_block_device() {
                nodes.push(entry.path());
            }
        }
    }
    nodes.sort();
    Ok(nodes)
}

fn hierarchies() -> Result<&'static Hierarchies> {
    static HIERARCHIES: OnceLock<std::result::Result<Hierarchies, CgroupError>> = OnceLock::new();
    HIERARCHIES
        .get_or_init(Hierarchies::detect)
        .as_ref()
        .map_err(|error| io("find cgroups in", "/proc/self/mountinfo")(std::io::Error::other(error)))
}

/// Fails if no cgroup hierarchy is accessible, since no container could start.
pub(crate) fn find_cgroups() -> Result<()> {
    // A hierarchy can be listed in the mount table even though another mount hides it.
    if hierarchies()?.iter().any(|hierarchy| hierarchy.mount.join("cgroup.procs").exists()) {
        return Ok(());
    }
    let reason = "no cgroup hierarchy is visible. If you started the engine with `ip netns exec`, which hides cgroups, use `nsenter --net=FILE` instead";
    Err(io("find cgroups in", "/sys/fs/cgroup")(std::io::Error::other(reason)))
}

/// Returns whether the host uses only cgroup v2.
pub(crate) fn unified_cgroups() -> bool {
    hierarchies().is_ok_and(|h| matches!(h.layout(), Layout::Unified))
}

/// Returns whether any cgroup hierarchy has the named controller.
pub(crate) fn has_controller(name: &str) -> bool {
    hierarchies().is_ok_and(|h| h.controllers().contains(&name))
}

/// Opens the existing cgroup at `path` in every hierarchy.
pub(crate) fn cgroup(path: &str) -> Result<Cgroup> {
    Cgroup::at(hierarchies()?, path).map_err(|error| cgroup_error(path, &error))
}

/// Converts a cgroup error to an engine error.
pub(crate) fn cgroup_error(path: &str, error: &(impl std::error::Error + 'static)) -> Error {
    io("update cgroup", path)(std::io::Error::other(crate::error::whole(error)))
}

/// Applies resource limits to a running container's cgroup. Device rules are unchanged. Returns the cgroup
/// files that this kernel lacks.
pub(crate) fn apply(path: &str, resources: &oci::Resources) -> Result<Vec<String>> {
    let limits = gantry_runtime::limits::for_update(resources)
        .map_err(|error| invalid("invalid resource limits", error))?;
    cgroup(path)?.apply(&limits).map_err(|error| cgroup_error(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_namespace_gets_only_devices_that_it_can_reach_and_open() {
        use std::os::unix::fs::PermissionsExt;
        let dir = std::env::temp_dir().join(format!("gty-{}-devices", std::process::id()));
        let file = dir.join("node");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(&file, "").unwrap();
        let check = |dir_mode: u32, file_mode: u32, first_id: u32| {
            std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(dir_mode)).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(file_mode)).unwrap();
            let ranges = vec![(0, first_id, 1)];
            is_accessible(&file, &IdMap { uids: ranges.clone(), gids: ranges })
        };
        let (own, other) = (file.metadata().unwrap().uid(), 4_000_000);
        let seen = [
            check(0o755, 0o666, other),
            check(0o755, 0o660, other),
            check(0o700, 0o666, other),
            check(0o700, 0o600, own),
        ];
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(seen, [true, false, false, true]);
    }

    #[test]
    fn a_missing_device_is_skipped_only_if_privileged_and_mapped_to_the_same_path() {
        let count = |privileged: bool, source: &str, target: &str| {
            let mut spec = Spec::default();
            spec.security.privileged = privileged;
            spec.resources.devices.push(DeviceMapping {
                path_on_host: source.to_owned(),
                path_in_container: target.to_owned(),
                ..DeviceMapping::default()
            });
            mapped(&spec).ok().map(|devices| devices.len())
        };
        assert_eq!(count(true, "/dev/unplugged", "/dev/unplugged"), Some(0));
        assert_eq!(count(true, "/dev/unplugged", ""), Some(0));
        assert_eq!(count(true, "/dev/null", "/dev/null"), Some(1));
        assert_eq!(count(true, "/dev/unplugged", "/dev/other"), None);
        assert_eq!(count(false, "/dev/unplugged", "/dev/unplugged"), None);
    }
}
