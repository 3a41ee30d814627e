//! Moves the state to another store.
//!
//! 1. Every manager checks that it can use the new store.
//! 2. The leader holds back all writes, and copies the state.
//! 3. Every manager prepares its own part, and compares what it reads back with the leader's state.
//! 4. One last batch in the *old* store says where the state has gone. Before it, nothing counts. After it, the old store has
//!    no leader, and each manager starts again with the new one ([`crate::node`]).

use super::Manager;
use crate::backend::key::StoreKey;
use crate::backend::{MOVED_TO, Members, ProposeError, Seed, blocking, digest};
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::proto::Payload;
use crate::rpc::status::{error_of, is_transport};
use crate::store::FreezeGuard;
use crate::store::store_dir::Description;
use futures_util::future::try_join_all;
use gantry_model::store::StoreSpec;
use gantry_planner::{Change, ClusterRecord, Object};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long one manager may take for a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// What the leader asks of each manager.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Check that this store can be used.
    Check(Description),
    /// Prepare it.
    Prepare {
        /// The new store.
        store: Description,
        /// The index of the last batch in the old one.
        after: u64,
        /// The first members.
        members: Members,
        /// The digest of the leader's seed.
        digest: String,
    },
}

/// No failure is of a kind that makes the asking manager try again.
fn not_moved(error: Error) -> Error {
    Error::precondition(format!("the state was not moved, and stays where it is: {error}"))
}

impl Manager {
    /// Moves the state. This node leads. The move goes on if the caller is gone.
    pub async fn move_store(&self, to: StoreSpec, dry_run: bool) -> Result<()> {
        let store = Description::asked(&to, StoreKey::from_state(&self.store.read())?)?;
        if store.etcd.is_none() && self.store.embedded().is_some() {
            return Err(Error::precondition("the state is in the embedded store already"));
        }
        let manager = self.clone();
        let work = async move {
            let _membership = manager.membership().await;
            manager.ask_all(&Step::Check(store.clone())).await.map_err(not_moved)?;
            if dry_run { Ok(()) } else { manager.carry_over(store).await }
        };
        match self.tasks.spawn(gantry_task::boxed(self.stopped().run_until_cancelled_owned(work))).await {
            Ok(Some(outcome)) => outcome,
            _ => Err(not_known()),
        }
    }

    /// Takes only the last step, for a generation that another manager has made.
    pub async fn supersede(&self, generation: u64) -> Result<()> {
        commit(self.store.freeze().await?, generation).await?;
        Ok(())
    }

    async fn carry_over(&self, store: Description) -> Result<()> {
        let frozen =
            self.store.freeze().await.map_err(|error| not_moved(self.store.explain(error.into())))?;
        let members = self.store.members().into_iter().map(|member| (member.node_id, member.addr)).collect();
        let seed = Seed::next(&frozen.state, members, self.store.description().generation);
        let store = store.with(&seed);
        let failure = match self.prepare_all(&store, seed, frozen.state.index()).await {
            Ok(()) => match commit(frozen, store.generation).await {
                Ok(_) => {
                    tracing::info!(to = store.url(), generation = store.generation, "the state has moved");
                    return Ok(());
                }
                Err(ProposeError::Refused(_)) => Error::precondition("another manager has led meanwhile"),
                // The batch may still be committed, so the new store must stay.
                Err(_) => return Err(not_known()),
            },
            Err(error) => {
                drop(frozen);
                error
            }
        };
        store.remove_shared().await;
        Err(not_moved(failure))
    }

    async fn prepare_all(&self, store: &Description, seed: Seed, after: u64) -> Result<()> {
        store.create_shared(&seed).await?;
        let Seed { state, members } = seed;
        let digest = blocking(move || digest(&state)).await?;
        self.ask_all(&Step::Prepare { store: store.clone(), after, members, digest }).await
    }

    async fn ask_all(&self, step: &Step) -> Result<()> {
        let ask = |other: RemoteManager| async move {
            let answer = tokio::time::timeout(STEP_TIMEOUT, self.ask(&other, step)).await;
            let answer = answer.unwrap_or_else(|_| Err(Error::unavailable("no answer in time")));
            answer.map_err(|error| Error::precondition(format!("manager {}: {error}", self.name_of(&other))))
        };
        try_join_all(self.store.members().into_iter().map(ask)).await.map(drop)
    }

    async fn ask(&self, other: &RemoteManager, step: &Step) -> Result<()> {
        if other.node_id == *self.store.id() {
            return self.take_step(step.clone()).await;
        }
        let data = serde_json::to_vec(step).map_err(|e| Error::from_cause("write the request", &e))?;
        let Err(status) = self.control_of(other)?.prepare(Payload { data }).await else { return Ok(()) };
        let (error, _) = error_of(&status);
        if !is_transport(&status) {
            return Err(error);
        }
        Err(Error::unavailable(format!("{error}. All managers take part in a move; demote one that is gone")))
    }

    /// Does this manager's part of a move.
    pub async fn take_step(&self, step: Step) -> Result<()> {
        let (store, after, members, expected) = match step {
            Step::Check(store) => return store.check().await,
            Step::Prepare { store, after, members, digest } => (store, after, members, digest),
        };
        self.store.wait_applied(after, STEP_TIMEOUT).await?;
        let state = self.store.read();
        if state.index() != after {
            return Err(Error::precondition("another manager has led meanwhile"));
        }
        let seed = Seed::new(&state, members, store.generation);
        let own = seed.state.clone();
        if blocking(move || digest(&own)).await? != expected {
            return Err(Error::precondition(
                "its state differs from the leader's; do both run the same release?",
            ));
        }
        self.store_dir.prepare(&store, &seed).await
    }
}

async fn commit(frozen: FreezeGuard<'_>, generation: u64) -> Result<u64, ProposeError> {
    let mut record = ClusterRecord::clone(frozen.state.cluster().ok_or(ProposeError::NoLeader)?);
    record.secrets.other.insert(MOVED_TO.to_owned(), generation.to_string());
    frozen.end_with(vec![Change::replace(Object::Cluster(Box::new(record)))]).await
}

fn not_known() -> Error {
    Error::internal("the leader was interrupted. The state is whole in one of the stores")
}
