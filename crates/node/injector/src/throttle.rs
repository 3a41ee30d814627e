//! Simulates a slow disk by setting cgroup I/O limits for every disk on the node. The daemon ensures that the
//! container has no I/O limits of its own.

use crate::{ActiveFault, Result, failed};
use gantry_linux::cgroup::{BlockLimits, Cgroup, Limits, Rate, block_devices, disks};

const LIST: &str = "list the disks in /sys/block";

/// A cgroup whose disk I/O is throttled.
pub struct Throttle(Cgroup);

impl Throttle {
    /// Limits reads and writes to the given bytes and operations per second.
    pub fn begin(cgroup: Cgroup, bytes: Option<u64>, operations: Option<u64>) -> Result<Self> {
        if let Err(error) = set(&cgroup, bytes.unwrap_or(0), operations.unwrap_or(0)) {
            // Some disks may already be throttled. Report the original error rather than a cleanup failure.
            let _ = lift(&cgroup);
            return Err(error);
        }
        Ok(Self(cgroup))
    }
}

impl ActiveFault for Throttle {
    fn mechanism(&self) -> &'static str {
        "the container's cgroup"
    }

    fn release(&mut self) -> Result<()> {
        lift(&self.0)
    }
}

/// Removes the limits.
pub fn lift(cgroup: &Cgroup) -> Result<()> {
    set(cgroup, 0, 0)
}

fn set(cgroup: &Cgroup, bytes: u64, operations: u64) -> Result<()> {
    let mut failures = Vec::new();
    // A loop device keeps its limits while it is detached, and they apply again to its next file.
    for (major, minor) in block_devices().map_err(failed(LIST))? {
        let rates = |rate| vec![Rate { major, minor, rate }];
        let block = BlockLimits {
            read_bytes: rates(bytes),
            write_bytes: rates(bytes),
            read_operations: rates(operations),
            write_operations: rates(operations),
            ..BlockLimits::default()
        };
        let applied = cgroup.apply(&Limits { block, ..Limits::default() });
        failures.extend(applied.err().map(|error| ((major, minor), error)));
    }
    // Ignore errors for disks that are empty, or were removed in the meantime.
    let disks = disks().map_err(failed(LIST))?;
    match failures.into_iter().find(|(device, _)| disks.contains(device)) {
        Some(((major, minor), error)) => Err(failed(format!("throttle disk {major}:{minor}"))(error)),
        None => Ok(()),
    }
}
