//! The keepers: monitors, resolver and router. They outlive the daemon, so they must leave the cgroup of its unit.
//!
//! They are born there all the same. The kernel takes milliseconds to move a process, and meanwhile nobody can make a
//! cgroup, so each container would start later. Instead they are gathered now and then, and once more by the unit when the
//! daemon has ended in whatever way (`--handover`).

use gantry_linux::cgroup::{Cgroup, CgroupDir, CgroupError, Hierarchies, Version};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Name of their cgroup, beside those of the containers.
const CGROUP_NAME: &str = "keepers";
/// The first argument of each kind.
const KINDS: [&str; 3] = ["monitor", "resolver", "router"];
/// How often they are gathered while the daemon runs.
const GATHER_INTERVAL: Duration = Duration::from_secs(10);

/// The cgroup of the keepers.
#[derive(Debug)]
pub struct HelperCgroup {
    cgroup: Cgroup,
    /// The folder of this process's own cgroup, which is that of the daemon's unit.
    unit: Option<PathBuf>,
}

impl HelperCgroup {
    /// Makes their cgroup in the delegated one.
    pub fn open(delegated: &str) -> Result<Self, CgroupError> {
        let hierarchies = Hierarchies::detect()?;
        let cgroup = Cgroup::at(&hierarchies, &format!("{delegated}/{CGROUP_NAME}"))?;
        // The process that holds the delegated cgroup for systemd must leave it before any controller is switched on there
        // (cgroups(7), no internal processes). So this folder is made without them.
        for CgroupDir { path, .. } in cgroup.dirs().iter().filter(|dir| dir.version == Version::V2) {
            fs::create_dir_all(path).map_err(|source| CgroupError::Dir {
                operation: "create",
                path: path.clone(),
                source,
            })?;
        }
        cgroup.create()?;
        let own = Cgroup::of_process(&hierarchies, rustix::process::getpid().as_raw_nonzero().get())?;
        let helper_cgroup = Self { cgroup, unit: of_systemd(&own) };
        helper_cgroup.take(members(of_systemd(&Cgroup::at(&hierarchies, delegated)?)))?;
        Ok(helper_cgroup)
    }

    /// Moves the keepers that are still in the daemon's unit.
    pub fn gather(&self) -> Result<(), CgroupError> {
        // A monitor's child looks like it until it becomes the container's program, and has a cgroup of its own to go to.
        let is_helper =
            |pid: &i32| looks_like_helper(*pid) && parent(*pid).is_some_and(|pid| !looks_like_helper(pid));
        self.take(members(self.unit.clone()).into_iter().filter(is_helper).collect())
    }

    /// Gathers them until `stop`.
    pub async fn gather_regularly(self, stop: CancellationToken) {
        let helper_cgroup = Arc::new(self);
        while stop.run_until_cancelled(tokio::time::sleep(GATHER_INTERVAL)).await.is_some() {
            let helper_cgroup = Arc::clone(&helper_cgroup);
            if let Ok(Err(error)) = gantry_task::spawn_blocking(move || helper_cgroup.gather()).await {
                tracing::warn!(
                    error = gantry_model::error::chain(&error),
                    "move monitors out of the daemon's unit"
                );
            }
        }
    }

    /// Moves processes here. Goes on after a failure, and returns the first one.
    fn take(&self, processes: Vec<i32>) -> Result<(), CgroupError> {
        let mut outcome = Ok(());
        for pid in processes {
            let moved = self.cgroup.add(pid);
            // Otherwise it has ended meanwhile.
            if parent(pid).is_some() {
                outcome = outcome.and(moved);
            }
        }
        outcome
    }
}

/// The folder by which systemd knows the processes of a cgroup.
fn of_systemd(cgroup: &Cgroup) -> Option<PathBuf> {
    let is_used = |dir: &&CgroupDir| dir.version == Version::V2 || dir.controllers == ["name=systemd"];
    cgroup.dirs().iter().find(is_used).map(|dir| dir.path.clone())
}

/// The processes in a cgroup's folder itself.
fn members(dir: Option<PathBuf>) -> Vec<i32> {
    let text = dir.and_then(|dir| fs::read_to_string(dir.join("cgroup.procs")).ok());
    text.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}

fn looks_like_helper(pid: i32) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split('\0').nth(1).is_some_and(|word| KINDS.contains(&word))
}

fn parent(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}
