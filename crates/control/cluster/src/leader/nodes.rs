//! Node health controller. Marks a node as down after missed heartbeats, or immediately if most other nodes
//! report it as dead. Also fences nodes whose lease has expired and records clock skew.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::Result;
use futures_util::future::join_all;
use gantry_model::id::NodeId;
use gantry_model::node::{Node, NodeState};
use gantry_planner::failure_detector::{self, Evidence, FailureDetector, MAX_MISSED_HEARTBEATS};
use gantry_planner::{Change, State, clock, lease};
use jiff::Timestamp;
use std::time::{Duration, Instant};

/// Shortest and longest interval between checks.
const POLL_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));
/// A node that contacted the leader within this window is considered alive, regardless of other nodes'
/// reports.
const RECENT_CONTACT_WINDOW: Duration = Duration::from_secs(2);
/// A check that begins this much too late means that the leader is overloaded. Agents allow a second for a
/// handshake, which takes several turns.
const MAX_LAG: Duration = Duration::from_millis(500);

/// Since when this leader has been able to hear its nodes.
#[derive(Clone, Copy)]
struct Availability {
    /// Since when it has not stalled for longer than a heartbeat period.
    listening: Instant,
    /// Since when it has not lagged by more than [`MAX_LAG`].
    responsive: Instant,
}

pub struct NodeHealth {
    detector: FailureDetector,
    since: Availability,
    /// When the last step ended.
    idle_since: Instant,
}

/// Node health data derived from heartbeats.
pub struct Heartbeats {
    evidence: Evidence,
    /// Nodes that have missed too many heartbeats.
    late: Vec<NodeId>,
    /// Nodes that run singleton tasks and have an expired lease.
    expired: Vec<NodeId>,
    /// How far each node's clock is ahead of the cluster's, in milliseconds.
    skews: Vec<(NodeId, i64)>,
    period: Duration,
}

pub enum Action {
    MarkDead(NodeId),
    MarkLate(Vec<NodeId>),
    /// Allows a node's singleton tasks to be rescheduled on other nodes.
    Fence(NodeId, Vec<Change>),
    /// Records clock skews, for the next leader and for operators.
    RecordClocks(Vec<Change>),
}

impl NodeHealth {
    pub fn new(term: &Term) -> Self {
        let since = Availability { listening: term.since, responsive: term.since };
        Self { detector: FailureDetector::default(), since, idle_since: term.since }
    }

    /// Restarts all deadlines if this manager was suspended or overloaded since its last step, because
    /// heartbeats may then still be queued.
    fn notice_stall(&mut self, period: Duration) {
        let lag = self.idle_since.elapsed().saturating_sub(POLL_INTERVAL_RANGE.1);
        if lag > period {
            self.since.listening = Instant::now();
        }
        if lag > MAX_LAG {
            self.since.responsive = Instant::now();
        }
    }
}

impl Controller for NodeHealth {
    const NAME: &'static str = "node-health";
    type Observation = Heartbeats;
    type Effect = Action;

    async fn observe(&mut self, term: &Term) -> Result<Heartbeats> {
        let period = term.manager.heartbeat();
        self.notice_stall(period);
        term.clocks_synced().await;
        let since = self.since;
        term.blocking(move |term| heartbeats(term, since, period)).await
    }

    fn plan(&mut self, state: &State, heard: Heartbeats, now: Timestamp) -> Step<Action> {
        let dead = self.detector.check(state, &heard.evidence);
        let mut actions: Vec<Action> = dead.into_iter().map(Action::MarkDead).collect();
        actions.push(Action::MarkLate(heard.late));
        for id in heard.expired {
            let changes = lease::fence(state, &id, now);
            actions.extend((!changes.is_empty()).then_some(Action::Fence(id, changes)));
        }
        let clocks = clock::record_skews(state, &heard.skews);
        actions.extend((!clocks.is_empty()).then_some(Action::RecordClocks(clocks)));
        Step::polling(actions, now, (heard.period / 4).clamp(POLL_INTERVAL_RANGE.0, POLL_INTERVAL_RANGE.1))
    }

    /// Applies the actions. Always returns `Ok`, even if an action fails. An error would make the controller
    /// back off, which would delay detecting failures of other nodes.
    async fn apply(&mut self, term: &Term, actions: Vec<Action>) -> Result<()> {
        let manager = &term.manager;
        // The step may have waited for a blocking thread.
        self.notice_stall(manager.heartbeat());
        for action in actions {
            match action {
                Action::MarkDead(id) => give_up(term, &id).await,
                Action::MarkLate(ids) => {
                    let limit = manager.heartbeat() * MAX_MISSED_HEARTBEATS;
                    // The store batches these writes into one commit.
                    join_all(
                        ids.iter()
                            .map(|id| miss(term, id, limit, |node| is_late(term, &node.id, self.since))),
                    )
                    .await;
                }
                Action::Fence(id, changes) => {
                    // Close the session to stop lease renewals. A new session first modifies the node object
                    // in the store.
                    manager.sessions.dismiss(&id);
                    if has_lease_expired(term, &id) && manager.store.propose(changes).await.is_ok() {
                        tracing::warn!(node = %id, "node lease expired; rescheduling the node's singleton tasks");
                    }
                }
                Action::RecordClocks(changes) => {
                    if let Err(error) = manager.store.propose(changes).await {
                        tracing::debug!(%error, "failed to record clock skew; retrying");
                    }
                }
            }
        }
        self.idle_since = Instant::now();
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }
}

