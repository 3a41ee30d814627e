//! Fault injections on this node. The leader starts them, but stopping them never requires a manager.

use super::FaultAgent;
use super::injector::{self, Handle};
use super::record::Records;
use crate::LABEL_TASK_ID;
use futures_util::future::join_all;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::{ContainerView, HealthStatus};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::fault::{
    Entry, FaultEvent, Injection, InjectionRequest, NodeInventory, ObservedAddress, ObservedContainer,
    RequestCounts,
};
use gantry_model::id::{ResourceId, SandboxId, TaskId};
use jiff::{SignedDuration, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Registry of this node's fault injections.
#[derive(Debug)]
pub struct Injections {
    table: Mutex<InjectionTable>,
    /// Serializes reconciliation and startup recovery.
    turn: tokio::sync::Mutex<()>,
    pub(super) records: Records,
    /// Directory that holds one state file for each injector process. A reboot clears the directory and also
    /// ends all injected faults.
    pub(super) notes: PathBuf,
}

#[derive(Debug, Default)]
struct InjectionTable {
    /// Names of the active faults in the leader's last request.
    names: BTreeMap<ResourceId, String>,
    /// Faults that were stopped locally.
    stopped: BTreeSet<ResourceId>,
    /// All injections in each fault's current round, including those that have finished.
    all: Vec<(Injection, Handle)>,
    /// How far the cluster's time is ahead of this node's.
    ahead: SignedDuration,
}

impl Injections {
    /// Creates an empty registry without accessing the filesystem.
    pub fn new(data_root: &Path, run_root: &Path) -> Self {
        Self {
            table: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            records: Records(data_root.join("faults")),
            notes: run_root.join("faults"),
        }
    }

    fn lock(&self) -> MutexGuard<'_, InjectionTable> {
        self.table.lock()
    }

    /// Returns this node's estimate of the cluster time.
    pub(super) fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        own.checked_add(self.lock().ahead).unwrap_or(own)
    }

    /// Returns the injections that are still active.
    pub fn active(&self) -> Vec<Injection> {
        self.those(|handle| !handle.has_ended())
    }

    fn those(&self, wanted: impl Fn(&Handle) -> bool) -> Vec<Injection> {
        self.lock()
            .all
            .iter()
            .filter(|(_, handle)| wanted(handle))
            .map(|(injection, _)| injection.clone())
            .collect()
    }

    /// Returns the fault names from the leader's last request, by ID.
    pub fn names(&self) -> BTreeMap<ResourceId, String> {
        self.lock().names.clone()
    }

    /// Stops the matching injections and waits for them to finish.
    pub(super) async fn end_where(&self, meant: impl Fn(&Injection) -> bool, reason: &'static str) {
        let handles: Vec<Handle> = self
            .lock()
            .all
            .iter()
            .filter(|(injection, _)| meant(injection))
            .map(|(_, handle)| handle.clone())
            .collect();
        join_all(handles.iter().map(|handle| handle.end(reason))).await;
    }

    /// Stops all injections of `faults` and rejects new injections for them. The leader learns of the stop
    /// when it next polls this node.
    pub async fn stop(&self, faults: &BTreeSet<ResourceId>) {
        self.lock().stopped.extend(faults.iter().cloned());
        faults.iter().for_each(|fault| self.records.mark_stopped(fault));
        self.end_where(|injection| faults.contains(&injection.fault), "the fault was stopped").await;
    }

    /// Returns this node's record entries for a fault, and whether the record was truncated.
    ///
    /// # Errors
    ///
    /// Fails if the fault ID is invalid or the record file cannot be read.
    pub fn record(&self, fault: &ResourceId) -> std::io::Result<(Vec<Entry>, bool)> {
        self.records.read(fault)
    }

    /// Stops a fault's injections and removes its record.
    ///
    /// # Errors
    ///
    /// Fails if the fault ID is invalid or its files cannot be removed.
    pub async fn forget(&self, fault: &ResourceId) -> std::io::Result<()> {
        self.stop(&[fault.clone()].into()).await;
        self.records.remove(fault)
    }
}

/// Adds an entry to a fault's record.
pub fn append_record(agent: &FaultAgent, fault: &ResourceId, what: FaultEvent) {
    let time =
        if agent.cluster.known_state().is_some() { agent.cluster.now() } else { agent.injections.now() };
    agent.injections.records.add(fault, &Entry { time, node: agent.name.clone(), what });
}

