//! Detects that the cluster has moved to a newer store generation. A manager learns of the move either from
//! the last batch in its own store or by asking other managers. A new manager uses the same mechanism to find
//! the current store.

use super::Node;
use crate::backend::blocking;
use crate::config::RemoteManager;
use crate::manager::Manager;
use crate::store::store_dir::Description;
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Polling interval for the local store.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval for polling the other managers while this manager has no leader, is not a store member, or cannot
/// reach a peer.
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Searches for stores whose generation is newer than the generation that this manager uses. Sends the
/// description of each such store to the `found` channel.
pub async fn search(node: &Node, found: watch::Sender<Description>) {
    let (mut asked, mut guide) = (None, None);
    loop {
        let Some(manager) = node.manager() else {
            // Discard results from before this node was demoted.
            found.send_if_modified(|known| std::mem::take(known).generation > 0);
            tokio::time::sleep(POLL_INTERVAL * 4).await;
            continue;
        };
        let mut successor = prepared(&manager).await;
        let is_due = successor.is_none() && asked.is_none_or(|at: Instant| at.elapsed() > PEER_POLL_INTERVAL);
        if is_due && (manager.store.leads() || is_detached(node, &manager)) {
            let others = suspects(node, &manager);
            asked = (!others.is_empty() || manager.store.leads()).then(Instant::now);
            let own = manager.store.description().generation;
            let newer = manager.store_statuses(others).filter_map(|(other, standing)| {
                std::future::ready(
                    standing.ok().filter(|it| it.store.generation > own).map(|it| (other, it.store)),
                )
            });
            if let Some((other, store)) = std::pin::pin!(newer).next().await {
                (guide, successor) = (Some(other), Some(store));
            }
        }
        // A manager that was recovered on its own knows no peers. Keep the one with the newer generation in
        // the manager list until this node has rejoined.
        let is_behind =
            successor.is_some() || manager.store.description().generation < found.borrow().generation;
        guide = guide.filter(|_| is_behind || is_detached(node, &manager));
        let known = node.shared.calls.managers();
        if let Some(guide) = guide.clone().filter(|guide| !known.contains(guide)) {
            node.shared.calls.learn([known, vec![guide]].concat());
        }
        if let Some(successor) = successor.filter(|successor| *successor != *found.borrow()) {
            found.send_replace(successor);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn prepared(manager: &Manager) -> Option<Description> {
    let (generation, store_dir) = (manager.store.moved_to()?, manager.store_dir.clone());
    blocking(move || store_dir.prepared(generation)).await.ok()?
}

fn is_detached(node: &Node, manager: &Manager) -> bool {
    manager.store.leader().is_none() || !node.is_member()
}

/// Returns the managers that may be using a newer store generation. Unreachable peers are included even if
/// this manager is the leader. A user may have run a repair or restore on a peer while the peer was
/// unreachable.
fn suspects(node: &Node, manager: &Manager) -> BTreeSet<RemoteManager> {
    let (is_astray, reachable) = (is_detached(node, manager), manager.store.reachable());
    let known = node.shared.calls.managers().into_iter().chain(manager.peers());
    known
        .filter(|other| !other.node_id.is_empty() && (is_astray || !reachable.contains(&other.node_id)))
        .collect()
}
