//! The dispatcher sends each agent its assignment and receives the agent's heartbeats, reports and logs. Only
//! the leader serves these RPCs.

use super::Manager;
use super::writes::commit;
use crate::assignment::{SentAssignment, Update};
use crate::backend::ProposeError;
use crate::error::Error;
use crate::identity::Subject;
use crate::manager::MAX_ALERT_REPORTS;
use crate::proto::dispatcher_server::Dispatcher;
use crate::proto::{
    Empty, HeartbeatReply, HeartbeatRequest, LogPart, Manager as KnownManager, Payload, SessionMessage,
    SessionRequest, StatusRequest,
};
use crate::request::{AttachRequest, Request as Write};
use crate::rpc::listen::Caller;
use crate::rpc::status::{self, status};
use futures_util::stream::{self, BoxStream, StreamExt};
use gantry_model::id::{NodeId, TaskId};
use gantry_model::job::RunId;
use gantry_model::node::{Connectivity, Node, NodeDescription, NodeState, TlsInfo};
use gantry_model::task::TaskStatus;
use gantry_model::task_volume::{Inventory, VolumeSizes};
use gantry_model::team::Claims;
use gantry_model::volume_move::MoveReport;
use gantry_model::volume_standby::StandbyReport;
use gantry_planner::failure_detector::judge_data_path;
use gantry_planner::history::AlertReport;
use gantry_planner::lease::LEASE_DURATION;
use gantry_planner::{Change, Object, cluster_volume, node_name, usage, volume_move, volume_standby};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// Number of messages buffered for a slow agent. Its next update is built only when these have left.
const BACKLOG: usize = 2;
/// Maximum number of attempts to update a node when the update conflicts with concurrent writes.
const MAX_ATTEMPTS: usize = 8;

/// Size limit of a volume inventory, enough for 20,000 volumes. The inventory is part of the node object and
/// must fit in one log entry.
const MAX_INVENTORY_BYTES: usize = 1 << 20;

/// Implementation of the `Dispatcher` gRPC service.
pub struct DispatcherService {
    manager: Manager,
}

/// An agent's request to attach a standalone container to a cluster network, or to detach it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttachCall {
    /// Attaches the container to a network.
    Attach(AttachRequest),
    /// Removes the given attachment task.
    Detach(TaskId),
}

impl DispatcherService {
    /// Creates the service for `manager`.
    pub fn new(manager: Manager) -> Self {
        Self { manager }
    }

    /// Checks that the caller is a cluster node and that this manager is the leader.
    fn admit<T>(&self, request: &Request<T>) -> Result<Subject, Status> {
        // A removed node must learn that it was removed, even if its certificate has expired too.
        if let Some(subject) = request.extensions().get::<Caller>().and_then(|caller| caller.subject.as_ref())
        {
            self.manager.admit(&subject.node_id)?;
        }
        status::subject(request)
    }
}

impl Manager {
    /// Returns the agent heartbeat interval.
    pub fn heartbeat(&self) -> Duration {
        let period =
            self.store.read().cluster().map_or(0, |record| record.cluster.spec.dispatcher.heartbeat_period);
        let by_spec = u64::try_from(period)
            .ok()
            .filter(|nanos| *nanos > 0)
            .map_or(Duration::from_secs(5), Duration::from_nanos);
        self.timing.agent_heartbeat.unwrap_or(by_spec)
    }

    /// Brings the node assignments up to date with the store, and wakes the sessions of the nodes whose own
    /// part has changed. Changes for all nodes wait for [`super::sessions::Sessions::broadcast`].
    pub async fn announce(&self) {
        let manager = self.clone();
        let advance = move || {
            let Manager { assignments, store, sessions, .. } = &manager;
            assignments.advance(&store.read(), |index, affected| sessions.announce(index, &affected));
        };
        if let Err(error) = gantry_task::spawn_blocking(advance).await {
            tracing::error!(%error, "failed to update the nodes' assignments");
        }
    }

    /// Updates a node in the store, retrying on conflicts. `change` returns false to skip the write.
    pub async fn change_node(
        &self,
        id: &NodeId,
        change: impl Fn(&mut Node) -> bool,
    ) -> Result<(), ProposeError> {
        self.write_node(id, change, |changes| async { self.store.propose(changes).await.map(drop) }).await
    }

