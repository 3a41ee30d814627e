//! Carries out the operations on cluster volumes that the leader gives to this node.
//!
//! Each volume has its own loop and lock, so a driver gets one call at a time for a volume, and a call that
//! hangs delays no other volume.

use super::Agent;
use super::volumes::{in_time, payload};
use crate::error::{Error, Result};
use crate::proto::dispatcher_client::DispatcherClient;
use gantry_model::backoff::Backoff;
use gantry_model::cluster_volume::{CsiAction, CsiArguments, CsiOperation, CsiOutcome};
use gantry_model::task::Task;
use gantry_planner::cluster_volume::NotPermitted;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// How often to ask the leader again while an operation must wait.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// A call that takes longer is reported as a problem, although it may still succeed.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);
/// After this many failed mounts the task is rejected, so that its replacement can try another node.
const MOUNT_ATTEMPTS: u32 = 3;

/// The node's work on cluster volumes. Cheap to clone.
#[derive(Clone)]
pub struct ClusterVolumes {
    agent: Agent,
    locks: Arc<Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>>,
    /// The assigned operations by volume. Dropping a sender ends the volume's loop.
    queues: Arc<Mutex<BTreeMap<String, watch::Sender<Vec<CsiOperation>>>>>,
}

/// Why an attempt did not succeed.
enum Setback {
    /// The driver was not called, or has not answered yet.
    Waiting(String),
    Failed(String),
}

impl ClusterVolumes {
    pub fn new(agent: Agent) -> Self {
        Self { agent, locks: Arc::default(), queues: Arc::default() }
    }

    /// Works on `operations` in the background until a later call no longer lists them.
    pub fn follow(&self, operations: &[CsiOperation]) {
        let mut wanted = BTreeMap::<&String, Vec<CsiOperation>>::new();
        operations.iter().for_each(|it| wanted.entry(&it.volume).or_default().push(it.clone()));
        let mut queues = self.queues.lock();
        queues.retain(|volume, _| wanted.contains_key(volume));
        for (volume, operations) in wanted {
            if let Some(queue) = queues.get(volume) {
                queue.send_if_modified(|old| std::mem::replace(old, operations) != *old);
            } else {
                let (queue, receiver) = watch::channel(operations);
                queues.insert(volume.clone(), queue);
                self.spawn(self.clone().work(receiver));
            }
        }
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.agent.shared.stop.clone();
        self.agent.shared.tasks.spawn(gantry_task::boxed(async move {
            stop.run_until_cancelled(work).await;
        }));
    }

    async fn work(self, mut queue: watch::Receiver<Vec<CsiOperation>>) {
        let mut backoff = BACKOFF.initial;
        loop {
            let operations = queue.borrow_and_update().clone();
            let mut delay = BACKOFF.initial;
            for operation in &operations {
                if let Err(Setback::Failed(error)) = self.attempt(operation, |_| {}).await {
                    tracing::warn!(
                        volume = operation.volume,
                        error,
                        "failed to {} a cluster volume; retrying",
                        operation.action
                    );
                    delay = backoff;
                }
            }
            match tokio::time::timeout(delay, queue.changed()).await {
                Ok(Ok(())) => backoff = BACKOFF.initial,
                Ok(Err(_)) => return,
                Err(_) => backoff = BACKOFF.after(delay),
            }
        }
    }

    /// Mounts a task's volumes as soon as the leader allows it, and passes the reasons for delays to
    /// `explain`. It calls the driver even if the volume should be mounted already, because the node may have
    /// rebooted.
    pub async fn mount(&self, task: &Task, explain: impl Fn(String)) -> Result<()> {
        for claim in &task.cluster_volumes {
            let operation = CsiOperation {
                id: claim.id.clone(),
                volume: claim.name.clone(),
                action: CsiAction::Mount,
                node_id: self.agent.node_id().clone(),
                task_id: Some(task.id.clone()),
            };
            let (name, mut failures) = (&claim.name, 0);
            loop {
                // The attempt outlives a stopped task, so that the unmount cannot overtake it.
                let (sender, mut news) = tokio::sync::mpsc::unbounded_channel();
                let (volumes, operation) = (self.clone(), operation.clone());
                self.spawn(async move {
                    let overdue = |reason| drop(sender.send(Err(Setback::Waiting(reason))));
                    drop(sender.send(volumes.attempt(&operation, overdue).await));
                });
                let mut last = Err(Setback::Waiting(String::new()));
                while let Some(result) = news.recv().await {
                    if let Err(Setback::Waiting(reason) | Setback::Failed(reason)) = &result {
                        explain(format!("waiting for cluster volume {name}: {reason}"));
                    }
                    last = result;
                }
                match last {
                    Ok(()) => break,
                    Err(Setback::Waiting(_)) => tokio::time::sleep(POLL_INTERVAL).await,
                    Err(Setback::Failed(error)) => {
                        failures += 1;
                        if failures == MOUNT_ATTEMPTS {
                            return Err(Error::unavailable(format!(
                                "cannot mount cluster volume {name}: {error}"
                            )));
                        }
                        tokio::time::sleep(BACKOFF.initial * failures).await;
                    }
                }
            }
        }
        Ok(())
    }

    fn lock(&self, volume: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(volume.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Asks the leader for permission, calls the driver and reports the outcome.
    async fn attempt(&self, operation: &CsiOperation, on_overdue: impl Fn(String)) -> Result<(), Setback> {
        let _turn = self.lock(&operation.volume).lock_owned().await;
        let permission = self.begin(operation).await.map_err(|error| Setback::Waiting(error.message))?;
        let arguments = permission.map_err(|reason| Setback::Waiting(reason.to_string()))?;
        let driver = arguments.volume.driver.clone();
        let overdue = async {
            tokio::time::sleep(OVERDUE_AFTER).await;
            let reason = format!("CSI driver {driver} has not responded for over {OVERDUE_AFTER:?}");
            on_overdue(reason.clone());
            self.report(operation, &CsiOutcome::Failed(reason)).await;
            std::future::pending().await
        };
        let outcome = tokio::select! {
            result = self.agent.shared.config.executor.call_csi_driver(operation, arguments) => {
                result.unwrap_or_else(|error| CsiOutcome::Failed(error.to_string()))
            }
            never = overdue => never,
        };
        self.report(operation, &outcome).await;
        match outcome {
            CsiOutcome::Failed(error) => Err(Setback::Failed(error)),
            _ => Ok(()),
        }
    }

    async fn begin(&self, operation: &CsiOperation) -> Result<Result<CsiArguments, NotPermitted>> {
        let request = payload(operation)?;
        let reply = in_time(self.agent.calls().call(|channel| {
            let request = request.clone();
            async move { DispatcherClient::new(channel).begin_csi_operation(request).await }
        }))
        .await?;
        crate::json::from_slice(&reply.get_ref().data)
            .map_err(|error| Error::from_cause("decode the manager's response", &error))
    }

    /// Reports an outcome. If the report is lost, the operation stays due and is repeated.
    async fn report(&self, operation: &CsiOperation, outcome: &CsiOutcome) {
        let sent = async {
            let request = payload(&(operation, outcome))?;
            in_time(self.agent.calls().call(|channel| {
                let request = request.clone();
                async move { DispatcherClient::new(channel).report_csi_operation(request).await }
            }))
            .await
        };
        if let Err(error) = sent.await {
            tracing::debug!(volume = operation.volume, %error, "failed to report an operation on a cluster volume");
        }
    }
}
