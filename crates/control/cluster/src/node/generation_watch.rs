//! Finds out that the cluster's state has gone on in another store: from the last batch of this manager's store, or from
//! another manager. A new manager learns its store in the same way.

use super::Node;
use crate::backend::blocking;
use crate::config::RemoteManager;
use crate::manager::Manager;
use crate::store::store_dir::Description;
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often this manager's own store is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the others are asked while something is amiss.
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Sends each store that is of a later generation than that of the node's manager.
pub async fn search(node: &Node, found: watch::Sender<Description>) {
    let (mut asked, mut guide) = (None, None);
    loop {
        let Some(manager) = node.manager() else {
            // What was found for an earlier time as manager is outdated.
            found.send_if_modified(|known| std::mem::take(known).generation > 0);
            tokio::time::sleep(POLL_INTERVAL * 4).await;
            continue;
        };
        let mut successor = prepared(&manager).await;
        let is_due = successor.is_none() && asked.is_none_or(|at: Instant| at.elapsed() > PEER_POLL_INTERVAL);
        if is_due && (manager.store.leads() || is_detached(node, &manager)) {
            let others = suspects(node, &manager);
            asked = Some(Instant::now()).filter(|_| !others.is_empty() || manager.store.leads());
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
        // A manager that has gone on alone knows only itself. It needs the other one until that has let it in.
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

/// The managers that may have a later generation. A leader asks those that it misses: they may have been repaired or restored
/// without it.
fn suspects(node: &Node, manager: &Manager) -> BTreeSet<RemoteManager> {
    let (is_astray, reachable) = (is_detached(node, manager), manager.store.reachable());
    let known = node.shared.calls.managers().into_iter().chain(manager.peers());
    known
        .filter(|other| !other.node_id.is_empty() && (is_astray || !reachable.contains(&other.node_id)))
        .collect()
}