    /// Like [`Self::change_node`], for what many nodes may report at once.
    async fn report_node(&self, id: &NodeId, change: impl Fn(&mut Node) -> bool) -> Result<(), Status> {
        self.write_node(id, change, |changes| self.reports.write(changes)).await.map_err(|e| self.refused(e))
    }

    async fn write_node<F: Future<Output = Result<(), ProposeError>>>(
        &self,
        id: &NodeId,
        change: impl Fn(&mut Node) -> bool,
        write: impl Fn(Vec<Change>) -> F,
    ) -> Result<(), ProposeError> {
        let mut result = Ok(());
        for _ in 0..MAX_ATTEMPTS {
            let Some(node) = self.store.read().node(id).cloned() else { return Ok(()) };
            let mut node = Node::clone(&node);
            if !change(&mut node) {
                return Ok(());
            }
            result = write(vec![Change::replace(Object::Node(Box::new(node)))]).await;
            if !matches!(result, Err(ProposeError::Refused(_))) {
                break;
            }
        }
        result
    }

    async fn node_arrived(&self, subject: &Subject, request: &SessionRequest) -> Result<(), Status> {
        let mut description: NodeDescription = status::parse(&request.description, "the node description")?;
        // WireGuard identifies peers by key, so a duplicate would take the traffic of the node that has it.
        let (state, key) = (self.store.read(), &description.engine.wireguard_key);
        let has_key = |node: &Arc<Node>| node.description.engine.wireguard_key == *key;
        if !key.is_empty()
            && !state.node(&subject.node_id).is_some_and(has_key)
            && state.nodes().iter().any(has_key)
        {
            tracing::warn!(node = %subject.node_id, "ignoring a WireGuard key that belongs to another node");
            description.engine.wireguard_key.clear();
        }
        let (supported, needed) = (description.engine.feature_version, self.store.read().feature_version());
        if supported < needed {
            return Err(status::refusal(
                Error::precondition(format!(
                    "node {} supports feature version {supported}, but the cluster requires {needed}. \
                     Upgrade Gantry on that node",
                    description.hostname
                )),
                None,
            ));
        }
        let is_named =
            state.node(&subject.node_id).is_some_and(|it| it.description.hostname == description.hostname);
        let hash = BuildHasherDefault::<DefaultHasher>::default()
            .hash_one(description.hostname.to_ascii_lowercase());
        let _naming = match is_named {
            true => None,
            false => Some(self.naming[usize::from(hash.to_le_bytes()[0]) % self.naming.len()].lock().await),
        };
        self.report_node(&subject.node_id, |node| {
            let hostname = node_name::choose(&self.store.read(), node, &description.hostname);
            let reported_hostname =
                Some(description.hostname.clone()).filter(|it| *it != hostname).unwrap_or_default();
            let description = NodeDescription { hostname, reported_hostname, ..description.clone() };
            let same = node.status.state == NodeState::Ready
                && node.description == description
                && node.status.addr == request.addr
                && node.data_path_addr == request.data_path_addr;
            node.status.state = NodeState::Ready;
            node.status.message = String::new();
            node.status.addr = request.addr.clone();
            node.data_path_addr = request.data_path_addr.clone();
            node.description = description;
            !same
        })
        .await
    }

    /// Returns the node with the given ID. Fails if this manager is not the leader or if the node is not in
    /// the cluster.
    pub(super) fn admit(&self, id: &NodeId) -> Result<Arc<Node>, Status> {
        if !self.store.leads() {
            return Err(self.not_leading());
        }
        let node = self.store.read().node(id).cloned();
        node.ok_or_else(|| {
            status(Error::denied(format!("Permission denied: node {id} is not in this swarm")))
        })
    }

