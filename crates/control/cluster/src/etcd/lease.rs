//! Maintains a manager's etcd lease and markers. A marker is an etcd key that expires together with the
//! lease. Markers announce that the manager is running, that the manager is the leader, or that the manager
//! has halted writes.

use super::client::{absent, delete, leased, put};
use super::tree::Marker;
use super::{Lease, ProblemKind, Shared};
use crate::error::Result;
use std::sync::Arc;
use std::time::Instant;

/// Keeps this manager's etcd lease alive and updates the coordination keys attached to it.
pub async fn run(shared: Arc<Shared>) {
    loop {
        let outcome = beat(&shared).await;
        shared.report(ProblemKind::Lease, outcome.err());
        if shared.elected().is_some() {
            shared.change(|view| view.led = Instant::now());
        }
        drop(tokio::time::timeout(shared.timing.raft_heartbeat, shared.notify.notified()).await);
    }
}

async fn beat(shared: &Shared) -> Result<()> {
    let (tree, life) = (&shared.tree, shared.lease_life());
    let known = shared.view().lease;
    let lease = match known {
        // Leave enough of the TTL to fail over from an unresponsive member.
        Some(Lease { id, .. }) => tree.client.renew(id, life / 3).await?.map(|since| Lease { id, since }),
        None => Some(Lease { since: Instant::now(), id: tree.client.grant(life).await? }),
    };
    shared.change(|view| view.lease = lease);
    let Some(Lease { id: lease, .. }) = lease else {
        shared.notify.notify_one();
        return Ok(());
    };
    let present = Marker::Present(shared.id.clone());
    for note in [present, Marker::Halt, Marker::Leader] {
        let (holder, is_wanted) = {
            let view = shared.view();
            let is_wanted = match note {
                Marker::Leader => view.may_lead(&shared.id),
                Marker::Halt => view.knows_more,
                _ => true,
            };
            (view.markers.get(&note).map(|found| found.lease), is_wanted)
        };
        let key = tree.marker(&note);
        let (when, then) = match holder {
            None if is_wanted => (absent(&key), put(&key, shared.id.as_str(), lease)),
            Some(holder) if holder == lease && !is_wanted => (leased(&key, lease), delete(&key, "")),
            _ => continue,
        };
        tree.client.txn(vec![when], vec![then], Vec::new()).await?;
    }
    Ok(())
}
