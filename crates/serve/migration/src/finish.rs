//! The end of a migration: the volumes move into Gantry's folder, and Docker's copies of the rest are removed.
//!
//! The content of a volume is never removed here. Containers go on, because a mount follows the folder that is moved.

use crate::docker::daemon;
use crate::error::{Error, Result, failed, on};
use crate::journal::Journal;
use crate::{Node, Reporter, files};
use gantry_api::migration::Phase;
use gantry_engine::GatherOutcome;
use gantry_linux::mount::{Depth, DetachedMount};
use rustix::fs::{AtFlags, Stat, statat};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// The folders of Docker that hold images, layers, the build cache and networks.
const STORES: [&str; 8] =
    ["image", "overlay2", "fuse-overlayfs", "vfs", "rootfs", "containerd", "buildkit", "network"];

/// Blocks.
pub fn run(node: &Node, journal: Journal, reports: &Reporter) -> Result<()> {
    let root = journal.docker.root.clone();
    if journal.docker.is_in_use() {
        return Err(Error::Refused(format!("a Docker runs in {} again: stop it first", root.display())));
    }
    journal.enter(Phase::Finishing, &node.dir)?;
    // Without its containers and its swarm, Docker is harmless, whatever happens next.
    journal.containers.iter().try_for_each(|id| files::remove(&journal.docker.container(id)))?;
    if journal.cluster.is_some() && !journal.leaves_some {
        files::remove(&root.join("swarm"))?;
    }
    unbind(&root)?;
    let (mut moved, mut staying) = (Vec::new(), Vec::new());
    for name in &journal.volumes {
        let content = journal.docker.volume(name);
        match node.engine.volumes.gather(name, &content).map_err(failed(format!("move volume {name}")))? {
            GatherOutcome::Here => moved.push(content),
            GatherOutcome::Elsewhere => staying.push(name.as_str()),
            GatherOutcome::Unshared if files::list(&content)?.is_empty() => {}
            GatherOutcome::Unshared => reports.report(format!(
                "Gantry no longer uses {}. It stays until you remove it.",
                content.display()
            )),
        }
    }
    remove_links(node, &moved, reports)?;
    if !staying.is_empty() {
        let (names, root) = (staying.join(", "), root.display());
        reports.report(format!(
            "These volumes stay in {root}/volumes, which is on another file system: {names}."
        ));
        reports.report(format!(
            "Gantry uses them there. Keep that folder: purging Docker's package may remove {root}."
        ));
    }
    if journal.leaves_some || has_containers(&root)? {
        reports.report(format!(
            "Docker keeps its images in {}, because something was left with it.",
            root.display()
        ));
    } else {
        STORES.iter().chain(&["containers"]).try_for_each(|store| files::remove(&root.join(store)))?;
        reports.report(format!(
            "Docker's images, containers and build cache in {} are removed.",
            root.display()
        ));
    }
    // A swarm that is still there would start its tasks, on volumes that are gone.
    if !root.join("swarm/docker-state.json").exists() {
        daemon::unblock_start(&journal.docker)?;
    }
    journal.enter(Phase::Finished, &node.dir)?;
    reports.report("The migration is finished.");
    Ok(())
}

/// Removes the links that stand in place of the moved volumes, unless somebody reaches a volume by its path.
fn remove_links(node: &Node, links: &[PathBuf], reports: &Reporter) -> Result<()> {
    let bound = node.engine.bound_paths();
    for link in links {
        match link.canonicalize().ok().filter(|moved| bound.iter().any(|path| path.starts_with(moved))) {
            Some(moved) => reports.report(format!(
                "A container or a volume mounts {} by its path, so a link stays there. Change that to {} before you purge Docker.",
                link.display(),
                moved.display()
            )),
            None => files::remove(link.parent().unwrap_or(link))?,
        }
    }
    Ok(())
}

/// Docker may mount its folder on itself, and leaves that mount if it fails. Nothing can be moved out of a mount.
fn unbind(root: &Path) -> Result<()> {
    let (Some(parent), Some(name)) = (root.parent(), root.file_name()) else { return Ok(()) };
    let bare = DetachedMount::bind(parent, Depth::This).map_err(on("look beneath the mounts in", parent))?;
    let identity = |stat: Stat| (stat.st_dev, stat.st_ino);
    let beneath = statat(bare.as_fd(), name, AtFlags::SYMLINK_NOFOLLOW).map(identity);
    if beneath.is_ok() && beneath == rustix::fs::stat(root).map(identity) {
        // Usually there is no mount.
        let _none = gantry_linux::mount::unmount(root);
    }
    Ok(())
}

/// Whether Docker has containers outside services, such as one that came in the last moment.
fn has_containers(root: &Path) -> Result<bool> {
    let is_task = |dir: &Path| {
        files::json::<serde_json::Value>(&dir.join("config.v2.json"))
            .is_ok_and(|filed| filed["Managed"] == true)
    };
    Ok(files::list(&root.join("containers"))?.iter().any(|dir| !is_task(dir)))
}
