//! Grows, shrinks and repairs node pools (docs/guides/node-pools.md).
//!
//! ```text
//! creating ─► running ◄─► draining ─► deleting ─► (record removed)
//!     └─────────── failed or timed out ───▲
//! ```
//!
//! Three rules hold across leader changes:
//!
//! - A machine is recorded before it is created, and its record stays until the provider has deleted it and
//!   no longer lists it. Every record counts toward the maximum, so a pool cannot exceed it or leak a
//!   machine.
//! - A machine is requested only once, right after its record is committed.
//! - Only [`lifecycle`] moves a node to `deleting`, and it first checks that the node has no data.

mod growth;
mod lifecycle;

use crate::state::State;
use crate::{Change, Ids, plan_spec};
use gantry_model::time::Time;
use gantry_resources::Metadata;
use gantry_resources::node_pool::{Machine, MachinePhase, NodePool, NodePoolStatus};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time limit for a provider's `create` and `delete`.
pub const PROVIDER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a pool does not grow after a machine could not be created. Other pools grow instead.
const BACKOFF: Duration = Duration::from_secs(180);
/// How many machines a pool requests in one plan.
const MAX_STEP: usize = 10;
const FINALIZER: &str = "machines";

/// What a pool's provider has answered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The machines that exist, each with whether it is healthy. Listed after the calls below had ended.
    pub machines: BTreeMap<String, bool>,
    /// Why the list is unknown, if it is.
    pub list_error: Option<String>,
    /// The machines that could not be created or deleted, each with the error.
    pub errors: BTreeMap<String, String>,
    /// The machines for which `delete` has succeeded.
    pub deleted: BTreeSet<String>,
}

impl Report {
    /// Returns whether the provider is known not to have the machine.
    fn is_gone(&self, name: &str) -> bool {
        self.list_error.is_none() && !self.machines.contains_key(name)
    }
}

/// The result of [`plan`].
#[derive(Debug, Default)]
pub struct PoolPlan {
    /// Changes to pools and nodes.
    pub changes: Vec<Change>,
    /// The machines to create once the changes are committed.
    pub create: Vec<String>,
}

/// A pool while it is being planned.
struct Pool<'s> {
    metadata: &'s Metadata,
    spec: &'s NodePool,
    status: NodePoolStatus,
    report: &'s Report,
    now: Time,
    /// The machines that this plan requests.
    requested: Vec<String>,
}

/// Plans the pools that have a report. `needed_for_images` has the hostnames of the nodes with an image that
/// lacks a copy. Timeouts are only noticed by a call, so the caller must poll.
pub fn plan(
    state: &State,
    reports: &BTreeMap<String, Report>,
    needed_for_images: &BTreeSet<String>,
    now: Timestamp,
    ids: &mut Ids,
) -> PoolPlan {
    let stored = state.resources().all::<NodePool>();
    let mut stored: Vec<_> = stored.filter_map(|it| Some((it, reports.get(&it.metadata.name)?))).collect();
    stored.sort_by_key(|(it, _)| (std::cmp::Reverse(it.spec.priority), &it.metadata.name));
    let mut plan = PoolPlan::default();
    let mut pools = Vec::new();
    for (it, report) in &stored {
        let (metadata, spec, status) = (it.metadata, it.spec, it.status.clone());
        let mut pool = Pool { metadata, spec, status, report, now: now.into(), requested: Vec::new() };
        plan.changes.extend(lifecycle::advance(state, &mut pool, needed_for_images));
        while pool.usable() < pool.min() && pool.can_grow() {
            pool.request();
        }
        pools.push(pool);
    }
    growth::for_pending_tasks(state, &mut pools, now, ids);
    for ((stored, _), pool) in stored.iter().zip(pools) {
        let mut raw = stored.raw.with_status(&pool.status);
        let is_done = pool.is_removed() && pool.status.machines.is_empty();
        if raw.metadata.set_finalizer(FINALIZER, !is_done) || pool.status != *stored.status {
            plan.changes.push(Change::write(raw));
        }
        plan.create.extend(pool.requested);
    }
    plan
}

impl Pool<'_> {
    fn is_removed(&self) -> bool {
        self.metadata.deleted_at.is_some()
    }

    fn max(&self) -> usize {
        if self.is_removed() { 0 } else { self.spec.max }
    }

    fn min(&self) -> usize {
        let now = self.now.timestamp();
        let open = self.spec.schedules.iter().filter(|it| {
            let earliest = now.checked_sub(Duration::from_secs(it.duration_seconds)).ok();
            let start = plan_spec::timetable(&it.schedule).ok().zip(earliest);
            start.and_then(|(times, earliest)| times.next(earliest)).is_some_and(|start| start <= now)
        });
        open.map(|it| it.min).fold(self.spec.min, usize::max).min(self.max())
    }

    fn has_passed(&self, since: Option<Time>, seconds: u64) -> bool {
        since.is_some_and(|since| self.now >= since.after(Duration::from_secs(seconds)))
    }

    fn is_broken(&self, machine: &Machine) -> bool {
        self.has_passed(machine.unhealthy_since, self.spec.unhealthy_timeout_seconds)
    }

    /// Counts the machines that take tasks now or soon.
    fn usable(&self) -> usize {
        let is_usable = |machine: &&Machine| {
            matches!(machine.phase, MachinePhase::Creating | MachinePhase::Running)
                && !self.is_broken(machine)
        };
        self.status.machines.values().filter(is_usable).count()
    }

    fn can_grow(&self) -> bool {
        self.report.list_error.is_none()
            && self.status.machines.len() < self.max()
            && self.status.backoff_until.is_none()
            && self.requested.len() < MAX_STEP
    }

    fn next_name(&self) -> String {
        format!("{}-{}", self.metadata.name, self.status.last_number + 1)
    }

    fn request(&mut self) {
        let name = self.next_name();
        self.status.last_number += 1;
        self.status.machines.insert(name.clone(), Machine::new(MachinePhase::Creating, self.now));
        self.requested.push(name);
    }
}
