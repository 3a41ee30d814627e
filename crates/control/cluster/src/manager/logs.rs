//! Collects service and task logs. The leader fetches the logs from the nodes, and other managers read them
//! through the leader.

use super::Manager;
use crate::error::{Error, Result};
use crate::executor::{LogMessage, LogMessages, LogOptions, LogSource};
use crate::proto::control_client::ControlClient;
use crate::proto::{Payload, SessionMessage};
use crate::rpc::dial::Callee;
use crate::rpc::status::error_of;
use futures_util::StreamExt;
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_model::job::RunId;
use gantry_model::task::{Task, TaskState};
use gantry_planner::{State, job};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

/// Number of message batches buffered for a slow client.
const BACKLOG: usize = 64;
/// Delay before retrying an unresponsive node or leader.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a log stream in follow mode waits for a new leader.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A client's request for logs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LogRequest {
    /// Services whose tasks to read.
    pub services: Vec<ServiceId>,
    /// Individual tasks to read.
    pub tasks: Vec<TaskId>,
    /// If set, reads the logs of every attempt of this job run. The `services` and `tasks` fields are then
    /// ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// Names of the run's shards to read; empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<String>,
    /// Stream, time range and follow options.
    pub options: LogOptions,
    /// Positions from which to resume.
    #[serde(default, skip_serializing_if = "LogCursors::is_empty")]
    pub marks: LogCursors,
}

/// The position at which to resume each task's log. A position consists of the timestamp of the last
/// delivered message and a count. The count is the number of delivered messages that have that timestamp.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LogCursors(BTreeMap<TaskId, (Timestamp, u64)>);

impl LogCursors {
    fn record(&mut self, message: &LogMessage) {
        let mark = self.0.entry(message.task_id.clone()).or_insert((message.time, 0));
        *mark = (message.time, if mark.0 == message.time { mark.1 + 1 } else { 1 });
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn time(&self, task: &TaskId) -> Option<Timestamp> {
        self.0.get(task).map(|(time, _)| *time)
    }
}

/// The leader's request for logs from one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeLogRequest {
    /// Subscription ID that the node includes in its response.
    pub subscription: String,
    /// Tasks whose logs to send.
    pub tasks: Vec<Task>,
    /// Stream, time range and follow options.
    pub options: LogOptions,
}

impl LogRequest {
    /// Returns the tasks that match this request and whose logs have not been requested yet. `asked` lists
    /// the tasks whose logs have already been requested.
    fn open_tasks(&self, state: &State, asked: &BTreeSet<TaskId>) -> Vec<Task> {
        let is_new = |task: &Task| !asked.contains(&task.id);
        match &self.run {
            Some(run) => state
                .run(run)
                .into_iter()
                .flat_map(|run| job::logged(state, run, &self.shards))
                .filter(is_new)
                .collect(),
            None => state
                .tasks()
                .iter()
                .filter(|task| self.wants(task) && is_new(task))
                .map(|task| Task::clone(task))
                .collect(),
        }
    }

    /// Returns whether the requested run has finished or been removed, so that no more output can appear.
    fn is_over(&self, state: &State) -> bool {
        self.run.as_ref().is_some_and(|run| state.run(run).is_none_or(|run| run.state.has_ended()))
    }

    fn wants(&self, task: &Task) -> bool {
        // A task without a container has no output yet.
        let started = task.status.state >= TaskState::Starting && !task.node_id.is_empty();
        started
            && !task.borrows_container()
            && (self.tasks.contains(&task.id) || self.services.contains(&task.service_id))
    }
}

impl Manager {
    /// Streams task logs from any node through the leader. With `follow`, the stream resumes after a leader
    /// change.
    pub async fn logs(&self, request: LogRequest) -> Result<LogMessages> {
        let messages = self.logs_of_leader(&request).await?;
        if !request.options.follow {
            return Ok(messages);
        }
        let start = (self.clone(), request, Some(messages));
        Ok(Box::pin(futures_util::stream::unfold(start, |(manager, mut request, messages)| async move {
            let mut messages = messages?;
            loop {
                match messages.next().await {
                    Some(Ok(message)) => {
                        request.marks.record(&message);
                        return Some((Ok(message), (manager, request, Some(messages))));
                    }
                    None if request.is_over(&manager.store.read()) => return None,
                    Some(Err(_)) | None => {}
                }
                match manager.logs_of_next_leader(&request).await {
                    Ok(next) => messages = next,
                    Err(error) => return Some((Err(error), (manager, request, None))),
                }
            }
        })))
    }

    /// Retries the request until a leader responds or the timeout expires.
    async fn logs_of_next_leader(&self, request: &LogRequest) -> Result<LogMessages> {
        let (stopped, began) = (self.stopped(), Instant::now());
        loop {
            tokio::select! {
                () = tokio::time::sleep(RETRY_DELAY) => {}
                () = stopped.cancelled() => return Err(Error::unavailable("log stream closed: this manager is shutting down")),
            }
            match self.logs_of_leader(request).await {
                Err(error) if began.elapsed() > LEADER_WAIT_TIMEOUT => {
                    return Err(Error::unavailable(format!(
                        "log stream closed because no leader is available: {error}"
                    )));
                }
                Err(_) => {}
                answer => return answer,
            }
        }
    }

