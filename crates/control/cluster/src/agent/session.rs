//! The agent's session with the leader: an assignment stream, heartbeats and status reports. The agent
//! reconnects indefinitely when the session breaks.

use super::heartbeat::HeartbeatSender;
use super::{Agent, ConnectionState, NodeAddresses, ReceivedAssignment, lease, logs, tunnel};
use crate::assignment::Receiver;
use crate::config::RemoteManager;
use crate::error::{Error, ErrorKind, Result};
use crate::executor::next_waiting;
use crate::manager::logs::NodeLogRequest;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{HeartbeatRequest, SessionMessage, SessionRequest, StatusRequest};
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use crate::rpc::status::error_of;
use gantry_model::backoff::Backoff;
use gantry_model::id::NodeId;
use gantry_model::node::NodeRole;
use gantry_model::task::TaskState;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::Streaming;
use tonic::transport::Channel;

/// Minimum and maximum reconnect backoff. The values are low because a node must catch up within two seconds
/// after a network partition heals.
const BACKOFF: Backoff = Backoff::from_millis(100, 500);
/// How often the agent checks which other nodes are unresponsive. If the set of unresponsive nodes has
/// changed, the agent sends a heartbeat immediately.
const SILENT_NODES_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval for checking whether the node description has changed.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for opening a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent may be disconnected before it logs a warning.
const DISCONNECTED_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Keeps a session open until the agent stops.
pub async fn run(agent: Agent) {
    let stop = agent.shared.stop.clone();
    let mut pause = BACKOFF.initial;
    let mut last = Instant::now();
    let mut complained = false;
    loop {
        let begun = Instant::now();
        let ended = tokio::select! {
            ended = session(&agent) => ended,
            () = stop.cancelled() => return,
        };
        let (reason, denied) = match ended {
            Ok(()) => ("the leader closed the session".to_owned(), false),
            Err(error) => (error.message, error.kind == ErrorKind::PermissionDenied),
        };
        if *agent.shared.link.borrow() == ConnectionState::Up {
            (last, complained) = (Instant::now(), false);
        }
        // Leader changes are routine, so only warn about a prolonged disconnection.
        if last.elapsed() > DISCONNECTED_WARNING_DELAY && !std::mem::replace(&mut complained, true) {
            tracing::warn!(
                reason,
                "cannot reach the swarm leader. Until the leader is reachable, this node keeps its current \
                 tasks, DNS names and networks"
            );
        } else {
            tracing::debug!(reason, "no session with the leader");
        }
        agent.shared.link.send_modify(|link| {
            if denied {
                *link = ConnectionState::Refused(reason);
            } else if *link != ConnectionState::Never {
                *link = ConnectionState::Down(reason);
            }
        });
        pause = if begun.elapsed() > BACKOFF.max { BACKOFF.initial } else { BACKOFF.after(pause) };
        tokio::select! {
            () = tokio::time::sleep(jittered(pause)) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Returns a random duration between 50% and 100% of `pause`, so that thousands of agents do not reconnect
/// simultaneously.
fn jittered(pause: Duration) -> Duration {
    let draw = crate::identity::random::<1>().map_or(0, |bytes| u32::from(bytes[0]));
    pause / 2 + pause * draw / 512
}

/// Builds the request that opens a session, from the node's current description and addresses.
async fn describe(agent: &Agent) -> Result<SessionRequest> {
    let config = &agent.shared.config;
    let mut description = config.executor.describe().await;
    let addresses = agent.shared.addresses.borrow().clone();
    description.engine.feature_version = gantry_model::swarm::FEATURE_VERSION;
    description.engine.stream_addr = addresses.stream;
    description.engine.listeners.extend(addresses.listen);
    description.tls_info = config.credentials.current().info.clone();
    let description =
        serde_json::to_vec(&description).map_err(|e| Error::from_cause("describe the node", &e))?;
    let (addr, data_path_addr) = (addresses.advertised, addresses.data_path);
    Ok(SessionRequest { description, addr, data_path_addr })
}

async fn session(agent: &Agent) -> Result<()> {
    let config = &agent.shared.config;
    let updates = agent.shared.addresses.subscribe();
    let request = describe(agent).await?;
    let opened = config.calls.call(|channel| {
        let request = request.clone();
        async move {
            let mut client =
                DispatcherClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
            client.session(request).await.map(|stream| (channel, stream.into_inner()))
        }
    });
    let (channel, mut stream) = tokio::time::timeout(OPEN_TIMEOUT, opened)
        .await
        .map_err(|_| Error::unavailable("timed out waiting for a manager"))??;
    let mut receiver = Receiver::default();
    let first = loop {
        let message = tokio::time::timeout(OPEN_TIMEOUT, stream.message())
            .await
            .map_err(|_| Error::unavailable("timed out waiting for an assignment from the leader"))?
            .map_err(|s| error_of(&s).0)?
            .ok_or_else(|| Error::unavailable("the leader closed the session"))?;
        if !message.is_continued {
            break message;
        }
        receive(agent, &mut receiver, &message)?;
    };
    let (session, opened_at) = (first.session_id.clone(), first.index);
    let (period, periods) = watch::channel(Duration::from_millis(first.heartbeat_millis.max(50)));
    take(agent, &channel, &mut receiver, first, &period)?;
    agent.shared.link.send_replace(ConnectionState::Up);
    agent.shared.reports.resend();
    // The session ends as soon as any of these futures completes.
    tokio::select! {
        ended = listen(agent, &channel, &mut stream, receiver, &period) => ended,
        ended = beat(agent, channel.clone(), session.clone(), opened_at, periods) => ended,
        ended = report(agent, channel.clone(), session) => ended,
        ended = super::volumes::report_changes(agent) => ended,
        () = changed(agent, &request, updates) => Err(Error::unavailable("the node description changed; reconnecting")),
    }
}

/// Waits until the node description changes, for example because a device was added.
async fn changed(agent: &Agent, described: &SessionRequest, mut updates: watch::Receiver<NodeAddresses>) {
    while describe(agent).await.as_ref().ok() == Some(described) {
        drop(tokio::time::timeout(DESCRIBE_INTERVAL, updates.changed()).await);
    }
}

async fn listen(
    agent: &Agent,
    channel: &Channel,
    stream: &mut Streaming<SessionMessage>,
    mut receiver: Receiver,
    period: &watch::Sender<Duration>,
) -> Result<()> {
    while let Some(message) = stream.message().await.map_err(|s| error_of(&s).0)? {
        take(agent, channel, &mut receiver, message, period)?;
    }
    Ok(())
}

fn take(
    agent: &Agent,
    channel: &Channel,
    receiver: &mut Receiver,
    mut message: SessionMessage,
    period: &watch::Sender<Duration>,
) -> Result<()> {
    if message.heartbeat_millis > 0 {
        let told = Duration::from_millis(message.heartbeat_millis.max(50));
        period.send_if_modified(|period| std::mem::replace(period, told) != told);
    }
    let managers: Vec<RemoteManager> = std::mem::take(&mut message.managers)
        .into_iter()
        .filter_map(|manager| {
            Some(RemoteManager { node_id: NodeId::parse(&manager.node_id).ok()?, addr: manager.addr })
        })
        .collect();
    agent.calls().learn(managers);
    if let Ok(role) = message.role.parse::<NodeRole>() {
        agent.shared.role.send_replace(Some(role));
    }
    if let Ok(wanted) = crate::json::from_slice(&message.tls_info) {
        agent.shared.wanted_tls.send_replace(Some(wanted));
    }
    receive(agent, receiver, &message)?;
    if message.has_image_request {
        agent.shared.image_request.notify_one();
    }
    if message.settled > 0 {
        agent.shared.settled.send_replace(message.settled);
    }
    if let Some(invitation) = message.invitation {
        agent.shared.tasks.spawn(gantry_task::boxed(tunnel::open(agent.clone(), invitation)));
    }
    if !message.logs.is_empty() {
        match crate::json::from_slice::<NodeLogRequest>(&message.logs) {
            Ok(order) => drop(agent.shared.tasks.spawn(gantry_task::boxed(logs::publish(
                agent.clone(),
                channel.clone(),
                order,
            )))),
            Err(error) => tracing::warn!(%error, "failed to decode the leader's log request"),
        }
    }
    Ok(())
}

/// Passes on the node's new assignment if `message` completes an update. After an error, the node keeps its
/// assignment until the next session has sent a whole one.
fn receive(agent: &Agent, receiver: &mut Receiver, message: &SessionMessage) -> Result<()> {
    let received = receiver.receive(message).map_err(|e| Error::from_cause("update the assignment", &e))?;
    if let Some(assignment) = received {
        agent
            .shared
            .assignment
            .send_replace(Some(Arc::new(ReceivedAssignment { assignment, index: message.index })));
    }
    Ok(())
}

async fn beat(
    agent: &Agent,
    channel: Channel,
    session: String,
    opened_at: u64,
    mut period: watch::Receiver<Duration>,
) -> Result<()> {
    let unanswered = || Error::unavailable("the leader is not responding to heartbeats");
    let opened = tokio::time::timeout(OPEN_TIMEOUT, HeartbeatSender::open(channel)).await;
    let mut heartbeat = opened.map_err(|_| unanswered())?.map_err(|s| error_of(&s).0)?;
    let mut last = Instant::now();
    let mut told = Vec::new();
    let mut networked = agent.shared.networked.subscribe();
    networked.mark_changed();
    let mut waiting = agent.shared.config.executor.waiting();
    loop {
        let now = tokio::select! {
            // Report the index immediately: the leader waits for it before letting tasks stop.
            changed = networked.changed() => match changed {
                Ok(()) => *period.borrow(),
                Err(_) => return Ok(()),
            },
            due = due(last, &mut period) => match due {
                Some(now) => now,
                None => return Ok(()),
            },
            () = silence_changes(agent, &told) => *period.borrow(),
            () = next_waiting(&mut waiting) => *period.borrow(),
            () = renewal(agent, last) => lease::MAX_RENEWAL_INTERVAL,
        };
        last = Instant::now();
        told = agent.shared.config.executor.silent_nodes();
        if let Some(leader) = agent.calls().leader().filter(|leader| told.contains(&leader.node_id)) {
            return Err(Error::unavailable(format!("manager {} is unresponsive", leader.addr)));
        }
        let report = agent.shared.config.executor.connectivity();
        let connectivity = serde_json::to_vec(&report)
            .map_err(|e| Error::from_cause("encode the node connectivity report", &e))?;
        let silent = told.iter().map(ToString::to_string).collect();
        let applied = *networked.borrow_and_update();
        let loads = serde_json::to_vec(&agent.shared.config.executor.loads().await)
            .map_err(|e| Error::from_cause("encode the request load report", &e))?;
        let clock = jiff::Timestamp::now().as_millisecond();
        let request =
            HeartbeatRequest { session_id: session.clone(), silent, applied, loads, clock, connectivity };
        // An assignment from before this session may contain singletons that have since been rescheduled.
        let wants_lease = has_singletons(agent) && *agent.shared.followed.borrow() >= opened_at;
        let now = if wants_lease { now.min(lease::MAX_RENEWAL_INTERVAL) } else { now };
        match tokio::time::timeout(now.max(Duration::from_secs(1)) * 2, heartbeat.beat(request)).await {
            Ok(Ok(reply)) if wants_lease => {
                let until = last + Duration::from_millis(reply.lease_millis);
                agent.shared.lease.extend(until, &*agent.shared.config.executor);
            }
            Ok(Ok(_)) => {}
            Ok(Err(status)) => return Err(error_of(&status).0),
            Err(_) => return Err(unanswered()),
        }
    }
}

fn has_singletons(agent: &Agent) -> bool {
    let assignment = agent.shared.assignment.borrow();
    assignment.iter().flat_map(|received| &received.assignment.tasks).any(|task| task.needs_lease())
}

/// Waits until the lease is due for renewal.
async fn renewal(agent: &Agent, last: Instant) {
    tokio::time::sleep_until((last + lease::MAX_RENEWAL_INTERVAL).into()).await;
    while !has_singletons(agent) {
        tokio::time::sleep(lease::MAX_RENEWAL_INTERVAL).await;
    }
}

/// Waits until the set of unresponsive nodes differs from the one last reported to the leader.
async fn silence_changes(agent: &Agent, told: &[NodeId]) {
    while agent.shared.config.executor.silent_nodes() == told {
        tokio::time::sleep(SILENT_NODES_POLL_INTERVAL).await;
    }
}

/// Waits until the next heartbeat is due, which is one heartbeat period after `last`. If the leader changes
/// the period during the wait, the new period applies. Returns the period, or `None` if the session has
/// ended.
async fn due(last: Instant, period: &mut watch::Receiver<Duration>) -> Option<Duration> {
    loop {
        let now = *period.borrow_and_update();
        tokio::select! {
            () = tokio::time::sleep_until((last + now).into()) => return Some(now),
            changed = period.changed() => changed.ok()?,
        }
    }
}

async fn report(agent: &Agent, channel: Channel, session: String) -> Result<()> {
    let mut client = DispatcherClient::new(channel).max_encoding_message_size(MAX_MESSAGE_BYTES);
    loop {
        // Cancellation can drop in-flight reports, which is safe because a new session resends all of them.
        let reports = agent.shared.reports.take().await;
        // Send the inventory first, or the managers would consider a new volume missing. `report_changes`
        // logs errors.
        if reports.iter().any(|(_, status)| status.state == TaskState::Ready && !status.volumes().is_empty())
        {
            drop(agent.report_volumes().await);
        }
        let updates = serde_json::to_vec(&reports).map_err(|e| Error::from_cause("report", &e))?;
        if let Err(status) =
            client.update_status(StatusRequest { session_id: session.clone(), updates }).await
        {
            agent.shared.reports.give_back(reports);
            return Err(error_of(&status).0);
        }
        agent.shared.reports.confirm(&reports);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A busy leader sends assignments more often than the agent sends heartbeats.
    #[tokio::test]
    async fn assignments_do_not_put_heartbeats_off() {
        let period = Duration::from_millis(50);
        let (sender, mut receiver) = watch::channel(period);
        let assignment = async {
            loop {
                sender.send_replace(period);
                tokio::time::sleep(period / 10).await;
            }
        };
        let beaten = tokio::time::timeout(period * 20, due(Instant::now(), &mut receiver));
        tokio::select! {
            beaten = beaten => assert_eq!(beaten, Ok(Some(period))),
            () = assignment => {}
        }
        drop(sender);
        assert_eq!(due(Instant::now() + period, &mut receiver).await, None, "the session is over");
    }
}