    /// Processes one heartbeat from a node.
    async fn beat(&self, id: &NodeId, beat: HeartbeatRequest) -> Result<HeartbeatReply, Status> {
        let node = self.admit(id)?;
        if !self.sessions.heard(id, &beat.session_id) {
            return Err(status(Error::precondition("unknown session")));
        }
        if let Ok(time) = Timestamp::from_millisecond(beat.clock) {
            self.store.clocks().record(id, time);
        }
        let silent = beat.silent.iter().filter_map(|id| NodeId::parse(id).ok()).collect();
        self.sessions.record_silent(id, silent);
        self.sessions.applied(id, &beat.session_id, beat.applied);
        self.sessions.record_loads(id, status::parse(&beat.loads, "the node's load report")?);
        let report: Connectivity = status::parse(&beat.connectivity, "the node's connectivity report")?;
        let silence = |peer: &NodeId| self.sessions.steady_silence(peer);
        let (paths, is_down) = judge_data_path(&self.store.read(), id == self.store.id(), report, silence);
        if (&node.paths, node.data_path_down) != (&paths, is_down) || node.status.state != NodeState::Ready {
            for trouble in paths.iter().filter(|trouble| !node.paths.contains(trouble)) {
                tracing::warn!(node = %id, peer = %trouble.peer, "{}", trouble.detail);
            }
            let changed = self.change_node(id, |node| {
                let same = (&node.paths, node.data_path_down) == (&paths, is_down)
                    && node.status.state == NodeState::Ready;
                (node.paths, node.data_path_down) = (paths.clone(), is_down);
                node.status.state = NodeState::Ready;
                node.status.message = String::new();
                !same
            });
            // Box this rarely used future so that it does not enlarge every open heartbeat stream.
            Box::pin(changed).await.map_err(|e| self.refused(e))?;
        }
        let heartbeat_millis = u64::try_from(self.heartbeat().as_millis()).unwrap_or(u64::MAX);
        Ok(HeartbeatReply { heartbeat_millis, lease_millis: LEASE_DURATION.as_secs() * 1000 })
    }

    fn refused(&self, error: ProposeError) -> Status {
        match error {
            ProposeError::NoLeader => self.not_leading(),
            other => status(other.into()),
        }
    }
}

/// The state already sent to a node in its session.
#[derive(Default)]
struct SentState {
    assignment: SentAssignment,
    managers: Vec<KnownManager>,
    role: String,
    tls_info: TlsInfo,
    /// Pending stop requests for tasks that may still be receiving traffic. Each request is identified by its
    /// store index. Once all nodes have applied that index, the leader notifies the task's node and removes
    /// the entry.
    stops: Vec<u64>,
}

impl SentState {
    /// Adds the manager list and node role to `message` and returns whether either changed.
    fn take_managers_and_role(
        &mut self,
        message: &mut SessionMessage,
        managers: Vec<KnownManager>,
        role: &str,
    ) -> bool {
        let news = managers != self.managers || role != self.role;
        message.managers.clone_from(&managers);
        role.clone_into(&mut message.role);
        (self.managers, self.role) = (managers, role.to_owned());
        news
    }

    /// Adds the cluster's trust root and issuer to `message` if they changed, and returns whether they did.
    fn take_tls_info(&mut self, message: &mut SessionMessage, info: &TlsInfo) -> bool {
        let news = *info != self.tls_info;
        if news {
            (message.tls_info, self.tls_info) = (json_of(info), info.clone());
        }
        news
    }

    /// Tells the node when a draining task can be stopped. `settled` is the store index that all nodes have
    /// applied. If the node has a pending stop request at or below that index, adds `settled` to `message`.
    /// Returns whether `message` was changed.
    fn take_settled(&mut self, message: &mut SessionMessage, settled: u64) -> bool {
        let before = self.stops.len();
        self.stops.retain(|index| *index > settled);
        let news = self.stops.len() != before;
        if news {
            message.settled = settled;
        }
        news
    }
}

/// Serializes `value`. This should not fail, because the same objects were already written to the log as
/// JSON.
fn json_of(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_else(|error| {
        tracing::error!(%error, "failed to encode a message for a node");
        Vec::new()
    })
}

/// The task that serves one session.
#[derive(Clone)]
struct SessionTask {
    manager: Manager,
    node: NodeId,
    session: String,
    sender: super::sessions::SessionSender,
    end: CancellationToken,
    /// Signaled when the node may have updates.
    notify: Arc<Notify>,
}

impl SessionTask {
    /// Sends the node its assignment whenever it changes, until the session ends.
    async fn run(self) {
        self.end.run_until_cancelled(self.serve()).await;
        self.manager.sessions.close(&self.node, &self.session);
    }

