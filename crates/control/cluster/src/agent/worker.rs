//! The worker reconciles the node's tasks with its assignment.

use super::cluster_volumes::ClusterVolumes;
use super::runner::{Runner, RunnerContext, SettledIndex, StoppingWriters};
use super::{Agent, AgentConfig, ReceivedAssignment, disk};
use crate::executor::{HttpIngressUpdate, MoveClient, TaskContext};
use gantry_model::id::{ConfigId, SecretId, TaskId};
use gantry_model::overlay::OverlayState;
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_model::task::{Goal, Task, TaskState, TaskStatus};
use gantry_model::team::Transfer;
use gantry_model::volume_move::MoveAssignment;
use gantry_rbac::record::RecordType;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Delay before retrying volume moves that the executor failed to apply.
const MOVE_RETRY_DELAY: Duration = Duration::from_secs(5);

struct Worker {
    agent: Agent,
    hostname: String,
    runners: BTreeMap<TaskId, Runner>,
    /// Runners of tasks that are no longer assigned to this node. The worker keeps track of these runners
    /// because restoring a backup can assign the same task to this node again.
    removing: BTreeMap<TaskId, Runner>,
    writers: StoppingWriters,
    cluster_volumes: ClusterVolumes,
    move_client: MoveClient,
    /// Volume moves last applied by the executor. `None` initially and after an error.
    moves: Option<Vec<MoveAssignment>>,
    /// The transfers of applications that the executor has applied.
    transfers: Vec<Transfer>,
    /// The previous assignment.
    before: Option<Arc<ReceivedAssignment>>,
}

/// Applies each new assignment until the agent stops.
pub async fn run(agent: Agent) {
    let mut assignment = agent.shared.assignment.subscribe();
    let hostname = agent.shared.config.executor.describe().await.hostname;
    let mut worker = Worker {
        agent: agent.clone(),
        hostname,
        runners: BTreeMap::new(),
        removing: BTreeMap::new(),
        writers: StoppingWriters::default(),
        cluster_volumes: ClusterVolumes::new(agent.clone()),
        move_client: move_client(&agent.shared.config, agent.shared.stop.clone()),
        moves: None,
        transfers: Vec::new(),
        before: None,
    };
    let first = assignment.borrow_and_update().clone();
    let known: Vec<TaskId> = first.iter().flat_map(|received| received.assignment.task_ids()).collect();
    agent.shared.config.executor.retain(&known).await;
    let mut next = first;
    loop {
        if let Some(received) = next.take() {
            worker.follow(&received).await;
        }
        tokio::select! {
            changed = assignment.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(MOVE_RETRY_DELAY), if worker.moves.is_none() => {
                worker.follow_moves().await;
                continue;
            }
            () = agent.shared.stop.cancelled() => break,
        }
        next = assignment.borrow_and_update().clone();
    }
    // Only the runners stop; the containers keep running.
    for runner in worker.runners.values() {
        runner.abort();
    }
}

fn move_client(config: &AgentConfig, stop: CancellationToken) -> MoveClient {
    MoveClient::new(config.credentials.clone(), config.calls.clone(), stop)
}

/// Removes all of the cluster's tasks and networks from this node.
pub async fn clear(config: &AgentConfig) {
    config.executor.set_image_tracker(None);
    config.executor.retain(&[]).await;
    config.executor.forget_runs(config.executor.logged_runs().await).await;
    let client = move_client(config, CancellationToken::new());
    if let Err(error) = config.executor.follow_volume_moves(&[], &client).await {
        tracing::warn!(%error, "failed to cancel volume moves");
    }
    config.executor.abandon_volumes().await;
    config.executor.follow_archives(&[]);
    config.executor.learn_networks(&[]).await;
    config.executor.learn_http_ingress(HttpIngressUpdate::default()).await;
    let nothing = OverlayState {
        node_id: config.node_id.clone(),
        node_address: Ipv4Addr::UNSPECIFIED.into(),
        networks: Vec::new(),
        ingress: None,
    };
    config.executor.learn_overlay(nothing).await;
    if let Err(error) = config.executor.follow_overlay().await {
        tracing::warn!(%error, "failed to remove swarm networks from this node");
    }
}

