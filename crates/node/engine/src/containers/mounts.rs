//! Combines a container's explicit mounts, `--volumes-from` mounts and image-declared volumes.

use crate::error::{Result, parameter};
use crate::view::MountPoint;
use gantry_model::container::{ContainerMount, MountSource, Propagation, ReadOnlyDepth, Spec, clean_path};
use gantry_model::task_volume::{AnonymousVolumes, is_node_bound};
use gantry_model::team::{set_team, team_of};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Converts a mount to its API representation. `volume_path` maps a volume name to its directory.
pub(crate) fn view(mount: &ContainerMount, volume_path: impl FnOnce(&str) -> PathBuf) -> MountPoint {
    let mut point = MountPoint {
        destination: mount.destination.clone(),
        mode: mount.mode.clone(),
        rw: mount.rw,
        propagation: mount.propagation.to_string(),
        ..MountPoint::default()
    };
    match &mount.source {
        MountSource::Bind { path, .. } => {
            "bind".clone_into(&mut point.r#type);
            point.source.clone_from(path);
            if point.propagation.is_empty() {
                "rprivate".clone_into(&mut point.propagation);
            }
        }
        MountSource::Volume { name, driver, .. } => {
            "volume".clone_into(&mut point.r#type);
            point.name.clone_from(name);
            point.source = volume_path(name).to_string_lossy().into_owned();
            if driver.is_empty() { "local" } else { driver }.clone_into(&mut point.driver);
        }
        MountSource::Image { name, id, .. } => {
            "image".clone_into(&mut point.r#type);
            point.name.clone_from(name);
            point.source = id.map(|id| id.to_string()).unwrap_or_default();
        }
        MountSource::Tmpfs { .. } => "tmpfs".clone_into(&mut point.r#type),
    }
    point
}

/// Returns all of a container's mounts, with parents sorted before their children.
///
/// `from` holds the writable flag and the mounts of each `--volumes-from` container.
///
/// A volume that is created for a mount belongs to the container's team. Snapshots are read-only.
pub(crate) fn plan(spec: &Spec, from: Vec<(bool, Vec<ContainerMount>)>) -> Result<Vec<ContainerMount>> {
    let mut mounts = collect(spec, from)?;
    for mount in &mut mounts {
        if let MountSource::Volume { name, labels, .. } = &mut mount.source {
            mount.rw &= gantry_model::task_volume::snapshot_id(name).is_none();
            set_team(labels, team_of(&spec.program.labels));
        }
    }
    Ok(mounts)
}

fn collect(spec: &Spec, from: Vec<(bool, Vec<ContainerMount>)>) -> Result<Vec<ContainerMount>> {
    let mut inherited = BTreeMap::new();
    for (writable, mounts) in from {
        for mut mount in mounts {
            mount.rw &= writable;
            if let MountSource::Volume { no_copy, .. } = &mut mount.source {
                // The source container already populated the volume. It stays anonymous so that `rm -v` on
                // its last user removes it.
                *no_copy = true;
            }
            inherited.insert(mount.destination.clone(), mount);
        }
    }
    let mut own: BTreeMap<String, ContainerMount> = BTreeMap::new();
    for mount in spec.mounts.iter().cloned() {
        if let Some(double) = own.insert(mount.destination.clone(), mount) {
            return Err(parameter(format!("Duplicate mount point: {}", double.destination)));
        }
    }
    inherited.extend(own);
    for path in &spec.program.volumes {
        // Images may write the path without a leading slash.
        let destination = clean_path(path);
        if destination == Path::new("/") {
            return Err(parameter("invalid specification: destination can't be '/'"));
        }
        let destination = destination.to_string_lossy().into_owned();
        inherited
            .entry(destination.clone())
            .or_insert_with(|| ContainerMount::anonymous_volume(destination, spec.volume_driver.clone()));
    }
    let mut all: Vec<_> = inherited.into_values().collect();
    all.sort_by_key(|mount| Path::new(&mount.destination).components().count());
    Ok(all)
}

/// Converts anonymous volumes to named volumes that outlive the container. They keep the anonymous label, so
/// `volume prune` removes them once they are unused.
pub(crate) fn name_anonymous(mounts: &mut [ContainerMount], names: &AnonymousVolumes) {
    for mount in mounts {
        if let MountSource::Volume { name, driver, options, labels, anonymous, .. } = &mut mount.source
            && name.is_empty()
            && is_node_bound(driver, options, labels)
        {
            (*name, *anonymous) = (names.name(&mount.destination), false);
            labels.insert(crate::volumes::ANONYMOUS_LABEL.to_owned(), String::new());
        }
    }
}

/// If a bind mount overlaps the engine's data directory, requires `rslave` or `rshared` propagation. With any
/// other mode, unmounting a file system on the host would not unmount it in the container. The container
/// would then keep that file system busy.
pub(crate) fn let_go_of(mounts: &mut [ContainerMount], data: &Path) -> Result<()> {
    for mount in mounts {
        let MountSource::Bind { path, read_only, .. } = &mount.source else { continue };
        if !holds(Path::new(path), data) || *read_only == ReadOnlyDepth::Sealed {
            continue;
        }
        match mount.propagation {
            Propagation::Unsaid => mount.propagation = Propagation::Rslave,
            Propagation::Rslave | Propagation::Rshared => {}
            other => {
                return Err(parameter(format!(
                    "invalid mount config: must use either propagation mode \"rslave\" or \"rshared\" when \
                     mount source is within the daemon root, daemon root: {:?}, bind mount source: \
                     {path:?}, propagation: \"{other}\"",
                    data.display().to_string()
                )));
            }
        }
    }
    Ok(())
}

/// Returns whether a bind source overlaps the data directory.
pub(crate) fn holds(source: &Path, data: &Path) -> bool {
    source.starts_with(data) || data.starts_with(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind(source: &str, destination: &str, propagation: Propagation) -> ContainerMount {
        let source = MountSource::Bind {
            path: source.to_owned(),
            create: true,
            non_recursive: false,
            read_only: ReadOnlyDepth::All,
        };
        ContainerMount {
            destination: destination.to_owned(),
            source,
            rw: true,
            mode: String::new(),
            propagation,
            hidden: false,
        }
    }

    fn spec(mounts: &[(&str, &str)]) -> Spec {
        let mounts = mounts.iter().map(|(source, inside)| bind(source, inside, Propagation::Unsaid));
        Spec { mounts: mounts.collect(), ..Spec::default() }
    }

    #[test]
    fn parents_come_first_and_no_place_twice() {
        let planned = plan(&spec(&[("/a", "/in/deep/er"), ("/b", "/in")]), Vec::new()).unwrap();
        assert_eq!(planned.last().unwrap().destination, "/in/deep/er");
        let double = plan(&spec(&[("/a", "/b"), ("/c", "/b")]), Vec::new()).unwrap_err();
        assert_eq!(double.to_string(), "Duplicate mount point: /b");
    }

    #[test]
    fn image_volumes_yield_to_what_is_mounted_there() {
        let mut spec = spec(&[("/host", "/data")]);
        spec.program.volumes = ["/data", "/other"].map(str::to_owned).into();
        let mounts = plan(&spec, Vec::new()).unwrap();
        assert_eq!(mounts.len(), 2);
        let is_bind = |mount: &ContainerMount| matches!(mount.source, MountSource::Bind { .. });
        assert!(mounts.iter().any(|mount| mount.destination == "/data" && is_bind(mount)));
    }

    #[test]
    fn others_volumes_can_be_read_only() {
        let theirs = vec![ContainerMount::anonymous_volume("/x".to_owned(), String::new())];
        let mounts = plan(&spec(&[]), vec![(false, theirs)]).unwrap();
        assert!(!mounts[0].rw);
        assert!(matches!(mounts[0].source, MountSource::Volume { anonymous: true, no_copy: true, .. }));
    }

    #[test]
    fn a_bind_that_shows_the_engines_directory_follows_the_host() {
        let data = Path::new("/var/lib/gantry");
        let settled = |source: &str, propagation| {
            let mut mounts = [bind(source, "/h", propagation)];
            let_go_of(&mut mounts, data).map(|()| mounts[0].propagation)
        };
        assert_eq!(settled("/", Propagation::Unsaid).unwrap(), Propagation::Rslave);
        assert_eq!(settled("/var/lib/gantry/containers", Propagation::Unsaid).unwrap(), Propagation::Rslave);
        assert_eq!(settled("/", Propagation::Rshared).unwrap(), Propagation::Rshared);
        assert_eq!(settled("/var/lib/other", Propagation::Unsaid).unwrap(), Propagation::Unsaid);
        assert_eq!(settled("/home", Propagation::Private).unwrap(), Propagation::Private);
        for other in [Propagation::Private, Propagation::Rprivate, Propagation::Slave, Propagation::Shared] {
            assert!(settled("/", other).is_err(), "{other}");
        }
    }
}
