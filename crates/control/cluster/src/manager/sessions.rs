//! The leader's registry of agent sessions and log subscriptions. It is empty on followers.

use crate::executor::LogMessage;
use crate::proto::SessionMessage;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::load::ServiceLoad;
use gantry_planner::Affected;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Sends messages into a session's stream. They are boxed because a channel allocates room for 64 of them.
pub type SessionSender = mpsc::Sender<Box<SessionMessage>>;
/// Sends log messages to their reader.
pub type LogSender = mpsc::Sender<Vec<LogMessage>>;

/// Registry of all agent sessions.
#[derive(Default)]
pub struct Sessions {
    inner: Mutex<Inner>,
    settled: watch::Sender<u64>,
    waiting: watch::Sender<u64>,
    /// Signaled when a session becomes ready for messages.
    opened: Notify,
}

#[derive(Default)]
struct Inner {
    sessions: HashMap<NodeId, Session>,
    /// Time of each node's last heartbeat. An entry is kept after the session closes, so that a node whose
    /// daemon is restarting gets the full grace period.
    heard: HashMap<NodeId, Instant>,
    /// Time at which each node's lease was last renewed. An entry is kept even after its node goes down or
    /// leaves.
    leased: HashMap<NodeId, Instant>,
    readers: BTreeMap<String, Reader>,
    /// For each node, the store index at which the node's spec last changed. The map covers only changes that
    /// this leader has seen, starting at index `leads_from`.
    specified: BTreeMap<NodeId, u64>,
    leads_from: Option<u64>,
    /// Each node's latest service load report.
    loads: HashMap<NodeId, (Timestamp, Vec<ServiceLoad>)>,
    /// Index of the last state announced to the sessions.
    announced: u64,
    /// If a change for all nodes waits for a broadcast, the index that was announced before it.
    before_broadcast: Option<u64>,
    /// Nodes that have not yet applied all network changes up to the store index `announced`. Each entry
    /// holds the index that the node has reached, so the slowest node sorts first.
    progress: BTreeSet<(u64, NodeId)>,
}

struct Session {
    id: String,
    opened: Instant,
    /// Sender for the session's stream. It is `None` until the first message is queued, because that message
    /// carries the session ID and must arrive before any other.
    sender: Option<SessionSender>,
    end: CancellationToken,
    /// Peers that this node reported as unresponsive in its last heartbeat.
    silent: BTreeSet<NodeId>,
    progress: Progress,
    /// Wakes the task that serves the session.
    notify: Arc<Notify>,
}

/// A node's progress in applying network changes.
#[derive(Debug, Default)]
struct Progress {
    /// Index of the last state that may affect this node.
    concerned: u64,
    /// Store index up to which updates have been sent to the node. `None` if no updates are left to send.
    notified: Option<u64>,
    /// Messages that the leader has sent but the node has not applied yet. Each entry is `(index, previous)`,
    /// where `index` is the message's store index. Until the node applies the message, the node is up to date
    /// only through store index `previous`.
    open: VecDeque<(u64, u64)>,
}

impl Progress {
    /// Returns the store index up to which the node has applied network changes, or `None` if the node is
    /// fully caught up.
    fn settled(&self) -> Option<u64> {
        self.open.front().map(|(_, before)| *before).or(self.notified)
    }
}

struct Reader {
    node: NodeId,
    sender: LogSender,
}

impl Inner {
    fn end(&mut self, node: &NodeId) {
        self.advance(node, |progress| *progress = Progress::default());
        if let Some(session) = self.sessions.remove(node) {
            session.end.cancel();
        }
    }

    fn advance(&mut self, node: &NodeId, change: impl FnOnce(&mut Progress)) {
        let Some(session) = self.sessions.get_mut(node) else { return };
        let before = session.progress.settled();
        change(&mut session.progress);
        let now = session.progress.settled();
        if before != now {
            if let Some(before) = before {
                self.progress.remove(&(before, node.clone()));
            }
            self.progress.extend(now.map(|now| (now, node.clone())));
        }
    }

    /// Wakes a node's session for the changes since the store index `before`.
    fn wake(&mut self, node: &NodeId, before: u64) {
        let announced = self.announced;
        self.advance(node, |progress| {
            progress.concerned = announced;
            progress.notified = Some(progress.notified.map_or(before, |index| index.min(before)));
        });
        if let Some(session) = self.sessions.get(node) {
            session.notify.notify_one();
        }
    }

