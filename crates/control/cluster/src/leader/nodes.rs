//! Marks nodes as down if their heartbeats fail, or at once if most other nodes say that they are dead. Fences those
//! whose lease has run out, and records clocks that are off.

use super::Term;
use crate::config::LEASE_DURATION;
use futures_util::future::join_all;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeState};
use gantry_planner::failure_detector::{Evidence, dead_nodes};
use gantry_planner::{Change, Object, State, clock, lease};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How many heartbeats a node may miss.
const MAX_MISSED_HEARTBEATS: u32 = 3;
/// Shortest and longest interval between checks.
const POLL_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));
/// A node that spoke to the leader within this time is not dead, whatever others say.
const RECENT_CONTACT_WINDOW: Duration = Duration::from_secs(2);
/// The time that a node has to kill its singletons when its lease has run out.
const FENCE_GRACE_PERIOD: Duration = Duration::from_secs(1);

pub async fn run(term: Term) {
    let mut suspects = BTreeSet::new();
    let mut listening = term.since;
    loop {
        let (period, begun) = (term.manager.heartbeat(), Instant::now());
        if !term.pause((period / 4).clamp(POLL_INTERVAL_RANGE.0, POLL_INTERVAL_RANGE.1)).await {
            return;
        }
        if begun.elapsed() > POLL_INTERVAL_RANGE.1 + period {
            // This manager was stopped, or is overloaded. Heartbeats may wait for it unread.
            listening = Instant::now();
        }
        let state = term.manager.store.read();
        let dead = dead_nodes(&state, &evidence(&term));
        // A node must be found dead twice in a row, because nodes do not all fall silent at the same moment
        // when a network fails.
        for id in dead.intersection(&suspects) {
            give_up(&term, id).await;
        }
        suspects = dead;
        let limit = period * MAX_MISSED_HEARTBEATS;
        let expected = state
            .nodes()
            .iter()
            .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown));
        // A leader that has just begun to listen gives each node as much time as if it had just spoken.
        let is_late = |node: &Node| {
            term.manager.sessions.last_heard(&node.id).unwrap_or(listening).max(listening).elapsed() > limit
        };
        let late = expected.filter(|node| is_late(node));
        // The store commits all of these together.
        join_all(late.map(|node| miss(&term, &node.id, limit, is_late))).await;
        for id in lease::silent(&state) {
            fence(&term, &state, id).await;
        }
        record_clocks(&term, &state).await;
    }
}

/// Gives up the singletons of a silent node once they have certainly ended.
async fn fence(term: &Term, state: &State, id: &NodeId) {
    let manager = &term.manager;
    // The leader before this one gave out leases until it noticed that it had no majority.
    let inherited = term.since + manager.timing.election * 2;
    let has_run_out = || {
        manager.sessions.last_lease(id).unwrap_or(inherited).max(inherited).elapsed()
            > LEASE_DURATION + FENCE_GRACE_PERIOD
    };
    let changes = if has_run_out() { lease::fence(state, id, manager.store.now()) } else { Vec::new() };
    if changes.is_empty() {
        return;
    }
    // Without a session it gets no lease, and a new session changes the node in the store first.
    manager.sessions.dismiss(id);
    if has_run_out() && manager.store.propose(changes).await.is_ok() {
        tracing::warn!(node = %id, "the lease of a node has run out; its singletons start elsewhere");
    }
}

/// Writes down how far each clock is off, for the next leader and for people.
async fn record_clocks(term: &Term, state: &State) {
    let store = &term.manager.store;
    let offset = store.clock_offset();
    let changed = state.nodes().iter().filter_map(|node| {
        let ahead = if node.id == *store.id() { 0 } else { store.clocks().ahead(&node.id)? };
        let clock_skew = clock::noticeable(ahead - offset);
        let is_news = (ahead - offset - node.clock_skew).abs() >= clock::TOLERANCE_MILLIS;
        is_news.then(|| Change::replace(Object::Node(Box::new(Node { clock_skew, ..Node::clone(node) }))))
    });
    let changes: Vec<Change> = changed.collect();
    if !changes.is_empty()
        && let Err(error) = store.propose(changes).await
    {
        tracing::debug!(%error, "recording clocks failed; trying again");
    }
}

/// Collects which node hears which. Managers also speak to the leader through Raft.
fn evidence(term: &Term) -> Evidence {
    // Usually the leader misses no node, and nothing needs to be collected.
    if term.manager.sessions.silent_at(term.manager.store.id()).is_none_or(|silent| silent.is_empty()) {
        return Evidence::default();
    }
    let silent_for = term.manager.sessions.silent_for();
    let mut heard = term.manager.sessions.heard_within(RECENT_CONTACT_WINDOW);
    heard.extend(term.manager.store.reachable());
    Evidence { leader: term.manager.store.id().clone(), heard, silent_for }
}

async fn give_up(term: &Term, id: &NodeId) {
    let message = "most other nodes hear nothing of it, not even an answer of its kernel";
    mark(term, id, message, |node| {
        let was_gone = std::mem::replace(&mut node.status.gone, true);
        !was_gone || node.status.state != NodeState::Down
    })
    .await;
}

async fn miss(term: &Term, id: &NodeId, limit: Duration, is_late: impl Fn(&Node) -> bool) {
    let message = format!("no heartbeat for {} s{}", limit.as_secs_f32(), diagnosis(term, id));
    // The write is repeated if the node has changed, perhaps because it is back.
    mark(term, id, &message, |node| node.status.state != NodeState::Down && is_late(node)).await;
}

/// What else the leader knows about a node without heartbeats. If the node's kernel still answers, the
/// machine is not the cause.
fn diagnosis(term: &Term, id: &NodeId) -> String {
    let store = &term.manager.store;
    if term.manager.sessions.silent_at(store.id()).is_none_or(|silent| silent.contains(id)) {
        return String::new();
    }
    let own = store.members().into_iter().find(|member| member.node_id == *store.id());
    let addr = own.map(|member| member.addr).unwrap_or_default();
    format!(", though its machine may live: its daemon does not run, or TCP from there to {addr} is blocked")
}

/// Marks a node as down. `is_due` says whether there is anything to do, and may make further changes.
async fn mark(term: &Term, id: &NodeId, message: &str, is_due: impl Fn(&mut Node) -> bool) {
    let changed = term.manager.change_node(id, |node| {
        let change = is_due(node);
        if change {
            node.status.state = NodeState::Down;
            tracing::warn!(node = %node.id, hostname = %node.description.hostname, message, "a node is down");
            term.manager.sessions.dismiss(id);
            message.clone_into(&mut node.status.message);
        }
        change
    });
    if let Err(error) = changed.await {
        tracing::debug!(%error, node = %id, "marking a node down failed; trying again");
    }
}
