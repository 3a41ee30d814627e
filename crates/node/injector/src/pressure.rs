//! CPU and memory pressure. The injector joins the container's cgroup, so its usage counts against the
//! container's limits.

use crate::{ActiveFault, Error, InjectRequest, Result, failed};
use gantry_linux::cgroup::V1_UNLIMITED;
use gantry_model::fault::Pressure;
use std::hint::black_box;
use std::thread;

/// Size of each allocation, in bytes.
const CHUNK_SIZE: u64 = 1 << 20;

/// Load-generating threads that run until the process exits.
pub struct Load;

impl Load {
    /// Spawns `threads` busy-looping threads.
    pub fn cpu(order: &InjectRequest, threads: u64) -> Result<Self> {
        join(order)?;
        let spin = || {
            loop {
                black_box(());
            }
        };
        (0..threads).try_for_each(|_| spawn(spin)).map(|()| Self)
    }

    /// Allocates memory and holds it until the process exits.
    pub fn memory(order: &InjectRequest, amount: Pressure) -> Result<Self> {
        let bytes = match amount {
            Pressure::Bytes(bytes) => bytes,
            Pressure::UpTo(share) => {
                let memory = order.cgroup()?.stats().memory;
                if memory.limit == 0 || memory.limit >= V1_UNLIMITED {
                    return Err(Error::Unsuitable(
                        "cannot use a percentage because the container has no memory limit. Specify a size \
                         instead",
                    ));
                }
                // Exclude inactive page cache, which the kernel reclaims first.
                let cache =
                    ["total_inactive_file", "inactive_file"].iter().find_map(|key| memory.detail.get(*key));
                let used = memory.usage.saturating_sub(cache.copied().unwrap_or(0));
                ((memory.limit as f64 * share) as u64).saturating_sub(used)
            }
        };
        // Make this process the OOM killer's first choice.
        std::fs::write("/proc/self/oom_score_adj", "1000").map_err(failed("set the injector's OOM score"))?;
        join(order)?;
        spawn(move || {
            let taken: Vec<Vec<u8>> =
                (0..bytes.div_ceil(CHUNK_SIZE)).map(|_| vec![1; CHUNK_SIZE as usize]).collect();
            loop {
                black_box(&taken);
                thread::park();
            }
        })?;
        Ok(Self)
    }
}

impl ActiveFault for Load {
    fn mechanism(&self) -> &'static str {
        "a load-generating process"
    }
}

fn join(order: &InjectRequest) -> Result<()> {
    if order.container.is_none() {
        return Ok(());
    }
    order
        .cgroup()?
        .add_without_freezer(std::process::id().cast_signed())
        .map_err(failed("join the container's cgroup"))
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Result<()> {
    thread::Builder::new().spawn(work).map(drop).map_err(failed("start a thread"))
}
