//! Finds out that the cluster's state has gone on in another store: from the last batch of this manager's store, or from
//! another manager. A new manager learns its store in the same way.

use super::Node;
use crate::manager::Manager;
use crate::store::blocking;
use crate::store::shelf::Description;
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often this manager's own store is looked at.
const TICK: Duration = Duration::from_millis(50);
/// How often the others are asked while something is amiss.
const ASK: Duration = Duration::from_secs(1);

/// Sends each store that is of a later generation than that of the node's manager.
pub async fn search(node: &Node, found: watch::Sender<Description>) {
    let mut asked = None;
    loop {
        let Some(manager) = node.manager() else {
            // What was found for an earlier time as manager is outdated.
            found.send_if_modified(|known| std::mem::take(known).generation > 0);
            tokio::time::sleep(TICK * 4).await;
            continue;
        };
        let mut successor = prepared(&manager).await;
        if successor.is_none()
            && is_amiss(node, &manager)
            && asked.is_none_or(|at: Instant| at.elapsed() > ASK)
        {
            let known = node.shared.calls.managers().into_iter().chain(manager.store.members());
            let others: BTreeSet<_> = known.filter(|other| !other.node_id.is_empty()).collect();
            asked = Some(Instant::now()).filter(|_| !others.is_empty());
            let own = manager.store.description().generation;
            let newer = manager.standings(others).filter_map(|(_, standing)| {
                std::future::ready(
                    standing.ok().map(|standing| standing.store).filter(|store| store.generation > own),
                )
            });
            successor = std::pin::pin!(newer).next().await;
        }
        if let Some(successor) = successor.filter(|successor| *successor != *found.borrow()) {
            found.send_replace(successor);
        }
        tokio::time::sleep(TICK).await;
    }
}

async fn prepared(manager: &Manager) -> Option<Description> {
    let (generation, shelf) = (manager.store.moved_to()?, manager.shelf.clone());
    blocking(move || shelf.prepared(generation)).await.ok()?
}

/// A leader that misses a member asks, too. That member may have been repaired while the others were away.
fn is_amiss(node: &Node, manager: &Manager) -> bool {
    let store = &manager.store;
    store.leader().is_none() || !node.is_member() || (store.leads() && store.reachable() != store.voters())
}