    fn has_session(&self, node: &NodeId, id: &str) -> bool {
        self.sessions.get(node).is_some_and(|session| session.id == id)
    }
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Registers a new session for `node`. If the node already has a session, closes the old session. Returns
    /// a notifier that fires when there may be updates to send to the node.
    pub fn open(&self, node: NodeId, id: String, end: CancellationToken) -> Arc<Notify> {
        let (news, silent, progress) = (Arc::<Notify>::default(), BTreeSet::new(), Progress::default());
        let session = Session {
            id,
            opened: Instant::now(),
            sender: None,
            end,
            silent,
            progress,
            notify: Arc::clone(&news),
        };
        self.expect(&node);
        let mut inner = self.lock();
        inner.end(&node);
        inner.sessions.insert(node.clone(), session);
        inner.advance(&node, |progress| progress.notified = Some(0));
        self.publish(&inner);
        news
    }

    /// Records that a session's first message has been sent. From then on, other tasks may send messages on
    /// the session.
    pub fn greeted(&self, node: &NodeId, id: &str, sender: SessionSender) {
        if let Some(session) = self.lock().sessions.get_mut(node).filter(|session| session.id == id) {
            session.sender = Some(sender);
            self.opened.notify_waiters();
        }
    }

    /// Records that a node is about to open a session, so that it is not considered unresponsive in the
    /// meantime.
    pub fn expect(&self, node: &NodeId) {
        self.lock().heard.insert(node.clone(), Instant::now());
    }

    /// Waits until a node has a session that accepts messages.
    pub async fn until_open(&self, node: &NodeId) {
        loop {
            let opened = self.opened.notified();
            if self.sender(node).is_some() {
                return;
            }
            opened.await;
        }
    }

    /// Announces that the store has reached `index`, and wakes the sessions of the nodes whose own part has
    /// changed. The others count as up to date, unless a change for all nodes waits for [`Self::broadcast`].
    pub fn announce(&self, index: u64, affected: &Affected) {
        let mut inner = self.lock();
        let before = std::mem::replace(&mut inner.announced, index);
        if affected.is_shared {
            inner.before_broadcast.get_or_insert(before);
        }
        affected.nodes.iter().for_each(|node| inner.wake(node, before));
        self.publish(&inner);
    }

    /// Asks for a broadcast because of a change outside the store.
    pub fn request_broadcast(&self) {
        let inner = &mut *self.lock();
        inner.before_broadcast.get_or_insert(inner.announced);
    }

    /// Returns whether a change for all nodes waits for [`Self::broadcast`].
    pub fn needs_broadcast(&self) -> bool {
        self.lock().before_broadcast.is_some()
    }

    /// Wakes all sessions if a change for all nodes is waiting, and returns how many that were.
    pub fn broadcast(&self) -> usize {
        let mut inner = self.lock();
        let Some(before) = inner.before_broadcast.take() else { return 0 };
        let nodes = Vec::from_iter(inner.sessions.keys().cloned());
        nodes.iter().for_each(|node| inner.wake(node, before));
        self.publish(&inner);
        nodes.len()
    }

    /// Records that a session has checked the state at store index `index` for updates. `news` is true if the
    /// check produced a message for the node. That message stays pending until the node applies it.
    pub fn looked(&self, node: &NodeId, id: &str, index: u64, news: bool) {
        self.advance(node, id, |progress| {
            if news {
                progress.open.push_back((index, progress.notified.unwrap_or(index)));
            }
            progress.notified = (progress.concerned > index).then_some(index);
        });
    }

    /// Records that a node has applied the network changes in all messages up to `index`.
    pub fn applied(&self, node: &NodeId, id: &str, index: u64) {
        self.advance(node, id, |progress| {
            while progress.open.front().is_some_and(|(message, _)| *message <= index) {
                progress.open.pop_front();
            }
        });
    }

    fn advance(&self, node: &NodeId, id: &str, change: impl FnOnce(&mut Progress)) {
        let mut inner = self.lock();
        if inner.has_session(node, id) {
            inner.advance(node, change);
            self.publish(&inner);
        }
    }

    fn publish(&self, inner: &Inner) {
        let all = inner.progress.first().map_or(inner.announced, |(index, _)| *index);
        let all = inner.before_broadcast.map_or(all, |index| index.min(all));
        self.settled.send_if_modified(|settled| std::mem::replace(settled, all) != all);
    }

    /// Subscribes to the progress of network updates. Every connected node has applied all network changes up
    /// to the published store index.
    pub fn settled(&self) -> watch::Receiver<u64> {
        self.settled.subscribe()
    }

    /// Closes session `id`. Does nothing if the node has since opened a newer session.
    pub fn close(&self, node: &NodeId, id: &str) {
        let mut inner = self.lock();
        if inner.has_session(node, id) {
            inner.end(node);
            self.publish(&inner);
        }
    }

    /// Closes the session of a node that is down or leaving.
    pub fn dismiss(&self, node: &NodeId) {
        let mut inner = self.lock();
        inner.heard.remove(node);
        inner.end(node);
        self.publish(&inner);
    }

