//! Moves helper processes (such as monitors and the reverse proxy) out of the systemd unit's cgroup so
//! that the helpers can outlive the daemon.
//!
//! Moving a process takes milliseconds and blocks cgroup creation. Moving each helper as it is spawned would
//! therefore delay every container start, so the daemon moves helpers periodically. After the daemon exits
//! for any reason, the systemd unit runs `--handover` to move the remaining helpers.

use gantry_linux::cgroup::{Cgroup, CgroupDir, CgroupError, Hierarchies, Version};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Name of the helper cgroup, a sibling of the container cgroups.
const CGROUP_NAME: &str = "keepers";
/// The `argv[1]` values that identify helper processes.
const KINDS: [&str; 4] = ["monitor", "resolver", "router", "forwarder"];
/// Interval at which helpers are moved while the daemon is running.
const GATHER_INTERVAL: Duration = Duration::from_secs(10);

/// The cgroup for helper processes that outlive the daemon.
#[derive(Debug)]
pub struct HelperCgroup {
    cgroup: Cgroup,
    /// Cgroup directory of the daemon's unit, which contains this process.
    unit: Option<PathBuf>,
}

impl HelperCgroup {
    /// Creates the helper cgroup under the cgroup `delegated`. Processes that are directly in `delegated` are
    /// moved into the helper cgroup.
    ///
    /// # Errors
    ///
    /// Fails if the cgroup hierarchies cannot be detected, the cgroup cannot be created or a process cannot
    /// be moved.
    pub fn open(delegated: &str) -> Result<Self, CgroupError> {
        let hierarchies = Hierarchies::detect()?;
        let cgroup = Cgroup::at(&hierarchies, &format!("{delegated}/{CGROUP_NAME}"))?;
        // Create the directory without enabling controllers. The process that holds the delegated cgroup for
        // systemd must leave it first (the "no internal processes" rule in cgroups(7)).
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

    /// Moves any helpers that are still in the daemon's unit into the helper cgroup.
    ///
    /// # Errors
    ///
    /// Returns the first failure to move a running process. The remaining processes are still moved.
    pub fn gather(&self) -> Result<(), CgroupError> {
        // Skip a monitor's children: they look like monitors until they exec, but belong in the container's
        // cgroup.
        let is_helper =
            |pid: &i32| looks_like_helper(*pid) && parent(*pid).is_some_and(|pid| !looks_like_helper(pid));
        self.take(members(self.unit.clone()).into_iter().filter(is_helper).collect())
    }

    /// Calls [`Self::gather`] periodically until `stop` is canceled.
    pub async fn gather_regularly(self, stop: CancellationToken) {
        let helper_cgroup = Arc::new(self);
        while stop.run_until_cancelled(tokio::time::sleep(GATHER_INTERVAL)).await.is_some() {
            let helper_cgroup = Arc::clone(&helper_cgroup);
            if let Ok(Err(error)) = gantry_task::spawn_blocking(move || helper_cgroup.gather()).await {
                tracing::warn!(
                    error = gantry_model::error::chain(&error),
                    "failed to move helper processes out of the daemon's unit"
                );
            }
        }
    }

    /// Moves processes into the helper cgroup, continuing after a failure and returning the first error.
    fn take(&self, processes: Vec<i32>) -> Result<(), CgroupError> {
        let mut outcome = Ok(());
        for pid in processes {
            let moved = self.cgroup.add(pid);
            // Ignore the error if the process has exited.
            if parent(pid).is_some() {
                outcome = outcome.and(moved);
            }
        }
        outcome
    }
}

/// Returns the cgroup's directory in the hierarchy that systemd uses to track processes.
fn of_systemd(cgroup: &Cgroup) -> Option<PathBuf> {
    let is_used = |dir: &&CgroupDir| dir.version == Version::V2 || dir.controllers == ["name=systemd"];
    cgroup.dirs().iter().find(is_used).map(|dir| dir.path.clone())
}

/// Returns the PIDs of the processes in a cgroup, excluding processes in its child cgroups.
fn members(dir: Option<PathBuf>) -> Vec<i32> {
    let text = dir.and_then(|dir| fs::read_to_string(dir.join("cgroup.procs")).ok());
    text.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}

fn looks_like_helper(pid: i32) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.starts_with("wireguard-go\0") || line.split('\0').nth(1).is_some_and(|word| KINDS.contains(&word))
}

fn parent(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}