impl Worker {
    /// Applies one assignment.
    async fn follow(&mut self, received: &Arc<ReceivedAssignment>) {
        let assignment = &received.assignment;
        // Persist the assignment first so that every running task can be recovered after a crash.
        if let Err(error) = disk::save(&self.agent).await {
            tracing::error!(%error, "failed to save the leader's assignment to disk. If this node restarts, the node will load an outdated assignment");
        }
        let before = self.before.as_ref().and_then(|before| before.assignment.overlay());
        if let Some(overlay) = assignment.overlay().filter(|overlay| before.as_ref() != Some(overlay)) {
            self.agent.shared.config.executor.learn_overlay(overlay.clone()).await;
            // Templates must give the same volume names here as on the managers.
            if let Some(own) =
                overlay.ingress.iter().flat_map(|it| &it.nodes).find(|it| it.id == overlay.node_id)
            {
                self.hostname.clone_from(&own.hostname);
            }
        }
        let networks = &assignment.networks;
        if self.before.as_ref().is_none_or(|before| before.assignment.networks != *networks) {
            self.agent.shared.config.executor.learn_networks(networks).await;
        }
        let http_ingress = HttpIngressUpdate::from_assignment(assignment);
        if self
            .before
            .as_ref()
            .is_none_or(|before| HttpIngressUpdate::from_assignment(&before.assignment) != http_ingress)
        {
            self.agent.shared.config.executor.learn_http_ingress(http_ingress).await;
        }
        self.agent.shared.config.executor.follow_archives(&assignment.archives);
        // An assignment from disk may lack a copy that has been assigned since.
        if received.index > 0 {
            self.agent.shared.config.executor.follow_standbys(&assignment.standbys, &self.move_client);
        }
        self.before = Some(Arc::clone(received));
        self.follow_transfers().await;
        self.follow_moves().await;
        self.cluster_volumes.follow(&assignment.csi_operations);
        let listed: BTreeSet<TaskId> = assignment.task_ids().collect();
        self.remove(&listed);
        // Process stopping tasks first so that starting tasks can wait for them.
        let is_stopping = |task: &&Shared<Task>| Goal::from_desired_state(task.desired_state) >= Goal::Stop;
        let (stopping, others): (Vec<_>, Vec<_>) = assignment.tasks.iter().partition(is_stopping);
        for task in stopping.into_iter().chain(others) {
            self.task(task, received);
        }
        self.agent.shared.followed.send_replace(received.index);
        self.agent.shared.applied.send_replace(listed);
    }

    /// Applies the latest assignment's transfers of applications. After an error, the next assignment repeats
    /// that.
    async fn follow_transfers(&mut self) {
        let entries = self.before.iter().flat_map(|it| it.assignment.shared.rbac.entries.iter());
        let transfers = Vec::from_iter(entries.filter_map(|it| Transfer::from_record(&it.record)).cloned());
        if transfers == self.transfers {
            return;
        }
        match self.agent.shared.config.executor.apply_transfers(&transfers).await {
            Ok(()) => self.transfers = transfers,
            Err(error) => {
                tracing::error!(%error, "failed to change the team of a transferred application's containers and volumes")
            }
        }
    }