    /// Closes all sessions after this manager loses leadership.
    pub fn close_all(&self) {
        let mut inner = self.lock();
        for session in std::mem::take(&mut inner.sessions).into_values() {
            session.end.cancel();
        }
        inner.heard.clear();
        inner.leased.clear();
        inner.loads.clear();
        inner.progress.clear();
        inner.readers.clear();
        inner.specified.clear();
        inner.leads_from = None;
        inner.before_broadcast = None;
    }

    /// Records the store index at which this manager began leading. This leader has seen every change to a
    /// node spec since that index.
    pub fn leads_from(&self, index: u64) {
        self.lock().leads_from = Some(index);
    }

    /// Returns the oldest version of the node object that is known to have the current spec. `now` is the
    /// node object's current version. If this leader has no history for the node, returns `now`.
    pub fn specified(&self, node: &NodeId, now: u64) -> u64 {
        let inner = self.lock();
        inner.specified.get(node).copied().or(inner.leads_from).unwrap_or(now).min(now)
    }

    /// Records that a node's spec changed at `index`.
    pub fn record_specified(&self, node: NodeId, index: u64) {
        self.lock().specified.insert(node, index);
    }

    /// Records a heartbeat and renews the node's lease. Returns `false` if `id` is not the node's current
    /// session.
    pub fn heard(&self, node: &NodeId, id: &str) -> bool {
        let mut inner = self.lock();
        let known = inner.has_session(node, id);
        if known {
            inner.leased.insert(node.clone(), Instant::now());
            inner.heard.insert(node.clone(), Instant::now());
        }
        known
    }

    /// Records the peers that `node` reports as unresponsive.
    pub fn record_silent(&self, node: &NodeId, silent: BTreeSet<NodeId>) {
        if let Some(session) = self.lock().sessions.get_mut(node) {
            session.silent = silent;
        }
    }

    /// Records a node's service load report.
    pub fn record_loads(&self, node: &NodeId, loads: Vec<ServiceLoad>) {
        let has_waiting = loads.iter().any(|load| load.waiting > 0);
        self.lock().loads.insert(node.clone(), (Timestamp::now(), loads));
        if has_waiting {
            self.waiting.send_modify(|count| *count += 1);
        }
    }

    /// Subscribes to a counter that signals waiting requests. When a node reports requests that are waiting
    /// for a task to start, the counter increases.
    pub fn load_changes(&self) -> watch::Receiver<u64> {
        self.waiting.subscribe()
    }

    /// Returns a service's load on each node that reported within the last `span`.
    pub fn loads(&self, service: &ServiceId, span: Duration) -> Vec<(NodeId, Timestamp, ServiceLoad)> {
        let (inner, now) = (self.lock(), Timestamp::now());
        let fresh = inner.loads.iter().filter(|(_, (at, _))| now.duration_since(*at).unsigned_abs() < span);
        let of_service = |loads: &[ServiceLoad]| loads.iter().find(|load| load.service == *service).cloned();
        fresh.filter_map(|(node, (at, loads))| Some((node.clone(), *at, of_service(loads)?))).collect()
    }

    /// Returns whether a node reported its load within the last `span`.
    pub fn has_loads(&self, node: &NodeId, span: Duration) -> bool {
        let at = self.lock().loads.get(node).map(|(at, _)| *at);
        at.is_some_and(|at| Timestamp::now().duration_since(at).unsigned_abs() < span)
    }

    /// Returns the peers that `node` reports as unresponsive, or `None` if it has no session.
    pub fn silent_at(&self, node: &NodeId) -> Option<BTreeSet<NodeId>> {
        self.lock().sessions.get(node).map(|session| session.silent.clone())
    }