fn heartbeats(term: &Term, since: Availability, period: Duration) -> Heartbeats {
    let (state, store) = (term.state(), &term.manager.store);
    let expected = state
        .nodes()
        .iter()
        .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown));
    let offset = store.clock_offset();
    let skew = |id: &NodeId| {
        Some((id.clone(), if id == store.id() { 0 } else { store.clocks().ahead(id)? } - offset))
    };
    Heartbeats {
        evidence: evidence(term),
        late: expected.map(|node| &node.id).filter(|id| is_late(term, id, since)).cloned().collect(),
        expired: lease::silent(&state).filter(|id| has_lease_expired(term, id)).cloned().collect(),
        skews: state.nodes().iter().filter_map(|node| skew(&node.id)).collect(),
        period,
    }
}

fn is_late(term: &Term, id: &NodeId, since: Availability) -> bool {
    let silent = term.manager.sessions.last_heard(id).map(|heard| heard.elapsed());
    failure_detector::is_late(
        silent,
        since.listening.elapsed(),
        since.responsive.elapsed(),
        term.manager.heartbeat(),
    )
}

/// Returns whether an unresponsive node's lease has expired, which guarantees that its singleton tasks have
/// stopped.
fn has_lease_expired(term: &Term, id: &NodeId) -> bool {
    let renewed = term.manager.sessions.last_lease(id).map(|renewed| renewed.elapsed());
    lease::has_expired(renewed, term.since.elapsed(), term.manager.timing.election)
}

/// Collects reports on which nodes can reach each other. If the leader receives Raft traffic from a manager,
/// that manager counts as reachable.
fn evidence(term: &Term) -> Evidence {
    // Fast path: the leader sees no unresponsive nodes.
    if term.manager.sessions.silent_at(term.manager.store.id()).is_none_or(|silent| silent.is_empty()) {
        return Evidence::default();
    }
    let silent_for = term.manager.sessions.silent_for();
    let mut heard = term.manager.sessions.heard_within(RECENT_CONTACT_WINDOW);
    heard.extend(term.manager.store.reachable());
    Evidence { leader: term.manager.store.id().clone(), heard, silent_for }
}

async fn give_up(term: &Term, id: &NodeId) {
    let message = "unreachable from most other nodes: the host does not respond to network probes";
    mark(term, id, message, |node| {
        let was_gone = std::mem::replace(&mut node.status.gone, true);
        !was_gone || node.status.state != NodeState::Down
    })
    .await;
}

async fn miss(term: &Term, id: &NodeId, limit: Duration, is_late: impl Fn(&Node) -> bool) {
    let message = format!("no heartbeat for {} s{}", limit.as_secs_f32(), diagnosis(term, id));
    // Recheck on each retry: a conflicting write may mean that the node has reconnected.
    mark(term, id, &message, |node| node.status.state != NodeState::Down && is_late(node)).await;
}

/// Returns a suffix for the message about a node's missed heartbeats. If the node's kernel still responds,
/// the suffix says that the host may be up. If the kernel does not respond, the suffix is empty.
fn diagnosis(term: &Term, id: &NodeId) -> String {
    let store = &term.manager.store;
    if term.manager.sessions.silent_at(store.id()).is_none_or(|silent| silent.contains(id)) {
        return String::new();
    }
    let own = store.members().into_iter().find(|member| member.node_id == *store.id());
    let addr = own.map(|member| member.addr).unwrap_or_default();
    format!(
        ", but the host may be up. Either the node's daemon is not running, or the node's TCP traffic to \
         {addr} is blocked"
    )
}

/// Marks a node as down if `is_due` returns true. `is_due` may also modify the node.
async fn mark(term: &Term, id: &NodeId, message: &str, is_due: impl Fn(&mut Node) -> bool) {
    let changed = term.manager.change_node(id, |node| {
        if !is_due(node) {
            return false;
        }
        node.status.state = NodeState::Down;
        if !node.status.left {
            tracing::warn!(node = %node.id, hostname = %node.description.hostname, message, "a node is down");
            term.manager.sessions.dismiss(id);
            message.clone_into(&mut node.status.message);
        }
        true
    });
    if let Err(error) = changed.await {
        tracing::debug!(%error, node = %id, "failed to mark a node as down; retrying");
    }
}