    async fn logs_of_leader(&self, request: &LogRequest) -> Result<LogMessages> {
        let leader = self.store.wait_leader(self.timing.write_timeout).await?;
        if leader.node_id == *self.store.id() {
            return Ok(Box::pin(self.gather(request.clone()).map(Ok)));
        }
        let operation = "request logs from the leader";
        let channel = self
            .dialer
            .channel(&leader.addr, &Callee::Node(leader.node_id))
            .map_err(|e| Error::from_cause(operation, &e))?;
        let data = serde_json::to_vec(request).map_err(|e| Error::from_cause(operation, &e))?;
        let stream = ControlClient::new(channel)
            .logs(Payload { data })
            .await
            .map_err(|s| error_of(&s).0)?
            .into_inner();
        let messages = stream.flat_map(|part| {
            let messages: Vec<Result<LogMessage>> = match part {
                Ok(part) => match crate::json::from_slice::<Vec<LogMessage>>(&part.data) {
                    Ok(messages) => messages.into_iter().map(Ok).collect(),
                    Err(error) => vec![Err(Error::from_cause("read log messages", &error))],
                },
                Err(status) => vec![Err(error_of(&status).0)],
            };
            futures_util::stream::iter(messages)
        });
        Ok(Box::pin(messages))
    }

    /// Collects logs from the nodes. Leader only.
    pub fn gather(
        &self,
        request: LogRequest,
    ) -> impl futures_util::Stream<Item = LogMessage> + Send + 'static {
        let (sender, messages) = mpsc::channel(BACKLOG);
        gantry_task::spawn(ask_nodes(self.clone(), request, sender));
        ReceiverStream::new(messages).flat_map(futures_util::stream::iter)
    }
}