    /// Returns the unresponsive peers reported by each node.
    pub fn silent_for(&self) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let inner = self.lock();
        inner.sessions.iter().map(|(node, session)| (node.clone(), session.silent.clone())).collect()
    }

    /// Returns the nodes that contacted this leader within the last `span`.
    pub fn heard_within(&self, span: Duration) -> BTreeSet<NodeId> {
        let inner = self.lock();
        inner.heard.iter().filter(|(_, at)| at.elapsed() < span).map(|(node, _)| node.clone()).collect()
    }

    /// Returns the time of a node's last contact with this leader.
    pub fn last_heard(&self, node: &NodeId) -> Option<Instant> {
        self.lock().heard.get(node).copied()
    }

    /// Returns the time since a node's last heartbeat, or `None` if it has no session or has only just
    /// connected. Until its peers have probed it again, their reports describe the time when it was down.
    pub fn steady_silence(&self, node: &NodeId) -> Option<Duration> {
        const PROBE_DELAY: Duration = Duration::from_secs(5);
        let inner = self.lock();
        inner.sessions.get(node).filter(|session| session.opened.elapsed() > PROBE_DELAY)?;
        Some(inner.leased.get(node)?.elapsed())
    }

    /// Returns when this leader last renewed a node's lease.
    pub fn last_lease(&self, node: &NodeId) -> Option<Instant> {
        self.lock().leased.get(node).copied()
    }

    /// Returns the sender for a node's session, if it is ready.
    pub fn sender(&self, node: &NodeId) -> Option<SessionSender> {
        self.lock().sessions.get(node).and_then(|session| session.sender.clone())
    }

    /// Registers a subscription to a node's logs.
    pub fn subscribe(&self, subscription: String, node: NodeId, sender: LogSender) {
        self.lock().readers.insert(subscription, Reader { node, sender });
    }

    /// Removes a log subscription.
    pub fn unsubscribe(&self, subscription: &str) {
        self.lock().readers.remove(subscription);
    }

    /// Returns the sender for a log subscription if it belongs to `node`.
    pub fn reader(&self, subscription: &str, node: &NodeId) -> Option<LogSender> {
        self.lock()
            .readers
            .get(subscription)
            .filter(|reader| reader.node == *node)
            .map(|reader| reader.sender.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_its_grace_when_its_session_ends() {
        let (sessions, node) = (Sessions::default(), NodeId::parse("n1").unwrap());
        assert_eq!(sessions.last_heard(&node), None);
        sessions.open(node.clone(), "s1".into(), CancellationToken::new());
        let opened = sessions.last_heard(&node).expect("opening a session is a sign of life");
        assert!(sessions.heard(&node, "s1") && !sessions.heard(&node, "s2"));
        sessions.close(&node, "s1");
        assert!(sessions.last_heard(&node).is_some_and(|heard| heard >= opened));
        assert!(!sessions.heard(&node, "s1"));
        sessions.dismiss(&node);
        assert_eq!(sessions.last_heard(&node), None, "it was given up");
    }

    #[test]
    fn nothing_overtakes_the_first_message_of_a_session() {
        let (sessions, node) = (Sessions::default(), NodeId::parse("n1").unwrap());
        sessions.open(node.clone(), "s1".into(), CancellationToken::new());
        assert!(sessions.sender(&node).is_none());
        sessions.greeted(&node, "s1", mpsc::channel(1).0);
        assert!(sessions.sender(&node).is_some());
        sessions.open(node.clone(), "s2".into(), CancellationToken::new());
        sessions.greeted(&node, "s1", mpsc::channel(1).0);
        assert!(sessions.sender(&node).is_none(), "that was the session before");
    }

    #[test]
    fn what_all_nodes_have_done_is_known_though_orders_go_on() {
        let sessions = Sessions::default();
        let node = |name: &str| NodeId::parse(name).unwrap();
        for name in ["n1", "n2"] {
            sessions.open(node(name), "s".into(), CancellationToken::new());
        }
        let settled = sessions.settled();
        let only = |name| Affected { nodes: [node(name)].into(), is_shared: false };
        sessions.announce(5, &Affected::default());
        sessions.looked(&node("n1"), "s", 5, true);
        sessions.looked(&node("n2"), "s", 5, false);
        assert_eq!(*settled.borrow(), 0, "the first node has not done anything yet");
        sessions.announce(7, &only("n1"));
        sessions.announce(8, &only("n1"));
        sessions.looked(&node("n1"), "s", 7, true);
        sessions.applied(&node("n1"), "s", 5);
        assert_eq!(*settled.borrow(), 5);
        sessions.applied(&node("n1"), "s", 7);
        assert_eq!(*settled.borrow(), 7, "what came after its last look may concern it");
        sessions.looked(&node("n1"), "s", 8, false);
        assert_eq!(*settled.borrow(), 8, "the second node was not concerned, so nobody has to look at it");
        sessions.announce(9, &only("n2"));
        assert_eq!(*settled.borrow(), 8);
        sessions.looked(&node("n2"), "s", 9, true);
        sessions.close(&node("n2"), "s");
        assert_eq!(*settled.borrow(), 9, "who is not there is not waited for");

        sessions.announce(10, &Affected { is_shared: true, ..Affected::default() });
        sessions.announce(11, &only("n2"));
        assert_eq!(*settled.borrow(), 9, "the first node has not been woken for the shared change");
        assert_eq!((sessions.broadcast(), sessions.broadcast(), *settled.borrow()), (1, 0, 9));
        sessions.looked(&node("n1"), "s", 11, true);
        sessions.applied(&node("n1"), "s", 11);
        assert_eq!(*settled.borrow(), 11);
    }
}
