//! Write handlers for cluster networks.

use super::{commit, random};
use crate::error::Result;
use crate::manager::Manager;
use crate::request::Reply;
use gantry_model::id::NetworkId;
use gantry_model::network::{Network, NetworkSpec};
use gantry_planner::{Change, ClusterNetwork, Object, ObjectRef, find, validate};
use std::time::Duration;

/// How long a request to create a network waits for a subnet to be allocated. Waiting lets the client see the
/// subnet as soon as the request returns. After a timeout, allocation continues in the background.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a network and waits briefly for its subnet to be allocated.
pub async fn create(manager: &Manager, spec: NetworkSpec) -> Result<Reply> {
    let id = NetworkId::from_random(random()?);
    commit(manager, |state| {
        let spec = validate::network_spec(state, spec.clone())?;
        let network = Network { id: id.clone(), created: manager.store.now().to_string(), spec };
        let network = ClusterNetwork { network, ..ClusterNetwork::default() };
        Ok((vec![Change::create(Object::Network(Box::new(network)))], ()))
    })
    .await?;
    let mut changes = manager.store.watch();
    let allocated =
        changes.wait_for(|_| manager.store.read().network(&id).is_none_or(|network| network.is_allocated()));
    if tokio::time::timeout(ALLOCATION_TIMEOUT, allocated).await.is_err() {
        tracing::warn!(network = %id, "timed out waiting for subnet allocation");
    }
    Ok(Reply::Network(id))
}

/// Removes an unused network.
pub async fn remove(manager: &Manager, id: &NetworkId) -> Result<Reply> {
    commit(manager, |state| {
        let network = find::network(state, id.as_str())?;
        validate::network_remove(state, &network)?;
        Ok((vec![Change::delete(ObjectRef::Network(network.network.id.clone()))], Reply::Done))
    })
    .await
}