    /// Passes the latest assignment's volume moves to the executor.
    ///
    /// An assignment loaded from disk is skipped because it may be stale. Acting on it could wrongly unfence
    /// a volume or delete a copy of its data.
    async fn follow_moves(&mut self) {
        let Some(received) = self.before.clone().filter(|received| received.index > 0) else { return };
        let moves = &received.assignment.volume_moves;
        if self.moves.as_ref() == Some(moves) {
            return;
        }
        let followed = self.agent.shared.config.executor.follow_volume_moves(moves, &self.move_client).await;
        if let Err(error) = &followed {
            tracing::warn!(%error, "failed to apply volume moves; retrying");
        }
        self.moves = followed.is_ok().then(|| moves.clone());
        if !moves.is_empty() {
            // Services may be waiting for the inventory. On failure, the next periodic report serves as a
            // retry.
            let agent = self.agent.clone();
            let report =
                async move { drop(agent.shared.stop.run_until_cancelled(agent.report_volumes()).await) };
            self.agent.shared.tasks.spawn(gantry_task::boxed(report));
        }
    }

    fn remove(&mut self, listed: &BTreeSet<TaskId>) {
        self.removing.retain(|_, runner| !runner.is_finished());
        let gone: Vec<TaskId> = self.runners.keys().filter(|task| !listed.contains(*task)).cloned().collect();
        for task in gone {
            if let Some(runner) = self.runners.remove(&task) {
                runner.want(Goal::Gone, 0);
                self.removing.insert(task, runner);
            }
        }
        self.agent.shared.reports.retain(listed);
    }

    fn task(&mut self, task: &Shared<Task>, received: &ReceivedAssignment) {
        let goal = Goal::from_desired_state(task.desired_state);
        // The store has a terminal status but the agent has none, so its state file was lost. The container
        // may still exist.
        if task.status.state.is_terminal() && self.agent.shared.reports.get(&task.id).is_none() {
            self.agent.shared.reports.put(&task.id, task.status.clone());
        }
        if task.spec.network_attachment_spec.is_some() {
            return self.attachment(task, goal);
        }
        if let Some(runner) = self.runners.get(&task.id) {
            return runner.want(goal, received.index);
        }
        let container = task.spec.container_spec.as_ref();
        let uses_secret =
            |id: &SecretId| container.is_some_and(|c| c.secrets.iter().any(|used| used.secret_id == *id));
        let uses_config =
            |id: &ConfigId| container.is_some_and(|c| c.configs.iter().any(|used| used.config_id == *id));
        let assignment = &received.assignment;
        let secrets = assignment.secrets.iter().filter(|secret| uses_secret(&secret.id));
        let configs = assignment.configs.iter().filter(|config| uses_config(&config.id));
        let context = TaskContext {
            task: task.clone(),
            node_id: self.agent.shared.config.node_id.clone(),
            hostname: self.hostname.clone(),
            secrets: secrets.map(|secret| Secret::clone(secret)).collect(),
            configs: configs.map(|config| Config::clone(config)).collect(),
        };
        let controller = self.agent.shared.config.executor.controller(context);
        let reports = self.agent.shared.reports.clone();
        let everywhere = SettledIndex(self.agent.shared.settled.subscribe());
        let (lease, writers) = (self.agent.shared.lease.clone(), self.writers.clone());
        let volumes = (!task.cluster_volumes.is_empty()).then(|| self.cluster_volumes.clone());
        let shared = RunnerContext { reports, everywhere, lease, writers, volumes };
        let runner = Runner::start(task.clone(), controller, shared, goal, self.removing.remove(&task.id));
        self.runners.insert(task.id.clone(), runner);
    }

    /// Reports the status of an attachment task, which connects a standalone container to a cluster network.
    /// If the task has been asked to stop, reports "detached". Until then, reports "attached".
    fn attachment(&self, task: &Task, goal: Goal) {
        let (state, message) = if goal >= Goal::Stop {
            (TaskState::Shutdown, "detached")
        } else {
            (TaskState::Running, "attached")
        };
        let timestamp = Some(jiff::Timestamp::now().into());
        let known = self.agent.shared.reports.get(&task.id).is_some_and(|status| status.state >= state);
        if !known {
            let status = TaskStatus { timestamp, state, message: message.into(), ..TaskStatus::default() };
            self.agent.shared.reports.put(&task.id, status);
        }
    }
}