    async fn serve(&self) -> Option<()> {
        let Self { manager, node, session, sender, notify, .. } = self;
        let (mut settled, mut sequence) = (manager.sessions.settled(), 0);
        // The first update may have to encode the shared state and to build large networks.
        let (this, turn) = (self.clone(), manager.dispatch_lock.lock().await);
        let first = gantry_task::spawn_blocking(move || {
            let mut told = SentState::default();
            Some((this.next_update(&mut told, 0)?, told))
        });
        let (mut next, mut told) = first.await.ok()??;
        drop(turn);
        loop {
            if let Some((update, last)) = next {
                let is_first = sequence == 0;
                for message in update.into_messages(last, &mut sequence) {
                    sender.send(Box::new(message)).await.ok()?;
                }
                if is_first {
                    manager.sessions.greeted(node, session, sender.clone());
                }
            }
            tokio::select! {
                () = notify.notified() => {}
                () = wait_for_index(&mut settled, told.stops.first()) => {}
                () = sender.closed() => return None,
            }
            // Build one session's update at a time and yield in between. Otherwise a cluster-wide change
            // would delay heartbeats and store traffic by seconds. Changes that arrive while waiting are
            // coalesced.
            let _turn = manager.dispatch_lock.lock().await;
            let reached = *settled.borrow_and_update();
            next = self.next_update(&mut told, reached)?;
            tokio::task::yield_now().await;
        }
    }

    /// Builds the next update for the node, and the message that ends it. If there is nothing new to send,
    /// returns `Some(None)`. If the session has to end, returns `None`.
    fn next_update(&self, told: &mut SentState, settled: u64) -> Option<Option<(Update, SessionMessage)>> {
        let manager = &self.manager;
        let update = manager.assignments.update(&self.node, &mut told.assignment);
        let (state, update) = update
            .inspect_err(|error| tracing::error!(%error, node = %self.node, "failed to encode an assignment"))
            .ok()??;
        let object = state.node(&self.node)?;
        let mut message = SessionMessage {
            session_id: self.session.clone(),
            heartbeat_millis: u64::try_from(manager.heartbeat().as_millis()).unwrap_or(u64::MAX),
            index: state.index(),
            ..SessionMessage::default()
        };
        let mut news = !update.is_empty();
        // Track later updates too: a node that receives two in a row applies only the second and waits for
        // its index.
        if news && told.assignment.has_stopping_task() {
            told.stops.push(message.index);
        }
        manager.sessions.looked(&self.node, &self.session, message.index, news);
        let members = manager.store.members().into_iter();
        let managers =
            members.map(|m| KnownManager { node_id: m.node_id.to_string(), addr: m.addr }).collect();
        news |= told.take_managers_and_role(&mut message, managers, object.spec.role.as_str());
        news |= told.take_tls_info(&mut message, &state.cluster()?.cluster.tls_info);
        news |= told.take_settled(&mut message, settled);
        Some(news.then_some((update, message)))
    }
}

/// Waits until all nodes have applied the store index `index`. Waits forever if `index` is `None`.
async fn wait_for_index(settled: &mut watch::Receiver<u64>, index: Option<&u64>) {
    match index {
        Some(index) => drop(settled.wait_for(|settled| settled >= index).await),
        None => std::future::pending().await,
    }
}

