//! Streams task logs to the leader on request. Also removes the logs of job runs that were pruned from the
//! job history.

use super::Agent;
use crate::error::{Error, Result};
use crate::executor::LogMessage;
use crate::manager::logs::NodeLogRequest;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{LogPart, Payload};
use futures_util::StreamExt;
use futures_util::stream::{SelectAll, Stream};
use gantry_model::job::RunId;
use gantry_model::task::Task;
use std::pin::Pin;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Maximum number of messages per `LogPart`.
const BATCH_SIZE: usize = 64;
/// Number of batches buffered for a slow reader.
const BACKLOG: usize = 8;
/// Minimum interval between log cleanup sweeps. The actual interval is the larger of this minimum and
/// `SWEEP_IDLE_FACTOR` times the duration of the previous sweep.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const SWEEP_IDLE_FACTOR: u32 = 200;
/// Maximum number of run IDs per `PastRuns` RPC.
const MAX_RUNS_PER_CALL: usize = 10_000;

type Messages = Pin<Box<dyn Stream<Item = LogMessage> + Send>>;

/// Streams the requested logs to the leader until they end or the client disconnects.
pub async fn publish(agent: Agent, channel: Channel, order: NodeLogRequest) {
    let (sender, parts) = mpsc::channel(BACKLOG);
    // The first part identifies the subscription.
    let hello = LogPart { subscription: order.subscription.clone(), messages: b"[]".to_vec() };
    if sender.send(hello).await.is_err() {
        return;
    }
    let reader = async {
        let mut all: SelectAll<Messages> = SelectAll::new();
        for task in &order.tasks {
            all.push(read(&agent, task, &order).await);
        }
        let mut groups = all.ready_chunks(BATCH_SIZE);
        while let Some(group) = groups.next().await {
            let Ok(messages) = serde_json::to_vec(&group) else { break };
            let part = LogPart { subscription: order.subscription.clone(), messages };
            if sender.send(part).await.is_err() {
                break;
            }
        }
        drop(sender);
    };
    let mut client = DispatcherClient::new(channel);
    let sent = client.publish_logs(ReceiverStream::new(parts));
    tokio::pin!(sent);
    tokio::select! {
        // The leader responds early if its client disconnects.
        _ = &mut sent => {}
        () = reader => drop(sent.await),
        () = agent.shared.stop.cancelled() => {}
    }
}

async fn read(agent: &Agent, task: &Task, order: &NodeLogRequest) -> Messages {
    let head = (agent.shared.config.node_id.clone(), task.service_id.clone(), task.id.clone());
    let stream = match agent.shared.config.executor.logs(task, &order.options).await {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(task = %task.id, %error, "failed to open task logs");
            return Box::pin(futures_util::stream::empty());
        }
    };
    Box::pin(stream.filter_map(move |chunk| {
        let (node_id, service_id, task_id) = head.clone();
        let message = match chunk {
            Ok(chunk) => Some(LogMessage {
                node_id,
                service_id,
                task_id,
                time: chunk.time,
                source: chunk.source,
                data: chunk.data,
            }),
            Err(error) => {
                tracing::warn!(task = %task_id, %error, "failed to read task logs");
                None
            }
        };
        std::future::ready(message)
    }))
}

/// Periodically removes the logs of job runs that are no longer in the job history. Only managers store the
/// history, so each sweep asks the leader which runs were pruned. Runs until the agent stops.
pub async fn sweep(agent: Agent) {
    let executor = &agent.shared.config.executor;
    let sweeps = async {
        let mut pause = MIN_SWEEP_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let begun = Instant::now();
            let logged = executor.logged_runs().await;
            pause = MIN_SWEEP_INTERVAL.max(begun.elapsed() * SWEEP_IDLE_FACTOR);
            for runs in logged.chunks(MAX_RUNS_PER_CALL) {
                match past(&agent, runs).await {
                    Ok(runs) => executor.forget_runs(runs).await,
                    Err(error) => {
                        tracing::debug!(%error, "failed to check whether job runs have been pruned, so this node keeps the logs of those runs for now")
                    }
                }
            }
        }
    };
    agent.shared.stop.run_until_cancelled(sweeps).await;
}

async fn past(agent: &Agent, runs: &[RunId]) -> Result<Vec<RunId>> {
    let data =
        serde_json::to_vec(runs).map_err(|e| Error::from_cause("encode the query for pruned runs", &e))?;
    let asked = agent.calls().call(|channel| {
        let data = data.clone();
        async move { DispatcherClient::new(channel).past_runs(Payload { data }).await }
    });
    let reply = tokio::time::timeout(MIN_SWEEP_INTERVAL, asked).await.map_err(|_| Error::no_leader())??;
    crate::json::from_slice(&reply.get_ref().data)
        .map_err(|e| Error::from_cause("decode the leader's response", &e))
}