/// Prunes old records and reverts injections left by a previous daemon.
pub(super) async fn recover(agent: &FaultAgent) {
    let _turn = agent.injections.turn.lock().await;
    agent.injections.records.prune();
    injector::recover(agent).await;
}

/// Reconciles this node's injections with the leader's request.
pub async fn reconcile(agent: Arc<FaultAgent>, orders: InjectionRequest) {
    let this = &agent.injections;
    let _turn = this.turn.lock().await;
    this.lock().ahead = orders.now.duration_since(Timestamp::now());
    // Stop old injections first, because a container may have had the same fault in the previous round.
    this.end_where(|old| !orders.injections.iter().any(|new| new.is(old)), "stopped by the leader").await;
    let mut book = this.lock();
    book.stopped.retain(|fault| orders.faults.contains_key(fault));
    book.stopped.extend(orders.faults.keys().filter(|fault| this.records.was_stopped(fault)).cloned());
    book.all.retain(|(old, _)| old.ends_at > orders.now);
    book.names = orders.faults;
    for injection in orders.injections {
        if let Some((known, handle)) = book.all.iter_mut().find(|(known, _)| known.is(&injection)) {
            handle.renew(injection.peers.clone());
            *known = injection;
        } else if !book.stopped.contains(&injection.fault) {
            let handle = injector::start(Arc::clone(&agent), injection.clone());
            book.all.push((injection, handle));
        }
    }
}

/// Returns this node's containers, injections and request counts for the leader. Includes only the container
/// labels listed in `keys`. `age` is the age of the oldest fault.
pub async fn inventory(agent: &FaultAgent, keys: &BTreeSet<&str>, age: SignedDuration) -> NodeInventory {
    let http_ingress = Arc::clone(&agent.http_ingress);
    let metrics = gantry_task::spawn_blocking(move || http_ingress.metrics()).await.unwrap_or_default();
    let requests = metrics.into_iter().map(|one| {
        (
            one.service,
            RequestCounts {
                count: one.answers.iter().sum(),
                failed: one.answers[4],
                seconds: one.seconds,
                slowest: 0.0,
            },
        )
    });
    let this = &agent.injections;
    let stopped = this.lock().stopped.iter().cloned().collect();
    NodeInventory {
        // With this order, an injection that ends concurrently appears in both lists rather than in neither.
        injections: this.active(),
        past: this.those(Handle::has_ended),
        containers: agent
            .engine
            .containers
            .list()
            .into_iter()
            .filter_map(|view| seen(view, keys, age))
            .collect(),
        stopped,
        requests: requests.collect(),
    }
}

fn seen(view: ContainerView, keys: &BTreeSet<&str>, age: SignedDuration) -> Option<ObservedContainer> {
    let ContainerView { id, name, spec, state, network, .. } = view;
    let mut labels = spec.program.labels;
    let task = labels.get(LABEL_TASK_ID).and_then(|id| TaskId::parse(id).ok());
    // Only services declare a replica count. For other groups, the budget must also count recently exited
    // containers.
    let is_missed =
        task.is_none() && state.finished_at.is_some_and(|end| Timestamp::now().duration_since(end) < age);
    if !state.alive() && state.status != ContainerStatus::Restarting && !is_missed {
        return None;
    }
    let network_of = match spec.network {
        NetworkMode::Container(id) => SandboxId::parse(&id).ok(),
        NetworkMode::Sandbox(id) => Some(id),
        _ => None,
    };
    let compose_service = labels
        .get(LABEL_PROJECT)
        .zip(labels.get(LABEL_SERVICE))
        .map(|(project, service)| format!("{project}/{service}"));
    labels.retain(|key, _| keys.contains(key.as_str()));
    let endpoints = network.networks.values().filter_map(|membership| membership.endpoint.as_ref());
    let addresses =
        endpoints.flat_map(|one| one.ips().map(|ip| ObservedAddress { network: one.network_id.clone(), ip }));
    Some(ObservedContainer {
        id: (&id).into(),
        name,
        task,
        compose_service,
        network_of,
        labels,
        is_healthy: state.status == ContainerStatus::Running
            && state.health.is_none_or(|health| health.status == HealthStatus::Healthy),
        addresses: addresses.collect(),
    })
}
