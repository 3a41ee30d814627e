//! The injections of this node. The leader orders them, but nothing that ends them needs a manager.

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

/// All injections of this node.
#[derive(Debug)]
pub struct Injections {
    table: Mutex<InjectionTable>,
    /// Held while orders are carried out, and while the leftovers of an earlier daemon are removed.
    turn: tokio::sync::Mutex<()>,
    pub(super) records: Records,
    /// The folder with a note for each injector. It ends with a reboot, as everything that they do.
    pub(super) notes: PathBuf,
}

#[derive(Debug, Default)]
struct InjectionTable {
    /// The names of the faults that ran when the leader last spoke.
    names: BTreeMap<ResourceId, String>,
    /// Those that were stopped here.
    stopped: BTreeSet<ResourceId>,
    /// The injections of the present rounds, also those that have ended.
    all: Vec<(Injection, Handle)>,
    /// How far the cluster's time is ahead of this node's.
    ahead: SignedDuration,
}

impl Injections {
    /// Opens nothing yet.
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

    /// The cluster's time, as far as this node knows it.
    pub(super) fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        own.checked_add(self.lock().ahead).unwrap_or(own)
    }

    /// Those that last.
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

    /// The faults that the leader has last spoken of.
    pub fn names(&self) -> BTreeMap<ResourceId, String> {
        self.lock().names.clone()
    }

    /// Ends injections, and waits until they have.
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

    /// The stop button: ends the injections of these faults, and takes no more of them. The leader learns it with its next survey.
    pub async fn stop(&self, faults: &BTreeSet<ResourceId>) {
        self.lock().stopped.extend(faults.iter().cloned());
        faults.iter().for_each(|fault| self.records.mark_stopped(fault));
        self.end_where(|injection| faults.contains(&injection.fault), "the fault was stopped").await;
    }

    /// This node's part of a record, and whether it is cut off.
    pub fn record(&self, fault: &ResourceId) -> std::io::Result<(Vec<Entry>, bool)> {
        self.records.read(fault)
    }

    /// Ends a fault's injections, and removes its record.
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

/// Removes what the injectors of an earlier daemon may have left.
pub(super) async fn recover(agent: &FaultAgent) {
    let _turn = agent.injections.turn.lock().await;
    agent.injections.records.prune();
    injector::recover(agent).await;
}

/// Makes the injections of this node those of the orders.
pub async fn reconcile(agent: Arc<FaultAgent>, orders: InjectionRequest) {
    let this = &agent.injections;
    let _turn = this.turn.lock().await;
    this.lock().ahead = orders.now.duration_since(Timestamp::now());
    // First, because a container may have had the same fault in the round before.
    this.end_where(|old| !orders.injections.iter().any(|new| new.is(old)), "the leader has ended it").await;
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

/// What the leader needs to know of this node. Of the containers' labels it gets those with these keys. `age` is that
/// of the oldest fault.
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
        // In this order, one that ends meanwhile is in both lists, and not in neither.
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
    // Only services say how many there should be. Of other groups, the budget must count the dead.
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