/// Requests logs from every node with matching tasks.
///
/// With `follow`, also covers tasks that start later and retries interrupted streams. The output ends when
/// the last node is done or this manager loses leadership.
async fn ask_nodes(manager: Manager, mut request: LogRequest, sender: mpsc::Sender<Vec<LogMessage>>) {
    let mut changes = manager.store.watch();
    let mut asked: BTreeSet<TaskId> = BTreeSet::new();
    let mut answers: JoinSet<NodeOutcome> = JoinSet::new();
    let stopped = manager.stopped();
    loop {
        changes.borrow_and_update();
        let state = manager.store.read();
        let mut orders: BTreeMap<(NodeId, Option<Timestamp>, Period), Vec<Task>> = BTreeMap::new();
        request.options.follow &= !(answers.is_empty() && request.is_over(&state));
        let open = request.open_tasks(&state, &asked);
        let periods = periods(&state, &open);
        for task in open {
            let period = periods.get(&task.id).copied().unwrap_or_default();
            let key = (task.node_id.clone(), request.marks.time(&task.id), period);
            orders.entry(key).or_default().push(task);
        }
        if !request.options.follow {
            manager.await_sessions(orders.keys().map(|(node, ..)| node.clone()).collect()).await;
        }
        for ((node, since, period), tasks) in orders {
            let ids: Vec<_> = tasks.iter().map(|task| (task.id.clone(), task.status.state)).collect();
            match ask_node(&manager, period.limit(&request.options), &node, since, tasks).await {
                Ok(messages) => {
                    asked.extend(ids.iter().map(|(id, _)| id.clone()));
                    answers.spawn(pass_on(messages, node, ids, request.marks.clone(), sender.clone()));
                }
                // The request is retried when the node reconnects.
                Err(error) if request.options.follow => {
                    tracing::debug!(%node, %error, "failed to request logs from a node. The request will be retried when the node reconnects")
                }
                Err(error) => drop(sender.send(missing(&state, &node, ids, &error.message)).await),
            }
        }
        if !request.options.follow {
            while let Some(answer) = answers.join_next().await {
                if let Ok(NodeOutcome { node, tasks, is_whole: false, .. }) = answer {
                    drop(sender.send(missing(&state, &node, tasks, "the node is not responding")).await);
                }
            }
            return;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sender.closed() => return,
            () = stopped.cancelled() => return,
            Some(Ok(answer)) = answers.join_next() => {
                let mut may_go_on = !answer.is_whole;
                for (task, was) in answer.tasks {
                    may_go_on |= state.task(&task).is_some_and(|task| !task.status.state.is_terminal());
                    if !(answer.is_whole && was.is_terminal()) {
                        asked.remove(&task);
                    }
                    if let Some(mark) = answer.marks.0.get(&task) {
                        request.marks.0.insert(task, *mark);
                    }
                }
                if may_go_on {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
        if !manager.store.leads() {
            return;
        }
        tokio::time::sleep(manager.timing.debounce).await;
    }
}

/// The part of a container's log that belongs to one of its tasks, by the clock of its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Period {
    since: Option<Timestamp>,
    until: Option<Timestamp>,
}

impl Period {
    fn limit(self, options: &LogOptions) -> LogOptions {
        LogOptions {
            since: options.since.max(self.since),
            until: options.until.into_iter().chain(self.until).min(),
            follow: options.follow && self.until.is_none(),
            ..options.clone()
        }
    }
}

/// Divides the logs of the containers of `open` among the tasks that have run in them. The output of a task
/// that has been deleted goes to its successor.
fn periods(state: &State, open: &[Task]) -> BTreeMap<TaskId, Period> {
    let services: BTreeSet<&ServiceId> =
        open.iter().filter(|task| task.spec.lifecycle.is_compose()).map(|task| &task.service_id).collect();
    let all = services.into_iter().flat_map(|id| state.tasks_of_service(id));
    let mut tasks: Vec<_> = all.filter(|task| task.container_id().is_some()).collect();
    tasks.sort_by_key(|task| (task.container_id(), task.created_at));
    let mut periods = BTreeMap::<TaskId, Period>::new();
    for pair in tasks.windows(2).filter(|pair| pair[0].container_id() == pair[1].container_id()) {
        let end = pair[0].status.timestamp.filter(|_| pair[0].status.state.is_terminal());
        let end = end.map(|time| time.timestamp());
        periods.entry(pair[0].id.clone()).or_default().until = end;
        periods.entry(pair[1].id.clone()).or_default().since = end;
    }
    periods
}

/// Builds a log entry with an error message for each task whose logs are unavailable, so that users do not
/// assume that the task produced no output.
fn missing(state: &State, node: &NodeId, tasks: Vec<(TaskId, TaskState)>, reason: &str) -> Vec<LogMessage> {
    let name = state.node(node).map_or(node.as_str(), |node| &node.description.hostname);
    let note = |(task_id, _)| LogMessage {
        node_id: node.clone(),
        service_id: state.task(&task_id).map(|task| task.service_id.clone()).unwrap_or_default(),
        task_id,
        time: Timestamp::now(),
        source: LogSource::Stderr,
        data: format!("gantry: failed to read the log on {name}: {reason}\n").into(),
    };
    tasks.into_iter().map(note).collect()
}

/// Result of streaming logs from one node.
struct NodeOutcome {
    node: NodeId,
    /// The requested tasks and their states at the time of the request.
    tasks: Vec<(TaskId, TaskState)>,
    marks: LogCursors,
    /// Whether the node's stream completed without interruption.
    is_whole: bool,
}

/// Forwards a node's logs to the client, skipping messages that were already delivered.
async fn pass_on(
    mut messages: mpsc::Receiver<Vec<LogMessage>>,
    node: NodeId,
    tasks: Vec<(TaskId, TaskState)>,
    mut marks: LogCursors,
    sender: mpsc::Sender<Vec<LogMessage>>,
) -> NodeOutcome {
    let mut known = marks.clone();
    let mut is_whole = false;
    loop {
        let group = tokio::select! {
            group = messages.recv() => group,
            () = sender.closed() => None,
        };
        let Some(mut group) = group else { break };
        is_whole = group.is_empty();
        group.retain(|message| match known.0.get_mut(&message.task_id) {
            Some((time, left)) if *time == message.time && *left > 0 => {
                *left -= 1;
                false
            }
            _ => true,
        });
        group.iter().for_each(|message| marks.record(message));
        if !group.is_empty() && sender.send(group).await.is_err() {
            break;
        }
    }
    NodeOutcome { node, tasks, marks, is_whole }
}

/// Requests task logs from a node. When resuming, `since` is the timestamp of the last delivered message.
async fn ask_node(
    manager: &Manager,
    mut options: LogOptions,
    node: &NodeId,
    since: Option<Timestamp>,
    tasks: Vec<Task>,
) -> Result<mpsc::Receiver<Vec<LogMessage>>> {
    let session =
        manager.sessions.sender(node).ok_or_else(|| Error::unavailable("the node is not connected"))?;
    let name =
        crate::identity::random::<17>().map_err(|e| Error::from_cause("generate a subscription ID", &e))?;
    let subscription = TaskId::from_random(name).to_string();
    if since.is_some() {
        (options.since, options.tail) = (since, None);
    }
    let order = NodeLogRequest { subscription: subscription.clone(), tasks, options };
    let logs = serde_json::to_vec(&order).map_err(|e| Error::from_cause("encode the log request", &e))?;
    let (sender, messages) = mpsc::channel(1);
    manager.sessions.subscribe(subscription.clone(), node.clone(), sender);
    let message = SessionMessage { logs, ..SessionMessage::default() };
    let sent = tokio::time::timeout(Duration::from_secs(2), session.send(Box::new(message))).await;
    if !matches!(sent, Ok(Ok(()))) {
        manager.sessions.unsubscribe(&subscription);
        return Err(Error::unavailable("the node is not accepting messages"));
    }
    // Expire the subscription so that an unresponsive node cannot block the client.
    let sessions = std::sync::Arc::clone(&manager.sessions);
    gantry_task::spawn(async move {
        tokio::time::sleep(Duration::from_secs(10)).await;
        sessions.unsubscribe(&subscription);
    });
    Ok(messages)
}
