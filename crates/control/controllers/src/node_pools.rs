//! The controller for node pools. The decisions are in [`gantry_planner::node_pool`].
//!
//! It alternates between planning and one round of calls to the providers. A round ends with `list`, so a
//! plan never sees a list that is older than a `create` or `delete` of this leader.

mod provider;

use futures_util::future::join_all;
use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, Result};
use gantry_model::error::chain;
use gantry_planner::node_pool::{self, Report};
use gantry_planner::resource::Typed;
use gantry_planner::{Ids, State};
use gantry_resources::Resource as _;
use gantry_resources::node_pool::{MachinePhase, NodePool};
use jiff::Timestamp;
use provider::Provider;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// How often the providers are called while machines are being deleted or a pool is new, and otherwise.
const ROUND_INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// How many machines of a pool are deleted in one round.
const MAX_DELETES: usize = 20;

/// Creates and deletes the machines of node pools.
pub struct NodePoolController {
    cluster: Cluster,
    provider_dir: PathBuf,
    round: Tasks<(), BTreeMap<String, Report>>,
    /// The results of the last round, by pool.
    reports: BTreeMap<String, Report>,
    /// When the last round ended, and the specs that it used.
    last_round: Option<(Instant, BTreeMap<String, NodePool>)>,
    has_pools: bool,
}

impl NodePoolController {
    /// Creates the controller for one leadership term. `provider_dir` holds the operator's providers.
    pub fn new(cluster: Cluster, provider_dir: PathBuf) -> Self {
        let (round, reports) = Default::default();
        Self { cluster, provider_dir, round, reports, last_round: None, has_pools: false }
    }

    fn is_round_due(&self, state: &State) -> bool {
        let Some((at, specs)) = &self.last_round else { return self.has_pools };
        state.resources().all::<NodePool>().any(|pool| {
            let is_deleting = pool.status.machines.values().any(|it| it.phase == MachinePhase::Deleting);
            let has_failed = self.reports.get(&pool.metadata.name).is_some_and(|it| !it.errors.is_empty());
            let interval = if is_deleting && !has_failed { ROUND_INTERVALS.0 } else { ROUND_INTERVALS.1 };
            specs.get(&pool.metadata.name) != Some(pool.spec) || at.elapsed() >= interval
        })
    }
}

impl Controller for NodePoolController {
    const NAME: &'static str = "node-pools";
    /// The hostnames of the nodes with an image that lacks a copy, and IDs for the simulation.
    type Observation = (BTreeSet<String>, Ids);
    /// The name of a machine to create.
    type Effect = String;

    async fn observe(&mut self, term: &Term) -> Result<Self::Observation> {
        if let Some(((), reports)) = self.round.take_finished().pop() {
            self.reports = reports;
            self.last_round.iter_mut().for_each(|(at, _)| *at = Instant::now());
        }
        let state = term.state();
        let mut machines = state.resources().all::<NodePool>().flat_map(|pool| pool.status.machines.values());
        let is_draining = machines.any(|machine| machine.phase == MachinePhase::Draining);
        let images = if is_draining { self.cluster.known_distributed_images() } else { Vec::new() };
        let needed = images.into_iter().filter(|image| image.lacks_copies).flat_map(|image| image.nodes);
        Ok((needed.collect(), term.ids()?))
    }

    fn plan(&mut self, state: &State, (needed, mut ids): Self::Observation, now: Timestamp) -> Step<String> {
        self.has_pools = state.resources().all::<NodePool>().next().is_some();
        let mut step = Step {
            changes: Vec::new(),
            effects: Vec::new(),
            wake_at: now.checked_add(PLAN_INTERVAL).ok().filter(|_| self.has_pools),
        };
        // A report says nothing about a pool that has changed since.
        let used = self.last_round.as_ref().map(|(_, specs)| specs);
        self.reports.retain(|name, _| {
            state
                .resources()
                .get::<NodePool>(name)
                .is_some_and(|it| used.and_then(|all| all.get(name)) == Some(it.spec))
        });
        let is_complete =
            state.resources().all::<NodePool>().all(|it| self.reports.contains_key(&it.metadata.name));
        // The machines are those of the old cluster.
        if is_complete && !state.is_recovering() && self.round.running().next().is_none() {
            let plan = node_pool::plan(state, &self.reports, &needed, now, &mut ids);
            (step.changes, step.effects) = (plan.changes, plan.create);
        }
        step
    }

    async fn apply(&mut self, term: &Term, create: Vec<String>) -> Result<()> {
        let state = term.state();
        if create.is_empty() && (self.round.running().next().is_some() || !self.is_round_due(&state)) {
            return Ok(());
        }
        let specs = state.resources().all::<NodePool>().map(|it| (it.metadata.name.clone(), it.spec.clone()));
        self.last_round = Some((Instant::now(), specs.collect()));
        self.round.spawn((), run_round(self.cluster.clone(), state, self.provider_dir.clone(), create));
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        if self.has_pools { &[] } else { &[Watched::Resource(NodePool::KIND)] }
    }

    async fn notified(&mut self) {
        self.round.wait().await;
    }
}

async fn run_round(
    cluster: Cluster,
    state: Arc<State>,
    dir: PathBuf,
    create: Vec<String>,
) -> BTreeMap<String, Report> {
    let pools: Vec<_> = state.resources().all::<NodePool>().collect();
    let mut calls = Vec::new();
    for pool in &pools {
        calls.push(call_provider(&cluster, Provider::new(&state, *pool, &dir), *pool, &create));
    }
    pools.iter().map(|pool| pool.metadata.name.clone()).zip(join_all(calls).await).collect()
}

async fn call_provider(
    cluster: &Cluster,
    provider: Provider,
    pool: Typed<'_, NodePool>,
    create: &[String],
) -> Report {
    let (provider, machines) = (&provider, &pool.status.machines);
    let mut calls = Vec::new();
    let mut deletes = 0..MAX_DELETES;
    for (name, machine) in machines {
        let is_deleted = machine.phase == MachinePhase::Deleting && deletes.next().is_some();
        if is_deleted || create.contains(name) {
            calls.push(async move {
                let result =
                    if is_deleted { provider.delete(name).await } else { provider.create(name).await };
                (name, machine, is_deleted, result)
            });
        }
    }
    let mut report = Report::default();
    for (name, machine, is_deleted, result) in join_all(calls).await {
        if let Err(error) = result {
            tracing::warn!(machine = name, error = chain(&error), "a call to a node pool's provider failed");
            report.errors.insert(name.clone(), chain(&error));
        } else if is_deleted {
            tracing::info!(machine = name, reason = machine.message, "deleted a machine of a node pool");
            report.deleted.insert(name.clone());
            if !machine.node_id.is_empty()
                && let Err(error) = cluster.remove_node(machine.node_id.as_str(), true).await
                && error.kind != gantry_cluster::ErrorKind::NotFound
            {
                report.errors.insert(name.clone(), format!("failed to remove its node: {error}"));
            }
        } else {
            tracing::info!(machine = name, "created a machine of a node pool");
        }
    }
    match provider.list().await {
        Ok(machines) => report.machines = machines,
        Err(error) => report.list_error = Some(chain(&error)),
    }
    report
}
