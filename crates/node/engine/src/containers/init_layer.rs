//! The init layer, which sits between the image and the writable layer. The init layer contains `/.dockerenv`
//! and the mount points that every container needs. A build step gets a smaller init layer, so that the step
//! can read and write the image's `/etc/hostname` and `/etc/mtab`.
//!
//! The init layer hides the image's own files at these paths. This matters if, for example, the image's
//! `/etc/resolv.conf` is a symlink into `/run`. Without the init layer, the bind mount would follow the
//! symlink, and a later mount on `/run` would hide the bind mount. The init layer also keeps the mount points
//! out of `docker diff`.
//!
//! If the image's `/etc` is itself a symlink, the init layer has no `/etc` directory, because that directory
//! would hide the symlink and the files behind it.

use crate::error::{Result, io};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

const DIRS: [&str; 6] = ["dev", "dev/pts", "dev/shm", "proc", "sys", "etc"];
const FILES: [&str; 3] = ["dev/console", "etc/hosts", "etc/resolv.conf"];
const CONTAINER_FILES: [&str; 2] = [".dockerenv", "etc/hostname"];

/// The kind of workload that uses an init layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LayerKind {
    Container,
    /// A transient process, such as a build step.
    Step,
}

/// Returns the init layer for the given image layers, creating the init layer if necessary.
///
/// overlayfs takes the mode and owner of `/etc` from the topmost layer that has the directory. The init
/// layer's `/etc` must therefore match the image's `/etc`, so there is one init layer for each combination of
/// mode and owner.
pub(crate) fn layer(dir: &Path, image: &[PathBuf], user: LayerKind) -> Result<PathBuf> {
    let etc = image.iter().find_map(|layer| layer.join("etc").symlink_metadata().ok());
    if etc.as_ref().is_some_and(fs::Metadata::is_symlink) {
        return get_or_create(dir, "etc-is-a-link", user, |half| fs::remove_dir_all(half.join("etc")));
    }
    let (mode, uid, gid) = etc
        .filter(fs::Metadata::is_dir)
        .map_or((0o755, 0, 0), |etc| (etc.mode() & 0o7777, etc.uid(), etc.gid()));
    get_or_create(dir, &format!("{mode:o}-{uid}-{gid}"), user, |half| {
        let etc = half.join("etc");
        std::os::unix::fs::chown(&etc, Some(uid), Some(gid))?;
        fs::set_permissions(&etc, Permissions::from_mode(mode))
    })
}

/// Returns the named layer, creating it if necessary. `finish` customizes a newly created layer.
fn get_or_create(
    dir: &Path,
    name: &str,
    user: LayerKind,
    finish: impl Fn(&Path) -> std::io::Result<()>,
) -> Result<PathBuf> {
    let layer = dir.join(if user == LayerKind::Step { format!("step-{name}") } else { name.to_owned() });
    if layer.exists() {
        return Ok(layer);
    }
    // Publish the layer with an atomic rename to be safe against concurrent creation and crashes.
    let half = dir.join(format!("half-{}", crate::context::random_id()?));
    make(&half, user).and_then(|()| finish(&half)).map_err(io("create", &half))?;
    match fs::rename(&half, &layer) {
        Err(_) if layer.exists() => fs::remove_dir_all(&half).map_err(io("remove", &half))?,
        other => other.map_err(io("create", &layer))?,
    }
    Ok(layer)
}

fn make(layer: &Path, user: LayerKind) -> std::io::Result<()> {
    fs::create_dir(layer)?;
    for name in DIRS {
        fs::create_dir(layer.join(name))?;
        fs::set_permissions(layer.join(name), Permissions::from_mode(0o755))?;
    }
    let create = |name| File::create(layer.join(name))?.set_permissions(Permissions::from_mode(0o755));
    FILES.into_iter().try_for_each(create)?;
    if user == LayerKind::Step {
        return Ok(());
    }
    CONTAINER_FILES.into_iter().try_for_each(create)?;
    symlink("/proc/mounts", layer.join("etc/mtab"))
}

/// Removes incomplete layers left by a crash.
pub(crate) fn sweep(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).map_err(io("read", dir))?.flatten() {
        if entry.file_name().to_string_lossy().starts_with("half-") {
            fs::remove_dir_all(entry.path()).map_err(io("remove", entry.path()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layer_has_plain_places_and_the_attributes_of_the_images_etc() {
        let dir = std::env::temp_dir().join(format!("gty-{}-places", std::process::id()));
        let (image, layers) = (dir.join("image"), dir.join("layers"));
        fs::create_dir_all(image.join("etc")).unwrap();
        fs::create_dir(&layers).unwrap();
        fs::set_permissions(image.join("etc"), Permissions::from_mode(0o711)).unwrap();
        symlink("../run/resolv.conf", image.join("etc/resolv.conf")).unwrap();
        let made = layer(&layers, &[dir.join("nothing"), image.clone()], LayerKind::Container).unwrap();
        let again = layer(&layers, &[image], LayerKind::Container).unwrap();
        let plain = made.join("etc/resolv.conf").symlink_metadata().unwrap().is_file();
        let mode = made.join("etc").metadata().unwrap().mode() & 0o7777;
        let count = fs::read_dir(&layers).unwrap().count();
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!((made, plain, mode, count), (again, true, 0o711, 1));
    }

    #[test]
    fn an_etc_that_is_a_link_stays_one() {
        let dir = std::env::temp_dir().join(format!("gty-{}-places-link", std::process::id()));
        let (image, layers) = (dir.join("image"), dir.join("layers"));
        fs::create_dir_all(&image).unwrap();
        fs::create_dir(&layers).unwrap();
        symlink("usr/etc", image.join("etc")).unwrap();
        let made = layer(&layers, &[image], LayerKind::Container).unwrap();
        let has = |name: &str| made.join(name).symlink_metadata().is_ok();
        let seen = (has("etc"), has("proc"), has(".dockerenv"));
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(seen, (false, true, true));
    }
}
