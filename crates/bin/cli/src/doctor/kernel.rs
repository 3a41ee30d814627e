//! Kernel features: namespaces, overlayfs, seccomp, pidfd, cgroups.

use super::Finding;
use gantry_linux::cgroup::{Hierarchies, Layout};
use gantry_linux::mount::{DetachedMount, MountError};
use gantry_model::error::chain;
use std::path::{Path, PathBuf};

/// Cgroup controllers and the features that depend on each.
const CONTROLLERS: &[(&str, &str)] = &[
    ("cpu", "--cpus and --cpu-shares"),
    ("cpuset", "--cpuset-cpus and --cpuset-mems"),
    ("memory", "--memory, and the memory column of stats"),
    ("pids", "--pids-limit (without this limit, a fork bomb in a container can take down the host)"),
];

/// Runs the kernel checks that do not require root.
pub fn findings() -> Vec<Finding> {
    let mut found = vec![version()];
    found.extend(namespaces());
    found.push(seccomp());
    found.push(pidfd());
    found.extend(cgroups());
    found
}

fn version() -> Finding {
    let name = rustix::system::uname();
    let release = name.release().to_string_lossy().into_owned();
    let mut numbers = release.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let (major, minor) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    // Container root file systems use the overlayfs `lowerdir+` option, added in Linux 6.5.
    if (major, minor) >= (6, 5) {
        return Finding::ok("kernel version", release);
    }
    Finding::fail(
        "kernel version",
        format!("{release} is older than 6.5"),
        "containers cannot start because overlayfs in this kernel lacks the mount options that Gantry uses",
        "install a newer kernel (Debian 12: linux-image-amd64 from bookworm-backports)",
    )
}

fn namespaces() -> Vec<Finding> {
    let missing: Vec<&str> = ["mnt", "pid", "net", "ipc", "uts", "cgroup"]
        .into_iter()
        .filter(|kind| !Path::new(&format!("/proc/self/ns/{kind}")).exists())
        .collect();
    let mut found = vec![if missing.is_empty() {
        Finding::ok("kernel namespaces", "mnt, pid, net, ipc, uts, cgroup")
    } else {
        Finding::fail(
            "kernel namespaces",
            format!("missing: {}", missing.join(", ")),
            "containers cannot start",
            "use a kernel built with CONFIG_NAMESPACES and with support for the missing namespace types",
        )
    }];
    if !Path::new("/proc/self/ns/user").exists() {
        found.push(Finding::warn(
            "kernel user namespaces",
            "missing",
            "containers that use user namespace remapping cannot start",
            "use a kernel with CONFIG_USER_NS",
        ));
    }
    found
}

/// Tests overlayfs by creating a detached mount.
pub fn overlay(data_root: &Path) -> Finding {
    let place = data_root.ancestors().find(|p| p.is_dir()).unwrap_or(Path::new("/"));
    let dir = place.join(format!(".gantry-doctor-{}", std::process::id()));
    let outcome = try_overlay(&dir);
    // Ignore cleanup errors: at worst, an empty hidden directory is left behind.
    let _ = std::fs::remove_dir_all(&dir);
    match outcome {
        Ok(()) => Finding::ok("kernel overlayfs", format!("test mount succeeded on {}", place.display())),
        Err(reason) => Finding::fail(
            "kernel overlayfs",
            reason.to_string(),
            "containers cannot start: their root file system requires overlayfs",
            "put the data root on ext4, xfs or btrfs, and use a kernel with CONFIG_OVERLAY_FS",
        ),
    }
}

#[derive(Debug, thiserror::Error)]
enum OverlayError {
    #[error("failed to create {}: {cause}", .path.display())]
    CreateDir { path: PathBuf, cause: std::io::Error },
    #[error("{}", chain(.0))]
    Mount(MountError),
}

fn try_overlay(dir: &Path) -> Result<(), OverlayError> {
    let (lower, upper, work) = (dir.join("lower"), dir.join("upper"), dir.join("work"));
    for path in [&lower, &upper, &work] {
        std::fs::create_dir_all(path)
            .map_err(|cause| OverlayError::CreateDir { path: path.clone(), cause })?;
    }
    DetachedMount::overlay(&[lower], Some((&upper, &work)), false, false)
        .map(drop)
        .map_err(OverlayError::Mount)
}

fn seccomp() -> Finding {
    match std::fs::read_to_string("/proc/sys/kernel/seccomp/actions_avail") {
        Ok(actions) if actions.contains("errno") => Finding::ok("kernel seccomp", actions.trim()),
        _ => Finding::fail(
            "kernel seccomp",
            "seccomp filters are not supported",
            "containers start only with --security-opt seccomp=unconfined",
            "use a kernel with CONFIG_SECCOMP_FILTER",
        ),
    }
}

fn pidfd() -> Finding {
    let own = rustix::process::getpid().as_raw_nonzero().get();
    match gantry_linux::process::pidfd(own) {
        Ok(_) => Finding::ok("kernel pidfd", "pidfd_open works"),
        Err(reason) => Finding::fail(
            "kernel pidfd",
            reason.to_string(),
            "containers cannot start",
            "use Linux 5.4 or newer, and do not run Gantry in a sandbox that blocks pidfd_open(2)",
        ),
    }
}

fn cgroups() -> Vec<Finding> {
    let remedy =
        "mount the cgroup file systems. On a Debian host without systemd, install the package cgroupfs-mount";
    let hierarchies = match Hierarchies::detect() {
        Ok(hierarchies) if hierarchies.layout() != Layout::None => hierarchies,
        Ok(_) => {
            return vec![Finding::fail(
                "cgroups",
                "not mounted",
                "containers cannot start; resource limits and stats are unavailable",
                remedy,
            )];
        }
        Err(reason) => {
            return vec![Finding::fail(
                "cgroups",
                chain(&reason),
                "containers cannot start; resource limits and stats are unavailable",
                remedy,
            )];
        }
    };
    let layout = match hierarchies.layout() {
        Layout::Unified => "v2",
        Layout::Hybrid => "hybrid (v1 controllers with a v2 hierarchy)",
        Layout::Legacy | Layout::None => "v1",
    };
    let there = hierarchies.controllers();
    let mut found = vec![Finding::ok("cgroups", format!("{layout}; {}", there.join(", ")))];
    for (controller, lost) in CONTROLLERS.iter().filter(|(c, _)| !there.contains(c)) {
        found.push(Finding::warn(
            &format!("cgroups {controller}"),
            "the controller is missing",
            &format!("not available: {lost}"),
            "either boot with the kernel parameter cgroup_enable=NAME, or add the controller to the parent \
             cgroup's cgroup.subtree_control file",
        ));
    }
    found
}