#[tonic::async_trait]
impl Dispatcher for DispatcherService {
    type SessionStream = BoxStream<'static, Result<SessionMessage, Status>>;
    type HeartbeatsStream = BoxStream<'static, Result<HeartbeatReply, Status>>;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let subject = self.admit(&request)?;
        // A new leader may not have applied the previous leader's last task assignments. A node given an
        // assignment without those tasks would remove them and then run them again.
        self.manager.store.confirm().await.map_err(status)?;
        self.manager.sessions.expect(&subject.node_id);
        self.manager.node_arrived(&subject, request.get_ref()).await?;
        let session =
            crate::identity::random::<17>().map_err(|e| status(Error::from_cause("open a session", &e)))?;
        let session = TaskId::from_random(session).to_string();
        let (sender, stream) = mpsc::channel(BACKLOG);
        let end = self.manager.stopped().child_token();
        // The first message must be at least as recent as the state just confirmed.
        self.manager.announce().await;
        let notify = self.manager.sessions.open(subject.node_id.clone(), session.clone(), end.clone());
        tracing::debug!(node = %subject.node_id, "an agent opened a session");
        let manager = self.manager.clone();
        let follower = SessionTask { manager, node: subject.node_id, session, sender, end, notify };
        self.manager.tasks.spawn(gantry_task::boxed(follower.run()));
        Ok(Response::new(ReceiverStream::new(stream).map(|message| Ok(*message)).boxed()))
    }

    async fn heartbeats(
        &self,
        request: Request<Streaming<HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let Subject { node_id, .. } = self.admit(&request)?;
        let start = (self.manager.clone(), node_id, request.into_inner());
        let replies = stream::try_unfold(start, |(manager, node, mut beats)| async move {
            let Some(beat) = beats.message().await? else { return Ok(None) };
            Ok(Some((manager.beat(&node, beat).await?, (manager, node, beats))))
        });
        Ok(Response::new(replies.boxed()))
    }

    async fn update_status(&self, request: Request<StatusRequest>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        let updates: Vec<(TaskId, TaskStatus)> =
            status::parse(&request.get_ref().updates, "the node's status reports")?;
        let state = self.manager.store.read();
        let changes: Vec<Change> = updates
            .into_iter()
            // A node may report only on its own tasks.
            .filter(|(task, _)| state.task(task).is_some_and(|known| known.node_id == subject.node_id))
            .map(|(task, status)| Change::Status { task, status })
            .collect();
        if !changes.is_empty() {
            self.manager.reports.write(changes).await.map_err(|e| self.manager.refused(e))?;
        }
        Ok(Response::new(Empty {}))
    }

    async fn publish_logs(&self, request: Request<Streaming<LogPart>>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        let mut parts = request.into_inner();
        let mut name = String::new();
        let mut reader = None;
        loop {
            let part = match &reader {
                None => parts.message().await?,
                Some(sender) => tokio::select! {
                    part = parts.message() => part?,
                    () = super::sessions::LogSender::closed(sender) => break,
                },
            };
            let Some(part) = part else {
                // An empty batch marks the logs as complete; see `logs::pass_on`.
                if let Some(reader) = &reader {
                    let _ = reader.send(Vec::new()).await;
                }
                break;
            };
            if reader.is_none() {
                name.clone_from(&part.subscription);
                reader = self.manager.sessions.reader(&name, &subject.node_id);
                // Drop the registered sender so that the client's stream ends once this node has sent
                // everything.
                self.manager.sessions.unsubscribe(&name);
            }
            let Some(sender) = &reader else { break };
            let mut messages: Vec<crate::executor::LogMessage> =
                status::parse(&part.messages, "log messages")?;
            for message in &mut messages {
                message.node_id = subject.node_id.clone();
            }
            if !messages.is_empty() && sender.send(messages).await.is_err() {
                break;
            }
        }
        Ok(Response::new(Empty {}))
    }

    async fn attach(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let subject = self.admit(&request)?;
        let write = match status::parse(&request.get_ref().data, "the network attachment request")? {
            AttachCall::Attach(attach) => Write::Attach(AttachRequest { node: subject.node_id, ..attach }),
            AttachCall::Detach(task) => Write::Detach { node: subject.node_id, task },
        };
        let outcome = self.manager.execute(write).await.map_err(status)?;
        let reply = outcome.reply.map_err(status)?;
        Ok(Response::new(Payload { data: status::json(&reply, "the response")? }))
    }

    async fn past_runs(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        self.admit(&request)?;
        let mut runs: Vec<RunId> = status::parse(&request.get_ref().data, "the node's run list")?;
        // A new leader may not have applied the newest runs yet.
        self.manager.store.confirm().await.map_err(status)?;
        let state = self.manager.store.read();
        runs.retain(|run| state.run(run).is_none());
        Ok(Response::new(Payload { data: status::json(&runs, "the response")? }))
    }

    async fn report_volumes(&self, request: Request<Payload>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        let (volumes, sizes, claims): (Inventory, VolumeSizes, Claims) =
            status::parse(&request.get_ref().data, "the node's volume inventory")?;
        if request.get_ref().data.len() > MAX_INVENTORY_BYTES {
            return Err(status(Error::precondition(format!(
                "the node's volume inventory exceeds {MAX_INVENTORY_BYTES} bytes"
            ))));
        }
        let new = (Some(volumes.into()), (!sizes.is_empty()).then(|| sizes.into()), claims);
        let change = |node: &mut Node| {
            let old = (node.volumes.take(), node.volume_sizes.take(), std::mem::take(&mut node.claims));
            (node.volumes, node.volume_sizes, node.claims) = new.clone();
            old != new
        };
        self.manager.report_node(&subject.node_id, change).await?;
        Ok(Response::new(Empty {}))
    }

    async fn release_volumes(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = self.admit(&request)?.node_id;
        let (names, scope) = status::parse(&request.get_ref().data, "the volumes to remove")?;
        // A new leader may not have applied the newest services yet.
        self.manager.store.confirm().await.map_err(status)?;
        let users =
            commit(&self.manager, |state| Ok(usage::release_volumes(state, &node, &names, scope))).await;
        Ok(Response::new(Payload { data: status::json(&users.map_err(status)?, "the response")? }))
    }

    async fn report_alerts(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = self.admit(&request)?.node_id;
        let mut reports: Vec<AlertReport> = status::parse(&request.get_ref().data, "the alerts")?;
        reports.truncate(MAX_ALERT_REPORTS);
        let reports = reports.into_iter().map(|it| AlertReport { event: it.event.sanitized(), ..it });
        self.manager.alerts.lock().insert(node, reports.collect());
        let silences = gantry_planner::silence::all(&self.manager.store.read());
        Ok(Response::new(Payload { data: status::json(&silences, "the response")? }))
    }

    async fn report_volume_move(&self, request: Request<Payload>) -> Result<Response<Empty>, Status> {
        let node = self.admit(&request)?.node_id;
        let report: MoveReport = status::parse(&request.get_ref().data, "the volume move report")?;
        // A new leader would ignore a report for a phase it has not applied yet.
        self.manager.store.confirm().await.map_err(status)?;
        let written =
            commit(&self.manager, |state| Ok((volume_move::report(state, &node, &report), ()))).await;
        written.map(|()| Response::new(Empty {})).map_err(status)
    }

    async fn report_standby(&self, request: Request<Payload>) -> Result<Response<Empty>, Status> {
        let node = self.admit(&request)?.node_id;
        let report: StandbyReport = status::parse(&request.get_ref().data, "the standby report")?;
        // A new leader would ignore a report for a copy that it has not applied yet.
        self.manager.store.confirm().await.map_err(status)?;
        let written =
            commit(&self.manager, |state| Ok((volume_standby::report(state, &node, &report), ()))).await;
        written.map(|()| Response::new(Empty {})).map_err(status)
    }

    async fn begin_csi_operation(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = self.admit(&request)?.node_id;
        let operation = status::parse(&request.get_ref().data, "the volume operation")?;
        // A deposed leader could permit an operation that is no longer due.
        self.manager.store.confirm().await.map_err(status)?;
        let arguments = cluster_volume::begin(&self.manager.store.read(), &node, &operation);
        Ok(Response::new(Payload { data: status::json(&arguments, "the response")? }))
    }

    async fn report_csi_operation(&self, request: Request<Payload>) -> Result<Response<Empty>, Status> {
        let node = self.admit(&request)?.node_id;
        let (operation, outcome) = status::parse(&request.get_ref().data, "the volume operation")?;
        let written = commit(&self.manager, |state| {
            Ok((cluster_volume::report(state, &node, &operation, &outcome), ()))
        })
        .await;
        written.map(|()| Response::new(Empty {})).map_err(status)
    }

    async fn find_volumes(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = self.admit(&request)?.node_id;
        let names: Vec<String> = status::parse(&request.get_ref().data, "the volume names")?;
        let found = gantry_planner::volume::elsewhere(&self.manager.store.read(), &node, &names);
        Ok(Response::new(Payload { data: status::json(&found, "the response")? }))
    }

    async fn leave(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        self.manager.sessions.dismiss(&subject.node_id);
        let changed = self.manager.change_node(&subject.node_id, |node| {
            node.status.state = NodeState::Down;
            node.status.message = "the node left the swarm".into();
            node.status.left = true;
            true
        });
        changed.await.map_err(|e| self.manager.refused(e))?;
        Ok(Response::new(Empty {}))
    }
}
