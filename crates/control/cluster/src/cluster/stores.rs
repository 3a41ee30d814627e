//! User-facing store operations: inspecting the store, reading its key and moving to another store.

use super::Cluster;
use crate::backend::key::StoreKey;
use crate::error::{Error, ErrorKind, Result};
use crate::etcd::Tree;
use crate::manager::Manager;
use crate::request::Request;
use futures_util::StreamExt;
use gantry_model::store::{EMBEDDED, ManagerInfo, StoreInfo, StoreSpec};
use std::time::{Duration, Instant};

/// Timeout for all managers to switch to a new store.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
/// If the leader's response to a store move is lost, how long to poll the store to find out whether the move
/// succeeded.
const LOST_REPLY_TIMEOUT: Duration = Duration::from_secs(3);

async fn collect_info(manager: &Manager) -> Result<StoreInfo> {
    let (store, state) = (manager.store.description(), manager.store.read());
    let mut members = manager.peers();
    if members.is_empty() {
        members.push(crate::RemoteManager { node_id: manager.store.id().clone(), addr: String::new() });
    }
    let managers = manager.store_statuses(members).map(|(other, standing)| {
        let hostname = state.node(&other.node_id).map(|node| node.description.hostname.clone());
        let (leader, index, error) = match standing {
            Ok(it) if it.store.generation != store.generation => {
                (false, 0, format!("on generation {} in {}", it.store.generation, it.store.url()))
            }
            Ok(it) => (it.leads, it.knowledge.index, it.trouble.unwrap_or_default()),
            Err(error) => (false, 0, error.message),
        };
        ManagerInfo {
            node_id: other.node_id,
            hostname: hostname.unwrap_or_default(),
            addr: other.addr,
            leader,
            index,
            error,
        }
    });
    let mut managers: Vec<ManagerInfo> = managers.collect().await;
    managers.sort_by(|a, b| (&a.hostname, &a.node_id).cmp(&(&b.hostname, &b.node_id)));
    let tree = store.etcd.as_ref().map(|access| Tree::new(access, store.generation)).transpose()?;
    let prefix = tree.map(|tree| tree.path("")).unwrap_or_default();
    Ok(StoreInfo { url: store.url().to_owned(), prefix, generation: store.generation, managers })
}

impl Cluster {
    /// Returns the local manager, even if its store has stopped.
    pub(super) fn any_manager(&self) -> Result<Manager> {
        self.inside()?.manager().ok_or_else(Error::not_manager)
    }

    /// Returns the store's location and each manager's replication status. Works without a leader.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager or the etcd configuration is invalid.
    pub async fn store(&self) -> Result<StoreInfo> {
        collect_info(&self.any_manager()?).await
    }

    /// Returns the number of managers needed for a quorum. Returns `None` if this node is not a manager. Also
    /// returns `None` if the store is etcd, because etcd does not depend on a quorum of managers.
    pub fn majority(&self) -> Option<usize> {
        let store = self.any_manager().ok()?.store;
        store.embedded().map(|_| store.voters().len() / 2 + 1)
    }

    /// Returns the key that decrypts backups and the state in etcd.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager or has no cluster state.
    pub fn store_key(&self) -> Result<String> {
        let store = self.any_manager()?.store;
        let known = store.description().etcd.as_ref().map(|access| access.key.clone());
        Ok(known.map_or_else(|| StoreKey::from_state(&store.read()), Ok)?.reveal())
    }

    /// Moves the state to another store and waits for all managers to switch. With `dry_run`, only runs the
    /// preflight checks.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a swarm manager, there is no leader, a manager cannot use the target store,
    /// a concurrent move wins, or the managers do not switch in time.
    pub async fn move_store(&self, to: StoreSpec, dry_run: bool) -> Result<StoreInfo> {
        let manager = self.shared_manager()?;
        let old = manager.store.description().clone();
        let wanted = if to.is_embedded() { EMBEDDED.to_owned() } else { to.url.clone() };
        let movers = manager.store.voters();
        let outcome = manager.write(Request::MoveStore { to, dry_run }).await;
        drop(manager);
        let has_moved = |store: &StoreInfo| store.generation > old.generation;
        match outcome {
            Ok(_) if dry_run => return self.store().await,
            Ok(_) => {}
            // The leader restarts after a move, so its response may be lost.
            Err(error) if !dry_run && matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Internal) => {
                let message = format!(
                    "{}; run `gantry swarm store inspect` to see which store is active",
                    error.message.trim_end_matches('.')
                );
                let store = self
                    .await_store(LOST_REPLY_TIMEOUT, has_moved)
                    .await
                    .map_err(|_| Error::new(error.kind, message))?;
                if store.url != wanted {
                    return Err(Error::precondition(format!(
                        "a concurrent operation moved the state to {}",
                        store.url
                    )));
                }
            }
            Err(error) => return Err(error),
        }
        let is_late = |manager: &&ManagerInfo| movers.contains(&manager.node_id) && !manager.error.is_empty();
        let is_done = |store: &StoreInfo| {
            has_moved(store) && store.works() && !store.managers.iter().any(|manager| is_late(&manager))
        };
        let store = self.await_store(SWITCH_TIMEOUT, is_done).await.map_err(|store| {
            let late = store.managers.iter().filter(is_late);
            let late: String =
                late.map(|manager| format!("; {}: {}", manager.hostname, manager.error)).collect();
            Error::unavailable(format!(
                "the state was moved, but not all managers have switched to the new store yet{late}"
            ))
        })?;
        old.remove_shared().await;
        Ok(store)
    }

    /// Polls the store's status until `is_wanted` returns `true`. On timeout, returns the last observed
    /// status as the error.
    async fn await_store(
        &self,
        limit: Duration,
        is_wanted: impl Fn(&StoreInfo) -> bool,
    ) -> Result<StoreInfo, StoreInfo> {
        let begun = Instant::now();
        loop {
            match self.store().await.unwrap_or_default() {
                store if is_wanted(&store) => return Ok(store),
                store if begun.elapsed() > limit => return Err(store),
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }
}
