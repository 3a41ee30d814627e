//! Commits a migration by moving volumes into Gantry's data directory and removing Docker's other data.
//!
//! Volume contents are never deleted. Containers keep running during the move, because a bind mount stays
//! valid when its source directory is renamed.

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

/// Subdirectories of Docker's data root that hold images, layers, the build cache and networks.
const STORES: [&str; 8] =
    ["image", "overlay2", "fuse-overlayfs", "vfs", "rootfs", "containerd", "buildkit", "network"];

/// Finishes the migration. Performs blocking I/O.
pub fn run(node: &Node, journal: Journal, reports: &Reporter) -> Result<()> {
    let root = journal.docker.root.clone();
    if journal.docker.is_in_use() {
        return Err(Error::Refused(format!(
            "a Docker daemon is using {} again; stop it first",
            root.display()
        )));
    }
    journal.enter(Phase::Finishing, &node.dir)?;
    // Remove containers and swarm state first, so that Docker cannot start workloads even if a later step
    // fails.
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
            GatherOutcome::Unshared => reports
                .report(format!("Gantry no longer uses {}. You can remove it manually.", content.display())),
        }
    }
    remove_links(node, &moved, reports)?;
    if !staying.is_empty() {
        let (names, root) = (staying.join(", "), root.display());
        reports.report(format!(
            "These volumes remain in {root}/volumes because that directory is on a different file system \
             than Gantry's data: {names}."
        ));
        reports.report(format!(
            "Do not delete that directory, because Gantry still uses the volumes in it. Purging the Docker \
             package may delete {root}."
        ));
    }
    if journal.leaves_some || has_containers(&root)? {
        reports.report(format!(
            "Keeping Docker's images in {} because some objects were not migrated.",
            root.display()
        ));
    } else {
        STORES.iter().chain(&["containers"]).try_for_each(|store| files::remove(&root.join(store)))?;
        reports
            .report(format!("Removed Docker's images, containers and build cache from {}.", root.display()));
    }
    // Keep Docker blocked if swarm state remains, or it would start tasks whose volumes have been moved.
    if !root.join("swarm/docker-state.json").exists() {
        daemon::unblock_start(&journal.docker)?;
    }
    journal.enter(Phase::Finished, &node.dir)?;
    reports.report("The migration is finished.");
    Ok(())
}

/// Removes the symlinks that were created at the old paths of moved volumes. A symlink is kept if a bind
/// mount still uses it.
fn remove_links(node: &Node, links: &[PathBuf], reports: &Reporter) -> Result<()> {
    let bound = node.engine.bound_paths();
    for link in links {
        match link.canonicalize().ok().filter(|moved| bound.iter().any(|path| path.starts_with(moved))) {
            Some(moved) => reports.report(format!(
                "Keeping a symlink at {} because a container or volume bind-mounts that path. Before you \
                 purge Docker, change the source of the bind mount to {}.",
                link.display(),
                moved.display()
            )),
            None => files::remove(link.parent().unwrap_or(link))?,
        }
    }
    Ok(())
}

/// If Docker's data root is bind-mounted onto itself, removes that mount. Docker can leave the mount behind
/// after a failure. Volumes are moved by renaming their directories, and a rename fails if it crosses a mount
/// boundary.
fn unbind(root: &Path) -> Result<()> {
    let (Some(parent), Some(name)) = (root.parent(), root.file_name()) else { return Ok(()) };
    let bare =
        DetachedMount::bind(parent, Depth::This).map_err(on("create a detached bind mount of", parent))?;
    let identity = |stat: Stat| (stat.st_dev, stat.st_ino);
    let beneath = statat(bare.as_fd(), name, AtFlags::SYMLINK_NOFOLLOW).map(identity);
    if beneath.is_ok() && beneath == rustix::fs::stat(root).map(identity) {
        // Fails in the common case that `root` is not a mount point.
        let _none = gantry_linux::mount::unmount(root);
    }
    Ok(())
}

/// Returns whether Docker's data root still contains a container that is not a swarm task. This can happen if
/// a container was created just before the switchover.
fn has_containers(root: &Path) -> Result<bool> {
    let is_task = |dir: &Path| {
        files::json::<serde_json::Value>(&dir.join("config.v2.json"))
            .is_ok_and(|filed| filed["Managed"] == true)
    };
    Ok(files::list(&root.join("containers"))?.iter().any(|dir| !is_task(dir)))
}
