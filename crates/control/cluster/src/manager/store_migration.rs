//! Moves the cluster state to another store.
//!
//! 1. Every manager checks that it can use the new store.
//! 2. The leader blocks writes and copies the state.
//! 3. Every manager prepares its local files, reads the state back and compares it with the leader's.
//! 4. A final batch in the *old* store records the new generation. This is the commit point: afterward the
//!    old store has no leader, and each manager restarts with the new one ([`crate::node`]).

use super::Manager;
use crate::backend::key::StoreKey;
use crate::backend::{Members, ProposeError, Seed, blocking, digest};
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

/// Timeout for one manager to complete a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// A store move step that the leader sends to each manager.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Check that this store can be used.
    Check(Description),
    /// Prepare the new store locally.
    Prepare {
        /// The new store.
        store: Description,
        /// Index of the last batch in the old store.
        after: u64,
        /// Initial members of the new store.
        members: Members,
        /// Digest of the new store's initial state, as computed by the leader.
        digest: String,
    },
}

/// Wraps the error from a failed store move and marks the error as not retryable. If another manager
/// forwarded the move request, that manager then does not resend the request.
fn not_moved(error: Error) -> Error {
    Error::precondition(format!("the state was not moved and remains in the current store: {error}"))
}

impl Manager {
    /// Moves the cluster state to another store. Call this method only on the leader. Dropping the returned
    /// future does not cancel the move.
    pub async fn move_store(&self, to: StoreSpec, dry_run: bool) -> Result<()> {
        let store = Description::asked(&to, StoreKey::from_state(&self.store.read())?)?;
        if store.etcd.is_none() && self.store.embedded().is_some() {
            return Err(Error::precondition("the state is already in the embedded store"));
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

    /// Marks this store as replaced by `generation`, which another manager created. Commits the same final
    /// batch as a store move does.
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
                    tracing::info!(
                        to = store.url(),
                        generation = store.generation,
                        "moved the state to a new store"
                    );
                    return Ok(());
                }
                Err(ProposeError::Refused(_)) => Error::precondition("leadership changed during the move"),
                // The batch may still commit, so keep the new store.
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
            let answer = answer.unwrap_or_else(|_| Err(Error::unavailable("timed out")));
            answer.map_err(|error| Error::precondition(format!("manager {}: {error}", self.name_of(&other))))
        };
        try_join_all(self.store.members().into_iter().map(ask)).await.map(drop)
    }

    async fn ask(&self, other: &RemoteManager, step: &Step) -> Result<()> {
        if other.node_id == *self.store.id() {
            return self.take_step(step.clone()).await;
        }
        let data = serde_json::to_vec(step).map_err(|e| Error::from_cause("encode the request", &e))?;
        let Err(status) = self.control_of(other)?.prepare(Payload { data }).await else { return Ok(()) };
        let (error, _) = error_of(&status);
        if !is_transport(&status) {
            return Err(error);
        }
        Err(Error::unavailable(format!(
            "{error}. Moving the store requires all managers to be reachable. If a manager is permanently \
             lost, demote that manager first"
        )))
    }

    /// Performs one step of a store move on this manager.
    pub async fn take_step(&self, step: Step) -> Result<()> {
        let (store, after, members, expected) = match step {
            Step::Check(store) => return store.check().await,
            Step::Prepare { store, after, members, digest } => (store, after, members, digest),
        };
        self.store.wait_applied(after, STEP_TIMEOUT).await?;
        let state = self.store.read();
        if state.index() != after {
            return Err(Error::precondition("leadership changed during the move"));
        }
        let seed = Seed::new(&state, members, store.generation);
        let own = seed.state.clone();
        if blocking(move || digest(&own)).await? != expected {
            return Err(Error::precondition(
                "the manager's state differs from the leader's state. Check that the manager and the \
                 leader run the same Gantry release",
            ));
        }
        self.store_dir.prepare(&store, &seed).await
    }
}

async fn commit(frozen: FreezeGuard<'_>, generation: u64) -> Result<u64, ProposeError> {
    let mut record = ClusterRecord::clone(frozen.state.cluster().ok_or(ProposeError::NoLeader)?);
    record.moved_to = generation;
    frozen.end_with(vec![Change::replace(Object::Cluster(Box::new(record)))]).await
}

fn not_known() -> Error {
    Error::internal(
        "the leader was interrupted during the move, so the move may or may not have finished. The state \
         is intact in either the old store or the new store",
    )
}
