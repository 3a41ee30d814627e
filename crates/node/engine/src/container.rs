//! The in-memory state of a container, which consists of its record, its current run and its observable
//! lifecycle state.
//!
//! Every lifecycle transition (start, stop, exit, removal) holds the `operation` lock. A transition never
//! holds that lock while waiting for a process to exit. The record lock is held only long enough to read or
//! write fields.

pub(crate) mod state;

use crate::error::{Error, Result};
use crate::monitor::Client;
use crate::record::Record;
use crate::request::{Exit, WaitCondition};
use crate::run::Run;
use gantry_model::container::ContainerStatus;
use gantry_model::id::{ContainerId, ExecId};
use parking_lot::{Mutex, MutexGuard};
use state::Step;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The part of a container's state that wait operations watch for changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct LifecycleState {
    /// Number of times the container has exited.
    pub exits: u64,
    /// Whether the container's process exists.
    pub running: bool,
    /// Whether a restart is pending.
    pub restarting: bool,
    /// Whether the container has been removed.
    pub removed: bool,
    /// Exit status of the last run.
    pub exit: Exit,
}

/// The state of automatic restarts.
#[derive(Debug, Default)]
pub(crate) struct RestartState {
    /// Cancels the pending start.
    pub pending: Option<CancellationToken>,
    /// Previous backoff delay, used to compute the next one.
    pub last_backoff: Option<Duration>,
}

/// A container's in-memory state.
pub(crate) struct Container {
    pub id: ContainerId,
    pub is_in_pod: bool,
    /// Serializes lifecycle operations on the container.
    pub operation: tokio::sync::Mutex<()>,
    record: Mutex<Record>,
    run: Mutex<Option<Run>>,
    pub life: watch::Sender<LifecycleState>,
    /// Clients that attached before the container started.
    pub pending: Mutex<Vec<Client>>,
    pub restart: Mutex<RestartState>,
    pub execs: Mutex<BTreeSet<ExecId>>,
    /// Set during a user-requested restart to suppress auto-removal.
    pub keep: watch::Sender<bool>,
}

impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Container").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Container {
    /// Creates the in-memory state from a record, with no current run.
    pub fn new(record: Record) -> Self {
        let exit = Exit { code: record.state.exit_code, error: None };
        Self {
            id: record.id.clone(),
            is_in_pod: record.pod.is_some(),
            operation: tokio::sync::Mutex::new(()),
            record: Mutex::new(record),
            run: Mutex::new(None),
            life: watch::Sender::new(LifecycleState { exit, ..LifecycleState::default() }),
            pending: Mutex::default(),
            restart: Mutex::default(),
            execs: Mutex::default(),
            keep: watch::Sender::new(false),
        }
    }

    /// Locks and returns the record.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    /// Returns a handle to the container's process, or `None` if the container is not running.
    pub fn run(&self) -> Option<Run> {
        self.run.lock().clone()
    }

    /// Replaces the handle to the container's process and cancels the background tasks tied to the previous
    /// process.
    pub fn set_run(&self, run: Option<Run>) {
        let old = std::mem::replace(&mut *self.run.lock(), run);
        if let Some(old) = old {
            old.over.cancel();
        }
    }

    /// Returns the container's status.
    pub fn status(&self) -> ContainerStatus {
        self.record().state.status
    }

    /// Returns the container's name.
    pub fn name(&self) -> String {
        self.record().name.clone()
    }

    /// Applies a state transition. Fails if the current state does not allow it.
    pub fn step(&self, step: Step, operation: &'static str) -> Result<()> {
        let mut record = self.record();
        match state::next(record.state.status, step) {
            Some(status) => {
                record.state.status = status;
                Ok(())
            }
            None => Err(Error::Refused {
                operation,
                container: record.id.short().to_owned(),
                reason: format!("it is {}", record.state.status.as_str()),
            }),
        }
    }

    /// Cancels a pending restart. Returns `false` if no restart was pending.
    pub fn cancel_restart(&self) -> bool {
        let pending = self.restart.lock().pending.take();
        pending.map(|token| token.cancel()).is_some()
    }

    /// Disconnects clients that are waiting for the container to start.
    pub fn drop_pending(&self) {
        self.pending.lock().clear();
    }

    /// Waits until the condition is met. `seen` is the state when the wait was registered.
    pub async fn wait(
        mut life: watch::Receiver<LifecycleState>,
        seen: &LifecycleState,
        condition: WaitCondition,
    ) -> Exit {
        let over = |now: &LifecycleState| match condition {
            WaitCondition::NotRunning => {
                now.removed || now.exits > seen.exits || !(now.running || now.restarting)
            }
            WaitCondition::NextExit => now.removed || now.exits > seen.exits,
            WaitCondition::Removed => now.removed,
        };
        // An error means that the engine is closing, so return the last known exit status.
        let _ = life.wait_for(over).await;
        life.borrow().exit.clone()
    }
}
