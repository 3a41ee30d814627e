//! Host checks: clock, disk and current user.

use super::Finding;
use gantry_linux::file_system::FileSystem;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Earliest plausible system time (January 1, 2025). A node whose clock shows an earlier time would issue
/// certificates that every peer rejects.
const MIN_VALID_TIME: Duration = Duration::from_secs(1_735_689_600);
const GIB: u64 = 1 << 30;

/// Runs the clock and disk checks.
pub fn findings(data_root: &Path) -> Vec<Finding> {
    std::iter::once(clock()).chain(disk(data_root)).collect()
}

/// Returns the warning shown when a non-root user runs `gantry doctor` for a daemon that runs as root.
pub fn not_root() -> Finding {
    Finding::warn(
        "host user",
        "not root",
        "overlayfs and the network are not checked",
        "run gantry doctor as root",
    )
}

fn clock() -> Finding {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    if since < MIN_VALID_TIME {
        return Finding::fail(
            "host clock",
            "set to a date before 2025",
            "the wrong date causes certificates to be rejected, so the node cannot join or stay in a cluster",
            "set the clock and run an NTP client (systemd-timesyncd, chrony)",
        );
    }
    match gantry_linux::clock::is_synchronised() {
        Ok(true) => Finding::ok("host clock", "synchronized"),
        Ok(false) => Finding::warn(
            "host clock",
            "not synchronized",
            "log timestamps from different nodes cannot be compared. If the clock drifts far enough, \
             certificates are rejected",
            "run an NTP client (systemd-timesyncd, chrony)",
        ),
        Err(reason) => Finding::warn(
            "host clock",
            format!("failed to query the kernel: {reason}"),
            "the synchronization status is unknown",
            "check the clock manually",
        ),
    }
}

fn disk(data_root: &Path) -> Vec<Finding> {
    let place = data_root.ancestors().find(|p| p.is_dir()).unwrap_or(Path::new("/"));
    let stat = match rustix::fs::statvfs(place) {
        Ok(stat) => stat,
        Err(reason) => {
            let what = format!("failed to stat the file system at {}: {reason}", place.display());
            return vec![Finding::fail(
                "host disk",
                what,
                "images and containers cannot be stored",
                "specify an existing data root",
            )];
        }
    };
    let (free, all) = (stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize);
    let what = format!("{} GiB of {} GiB free under {}", free / GIB, all / GIB, place.display());
    let space = if free < 2 * GIB || free < all / 50 {
        Finding::warn(
            "host disk",
            what,
            "image pulls and container writes will soon fail",
            "free up disk space, for example with `gantry system prune`",
        )
    } else {
        Finding::ok("host disk", what)
    };
    let what = format!("{} of {} inodes free", stat.f_favail, stat.f_files);
    // Some file systems, such as btrfs, do not report inode counts.
    let inodes = if stat.f_files > 0 && stat.f_favail < stat.f_files / 50 {
        Finding::warn(
            "host inodes",
            what,
            "when the inodes run out, creating files will fail even if the disk has free space",
            "remove images, or recreate the file system with more inodes",
        )
    } else {
        Finding::ok("host inodes", what)
    };
    vec![space, inodes, file_system(place)]
}

fn file_system(place: &Path) -> Finding {
    let kind = FileSystem::from_path(place).unwrap_or(FileSystem::Other);
    let what = format!("{} is on {}", place.display(), kind.name());
    match kind {
        _ if kind.refuses_upper_layer() => Finding::warn(
            "host file system",
            what,
            "containers cannot start because overlayfs cannot store a container's writable layer on this \
             file system",
            "put the data root (--data-root) on a local ext4, xfs or btrfs file system. In a container, mount \
             a volume there",
        ),
        FileSystem::Tmpfs => Finding::warn(
            "host file system",
            what,
            "images and volumes are lost on reboot",
            "put the data root on persistent storage",
        ),
        _ => Finding::ok("host file system", what),
    }
}
