//! Backups and disaster recovery.
//!
//! A restore starts from a backup, whereas a repair starts from a surviving manager's state. Both create a
//! new store generation with this node as the only member. The other managers switch to the new generation
//! when they discover it.

mod repair;
mod restore;

use super::Cluster;
use super::lifecycle::wait_joined;
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking};
use crate::error::{Error, Result};
use crate::etcd::Tree;
use crate::manager::Manager;
use crate::node::{Node, Settings};
use crate::request::Request;
use crate::store::store_dir::Description;
use gantry_model::store::Recovery;
use gantry_model::time::Time;
use gantry_planner::State;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Backup file prefix. It is followed by the key fingerprint, a line feed and the sealed payload.
const MAGIC: &str = "gantry swarm backup ";
const SEAL_LABEL: &str = "the backup";
const REJOIN_HINT: &str = "that manager will discard its own state and rejoin the swarm. If that manager is permanently lost, demote the node and then remove the node.";

#[derive(Serialize, Deserialize)]
struct Backup {
    made_at: Timestamp,
    state: State,
}

impl Backup {
    /// Encodes and encrypts the backup. Blocks the calling thread.
    fn write(&self) -> Result<Vec<u8>> {
        let key = StoreKey::from_state(&self.state)?;
        Ok([format!("{MAGIC}{}\n", key.name()).into_bytes(), key.seal(SEAL_LABEL, self)?].concat())
    }

    /// Decrypts and decodes a backup. Blocks the calling thread.
    fn read(bytes: &[u8], key: &StoreKey) -> Result<Self> {
        let rest = bytes.strip_prefix(MAGIC.as_bytes());
        let parts = rest.and_then(|rest| rest.split_at_checked(key.name().len() + 1));
        let (name, sealed) = parts.ok_or_else(|| {
            Error::invalid("invalid backup: the file was not created by `gantry swarm backup`")
        })?;
        if name.trim_ascii_end() != key.name().as_bytes() {
            return Err(Error::invalid(
                "failed to read the backup: the store key belongs to a different swarm",
            ));
        }
        key.unseal(SEAL_LABEL, sealed)
    }
}

/// Summarizes the object counts in `state` and the most recent change made by a user.
fn summary(state: &State) -> String {
    let count = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let mut text = [
        count(state.nodes().len(), "node"),
        count(state.services().len(), "service"),
        count(state.networks().len(), "network"),
        count(state.secrets().len(), "secret"),
        count(state.configs().len(), "config"),
    ]
    .join(", ");
    let services = state.services().iter().map(|it| (it.updated_at, "service", &it.spec.name));
    let secrets = state.secrets().iter().map(|it| (it.updated_at, "secret", &it.spec.name));
    let configs = state.configs().iter().map(|it| (it.updated_at, "config", &it.spec.name));
    if let Some((Some(at), kind, name)) = services.chain(secrets).chain(configs).max() {
        text.push_str(&format!("; the last change was to {kind} {name} at {}", seconds(Time::timestamp(at))));
    }
    text
}

fn seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// Records in the old store that `generation` has replaced it, so that the old store's leader stops
/// acknowledging writes. If that leader is unreachable, the leader keeps using the old store until it
/// discovers the new generation.
async fn supersede(old: &Manager, generation: u64) {
    let store = old.store.description();
    let ended = match &store.etcd {
        Some(access) => async { Tree::new(access, store.generation)?.supersede(generation).await }.await,
        None if old.store.leader().is_some() => old.write(Request::Supersede { generation }).await.map(drop),
        None => Ok(()),
    };
    if let Err(error) = ended {
        tracing::info!(%error, "failed to mark the old store as superseded");
    }
}

/// Formats the note for a manager that is unreachable during a recovery.
fn absent(name: &str) -> String {
    format!("Manager {name} is unreachable. If it comes back, {REJOIN_HINT}")
}

impl Cluster {
    /// Returns the full cluster state, encrypted with the store key. Without a leader, backs up this
    /// manager's local copy.
    ///
    /// # Errors
    ///
    /// Fails if [`Cluster::state`] fails or this manager has no cluster state.
    pub async fn backup(&self) -> Result<Vec<u8>> {
        let backup = Backup { state: State::clone(&*self.state().await?), made_at: self.now() };
        blocking(move || backup.write()).await
    }

    /// Restarts this node with a new store generation, which is initialized from `state` and located at
    /// `place`. On failure, the node is left unchanged.
    pub(super) async fn continue_with(
        &self,
        node: &Node,
        settings: Settings,
        state: &State,
        place: Description,
    ) -> Result<Manager> {
        let old = node.manager().ok_or_else(Error::not_manager)?;
        let present = old.store.description().generation.max(old.store.log_progress().index);
        let seed = Seed::next(state, settings.as_only_member(), present);
        let store = place.with(&seed);
        old.store_dir.bootstrap(&store, &seed).await?;
        supersede(&old, store.generation).await;
        tracing::warn!(
            store = store.url(),
            generation = store.generation,
            "restarting the swarm with this node as its only manager"
        );
        let manager = self.restart_single_node(node, settings, move || old.store_dir.switch(&store)).await?;
        wait_joined(&self.inside()?).await?;
        Ok(manager)
    }
}
