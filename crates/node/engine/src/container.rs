//! One container in memory: its record, its present run, and the state that others wait for.
//!
//! Every change to what a container does (start, recording a stop, exit, removal) holds `operation`. Nobody
//! holds it while waiting for a process to end. The record's own lock is held only for reading or changing
//! fields.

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

/// The part of a container's state that others can wait for.
#[derive(Debug, Clone, Default)]
pub(crate) struct LifecycleState {
    /// Number of ended runs.
    pub exits: u64,
    /// Its process exists.
    pub running: bool,
    /// It is waiting to be started again.
    pub restarting: bool,
    /// It was removed.
    pub removed: bool,
    /// How the last run ended.
    pub exit: Exit,
}

/// The state of automatic restarts.
#[derive(Debug, Default)]
pub(crate) struct RestartState {
    /// Cancels the pending start.
    pub pending: Option<CancellationToken>,
    /// The last pause, from which the next one follows.
    pub last_backoff: Option<Duration>,
}

/// One container.
pub(crate) struct Container {
    pub id: ContainerId,
    /// Held during a change of the container, so that there is one at a time.
    pub operation: tokio::sync::Mutex<()>,
    record: Mutex<Record>,
    run: Mutex<Option<Run>>,
    pub life: watch::Sender<LifecycleState>,
    /// Clients that attached before the start.
    pub pending: Mutex<Vec<Client>>,
    pub restart: Mutex<RestartState>,
    pub execs: Mutex<BTreeSet<ExecId>>,
    /// Set while the user restarts the container, so that its end does not remove it.
    pub keep: watch::Sender<bool>,
}

impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Container").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Container {
    /// A container that does not run, from its record.
    pub fn new(record: Record) -> Self {
        let exit = Exit { code: record.state.exit_code, error: None };
        Self {
            id: record.id.clone(),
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

    /// The record, for reading or changing some fields at once.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    /// The present run.
    pub fn run(&self) -> Option<Run> {
        self.run.lock().clone()
    }

    /// Sets or clears the present run.
    pub fn set_run(&self, run: Option<Run>) {
        let old = std::mem::replace(&mut *self.run.lock(), run);
        if let Some(old) = old {
            old.over.cancel();
        }
    }

    /// Its status.
    pub fn status(&self) -> ContainerStatus {
        self.record().state.status
    }

    /// Its name.
    pub fn name(&self) -> String {
        self.record().name.clone()
    }

    /// Moves the state machine, or returns why this is refused.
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

    /// Cancels a pending restart. Returns whether there was one.
    pub fn cancel_restart(&self) -> bool {
        let pending = self.restart.lock().pending.take();
        pending.map(|token| token.cancel()).is_some()
    }

    /// Disconnects clients that wait for a start which will not come.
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
        // An error means that the engine is closing. Then the last known exit is the best answer.
        let _ = life.wait_for(over).await;
        life.borrow().exit.clone()
    }
}
