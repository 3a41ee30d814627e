//! A slow disk: the container's cgroup gets limits for all disks of the node. The daemon makes sure that it has none of its own.

use crate::{ActiveFault, Result, failed};
use gantry_linux::cgroup::{BlockLimits, Cgroup, Limits, Rate};

/// A cgroup with limits.
pub struct Throttle(Cgroup);

impl Throttle {
    /// Limits the bytes and the operations in a second, for reading and for writing.
    pub fn begin(cgroup: Cgroup, bytes: Option<u64>, operations: Option<u64>) -> Result<Self> {
        if let Err(error) = set(&cgroup, bytes.unwrap_or(0), operations.unwrap_or(0)) {
            // Some disks may have the limit. The first error says more than a second one.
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
    let mut outcome = Ok(());
    for (major, minor) in disks()? {
        let rates = |rate| vec![Rate { major, minor, rate }];
        let block = BlockLimits {
            read_bytes: rates(bytes),
            write_bytes: rates(bytes),
            read_operations: rates(operations),
            write_operations: rates(operations),
            ..BlockLimits::default()
        };
        match cgroup.apply(&Limits { block, ..Limits::default() }) {
            // A disk may vanish meanwhile.
            Err(error) if disks()?.contains(&(major, minor)) => {
                outcome = outcome.and(Err(failed(format!("limit disk {major}:{minor}"))(error)));
            }
            _ => {}
        }
    }
    outcome
}

fn disks() -> Result<Vec<(i64, i64)>> {
    gantry_linux::cgroup::disks().map_err(failed("list the disks in /sys/block"))
}
