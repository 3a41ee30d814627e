//! Backups, and the two ways to go on after a loss: a restore from a backup, and a repair from what a manager still has. Both
//! begin a new generation with this node as its only member. Other managers follow when they hear of it.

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

/// A backup begins with this, the name of its key and a line feed. The rest is sealed.
const MAGIC: &str = "gantry swarm backup ";
const SEAL_LABEL: &str = "the backup";
const REJOIN_HINT: &str = "it drops its own state and follows. If it is gone for good, demote and remove it.";

#[derive(Serialize, Deserialize)]
struct Backup {
    made_at: Timestamp,
    state: State,
}

impl Backup {
    /// Blocks.
    fn write(&self) -> Result<Vec<u8>> {
        let key = StoreKey::from_state(&self.state)?;
        Ok([format!("{MAGIC}{}\n", key.name()).into_bytes(), key.seal(SEAL_LABEL, self)?].concat())
    }

    /// Blocks.
    fn read(bytes: &[u8], key: &StoreKey) -> Result<Self> {
        let rest = bytes.strip_prefix(MAGIC.as_bytes());
        let parts = rest.and_then(|rest| rest.split_at_checked(key.name().len() + 1));
        let (name, sealed) =
            parts.ok_or_else(|| Error::invalid("read the backup: `gantry swarm backup` did not write it"))?;
        if name.trim_ascii_end() != key.name().as_bytes() {
            return Err(Error::invalid("read the backup: it is of another swarm than this store key"));
        }
        key.unseal(SEAL_LABEL, sealed)
    }
}

/// How much a state holds, and its last change by a user.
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
        text.push_str(&format!(
            "; the last to change was {kind} {name}, at {}",
            seconds(Time::timestamp(at))
        ));
    }
    text
}

fn seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// Keeps a leader of the old store from acknowledging more writes. If that can't be reached, it follows when it hears of the
/// new one.
async fn supersede(old: &Manager, generation: u64) {
    let store = old.store.description();
    let ended = match &store.etcd {
        Some(access) => async { Tree::new(access, store.generation)?.supersede(generation).await }.await,
        None if old.store.leader().is_some() => old.write(Request::Supersede { generation }).await.map(drop),
        None => Ok(()),
    };
    if let Err(error) = ended {
        tracing::info!(%error, "the old store does not learn that it is replaced");
    }
}

/// What becomes of a manager that takes no part in a recovery.
fn absent(name: &str) -> String {
    format!("Manager {name} does not answer. If it comes back, {REJOIN_HINT}")
}

impl Cluster {
    /// The whole state, sealed under the store key. Without a leader it is what this manager knows.
    pub async fn backup(&self) -> Result<Vec<u8>> {
        let backup = Backup { state: State::clone(&*self.state().await?), made_at: self.now() };
        blocking(move || backup.write()).await
    }

    /// Lets this node go on with a state, in a new generation at this place. A failure leaves the node as it was.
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
            "the swarm goes on from this manager alone"
        );
        let manager = self.restart_single_node(node, settings, move || old.store_dir.switch(&store)).await?;
        wait_joined(&self.inside()?).await?;
        Ok(manager)
    }
}
